//! Closes the connections whose credentials a metadata change has deleted: a SCRAM credential, a delegation token or a
//! PLAIN user. Apache Kafka leaves them open.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_state::activity::Clients;
use metadata::image::ConfigResourceType;
use metadata::{Changes, ClusterImage};
use net::OpenConnections;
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
    pub(super) fn follow(&self, changes: &Changes, image: &ClusterImage) {
        let may_have_deleted = !changes.scram_users.is_empty()
            || changes.delegation_tokens.iter().any(|id| !image.delegation_tokens().contains_key(id))
            || changes.configs.iter().any(|config| config.kind == ConfigResourceType::BROKER);
        if !may_have_deleted {
            return;
        }

        let mut counts: BTreeMap<(Str, bool), usize> = BTreeMap::new();
        for (id, connection) in self.clients.without_credentials(image) {
            let Some(client) = connection.client() else { continue };
            *counts.entry((client.principal, client.is_node)).or_default() += 1;
            // Without the connections between the nodes, the user could not be created again.
            if client.is_node {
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
