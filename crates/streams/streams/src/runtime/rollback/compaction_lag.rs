//! Creates the changelogs of an exactly-once application with a `min.compaction.lag.ms`, which a rollback needs.
//!
//! The key is not part of the topology that the group gets, because Apache Kafka rejects a changed topology. So the
//! instance creates these topics before it joins. If that fails, the group creates them without the key.

use streams_plan::InternalTopic;
use vltava_client::{Execution, NewTopic};

use crate::runtime::clients::SupervisorAdmin;
use crate::runtime::instance::Instance;
use crate::runtime::{monitor, topics};

const KEY: &str = "min.compaction.lag.ms";
/// Enough for a recovery. A longer lag makes the changelogs larger and their restoration slower.
const DEFAULT_LAG_MS: i64 = 2 * 60 * 60 * 1000;

/// Creates those of the `missing` internal topics that are compacted and have no lag of their own. After a restore or a
/// failover, a rollback returns each changelog to the values that it had at the committed offsets. The lag keeps the
/// log cleaner from removing those values.
pub(in crate::runtime) async fn create_changelogs(
    instance: &Instance,
    admin: &SupervisorAdmin,
    missing: &[InternalTopic],
) {
    let needs_lag = |topic: &NewTopic| {
        !topic.configs.contains_key(KEY)
            && topic.configs.get("cleanup.policy").is_some_and(|config| config.contains("compact"))
    };
    let mut changelogs: Vec<_> = missing.iter().map(topics::new_topic).filter(needs_lag).collect();
    if changelogs.is_empty() || !instance.config.is_exactly_once() {
        return;
    }

    // A request that only validates returns the configuration that each topic would get. If the cluster's default lag
    // is long enough, the group creates the topic. The same applies if that lag is hidden for lack of DescribeConfigs,
    // which a rollback needs too.
    let validated = admin.create_topics(changelogs.clone(), Execution::ValidateOnly).await;
    let cluster_lag = |name: &str| -> Option<i64> {
        validated.get(name)?.as_ref().ok()?.configs.as_ref()?.get(KEY)?.as_ref()?.parse().ok()
    };
    changelogs.retain(|topic| cluster_lag(&topic.name).is_some_and(|lag| lag < DEFAULT_LAG_MS));
    for topic in &mut changelogs {
        topic.configs.insert(KEY.to_owned(), DEFAULT_LAG_MS.to_string());
    }

    for (topic, outcome) in admin.create_topics(changelogs, Execution::Apply).await {
        if let Err(error) = outcome {
            tracing::info!(topic, %error, "cannot create the changelog with the default `{KEY}`");
        }
    }
    // Exactly-once commits store each changelog's `min.compaction.lag.ms` for a later rollback. This reads the key
    // again, so that the instance knows it for the new topics.
    monitor::read_configs(instance, admin).await;
}
