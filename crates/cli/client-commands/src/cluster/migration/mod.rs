//! `vltava cluster check-migration`: what a running Apache Kafka cluster uses that Vltava does not support.

mod inventory;
mod kerberos;
mod settings;
mod sizes;
mod stored;
mod tiering;
mod tokens;

use clap::Args;
use health::checks::no_redundancy;
use metadata::MetadataVersion;
use metadata::features::{Feature, METADATA_VERSION};
use terminal::exit::Failure;
use terminal::output::Report;
use types::{ErrorCode, NodeId};
use vltava_client::{Admin, ConfigResource, ConfigResourceKind, DescribeConfigs};

use self::inventory::Inventory;
use super::findings::{CheckFlags, Finding, Outcome, Verdict, some_of};
use super::snapshot::{Parts, Snapshot, read_snapshot};

/// Check a running Apache Kafka cluster for what would not work on Vltava.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 ready, 3 not ready, 1 the check could not run, 2 usage error.

Examples:
  vltava cluster check-migration --bootstrap-server kafka-1:9092
  vltava cluster check-migration --bootstrap-controller kafka-1:9093       checks separate controllers")]
pub(super) struct CheckMigration {
    #[command(flatten)]
    flags: CheckFlags,
}

impl CheckMigration {
    pub(super) async fn run(self, admin: &Admin) -> Result<Outcome, Failure> {
        let subject = if admin.is_for_controllers() { "the controllers are" } else { "the cluster is" };
        let passed = format!("{subject} ready for Vltava");
        let failed = format!("{subject} not ready for Vltava");
        // The verdict is the last line of the output. In JSON, it is the boolean field `ready`.
        self.flags
            .run_with_figures(admin, Verdict { field: "ready", passed, failed }, async || examine(admin).await)
            .await
    }
}

/// The findings of the check, and a report with the figures that precede them.
async fn examine(admin: &Admin) -> Result<(Vec<Finding>, Report), Failure> {
    let mut report = Report::new();
    // `None` queries any node.
    let levels = admin.describe_features(None).await?.finalized;
    let mut findings: Vec<Finding> = levels.iter().filter_map(|(name, level)| feature(name, *level)).collect();
    if !levels.contains_key(METADATA_VERSION) {
        let finding = Finding::error("zookeeper", "the cluster has no metadata.version")
            .cause("it uses ZooKeeper, and Vltava supports only KRaft")
            .remedy("migrate it to KRaft with Apache Kafka 3.9 first");
        return Ok((vec![finding], report));
    }
    match admin.is_for_controllers() {
        true => findings.extend(examine_controllers(admin).await?),
        false => findings.extend(examine_brokers(admin, &mut report).await?),
    }
    Ok((findings, report))
}

/// Checks the settings of each controller. These are the nodes that a client of `--bootstrap-controller` lists.
async fn examine_controllers(admin: &Admin) -> Result<Vec<Finding>, Failure> {
    let mut nodes = Vec::new();
    for id in admin.nodes().await?.into_iter().map(|node| node.id) {
        for entries in
            admin.describe_configs([ConfigResource::broker(id)], DescribeConfigs::default()).await.into_values()
        {
            nodes.push((id, entries.map_err(|error| Failure::from(error).about(format!("controller {id}")))?));
        }
    }
    Ok(settings::findings(nodes.iter().map(|(id, entries)| (*id, entries.as_slice()))))
}

/// Checks the brokers' settings, the topics and everything else that brokers can report.
async fn examine_brokers(admin: &Admin, report: &mut Report) -> Result<Vec<Finding>, Failure> {
    let snapshot = read_snapshot(admin, Parts { broker_configs: true, ..Parts::default() }).await?;
    let voters: Vec<NodeId> = admin.describe_quorum().await?.voters.iter().map(|voter| voter.id).collect();
    let subscriptions = match admin.list_config_resources([ConfigResourceKind::ClientMetrics]).await {
        // A broker without this API has no subscriptions.
        Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => Vec::new(),
        listed => listed?,
    };
    let mut findings = settings::findings(snapshot.brokers.iter().map(|(id, broker)| (*id, broker.configs.as_slice())));
    let brokers: Vec<_> = snapshot.brokers.iter().map(|(id, broker)| (*id, broker.configs.as_slice())).collect();
    // This checks the brokers' OAuth settings.
    findings.extend(tokens::findings(admin, &brokers).await?);
    findings.extend(tiering::tiered_topics(&snapshot));
    findings.extend(client_metrics(&subscriptions));
    findings.extend(unchecked_nodes(&snapshot, &voters));
    // The migration restarts each broker, which interrupts the partitions that need all their replicas.
    findings.extend(no_redundancy(&snapshot));
    findings.extend(examine_contents(admin, &snapshot, report).await);
    Ok(findings)
}

/// Checks the dynamic configs, quotas, groups and other state that the cluster has stored. Adds two figures to
/// `report`: the largest group, and the memory budget (`vltava.memory.bytes`) that each Vltava node would need for that
/// state.
async fn examine_contents(admin: &Admin, snapshot: &Snapshot, report: &mut Report) -> Vec<Finding> {
    let inventory = Inventory::read(admin, snapshot).await;
    let brokers: Vec<_> =
        snapshot.brokers.iter().map(|(id, broker)| (ConfigResource::broker(*id), &broker.configs[..])).collect();
    let others = inventory.configs.iter().map(|(resource, entries)| (resource, &entries[..]));
    // These find the dynamic configs that would have no effect on Vltava, and the `ip` quotas that name a host instead
    // of an address.
    let mut findings = stored::keys(brokers.iter().map(|(resource, entries)| (resource, *entries)).chain(others));
    findings.extend(stored::host_quotas(inventory.quotas.iter()));
    // These warn that the figures may be too low: a read has failed, or a classic group kept rebalancing, during which
    // DescribeGroups omits its subscriptions and assignments.
    findings.extend(inventory.incompleteness());
    findings.extend(sizes::unmeasured(&inventory.rebalancing));

    // The field stays null if there is no group to measure.
    report.set("largest_group", serde_json::Value::Null);
    if let Some(group) = &inventory.largest_group {
        group.add_to(report);
        // The coordinator stores a classic group's members in one record, which must fit into `max.message.bytes` of
        // `__consumer_offsets`. The group gets a warning if its record exceeds three quarters of that limit.
        findings.extend(inventory.group_record_limit.and_then(|limit| group.finding(limit)));
    }

    // The first broker whose settings could be read stands for all.
    let configs = brokers.iter().map(|(_, configs)| *configs).find(|configs| !configs.is_empty()).unwrap_or_default();
    let value = |key: &str| configs.iter().find(|config| config.name == key).and_then(|config| config.value.as_deref());
    // The smallest memory budget depends on whether the node has an object store.
    let has_store = value("remote.log.storage.system.enable") == Some("true")
        || value("vltava.store.url").is_some_and(|url| !url.is_empty());
    // `needs` has the values that Vltava's limits, such as `vltava.max.partitions`, must have on each node to carry
    // this usage while one broker is down. The report shows the smallest memory budget that allows them all.
    let needs = inventory.usage.needs(brokers.len());
    needs.add_to(report, has_store);
    // A limit with a fixed default does not grow with the budget, so it gets a warning if the operator must raise it.
    findings.extend(needs.findings(configs));
    findings
}

/// A finalized level that Vltava does not support. The controller would reject the registration of its nodes.
fn feature(name: &str, level: i16) -> Option<Finding> {
    let finding = Finding::error("feature-level", format!("{name} is finalized at level {level}"));
    if name == METADATA_VERSION {
        let oldest = MetadataVersion::MINIMUM;
        let newest = MetadataVersion::LATEST;
        let remedy = match level < oldest.level() {
            true => "raise it with `kafka-features.sh upgrade`",
            false => "use a newer Vltava, or copy the topics to a new cluster",
        };
        let finding = finding.cause(format!("Vltava supports {oldest} to {newest}")).remedy(remedy);
        return MetadataVersion::from_level(level).is_none().then_some(finding);
    }
    // For a feature that Vltava does not know, only level 0, which means off, is acceptable.
    let maximum = Feature::named(name).map_or(0, |feature| feature.maximum);
    let remedy = format!("run `kafka-features.sh downgrade --feature {name}={maximum}`, or use a newer Vltava");
    (level > maximum).then(|| finding.cause(format!("Vltava supports it up to level {maximum}")).remedy(remedy))
}

fn client_metrics(subscriptions: &[ConfigResource]) -> Option<Finding> {
    let names: Vec<&String> = subscriptions.iter().map(|subscription| &subscription.name).collect();
    let finding = Finding::warning("client-metrics", format!("client metrics are subscribed: {}", some_of(&names)))
        .cause("Vltava exports them in Prometheus format, and runs no reporter plug-in")
        .remedy("scrape vltava.metrics.listener of each broker");
    (!names.is_empty()).then_some(finding)
}

/// The nodes whose settings could not be read.
fn unchecked_nodes(snapshot: &Snapshot, voters: &[NodeId]) -> Vec<Finding> {
    let down = snapshot.brokers.keys().filter(|id| !snapshot.is_alive(**id)).map(|&id| {
        Finding::error("broker-down", format!("broker {id} is down or unreachable"))
            .cause("its settings cannot be checked, and a migration needs all brokers in sync")
            .remedy(format!("start it, or remove it with `vltava cluster drain {id}` and `unregister {id}`"))
            .nodes([id])
    });
    // The voters that are not brokers too.
    let separate: Vec<NodeId> = voters.iter().copied().filter(|id| !snapshot.brokers.contains_key(id)).collect();
    let controllers = Finding::warning(
        "unchecked-controllers",
        format!("the check did not cover {}", super::findings::named("controller", &separate)),
    )
    .cause("brokers do not report the settings of separate controllers, where topic policies run")
    .remedy("repeat this command with --bootstrap-controller");
    down.chain((!separate.is_empty()).then(|| controllers.nodes(separate))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::findings::Severity;

    #[test]
    fn levels_outside_the_supported_ranges_are_errors() {
        let newest = MetadataVersion::LATEST.level();
        for (name, level) in [(METADATA_VERSION, 6), (METADATA_VERSION, newest + 1), ("group.version", 2), ("new", 1)] {
            assert_eq!(feature(name, level).map(|it| it.severity), Some(Severity::Error), "{name}={level}");
        }
        for (name, level) in [(METADATA_VERSION, 7), (METADATA_VERSION, newest), ("kraft.version", 1), ("new", 0)] {
            assert_eq!(feature(name, level), None);
        }
    }
}
