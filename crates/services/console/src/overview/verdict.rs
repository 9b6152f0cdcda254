//! The cluster's health in one sentence. It reads only the topics that the brokers report as unhealthy, so a healthy
//! cluster costs the same whatever its size. Without a quorum nothing is marked as unhealthy, so it then also reads the
//! first of the other topics.

use std::collections::BTreeMap;

use health::checks;
use health::finding::{Finding, named, named_are, some_of};
use health::snapshot::{Broker, Liveness, Snapshot};
use health::voters::{Voters, no_quorum};
use serde::Serialize;
use types::SharedSort;
use vltava_client::describe_activity_response::LogDir as ReportedDir;
use vltava_client::{AdminError, DescribeActivityResponse, ErrorCode, LogDir, QuorumDescription};

use super::MAX_EXAMINED_TOPICS;
use crate::connect::Failure;
use crate::findings::{Findings, STYLE};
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

pub(super) async fn examine(
    context: &Context,
    survey: &Survey,
    quorum: Result<&QuorumDescription, &AdminError>,
    connectors: Vec<Failure>,
    groups: &[Behind],
) -> Verdict {
    let rejection = survey.total_failure().filter(|error| is_rejection(error));
    let (mut found, stopped_writes) = match rejection {
        None => examine_cluster(context, survey, quorum).await,
        Some(_) => {
            let visible = health::conditions::read_all(&context.admin(), &Default::default()).await;
            (visible.map(|(listing, _)| health::conditions::findings(listing)).unwrap_or_default(), None)
        }
    };
    found.extend(Failure::not_among(&connectors, &found));
    let mut findings = Findings::new(context, found);
    findings.rows.iter_mut().flat_map(|row| &mut row.subjects).for_each(|link| Failure::relink(&connectors, link));
    let mut tone = findings.tone();
    let mut details = Vec::new();
    let sentence = match (stopped_writes, findings.rows.first(), groups) {
        (Some((sentence, detail)), ..) => {
            tone = "bad";
            details.push(detail);
            sentence
        }
        (None, Some(worst), _) if worst.is_error || groups.is_empty() => {
            let affected = fmt::plural(worst.partition_count, "partition");
            details.extend((worst.partition_count > 0).then(|| format!("This affects {affected}.")));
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
    let problems = findings.rows.len() + groups.len();
    details.extend((problems > 1).then(|| format!("{} are listed below.", fmt::plural(problems, "problem"))));
    details.extend(rejection.map(|error| if is_unsupported(error) { NOT_VLTAVA } else { NOT_ALLOWED }.to_owned()));
    Verdict { tone, sentence, detail: details.join(" "), findings }
}

/// The findings, and a sentence with its detail if writes have stopped.
async fn examine_cluster(
    context: &Context,
    survey: &Survey,
    quorum: Result<&QuorumDescription, &AdminError>,
) -> (Vec<Finding>, Option<(String, String)>) {
    let unfit = health::fitness::unfit(survey.responses());
    let mut snapshot = Snapshot { brokers: brokers(survey), unfit, ..Snapshot::default() };
    let down: Vec<i32> = snapshot.brokers.keys().copied().filter(|id| !snapshot.is_alive(*id)).collect();
    let mut found = match quorum {
        Ok(quorum) => checks::voter_findings(&Voters::of(quorum)),
        Err(error) if error.code().is_some_and(|code| !code.is_retriable()) => vec![no_quorum(error, STYLE)],
        Err(error) if down.is_empty() => vec![no_quorum(error, STYLE).cause("no controller responds as the leader")],
        Err(error) => vec![no_quorum(error, STYLE).cause(format!("{} down", named_are("node", &down)))],
    };
    found.extend(health::alerts::findings(survey.responses()));
    // The brokers' metadata can differ for a moment. The one that knows of most problems decides.
    if let Some((id, report)) = survey.responses().max_by_key(|(_, it)| it.topic_count) {
        let has_unreachable = down.iter().any(|id| survey.results.contains_key(id));
        let others = if has_unreachable {
            crate::topics::first_names(context, id, MAX_EXAMINED_TOPICS).await
        } else {
            Vec::new()
        };
        found.extend(add_topics(context, &mut snapshot, report, others, quorum.is_ok()).await);
    }
    let findings = checks::faults(&snapshot, STYLE).into_iter().chain(found).collect();
    (health::conditions::without_duplicates(findings), stopped_writes(context, &snapshot, &down, quorum.is_ok()))
}

fn stopped_writes(context: &Context, snapshot: &Snapshot, down: &[i32], has_quorum: bool) -> Option<(String, String)> {
    // While there is a quorum, a broker that does not respond is fenced within seconds, or only the console misses it.
    let unreachable = if has_quorum { &[] } else { down };
    let stopped =
        snapshot.partitions.iter().filter(|it| writes::obstacle(it.leader, &it.isr, it.min_isr, unreachable).is_some());
    let mut topics: Vec<&str> = stopped.map(|it| &*it.key.topic).collect();
    let partitions = fmt::plural(topics.len(), "partition");
    topics.shared_sort_by_key(|topic| (context.config().is_internal(topic), *topic));
    topics.dedup();
    let cause = match (has_quorum, down) {
        (true, []) => "too few replicas are in sync".to_owned(),
        (true, _) => format!("{} down", named_are("broker", down)),
        (false, []) => "the controller quorum has no leader".to_owned(),
        (false, _) => format!("without {}, the controller quorum has no leader", named("node", down)),
    };
    let detail = match &topics[..] {
        [] if unreachable.is_empty() || !snapshot.partitions.is_empty() => return None,
        [] => "No partition with a replica on such a node accepts writes with acks=all.".to_owned(),
        _ => format!("Writes with acks=all fail in at least {partitions}, of {}.", some_of(&topics)),
    };
    Some((format!("Writes have stopped: {cause}."), detail))
}

fn all_is_well(context: &Context) -> String {
    let scope = if context.user().is_some() { " of the topics that you may describe" } else { "" };
    format!("All nodes run, all disks have free space, and all replicas{scope} are in sync.")
}

/// Returns a finding if the topics cannot be read, so that the cluster does not look healthy.
async fn add_topics(
    context: &Context,
    snapshot: &mut Snapshot,
    report: &DescribeActivityResponse,
    mut names: Vec<String>,
    has_quorum: bool,
) -> Option<Finding> {
    let (all, examined) = (fmt::plural(report.topic_count, "topic"), report.topics.len());
    if examined < report.topic_count as usize {
        context.missing(format!("The problems cover the first {examined} of {all}. The health check covers all."));
    }
    names.extend(report.topics.iter().map(|it| it.name.to_string()));
    names.sort();
    names.dedup();
    names.first()?;
    let reads_reassignments = has_quorum && report.topics.iter().any(|it| it.reassigning_count > 0);
    let failure =
        snapshot.add_topics(&context.admin(), names, reads_reassignments).await.err().filter(|_| examined > 0)?;
    let problem = format!("partitions of {all} are offline, under-replicated or being reassigned");
    let finding = Finding::error("unreadable", problem).cause(format!("the details cannot be read: {}", failure.error));
    Some(finding.remedy("open the topics for their leaders and ISRs"))
}

fn brokers(survey: &Survey) -> BTreeMap<i32, Broker> {
    let brokers = survey.cluster.nodes.iter().map(|it| {
        let mut broker = Broker { rack: it.node.rack.clone(), ..Broker::default() };
        match survey.results.get(&it.node.id) {
            None => broker.liveness = Liveness::Fenced,
            Some(Err(error)) if is_rejection(error) => {}
            Some(Err(error)) => broker.liveness = Liveness::Unreachable(error.to_string()),
            Some(Ok(response)) => broker.directories.extend(response.status.log_dirs.iter().map(directory)),
        }
        (it.node.id, broker)
    });
    brokers.collect()
}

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
