//! `vltava consume --share`: the configuration of the member, and when it stops.

use std::time::Duration;

use terminal::connect::settings::Settings;
use terminal::exit::Failure;
use terminal::pairs::{self, default, set};
use types::TopicPartition;
use vltava_client::{Admin, ShareConsumer, ShareConsumerConfig, ShareRecord};

use super::Consume;
use crate::produce_consume::delivery::Delivery;
use crate::produce_consume::reading::Outcome;
use crate::produce_consume::sharing::{self, Acknowledgement};

/// How long the command waits for unfinished records. They may be delayed, or locked by other members.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

impl Consume {
    /// Reads as a member of a share group. `print` appends a record to the output, and returns how to acknowledge it.
    /// Without `--follow`, it ends when the group has no lag left, or after `IDLE_TIMEOUT` without a record.
    pub(super) async fn read_shared(
        &self,
        settings: &Settings,
        print: impl AsyncFnMut(&ShareRecord, &mut Vec<u8>) -> Result<Acknowledgement, Failure>,
    ) -> Result<Outcome, Failure> {
        let config = self.share_config(settings)?;
        let admin = settings.admin(config.client.clone())?;
        let group = config.group_id.clone();
        let partitions = self.partitions(&admin).await?;
        // The lags are read before this member joins. A group counts as new if its lag is unknown in every partition.
        let is_new = lags(&admin, &group, &partitions).await.iter().all(Option::is_none);
        let mut consumer = ShareConsumer::new(config)?;
        consumer.subscribe(&self.topics);
        // This runs after each empty poll, with the time since the last record or change of the assignment. `true` ends
        // the command.
        let is_idle = async |consumer: &ShareConsumer, idle: Duration| {
            if self.follow {
                Ok(false)
            } else if !consumer.assignment().is_empty() {
                Ok(idle >= IDLE_TIMEOUT || lags(&admin, &group, &partitions).await.iter().all(|lag| *lag == Some(0)))
            } else if idle < admin.timeout() {
                Ok(false)
            } else {
                Err(Failure::new(format!(
                    "no partitions were assigned within {:?}: check that the cluster has enough brokers for \
                     `offsets.topic.replication.factor` and `share.coordinator.state.topic.replication.factor`",
                    admin.timeout()
                )))
            }
        };

        // This polls and prints until `self.count` records are printed, a stop signal arrives, or `is_idle` ends it.
        let outcome = sharing::run(consumer, self.count, Delivery::Read, is_idle, print).await?;
        // `outcome.idle` means that the command has ended because no more records arrived.
        if is_new && outcome.idle && outcome.printed == 0 {
            terminal::warn(
                "no records: by default a new share group starts at the latest offset; `vltava groups reset-offsets` \
                 moves it back",
            );
        }
        Ok(outcome)
    }

    /// The share consumer's configuration. Fails for flags that only the group's own configuration can express.
    fn share_config(&self, settings: &Settings) -> Result<ShareConsumerConfig, Failure> {
        if self.from.is_some() || self.committed {
            return Err(Failure::usage(
                "--from and --committed do not apply to one member of a share group: set `share.auto.offset.reset` or \
                 `share.isolation.level` with `vltava configs alter --group`",
            ));
        }
        let mut pairs = settings.pairs.clone();
        // `rejects` selects the keys that a share consumer does not accept. Profiles and files also serve other
        // commands, so such a key is dropped unless it comes from `--set`. It then causes an error below.
        pairs.retain(|(key, _)| !ShareConsumerConfig::rejects(key) || pairs::value(&self.set, key).is_some());
        if let Some(group) = &self.group {
            set(&mut pairs, "group.id", group);
        }
        if pairs::value(&pairs, "group.id").is_none() {
            return Err(Failure::usage("--share needs the id of a share group: add --group"));
        }
        // The reader of a pipe may take any time for the records of one poll, and no other member waits for this one.
        default(&mut pairs, "max.poll.interval.ms", &i32::MAX.to_string());
        if self.count.is_some() {
            // A record that is acquired and not printed loses one of its delivery attempts.
            // `record_limit` keeps the broker from acquiring whole batches beyond the requested number of records.
            default(&mut pairs, "share.acquire.mode", "record_limit");
        }
        let (config, warnings) =
            ShareConsumerConfig::from_properties(pairs).map_err(|error| self.connect.explain(&error))?;
        settings.warn(&warnings);
        Ok(config)
    }
}

/// The group's lag in each partition, if it is known.
/// If the request fails or takes longer than `IDLE_TIMEOUT`, none is known.
async fn lags(admin: &Admin, group: &str, partitions: &[TopicPartition]) -> Vec<Option<i64>> {
    let offsets = admin.within(IDLE_TIMEOUT).list_share_group_offsets(group).await.unwrap_or_default();
    partitions.iter().map(|partition| offsets.get(partition)?.as_ref().ok()?.lag).collect()
}
