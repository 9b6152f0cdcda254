//! After a restore or a failover, returns the internal topics of an exactly-once application to its committed offsets.
//!
//! The copied offsets are older than the copied topics. One transaction removes the effects of the later commits:
//!
//! | Topic | The transaction writes | The offsets then have |
//! |---|---|---|
//! | changelog | the earlier value of each key that a later commit has written | the position after those records |
//! | repartition | the unread records of the earlier commits, once more | the offset of the first of those copies |
//!
//! So it only appends ordinary records, and a crash leaves nothing half done. The offsets keep their former origin, and
//! look like those of a switch that has lost nothing. Each task still checks its changelogs when it opens.
//!
//! Instances that start together use one transactional id. Each plans first, then fences the others, and writes only
//! if the offsets are still those of its plan.
//!
//! The metadata of an exactly-once commit has what the plan needs. Its `Origin` names the cluster. A `Position` for
//! each store says where the commit ends in the changelog. Its `Stamp` numbers the commit within its task, and is also
//! a header in the repartition records that the commit has written.

mod changelog;
mod compaction_lag;
mod log;
mod repartition;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_client::{ConsumerGroupMetadata, ErrorCode, IsolationLevel, ProducerConfig, TopicPartition};

pub(super) use self::compaction_lag::create_changelogs;
use self::log::{Budget, Entry, Record};
use super::clients::{Consumer, Producer, jitter};
use super::error::Fault;
use super::instance::Instance;
use super::lost_state::Commits;
use super::tasks::reader_config;
use super::topics::{self, Topics};
use crate::task::{CommitMetadata, Origin, Position, Stamp};
use crate::topology::TopicKind;

/// The application's own timeout is chosen for its commit interval, and may be too short for a large rollback.
const TRANSACTION_TIMEOUT: Duration = Duration::from_mins(1);
const MAX_BACKOFF_MS: u64 = 1000;

#[derive(Debug)]
pub(super) enum Outcome {
    /// The topics fit the offsets.
    Done,
    /// No rollback applies. The application is not exactly-once, or the other checks decide: a topic or a commit is
    /// missing, a topic lacks records, or another program has moved the offsets.
    Unknown,
    /// Nothing was written, for this reason.
    Impossible(String),
}

/// Why there is no plan.
enum Obstacle {
    Unknown,
    Impossible(String),
    Fault(Fault),
}

impl From<Fault> for Obstacle {
    fn from(fault: Fault) -> Obstacle {
        Obstacle::Fault(fault)
    }
}

/// A task's sub-topology, its partition, and its inputs.
type TaskInputs = (usize, i32, Vec<TopicPartition>);

#[derive(Default)]
struct Plan<'a> {
    changelogs: Vec<Undo<'a>>,
    /// The repartition partitions with later records, and the unread records of the earlier commits.
    repartitions: Vec<(TopicPartition, Vec<Record>)>,
    /// A stamp that is later than any in the topics.
    stamp: Stamp,
}

struct Undo<'a> {
    store: &'a str,
    changelog: TopicPartition,
    inputs: &'a [TopicPartition],
    records: Vec<Record>,
}

/// Rolls back if that is needed and possible. It repeats an attempt after a retriable error, for up to
/// `task.timeout.ms`.
pub(super) async fn run(instance: &Instance) -> Result<Outcome, Fault> {
    let subtopologies = &instance.plan.subtopologies;
    let is_read =
        |topic| subtopologies.iter().flat_map(|subtopology| &subtopology.sources).any(|(source, _)| *source == topic);
    let mut sinks = subtopologies.iter().flat_map(|subtopology| &subtopology.sinks);
    // An application may read its own output topic. The repeated results in such a topic would be repeated input, so
    // a rollback could not make the state exact.
    let reads_own_output =
        sinks.any(|topic| instance.plan.topics[topic.0].kind == TopicKind::External && is_read(*topic));
    if !instance.config.is_exactly_once() {
        return Ok(Outcome::Unknown);
    }
    if reads_own_output {
        return Ok(Outcome::Impossible("the application reads its own output, whose repeats would count".to_owned()));
    }

    let mut failing_since = None;
    loop {
        match attempt(instance).await {
            Err(Fault::Retry(reason))
                if failing_since.get_or_insert_with(Instant::now).elapsed() < instance.config.task_timeout =>
            {
                tracing::info!(reason, "trying the rollback again");
                // The delay is random, so that instances that start together do not keep fencing each other.
                sleep(Duration::from_millis(jitter() % MAX_BACKOFF_MS)).await;
            }
            // The caller decides by `state.lost.action` whether the application continues without a rollback.
            Err(Fault::Fatal(error)) => return Ok(Outcome::Impossible(error.to_string())),
            result => return result,
        }
    }
}

/// Plans and writes one rollback. It fails with `Fault::Retry` if another instance commits meanwhile.
async fn attempt(instance: &Instance) -> Result<Outcome, Fault> {
    let config = reader_config(instance).isolation_level(IsolationLevel::ReadCommitted);
    // `instance.id` is the application id, which also names the group.
    let consumer = Consumer::new(config.in_group(instance.id.clone()))?;
    let names = topics::all_names(instance);
    // `names` are the inputs and the changelogs. `look_up` returns those that exist. With `true`, it waits a moment for
    // each missing one.
    let topics = topics::look_up(consumer.admin(), names.clone(), |_| true).await?;
    if topics.len() < names.len() {
        return Ok(Outcome::Unknown);
    }

    let tasks = tasks(instance, &topics);
    let inputs: Vec<_> = tasks.iter().flat_map(|(.., inputs)| inputs.clone()).collect();
    let commits = consumer.committed(&inputs).await?;
    // If an instance has committed in this cluster, it has already found or made the topics consistent. `moved_from` is
    // `Some` only for a commit that was made in another cluster.
    if commits
        .values()
        .any(|commit| Origin::read(&commit.metadata).is_some() && instance.moved_from(&commit.metadata).is_none())
    {
        return Ok(Outcome::Done);
    }

    let offsets_changed = || Fault::Retry("another instance has committed".to_owned());
    let outcome = match plan(instance, &consumer, &tasks, &commits).await {
        Ok(plan) if plan.changelogs.is_empty() && plan.repartitions.is_empty() => return Ok(Outcome::Done),
        Ok(plan) => {
            let mut config =
                ProducerConfig { transaction_timeout: TRANSACTION_TIMEOUT, ..instance.config.producer.clone() };
            let id = format!("{}-rollback", instance.id);
            config.transactional_id = Some(id.clone());
            let producer = Producer::new(config)?;
            // This fences the other instances, and ends any rollback of theirs.
            if let Err(error) = producer.init_transactions().await {
                if error.code() != Some(ErrorCode::TransactionalIdAuthorizationFailed) {
                    return Err(error.into());
                }
                return Ok(Outcome::Impossible(format!(
                    "{error}. To keep the state exact, allow Write on the transactional id {id} and start again"
                )));
            }

            // Another instance may have committed between the plan and the fencing.
            if consumer.committed(&inputs).await? != commits {
                return Err(offsets_changed());
            }
            let written = write(instance, &producer, &plan, commits).await;
            if written.is_err() {
                // Otherwise the next attempt would wait for the transaction's timeout.
                let _ = producer.abort_transaction().await;
            }
            written?;
            // The brokers write the transaction's markers after the commit has returned. A task must not check a
            // changelog before that has its marker.
            for undo in &plan.changelogs {
                log::Log::open(instance, consumer.admin(), &undo.changelog).await?.await_markers().await?;
            }
            return Ok(Outcome::Done);
        }
        Err(Obstacle::Unknown) => Outcome::Unknown,
        Err(Obstacle::Impossible(cause)) => Outcome::Impossible(cause),
        Err(Obstacle::Fault(fault)) => return Err(fault),
    };
    // The obstacle may be due to the records of an instance that has just started, so it counts only if the offsets are
    // unchanged.
    if consumer.committed(&inputs).await? == commits { Ok(outcome) } else { Err(offsets_changed()) }
}

/// Lists all tasks. A sub-topology has one for each partition of its widest input.
fn tasks(instance: &Instance, topics: &Topics) -> Vec<TaskInputs> {
    let mut tasks = Vec::new();
    for (subtopology, described) in instance.subtopologies.iter().enumerate() {
        let count = topics::inputs(described).map(|name| topics[name].partitions).max().unwrap_or(0);
        for partition in 0..count {
            let inputs = topics::task_inputs(instance, topics, streams_plan::TaskId { subtopology, partition });
            tasks.push((subtopology, partition, inputs));
        }
    }
    tasks
}

/// Reads the internal topics, and returns the records that bring them back to `commits`. It writes nothing.
async fn plan<'a>(
    instance: &'a Instance,
    consumer: &Consumer,
    tasks: &'a [TaskInputs],
    commits: &Commits,
) -> Result<Plan<'a>, Obstacle> {
    // The number of each task's last commit. Every input must have a commit with a stamp.
    let mut stamps = BTreeMap::new();
    for input in tasks.iter().flat_map(|(.., inputs)| inputs) {
        let commit = commits.get(input).ok_or(Obstacle::Unknown)?;
        let stamp = Stamp::read(&commit.metadata).ok_or_else(|| {
            Obstacle::Impossible(format!("the offset of {input} was not committed with exactly-once processing"))
        })?;
        let saved = saved_offset(&commit.metadata).ok_or(Obstacle::Unknown)?;
        // The group's offset may be ahead of the one that the task saved. That is harmless if only transaction markers
        // lie between: an earlier version moved an idle group past them when it switched clusters. An offset that has
        // passed records comes from another program, such as Kafka Streams, which copies the metadata into its commits.
        if commit.offset > saved {
            let log = log::Log::open(instance, consumer.admin(), input).await?;
            if saved < log.range.start || commit.offset > log.range.end {
                return Err(Obstacle::Unknown);
            }
            let only_markers =
                |entry: Entry<'_>| if matches!(entry, Entry::Marker(_)) { Ok(()) } else { Err(Obstacle::Unknown) };
            log.scan(saved..commit.offset, only_markers).await?;
        }
        stamps.insert(stamp.task, stamp.commit);
    }

    let mut plan = Plan::default();
    // The budget limits the memory of the plan's records. Exceeding it makes the rollback impossible.
    let mut budget = Budget::default();
    // The highest commit number so far. The stamps in the repartition topics raise it.
    let mut latest = stamps.values().copied().max().unwrap_or(0);
    for (subtopology, partition, inputs) in tasks {
        // Each input's commit has the positions of all the task's stores.
        let metadata = &commits[&inputs[0]].metadata;
        for store in instance.plan.subtopologies[*subtopology].stores.iter().map(|id| &instance.plan.stores[id.0]) {
            let Some(topic) = store.changelog else { continue };
            let changelog = TopicPartition::new(instance.plan.topics[topic.0].name.clone(), *partition);
            let log = log::Log::open(instance, consumer.admin(), &changelog).await?;
            let records = changelog::undo(instance, &log, store, metadata, &mut budget).await?;
            if !records.is_empty() {
                plan.changelogs.push(Undo { store: &store.name, changelog, inputs, records });
            }
        }

        let internal = &instance.subtopologies[*subtopology].repartition_source_topics;
        for input in inputs.iter().filter(|input| internal.iter().any(|topic| *topic.name == *input.topic)) {
            let log = log::Log::open(instance, consumer.admin(), input).await?;
            // This is `None` if no later commit has written to the partition, which then needs no change.
            let unread = repartition::unread(&log, &commits[input], &stamps, &mut latest, &mut budget).await?;
            plan.repartitions.extend(unread.map(|records| (input.clone(), records)));
        }
    }

    // The rollback stamps its own record in the name of the first task.
    plan.stamp = Stamp { task: stamps.into_keys().next().unwrap_or(0), commit: latest.saturating_add(1) };
    Ok(plan)
}

/// The offset that the task has committed.
/// It is in the metadata, so it stays if another program moves the group's offset.
fn saved_offset(metadata: &str) -> Option<i64> {
    CommitMetadata::number(metadata, Position::INPUT_OFFSET)
}

/// Writes a plan in one transaction: its records, and offsets whose metadata describes the topics after them.
async fn write(instance: &Instance, producer: &Producer, plan: &Plan<'_>, mut commits: Commits) -> Result<(), Fault> {
    producer.begin_transaction()?;
    // Each store's position moves to the appended records, so that its changelog again ends with the commit.
    for Undo { store, changelog, inputs, records } in &plan.changelogs {
        let position =
            Position { offset: log::append(producer, changelog, records).await?, records: records.len() as i64 };
        for (_, commit) in commits.iter_mut().filter(|(input, _)| inputs.contains(input)) {
            commit.metadata = position.replace_in(&commit.metadata, store);
        }
    }

    // Each reader skips all that its repartition partition has, and continues with the copies.
    for (input, records) in &plan.repartitions {
        // No task reads this record. Its stamp lets a second rollback distinguish the copies from their originals. A
        // standby cluster that is not switched over yet rejects it.
        let headers = vec![(Stamp::HEADER.to_owned(), Some(plan.stamp.to_bytes()))];
        let separator = Record { key: None, value: None, timestamp: instance.clock.now_ms(), headers };
        let offset = log::append(producer, input, &[separator]).await? + 1;
        if !records.is_empty() {
            log::append(producer, input, records).await?;
        }
        let commit = commits.get_mut(input).expect("the plan has read the commit");
        let entry = (Position::INPUT_OFFSET.to_owned(), offset);
        commit.offset = offset;
        commit.metadata = CommitMetadata::replace(&commit.metadata, Position::INPUT_OFFSET, &entry);
    }

    // The skipped records then count as earlier ones, and the tasks continue with later stamps.
    for commit in commits.values_mut() {
        let stamp = Stamp::read(&commit.metadata).expect("the plan has read the stamp");
        commit.metadata = Stamp { commit: plan.stamp.commit, ..stamp }.replace_in(&commit.metadata);
        commit.leader_epoch = None;
    }

    // The instance has not joined the group yet, so it commits without a member id.
    let group = ConsumerGroupMetadata::new(instance.id.clone());
    producer.send_offsets_to_transaction(Vec::from_iter(commits), &group).await?;
    producer.commit_transaction().await?;
    let rows: usize = plan.changelogs.iter().map(|changelog| changelog.records.len()).sum();
    tracing::warn!(rows, repartition_partitions = plan.repartitions.len(), "rolled the state back to the offsets");
    Ok(())
}
