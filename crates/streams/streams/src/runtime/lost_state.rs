//! Before a task opens, compares its internal topics with its last commit and its local stores. A store is emptied only
//! if its changelog has the state, if the application was reset, or if the operator has accepted the loss.
//!
//! A commit saves a *mark* for each topic: a hash of its id, and for a changelog the offsets that it must have. An
//! exactly-once commit also saves a `Position` for each store: an offset and the number of committed records from there
//! on. A *move* is a restore or a failover that has brought the offsets from another cluster. A *claim* is a thread's
//! exclusive hold on a task's local stores. A *reset* is a run of `kafka-streams-application-reset`, which rewinds the
//! input offsets and deletes the internal topics.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use streams_plan::TaskId;
use vltava_client::{CommittedOffset, IsolationLevel, OffsetSpec, ProducerConfig, ProducerRecord, TopicPartition};

use super::clients::{Consumer, Producer};
use super::error::Fault;
use super::instance::Instance;
use super::storage::{Claim, NO_ORIGIN, Storage};
use super::topics::{self, Ranges, Topics};
use super::{LostState, StreamsError, changed_stores, lost_input, moves};
use crate::store::{Backend, ByteStore, CLUSTER_KEY, DEFINITION_KEY, StoreInfo};
use crate::task::{CommitMetadata, Position, TopicMark, TopicUse};
use crate::topology::Definition;

pub(super) type Commits = BTreeMap<TopicPartition, CommittedOffset>;

/// The most offsets that markers take between a position's offset and its records. A coordinator can repeat a marker.
pub(super) const MAX_MARKERS: i64 = 8;

/// What is known about one partition of a store.
struct Evidence<'a> {
    store: &'a Arc<StoreInfo>,
    changelog: TopicPartition,
    /// The id of the changelog topic.
    id: [u8; 16],
    /// From the changelog's log start offset to its high watermark.
    range: Range<i64>,
    /// Whether retention may delete the changelog's first records.
    expires: bool,
    backend: Arc<dyn Backend>,
    /// The id of the topic from which the local copy was built.
    origin: [u8; 16],
    /// The next offset that the local copy would read from that topic, if it has saved one.
    position: Option<i64>,
    /// The changelog's mark in the last commit.
    mark: Option<TopicMark>,
    /// Whether this copy was already written to the changelog since the last commit.
    is_rewritten: bool,
    /// Whether the last commit was made in another cluster, where the topic may have had another id.
    has_moved: bool,
    /// Whether the local copy is from before a move. It may have records whose offsets the changelog has used again.
    has_diverged: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    /// The changelog was deleted and created again.
    Topic,
    /// Its first records are gone, and the store needs them.
    Head,
    /// Its last records are gone.
    Tail,
}

#[derive(Clone, Copy)]
enum Remedy {
    /// Write the store to the changelog.
    Rewrite,
    /// Empty the store, and restore it from the changelog.
    Rebuild,
    /// Wait until the active task has rewritten the changelog.
    Wait,
    Stop,
}

impl Evidence<'_> {
    /// Whether the local copy has state that did not come from this changelog.
    /// `NO_ORIGIN` means that the copy was built while the store had no changelog.
    fn is_foreign(&self) -> bool {
        self.origin != self.id && (self.position > Some(0) || self.origin == NO_ORIGIN)
    }

    /// The local copy's offset, if that is an offset in this changelog.
    fn own_position(&self) -> Option<i64> {
        self.position.filter(|_| self.origin == self.id && !self.has_diverged)
    }

    /// Whether the local copy includes the last commit.
    fn is_current(&self) -> bool {
        match self.mark {
            // The rewrite has changed the copy's origin and offset, so they cannot be compared with the mark.
            Some(_) if self.is_rewritten && self.position.is_some() => true,
            Some(mark) => mark.has_id(self.origin) && self.position >= Some(mark.end),
            // Without a mark there is nothing to compare with, so any copy with state counts.
            None => self.is_foreign() || self.position.is_some(),
        }
    }

    /// Whether the changelog starts after the offset from which the local copy would be restored.
    fn lacks_head(&self) -> bool {
        self.own_position().unwrap_or(0) < self.range.start
    }

    /// What the changelog has lost, if anything. `history` decides only if the last commit has no mark for it.
    fn loss(&self, history: History) -> Option<Loss> {
        let Range { start, end } = self.range.clone();
        let position = self.own_position();
        // `needed_from` is the first offset that the changelog must still have. A mark that ends at 0 had no records to
        // lose.
        let (is_recreated, needed_from) = match self.mark {
            // Ids differ between clusters, so only an empty changelog, or one that this copy has refilled, shows the
            // loss.
            Some(mark) if self.has_moved => ((end == 0 || self.is_rewritten) && mark.end > 0, Some(mark.start)),
            Some(mark) => (!mark.has_id(self.id) && mark.end > 0, Some(mark.start)),
            None => (history == History::Broken || (history == History::Continued && self.is_foreign()), position),
        };

        if is_recreated {
            Some(Loss::Topic)
        } else if position.max(self.mark.map(|mark| mark.end)) > Some(end) {
            Some(Loss::Tail)
        } else {
            (!self.expires && needed_from.is_some_and(|from| from < start)).then_some(Loss::Head)
        }
    }

    /// What to do about a loss. `action` is the operator's `state.lost.action`.
    fn remedy(&self, loss: Loss, action: LostState, is_standby: bool) -> Remedy {
        // Stopping would destroy a store in memory, so that store repairs its changelog without being asked to.
        let rewrites = action == LostState::Rewrite || self.store.in_memory;
        match action {
            // A changelog without its tail may have rows that the copy has deleted since. Appending would keep them.
            _ if rewrites && !is_standby && self.is_current() && loss != Loss::Tail => Remedy::Rewrite,
            LostState::Accept => Remedy::Rebuild,
            _ if rewrites && is_standby => Remedy::Wait,
            // No copy in memory outlives a restart, and waiting for one would block the task's stores on disk.
            LostState::Rewrite if self.store.in_memory => Remedy::Rebuild,
            _ => Remedy::Stop,
        }
    }

    /// Describes a loss for a log line or an error.
    fn explain(&self, loss: Loss) -> String {
        let Evidence { store, changelog: TopicPartition { topic, partition }, range, .. } = self;
        let event = match loss {
            Loss::Topic if self.has_moved => "is empty, but the offsets come from another cluster".to_owned(),
            Loss::Topic if self.origin == NO_ORIGIN => "is newer than the store".to_owned(),
            Loss::Topic => "was deleted".to_owned(),
            Loss::Head => format!("has lost its records before offset {}", range.start),
            Loss::Tail => format!("has lost its records from offset {} on", range.end),
        };
        format!("partition {partition} of {topic}, the changelog of store {}, {event}", store.name)
    }

    /// The error that stops the instance at a loss, with the steps that keep the local state.
    fn error(&self, instance: &Instance, loss: Loss) -> Fault {
        // A rewrite does not repair a changelog that has lost its tail, so the operator must delete that one first.
        let first = if loss == Loss::Tail { "delete the changelog topic and " } else { "" };
        let holder = if self.is_current() { "this instance" } else { "the instance that last ran the task" };
        let risk = if self.has_moved { ", which may count the records after the offsets twice" } else { "" };
        stop(
            instance,
            &format!(
                "{}. The state directory is unchanged. To keep the state of a store on disk, {first}start only \
                 {holder} with `state.lost.action=rewrite`{risk}",
                self.explain(loss)
            ),
        )
    }
}

/// The command that makes the application process its input again.
pub(super) fn reset_command(instance: &Instance) -> String {
    let inputs = instance.subtopologies.iter().flat_map(|subtopology| &subtopology.source_topics);
    format!(
        "vltava kafka-streams-application-reset --bootstrap-server {} --application-id {} --input-topics {}",
        instance.config.consumer.client.bootstrap_servers.join(","),
        instance.id,
        Vec::from_iter(inputs.map(String::as_str)).join(",")
    )
}

/// The fatal error for lost state. It adds the two ways to continue to `problem`.
pub(super) fn stop(instance: &Instance, problem: &str) -> Fault {
    Fault::Fatal(StreamsError::LostState(format!(
        "{problem}. To process the input again, stop all instances and run `{}`. To continue with what the topics \
         have, start once with `state.lost.action=accept`",
        reset_command(instance)
    )))
}

/// Fails with [`stop`], or only logs the problem if `state.lost.action` allows continuing.
pub(super) fn stop_unless_accepted(instance: &Instance, problem: &str) -> Result<(), Fault> {
    if instance.config.lost_state == LostState::Stop {
        return Err(stop(instance, problem));
    }
    tracing::warn!("{problem}; continuing as `state.lost.action` allows");
    Ok(())
}

/// What the committed offsets say about a store that they have no mark for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum History {
    /// The application is new or was reset.
    None,
    /// The task has committed before, so its stores should have state.
    Continued,
    /// The task's offsets were deleted together with its repartition topics, without a reset.
    Broken,
}

/// The cluster as a thread has seen it while opening tasks.
pub(super) struct Survey<'a> {
    pub instance: &'a Instance,
    pub storage: &'a Storage,
    pub consumer: &'a Consumer,
    pub topics: &'a Topics,
    pub ranges: Ranges,
    /// Whether a changelog was rewritten.
    pub has_rewritten: bool,
}

impl<'a> Survey<'a> {
    fn new_mark(&self, topic: &str) -> TopicMark {
        self.instance.mark(topic, self.topics[topic].id)
    }

    /// Prepares the stores of a task, and returns the marks for its commits, each with the role of its topic. `commits`
    /// has the committed offsets of the task's inputs, and is `None` for a standby. Nothing is emptied if any store
    /// makes the task stop, or wait with `Fault::Retry`.
    pub async fn check(
        &mut self,
        task: TaskId,
        claim: &mut Claim,
        commits: Option<&Commits>,
    ) -> Result<Vec<(TopicUse, TopicMark)>, Fault> {
        let instance = self.instance;
        let mut stores = self.evidence(task, claim)?;
        let action = instance.config.lost_state;
        let is_standby = commits.is_none();
        let inputs = topics::task_inputs(instance, self.topics, task);

        // A store is doubtful if the local copy and the changelog's offsets alone cannot rule out a loss.
        let is_doubtful = |store: &Evidence<'_>| {
            store.has_diverged
                || store.loss(History::Continued).is_some()
                || (!store.expires && store.range.start > 0)
                || store.lacks_head()
        };

        let fetched;
        let commits = match commits {
            Some(commits) => commits,
            // A request for the commits waits for the transactions of the active task, so a standby makes it only if a
            // store is doubtful. A standby never commits, so it needs no marks.
            None if !stores.iter().any(is_doubtful) => return Ok(Vec::new()),
            None => {
                fetched = self.consumer.committed(&inputs).await?;
                // The changelogs' offsets must be at least as new as the commits, so they are listed again.
                let changelogs = stores.iter().map(|store| store.changelog.clone()).collect();
                self.ranges.extend(topics::ranges(self.consumer.admin(), changelogs).await?);
                stores = self.evidence(task, claim)?;
                &fetched
            }
        };

        // The metadata of this task's commits, and a topic's mark in them if it was made in this cluster.
        let own_metadata = || inputs.iter().filter_map(|input| commits.get(input)).map(|commit| &commit.metadata);
        let saved = |topic: &str| own_metadata().find_map(|metadata| instance.saved_mark(metadata, topic));
        if !is_standby {
            // Stop if a store was built for another operator, other windows or other codecs.
            changed_stores::check_task(instance, task.subtopology, &saved_definitions(&stores, own_metadata())?)?;
        }
        for store in &mut stores {
            // Unlike `saved`, this also finds a mark that was made in another cluster.
            store.mark = own_metadata().find_map(|metadata| instance.any_saved_mark(metadata, &store.changelog.topic));
            // A mark that exists only under another cluster's id shows a move.
            store.has_moved = store.mark.is_some() && saved(&store.changelog.topic).is_none();
            store.is_rewritten = store.mark.is_some_and(|mark| claim.rewritten.contains(&mark));
        }

        // Offsets without metadata come from a reset or from `auto.offset.reset`, and not from a commit of the task.
        // The task's offsets may also have been deleted with its repartition topics, which only the tasks upstream
        // show.
        let mut history = if own_metadata().all(String::is_empty) { History::None } else { History::Continued };
        if history == History::None && !stores.is_empty() {
            history = self.upstream_history(task).await?;
        }
        // The operator wants to keep the local state. With `History::None`, a copy that was not built from this
        // changelog would count as the remains of a reset, and be emptied.
        if action == LostState::Rewrite {
            history = history.max(History::Continued);
        }

        // A repartition topic that this task writes is lost if its id differs from that in its mark.
        let outputs = &instance.subtopologies[task.subtopology].repartition_sink_topics;
        let lost_output =
            outputs.iter().find(|output| saved(output).is_some_and(|mark| !mark.has_id(self.topics[*output].id)));
        let lost_output = lost_output
            .map(|topic| format!("repartition topic {topic} was deleted, and may have had unprocessed records"));

        // Decide for all stores before changing any. The blocker is the first error that keeps the task from opening.
        let remedies =
            stores.iter().map(|store| store.loss(history).map(|loss| (loss, store.remedy(loss, action, is_standby))));
        let remedies: Vec<_> = remedies.collect();
        let blocker = stores.iter().zip(&remedies).find_map(|(store, remedy)| match (*remedy)? {
            (loss, Remedy::Wait) => Some(Fault::Retry(store.explain(loss))),
            (loss, Remedy::Stop) => Some(store.error(instance, loss)),
            _ => None,
        });
        let blocker = blocker.or(lost_output.as_ref().filter(|_| action == LostState::Stop).map(|problem| {
            stop(
                instance,
                &format!("{problem}. If changelogs were deleted too, `state.lost.action=rewrite` keeps their stores"),
            )
        }));

        if let Some(fault) = blocker {
            // The task will not open, and its stores in memory may be dropped. So those are saved in their changelogs
            // first.
            for (store, remedy) in stores.iter().zip(remedies) {
                if store.store.in_memory && matches!(remedy, Some((_, Remedy::Rewrite))) {
                    rewrite(instance, store).await?;
                }
            }
            return Err(fault);
        }

        if !is_standby {
            lost_input::check_recreated(instance, task.subtopology, self.topics, saved)?;
        }

        // A changelog that has lost nothing may still be newer than the commit, so that input would count twice. Only
        // an exactly-once commit has a position that shows this.
        for (store, _) in stores.iter().zip(&remedies).filter(|(_, remedy)| !is_standby && remedy.is_none()) {
            if let Some(position) = last_position(commits, &inputs, store) {
                self.check_position(store, position, &inputs).await?;
            } else if own_metadata().all(String::is_empty) && !store.range.is_empty() {
                self.check_without_commit(store, &inputs).await?;
            }
        }

        for problem in lost_output.iter() {
            tracing::warn!("{problem}");
        }

        // The stream time of the last commit, the largest record timestamp of its inputs, shows which records the
        // retention of a store has expired.
        let stream_time = own_metadata()
            .filter_map(|metadata| CommitMetadata::decode(metadata))
            .map(|decoded| decoded.partition_time)
            .max();
        let mut marks = Vec::new();
        for (store, remedy) in stores.iter().zip(remedies) {
            marks.push((TopicUse::Changelog(store.store.id), self.prepare(claim, store, remedy, stream_time).await?));
        }
        marks.extend(outputs.iter().map(|topic| (TopicUse::RepartitionOutput, self.new_mark(topic))));
        // An input's mark is saved only with the offset of that input, which `index` identifies.
        for (index, (topic, _)) in instance.plan.subtopologies[task.subtopology].sources.iter().enumerate() {
            marks.push((TopicUse::Input(index), self.new_mark(&instance.plan.topics[topic.0].name)));
        }
        let sources = lost_input::sources_of_state(&instance.plan, task.subtopology);
        marks.extend(sources.into_iter().map(|topic| (TopicUse::SourceOfState, self.new_mark(topic))));
        Ok(marks)
    }

    /// Stops at a changelog that has committed records although its task has no commit.
    async fn check_without_commit(&self, evidence: &Evidence<'_>, inputs: &[TopicPartition]) -> Result<(), Fault> {
        let Evidence { changelog, store, range, .. } = evidence;
        let problem = format!(
            "{changelog}, the changelog of store {}, has records, but the task's offsets have expired or were reset, \
             or its input was recreated. Input that is read again would count twice",
            store.name
        );
        // Without transactions, a crash before the first commit leaves the same traces.
        if !self.instance.config.is_exactly_once() {
            tracing::warn!("{problem}; `{}` empties the store", reset_command(self.instance));
            return Ok(());
        }
        // The records may be those of an aborted first transaction.
        if moves::committed_records(self.instance, changelog, range.clone(), 1).await?.0 == 0 {
            return Ok(());
        }
        if self.consumer.committed(inputs).await?.values().any(|commit| !commit.metadata.is_empty()) {
            return Err(Fault::Retry(format!("another member has committed to {changelog}")));
        }
        stop_unless_accepted(self.instance, &problem)
    }

    /// Stops at a changelog that does not fit the position of the last exactly-once commit.
    async fn check_position(
        &self,
        evidence: &Evidence<'_>,
        position: Position,
        inputs: &[TopicPartition],
    ) -> Result<(), Fault> {
        let Some(event) = compare_position(self.instance, evidence, position).await? else { return Ok(()) };
        // If this thread was paused, another one may have taken over the task and committed.
        // The mismatch counts only if the commit is still the same.
        let latest = self.consumer.committed(inputs).await?;
        if last_position(&latest, inputs, evidence) != Some(position) {
            return Err(Fault::Retry(format!("another member has committed to {}", evidence.changelog)));
        }
        let problem = format!("{}, the changelog of store {}, {event}", evidence.changelog, evidence.store.name);
        stop_unless_accepted(self.instance, &problem)
    }

    /// Brings a store and its changelog into agreement, and returns the changelog's mark.
    async fn prepare(
        &mut self,
        claim: &mut Claim,
        evidence: &Evidence<'_>,
        remedy: Option<(Loss, Remedy)>,
        stream_time: Option<i64>,
    ) -> Result<TopicMark, Fault> {
        let mut mark = self.new_mark(&evidence.changelog.topic);
        mark.start = evidence.range.start;
        mark.end = evidence.range.end;
        // A store in `claim.stale` is emptied when the task opens, and then restored from its changelog.
        match remedy {
            Some((loss, Remedy::Rewrite)) => {
                tracing::warn!("{}; writing the store to it again", evidence.explain(loss));
                mark.end = rewrite(self.instance, evidence).await?;
                // The local copy now equals the new changelog up to its end.
                claim.adopt(self.storage, evidence.store, evidence.id, mark.end)?;
                self.ranges.insert(evidence.changelog.clone(), mark.start..mark.end);
                // Remember the committed mark. If the next commit fails, the copy must still count as current.
                claim.rewritten.retain(|earlier| earlier.topic != mark.topic);
                claim.rewritten.extend(evidence.mark);
                self.has_rewritten = true;
            }
            // The remedy is `Rebuild`, because `check` has returned for the other two.
            Some((loss, _)) => {
                tracing::warn!("{}; continuing with what the changelog has", evidence.explain(loss));
                claim.stale.insert(evidence.store.id);
            }
            // The changelog is intact, but the copy's offset is from before a move.
            None if evidence.has_diverged => {
                mark.end = evidence.mark.map_or(mark.end, |saved| saved.end);
                claim.stale.insert(evidence.store.id);
            }
            None => {
                // Keep the end that the last commit has saved, if it refers to this topic.
                mark.end = evidence.mark.filter(|saved| saved.has_id(evidence.id)).map_or(mark.end, |saved| saved.end);
                // Retention has passed the offset of an idle store. A rebuild would only lose rows.
                // So a complete copy moves its offset to the log start offset.
                let is_complete = evidence.is_current() && (evidence.mark.is_some() || evidence.range.is_empty());
                if is_complete && evidence.own_position().is_some_and(|position| position < mark.start) {
                    claim.adopt(self.storage, evidence.store, evidence.id, mark.start)?;
                } else if evidence.expires
                    && evidence.lacks_head()
                    && !self.has_expired_head(evidence, stream_time).await
                {
                    tracing::warn!(
                        "{}; restoring the store without them, although they may not have expired. Check the topic's \
                         `retention.ms` and `retention.bytes`, and reset the application to compute them again",
                        evidence.explain(Loss::Head)
                    );
                }
            }
        }
        Ok(mark)
    }

    /// Whether the first remaining record of a changelog is older than the store's retention. If it is not, the deleted
    /// records were current or a pause followed them. Their timestamps are gone, so this is no reason to stop.
    async fn has_expired_head(&self, evidence: &Evidence<'_>, stream_time: Option<i64>) -> bool {
        // Without a stream time, a retention or a record, nothing shows that the deleted records had expired.
        let Some(time) = stream_time.filter(|_| evidence.store.retention > 0 && !evidence.range.is_empty()) else {
            return false;
        };
        // Look for the first record within the retention. If it is not the log's first one, an expired record precedes
        // it.
        let request =
            (evidence.changelog.clone(), OffsetSpec::Timestamp(time.saturating_sub(evidence.store.retention).max(0)));
        let listed = self.consumer.admin().list_offsets([request], IsolationLevel::ReadUncommitted).await;
        listed.into_values().flatten().any(|first| first.offset.is_none_or(|offset| offset > evidence.range.start))
    }

    /// Collects the state of the local copy and the changelog for each of the task's stores that has a changelog. The
    /// fields that depend on the last commit are left for `check`.
    fn evidence(&self, task: TaskId, claim: &mut Claim) -> Result<Vec<Evidence<'a>>, Fault> {
        let plan = &self.instance.plan;
        let mut found = Vec::new();
        for store in plan.subtopologies[task.subtopology].stores.iter().map(|store| &plan.stores[store.0]) {
            let Some(topic) = store.changelog.map(|topic| &plan.topics[topic.0].name) else { continue };
            let changelog = TopicPartition::new(topic.clone(), task.partition);
            let id = self.topics[&**topic].id;
            // `inspect` opens the local copy without emptying it, and creates a missing one for the topic `id`.
            let (origin, backend) = claim.inspect(self.storage, store, id)?;
            let range = self.ranges[&changelog].clone();
            let position = backend.offset(task.partition)?;
            let expires = topics::has_retention(&self.instance.subtopologies, topic);

            // `instance.origin` is this cluster with the number of moves. The copy saves both as a tag when it is
            // opened. A copy without a tag has diverged if it has an offset and the application has ever moved.
            let mut tag = Vec::new();
            let has_diverged = match self.instance.origin.get() {
                Some(origin) if backend.get(CLUSTER_KEY, &mut tag)? => tag != origin.tag(),
                origin => origin.is_some_and(|origin| origin.moves > 0) && position.is_some(),
            };
            found.push(Evidence {
                store,
                changelog,
                id,
                range,
                expires,
                backend,
                origin,
                position,
                mark: None,
                is_rewritten: false,
                has_moved: false,
                has_diverged,
            });
        }
        Ok(found)
    }

    /// Deleting a repartition topic deletes its committed offsets, with or without a reset. The offsets of the source
    /// topics tell these cases apart.
    /// This follows the task's repartition topics upstream, and returns the worst history that their writers' commits
    /// show.
    async fn upstream_history(&self, task: TaskId) -> Result<History, Fault> {
        let all = &self.instance.subtopologies;
        let mut history = History::None;
        let mut pending = Vec::from_iter(&all[task.subtopology].repartition_source_topics);
        let mut seen = BTreeSet::new();
        while let Some(topic) = pending.pop() {
            let (topic, is_new) = (&topic.name, seen.insert(&topic.name));
            for writer in all.iter().filter(|subtopology| is_new && subtopology.repartition_sink_topics.contains(topic))
            {
                pending.extend(&writer.repartition_source_topics);
                let partitions = |name: &'a String| {
                    (0..self.topics[name].partitions).map(|number| TopicPartition::new(name.as_str(), number))
                };
                let inputs: Vec<_> = topics::inputs(writer).flat_map(partitions).collect();
                for commit in
                    self.consumer.committed(&inputs).await?.values().filter(|commit| !commit.metadata.is_empty())
                {
                    history = history.max(match self.instance.saved_mark(&commit.metadata, topic) {
                        // The writer knows the current topic, so the task simply has not committed yet.
                        Some(mark) if mark.has_id(self.topics[topic].id) => History::None,
                        // The writer has committed with an earlier topic of that name.
                        Some(_) => History::Broken,
                        None => History::Continued,
                    });
                }
            }
        }
        Ok(history)
    }
}

/// What the stores of a task were built for, according to its commits, or else to its local copies.
/// A definition names a store's operator, windows and codecs.
fn saved_definitions<'a>(
    stores: &[Evidence<'_>],
    metadata: impl Iterator<Item = &'a String>,
) -> Result<BTreeSet<Definition>, Fault> {
    let mut saved: BTreeSet<Definition> = metadata.flat_map(|text| Definition::read(text)).collect();
    if saved.is_empty() {
        for evidence in stores.iter().filter(|store| store.own_position() > Some(0)) {
            let mut text = Vec::new();
            if evidence.backend.get(DEFINITION_KEY, &mut text)? {
                saved.extend(Definition::parse(&String::from_utf8_lossy(&text)));
            }
        }
    }

    // An empty store has no rows that a change could invalidate, so only its layout must stay the same.
    let is_empty = |store: &str| {
        stores.iter().any(|evidence| {
            evidence.store.name == store && evidence.range.end == 0 && evidence.position.unwrap_or(0) == 0
        })
    };
    Ok(saved
        .into_iter()
        .map(|definition| if is_empty(&definition.store) { definition.of_empty_store() } else { definition })
        .collect())
}

/// The position of a store in the last commit of its task, unless another program has moved the offsets since.
fn last_position(commits: &Commits, inputs: &[TopicPartition], evidence: &Evidence<'_>) -> Option<Position> {
    let own = || inputs.iter().filter_map(|input| commits.get(input));
    // A restore or a mirror may have lowered the offsets to the ends of its topics. That makes the positions no less
    // valid.
    let is_current = evidence.has_moved || own().all(|commit| Position::belongs_to(&commit.metadata, commit.offset));
    own().filter_map(|commit| Position::read(&commit.metadata, &evidence.store.name)).max().filter(|_| is_current)
}

/// Returns the problem unless a changelog has the records of the last exactly-once commit, and no later ones.
/// The problem is a clause about the changelog.
async fn compare_position(
    instance: &Instance,
    evidence: &Evidence<'_>,
    position: Position,
) -> Result<Option<&'static str>, Fault> {
    let Position { offset, records } = position;
    let end = offset.saturating_add(records);
    // A transaction marker follows the records, and that of the previous commit may precede them.
    let markers = if records > 0 { 2 } else { 1 };
    let is_other_topic = evidence.mark.is_some_and(|mark| !mark.has_id(evidence.id));
    // Without a move, the records are read only if the same topic is longer than the commit and its markers explain.
    if !instance.config.is_exactly_once()
        || (!evidence.has_moved && (is_other_topic || evidence.range.end - markers <= end))
    {
        return Ok(None);
    }

    // One record more than the commit has is enough to show a later commit.
    let range = offset.max(evidence.range.start)..evidence.range.end;
    let (count, last) =
        moves::committed_records(instance, &evidence.changelog, range, records.saturating_add(1)).await?;
    // Compaction can hide later records from the count, so after a move the last offset is checked too.
    let is_newer = count > records || (evidence.has_moved && last >= Some(end.saturating_add(MAX_MARKERS)));
    // An operator can repair a row with a plain producer, which writes no marker.
    // The log then ends with a record, and that is accepted.
    let is_repaired = !evidence.has_moved && last == Some(evidence.range.end - 1);
    if is_newer && !is_repaired {
        return Ok(Some("is newer than the committed offsets, so records would count twice"));
    }
    // The moved changelog has none of the commit's records, although its start has not passed them.
    Ok((evidence.has_moved && count == 0 && records > 0 && offset >= evidence.range.start)
        .then_some("lacks the last commit"))
}

/// Appends all entries of the local copy to the changelog, and returns its new end. It can be repeated after a crash.
async fn rewrite(instance: &Instance, copy: &Evidence<'_>) -> Result<i64, Fault> {
    // The records are written outside the thread's transaction.
    let producer = Producer::new(ProducerConfig { transactional_id: None, ..instance.config.producer.clone() })?;
    let store = ByteStore::open(copy.store.clone(), copy.backend.clone())?;
    let headers = copy.store.layout.changelog_headers();
    let headers: Vec<_> = headers.map(|(key, value)| (str::from_utf8(key).unwrap_or_default(), value)).collect();

    // A scan of all keys, from the empty one to the end.
    let mut cursor = ByteStore::keys(&[], None);
    let mut end = copy.range.end;
    while let Some(page) = store.next_changelog_records(&mut cursor)? {
        let records = page.iter().map(|(key, value, timestamp)| ProducerRecord {
            topic: &copy.changelog.topic,
            partition: Some(copy.changelog.partition),
            timestamp_ms: Some(*timestamp),
            key: Some(key),
            value: value.as_deref(),
            headers: &headers,
        });
        producer.send_all(&records.collect::<Vec<_>>()).await?.written().await?;
        end += page.len() as i64;
    }
    Ok(end)
}
