//! Writes the records and their progress to the cluster.
//!
//! As for `groups redrive`, the progress is a committed offset of a consumer group. Here it is in the offset's
//! metadata, and there is a group for each leader epoch. Each round is a transaction with both the records and the
//! progress. All runs for a topic use one transactional id, so a new run aborts and fences the one before it.
//!
//! A copy is a directory with records that a broker saved before it truncated its log. The progress says which of their
//! batches have been sent, and a round is the records that are stored with one update of it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use batch::Record;
use metadata::state::StateTopic;
use terminal::exit::Failure;
use terminal::output::{counted, explain};
use types::{ErrorCode, LeaderEpoch, Offset, TopicPartition, Uuid};
use vltava_client::{
    Admin, AdminError, CommittedOffset, ConfigResource, ConsumerGroupMetadata, DescribeConfigs, Producer,
    ProducerConfig, ProducerRecord,
};

use super::locations::Locations;
use super::merge::Destination;
use super::progress::Progress;
use super::saved::{Listed, corrupt};

/// The default of `offsets.retention.minutes`.
const DEFAULT_RETENTION_MINUTES: i64 = 7 * 24 * 60;
/// How often, and how many times, the progress is read while the last run's transaction is being completed.
const UNSTABLE_BACKOFF: Duration = Duration::from_millis(100);
const MAX_UNSTABLE_READS: usize = 300;
/// Without transactions, this and the id of the run follow the stored progress.
const RUN: &str = " run=";
/// The remedy that error messages name if the progress cannot be kept in the cluster.
const WAY_ON: &str = "if the cluster cannot keep the progress for this principal, run `vltava log resend PATH \
                      --local-progress` on one broker for each partition";

/// The producer for the saved records of one topic.
pub(super) struct Writer {
    producer: Producer,
    is_transactional: bool,
    /// A random id of this run. Without transactions it is stored with the progress, so that runs notice each other.
    run: Uuid,
}

impl Writer {
    /// Must precede the reading of the progress, because it ends the transaction that an earlier run has left open.
    /// With `is_local` (`--local-progress`), only the copies keep the progress, so no transaction is needed.
    pub(super) async fn start(
        admin: &Admin,
        mut config: ProducerConfig,
        topic: &str,
        is_local: bool,
    ) -> Result<Writer, Failure> {
        let is_transactional = !is_local && !lacks_transactions(admin).await;
        config.transactional_id = is_transactional.then(|| format!("vltava-resend.{topic}"));
        let producer = Producer::new(config).map_err(Failure::new)?;
        if is_transactional {
            producer.init_transactions().await.map_err(|error| Failure::new(format!("{error}; {WAY_ON}")))?;
        } else if !is_local {
            terminal::warn(
                "the cluster has fewer brokers than transaction.state.log.replication.factor, so it has no \
                 transactions: if this run is interrupted or another one starts, its last records are repeated",
            );
        }
        Ok(Writer { producer, is_transactional, run: Uuid::from_bytes(runtime::random_bytes()) })
    }
}

/// Whether the cluster can never create the topic of its transaction coordinators.
async fn lacks_transactions(admin: &Admin) -> bool {
    // Once the topic exists, the configured replication factor does not matter.
    if admin.describe_topics([types::TRANSACTION_STATE]).await.values().any(Result::is_ok) {
        return false;
    }
    let found = broker_number(admin, "transaction.state.log.replication.factor").await;
    found.is_some_and(|(factor, brokers)| factor > brokers as i64)
}

/// How long the cluster keeps the progress. It is the default if the principal may not read it.
pub(super) async fn retention_ms(admin: &Admin) -> i64 {
    let minutes = broker_number(admin, "offsets.retention.minutes").await.map(|(minutes, _)| minutes);
    minutes.unwrap_or(DEFAULT_RETENTION_MINUTES).saturating_mul(60_000)
}

/// A config of a running broker, and the number of registered brokers.
async fn broker_number(admin: &Admin, key: &str) -> Option<(i64, usize)> {
    let include_fenced = true;
    let cluster = admin.describe_cluster(include_fenced).await.ok()?;
    let broker = cluster.nodes.iter().find(|node| !node.is_fenced)?;

    let described = admin.describe_configs([ConfigResource::broker(broker.node.id)], DescribeConfigs::default()).await;
    let mut entries = described.into_values().flatten().flatten();
    let value = entries.find(|entry| entry.name == key)?.value?;
    Some((value.parse().ok()?, cluster.nodes.len()))
}

/// Where the records of one partition go.
pub(super) struct Target<'a> {
    pub(super) admin: &'a Admin,
    /// `None` in a dry run.
    pub(super) writer: Option<&'a Writer>,
    /// The partition that had the records.
    pub(super) origin: &'a TopicPartition,
    /// The topic that gets the records: that of `origin`, or the one of `--topic`.
    pub(super) topic: &'a str,
    /// Each record goes to the partition number of `origin`. Otherwise the producer chooses the partition.
    pub(super) keeps_partition: bool,
    /// Only the copies keep the progress.
    pub(super) is_local: bool,
    /// The stored progress of each epoch, as this run has last read or written it.
    pub(super) seen: RefCell<BTreeMap<LeaderEpoch, String>>,
    /// The records so far, for the progress line.
    pub(super) sent: Cell<usize>,
}

impl Target<'_> {
    /// The group and the partition whose offset has the progress. That partition must exist, and the origin may not.
    fn progress_key(&self, epoch: LeaderEpoch) -> (String, TopicPartition) {
        if self.topic == &*self.origin.topic {
            (redrive::progress_group(&format!("resend.{epoch}")), self.origin.clone())
        } else {
            // Every topic has a partition 0. All origins share it, so the group's name includes the origin.
            (redrive::progress_group(&format!("resend.{epoch}.{}", self.origin)), TopicPartition::new(self.topic, 0))
        }
    }

    /// Sends the records with their original timestamps, and waits until all are acknowledged.
    async fn produce(&self, producer: &Producer, records: &[Record]) -> Result<(), Failure> {
        let partition = self.keeps_partition.then_some(self.origin.partition);
        let mut in_flight = Vec::new();
        for record in records {
            let headers = record
                .headers
                .iter()
                .map(|header| str::from_utf8(&header.key).map(|name| (name, header.value.as_deref())));
            let headers: Vec<_> = headers.collect::<Result<_, _>>().map_err(corrupt)?;
            let outgoing = ProducerRecord {
                topic: self.topic,
                partition,
                timestamp_ms: Some(record.timestamp),
                key: record.key.as_deref(),
                value: record.value.as_deref(),
                headers: &headers,
            };
            in_flight.push(producer.send(outgoing).await.map_err(Failure::new)?);
        }

        for delivery in in_flight {
            delivery.await.map_err(Failure::new)?;
        }
        Ok(())
    }

    /// Commits the records and the progress in one transaction. After an error, the caller must abort the transaction.
    async fn in_transaction(
        &self,
        producer: &Producer,
        epoch: LeaderEpoch,
        progress: &Progress,
        records: &[Record],
    ) -> Result<(), Failure> {
        let (group, partition) = self.progress_key(epoch);
        producer.begin_transaction().map_err(Failure::new)?;

        // The progress goes first, so that no record is written if it cannot be stored.
        let member = ConsumerGroupMetadata::new(group.as_str());
        let stored =
            producer.send_offsets_to_transaction([(partition, committed(progress.to_string()))], &member).await;
        stored.map_err(|error| {
            Failure::new(format!("cannot store the progress in the group {group}: {error}; {WAY_ON}"))
        })?;

        self.produce(producer, records).await?;
        producer.commit_transaction().await.map_err(Failure::new)
    }

    /// The stored text of the progress for the saved batches of one leader epoch. It is empty if there is none.
    async fn stored(&self, epoch: LeaderEpoch) -> Result<String, Failure> {
        let (group, partition) = self.progress_key(epoch);
        let wanted = Some(std::slice::from_ref(&partition));
        let mut reads = 0;
        loop {
            // A committed transaction takes effect a little later, and an older progress would repeat its records. So
            // a run that writes requests stable offsets, which fail with UNSTABLE_OFFSET_COMMIT until then. A dry run,
            // which has no writer, sends nothing that could be repeated.
            let listed = if self.writer.is_some() {
                self.admin.list_stable_group_offsets(&group, wanted).await
            } else {
                self.admin.list_group_offsets(&group, wanted).await
            };
            reads += 1;

            match listed.and_then(|mut offsets| offsets.remove(&partition).transpose()) {
                // The response may lack the partition, or have no committed offset for it. Both mean that there is no
                // progress.
                Ok(found) => return Ok(found.flatten().map(|committed| committed.metadata).unwrap_or_default()),
                Err(error) if error.code() == Some(ErrorCode::UnstableOffsetCommit) && reads < MAX_UNSTABLE_READS => {
                    tokio::time::sleep(UNSTABLE_BACKOFF).await;
                }
                Err(error) => {
                    let reason = explain(&error);
                    return Err(Failure::new(format!(
                        "cannot read the progress in the group {group}: {reason}; {WAY_ON}"
                    )));
                }
            }
        }
    }

    /// Stores the progress, or only the run's id. No transaction fences this run, so it fails once another has written.
    async fn store(&self, epoch: LeaderEpoch, progress: Option<&Progress>, run: Uuid) -> Result<(), Failure> {
        let stored = self.stored(epoch).await?;
        // The text includes its writer's run id, so any write of another run changes it.
        if self.seen.borrow().get(&epoch) != Some(&stored) {
            return Err(Failure::new("another run for this topic has taken over, and the next run sends what is left"));
        }
        let text = match progress {
            Some(progress) => format!("{progress}{RUN}{run}"),
            None => format!("{}{RUN}{run}", parse(&stored)?),
        };

        let (group, partition) = self.progress_key(epoch);
        let result = self.admin.alter_group_offsets(&group, [(partition, committed(text.clone()))]).await;
        let result: Result<(), AdminError> = result.and_then(|result| result.into_values().collect());
        result.map_err(|error| {
            Failure::new(format!("cannot store the progress in the group {group}: {}", explain(&error)))
        })?;
        self.seen.borrow_mut().insert(epoch, text);
        Ok(())
    }
}

/// An offset commit that only carries `metadata`. The offset is 0, because a failback (the return from a standby
/// cluster) moves higher ones back.
fn committed(metadata: String) -> CommittedOffset {
    CommittedOffset { metadata, ..CommittedOffset::new(0) }
}

/// Parses the stored text, without the run id that may follow it.
fn parse(stored: &str) -> Result<Progress, Failure> {
    let text = stored.split_once(RUN).map_or(stored, |(text, _)| text);
    Progress::parse(text)
        .ok_or_else(|| Failure::new("the stored progress has an unknown format; use the newest `vltava`"))
}

impl Destination for Target<'_> {
    async fn progress(&self, epoch: LeaderEpoch) -> Result<Progress, Failure> {
        if self.is_local {
            return Ok(Progress::default());
        }
        let stored = self.stored(epoch).await?;
        let progress = parse(&stored)?;
        self.seen.borrow_mut().insert(epoch, stored);
        Ok(progress)
    }

    async fn checkpoint(&self, copy: &Listed, next: Offset) -> Result<(), Failure> {
        // The cluster keeps no progress in this mode. So after each round, `mark` stores in the copy that its records
        // before `next` were sent. A dry run stores nothing.
        if self.is_local && self.writer.is_some() {
            Locations(self.admin).mark(copy, self.topic, next).await?;
        }
        Ok(())
    }

    async fn commit(&self, epoch: LeaderEpoch, progress: &Progress, records: &[Record]) -> Result<(), Failure> {
        // A dry run has no writer, and stores nothing.
        let Some(Writer { producer, is_transactional, run }) = self.writer else { return Ok(()) };
        if self.is_local {
            self.produce(producer, records).await?;
        } else if !*is_transactional {
            // This stops an earlier run, and finds a missing permission before a record is written.
            self.store(epoch, None, *run).await?;
            self.produce(producer, records).await?;
            self.store(epoch, Some(progress), *run).await?;
        } else if let Err(error) = self.in_transaction(producer, epoch, progress, records).await {
            // A fenced producer stays fenced. Starting another would fence the other run in turn.
            return Err(match producer.abort_transaction().await {
                Ok(()) => error,
                Err(_) => Failure::new(format!(
                    "{error}; another run for this topic may have taken over, and the next run sends what is left"
                )),
            });
        }

        self.sent.set(self.sent.get() + records.len());
        terminal::progress(&format!("{}: {} sent", self.origin, counted(self.sent.get(), "record")));
        Ok(())
    }
}

/// Whether the topic is a repartition or dead-letter topic, whose application writes the lost records again itself. If
/// they were also sent, Streams would count a repartitioned record twice, and a dead letter could refer to the offset
/// of another record.
pub(super) async fn is_written_again(admin: &Admin, topic: &str) -> bool {
    let described = admin.describe_configs([ConfigResource::topic(topic)], DescribeConfigs::default()).await;
    let entries = described.into_values().flatten().flatten();
    let configs = entries.filter_map(|entry| Some((entry.name.into(), entry.value?.into()))).collect();
    matches!(StateTopic::of(topic, &configs), Some(StateTopic::Repartition | StateTopic::DeadLetters))
}

/// The id of the topic that has this name now.
pub(super) async fn topic_id(admin: &Admin, topic: &str) -> Result<Option<String>, Failure> {
    let described = admin.describe_topics([topic]).await.remove(topic).transpose();
    let described = described.map_err(|error| Failure::new(format!("topic {topic}: {}", explain(&error))))?;
    Ok(described.map(|topic| topic.id.to_string()))
}

/// Fails if the topic is compacted, or if its configuration cannot be read.
pub(super) async fn check_not_compacted(admin: &Admin, topic: &str) -> Result<(), Failure> {
    let described = admin.describe_configs([ConfigResource::topic(topic)], DescribeConfigs::default()).await;
    let entries = described.into_values().next().transpose();
    let entries = entries.map_err(|error| Failure::new(format!("topic {topic}: {}", explain(&error))))?;
    let policy =
        entries.into_iter().flatten().find(|entry| entry.name == "cleanup.policy").and_then(|entry| entry.value);
    if policy.is_some_and(|policy| policy.contains("compact")) {
        return Err(Failure::new(format!(
            "topic {topic} is compacted, so an old record would replace a newer value of its key: send the records to \
             another topic with --topic, or add --allow-compacted"
        )));
    }
    Ok(())
}
