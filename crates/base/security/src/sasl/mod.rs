//! SASL mechanisms (RFC 4422), as state machines that do no I/O.
//!
//! A server handles one exchange. It takes each client message and returns the response, until it has authenticated or
//! rejected the client. Secrets are compared in constant time, and no error shows one.

mod bearer;
mod plain;
mod scram;

use std::fmt;
use std::time::Duration;

pub use bearer::{BEARER_NOTED, MalformedExtension, bearer_token, token_of};
pub use plain::{PlainServer, PlainUsers, plain_token};
pub use scram::{
    DEFAULT_ITERATIONS, MAX_ITERATIONS, MIN_ITERATIONS, ScramClient, ScramCredential, ScramError, ScramHash,
    ScramPasswords, ScramServer, VerifiedPassword,
};

use crate::jaas::{
    IAM_LOGIN_MODULE, KERBEROS_LOGIN_MODULE, OAUTH_LOGIN_MODULE, PLAIN_LOGIN_MODULE, SCRAM_LOGIN_MODULE,
};
use crate::jwt::{Accepted, TokenError};

/// A supported SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Mechanism {
    /// A user name and a cleartext password (RFC 4616). Use it only on encrypted connections.
    Plain,
    /// A salted challenge and response (RFC 5802, RFC 7677).
    Scram(ScramHash),
    /// An identity provider's token (RFC 7628). Use it only on encrypted connections.
    OAuthBearer,
    /// A Kerberos ticket (RFC 4752). The crate `kerberos` implements the exchange.
    Gssapi,
    /// A request that is signed with AWS credentials. Only clients support it, because only AWS can verify it.
    AwsMskIam,
}

impl Mechanism {
    /// Every mechanism that a listener supports.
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

/// The server's result for one client message.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// The exchange continues with this challenge.
    Challenge(Vec<u8>),
    /// The client is authenticated.
    Done {
        /// The server's final message.
        token: Vec<u8>,
        /// The user's name, or the id of a delegation token.
        user: String,
        /// Whether the client authenticated with a delegation token.
        by_token: bool,
        /// The credential's remaining lifetime, if it expires.
        valid_for: Option<Duration>,
    },
    /// The mechanism has its own error message. The server sends it, the client acknowledges it, and then the exchange
    /// fails.
    Refuse {
        /// The error message for the client. It is sent now, and again when the exchange fails.
        answer: String,
        /// The reason to log.
        reason: String,
    },
}

/// The identity that a SCRAM client claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScramName<'a> {
    /// A user.
    User(&'a str),
    /// The id of a delegation token (`tokenauth=true`).
    Token(&'a str),
}

/// An authentication failure: the credentials are invalid, or the client violated the mechanism.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refused {
    /// The reason to log. It contains no secrets.
    pub reason: &'static str,
    /// Whether the client may see the reason. Otherwise it learns only that its credentials are invalid.
    pub may_be_told: bool,
}

impl Refused {
    pub(crate) const fn log_only(reason: &'static str) -> Refused {
        Refused { reason, may_be_told: false }
    }

    pub(crate) const fn client_visible(reason: &'static str) -> Refused {
        Refused { reason, may_be_told: true }
    }
}

/// The server side of one exchange.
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
    /// Handles one client message, which SASL calls a `token`. `credential` looks up the SCRAM credential of a user or
    /// a delegation token. `validate` checks an OAUTHBEARER bearer token and returns its user.
    pub fn respond(
        &mut self,
        token: &[u8],
        credential: impl FnOnce(ScramHash, ScramName<'_>) -> Option<ScramCredential>,
        validate: impl FnOnce(&str) -> Result<Accepted, TokenError>,
    ) -> Result<Step, Refused> {
        match self {
            SaslServer::Plain(server) => server.respond(token),
            SaslServer::Scram(server) => server.respond(token, credential),
            SaslServer::OAuthBearer => bearer::respond(token, validate),
        }
    }
}

/// Compares two secrets in constant time.
fn same_secret(one: &[u8], two: &[u8]) -> bool {
    aws_lc_rs::constant_time::verify_slices_are_equal(one, two).is_ok()
}
