//! `Authentication`: the authentication state of one connection.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kerberos::{Rejection, ServerStep};
use metadata::ClusterImage;
use metadata::image::ScramKey;
use observe::RateLimitedLog;
use parking_lot::Mutex;
use security::Principal;
use security::jwt::{Accepted, TokenError};
use security::sasl::{Mechanism, SaslServer, ScramHash, ScramName, ScramPasswords, Step, VerifiedPassword};
use types::Str;

use super::ListenerSecurity;
use super::gssapi::GssapiExchange;

/// The minimum time between two authentications of a connection, as in Kafka.
const MIN_REAUTHENTICATION_INTERVAL: Duration = Duration::from_secs(1);
/// Characters of the Kerberos library's message that are logged. It may quote names from the token.
const MAX_DETAIL_CHARS: usize = 500;
/// In `expires_us`: never.
const NEVER: u64 = u64::MAX;

/// The authentication state of a connection. It is *open* once the client has authenticated. Times are on the node's
/// monotonic clock.
#[derive(Debug)]
pub struct Authentication {
    phase: Mutex<Phase>,
    /// Whether the phase is `Open`, so that each request can check that without the lock.
    open: AtomicBool,
    /// Whether the client sends its tokens without a request header, as it does after SaslHandshake version 0.
    bare: AtomicBool,
    /// Whether the client has authenticated with a delegation token.
    by_token: AtomicBool,
    principal: OnceLock<Principal>,
    expires_us: AtomicU64,
}

#[derive(Debug)]
enum Phase {
    Waiting,
    Exchanging(Exchange),
    /// The client has been sent its mechanism's error message, and must acknowledge it.
    Refused {
        told: String,
    },
    Open {
        mechanism: Option<Mechanism>,
        since: Duration,
        /// Present after SCRAM.
        password: Option<VerifiedPassword>,
        /// Present after an authentication with a delegation token.
        token_id: Option<Str>,
    },
    Failed,
}

impl Phase {
    /// The GSSAPI exchange, if it waits for its first token.
    fn unverified(&mut self) -> Option<&mut GssapiExchange> {
        let Phase::Exchanging(Exchange { server: Server::Gssapi(exchange), .. }) = self else { return None };
        matches!(**exchange, GssapiExchange::Unverified).then_some(exchange)
    }

    /// The password that the SCRAM exchange has just verified.
    fn verified_password(&self) -> Option<VerifiedPassword> {
        match self {
            Phase::Exchanging(Exchange { server: Server::Sasl(SaslServer::Scram(server)), .. }) => server.verified(),
            _ => None,
        }
    }
}

/// What a mechanism has verified.
struct Login {
    principal: Principal,
    mechanism: Mechanism,
    /// The remaining lifetime of the credential, if it expires.
    valid_for: Option<Duration>,
    /// Present if the credential is a delegation token.
    token_id: Option<Str>,
}

#[derive(Debug)]
enum Server {
    Sasl(SaslServer),
    Gssapi(Box<GssapiExchange>),
}

#[derive(Debug)]
struct Exchange {
    server: Server,
    mechanism: Mechanism,
    /// Set if a re-authentication requested a different mechanism than the first authentication. The exchange then
    /// fails.
    other_mechanism: Option<Mechanism>,
}

/// The owner of a delegation token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenOwner {
    pub principal: Principal,
    /// The remaining validity of the token.
    pub valid_for: Duration,
}

/// The result of a SASL handshake.
#[derive(Debug, PartialEq, Eq)]
pub enum Handshake {
    /// The client may send tokens.
    Agreed,
    /// The mechanism is not enabled, and the connection is closed.
    Unsupported,
    /// The handshake arrived during an exchange, and the connection is closed.
    OutOfPlace,
    /// No handshake is expected now. The connection stays open.
    NotNow,
}

/// The result of processing a SASL token.
#[derive(Debug, PartialEq, Eq)]
pub enum Heard {
    /// The exchange continues with this challenge.
    Challenge(Vec<u8>),
    /// The client has authenticated.
    Done {
        /// The final token for the client.
        token: Vec<u8>,
        /// The session lifetime; `None` if it is unlimited.
        lifetime: Option<Duration>,
    },
    /// The authentication has failed, and the connection is closed after the response.
    Refused {
        /// The error message for the client.
        told: String,
        /// The reason for the log; `None` if it is already logged.
        reason: Option<String>,
    },
    /// The client gets this token and acknowledges it, and then the connection is closed.
    RefusedByMechanism {
        /// The mechanism's error message for the client.
        token: Vec<u8>,
        /// For the log.
        reason: String,
    },
    /// The connection ends without a response, so that the client tries again.
    Retry {
        /// For the log.
        reason: String,
    },
    /// No exchange is in progress.
    OutOfPlace,
    /// The connection has already authenticated.
    NotNow,
}

impl Authentication {
    /// A connection to a listener with these settings. `certificate` is from the client's TLS handshake.
    pub fn new(security: &ListenerSecurity, certificate: Option<&[u8]>, now: Duration) -> Authentication {
        let authentication = Authentication {
            phase: Mutex::new(Phase::Waiting),
            open: AtomicBool::new(false),
            bare: AtomicBool::new(false),
            by_token: AtomicBool::new(false),
            principal: OnceLock::new(),
            expires_us: AtomicU64::new(NEVER),
        };
        // Without SASL, the TLS handshake has already decided who the client is.
        if !security.has_sasl() {
            let next = match security.principal_of(certificate) {
                Ok(principal) => {
                    authentication.principal.get_or_init(|| principal);
                    Phase::Open { mechanism: None, since: now, password: None, token_id: None }
                }
                Err(reason) => {
                    static LINE: RateLimitedLog = RateLimitedLog::new();
                    // `left_out` is the number of lines that the rate limit has suppressed.
                    LINE.log(now, |left_out| {
                        let listener = security.listener();
                        tracing::info!(listener, reason, left_out, "rejected a client's certificate");
                    });
                    Phase::Failed
                }
            };
            authentication.enter(&mut authentication.phase.lock(), next);
        }
        authentication
    }

    /// The client's principal, once it is known. It never changes afterwards.
    #[inline]
    pub fn principal(&self) -> Option<&Principal> {
        self.principal.get()
    }

    /// Returns true if the client has authenticated with a delegation token.
    pub fn is_by_token(&self) -> bool {
        self.by_token.load(Ordering::Acquire)
    }

    /// True if the connection has authenticated with Kerberos.
    pub fn uses_gssapi(&self) -> bool {
        matches!(*self.phase.lock(), Phase::Open { mechanism: Some(Mechanism::Gssapi), .. })
    }

    /// The password of the latest authentication, if that was with SCRAM.
    pub fn password(&self) -> Option<VerifiedPassword> {
        match *self.phase.lock() {
            Phase::Open { password, .. } => password,
            _ => None,
        }
    }

    /// Returns true if the client has authenticated, and may use all APIs.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.open.load(Ordering::Acquire)
    }

    /// Returns true if frames are SASL tokens without a request header.
    #[inline]
    pub fn takes_bare_tokens(&self) -> bool {
        !self.is_open() && self.bare.load(Ordering::Acquire)
    }

    /// Whether the session has expired. Then only a handshake may follow.
    #[inline]
    pub fn has_expired(&self, now: Duration) -> bool {
        let expires_us = self.expires_us.load(Ordering::Acquire);
        expires_us != NEVER && micros(now) >= expires_us
    }

    /// Whether the SCRAM credential, the delegation token or the PLAIN user of the latest authentication has been
    /// deleted. A credential that has only got a new password still exists.
    pub fn has_lost_credential(&self, security: &ListenerSecurity, image: &ClusterImage) -> bool {
        let phase = self.phase.lock();
        let (Phase::Open { mechanism, token_id, .. }, Some(principal)) = (&*phase, self.principal()) else {
            return false;
        };
        match (token_id, mechanism) {
            (Some(id), _) => !image.delegation_tokens().contains_key(id),
            (None, Some(Mechanism::Scram(hash))) => !image
                .scram_credentials()
                .contains_key(&ScramKey { user: principal.name().into(), mechanism: hash.code() }),
            (None, Some(Mechanism::Plain)) => !security.has_plain_user(principal.name()),
            // The cluster does not store the other credentials.
            (None, Some(Mechanism::OAuthBearer | Mechanism::Gssapi | Mechanism::AwsMskIam) | None) => false,
        }
    }

    /// Lets the session expire now. Requests that have started still complete.
    pub fn end_session(&self) {
        self.expires_us.store(0, Ordering::Release);
    }

    /// Fails an authentication that has just succeeded, although its credential was deleted during the exchange.
    pub fn reject_deleted(&self) -> Heard {
        let told = "Authentication failed: the credential has been deleted".to_owned();
        self.reject(&mut self.phase.lock(), told.clone(), told)
    }

    /// Handles a SaslHandshake request of this `version` for the mechanism `name`.
    pub fn shake_hands(&self, security: &ListenerSecurity, name: &str, version: i16, now: Duration) -> Handshake {
        let mut phase = self.phase.lock();
        // The mechanism of the previous authentication, if this is a re-authentication.
        let earlier = match &*phase {
            Phase::Waiting => None,
            Phase::Open { mechanism: Some(mechanism), since, .. }
                if now.saturating_sub(*since) >= MIN_REAUTHENTICATION_INTERVAL =>
            {
                Some(*mechanism)
            }
            // The last authentication is too recent, or the listener has no SASL.
            Phase::Open { .. } => return Handshake::NotNow,
            Phase::Exchanging(_) | Phase::Refused { .. } | Phase::Failed => {
                self.enter(&mut phase, Phase::Failed);
                return Handshake::OutOfPlace;
            }
        };

        let Some(mechanism) = security.mechanism(name) else {
            self.enter(&mut phase, Phase::Failed);
            return Handshake::Unsupported;
        };

        // As in Kafka, the handshake succeeds even if it changes the mechanism. The first token is then rejected.
        let other_mechanism = earlier.filter(|earlier| *earlier != mechanism);
        let server = security.server(mechanism).map_or_else(|| Server::Gssapi(Box::default()), Server::Sasl);
        let exchange = Exchange { server, mechanism, other_mechanism };
        // After version 0, the client sends its tokens without a request header.
        self.bare.store(version == 0, Ordering::Release);
        self.enter(&mut phase, Phase::Exchanging(exchange));
        Handshake::Agreed
    }

    /// Verifies the token on a blocking thread, if it is the first of a GSSAPI exchange. `hear` uses the result.
    pub async fn verify_ticket(&self, security: &ListenerSecurity, token: &[u8]) {
        let Some(acceptor) = security.acceptor().filter(|_| self.phase.lock().unverified().is_some()) else { return };
        let result = acceptor.accept(token).await;
        // The phase may have changed during the verification.
        if let Some(exchange) = self.phase.lock().unverified() {
            *exchange = GssapiExchange::Verified(result);
        }
    }

    /// Handles a SASL token, which is the client's next message in the exchange. `passwords` looks up the SCRAM
    /// credentials of a user or a delegation token, `owner` looks up the owner of a delegation token by its id, and
    /// `judge` validates the bearer token of OAUTHBEARER. For GSSAPI, call `verify_ticket` with the token first.
    pub fn hear(
        &self,
        security: &ListenerSecurity,
        token: &[u8],
        now: Duration,
        passwords: impl FnOnce(ScramHash, ScramName<'_>) -> Option<ScramPasswords>,
        owner: impl FnOnce(&str) -> Option<TokenOwner>,
        judge: impl FnOnce(&str) -> Result<Accepted, TokenError>,
    ) -> Heard {
        let mut phase = self.phase.lock();
        let exchange = match &mut *phase {
            Phase::Exchanging(exchange) => exchange,
            Phase::Open { .. } => return Heard::NotNow,
            // This token only acknowledges the mechanism's error message, whose reason is already logged.
            Phase::Refused { told } => {
                let told = std::mem::take(told);
                self.enter(&mut phase, Phase::Failed);
                return Heard::Refused { told, reason: None };
            }
            Phase::Waiting | Phase::Failed => {
                self.enter(&mut phase, Phase::Failed);
                return Heard::OutOfPlace;
            }
        };

        let mechanism = exchange.mechanism;
        let step = match (exchange.other_mechanism, &mut exchange.server) {
            (None, Server::Sasl(SaslServer::Scram(server))) => server.respond_with_passwords(token, passwords),
            // Only SCRAM looks up credentials, so the other mechanisms get a lookup that finds none.
            (None, Server::Sasl(server)) => server.respond(token, |_, _| None, judge),
            (None, Server::Gssapi(exchange)) => {
                let step = exchange.respond(token);
                return self.conclude_gssapi(&mut phase, step, security, now);
            }
            // A re-authentication has requested another mechanism than `earlier`, which the connection has used before.
            (Some(earlier), _) => {
                let told = format!(
                    "SASL mechanism '{mechanism}' requested by client is not supported for re-authentication of mechanism '{earlier}'"
                );
                return self.reject(&mut phase, told.clone(), told);
            }
        };

        match step {
            Ok(Step::Challenge(challenge)) => Heard::Challenge(challenge),
            // OAUTHBEARER sends its error as a token, and fails only after the client's acknowledgement (RFC 7628).
            Ok(Step::Refuse { answer, reason }) => {
                let token = answer.clone().into_bytes();
                self.enter(&mut phase, Phase::Refused { told: answer });
                Heard::RefusedByMechanism { token, reason: format!("{mechanism}: {reason}") }
            }
            // This `token` is the server's last one, and `valid_for` is the remaining lifetime of the credential.
            Ok(Step::Done { token, user, by_token: false, valid_for }) => {
                self.by_token.store(false, Ordering::Release);
                let login = Login { principal: Principal::user(&user), mechanism, valid_for, token_id: None };
                self.admit(&mut phase, security, token, login, now)
            }
            // With a delegation token, `user` is the token's id, and the connection acts as the token's owner.
            Ok(Step::Done { token, user, by_token: true, .. }) => match owner(&user) {
                Some(TokenOwner { principal, valid_for }) => {
                    self.by_token.store(true, Ordering::Release);
                    let token_id = Some(user.as_str().into());
                    let login = Login { principal, mechanism, valid_for: Some(valid_for), token_id };
                    self.admit(&mut phase, security, token, login, now)
                }
                None => {
                    let told =
                        format!("Authentication failed due to invalid credentials with SASL mechanism {mechanism}");
                    self.reject(&mut phase, told, "the delegation token has just expired or been removed".to_owned())
                }
            },
            Err(refused) => {
                let what = if self.principal().is_some() { "re-authentication" } else { "authentication" };
                // Only some reasons may be disclosed to the client. The log gets all of them.
                let told = if refused.may_be_told {
                    refused.reason.to_owned()
                } else {
                    format!(
                        "Authentication failed during {what} due to invalid credentials with SASL mechanism {mechanism}"
                    )
                };
                self.reject(&mut phase, told, format!("{mechanism}: {}", refused.reason))
            }
        }
    }

    /// Turns a step of the GSSAPI exchange into the next phase and the result. `None` stands for a token that arrived
    /// before the first one was verified.
    fn conclude_gssapi(
        &self,
        phase: &mut Phase,
        step: Option<Result<ServerStep, Rejection>>,
        security: &ListenerSecurity,
        now: Duration,
    ) -> Heard {
        let mechanism = Mechanism::Gssapi;
        match step {
            Some(Ok(ServerStep::Challenge(token))) => Heard::Challenge(token),
            // As in Kafka, the session does not end with the ticket.
            Some(Ok(ServerStep::Done(user))) => {
                let login = Login { principal: Principal::user(&user), mechanism, valid_for: None, token_id: None };
                let no_final_token = Vec::new();
                self.admit(phase, security, no_final_token, login, now)
            }
            Some(Err(Rejection { cause, details, is_retriable })) => {
                let details: String = details.chars().take(MAX_DETAIL_CHARS).collect();
                // The Kerberos library records each token in its replay cache, a file that is in /var/tmp by default.
                let remedy =
                    if details.contains(".rcache") { "; set KRB5RCACHEDIR to a writable directory" } else { "" };
                let reason = format!("{mechanism}: {cause} ({details}){remedy}");
                // As in Kafka, such a failure closes the connection without an error, so that the client retries with a
                // new token.
                if is_retriable {
                    self.enter(phase, Phase::Failed);
                    return Heard::Retry { reason };
                }
                self.reject(phase, format!("Authentication failed: {cause}"), reason)
            }
            None => {
                self.enter(phase, Phase::Failed);
                Heard::OutOfPlace
            }
        }
    }

    /// Every SASL mechanism ends here, once it has verified the client.
    /// It rejects a reserved name and a change of principal, and otherwise starts the session. `token` is the last one
    /// for the client.
    fn admit(
        &self,
        phase: &mut Phase,
        security: &ListenerSecurity,
        token: Vec<u8>,
        login: Login,
        now: Duration,
    ) -> Heard {
        let Login { principal, mechanism, valid_for, token_id } = login;
        // A name with `O=vltava-system` is reserved for the certificates of the cluster's own CA, so no SASL user may
        // have it.
        if security.reserved_names().is_some() && security::is_reserved_name(principal.name()) {
            let told = format!("Authentication failed: {}", security::RESERVED_NAME_REASON);
            return self.reject(phase, told, format!("{mechanism}: the principal has a reserved name"));
        }

        let known = self.principal.get_or_init(|| principal.clone());
        if *known != principal {
            let told = format!(
                "Cannot change principals during re-authentication from User.{}: User.{}",
                known.name(),
                principal.name()
            );
            return self.reject(phase, told, "re-authentication as another principal".to_owned());
        }

        let password = phase.verified_password();
        let lifetime = shorter(security.lifetime(mechanism), valid_for);
        let expires_us = lifetime.map_or(NEVER, |lifetime| micros(now.saturating_add(lifetime)));
        self.expires_us.store(expires_us, Ordering::Release);
        self.enter(phase, Phase::Open { mechanism: Some(mechanism), since: now, password, token_id });
        Heard::Done { token, lifetime }
    }

    /// Fails the authentication. `told` is the error message for the client, and `reason` the one for the log.
    fn reject(&self, phase: &mut Phase, told: String, reason: String) -> Heard {
        self.enter(phase, Phase::Failed);
        Heard::Refused { told, reason: Some(reason) }
    }

    /// Changes the phase, and keeps the flag `open` in step with it.
    fn enter(&self, phase: &mut Phase, next: Phase) {
        self.open.store(matches!(next, Phase::Open { .. }), Ordering::Release);
        *phase = next;
    }
}

/// The shorter of two optional durations.
fn shorter(one: Option<Duration>, other: Option<Duration>) -> Option<Duration> {
    one.into_iter().chain(other).min()
}

/// A time in microseconds. It saturates below `NEVER`, so that an expiry is never taken for none.
#[inline]
fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(NEVER - 1)
}
