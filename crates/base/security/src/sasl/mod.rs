//! SASL mechanisms: state machines from bytes to bytes (RFC 4422).
//!
//! A server is made for one exchange. It is given what the client sends and says what to send back, until it knows who the client is
//! or refuses it. Secrets are compared in constant time, and no error shows one.

mod bearer;
mod plain;
mod scram;

use std::fmt;
use std::time::Duration;

pub use bearer::{BEARER_NOTED, MalformedExtension, bearer_token, token_of};
pub use plain::{PlainServer, PlainUsers, plain_token};
pub use scram::{
    DEFAULT_ITERATIONS, MAX_ITERATIONS, MIN_ITERATIONS, ScramClient, ScramCredential, ScramError, ScramHash,
    ScramServer,
};

use crate::jaas::{
    IAM_LOGIN_MODULE, KERBEROS_LOGIN_MODULE, OAUTH_LOGIN_MODULE, PLAIN_LOGIN_MODULE, SCRAM_LOGIN_MODULE,
};
use crate::jwt::{Accepted, TokenError};

/// A mechanism that is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Mechanism {
    /// Name and password in the clear (RFC 4616): for encrypted connections.
    Plain,
    /// A salted challenge and response (RFC 5802, RFC 7677).
    Scram(ScramHash),
    /// A token of an identity provider (RFC 7628): for encrypted connections.
    OAuthBearer,
    /// A Kerberos ticket (RFC 4752). The crate `kerberos` has its exchange.
    Gssapi,
    /// A request that is signed with AWS credentials. Only clients support it, because only AWS can verify it.
    AwsMskIam,
}

impl Mechanism {
    /// Every mechanism that is served.
    pub const ALL: [Mechanism; 5] = [
        Mechanism::Plain,
        Mechanism::Scram(ScramHash::Sha256),
        Mechanism::Scram(ScramHash::Sha512),
        Mechanism::OAuthBearer,
        Mechanism::Gssapi,
    ];

    /// The mechanism with this registered name.
    pub fn parse(name: &str) -> Option<Mechanism> {
        Mechanism::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// The same, including the mechanisms that only clients support.
    pub fn parse_for_client(name: &str) -> Option<Mechanism> {
        Mechanism::parse(name).or((name == Mechanism::AwsMskIam.name()).then_some(Mechanism::AwsMskIam))
    }

    /// True if a user name and a password are its credentials.
    pub const fn takes_password(self) -> bool {
        matches!(self, Mechanism::Plain | Mechanism::Scram(_))
    }

    /// Its registered name.
    pub const fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::Scram(ScramHash::Sha256) => "SCRAM-SHA-256",
            Mechanism::Scram(ScramHash::Sha512) => "SCRAM-SHA-512",
            Mechanism::OAuthBearer => "OAUTHBEARER",
            Mechanism::Gssapi => "GSSAPI",
            Mechanism::AwsMskIam => "AWS_MSK_IAM",
        }
    }

    /// Kafka's login module for it.
    pub const fn login_module(self) -> &'static str {
        match self {
            Mechanism::Plain => PLAIN_LOGIN_MODULE,
            Mechanism::Scram(_) => SCRAM_LOGIN_MODULE,
            Mechanism::OAuthBearer => OAUTH_LOGIN_MODULE,
            Mechanism::Gssapi => KERBEROS_LOGIN_MODULE,
            Mechanism::AwsMskIam => IAM_LOGIN_MODULE,
        }
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What a server says to a token.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// The exchange goes on.
    Challenge(Vec<u8>),
    /// The client is who it says it is.
    Done {
        /// What the client hears last.
        token: Vec<u8>,
        /// The user's name, or the id of a delegation token.
        user: String,
        /// Is it a delegation token?
        by_token: bool,
        /// For how long that holds, where the credential itself has an end.
        valid_for: Option<Duration>,
    },
    /// The mechanism has its own words for a refusal. The client hears them, says that it has, and the exchange fails.
    Refuse {
        /// What the client hears, now and once more when the exchange fails.
        answer: String,
        /// For the log.
        reason: String,
    },
}

/// Who says that he is there, by SCRAM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScramName<'a> {
    /// A user.
    User(&'a str),
    /// Somebody with a delegation token of this id (`tokenauth=true`).
    Token(&'a str),
}

/// The client is not who it says it is, or does not follow the mechanism.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refused {
    /// For the log: what was wrong. Without secrets.
    pub reason: &'static str,
    /// May the client hear the reason? Else it hears only that its credentials are invalid.
    pub may_be_told: bool,
}

impl Refused {
    pub(crate) const fn quietly(reason: &'static str) -> Refused {
        Refused { reason, may_be_told: false }
    }

    pub(crate) const fn aloud(reason: &'static str) -> Refused {
        Refused { reason, may_be_told: true }
    }
}

/// A server's side of one exchange.
#[derive(Debug)]
pub enum SaslServer {
    /// PLAIN.
    Plain(PlainServer),
    /// SCRAM.
    Scram(Box<ScramServer>),
    /// OAUTHBEARER.
    OAuthBearer,
}

impl SaslServer {
    /// Takes a token of the client. `credential` finds the SCRAM credential of a user or a delegation token, `judge` says whom the token
    /// of an identity provider stands for.
    pub fn respond(
        &mut self,
        token: &[u8],
        credential: impl FnOnce(ScramHash, ScramName<'_>) -> Option<ScramCredential>,
        judge: impl FnOnce(&str) -> Result<Accepted, TokenError>,
    ) -> Result<Step, Refused> {
        match self {
            SaslServer::Plain(server) => server.respond(token),
            SaslServer::Scram(server) => server.respond(token, credential),
            SaslServer::OAuthBearer => bearer::respond(token, judge),
        }
    }
}

/// Are the secrets the same? Takes as long whatever the bytes are.
fn same_secret(one: &[u8], two: &[u8]) -> bool {
    aws_lc_rs::constant_time::verify_slices_are_equal(one, two).is_ok()
}
