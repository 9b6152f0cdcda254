//! Raises a mirror's conditions. Each leader raises those of its partitions, and the coordinator those of the stored
//! state and of its last round. They are derived from that state once a second, so none outlives its cause.
//!
//! A condition is a named problem that the operator sees, with a cause and a remedy. `because` creates one, and `with`
//! fills a placeholder of its remedy, such as the command's `verb` and `flags`. A switch ends the copying and makes a
//! topic writable, and a rehearsal is a trial switch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conditions::finding::{named, some_of};
use conditions::table::mirrors::*;
use conditions::{Condition, Kind};
use metadata::Refusal;
use metadata::image::mirror::{TopicState, key};
use types::{ErrorCode, NodeId, Str};

use super::describe::describe_topic;
use super::gather::Gathered;
use super::patterns::literal;
use super::settings::LOCAL_PRINCIPALS;
use super::view::{FAILED_MS, LocalTopic, MirrorState, PAUSED_MS, View};
use super::{Mirrors, Running, cleanup, gaps, holes, leftovers, passwords, reach, rejoin, source, uncopied};

const INTERVAL: Duration = Duration::from_secs(1);
/// A longer lag is a warning.
const MAX_LAG_MS: i64 = 60_000;
/// The key of a stopped topic's lag that an operator has accepted.
pub(super) const DISMISSED_LAG: &str = "dismissed.lag";

/// Why a task of the mirror makes no progress.
#[derive(Clone, Debug)]
pub(super) struct Problem {
    pub(super) about: About,
    pub(super) text: Str,
    /// It cannot pass without an operator.
    pub(super) is_lasting: bool,
}

/// What a problem stops, which decides its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum About {
    /// No request reaches the source.
    Source,
    Topic(Str),
    /// The offsets of one group, or of any.
    Group(Option<Str>),
    Acls,
    Other,
}

impl Problem {
    pub(super) fn new(about: About, error: Refusal) -> Problem {
        Problem { about, is_lasting: is_lasting(&error), text: error.message }
    }

    pub(super) fn of_topic(topic: &Str, error: &Refusal) -> Problem {
        let text = format!("topic {topic}: {}", error.message).into();
        Problem { about: About::Topic(topic.clone()), text, is_lasting: is_lasting(error) }
    }
}

/// Whether only an operator can correct the error. An unavailable broker and a conflicting update pass by themselves.
pub(super) fn is_lasting(error: &Refusal) -> bool {
    !matches!(error.code, ErrorCode::BrokerNotAvailable | ErrorCode::InvalidUpdateVersion) && !error.code.is_retriable()
}

/// The conditions of one mirror, each with whether it is announced at once.
struct Found<'v> {
    view: &'v View,
    conditions: Vec<(Condition, bool)>,
    cut_off: Option<CutOff>,
}

/// This broker does not reach the source, although others do.
struct CutOff {
    node: NodeId,
    witnesses: Vec<NodeId>,
    partitions: Vec<String>,
}

pub(super) async fn run(mirrors: Arc<Mirrors>, running: Arc<Running>) {
    loop {
        mirrors.review(&running);
        tasks::sleep(INTERVAL).await;
    }
}

impl Mirrors {
    /// Brings this broker's conditions of a mirror up to date.
    pub(super) fn review(&self, running: &Running) {
        // The lock is held to the end, so that an older review cannot overwrite a newer one.
        let raiser = running.raiser.lock();
        // There is no raiser while this broker has not started the mirror.
        let Some(raiser) = raiser.as_ref() else { return };
        let view = self.view(&running.name);
        // The witnesses are brokers that reach the source while this one does not.
        let witnesses = running.witnesses.lock().clone();
        let cut_off = (!witnesses.is_empty()).then(|| CutOff {
            node: self.parts.logs.node,
            witnesses,
            partitions: reach::cut_off_partitions(running),
        });

        let mut found = Found { view: &view, conditions: Vec::new(), cut_off };
        if view.state() == MirrorState::Active {
            // These are the problems of the tasks that every broker runs, whether it is the coordinator or not.
            for problem in running.local_problems.lock().values() {
                found.add_problem(problem);
            }
        }
        if self.is_coordinator(&view.image) {
            found.add_stored();
            found.add_status(running);
        }
        self.add_partitions(running, &mut found);

        // `set` clears all other conditions, and announces these after their grace period. One that cannot pass by
        // itself is announced at once.
        raiser.set(found.conditions.iter().map(|(condition, _)| condition.clone()));
        for (condition, is_lasting) in found.conditions {
            if is_lasting {
                raiser.raise_now(condition);
            }
        }
    }

    /// Adds the conditions of the partitions that this broker leads.
    /// The first partition with a problem stands for its topic.
    fn add_partitions(&self, running: &Running, found: &mut Found<'_>) {
        let view = found.view;
        // The key is the condition's name with its topic. A condition about the whole source has no topic.
        let mut by_topic: BTreeMap<(&str, Option<&Str>), (Condition, bool)> = BTreeMap::new();
        for ((name, number), (id, progress)) in running.progress.lock().iter() {
            let topic = view.topics.get(name).filter(|topic| topic.stored.state() == TopicState::Mirroring);
            let partition = self.parts.logs.partitions.topic_by_id(*id).and_then(|local| local.partition(*number));
            let Some((topic, partition)) = topic.filter(|mirrored| mirrored.image.id == *id).zip(partition) else {
                continue;
            };

            let progress = progress.lock();
            let cause = || format!("partition {number}: {}", progress.error);
            let mut add = |condition: Condition, is_lasting: bool| {
                let topic = condition.subject.topic.as_ref().map(|_| &topic.image.name);
                by_topic.entry((condition.kind.name, topic)).or_insert((condition, is_lasting));
            };

            // The progress is outdated if an operator has resumed the topic since, so its failure does not count.
            if progress.is_outdated(&topic.stored) {
                continue;
            } else if progress.has_failed {
                add(of_topic(&MIRROR_FAILED, view, name, &cause()), true);
            } else if view.state() != MirrorState::Active {
                continue;
            } else if !progress.error.is_empty() {
                let is_cut_off = found.cut_off.is_some() && source::is_unreachable(&progress.error);
                let condition = match progress.is_source_down || is_cut_off {
                    true => found.stalled(&progress.error),
                    false => {
                        of_topic(&MIRROR_STALLED, view, name, &cause()).with("flags", only(name)).with("on_broker", "")
                    }
                };
                add(condition, progress.is_lasting);
            } else if progress.lag_ms(partition.log_end(), self.now_ms()) > MAX_LAG_MS {
                add(MIRROR_LAG.because(MIRROR_LAG.usual_cause).mirror(&view.name).topic(name), false);
            } else if let Some(error) = &progress.gaps.error {
                // The comparison of a compacted partition with the source is stuck.
                let condition = of_topic(&MIRROR_SYNC, view, name, &gaps::cause(name, *number, error));
                add(altering(condition.key("tombstones"), "compaction.gaps.allowed=true", "skip the check"), false);
            }
        }
        found.conditions.extend(by_topic.into_values());
    }
}

impl Found<'_> {
    /// The condition for a source that this broker cannot use at all.
    fn stalled(&self, error: &str) -> Condition {
        const CUT_OFF: &str = "correct the firewall, the network or the mirror's files on that broker; the source runs, so \
            do not fail over; `vltava mirrors describe {mirror}` shows the topics that wait";

        let stalled = |cause: &str| MIRROR_STALLED.because(cause).mirror(&self.view.name);
        let Some(CutOff { node, witnesses, partitions }) = &self.cut_off else {
            return stalled(error).with("flags", "").with("on_broker", "");
        };
        let mut cause = format!("the source responds to {}, but not to broker {node}", named("broker", witnesses));
        if !partitions.is_empty() {
            cause += &format!(", which leads {}", some_of(partitions));
        }
        stalled(&format!("{cause}: {error}")).with("on_broker", format!(" on broker {node}")).remedy(CUT_OFF)
    }

    /// Adds the condition for a task's problem, with the remedy for what that problem stops.
    fn add_problem(&mut self, problem: &Problem) {
        let view = self.view;
        let sync = MIRROR_SYNC.because(&problem.text).mirror(&view.name);
        let condition = match &problem.about {
            About::Source => self.stalled(&problem.text),
            // A topic that could not be added has a condition of its own.
            About::Topic(name)
                if view.topics.get(name).is_none_or(|topic| topic.stored.state() != TopicState::Mirroring) =>
            {
                return;
            }
            About::Topic(name) => with_command(sync.topic(name), "resume", "", "check the rights again"),
            About::Group(Some(id)) => {
                altering(sync.group(id), &format!("groups.exclude+={}", literal(id)), "continue without this group")
            }
            About::Group(None) => altering(sync.key("groups"), "groups.exclude+=.*", "continue without group offsets"),
            About::Acls => altering(sync.key("acls"), "acls.sync=false", "continue without ACLs"),
            About::Other => with_command(sync, "resume", "", "check the settings again"),
        };
        self.conditions.push((condition, problem.is_lasting));
    }

    /// Adds the conditions that follow from the mirror's state in the metadata log.
    fn add_stored(&mut self) {
        let view = self.view;
        // These conditions cannot pass without an operator, so they are announced at once.
        let mut lasting = Vec::new();
        if view.state() == MirrorState::Paused {
            let paused = MIRROR_PAUSED.because(MIRROR_PAUSED.usual_cause).mirror(&view.name);
            lasting.push(since(paused, view.stored.get(PAUSED_MS).map_or("", Str::as_str)));
        }
        for LocalTopic { image, stored } in view.topics_in(TopicState::Failed) {
            let failed = of_topic(&MIRROR_FAILED, view, &image.name, stored.text(key::ERROR));
            lasting.push(since(failed, stored.text(FAILED_MS)));
        }
        for LocalTopic { image, stored } in view.topics.values() {
            // `UNDISMISSED` counts the skipped offsets that no operator has acknowledged yet.
            if let count @ 1.. = stored.number(holes::UNDISMISSED) {
                let cause = format!("the source deleted {count} offsets before they were copied");
                let skipped = of_topic(&MIRROR_RECORDS_SKIPPED, view, &image.name, &cause);
                lasting.push(since(skipped, stored.text(holes::UNDISMISSED_MS)));
            }
        }

        if let Some(topic) = view.topics.values().find(|topic| rejoin::is_rehearsal(&topic.stored)) {
            let rehearsal = MIRROR_REHEARSAL.because(MIRROR_REHEARSAL.usual_cause).mirror(&view.name);
            // For a switched topic, `COMPLETE_MS` is the time of the switch.
            lasting.push(since(rehearsal, topic.stored.text(key::COMPLETE_MS)));
        }
        lasting.extend(suspensions(view));
        // These users were deleted at the source, and still have their passwords here. A stopped mirror reports none:
        // after the switch this cluster's users are its own, and the switch's response has named them.
        for user in passwords::deleted_users(view).iter().filter(|_| view.state() != MirrorState::Stopped) {
            let principal = format!("User:{user}");
            let setting = format!("{LOCAL_PRINCIPALS}+={}", literal(&principal));
            let deleted = MIRROR_SYNC.because(leftovers::describe_deleted_user(user)).mirror(&view.name);
            lasting.push(altering(deleted.key(principal), &setting, "keep the user"));
        }
        // These are the mirror's patterns that have matched nothing at the source, each with its config key.
        for (key, pattern) in uncopied::patterns(view).filter(|_| view.state() != MirrorState::Stopped) {
            let unmatched = MIRROR_PATTERN_UNMATCHED.because(uncopied::pattern_warning(key, pattern));
            let unmatched = unmatched.mirror(&view.name).key(format!("{key}={pattern}"));
            lasting.push(unmatched.with("setting", format!("{key}-={pattern}")));
        }
        self.conditions.extend(lasting.into_iter().map(|condition| (condition, true)));

        // These topics are selected, but could not be added. That may pass, so their conditions get the grace period.
        for (name, cause) in uncopied::topics(view).filter(|_| view.state() == MirrorState::Active) {
            let condition = MIRROR_TOPIC_NOT_COPIED.because(cause).mirror(&view.name).topic(name);
            // The cause can be that an empty topic with the same name exists here, which the mirror can take over.
            let condition = match cause.starts_with(uncopied::EXISTS_EMPTY) {
                true => with_command(condition, "resume", "", "copy into the empty topic"),
                false => altering(condition, &format!("topics.exclude+={}", literal(name)), "continue without it"),
            };
            self.conditions.push((condition, false));
        }
    }

    /// The results of the coordinator's tasks.
    fn add_status(&mut self, running: &Running) {
        let view = self.view;
        let status = running.sync.lock();
        if view.state() == MirrorState::Active {
            // A source that drops packets causes an error only after a timeout for each of its addresses. So the
            // condition is announced once the request has waited for its grace period, `patience`.
            if status.asked_at.is_some_and(|at| tasks::now() - at >= MIRROR_STALLED.patience) {
                self.conditions.push((self.stalled("the source does not respond"), true));
            }
            for problem in status.problems.iter() {
                self.add_problem(problem);
            }
        }

        // The first topic stands for all that wait in a switch, or in the truncation with which they join the mirror.
        for (state, reasons) in &status.waiting {
            let topics = view.topics_in(*state);
            let Some((topic, reason)) = topics.first().zip(reasons.first()) else { continue };
            let (verb, flags) = match state {
                TopicState::Rewinding => ("resume", String::new()),
                _ => ("failover", only(&topic.image.name)),
            };
            let waiting = MIRROR_WAITING.because(reason).mirror(&view.name).key(state.name());
            self.conditions.push((waiting.with("verb", verb).with("flags", flags), false));
        }

        // A switched topic has a lag if the source has records that it lacks. That is expected in a rehearsal.
        let mut stopped = view.topics_in(TopicState::Stopped);
        stopped.retain(|topic| !rejoin::is_rehearsal(&topic.stored));
        if stopped.is_empty() {
            return;
        }
        let known = Gathered { source_ends: status.source_ends.clone(), ..Gathered::default() };
        for topic in stopped {
            // The mirror's state has no effect on the lag.
            let lag = describe_topic(&topic, MirrorState::Active, &known).lag_records;
            if lag > topic.stored.number(DISMISSED_LAG).max(0) {
                let cause = format!("{lag} were not copied before a failover, or were written to the source later");
                self.conditions.push((of_topic(&MIRROR_LEFT_BEHIND, view, &topic.image.name, &cause), true));
            }
        }
    }
}

/// The conditions for topics whose retention and compaction a failover has suspended.
/// One for a stopped mirror. Otherwise one for each topic, because the command must not switch the other topics.
fn suspensions(view: &View) -> Vec<Condition> {
    let mut topics = cleanup::suspended(view);
    topics.retain(|topic| topic.stored.state() == TopicState::Stopped);
    let accept = |topics: &[LocalTopic], flags: &str| {
        let condition = MIRROR_SYNC.because(cleanup::suspension_cause(topics)).mirror(&view.name).key("retention");
        let flags = format!("{flags} --accept-retention");
        let condition = with_command(condition, "failover", flags.trim_start(), "apply the configs as they are here");
        since(condition, topics[0].stored.text(key::COMPLETE_MS))
    };
    if view.state() == MirrorState::Stopped {
        return Vec::from_iter((!topics.is_empty()).then(|| accept(&topics, "")));
    }
    topics.chunks(1).map(|one| accept(one, &only(&one[0].image.name)).topic(&one[0].image.name)).collect()
}

fn of_topic(kind: &'static Kind, view: &View, topic: &str, cause: &str) -> Condition {
    kind.because(cause).mirror(&view.name).topic(topic).with("pattern", literal(topic))
}

/// The flag that limits a command to one topic.
fn only(topic: &str) -> String {
    format!("--topics {}", literal(topic))
}

/// Fills the remedy "run `vltava mirrors VERB MIRROR FLAGS` to EFFECT".
fn with_command(condition: Condition, verb: &str, flags: &str, effect: &str) -> Condition {
    condition.with("verb", verb).with("flags", flags).with("effect", effect)
}

fn altering(condition: Condition, setting: &str, effect: &str) -> Condition {
    with_command(condition, "alter", &format!("--config {setting}"), effect)
}

/// Sets the time at which the condition began, if it is stored.
/// Earlier versions stored no time.
fn since(condition: Condition, stored_ms: &str) -> Condition {
    Condition { since_ms: stored_ms.parse().ok(), ..condition }
}
