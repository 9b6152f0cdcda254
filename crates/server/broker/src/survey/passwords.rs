//! Finds the clients that still use the old password of a rotation, and the SCRAM users with reserved names.
//!
//! During a *rotation*, a user's old password stays valid beside the new one until an end time. A name is *reserved* if
//! it has the part `O=vltava-system`, which only the certificates of the cluster's own CA may have.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use broker_state::activity::{ClientName, shortened};
use broker_state::node::Node;
use conditions::Condition;
use conditions::table::nodes::{OLD_PASSWORD_IN_USE, RESERVED_USER_NAME};
use metadata::image::{ScramCredential, ScramKey};
use state_machine::SharedMap;
use types::{Str, TimestampMs};

/// A cause names this many clients, and counts the others.
const MAX_NAMED_CLIENTS: usize = 8;

type Credentials = SharedMap<ScramKey, Arc<ScramCredential>>;

/// What the survey needs of the credentials. It follows their changes, so that it does not visit every user each time.
#[derive(Default)]
pub(super) struct Passwords {
    seen: Credentials,
    /// The user and the end time of each old password. The key is the password's id, by which the node remembers which
    /// password a connection has used.
    old: BTreeMap<u64, (Str, TimestampMs)>,
    reserved: BTreeSet<ScramKey>,
}

impl Passwords {
    /// The conditions to raise: problems to report to the operator, each with a cause and a subject.
    pub(super) fn conditions(&mut self, node: &Node) -> Vec<Condition> {
        self.follow(node.cluster.image().scram_credentials());
        let mut found = self.old_passwords_in_use(node);

        // Names are reserved only if the node has an identity: a certificate for each service (`vltava.identity.dir`).
        if super::has_identity(node) {
            let users: BTreeSet<&Str> = self.reserved.iter().map(|key| &key.user).collect();
            let cause = "Apache Kafka and a node without an identity would accept its password";
            // `key` makes the user the condition's subject. `shortened` keeps the first 255 characters of the name.
            found.extend(users.into_iter().map(|user| RESERVED_USER_NAME.because(cause).key(shortened(user))));
        }
        found
    }

    /// Updates the old passwords and the reserved names from the credentials that have changed since the last call.
    fn follow(&mut self, credentials: &Credentials) {
        let seen = std::mem::replace(&mut self.seen, credentials.clone());
        seen.differences(credentials, Arc::ptr_eq, |key, before, after| {
            if let Some(old) = before.and_then(|stored| stored.old()) {
                self.old.remove(&old.credential.id());
            }
            if let Some(old) = after.and_then(|stored| stored.old()) {
                self.old.insert(old.credential.id(), (key.user.clone(), old.end_ms));
            }

            if after.is_some() && security::is_reserved_name(&key.user) {
                self.reserved.insert(key.clone());
            } else {
                self.reserved.remove(key);
            }
        });
    }

    /// One condition for each user whose old password a client still uses. A connection from before the rotation counts
    /// too: its client has the old password, and needs it to reconnect.
    fn old_passwords_in_use(&self, node: &Node) -> Vec<Condition> {
        // The recent authentications with an old password, as pairs of its id and the client. The call also drops those
        // that are no longer recent, so it comes before the early return.
        let mut logins = node.activity.old_password_logins.recent(node.clock.monotonic());
        if self.old.is_empty() {
            return Vec::new();
        }
        // These are the open connections that have authenticated with a password that is old by now.
        let connections = node.activity.clients.with_password(|id| self.old.contains_key(&id));
        logins.extend(connections.into_iter().map(|(id, client)| (id, ClientName::from(client))));

        let mut users: BTreeMap<&Str, (TimestampMs, BTreeSet<ClientName>)> = BTreeMap::new();
        for (id, client) in logins {
            // A recent authentication may have used an old password that has been removed since.
            let Some((user, end_ms)) = self.old.get(&id) else { continue };
            users.entry(user).or_insert_with(|| (*end_ms, BTreeSet::new())).1.insert(client);
        }

        let now_ms = node.clock.now_ms();
        let conditions = users.into_iter().map(|(user, (end_ms, clients))| {
            let verb = if now_ms < end_ms { "ends" } else { "ended" };
            let end = format!("{verb} on {}", tls::day(end_ms / 1000));
            // `because` sets the condition's cause, `key` its subject, and `with` a placeholder in its message.
            OLD_PASSWORD_IN_USE.because(describe(&clients)).key(shortened(user)).with("end", end)
        });
        conditions.collect()
    }
}

fn describe(clients: &BTreeSet<ClientName>) -> String {
    let named = clients.iter().take(MAX_NAMED_CLIENTS);
    let mut parts: Vec<String> =
        named.map(|client| format!("client {:?} at {}", client.client_id.as_str(), client.host)).collect();
    if clients.len() > MAX_NAMED_CLIENTS {
        parts.push(format!("and {} more", clients.len() - MAX_NAMED_CLIENTS));
    }
    parts.join(", ")
}
