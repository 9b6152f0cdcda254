//! Closes the connections whose credentials a metadata change has deleted: a SCRAM credential, a delegation token or a
//! PLAIN user. Apache Kafka leaves them open.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_state::activity::Clients;
use config::{Settings, key};
use metadata::image::ConfigResourceType;
use metadata::{Changes, ClusterImage};
use net::OpenConnections;
use security::jaas::LoginModule;
use types::Str;
use wire::Api;

/// The requests that can delete the caller's own credential.
const DELETING_APIS: [Api; 4] =
    [Api::AlterUserScramCredentials, Api::ExpireDelegationToken, Api::AlterConfigs, Api::IncrementalAlterConfigs];

pub(crate) struct DeletedCredentials {
    pub(crate) clients: Arc<Clients>,
    pub(crate) connections: OpenConnections,
}

impl DeletedCredentials {
    /// Call this when new authentications are checked against `image`, so that no connection escapes both checks.
    /// `settings` returns the node's settings with the dynamic ones of `image`.
    pub(super) fn follow(&self, changes: &Changes, image: &ClusterImage, settings: impl FnOnce() -> Arc<Settings>) {
        let may_have_deleted = !changes.scram_users.is_empty()
            || changes.delegation_tokens.iter().any(|id| !image.delegation_tokens().contains_key(id))
            || changes.configs.iter().any(|config| config.kind == ConfigResourceType::BROKER);
        if !may_have_deleted {
            return;
        }

        let settings = settings();
        let listeners = settings.listeners();
        let own_principal = inter_broker_principal(&settings);
        let mut counts: BTreeMap<(Str, bool), usize> = BTreeMap::new();
        for (id, connection) in self.clients.without_credentials(image) {
            let Some(client) = connection.client() else { continue };
            // Without an authorizer, any client can pass as a node, and clients may share the inter-broker listener.
            let listener = client.listener.as_str();
            let is_own_user = own_principal.as_ref().is_some_and(|own| connection.is_of(own));
            let is_node = client.is_node
                && (listeners.is_controller(listener) || (listener == listeners.inter_broker_name && is_own_user));
            *counts.entry((client.principal, is_node)).or_default() += 1;
            // Without the connections between the nodes, the user could not be created again.
            if is_node {
                continue;
            }
            connection.end_session();
            // The caller of the deletion still gets its response. Its next request closes the connection.
            if !DELETING_APIS.iter().any(|api| connection.usage().has_used(*api)) {
                self.connections.close(id);
            }
        }

        for ((principal, is_node), connections) in counts {
            let principal = principal.as_str();
            if is_node {
                tracing::warn!(principal, connections, "nodes use a deleted credential, and cannot connect again");
            } else {
                tracing::info!(principal, connections, "closed the connections of a deleted credential");
            }
        }
    }
}

/// The SCRAM or PLAIN user with which this node connects to the brokers.
fn inter_broker_principal(settings: &Settings) -> Option<String> {
    let mechanism = settings.get_str(key!("sasl.mechanism.inter.broker.protocol"));
    let jaas = settings.listener_value(&settings.listeners().inter_broker_name, Some(mechanism), "sasl.jaas.config");
    let modules = LoginModule::parse(jaas.text()?).ok()?;
    Some(format!("User:{}", modules.first()?.options.get("username")?))
}
