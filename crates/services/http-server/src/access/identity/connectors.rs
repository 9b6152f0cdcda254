//! The identity of a worker's connectors. It is not the worker's, and goes only to its brokers and its registry.

use super::{
    Expansion, IDENTITY_KEY, Identity, REGISTRY_PREFIX, TRUST_FILE, has_security_keys, is_within, names_other_brokers,
    process_servers, with_prefix, with_servers,
};
use crate::access::Service;
use crate::access::settings::get;
use crate::config::split_list;
use crate::{ConfigError, Properties};

const CERTIFICATE_FILE: &str = "connectors.pem";
const URL_KEY: &str = "schema.registry.url";
const WORKER_GROUP: &str = "vltava-connect";
/// Connectors may use the groups with this prefix.
const CONNECTOR_GROUPS: &str = "connect-";
/// The keys with which a registry's client authenticates by itself. They may also have the prefix `schema.registry.`.
const LOGIN_KEYS: [&str; 2] = ["basic.auth.user.info", "bearer.auth.token"];

impl Identity {
    /// Adds defaults for a Connect worker to `added`. The caller drops those that the user has `given`. They give the
    /// tasks' clients the connectors' certificate, and the workers a group that no connector may join to pose as a
    /// worker. `servers` are the worker's bootstrap servers.
    pub(super) fn add_connectors(
        &self,
        added: &mut Expansion,
        given: &Properties,
        servers: &str,
    ) -> Result<(), ConfigError> {
        let mut prefixes = vec!["producer.", "consumer.", "admin."];
        // A client with security keys or brokers of its own inherits nothing.
        prefixes.retain(|prefix| {
            let own = with_prefix(given, prefix);
            !has_security_keys(&own) && !names_other_brokers(&own, servers)
        });
        // No connector uses the certificate then, so the workers' group needs no protection from it.
        if prefixes.is_empty() {
            return Ok(());
        }

        if let Some(group) = get(given, "group.id").filter(|group| group.starts_with(CONNECTOR_GROUPS)) {
            return Err(ConfigError(format!(
                "`group.id` cannot be `{group}` with `{IDENTITY_KEY}`, because connectors may use the groups that \
                 start with `{CONNECTOR_GROUPS}`: stop all workers, and then set it to `{WORKER_GROUP}`"
            )));
        }
        added.set("group.id", WORKER_GROUP);
        let client = self.kafka_client(CERTIFICATE_FILE);
        for prefix in prefixes {
            added.add(prefix, client.clone());
        }
        // `logins` has the clients whose certificates are checked at startup, because none may be a super user's.
        added.logins.push(with_servers(client, servers));
        Ok(())
    }
}

/// Decides what the clients of a connector inherit.
#[derive(Clone, Debug)]
pub struct ConnectorIdentity {
    identity: Identity,
    servers: String,
    /// The worker's `schema.registry.url`.
    registry: String,
}

impl ConnectorIdentity {
    /// The identity of the connectors of a worker with these keys, if it has [`IDENTITY_KEY`].
    pub fn of(worker: &Properties) -> Option<ConnectorIdentity> {
        Some(ConnectorIdentity {
            identity: Identity::of(worker)?,
            // `None` stands for a worker in a process of its own, outside a node.
            servers: process_servers(Service::Connect, worker, None),
            registry: get(worker, URL_KEY).unwrap_or_default().to_owned(),
        })
    }

    /// Removes the identity from a Kafka client's `inherited` keys if the connector's overrides name other brokers or a
    /// security key. Returns whether it has.
    pub fn withhold(&self, inherited: &mut Properties, overrides: &Properties) -> bool {
        let keys = self.identity.kafka_client(CERTIFICATE_FILE);
        let has_identity = inherited.get("ssl.keystore.location") == keys.get("ssl.keystore.location");
        let is_withheld =
            has_identity && (has_security_keys(overrides) || names_other_brokers(overrides, &self.servers));
        if is_withheld {
            inherited.retain(|key, _| !keys.contains_key(key));
        }
        is_withheld
    }

    /// The keys to set in a registry's client that a connector configures with the keys `own`.
    pub fn for_connector(&self, own: &Properties) -> Properties {
        let Some(urls) = get(own, URL_KEY) else { return self.for_worker(own) };
        // A registry that is not the worker's must not get the certificate.
        let mut known = split_list(urls);
        known.retain(|url| is_within(url, &self.registry));
        if known.is_empty() {
            return Properties::new();
        }

        // A list names instances of one registry, and may have some that are newer than the worker's file. The client
        // would present its certificate to each, so it gets only those that the operator has named.
        let mut added = self.for_worker(own);
        if !added.is_empty() {
            added.insert(URL_KEY.to_owned(), known.join(","));
        }
        added
    }

    /// The same for a converter in the worker's own file, whose URL the operator has chosen.
    pub fn for_worker(&self, own: &Properties) -> Properties {
        let mut added = Expansion::default();
        if get(own, URL_KEY).is_none() {
            if self.registry.is_empty() {
                return added.keys;
            }
            added.set(URL_KEY, self.registry.as_str());
        }

        let prefixed = with_prefix(own, REGISTRY_PREFIX);
        if !has_security_keys(&prefixed) {
            // A client with a password or a token only needs to trust the registry, and presents no certificate.
            let has_login = LOGIN_KEYS.iter().any(|key| get(own, key).or_else(|| get(&prefixed, key)).is_some());
            let stores = match has_login {
                true => self.identity.trust_store(TRUST_FILE),
                false => self.identity.stores(CERTIFICATE_FILE),
            };
            added.add(REGISTRY_PREFIX, stores);
        }
        added.keys
    }
}
