//! Adds what the brokers remember of each topic: its recent writers, and its readers without a group. The flow is a
//! diagram in which each of them is a box, a `Peer`.

use std::collections::BTreeMap;

use activity::topics::User;
use activity_reports::ClientRate;

use super::{MAX_PEERS, MIRROR_CLIENT, Peer, Topic};
use crate::connect::Connector;
use crate::frame::url;
use crate::topics::last_use::Uses;
use crate::topics::members::Members;

/// How long a client stays in the flow after its last use of a topic.
const SHOWN_FOR_MS: i64 = activity_reports::DAY_MS;
/// After this time without a use, a client's box says when it was last seen.
const IDLE_MS: i64 = 60_000;

pub(super) struct Recent<'a> {
    /// The clients that have recently used each topic.
    pub(super) uses: Uses,
    /// The members of the running groups.
    pub(super) members: Members,
    pub(super) rates: Vec<&'a ClientRate>,
    pub(super) connectors: &'a [Connector],
}

impl Recent<'_> {
    /// Adds each recent writer, and each recent reader that is not drawn as a group, a connector or another cluster's
    /// mirror. `topics` are those that the diagram shows, and the uses of others are ignored.
    pub(super) fn add_to(&self, topics: &mut BTreeMap<String, Topic>) {
        for (name, usage) in &self.uses.topics {
            let Some(topic) = topics.get_mut(name) else { continue };
            // A user is one client, with the times of its last write and its last read, if there were any.
            for user in &usage.users {
                if let Some(at_ms) = user.last.written_ms {
                    // A producer that belongs to a source connector is drawn as that connector.
                    let peer = Peer::of_writer(&user.client_id, &user.principal, self.connectors, link(name));
                    self.add(&mut topic.writers, peer, at_ms);
                }
                if let Some(at_ms) = user.last.read_ms.filter(|_| !self.has_own_box(name, user)) {
                    self.add(&mut topic.readers, self.reader(name, user), at_ms);
                }
            }
        }
    }

    /// Whether a reader is drawn as its group, its connector or its mirror.
    fn has_own_box(&self, topic: &str, reader: &User) -> bool {
        self.connector_of(reader).is_some_and(Connector::is_sink)
            || reader.client_id.starts_with(MIRROR_CLIENT)
            || !self.members.groups_of(topic, reader).is_empty()
    }

    /// The connector of a task's consumer, whose client id is `connector-consumer-NAME-TASK`.
    fn connector_of(&self, reader: &User) -> Option<&Connector> {
        let (name, _task) = reader.client_id.strip_prefix("connector-consumer-")?.rsplit_once('-')?;
        self.connectors.iter().find(|connector| connector.name == name)
    }

    /// The box of a reader without a group, with its bytes read per second. The reader can be a source connector, if
    /// that is a standing query: one that runs an SQL statement at intervals.
    fn reader(&self, topic: &str, user: &User) -> Peer {
        let identity = [topic, &user.client_id, &user.principal, &user.host];
        let rates =
            self.rates.iter().filter(|rate| [&*rate.topic, &rate.client_id, &rate.principal, &rate.host] == identity);
        // The second of a client's `rates` is the bytes that it fetches per second.
        let bytes_per_second = rates.map(|rate| f64::from(rate.rates[1])).reduce(|a, b| a + b);
        let client = || Peer::of_client("Reader", &user.client_id, &user.principal, link(topic));
        Peer { bytes_per_second, ..self.connector_of(user).map_or_else(client, Peer::of_connector) }
    }

    /// Clients with one id share a box. An idle one gets a box only while the topic is below its limit of boxes.
    fn add(&self, peers: &mut Vec<Peer>, peer: Peer, at_ms: i64) {
        let age_ms = self.uses.now_ms - at_ms;
        let gets_box = age_ms < IDLE_MS || (age_ms < SHOWN_FOR_MS && peers.len() < MAX_PEERS);

        match peers.iter_mut().find(|known| (known.kind, &known.name) == (peer.kind, &peer.name)) {
            Some(known) => {
                known.seen_ms_ago = Some(age_ms.min(known.seen_ms_ago.unwrap_or(i64::MAX)));
                if let Some(rate) = peer.bytes_per_second {
                    *known.bytes_per_second.get_or_insert(0.0) += rate;
                }
            }
            None if gets_box => peers.push(Peer { seen_ms_ago: Some(age_ms), ..peer }),
            None => {}
        }
    }
}

/// What a box says in place of a rate.
/// `None` if the client is active and its rate is known.
pub(super) fn last_seen(peer: &Peer) -> Option<String> {
    let is_idle = |ms: &i64| *ms >= IDLE_MS || peer.bytes_per_second.is_none();
    peer.seen_ms_ago.filter(is_idle).map(|ms| format!("last seen {} ago", config::units::format_duration(ms)))
}

fn link(topic: &str) -> String {
    format!("topics/{}/clients", url::segment(topic))
}
