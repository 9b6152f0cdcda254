//! The cluster's health in one sentence. It reads only the topics that the brokers report as unhealthy, so a healthy
//! cluster costs the same whatever its size. Without a quorum nothing is marked as unhealthy, so it then also reads the
//! first of the other topics.

use std::collections::BTreeMap;

use health::checks;
use health::finding::{Finding, named, named_are, some_of};
use health::snapshot::{Broker, Liveness, Partition, Snapshot};
use health::voters::{Voters, no_quorum, with_stopped_voters};
use serde::Serialize;
use types::SharedSort;
use vltava_client::describe_activity_response::LogDir as ReportedDir;
use vltava_client::{AdminError, DescribeActivityResponse, ErrorCode, LogDir, QuorumDescription};
use wire::fitness::{Cause, Stage};

use super::MAX_EXAMINED_TOPICS;
use crate::connect::Failure;
use crate::findings::{Findings, Row, STYLE};
use crate::frame::{Context, fmt};
use crate::groups::behind::Behind;
use crate::survey::{NOT_VLTAVA, Survey, is_rejection, is_unsupported};
use crate::topics::writes;

/// A longer cause is only in the list of problems.
const MAX_HEADLINE_CAUSE_BYTES: usize = 120;
const NOT_ALLOWED: &str = "Health and graphs need DESCRIBE on the cluster.";

#[derive(Serialize)]
pub(super) struct Verdict {
    /// `ok`, `warn` or `bad`, or `info` if the health is not known.
    pub(super) tone: &'static str,
    pub(super) sentence: String,
    pub(super) detail: String,
    pub(super) findings: Findings,
}

/// Chooses the headline, and lists the findings, which are the errors and warnings of the health check. `survey` has
/// the brokers' responses to DescribeActivity, Vltava's API for their status. `quorum` is the result of DescribeQuorum,
/// `connectors` has the failed connectors, and `groups` the consumer groups that are behind.
pub(super) async fn examine(
    context: &Context,
    survey: &Survey,
    quorum: Result<&QuorumDescription, &AdminError>,
    connectors: Vec<Failure>,
    groups: &[Behind],
) -> Verdict {
    // This is set if no broker has returned its status, and one has rejected the request or does not support it.
    let rejection = survey.total_failure().filter(|error| is_rejection(error));
    let (mut found, stopped_writes) = match rejection {
        None => examine_cluster(context, survey, quorum).await,
        // What remains are the conditions, which are the problems that nodes report, as far as the user may see them.
        // The default filter selects all of them.
        Some(_) => {
            let visible = health::conditions::read_all(&context.admin(), &Default::default()).await;
            (visible.map(|(listing, _)| health::conditions::findings(listing)).unwrap_or_default(), None)
        }
    };

    // A failed connector becomes a finding, unless its worker has already reported it as a condition.
    found.extend(Failure::not_among(&connectors, &found));
    // The rows have the worst problem first, and each is followed by its effects.
    let mut findings = Findings::by_cause(context, found).await;
    // The link to a connector must name the Connect cluster that runs it.
    for link in findings.rows.iter_mut().flat_map(|row| &mut row.subjects) {
        Failure::relink(&connectors, link);
    }

    let mut tone = findings.tone();
    let mut details = Vec::new();
    // A problem is a finding that no other explains. Its effects are the findings that follow from it.
    let problems = findings.problems();
    let effect_count = problems.first().map_or(0, |(_, effects)| effects.len());
    // The group of a failed sink is behind because of that failure, so it is no further problem.
    let problem_count =
        problems.len() + groups.iter().filter(|group| !Failure::has_group(&connectors, group.label())).count();
    // `clients_sentence` says what clients notice of a problem. It is shown only if that problem becomes the headline.
    let shows_problem = |worst: &&Row| stopped_writes.is_none() && (worst.is_error || groups.is_empty());
    details.extend(findings.rows.first().filter(shows_problem).and_then(|worst| worst.clients_sentence.clone()));

    // The headline is the first of these that applies: stopped writes, an error, a group that is behind, and a warning.
    let sentence = match (stopped_writes, findings.rows.first(), groups) {
        (Some((sentence, detail)), ..) => {
            tone = "bad";
            details.push(detail);
            sentence
        }
        (None, Some(worst), _) if effect_count > 0 && (worst.is_error || groups.is_empty()) => {
            details.push(format!("It has {}.", fmt::plural(effect_count, "effect")));
            format!("{}.", worst.problem)
        }
        (None, Some(worst), _) if worst.is_error || groups.is_empty() => {
            let affected = fmt::plural(worst.partition_count, "partition");
            if worst.partition_count > 0 {
                details.push(format!("This affects {affected}."));
            }
            match worst.cause.len() > MAX_HEADLINE_CAUSE_BYTES {
                true => format!("{}.", worst.problem),
                false => format!("{}: {}.", worst.problem, worst.cause.trim_end_matches('.')),
            }
        }
        (None, _, [worst, ..]) => {
            tone = "warn";
            worst.sentence()
        }
        _ if rejection.is_some() => {
            tone = "info";
            "The health of the cluster is not known.".to_owned()
        }
        _ => {
            details.push(all_is_well(context));
            "The cluster is healthy.".to_owned()
        }
    };

    if problem_count > 1 {
        details.push(format!("{} are listed below.", fmt::plural(problem_count, "problem")));
    }
    details.extend(rejection.map(|error| if is_unsupported(error) { NOT_VLTAVA } else { NOT_ALLOWED }.to_owned()));
    Verdict { tone, sentence, detail: details.join(" "), findings }
}

/// Builds the health check's snapshot of the cluster from the survey, and runs the checks on it. Returns the findings,
/// and a headline with its detail if writes fail.
async fn examine_cluster(
    context: &Context,
    survey: &Survey,
    quorum: Result<&QuorumDescription, &AdminError>,
) -> (Vec<Finding>, Option<(String, String)>) {
    // An unfit node runs, but has a fault such as a hung or full disk.
    let unfit = health::fitness::unfit(survey.responses());
    let cluster_id = survey.cluster.cluster_id.clone();
    let voters = quorum.ok().map(Voters::of);
    // Remedies name the brokers' configuration files, and what can be freed on their disks.
    let files = health::conditions::files(survey.responses());
    let mut snapshot = Snapshot { cluster_id, voters, brokers: brokers(survey), unfit, files, ..Snapshot::default() };
    snapshot.disks = health::conditions::disks(survey.responses());

    let down: Vec<i32> = snapshot.brokers.keys().copied().filter(|id| !snapshot.is_alive(*id)).collect();
    let mut found = match quorum {
        Ok(_) => checks::quorum_findings(&snapshot),
        // Such an error, for example a missing permission, says nothing about the controllers.
        Err(error) if error.code().is_some_and(|code| !code.is_retriable()) => vec![no_quorum(error, STYLE)],
        Err(error) if down.is_empty() => vec![no_quorum(error, STYLE).cause("no controller responds as the leader")],
        Err(error) => {
            let finding = no_quorum(error, STYLE).cause(format!("{} down", named_are("node", &down)));
            vec![with_stopped_voters(&context.admin(), &snapshot, finding).await]
        }
    };
    found.extend(health::alerts::findings(survey.responses()));

    // The brokers' metadata can differ for a moment. `topic_count` counts a broker's unhealthy topics, and the broker
    // that knows of most decides.
    if let Some((id, report)) = survey.responses().max_by_key(|(_, response)| response.topic_count) {
        // Only unfenced brokers are surveyed. The metadata still shows the partitions of an unreachable one as healthy,
        // so some of the other topics are read too.
        let has_unreachable = down.iter().any(|id| survey.results.contains_key(id));
        let healthy_topics = if has_unreachable {
            crate::topics::first_names(context, id, MAX_EXAMINED_TOPICS).await
        } else {
            Vec::new()
        };
        found.extend(add_topics(context, &mut snapshot, report, healthy_topics, quorum.is_ok()).await);
    }

    let findings = checks::faults(&snapshot, STYLE).into_iter().chain(found).collect();
    // This is the number of partitions in the whole cluster, of which the snapshot has only a part.
    let total =
        survey.responses().map(|(_, response)| usize::try_from(response.status.partition_count).unwrap_or(0)).max();
    let stopped = stopped_writes(&snapshot, total.unwrap_or(0), |topic| context.config().is_internal(topic));
    (health::conditions::without_duplicates(findings), stopped)
}

/// The headline and its detail if writes fail in some of the cluster's `total` partitions.
fn stopped_writes(snapshot: &Snapshot, total: usize, is_internal: impl Fn(&str) -> bool) -> Option<(String, String)> {
    // Leaders with a full disk keep their ISRs, so the partitions look healthy.
    let is_full = |id: &i32| {
        let mut problems = snapshot.unfit.get(id).into_iter().flatten();
        problems.any(|problem| problem.cause == Cause::FullDisk && problem.stage == Stage::Confirmed)
    };
    let alive = snapshot.alive();
    // With a second log directory, a broker may still accept writes there.
    if !alive.is_empty() && alive.iter().all(|id| is_full(id) && snapshot.brokers[id].directories.len() <= 1) {
        let detail = "Producers get KAFKA_STORAGE_ERROR and retry. Consumers can still read.";
        return Some(("Writes have stopped: every broker's disk is full.".to_owned(), detail.to_owned()));
    }

    let has_quorum = snapshot.voters.is_some();
    let mut down: Vec<i32> = snapshot.brokers.keys().copied().filter(|id| !snapshot.is_alive(*id)).collect();
    // While there is a quorum, a broker that does not respond is fenced within seconds, or only the console misses it.
    let unreachable = if has_quorum { Vec::new() } else { down.clone() };
    let is_stopped = |partition: &&Partition| {
        writes::obstacle(partition.leader, &partition.isr, partition.min_isr, &unreachable).is_some()
    };
    let stopped: Vec<&Partition> = snapshot.partitions.iter().filter(is_stopped).collect();
    // With a quorum, the cause names only the brokers that have a replica of a stopped partition.
    down.retain(|id| !has_quorum || stopped.iter().any(|partition| partition.replicas.contains(id)));
    let cause = match (has_quorum, &down[..]) {
        (true, []) => "too few replicas are in sync".to_owned(),
        (true, _) => format!("{} down", named_are("broker", &down)),
        (false, []) => "the controller quorum has no leader".to_owned(),
        (false, _) => format!("without {}, the controller quorum has no leader", named("node", &down)),
    };

    if stopped.is_empty() {
        let detail = "No partition with a replica on such a node accepts writes with acks=all.";
        // Without any partition in the snapshot, the effect of the unreachable brokers is unknown.
        let is_unknown = !unreachable.is_empty() && snapshot.partitions.is_empty();
        return is_unknown.then(|| (format!("Writes may fail: {cause}."), detail.to_owned()));
    }

    // With an unreachable broker the snapshot has the healthy topics too, so it stands for the cluster.
    let has_unreachable = snapshot.brokers.values().any(|broker| matches!(broker.liveness, Liveness::Unreachable(_)));
    let compared = if !has_quorum && has_unreachable { snapshot.partitions.len() } else { total };
    let is_everywhere = stopped.len() >= compared;
    // If the snapshot may lack stopped partitions, their number is only a lower bound.
    let is_sample = !has_quorum || snapshot.topic_configs.len() >= MAX_EXAMINED_TOPICS as usize;
    let bound = if is_sample && stopped.len() < total { "at least " } else { "" };
    let sentence = match is_everywhere {
        true => format!("Writes have stopped: {cause}."),
        false => {
            let all = fmt::plural(total.max(snapshot.partitions.len()), "partition");
            format!("Writes fail in {bound}{} of {all}: {cause}.", fmt::count(stopped.len()))
        }
    };
    let mut topics: Vec<&str> = stopped.iter().map(|partition| &*partition.key.topic).collect();
    // The detail names the users' topics before the internal ones.
    topics.shared_sort_by_key(|topic| (is_internal(topic), *topic));
    topics.dedup();
    let partitions = fmt::plural(stopped.len(), "partition");
    Some((sentence, format!("Writes with acks=all fail in at least {partitions}, of {}.", some_of(&topics))))
}

fn all_is_well(context: &Context) -> String {
    let scope = if context.user().is_some() { " of the topics that you may describe" } else { "" };
    format!("All nodes run, all disks have free space, and all replicas{scope} are in sync.")
}

/// Reads the unhealthy topics in `report`, and the further topics in `names`, into the snapshot.
/// Returns a finding if the topics cannot be read, so that the cluster does not look healthy.
async fn add_topics(
    context: &Context,
    snapshot: &mut Snapshot,
    report: &DescribeActivityResponse,
    mut names: Vec<String>,
    has_quorum: bool,
) -> Option<Finding> {
    let all = fmt::plural(report.topic_count, "topic");
    let examined = report.topics.len();
    if examined < report.topic_count as usize {
        context.missing(format!("The problems cover the first {examined} of {all}. The health check covers all."));
    }
    names.extend(report.topics.iter().map(|topic| topic.name.to_string()));
    names.sort();
    names.dedup();
    // Without any topic, there is nothing to read.
    names.first()?;
    // Listing the reassignments needs the active controller.
    let reads_reassignments = has_quorum && report.topics.iter().any(|topic| topic.reassigning_count > 0);
    // A failure is a finding only if the broker has reported unhealthy topics.
    let failure =
        snapshot.add_topics(&context.admin(), names, reads_reassignments).await.err().filter(|_| examined > 0)?;
    let problem = format!("partitions of {all} are offline, under-replicated or being reassigned");
    let finding = Finding::error("unreadable", problem).cause(format!("the details cannot be read: {}", failure.error));
    Some(finding.remedy("open the topics for their leaders and ISRs"))
}

/// Each broker's liveness and log directories, in the form of the health check's snapshot.
fn brokers(survey: &Survey) -> BTreeMap<i32, Broker> {
    let brokers = survey.cluster.nodes.iter().map(|node| {
        let mut broker = Broker { rack: node.node.rack.clone(), ..Broker::default() };
        match survey.results.get(&node.node.id) {
            None => broker.liveness = Liveness::Fenced,
            // A broker that rejects the request is alive, which is the default.
            Some(Err(error)) if is_rejection(error) => {}
            Some(Err(error)) => broker.liveness = Liveness::Unreachable(error.to_string()),
            Some(Ok(response)) => broker.directories.extend(response.status.log_dirs.iter().map(directory)),
        }
        (node.node.id, broker)
    });
    brokers.collect()
}

/// A log directory by its path, in the form of a DescribeLogDirs result: an offline one is an error, and a negative
/// size is unknown.
fn directory(reported: &ReportedDir) -> (String, Result<LogDir, AdminError>) {
    let directory = match reported.is_offline {
        true => Err(AdminError::Refused { code: ErrorCode::KafkaStorageError, message: None }),
        false => Ok(LogDir {
            replicas: BTreeMap::new(),
            total_bytes: u64::try_from(reported.total_bytes).ok(),
            usable_bytes: u64::try_from(reported.usable_bytes).ok(),
            is_cordoned: reported.is_cordoned,
        }),
    };
    (reported.path.to_string(), directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_have_stopped_only_if_no_partition_accepts_them() {
        let mut snapshot = Snapshot::example(4, &[(&[3], &[], 1)]);
        snapshot.voters = Some(Voters::example(&[true]));
        for id in [3, 4] {
            snapshot.brokers.get_mut(&id).unwrap().liveness = Liveness::Fenced;
        }
        let headline = |total| stopped_writes(&snapshot, total, |_| false).unwrap().0;
        assert_eq!(headline(7), "Writes fail in 1 of 7 partitions: broker 3 is down.");
        assert_eq!(headline(1), "Writes have stopped: broker 3 is down.");
    }

    #[test]
    fn writes_have_stopped_if_every_disk_is_full() {
        let mut snapshot = Snapshot::example(2, &[(&[1, 2], &[1, 2], 1)]);
        snapshot.voters = Some(Voters::example(&[true]));
        let (cause, stage) = (Cause::FullDisk, Stage::Confirmed);
        let full = wire::fitness::Problem { cause, stage, directory: types::Uuid::ZERO, path: "/a".into() };

        snapshot.unfit.insert(1, vec![full.clone()]);
        assert_eq!(stopped_writes(&snapshot, 1, |_| false), None);
        snapshot.unfit.insert(2, vec![full]);
        assert!(stopped_writes(&snapshot, 1, |_| false).unwrap().0.starts_with("Writes have stopped"));
    }
}
