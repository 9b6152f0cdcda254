//! The server's side of the SASL GSSAPI exchange. It needs no KDC. "The library" is the system's MIT Kerberos library.

use std::fmt;
use std::sync::Arc;

use runtime::gss::{self, Context, Credential, GssError, Name};
use tokio::sync::Semaphore;

use crate::client::token_for_own_principal;
use crate::login::keytab_name;
use crate::{ClientError, Login, MAX_TOKEN_BYTES, NO_SECURITY_LAYER, NameRules, blocking, code};

/// For each listener. The library locks the credential while it verifies a ticket, so more threads would only wait.
const MAX_THREADS: usize = 2;

/// Why a client is not authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// What the client may learn. It names no file and no rule.
    pub cause: &'static str,
    /// For the log. It may contain names from the client's token.
    pub details: String,
    /// Kafka closes the connection without an error in these cases, so that the client retries with a new token.
    pub is_retriable: bool,
}

impl Rejection {
    fn new(cause: &'static str, details: impl Into<String>) -> Rejection {
        Rejection { cause, details: details.into(), is_retriable: false }
    }

    /// Translates an error of the library into a cause that the client may see. The codes are those of RFC 4120,
    /// section 7.5.9. The library's own message goes only to the log.
    fn of(error: GssError) -> Rejection {
        let cause = match error.code {
            Some(code::CLOCK_SKEW) => {
                "the clock skew is too great; synchronize the clocks of the client and the broker"
            }
            Some(code::TICKET_EXPIRED) => "the ticket has expired",
            Some(code::TICKET_NOT_YET_VALID) => "the ticket is not valid yet; synchronize the clocks",
            Some(code::REPLAY) => "the token is a replay",
            Some(code::NOT_FOR_US) => {
                "the ticket is for another service principal; the principal in the listener's sasl.jaas.config must have \
                 the host name that clients connect to"
            }
            Some(code::BAD_KEY_VERSION | code::NO_KEY) => {
                "the keytab of the node at this address lacks the key version of the ticket; get a new ticket, or update \
                 that keytab"
            }
            Some(code::BAD_INTEGRITY) => "the ticket is altered, or encrypted with another key",
            _ => "the token cannot be verified",
        };
        let is_retriable = matches!(error.code, Some(code::REPLAY | code::TICKET_NOT_YET_VALID));
        Rejection { cause, details: error.text, is_retriable }
    }
}

fn check_size(token: &[u8]) -> Result<(), Rejection> {
    if token.len() > MAX_TOKEN_BYTES {
        let details = format!("it has {} bytes, and the limit is {MAX_TOKEN_BYTES}", token.len());
        return Err(Rejection::new("the token is too large", details));
    }
    Ok(())
}

/// Verifies the tickets for one service principal.
pub struct Acceptor {
    credential: Credential,
    principal: String,
    /// `None` is the system's keytab.
    keytab: Option<String>,
    rules: NameRules,
    default_realm: String,
    threads: Arc<Semaphore>,
}

impl Acceptor {
    /// Loads the library, and reads krb5.conf and the keytab.
    pub fn new(login: &Login, rules: NameRules) -> Result<Acceptor, String> {
        let Login::Keytab { principal, path } = login else {
            return Err("a listener needs useKeyTab=true with keyTab and principal".to_owned());
        };
        let default_realm = gss::default_realm().map_err(|error| error.text)?.unwrap_or_default();
        let acquire = || Credential::to_accept(&Name::principal(principal)?, &keytab_name(path.as_deref())?);
        let credential = acquire().map_err(|error| {
            let keytab = path.as_deref().unwrap_or("the system's keytab");
            format!("cannot use the key of {principal} in {keytab} ({error}): compare it with the output of klist -k")
        })?;
        Ok(Acceptor {
            credential,
            principal: principal.clone(),
            keytab: path.clone(),
            rules,
            default_realm,
            threads: Arc::new(Semaphore::new(MAX_THREADS)),
        })
    }

    /// Gets a ticket for the service's own principal from the KDC, and verifies it as it would a client's.
    pub async fn verify_own_ticket(self: Arc<Self>) -> Result<(), ClientError> {
        let threads = self.threads.clone();
        let work = move || {
            let token = token_for_own_principal(&self.principal, self.keytab.as_deref())?;
            self.decrypt(&token).map(drop).map_err(|error| {
                let Rejection { cause, details, is_retriable } = Rejection::of(error);
                ClientError { message: format!("{cause} ({details})"), is_retriable }
            })
        };
        // `blocking` returns `None` if the runtime is shutting down.
        blocking(&threads, work).await.ok_or_else(ClientError::stopping)?
    }

    /// Verifies a client's first token. Returns the rest of the exchange, and the token to respond with.
    pub async fn accept(self: Arc<Self>, token: &[u8]) -> Result<(ServerExchange, Vec<u8>), Rejection> {
        check_size(token)?;
        let token = token.to_vec();
        let threads = self.threads.clone();
        let verified = blocking(&threads, move || self.verify(&token)).await;
        verified.unwrap_or_else(|| Err(Rejection::new("the broker is shutting down", "")))
    }

    /// A keytab that was made from a password often has the right key under a wrong version. Java uses such a key, but
    /// the library demands the ticket's version if the credential names a principal.
    fn decrypt(&self, token: &[u8]) -> Result<gss::Accepted, GssError> {
        let wrong_version = match Context::accept(&self.credential, token) {
            Err(error) if matches!(error.code, Some(code::BAD_KEY_VERSION | code::NO_KEY)) => error,
            outcome => return outcome,
        };

        // With a credential that names no principal, the library tries every key in the keytab.
        let any_key = Credential::to_accept_any(&keytab_name(self.keytab.as_deref())?)?;
        let mut accepted = Context::accept(&any_key, token)?;
        // The keytab may have the keys of other services, whose tickets must not be accepted here.
        if accepted.context.is_for(&Name::principal(&self.principal)?)? { Ok(accepted) } else { Err(wrong_version) }
    }

    /// Verifies the ticket and maps its principal to a user. Returns the rest of the exchange, and the token to respond
    /// with.
    fn verify(&self, token: &[u8]) -> Result<(ServerExchange, Vec<u8>), Rejection> {
        let gss::Accepted { mut context, principal, response } = self.decrypt(token).map_err(Rejection::of)?;
        let unmapped =
            |details| Rejection::new("sasl.kerberos.principal.to.local.rules rejects the principal", details);
        // A lossy conversion would give two principals the same name.
        let principal = String::from_utf8(principal).map_err(|_| unmapped("the principal is not UTF-8".to_owned()))?;
        let user = self.rules.user_name(&principal, &self.default_realm).map_err(unmapped)?;
        // The server's only offer (RFC 4752) is to use no security layer, so GSSAPI does not protect later messages.
        let offer = context.wrap(&NO_SECURITY_LAYER).map_err(Rejection::of)?;
        // `response` is the server's proof, which exists only with mutual authentication. It goes first, and the offer
        // then waits for the client's next token.
        let (response, offer) = if response.is_empty() { (offer, None) } else { (response, Some(offer)) };
        Ok((ServerExchange { context, user, offer }, response))
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acceptor").field("default_realm", &self.default_realm).finish_non_exhaustive()
    }
}

/// One authentication, after its ticket has been verified. It does no I/O.
pub struct ServerExchange {
    context: Context,
    user: String,
    /// The offer of security layers, until it is sent.
    offer: Option<Vec<u8>>,
}

/// The server's response to a token.
#[derive(Debug, PartialEq, Eq)]
pub enum ServerStep {
    /// The exchange continues.
    Challenge(Vec<u8>),
    /// The client is this user.
    Done(String),
}

impl ServerExchange {
    /// Takes the client's next token.
    pub fn respond(&mut self, token: &[u8]) -> Result<ServerStep, Rejection> {
        check_size(token)?;
        let malformed = |details: &str| Rejection::new("the client does not follow RFC 4752", details);
        match self.offer.take() {
            // The client has acknowledged the server's proof, and now gets the offer of security layers.
            Some(offer) if token.is_empty() => Ok(ServerStep::Challenge(offer)),
            Some(_) => Err(malformed("the token after the server's proof must be empty")),
            // The authorization id after the first four bytes is ignored, as in Kafka: the ticket names the user.
            // `unwrap` is GSSAPI's check and decoding of a message. Its first byte is the chosen layer, and the next
            // three are a maximum message size.
            None => match self.context.unwrap(token).map_err(Rejection::of)?[..] {
                [layer, _, _, _, ..] if layer == NO_SECURITY_LAYER[0] => Ok(ServerStep::Done(self.user.clone())),
                _ => Err(malformed("it has chosen a security layer that was not offered")),
            },
        }
    }
}

impl fmt::Debug for ServerExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerExchange").field("user", &self.user).finish_non_exhaustive()
    }
}
