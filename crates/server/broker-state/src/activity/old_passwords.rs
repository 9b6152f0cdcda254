//! The clients that have lately authenticated with the old password of a rotation. A rotation sets a new SCRAM
//! password, and keeps the old one valid for a while.
//!
//! The list of connections misses a client that connects only briefly, such as a scheduled job.

use std::collections::BTreeMap;
use std::time::Duration;

use conditions::table::nodes::OLD_PASSWORD_IN_USE;
use parking_lot::Mutex;
use security::sasl::VerifiedPassword;
use types::Str;
use wire::describe_activity_response::Client;

/// Further clients are reported only while they are connected.
const MAX_CLIENTS: usize = 1_000;

/// A client, as far as it can be recognized after its restart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientName {
    pub principal: Str,
    pub client_id: Str,
    pub host: Str,
}

impl From<Client> for ClientName {
    fn from(client: Client) -> ClientName {
        ClientName { principal: client.principal, client_id: client.client_id, host: client.host }
    }
}

#[derive(Debug)]
struct Login {
    password_id: u64,
    at: Duration,
}

/// The latest authentication of each client, if it was with an old password. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub struct OldPasswordLogins(Mutex<BTreeMap<ClientName, Login>>);

impl OldPasswordLogins {
    /// Records an authentication with SCRAM. `client` describes the connection, and returns `None` if that has not
    /// authenticated. It is not called while no old password is involved, which is the usual case.
    pub fn record(&self, password: VerifiedPassword, now: Duration, client: impl FnOnce() -> Option<Client>) {
        let mut logins = self.0.lock();
        if !password.is_old && logins.is_empty() {
            return;
        }
        let Some(name) = client().map(ClientName::from) else { return };
        // A client that has switched to the new password is no longer reported.
        logins.remove(&name);
        if password.is_old && logins.len() < MAX_CLIENTS {
            logins.insert(name, Login { password_id: password.id, at: now });
        }
    }

    /// Forgets the expired authentications, and returns the others with the ids of their passwords.
    pub fn recent(&self, now: Duration) -> Vec<(u64, ClientName)> {
        let mut logins = self.0.lock();
        // `lingers` is how long the health condition that reports these clients stays raised after one event.
        logins.retain(|_, login| now.saturating_sub(login.at) < OLD_PASSWORD_IN_USE.lingers);
        logins.iter().map(|(name, login)| (login.password_id, name.clone())).collect()
    }
}
