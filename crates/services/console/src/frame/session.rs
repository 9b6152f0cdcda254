//! Sessions. Each has its own Kafka client with its user's credentials, and lives in this node's memory only.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use formats::client::Credentials;
use parking_lot::Mutex;
use runtime::Clock;
use tokio_util::sync::CancellationToken;
use vltava_client::{Admin, AdminConfig, ClientConfig};

use super::oidc::Renewal;
use super::{Error, access, credentials};

const MAX_SESSIONS: usize = 256;
/// A further login of the same user ends that user's least recently used session.
const MAX_SESSIONS_PER_USER: usize = 16;
pub(super) const MAX_LIFETIME: Duration = Duration::from_hours(12);

/// A user whom the cluster has authenticated.
pub(super) struct User {
    pub(super) name: String,
    pub(super) principal: Option<String>,
    /// The client's settings with the user's credentials.
    pub(super) client: ClientConfig,
    /// The same credentials, for Connect and the registry.
    pub(super) credentials: Credentials,
    pub(super) lifetime: Duration,
}

pub(super) struct Session {
    /// `None` on a cluster without authentication.
    pub(super) user: Option<String>,
    pub(super) principal: Option<String>,
    pub(super) credentials: Option<Credentials>,
    pub(super) client: ClientConfig,
    pub(super) admin: Admin,
    pub(super) registry: OnceLock<Result<formats::client::Client, formats::Error>>,
    pub(super) state: Arc<State>,
    /// Cancelled when the session ends. Cancelling it ends the session.
    pub(super) ended: CancellationToken,
    last_used: Mutex<Duration>,
}

/// One value of each type, created on first use.
#[derive(Default)]
pub(super) struct State(Mutex<HashMap<TypeId, Arc<dyn Any + Send + Sync>>>);

impl State {
    pub(super) fn get<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let value = self.0.lock().entry(TypeId::of::<T>()).or_insert_with(|| Arc::new(T::default())).clone();
        // The map is keyed by the value's type, so the downcast cannot fail.
        value.downcast().unwrap_or_default()
    }
}

type Table = Mutex<HashMap<String, Arc<Session>>>;

pub(crate) struct Sessions {
    by_id: Arc<Table>,
    anonymous: OnceLock<Result<Arc<Session>, Error>>,
    idle_timeout: Duration,
    clock: Clock,
    /// The parent of each session's `ended` token.
    pub(super) closed: CancellationToken,
}

impl Sessions {
    pub(super) fn new(idle_timeout: Duration, clock: Clock) -> Sessions {
        let closed = CancellationToken::new();
        Sessions { by_id: Arc::default(), anonymous: OnceLock::new(), idle_timeout, clock, closed }
    }

    /// The session that all users of a cluster without authentication share.
    pub(super) fn anonymous(&self, client: &ClientConfig) -> Result<Arc<Session>, Error> {
        self.anonymous.get_or_init(|| self.session(client.clone(), None)).clone()
    }

    /// Starts a session and returns its id. It fails if the node has `MAX_SESSIONS` sessions.
    /// `address` is the browser's. With single sign-on, `renewal` gets a new token before the old one expires.
    pub(super) fn open(&self, user: User, address: IpAddr, mut renewal: Option<Renewal>) -> Result<String, Error> {
        let mut session = self.session(user.client.clone(), Some(&user))?;
        let mut table = self.by_id.lock();

        let of_user = || table.iter().filter(|(_, other)| other.user == session.user);
        let oldest = of_user().min_by_key(|(_, other)| *other.last_used.lock()).map(|(id, _)| id.clone());
        if of_user().count() >= MAX_SESSIONS_PER_USER
            && let Some(evicted) = oldest.and_then(|id| table.remove(&id))
        {
            evicted.ended.cancel();
        }
        if table.len() >= MAX_SESSIONS {
            return Err(Error::unavailable(format!(
                "This node has {MAX_SESSIONS} sessions. Use another, or retry later."
            )));
        }

        let id = URL_SAFE_NO_PAD.encode(runtime::random_bytes::<32>());
        table.insert(id.clone(), session.clone());
        // This adds the login to the cluster's history of changes.
        access::report_login(&session, address);

        // A task renews the session's token, and removes the session when it ends.
        let table = self.by_id.clone();
        let key = id.clone();
        let clock = self.clock.clone();
        let idle_timeout = self.idle_timeout;
        tokio::spawn(async move {
            // `lifetime` is that of the current credentials, and starts again with each new token. `end` limits the
            // session as a whole.
            let mut lifetime = user.lifetime;
            let end = tokio::time::Instant::now() + MAX_LIFETIME;
            loop {
                let user = tokio::select! {
                    () = session.ended.cancelled() => break,
                    () = session.until_idle(&clock, idle_timeout) => break,
                    () = tokio::time::sleep(lifetime) => break,
                    () = tokio::time::sleep_until(end) => break,
                    // Brokers keep the connections of a deleted user open, so this authenticates again at intervals.
                    reason = credentials::until_invalid(&session.client) => {
                        tracing::info!(user = ?session.user.as_deref().unwrap_or_default(), reason, "ended a console session");
                        break;
                    }
                    // Without a `renewal`, or after it has failed, this branch is disabled and the session expires.
                    Some(user) = async { renewal.as_mut()?.renew(&session.client, lifetime, &clock).await } => user,
                };

                lifetime = user.lifetime;
                // A token for another principal must not continue this session.
                let Some(renewed) = session.renewed(user) else { break };
                session = Arc::new(renewed);
                // Later requests must find the session with the new credentials.
                table.lock().entry(key.clone()).and_modify(|entry| *entry = session.clone());
            }
            session.ended.cancel();
            table.lock().remove(&key);
        });
        Ok(id)
    }

    /// Finds a session. `is_activity` restarts its idle time.
    pub(super) fn find(&self, id: &str, is_activity: bool) -> Option<Arc<Session>> {
        let session = self.by_id.lock().get(id).filter(|session| !session.ended.is_cancelled())?.clone();
        if is_activity {
            *session.last_used.lock() = self.clock.monotonic();
        }
        Some(session)
    }

    /// Ends all sessions.
    pub(crate) fn close(&self) {
        self.closed.cancel();
    }

    /// Creates a session with its own admin client. `user` is `None` for the anonymous session.
    fn session(&self, client: ClientConfig, user: Option<&User>) -> Result<Arc<Session>, Error> {
        Ok(Arc::new(Session {
            user: user.map(|user| user.name.clone()),
            principal: user.map_or_else(|| Some("User:ANONYMOUS".to_owned()), |user| user.principal.clone()),
            credentials: user.map(|user| user.credentials.clone()),
            admin: Admin::new(AdminConfig::new(client.clone()))?,
            client,
            registry: OnceLock::new(),
            state: Arc::default(),
            ended: self.closed.child_token(),
            last_used: Mutex::new(self.clock.monotonic()),
        }))
    }
}

impl Drop for Sessions {
    fn drop(&mut self) {
        self.close();
    }
}

impl Session {
    /// The same session with a new token. `None` if the token has another principal, or if either side has no token.
    fn renewed(&self, user: User) -> Option<Session> {
        self.user.as_ref().filter(|name| **name == user.name && self.principal == user.principal)?;
        // Scans and plans in progress have clones of the token. Renewing it in place also reaches those.
        self.client.sasl_token.as_ref()?.renew_token(user.client.sasl_token.as_ref()?);
        // The registry's client holds the old credentials, so it is created again on its next use.
        Some(Session {
            user: Some(user.name),
            principal: user.principal,
            credentials: Some(user.credentials),
            admin: self.admin.clone(),
            client: self.client.clone(),
            registry: OnceLock::new(),
            state: self.state.clone(),
            ended: self.ended.clone(),
            last_used: Mutex::new(*self.last_used.lock()),
        })
    }

    /// Completes when the session has had no activity for `timeout`. Activity during the sleep moves the deadline.
    async fn until_idle(&self, clock: &Clock, timeout: Duration) {
        loop {
            let deadline = *self.last_used.lock() + timeout;
            let Some(left) = deadline.checked_sub(clock.monotonic()) else { return };
            tokio::time::sleep(left).await;
        }
    }
}
