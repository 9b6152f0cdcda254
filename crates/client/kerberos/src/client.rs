//! The client's side of the exchange.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use runtime::gss::{self, Context, Credential, GssError, Name};
use tokio::sync::Semaphore;

use crate::login::{keytab_name, store_name};
use crate::{Login, MAX_TOKEN_BYTES, NO_SECURITY_LAYER, blocking, code};

/// The limit on blocking threads for each login. While one waits for a silent KDC, the others use the cached tickets.
const MAX_THREADS: usize = 4;
const EMPTY_KEYTAB: &str = "MEMORY:empty";

/// Why a client cannot authenticate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ClientError {
    /// The cause and the remedy.
    pub message: String,
    /// The KDC is unavailable, so a retry may succeed.
    pub is_retriable: bool,
}

impl ClientError {
    fn permanent(message: String) -> ClientError {
        ClientError { message, is_retriable: false }
    }

    pub(crate) fn stopping() -> ClientError {
        ClientError { message: "the runtime is shutting down".to_owned(), is_retriable: true }
    }
}

/// Gets tickets for one service on any host.
#[derive(Debug)]
pub struct Initiator {
    login: Login,
    service: String,
    threads: Arc<Semaphore>,
    /// The last ticket was issued for the canonical name of its host.
    canonicalizes: AtomicBool,
}

impl Initiator {
    /// Loads the library, and reads no keytab or cache yet.
    pub fn new(login: Login, service: &str) -> Result<Arc<Initiator>, String> {
        // These characters separate or escape the parts of a principal.
        if service.contains(['/', '@', '\\']) {
            return Err(format!("the Kerberos service name is {service}: use only the first part, such as kafka"));
        }
        gss::load().map_err(|error| error.text)?;
        let threads = threads_of(&login);
        Ok(Arc::new(Initiator { login, service: service.to_owned(), threads, canonicalizes: AtomicBool::new(false) }))
    }

    /// Returns the first token for a broker. This contacts the KDC unless a ticket is cached.
    pub async fn begin(self: &Arc<Self>, host: &str) -> Result<(ClientExchange, Vec<u8>), ClientError> {
        let initiator = self.clone();
        // Service principals have the host in lower case and without the trailing dot of a DNS name.
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        // A broker's metadata supplies the host, which must not select another realm or principal.
        if host.contains(['/', '@', '\\']) {
            return Err(ClientError::permanent(format!("{host} is not a valid host name")));
        }
        let service = format!("{}/{host}", self.service);
        let work = move || initiator.initiate(&host).map_err(|error| explain(&initiator.login, &error, &service));
        // The first error is a runtime that is shutting down, and the second is a failure to get the ticket.
        let (context, service, token) = blocking(&self.threads, work).await.ok_or_else(ClientError::stopping)??;
        Ok((ClientExchange { threads: self.threads.clone(), state: State::Proof(context, service) }, token))
    }

    /// Java uses a host name as it is and looks up the name of an address, whatever krb5.conf says. librdkafka lets the
    /// library canonicalize the host. Both kinds of principal work.
    /// Returns the security context, the service's name and the first token.
    fn initiate(&self, host: &str) -> Result<(Context, Name, Vec<u8>), GssError> {
        let credential = credential(&self.login)?;
        let attempt = |canonicalizes: bool| {
            let service = if canonicalizes {
                Name::service(&self.service, host)?
            } else {
                // Only an IP address is looked up. It stays as it is if it has no name.
                let host = host.parse().ok().and_then(gss::host_of_address).unwrap_or_else(|| host.to_owned());
                let realm = gss::realm_of_host(&host)?.or(gss::default_realm()?).unwrap_or_default();
                Name::principal(&format!("{}/{host}@{realm}", self.service))?
            };
            let (context, token) = Context::initiate(&credential, &service)?;
            self.canonicalizes.store(canonicalizes, Ordering::Relaxed);
            Ok::<_, GssError>((context, service, token))
        };
        // The kind of name that last worked is tried first. If both fail, the first error is reported.
        let first = self.canonicalizes.load(Ordering::Relaxed);
        attempt(first).or_else(|error| attempt(!first).map_err(|_| error))
    }
}

/// The first token of a service that authenticates to itself. This contacts the KDC.
pub(crate) fn token_for_own_principal(principal: &str, keytab: Option<&str>) -> Result<Vec<u8>, ClientError> {
    let login = Login::Keytab { principal: principal.to_owned(), path: keytab.map(str::to_owned) };
    let initiate = || Context::initiate(&credential(&login)?, &Name::principal(principal)?);
    match initiate() {
        Ok((_, token)) => Ok(token),
        Err(error) => {
            let mut explained = explain(&login, &error, principal);
            // Active Directory issues tickets for a service principal name, but not to it. So this error does not prove
            // that the configuration is wrong.
            explained.is_retriable |= error.code == Some(code::CLIENT_UNKNOWN);
            Err(explained)
        }
    }
}

/// Acquires the client's credential. With a keytab, the library gets and renews the tickets itself.
fn credential(login: &Login) -> Result<Credential, GssError> {
    match login {
        Login::Keytab { principal, path } => {
            let name = Name::principal(principal)?;
            let keytab = keytab_name(path.as_deref())?;
            // The library never frees a memory cache, so only a principal with a key gets one. This call serves only
            // to check that the keytab has a key.
            Credential::to_accept(&name, &keytab)?;
            // All clients of the process share it, so a new client works while the KDC is down.
            let cache = format!("MEMORY:{principal:?} {keytab:?}");
            Credential::to_initiate(Some(&name), Some(&keytab), Some(&cache))
        }
        Login::TicketCache { principal, path } => {
            let name = principal.as_deref().map(Name::principal).transpose()?;
            // Otherwise the library would fill the named file with tickets from the process's default client keytab.
            let keytab = path.as_ref().map(|_| EMPTY_KEYTAB);
            Credential::to_initiate(name.as_ref(), keytab, path.as_deref().map(store_name).as_deref())
        }
    }
}

/// Adds a remedy to an error of the library, and decides whether a retry may succeed.
fn explain(login: &Login, error: &GssError, service: &str) -> ClientError {
    let has_keytab = matches!(login, Login::Keytab { .. });
    let (remedy, is_retriable) = match error.code {
        Some(code::KDC_UNREACHABLE | code::KDC_NOT_RESOLVED | code::KDC_UNAVAILABLE) => {
            ("check that the KDC in krb5.conf is running", true)
        }
        // The library does not report why a renewal has failed.
        Some(code::TICKET_EXPIRED) if has_keytab => {
            ("it cannot be renewed: check that the KDC is running and that the keytab is current", true)
        }
        Some(code::CLIENT_NOT_YET_VALID | code::TICKET_NOT_YET_VALID) => ("synchronize the clocks", true),
        Some(code::CLOCK_SKEW) => ("synchronize the clocks of this machine and the KDC", false),
        Some(code::SERVICE_UNKNOWN) => {
            ("check sasl.kerberos.service.name, and connect with the host name in the broker's principal", false)
        }
        Some(code::CLIENT_UNKNOWN) => ("check the principal in sasl.jaas.config", false),
        Some(code::PREAUTHENTICATION_FAILED | code::BAD_INTEGRITY) if has_keytab => {
            ("the keytab lacks the principal's current key version: export it again", false)
        }
        _ if has_keytab => ("check keyTab and principal in sasl.jaas.config, and krb5.conf", false),
        _ => ("run kinit, or set useKeyTab=true with keyTab and principal in sasl.jaas.config", false),
    };
    let message = format!("cannot get a Kerberos ticket for {service} ({error}): {remedy}");
    ClientError { message, is_retriable }
}

/// The limit is shared by all clients with one login, including those that are dropped while their threads still wait.
fn threads_of(login: &Login) -> Arc<Semaphore> {
    static LIMITS: Mutex<BTreeMap<Login, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());
    let mut limits = LIMITS.lock();
    // A semaphore that only this map holds has no clients and no threads left.
    limits.retain(|_, threads| Arc::strong_count(threads) > 1);
    limits.entry(login.clone()).or_insert_with(|| Arc::new(Semaphore::new(MAX_THREADS))).clone()
}

/// One authentication, after its first token.
pub struct ClientExchange {
    threads: Arc<Semaphore>,
    state: State,
}

/// What the server sends next.
enum State {
    /// The token that proves the identity of the service with this name.
    Proof(Context, Name),
    /// The security layers that it supports.
    Offer(Context),
    /// Its acceptance of the client's choice, which ends the exchange.
    Acceptance,
}

impl ClientExchange {
    /// Takes the broker's token. Returns the next token to send, or `None` when the exchange is complete. It must not
    /// be called after an error, which leaves the final state, `Acceptance`.
    pub async fn respond(&mut self, token: &[u8]) -> Result<Option<Vec<u8>>, ClientError> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(ClientError::permanent(format!("the broker's token is larger than {MAX_TOKEN_BYTES} bytes")));
        }
        let invalid =
            |error| ClientError::permanent(format!("the broker has not proven its Kerberos identity: {error}"));
        match std::mem::replace(&mut self.state, State::Acceptance) {
            State::Proof(mut context, service) => {
                let token = token.to_vec();
                let work = move || context.verify_service(&service, &token).map(|()| context);
                // `blocking` runs the library's call on a blocking thread. It returns `None` if the runtime is shutting
                // down or the call has panicked.
                let context = blocking(&self.threads, work).await.ok_or_else(ClientError::stopping)?;
                self.state = State::Offer(context.map_err(invalid)?);
                // The empty token makes the server send its offer.
                Ok(Some(Vec::new()))
            }
            // A security layer would sign or encrypt the later traffic, which this client leaves to TLS. The offer is a
            // bit mask of layers, and three bytes for the maximum message size (RFC 4752). `NO_SECURITY_LAYER` is the
            // client's choice in the same form. `wrap` is GSSAPI's call to protect a message, and `unwrap` verifies and
            // decodes one.
            State::Offer(mut context) => match context.unwrap(token).map_err(invalid)?[..] {
                [layers, _, _, _] if layers & NO_SECURITY_LAYER[0] != 0 => {
                    context.wrap(&NO_SECURITY_LAYER).map(Some).map_err(invalid)
                }
                _ => Err(ClientError::permanent("the broker requires a SASL security layer: use SASL_SSL".to_owned())),
            },
            State::Acceptance => Ok(None),
        }
    }
}
