//! The clients of all brokers.

use std::collections::BTreeMap;

pub use activity_reports::Client;
use activity_reports::{ActivityQuery, ClientQuery};
use types::{SharedSort, TimestampMs};
use vltava_client::{Admin, AdminError};
use wire::Api;

use crate::Reports;

/// What a caller without Describe on the cluster does not see.
pub const HIDDEN_CLIENTS: &str = "other users' clients";

/// A cluster's clients.
#[derive(Debug, Default)]
pub struct Clients {
    /// The brokers' time.
    pub now_ms: TimestampMs,
    /// The busiest first.
    pub all: Vec<Client>,
    /// What is unknown, as sentences.
    pub notes: Vec<String>,
}

/// Lists every client, with its connections to all brokers added up.
pub async fn read(admin: &Admin) -> Result<Clients, AdminError> {
    let query = ActivityQuery { client_list: Some(ClientQuery { limit: usize::MAX }), ..ActivityQuery::default() };
    // A report without the list comes from a broker whose version does not know this query.
    let mut reports = crate::ask_all(admin, &query, |report| report.client_list.is_some()).await?;

    // Two kinds of clients are missing without an error: those that ACLs hide, and those of stopped brokers. Both calls
    // add a note to the admin client's unknowns.
    crate::note_if_restricted(admin, HIDDEN_CLIENTS).await;
    crate::stopped::note(admin, "the clients that it has served are unknown").await;

    let mut clients = combine(&mut reports);
    if reports.of_brokers.values().any(|report| report.is_truncated) {
        clients.notes.push("a broker has more clients than it lists, so some of the least busy are missing".to_owned());
    }
    Ok(clients)
}

/// Takes the clients out of the reports.
/// Entries with the same principal, client id and host are added up across the brokers.
pub fn combine(reports: &mut Reports) -> Clients {
    let mut by_identity: BTreeMap<[String; 3], Client> = BTreeMap::new();
    for client in reports.of_brokers.values_mut().flat_map(|report| report.client_list.take().unwrap_or_default()) {
        let identity = [client.principal.clone(), client.client_id.clone(), client.host.clone()];
        match by_identity.get_mut(&identity) {
            Some(known) => known.add(client),
            None => drop(by_identity.insert(identity, client)),
        }
    }

    let mut all: Vec<Client> = by_identity.into_values().collect();
    all.shared_sort_by(|a, b| b.bytes_per_second().total_cmp(&a.bytes_per_second()));
    // The notes name each broker that gave no report, with the reason and this consequence.
    Clients { now_ms: reports.now_ms, all, notes: reports.notes("its clients are unknown") }
}

/// Whether it is one of the cluster's own nodes, which no list of clients includes by default. `is_node` alone does not
/// prove that, because without ACLs any client can send a node's request. So the software's name must match too.
pub fn is_own_node(client: &Client) -> bool {
    client.is_node && client.software_name == "vltava-node"
}

/// Each software's name and version, such as "librdkafka 2.16.0, 2.6.1", or "unknown".
pub fn software(client: &Client) -> String {
    if client.software_name.is_empty() {
        return "unknown".to_owned();
    }

    let mut text = format!("{} {}", client.software_name, client.software_version);
    // Further versions of the same software are listed without repeating its name.
    let mut last_name = &client.software_name;
    for (name, version) in &client.other_software {
        text += &if name == last_name { format!(", {version}") } else { format!(", {name} {version}") };
        last_name = name;
    }
    text
}

/// Such as "client 'app' at 10.0.0.1".
pub fn name(client: &Client) -> String {
    format!("client '{}' at {}", client.client_id, client.host)
}

/// The oldest version in which a client has used one API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// The API's name.
    pub api: &'static str,
    /// The version.
    pub version: i16,
    /// How many newer versions this program knows.
    pub behind: i16,
    /// Whether the version shows that the client's library is old.
    pub is_old: bool,
    /// Whether Apache Kafka 4 has removed the version (KIP-896).
    pub is_removed: bool,
}

impl Version {
    /// The larger, the older.
    pub fn age(&self) -> (bool, i16) {
        (self.is_old, self.behind)
    }
}

/// Even the newest libraries keep early versions of most APIs, because they need none of the later features. They do
/// follow these three, whose flexible versions (KIP-482) came with Kafka 2.4 to 2.8.
/// So only a version of these three from before the flexible ones counts as old.
fn is_old(api: Api, version: i16) -> bool {
    matches!(api, Api::Produce | Api::Fetch | Api::Metadata) && Some(version) < api.flexible_since()
}

/// The APIs that a client has used: the old ones first, and then those furthest behind.
pub fn oldest_versions(client: &Client) -> Vec<Version> {
    let mut versions = Vec::new();
    // The brokers record the oldest version in which the client has used each API key. Unknown keys are skipped.
    for (&key, &version) in &client.oldest_versions {
        // Clients try old versions of ApiVersions on purpose, before they know what the broker supports.
        let Some(api) = Api::from_code(key).filter(|api| *api != Api::ApiVersions) else { continue };
        // `versions` is the range that Kafka 4 supports. `stable_versions` omits a newest version that is still
        // unstable.
        let is_removed = version < *api.versions().start();
        versions.push(Version {
            api: api.name(),
            version,
            behind: api.stable_versions().end().saturating_sub(version),
            is_old: is_removed || is_old(api, version),
            is_removed,
        });
    }
    // `shared_sort_by` sorts as `sort_by` does, but all types share its machine code.
    versions.shared_sort_by(|a, b| b.age().cmp(&a.age()));
    versions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn early_versions_that_current_libraries_use_are_not_old() {
        let old = |fetch_version| {
            let librdkafka = [(Api::SaslAuthenticate, 1), (Api::FindCoordinator, 2), (Api::JoinGroup, 5)];
            let used = librdkafka.into_iter().chain([(Api::Produce, 10), (Api::Fetch, fetch_version)]);
            let versions = used.map(|(api, version)| (api.code(), version)).collect();
            let listed = oldest_versions(&Client { oldest_versions: versions, ..Client::default() });
            Vec::from_iter(listed.iter().take_while(|it| it.is_old).map(|it| it.api))
        };
        assert_eq!([old(12), old(11)], [vec![], vec!["Fetch"]]);
    }

    #[test]
    fn a_client_has_each_software_of_its_connections_once() {
        let of_broker = |connections: &[(&str, &str)]| {
            let mut client = Client::default();
            for &(name, version) in connections {
                client.add(Client {
                    software_name: name.into(),
                    software_version: version.into(),
                    ..Client::default()
                });
            }
            client
        };
        let mut client = of_broker(&[("", ""), ("librdkafka", "2.16.0"), ("librdkafka", "2.6.1"), ("", "")]);
        client.add(of_broker(&[("librdkafka", "2.16.0"), ("sarama", "1")]));
        assert_eq!(software(&client), "librdkafka 2.16.0, 2.6.1, sarama 1");
    }
}
