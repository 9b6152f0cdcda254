//! The coordinator's periodic work: topics, configs, ACLs and group offsets follow the source, and the failures that
//! leaders have found are stored.
//!
//! A mirror keeps read-only copies of the topics of another cluster, its source. A switch, which is a promotion or a
//! failover, makes a copy writable. A `View` is the mirror's stored state in one version of the metadata.
//!
//! The coordinator is the one broker that does this work for a mirror. A group is held if its offsets must wait until
//! the copy has its application's state, as for Streams (`held_offsets.rs`). A clamp moves the groups' offsets into
//! given ranges. INVALID_UPDATE_VERSION means that the mirror has changed since the round read its state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use metadata::image::mirror::{TopicState, key};
use tokio::time::Instant;
use types::{Backoff, ErrorCode, Offset, Str};
use wire::MirrorReport;
use wire::mirror_report::Replica;
use wire::mirror_report::SourceEnd;
use wire::mirror_task::Group;
use wire::mirror_update::Topic as TopicUpdate;

use super::copy::check_identity;
use super::describe::divergence;
use super::gather::{Gathered, task};
use super::held_offsets::{Waiting, state_topics};
use super::local::{CLAMP, COMMIT, STATUS};
use super::source::{self, Source, SourceTopics};
use super::view::{LocalTopic, MirrorState, View, entry, of_topics, offset_entries};
use super::watch::{About, Problem};
use super::{Key, Mirrors, Result, Running, acls, passwords, source_groups, tombstones, topics, uncopied};

/// Once in this many rounds, a round is a full one, which also copies the ACLs.
const ROUNDS_PER_FULL: u64 = 6;
/// How long a request that does not need the source waits for it.
pub(super) const LAST_CONTACT_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of problems in a report. The conditions have all of them.
const MAX_PROBLEMS: usize = 20;
const FIRST_BACKOFF: Duration = Duration::from_millis(500);

/// What a round copies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Only group offsets, just before a failover. A wrong config at the source may be the reason for that failover.
    Groups,
    /// Also topics and their configs.
    Topics,
    /// Also ACLs.
    All,
}

/// The result of the coordinator's last round.
#[derive(Default)]
pub(super) struct Status {
    pub(super) problems: Vec<Problem>,
    /// Since when a round waits for the source's first response.
    pub(super) asked_at: Option<Instant>,
    /// What a switch or a rewind is waiting for.
    pub(super) waiting: Vec<(TopicState, Vec<Str>)>,
    /// When all group offsets were last copied, and the number of groups.
    synced: Option<(Instant, usize)>,
    pub(super) source_ends: BTreeMap<Key, Offset>,
    held_groups: Waiting,
    held_shares: Waiting,
    /// The group offsets of some partitions were not copied.
    omits_partitions: bool,
}

impl Status {
    pub(super) fn age(&self) -> Option<Duration> {
        self.synced.map(|(at, _)| tasks::now() - at)
    }

    pub(super) fn add_to(&self, report: &mut MirrorReport) {
        let problems = self
            .waiting
            .iter()
            .flat_map(|(_, reasons)| reasons)
            .chain(self.problems.iter().map(|problem| &problem.text));
        report.problems = problems.take(MAX_PROBLEMS).cloned().collect();
        report.sync_age_ms = self.age().map_or(-1, |age| age.as_millis() as i64);
        report.group_count = self.synced.map_or(0, |(_, count)| count as i32);
        let end = |(key, offset): (&Key, &Offset)| SourceEnd {
            topic: key.0.clone(),
            partition: key.1,
            offset: *offset,
            ..Default::default()
        };
        report.source_ends = self.source_ends.iter().map(end).collect();
    }
}

/// The pauses of a periodic task. A round with a problem is repeated sooner, so that a passing one raises no condition.
pub(super) struct Rounds {
    interval: Duration,
    backoff: Backoff,
}

impl Rounds {
    pub(super) fn new(interval: Duration) -> Rounds {
        Rounds { interval, backoff: Backoff::new(FIRST_BACKOFF.min(interval), interval) }
    }

    pub(super) async fn wait(&mut self, mirrors: &Mirrors, has_problem: bool) {
        if has_problem {
            tasks::sleep(self.backoff.next_delay(mirrors.parts.random.next_u64())).await;
        } else {
            self.backoff.reset();
            tasks::sleep(self.interval).await;
        }
    }
}

/// Runs a round in each `sync.interval.ms` while this broker is the coordinator, and stores the problems.
pub(super) async fn run(mirrors: Arc<Mirrors>, running: Arc<Running>, mut source: Source) {
    let mut rounds = Rounds::new(source.settings.sync_interval);
    // A round that lost a race with another update may have left the ACLs uncopied, and reports no problem.
    let mut was_cut_short = false;
    for number in 0..u64::MAX {
        if !mirrors.is_coordinator(&mirrors.image()) {
            *running.sync.lock() = Status::default();
            // A fork has no connections, so this closes them while the broker waits.
            source = source.fork();
            mirrors.parts.logs.cluster.wait_for(|image| mirrors.is_coordinator(image)).await;
        }
        let is_due = number.is_multiple_of(ROUNDS_PER_FULL);
        let is_full = is_due || was_cut_short || !running.sync.lock().problems.is_empty();
        let result = round(&mirrors, &running, &mut source, if is_full { Scope::All } else { Scope::Topics }).await;
        was_cut_short = result.as_ref().is_err_and(|error| error.code == ErrorCode::InvalidUpdateVersion);

        let is_active = mirrors.view(&running.name).state() == MirrorState::Active;
        let has_problem = {
            let mut status = running.sync.lock();
            // If `asked_at` is still set, the round has failed at its first request to the source.
            let about = if status.asked_at.take().is_some() { About::Source } else { About::Other };
            match result {
                Ok(problems) => status.problems = problems,
                Err(error) if error.code == ErrorCode::InvalidUpdateVersion => {}
                // A paused or stopped mirror does not need its source.
                Err(_) if !is_active => status.problems.clear(),
                Err(error) => status.problems = vec![Problem::new(about, error)],
            }
            !status.problems.is_empty()
        };
        if is_due {
            keep_offsets(&mirrors, &running).await;
        }
        rounds.wait(&mirrors, has_problem).await;
    }
}

/// Copied offsets must not expire while they cannot be copied again. A clamp commits the old ones once more.
async fn keep_offsets(mirrors: &Mirrors, running: &Running) {
    let view = mirrors.view(&running.name);
    let mut topics = view.topics_in(TopicState::Failed);
    // The offsets of the other topics are at risk only if the last round has not copied them all.
    let omits_partitions = running.sync.lock().omits_partitions;
    if view.state() != MirrorState::Active || omits_partitions || !running.sync.lock().problems.is_empty() {
        topics.extend(view.topics_in(TopicState::Mirroring));
    }
    // These ranges contain every offset, so the clamp moves none.
    let ranges: Vec<_> =
        topics.iter().flat_map(LocalTopic::keys).map(|key| super::switch::range(key, 0, Offset::MAX)).collect();
    if !ranges.is_empty() {
        // After an error, a later round tries again.
        let _ = mirrors.clamp(&view, CLAMP, ranges).await;
    }
}

/// One more round before a failover, in case the source still responds. Returns its end offsets, as far as it has.
pub(super) async fn last_round(mirrors: &Mirrors, name: &Str, source: &mut Source) -> BTreeMap<Key, Offset> {
    // A separate state collects the end offsets, so they survive an error or the timeout of the round.
    let running = Running { name: name.clone(), ..Running::default() };
    tasks::timeout(LAST_CONTACT_TIMEOUT, Box::pin(round(mirrors, &running, source, Scope::Groups))).await;
    running.sync.into_inner().source_ends
}

/// One round of the coordinator. Returns the problems that did not end it.
async fn round(mirrors: &Mirrors, running: &Running, source: &mut Source, scope: Scope) -> Result<Vec<Problem>> {
    let mut view = mirrors.view(&running.name);
    // The brokers report the offsets and errors of their replicas of the mirror's topics.
    let status = mirrors.status(&view).await;
    let updates: Vec<_> = view
        .topics_in(TopicState::Mirroring)
        .iter()
        .filter_map(|topic| store_progress(topic, &status, mirrors.now_ms()))
        .collect();
    // The mirror stores the names of its switched topics, so that it does not add one again after its deletion here.
    // These entries are missing if an earlier version has done the switch.
    let settings = super::switched::missing_entries(&view);
    if !updates.is_empty() || !settings.is_empty() {
        mirrors.update(&mut view, wire::MirrorUpdate { settings, ..of_topics(updates) }).await?;
    }

    // Also for a paused or stopped mirror: the end offsets show its lag, or producers that were left behind.
    running.sync.lock().asked_at = Some(tasks::now());
    let topics = topics::list(source, &view).await?;
    running.sync.lock().asked_at = None;
    let ends = source.end_offsets(&same_topics(&view, &topics)).await;
    // A partition without a response keeps its last known end offset.
    {
        let known = &mut running.sync.lock().source_ends;
        known.retain(|key, _| view.topics.contains_key(&key.0));
        known.extend(ends);
    }

    // The mirror notes the source's SCRAM users, so that a switch does not bring back a deleted password. The source
    // logs each request that it denies, so after a denial (`is_unlisted`) only the full rounds query them.
    if scope == Scope::All || !passwords::is_unlisted(&view) {
        Box::pin(mirrors.follow_users(source, &mut view)).await?;
    }
    // The source's `delete.retention.ms` decides whether a copy can have missed tombstones. This records its changes
    // for the topics whose configs are not copied at present.
    mirrors.watch_tombstones(source, &mut view).await?;
    // A failover suspends retention and compaction until the source confirms the configs. The topics that remain
    // suspended are reported elsewhere, and must not stop the others, so an error is ignored.
    let _ = mirrors.confirm_cleanup(source, &mut view).await;

    // The patterns that match nothing, and the topics that the mirror selects but does not copy, are stored, so that a
    // failover can name them without the source. A round that adds topics stores the latter below, with their causes.
    if view.state() != MirrorState::Stopped {
        mirrors.store_unmatched(&mut view, "topics.include", &source.unmatched).await?;
        if view.state() != MirrorState::Active || scope == Scope::Groups {
            mirrors.store_uncopied(&mut view, &topics, &[]).await?;
        }
    }
    if view.state() != MirrorState::Active {
        return Ok(Vec::new());
    }

    // `copied` has the high watermarks of the partitions whose group offsets can be copied now.
    let is_copied = |key: &Key| {
        view.topics
            .get(&key.0)
            .is_some_and(|topic| topic.stored.state() == TopicState::Mirroring && is_same(topic, &topics))
    };
    // Until a leader has compared its last batch with the source's, and so reports a source end offset, the source's
    // offsets may refer to other records.
    let compared = status
        .leaders
        .iter()
        .filter(|(key, leader)| is_copied(key) && leader.source_end_offset >= 0 && leader.error.is_empty());
    let copied: BTreeMap<Key, Offset> = compared.map(|(key, leader)| (key.clone(), leader.high_watermark)).collect();
    let all_keys = view.topics.values().flat_map(LocalTopic::keys).filter(is_copied);
    let without_limits: BTreeMap<Key, Offset> = all_keys.map(|key| (key, Offset::MAX)).collect();
    running.sync.lock().omits_partitions =
        view.topics_in(TopicState::Mirroring).iter().flat_map(LocalTopic::keys).any(|key| !copied.contains_key(&key));

    let mut problems = Vec::new();
    if scope != Scope::Groups {
        problems = mirrors.follow_source(source, &mut view, &topics, scope == Scope::All).await?;
        mirrors.store_uncopied(&mut view, &topics, &problems).await?;
    }
    if scope == Scope::All {
        // This fails if a controller that runs Apache Kafka has joined, because its snapshots would lose the mirror.
        let checked = Box::pin(mirrors.check_controllers(&view)).await;
        problems.extend(checked.err().map(|error| Problem::new(About::Other, error)));
    }

    // The offsets are read without a limit, because a held group's offsets wait unchanged (`held_offsets.rs`). Only the
    // final read of a promotion rejects an offset that an open transaction may still change.
    let is_final = false;
    let mut found = source_groups::read(source, &without_limits, is_final).await;
    // `shares` are the share groups with their start offsets. This copy keeps them from before the limits and the
    // waits.
    let all_shares = found.shares.clone();
    for group in found.groups.iter_mut().chain(&mut found.shares).filter(|group| !is_held(&view, group)) {
        limit(group, &copied);
    }
    found.groups.retain(|group| !group.commits.is_empty());
    // After a problem the list of groups may be incomplete, so a correct pattern could seem to match nothing.
    if found.problems.is_empty() {
        let unmatched = source.settings.unmatched_groups(&found.listed);
        mirrors.store_unmatched(&mut view, "groups.include", &unmatched).await?;
    }

    let count = found.count();
    // This deletes the copied offsets that have disappeared at the source.
    match mirrors.follow_deleted_groups(source, &mut view, &copied, &mut found).await {
        Err(error) if error.code == ErrorCode::InvalidUpdateVersion => return Err(error),
        result => problems.extend(result.err().map(|error| Problem::new(About::Other, error))),
    }

    // How far the source and the copy are now, which decides whether held offsets are released.
    let mut reached = <(Arc<_>, Gathered)>::default();
    if found.groups.iter().chain(&found.shares).any(|group| is_held(&view, group)) {
        let mut ends = source.end_offsets(&same_topics(&view, &topics)).await;
        ends.retain(|key, _| without_limits.contains_key(key));
        reached = (Arc::new(ends), mirrors.status(&view).await);
    }
    let groups = release(&mut running.sync.lock().held_groups, &view, &found.groups, &reached);
    found.shares = release(&mut running.sync.lock().held_shares, &view, &found.shares, &reached);
    // A share group needs some start offset even while it waits. Otherwise it would start at the end after a failover.
    super::share_groups::add_waiting(&mut found.shares, &all_shares);

    // This commits the offsets at the groups' coordinators. The empty list is that of the topics which return to
    // their former source (a failback), as none does in a periodic round.
    found.problems.extend(mirrors.copy_offsets(&mut view, COMMIT, &[], groups).await?.problems);
    // This copies the share groups' offsets and the groups' configs.
    found.problems.extend(Box::pin(mirrors.follow_group_state(source, &mut view, &found, scope == Scope::All)).await?);
    if found.problems.is_empty() {
        // The copied offsets are only as recent as the oldest ones that still wait.
        let mut status = running.sync.lock();
        let oldest = status.held_groups.since().into_iter().chain(status.held_shares.since()).min();
        status.synced = Some((oldest.unwrap_or_else(tasks::now), count));
    }
    problems.extend(found.problems.into_iter().map(|text| group_problem(text, &found.listed)));
    Ok(problems)
}

/// Whether the mirror has topics with this group's state, which its offsets must not overtake.
fn is_held(view: &View, group: &Group) -> bool {
    !state_topics(view, &group.group_id).is_empty()
}

/// The groups with the offsets that can be committed now. A group that waits has none.
fn release(
    waiting: &mut Waiting,
    view: &View,
    groups: &[Group],
    reached: &(Arc<BTreeMap<Key, Offset>>, Gathered),
) -> Vec<Group> {
    let (held, mut others): (Vec<_>, Vec<_>) = groups.iter().cloned().partition(|group| is_held(view, group));
    others.extend(waiting.release(view, held, reached));
    others
}

/// Lowers a group's offsets to the copied records, and drops those of other partitions.
fn limit(group: &mut Group, copied: &BTreeMap<Key, Offset>) {
    group.commits.retain_mut(|commit| {
        let Some(end) = copied.get(&(commit.topic.clone(), commit.partition)) else { return false };
        commit.offset = commit.offset.min(*end);
        true
    });
}

/// The problem with the id of its group, if that is one of `ids`.
/// Brokers report these problems as text, in which a group's id follows the word "group".
fn group_problem(text: Str, ids: &BTreeSet<Str>) -> Problem {
    let rest = text.split_once("group ").map_or("", |(_, rest)| rest);
    // An id can contain colons and spaces, so the longest known one is taken.
    let id = rest.rmatch_indices([':', ' ']).find_map(|(end, _)| ids.get(&rest[..end])).cloned();
    // Only an operator can grant a missing permission.
    Problem { about: About::Group(id), is_lasting: text.contains(source::GRANT), text }
}

/// Whether the source still has the topic that was copied, and not a new one with its name.
fn is_same(local: &LocalTopic, topics: &SourceTopics) -> bool {
    check_identity(topics.get(&local.image.name), local.stored.source_topic_id()).is_ok()
}

/// The source's topics of which the mirror has a copy.
pub(super) fn same_topics(view: &View, topics: &SourceTopics) -> SourceTopics {
    let same = topics.iter().filter(|(name, _)| view.topics.get(*name).is_some_and(|topic| is_same(topic, topics)));
    same.map(|(name, topic)| (name.clone(), topic.clone())).collect()
}

/// Stores a leader's failure or its progress, for later leaders.
/// Returns at most one update, and `None` if nothing is due.
fn store_progress(topic: &LocalTopic, status: &Gathered, now_ms: i64) -> Option<TopicUpdate> {
    let leaders: Vec<_> = topic.keys().iter().map(|key| status.leaders.get(key)).collect();
    if let Some(failed) = leaders.iter().flatten().find(|leader| leader.has_failed) {
        let mut update = topic.fail(&format!("partition {}: {}", failed.partition, failed.error), now_ms);
        // `DIVERGED_AT` has, for each partition, the offset from which the source may have other records than the copy.
        update.entries.splice(0..0, offset_entries(key::DIVERGED_AT, &divergence(topic, status)));
        return Some(update);
    }

    // Once every partition has records or an empty source, offsets that the copy skips count as a loss. `STARTED`
    // stores the number of such partitions.
    let is_started = |leader: &Replica| leader.high_watermark > 0 || leader.source_end_offset == 0;
    let has_started = leaders.iter().all(|leader| leader.is_some_and(is_started));
    if has_started && topic.stored.number(key::STARTED) < leaders.len() as i64 {
        return Some(topic.update(vec![entry(key::STARTED, leaders.len())]));
    }

    // The topic has missed no tombstone up to the earliest time of its leaders. A missing leader makes that unknown.
    let complete_ms = leaders.iter().map(|leader| leader.map_or(-1, |leader| leader.complete_ms)).min()?;
    tombstones::checkpoint(&topic.stored, complete_ms).map(|entries| topic.update(entries))
}

impl Mirrors {
    /// Applies the source's topics and configs, and with `is_full` its ACLs. Returns the problems.
    pub(super) async fn follow_source(
        &self,
        source: &mut Source,
        view: &mut View,
        topics: &SourceTopics,
        is_full: bool,
    ) -> Result<Vec<Problem>> {
        // The configs of the topics that are already mirrored are read too, and not only those of new ones.
        let all_configs = true;
        let mut plan = topics::plan(source, view, topics, all_configs, || self.now_ms()).await?;
        self.explain_conflicts(view, &mut plan).await;
        let has_updates = !plan.updates.is_empty();
        // The warnings are about configs. They are logged only with a change, and so not in every round.
        if plan.updates.iter().any(|update| !update.configs.is_empty()) {
            for warning in plan.notes.iter() {
                tracing::warn!(mirror = %view.name, "{warning}");
            }
        }
        if has_updates && self.update(view, of_topics(plan.updates.clone())).await.is_err() {
            // One topic that the controller rejects must not keep the others out.
            for topic in plan.updates {
                let name = topic.name.clone();
                match self.update(view, of_topics(vec![topic])).await {
                    // These errors are not the topic's fault, so they end the round.
                    Err(error)
                        if matches!(error.code, ErrorCode::InvalidUpdateVersion | ErrorCode::BrokerNotAvailable) =>
                    {
                        return Err(error);
                    }
                    result => plan.problems.extend(result.err().map(|error| Problem::new(About::Topic(name), error))),
                }
            }
        }

        // A new topic gets its ACLs and its lineage, the history of its earlier clusters, without waiting for a full
        // round.
        if is_full || has_updates {
            Box::pin(self.inherit_lineage(source, view)).await?;
            match acls::plan(source, view, &self.parts.cluster_id).await {
                Ok(acls::Plan { update, withheld }) => {
                    plan.problems
                        .extend(withheld.into_iter().map(|text| Problem::new(About::Acls, super::invalid(text))));
                    if let Some(update) = update {
                        self.update(view, update).await?;
                    }
                }
                Err(error) => plan.problems.push(Problem::new(About::Acls, error)),
            }
        }
        Ok(plan.problems)
    }

    /// Turns the plan's conflicts, the selected topics that already exist here, into problems.
    /// An existing topic may belong to an application here, so only an operator's request adds it.
    async fn explain_conflicts(&self, view: &View, plan: &mut topics::Plan) {
        let names: Vec<Str> = plan.conflicts.drain(..).map(|conflict| conflict.name).collect();
        if names.is_empty() {
            return;
        }
        let status = self.gather(view, &task(view, STATUS, names.clone())).await;
        for name in names {
            let mut leaders = status.leaders.range((name.clone(), 0)..=(name.clone(), i32::MAX));
            let problem = match leaders.all(|(_, leader)| leader.log_end_offset == 0) {
                true => uncopied::empty_conflict(view, &name),
                false => uncopied::conflict(view, &name, "it already exists here with other records"),
            };
            plan.add_problem(&name, &problem);
        }
    }
}
