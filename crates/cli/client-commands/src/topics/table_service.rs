//! Warns when a topic enables its Iceberg table, and nothing would write it.
//!
//! The *table service* writes these tables. It runs in a broker that has its listener, or as a process of its own.

use std::time::Duration;

use vltava_client::{Admin, ConfigResource, DescribeConfigs, GroupFilter, GroupState};

const ENABLE_KEY: &str = "vltava.table.enable";
const LISTENER_KEY: &str = "vltava.tables.listener";
/// The protocol type of the table services' group.
const PROTOCOL: &str = "vltava-tables";
/// The command has succeeded, and its result must not wait long for a broker that is down.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// `configs` are those that a topic has just been given.
pub(crate) async fn warn_if_missing(admin: &Admin, configs: &[(String, String)]) {
    let enables = configs.iter().any(|(key, value)| key == ENABLE_KEY && value.trim().eq_ignore_ascii_case("true"));
    // Only a certain "no" is worth a warning. An unrecorded client keeps this lookup's failures out of the report.
    if enables && tokio::time::timeout(LOOKUP_TIMEOUT, has_service(&admin.unrecorded())).await == Ok(Some(false)) {
        // A table service outside the brokers joins the group only when it has found its first topic, so one may run
        // all the same.
        terminal::warn(&format!(
            "no broker runs the table service, and no other process writes tables yet: unless one runs, add \
             `{LISTENER_KEY}=localhost:8181` to a node, with `vltava.store.url=URL` if it has no store, and restart it, \
             or start `vltava tables serve --set store.url=URL`"
        ));
    }
}

/// Whether a broker has the table service's listener, or a process is in the services' group. `None` if the cluster
/// does not say, as for a principal without the ACLs.
async fn has_service(admin: &Admin) -> Option<bool> {
    let include_fenced = false;
    let nodes = admin.describe_cluster(include_fenced).await.ok()?.nodes;
    let brokers = nodes.iter().map(|described| ConfigResource::broker(described.node.id));
    for entries in admin.describe_configs(brokers, DescribeConfigs::default()).await.into_values() {
        if entries
            .ok()?
            .iter()
            .any(|entry| entry.name == LISTENER_KEY && entry.value.as_deref().is_some_and(|value| !value.is_empty()))
        {
            return Some(true);
        }
    }

    let groups = admin.list_groups(&GroupFilter::default()).await.ok()?;
    let has_members =
        groups.found.iter().any(|group| group.protocol_type == PROTOCOL && group.state != GroupState::Empty.as_str());
    // A broker that has failed to list its groups may be the coordinator of that group.
    (has_members || groups.failed.is_empty()).then_some(has_members)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use vltava_client::AdminConfig;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn broker_that_does_not_respond_delays_the_command_only_briefly() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let admin = Admin::new(AdminConfig::new(silent.local_addr().unwrap().to_string().as_str())).unwrap();
        let configs = [(ENABLE_KEY.to_owned(), "true".to_owned())];
        assert!(tokio::time::timeout(2 * LOOKUP_TIMEOUT, warn_if_missing(&admin, &configs)).await.is_ok());
    }
}
