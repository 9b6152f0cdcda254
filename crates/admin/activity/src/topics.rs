//! The writers, readers, rates and growth of topics, from all brokers.
//!
//! A *dependent* needs a topic even while it has no traffic, as a group, a connector or a mirror does. It is *idle* if
//! it is a group without members, and has no name if the caller may not describe it.

use std::collections::{BTreeMap, BTreeSet};

pub use activity_reports::usage::{Cause, Dependent, LastUse, User};
use activity_reports::usage::{Crashes, TopicUse, UsageQuery, UsageReport, known_since};
use activity_reports::{ActivityQuery, Values};
use config::units::format_duration;
use types::{NodeId, SharedSort, TimestampMs};
use vltava_client::{Admin, AdminError};

use crate::{Reports, readers};

/// A topic that was written or read within this time is in use.
pub const IN_USE_MS: TimestampMs = 7 * activity_reports::DAY_MS;
/// With more names, the query asks for all topics, because its size has a limit.
const MAX_NAMES: usize = 1_000;
/// The users that [`TopicUsage::summary`] names for each direction.
const SUMMARY_USERS: usize = 3;
/// The dependents that it names.
const SUMMARY_DEPENDENTS: usize = 3;

/// The use of a cluster's topics.
#[derive(Debug, Default)]
pub struct Usage {
    /// The brokers' time.
    pub now_ms: TimestampMs,
    /// By name. A topic is absent if it does not exist, the caller may not describe it, or no broker has reported.
    pub topics: BTreeMap<String, TopicUsage>,
    /// What is unknown, as sentences.
    pub notes: Vec<String>,
    /// Whether all brokers have listed all their dependents.
    has_dependents: bool,
}

/// The use of one topic.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TopicUsage {
    /// The last write and read that any broker knows.
    pub last: LastUse,
    /// An earlier use may be missing, or the topic did not exist before.
    pub known_since_ms: TimestampMs,
    /// Why no earlier use is known, if the topic existed before `known_since_ms`.
    pub cause: Cause,
    /// Set only if a crash has moved `known_since_ms` forward: the time from which the brokers know all uses but those
    /// just before a crash.
    pub observed_since_ms: Option<TimestampMs>,
    /// Whether the topic existed before `known_since_ms`.
    pub predates_history: bool,
    /// The writers and readers of the last 30 days, the latest first. Empty unless they were requested.
    pub users: Vec<User>,
    /// Whether a limit has displaced some of them.
    pub omits_users: bool,
    /// What needs the topic even without traffic. Groups without members come last.
    pub dependents: Vec<Dependent>,
    /// Whether a broker could not list all of them.
    pub lacks_dependents: bool,
    /// Whether a connector's configuration does not show its topics, and a Connect cluster has recorded none.
    pub has_untracked_connectors: bool,
    /// Bytes produced, bytes fetched and records produced, per second.
    pub rates: Values,
    /// The size of one replica on the brokers' disks.
    pub bytes: u64,
    /// How much that grows in a day. `None` while a broker cannot tell.
    pub growth_per_day: Option<i64>,
}

/// Whether a topic was used during some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// A client wrote or read it, or something depends on it now.
    Used,
    /// The brokers know all of that time and all dependents, and found no use.
    Unused,
    /// The same for a topic that was created within that time. Its deletion harms no client, but it may be about to
    /// get one.
    New,
    /// No use is known, but the brokers or the caller cannot see everything.
    Unknown(Doubt),
}

/// Why the use of a topic is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The caller may not describe something that needs it.
    HiddenDependent,
    /// See [`TopicUsage::lacks_dependents`].
    MissingDependents,
    /// See [`TopicUsage::has_untracked_connectors`].
    UntrackedConnectors,
    /// The brokers do not know the whole time.
    ShortHistory,
}

impl TopicUsage {
    /// Whether the topic was used from this time on. Every command and page takes its verdict from here.
    pub fn use_since(&self, start_ms: TimestampMs) -> Use {
        let knows_whole_time = self.known_since_ms <= start_ms;
        // A group without members may have read the topic before the brokers' history starts. So it counts as a use if
        // that history does not cover the whole time.
        let counts_idle = self.observed_since_ms.unwrap_or(self.known_since_ms) > start_ms;
        let mut dependents = self.dependents.iter().filter(|dependent| !dependent.is_idle() || counts_idle).peekable();
        let has_dependents = dependents.peek().is_some();

        if self.last.latest_ms() >= Some(start_ms) || dependents.any(|dependent| dependent.name.is_some()) {
            Use::Used
        } else if has_dependents {
            Use::Unknown(Doubt::HiddenDependent)
        } else if self.lacks_dependents {
            Use::Unknown(Doubt::MissingDependents)
        } else if self.has_untracked_connectors {
            Use::Unknown(Doubt::UntrackedConnectors)
        } else if knows_whole_time {
            Use::Unused
        } else if self.predates_history {
            Use::Unknown(Doubt::ShortHistory)
        } else {
            Use::New
        }
    }

    /// Why the brokers know no more than they do, as a clause.
    pub fn history_limit(&self, now_ms: TimestampMs) -> String {
        let known = format_duration(now_ms - self.known_since_ms);
        match self.cause {
            Cause::Start => format!("the brokers have recorded uses only for {known}"),
            Cause::Absent(id) => format!("broker {id} served clients until {known} ago, and does not report them"),
            Cause::NewTracker(id) => format!("broker {id} has a complete record of its clients only for {known}"),
            Cause::Crash(id) => {
                format!("broker {id} restarted after a crash {known} ago, and may have lost the uses just before it")
            }
        }
    }

    /// A clause for each dependent. Clients have chosen the names.
    pub fn dependent_lines(&self) -> Vec<String> {
        self.dependents.iter().map(dependent_line).collect()
    }

    /// One line such as "written 3 min ago by User:shop (checkout); no read in the last 12 days". It needs the users.
    /// Clients have chosen its names.
    pub fn summary(&self, now_ms: TimestampMs) -> String {
        let written = self.direction(["written", "write"], |last| last.written_ms, now_ms);
        let read = self.direction(["read", "read"], |last| last.read_ms, now_ms);
        let needing = self.dependents.iter().filter(|dependent| !dependent.is_idle()).take(SUMMARY_DEPENDENTS);
        let clauses: Vec<String> = [written, read].into_iter().chain(needing.map(dependent_line)).collect();
        clauses.join("; ")
    }

    /// The same after the verdict for the last [`IN_USE_MS`]: "in use: written 3 min ago…".
    pub fn verdict(&self, now_ms: TimestampMs) -> String {
        let verdict = match self.use_since(now_ms - IN_USE_MS) {
            Use::Used => "in use".to_owned(),
            Use::Unused => "unused".to_owned(),
            Use::New => "new and unused".to_owned(),
            Use::Unknown(Doubt::ShortHistory) => format!("may be in use ({})", self.history_limit(now_ms)),
            Use::Unknown(doubt) => format!("may be in use ({})", doubt.text()),
        };
        format!("{verdict}: {}", self.summary(now_ms))
    }

    /// The clause about writes or about reads, which `time` selects: when the last one was, and who has made such
    /// requests.
    fn direction(
        &self,
        [verb, noun]: [&str; 2],
        time: fn(LastUse) -> Option<TimestampMs>,
        now_ms: TimestampMs,
    ) -> String {
        let Some(at_ms) = time(self.last) else {
            return match now_ms - self.known_since_ms {
                ..=0 => format!("no {noun} is known"),
                known_ms => format!("no {noun} in the last {}", format_duration(known_ms)),
            };
        };

        let users: Vec<&User> = self.users.iter().filter(|user| time(user.last).is_some()).collect();
        let mut text = format!("{verb} {} ago", format_duration(now_ms - at_ms));
        for (index, user) in users.iter().take(SUMMARY_USERS).enumerate() {
            let separator = if index == 0 { " by" } else { "," };
            text += &format!("{separator} {} ({})", user.principal, user.client_id);
        }
        if users.len() > SUMMARY_USERS {
            text += &format!(" and {} more", users.len() - SUMMARY_USERS);
        }
        text
    }

    /// Adds one broker's report. `known_since_ms` becomes the earliest time at which a broker had the topic, until
    /// `combine` limits it.
    fn add(&mut self, part: TopicUse) {
        self.last.add(part.last);
        self.known_since_ms = self.known_since_ms.min(part.first_seen_ms);
        self.omits_users |= part.omits_users;
        self.dependents.extend(part.dependents);
        self.bytes += part.bytes;
        self.growth_per_day = self.growth_per_day.zip(part.growth_per_day).map(|(sum, growth)| sum + growth);
        for (sum, rate) in self.rates.iter_mut().zip(part.rates) {
            *sum += rate;
        }

        for user in part.users {
            match self.users.iter_mut().find(|known| known.is_same(&user)) {
                Some(known) => known.last.add(user.last),
                None => self.users.push(user),
            }
        }
    }
}

impl Doubt {
    /// The reason, as a clause.
    pub fn text(self) -> &'static str {
        match self {
            Doubt::HiddenDependent => "a dependent is hidden from you",
            Doubt::MissingDependents => "not all groups and connectors are known",
            Doubt::UntrackedConnectors => "a connector's topics are unknown; run it with topic.tracking.enable=true",
            Doubt::ShortHistory => "the brokers' history is too short",
        }
    }
}

/// A clause that says how the dependent needs the topic.
fn dependent_line(dependent: &Dependent) -> String {
    let Dependent { kind, name, members } = dependent;
    let subject = match name {
        Some(name) => format!("{kind} '{name}'"),
        None => format!("a {kind} that you may not describe"),
    };
    match (kind.as_str(), members) {
        (Dependent::GROUP, 0) => format!("{subject} has offsets in it, and no members that read it"),
        (Dependent::GROUP, _) if name.is_none() => format!("{subject} reads it"),
        (Dependent::GROUP, 1) => format!("{subject} reads it with 1 member"),
        (Dependent::GROUP, _) => format!("{subject} reads it with {members} members"),
        (Dependent::TABLE, _) => "it is written to an Iceberg table".to_owned(),
        (Dependent::MIRROR, _) => format!("{subject} writes it"),
        (Dependent::STATE, _) => "it seems to hold the state of a service or an application".to_owned(),
        _ => format!("{subject} uses it"),
    }
}

/// What the brokers report about these topics, with their writers and readers.
pub async fn reported(admin: &Admin, topics: &[String]) -> Result<Usage, AdminError> {
    let named = (topics.len() <= MAX_NAMES).then(|| topics.to_vec());
    read(admin, UsageQuery { topics: named, with_users: true, ..UsageQuery::default() }).await
}

/// The same for a verdict. It also finds, with Kafka's own requests, the groups that the brokers have not reported.
pub async fn with_users(admin: &Admin, topics: &[String]) -> Result<Usage, AdminError> {
    let mut usage = reported(admin, topics).await?;
    add_missing_groups(admin, topics, &mut usage).await;
    Ok(usage)
}

/// The same before a change that cannot be undone. It never fails, and has an entry for each topic.
pub async fn before_loss(admin: &Admin, topics: &[String]) -> Usage {
    let mut usage = reported(admin, topics).await.unwrap_or_else(|error| Usage {
        notes: vec![format!("the writers and readers are unknown ({error})")],
        ..Usage::default()
    });
    add_missing_groups(admin, topics, &mut usage).await;
    for name in topics {
        usage.topic_or_unknown(name);
    }
    usage
}

/// Unless the brokers have listed all dependents, finds the topics' groups with Kafka's own requests.
async fn add_missing_groups(admin: &Admin, topics: &[String], usage: &mut Usage) {
    if usage.has_dependents {
        return;
    }
    // These are the groups with offsets or assigned partitions in the topics. A failed request only sets `note`.
    let readers = readers::of_topics(admin, topics).await;
    usage.notes.extend(readers.note);
    for (name, groups) in readers.of_topics {
        let topic = usage.topic_or_unknown(&name);
        for (id, group) in groups {
            topic.dependents.push(Dependent { kind: Dependent::GROUP.into(), name: Some(id), members: group.members });
        }
        order(&mut topic.dependents);
    }
}

impl Usage {
    /// The topic's entry. One that no broker has reported gets an entry whose use is unknown.
    fn topic_or_unknown(&mut self, name: &str) -> &mut TopicUsage {
        let unknown = TopicUsage { known_since_ms: self.now_ms, lacks_dependents: true, ..TopicUsage::default() };
        self.topics.entry(name.to_owned()).or_insert(unknown)
    }
}

/// Removes duplicates, because several brokers report the same dependent, and puts the idle ones last. Of duplicates,
/// the one with the most members stays.
fn order(dependents: &mut Vec<Dependent>) {
    dependents.shared_sort_by(|a, b| (&a.kind, &a.name, b.members).cmp(&(&b.kind, &b.name, a.members)));
    dependents.dedup_by(|next, kept| next.kind == kept.kind && next.name == kept.name);
    dependents.shared_sort_by_key(Dependent::is_idle);
}

/// The use of all topics, without their writers and readers.
pub async fn of_all(admin: &Admin) -> Result<Usage, AdminError> {
    read(admin, UsageQuery::default()).await
}

async fn read(admin: &Admin, query: UsageQuery) -> Result<Usage, AdminError> {
    let query =
        ActivityQuery { usage: Some(UsageQuery { with_dependents: true, ..query }), ..ActivityQuery::default() };
    // The closure recognizes a broker whose version knows the query. The others count as `silent`, without a report.
    let mut reports = crate::ask_all(admin, &query, |report| report.usage.is_some()).await?;
    Ok(combine(&mut reports))
}

/// Takes the use of topics out of the reports.
pub fn combine(reports: &mut Reports) -> Usage {
    let mut usage = Usage { now_ms: reports.now_ms, ..Usage::default() };
    // Each note names brokers without a report and the reason, and ends with this consequence.
    usage.notes = reports.notes("its writers and readers are unknown");

    let mut parts: BTreeMap<NodeId, UsageReport> = BTreeMap::new();
    for (id, report) in &mut reports.of_brokers {
        parts.extend(report.usage.take().map(|part| (*id, part)));
    }
    if parts.values().any(|part| part.hides_users) {
        usage
            .notes
            .push("other users' clients are hidden, because listing them needs Describe on the cluster".to_owned());
    }

    let is_complete = reports.silent.is_empty();
    // `since` is the time from which the reports cover all uses, with the reason why they cover no earlier ones. With a
    // broker that has not reported, it is now, because the others may not have noticed its absence yet.
    let silent = reports.silent.keys().next().map(|id| (usage.now_ms, Cause::Absent(*id)));
    // `known_since` returns `None` only if there is no report at all.
    let since = silent.or_else(|| known_since(&parts)).unwrap_or((usage.now_ms, Cause::Start));
    let crashes = Crashes::of(&parts);
    // Each broker finds dependents in the partitions that it leads of `__consumer_offsets` and of Kafka Connect's
    // topics, and reports a sum of the leader epochs of all those partitions. If the sums differ, a leader has changed
    // between two reports, and neither broker may have searched its partition.
    let views = BTreeSet::from_iter(parts.values().map(|part| part.leader_epochs));
    usage.has_dependents = is_complete && views.len() == 1 && parts.values().all(|part| part.has_dependents);
    let lacks_dependents = !usage.has_dependents;
    let has_untracked_connectors = has_untracked_connectors(&parts);

    for part in parts.into_values().flat_map(|part| part.topics) {
        // These are the neutral values for `add`. The growth is unknown unless every broker has reported.
        let empty = || TopicUsage {
            known_since_ms: TimestampMs::MAX,
            lacks_dependents,
            has_untracked_connectors,
            growth_per_day: is_complete.then_some(0),
            ..TopicUsage::default()
        };
        usage.topics.entry(part.topic.clone()).or_insert_with(empty).add(part);
    }

    for (name, topic) in &mut usage.topics {
        // A broker that crashed may have lost the last uses of this topic, so `limit` moves `since` forward past such a
        // crash. At this point, `topic.known_since_ms` is still the time at which a broker first had the topic.
        let (since_ms, cause) = crashes.limit(name, since);
        let observed_since_ms = topic.known_since_ms.max(since.0);
        topic.cause = cause;
        topic.observed_since_ms = (observed_since_ms < since_ms).then_some(observed_since_ms);
        topic.predates_history = topic.known_since_ms <= since_ms;
        topic.known_since_ms = topic.known_since_ms.max(since_ms);
        order(&mut topic.dependents);
        // `shared_sort_by` is a stable `sort_by` that generates less machine code.
        topic.users.shared_sort_by(|a, b| b.last.latest_ms().cmp(&a.last.latest_ms()));
    }
    usage
}

/// Whether a connector may use topics that its configuration does not name, while a Connect cluster has recorded no
/// topics in its status topic. The partitions of one status topic have different leaders, so their reports are merged.
fn has_untracked_connectors(parts: &BTreeMap<NodeId, UsageReport>) -> bool {
    let mut is_tracked: BTreeMap<&str, bool> = BTreeMap::new();
    for (id, has_topics) in parts.values().flat_map(|part| &part.status_topics) {
        *is_tracked.entry(id).or_default() |= has_topics;
    }
    parts.values().any(|part| part.needs_tracking) && is_tracked.values().any(|is_tracked| !is_tracked)
}

#[cfg(test)]
mod tests {
    use activity_reports::{ActivityReport, DAY_MS};

    use super::*;

    const NOW_MS: TimestampMs = 100 * DAY_MS;

    fn reports(first_seen_ms: TimestampMs, written_ms: [Option<TimestampMs>; 2]) -> Reports {
        let mut reports = Reports { now_ms: NOW_MS, ..Reports::default() };
        for (id, written_ms) in (1..).zip(written_ms) {
            let last = LastUse { written_ms, read_ms: None };
            let user = User { principal: "User:shop".into(), client_id: "checkout".into(), last, ..User::default() };
            let users = written_ms.map(|_| user).into_iter().collect();
            let topics = vec![TopicUse { topic: "t".into(), first_seen_ms, last, users, ..TopicUse::default() }];
            let usage = Some(UsageReport { topics, has_dependents: true, ..UsageReport::default() });
            reports.of_brokers.insert(id, ActivityReport { usage, ..ActivityReport::default() });
        }
        reports
    }

    fn use_in_last_week(mut reports: Reports) -> Use {
        combine(&mut reports).topics["t"].use_since(NOW_MS - 7 * DAY_MS)
    }

    #[test]
    fn a_topic_is_unused_only_if_all_brokers_know_the_whole_time() {
        assert_eq!(use_in_last_week(reports(0, [Some(DAY_MS), None])), Use::Unused);
        assert_eq!(use_in_last_week(reports(0, [Some(DAY_MS), Some(NOW_MS - DAY_MS)])), Use::Used);
        assert_eq!(use_in_last_week(reports(NOW_MS - DAY_MS, [None, None])), Use::New);

        let mixed = Reports { silent: [(3, crate::NoReport::ApacheKafka)].into(), ..reports(0, [None, None]) };
        assert_eq!(use_in_last_week(mixed), Use::Unknown(Doubt::MissingDependents));
    }

    #[test]
    fn a_crash_makes_only_the_topics_of_its_broker_unknown() {
        let usage = |spared_since_ms| {
            let mut reports = reports(0, [None, None]);
            let report = reports.of_brokers.get_mut(&2).and_then(|it| it.usage.as_mut()).unwrap();
            (report.started_ms, report.since_ms) = (Some(0), NOW_MS - 3 * DAY_MS);
            report.topics[0].spared_since_ms = spared_since_ms;
            let idle = Dependent { kind: Dependent::GROUP.into(), name: Some("old".into()), members: 0 };
            report.topics[0].dependents.push(idle);
            combine(&mut reports).topics.remove("t").unwrap()
        };
        assert_eq!(usage(Some(0)).use_since(NOW_MS - 7 * DAY_MS), Use::Unused);
        assert_eq!(usage(None).use_since(NOW_MS - 2 * DAY_MS), Use::Unused);
        assert_eq!(usage(None).observed_since_ms, Some(0));
        let verdict = usage(None).verdict(NOW_MS);
        assert!(verdict.starts_with("may be in use (broker 2 restarted after a crash 3 days ago"), "{verdict}");
    }

    #[test]
    fn a_dependent_makes_a_quiet_topic_used_and_a_hidden_one_unknown() {
        let verdict = |first_seen_ms, kind: &str, name: Option<&str>, members| {
            let mut reports = reports(first_seen_ms, [None, None]);
            let usage = reports.of_brokers.get_mut(&2).and_then(|it| it.usage.as_mut()).unwrap();
            usage.topics[0].dependents.push(Dependent { kind: kind.into(), name: name.map(Into::into), members });
            use_in_last_week(reports)
        };
        for (kind, members) in [(Dependent::GROUP, 1), (Dependent::CONNECTOR, 0), ("of a later version", 0)] {
            assert_eq!(
                [Some("a"), None].map(|name| verdict(0, kind, name, members)),
                [Use::Used, Use::Unknown(Doubt::HiddenDependent)]
            );
        }
        assert_eq!([Some("a"), None].map(|name| verdict(0, Dependent::GROUP, name, 0)), [Use::Unused; 2]);
        assert_eq!(verdict(NOW_MS - DAY_MS, Dependent::GROUP, Some("a"), 0), Use::Used);
    }

    #[test]
    fn a_topic_is_unknown_while_the_brokers_may_have_missed_a_dependent() {
        let verdict = |change: fn(NodeId, &mut UsageReport)| {
            let mut reports = reports(0, [None, None]);
            for (id, report) in &mut reports.of_brokers {
                let usage = report.usage.as_mut().unwrap();
                usage.needs_tracking = true;
                change(*id, usage);
            }
            use_in_last_week(reports)
        };
        let missing = Use::Unknown(Doubt::MissingDependents);
        assert_eq!(verdict(|id, it| it.has_dependents = id == 1), missing);
        assert_eq!(verdict(|id, it| it.leader_epochs = id.into()), missing);

        assert_eq!(verdict(|id, it| it.status_topics = [("a".to_owned(), id == 1)].into()), Use::Unused);
        let untracked = Use::Unknown(Doubt::UntrackedConnectors);
        assert_eq!(verdict(|id, it| it.status_topics = [(id.to_string(), id == 1)].into()), untracked);
    }

    #[test]
    fn a_writer_of_two_leaders_is_listed_once_with_its_later_time() {
        let usage = combine(&mut reports(88 * DAY_MS, [Some(90 * DAY_MS), Some(NOW_MS - 180_000)]));
        let expected = "written 3 min ago by User:shop (checkout); no read in the last 12 days";
        assert_eq!(usage.topics["t"].summary(NOW_MS), expected);
    }
}
