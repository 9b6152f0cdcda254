//! Warns that a connector which was changed by hand has an owner, who will undo the change.
//!
//! The worker does not know the owners. They are read from the cluster of the profile or the environment.
//!
//! An owner is a run of `vltava apply --owner` or the Kubernetes operator, which records a claim on each object that it
//! manages in the topic `_vltava_owners`.

use activity::owners::{CONNECTOR, Owners};
use reqwest::Method;
use terminal::connect::settings::Settings;
use vltava_client::{Admin, AdminConfig};

use super::rest::Rest;

const DEFAULT_SERVERS: &str = "localhost:9092";

/// Warns for each of these connectors that has an owner. `rest` is the client of the Connect workers' REST API.
/// It prints nothing if no Kafka cluster is configured, or if the workers use another one, whose claims would be about
/// other connectors.
pub(super) async fn warn(rest: &Rest, names: &[&str]) {
    let Some(admin) = configured_cluster(&rest.settings).filter(|_| !names.is_empty()) else { return };
    // `Owners::visible` returns no owners if `_vltava_owners` is unavailable or the user may not read it.
    let owners = Owners::visible(&admin).await;
    // `warning` names the owner. It is `None` only for a claim that reserves the name of a removed user.
    let claims = names.iter().filter_map(|name| owners.claim_on(CONNECTOR, name)?.warning(CONNECTOR, name));
    let warnings: Vec<String> = claims.collect();
    if !warnings.is_empty() && is_used_by_workers(&admin, rest).await {
        for warning in warnings.iter() {
            // The text comes from the cluster, so its control characters are escaped.
            terminal::warn(&terminal::visible(warning));
        }
    }
}

/// An admin client of the cluster that the user has configured. The default address counts as not configured.
fn configured_cluster(settings: &Settings) -> Option<Admin> {
    terminal::pairs::value(&settings.pairs, "bootstrap.servers").filter(|servers| *servers != DEFAULT_SERVERS)?;
    let (config, _) = AdminConfig::from_properties(settings.pairs.clone()).ok()?;
    settings.admin(config.client).ok()
}

/// Whether one of the Connect clusters reports the id of this Kafka cluster at its root URL. A failed request counts as
/// no.
async fn is_used_by_workers(admin: &Admin, rest: &Rest) -> bool {
    let include_fenced = false;
    let Ok(described) = admin.describe_cluster(include_fenced).await else { return false };
    for cluster in &rest.clusters {
        // The request has no path, no query and no body.
        let root = rest.call_at(&cluster.url, Method::GET, &[], "", None).await;
        if root.is_ok_and(|root| root["kafka_cluster_id"] == described.cluster_id) {
            return true;
        }
    }
    false
}
