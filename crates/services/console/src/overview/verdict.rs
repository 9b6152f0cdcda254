//! The cluster's health in one sentence. It reads only the topics that the brokers report as unhealthy, so a healthy
//! cluster costs the same whatever its size.

use std::collections::BTreeMap;

use health::checks;
use health::finding::Finding;
use health::snapshot::{Broker, Liveness, Snapshot};
use health::voters::{Voters, no_quorum};
use serde::Serialize;
use vltava_client::describe_activity_response::LogDir as ReportedDir;
use vltava_client::{AdminError, DescribeActivityResponse, ErrorCode, LogDir, QuorumDescription};

use crate::findings::{Findings, STYLE};
use crate::frame::{Context, fmt};
use crate::survey::{NOT_VLTAVA, Survey, is_rejection, is_unsupported};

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
) -> Verdict {
    if let Some(error) = survey.total_failure().filter(|error| is_rejection(error)) {
        let detail = if is_unsupported(error) { NOT_VLTAVA } else { "Health and graphs need DESCRIBE on the cluster." };
        let (sentence, detail) = ("The health of the cluster is not known.".to_owned(), detail.to_owned());
        return Verdict { tone: "info", sentence, detail, findings: Findings::default() };
    }
    let mut found = match quorum {
        Ok(quorum) => checks::voter_findings(&Voters::of(quorum)),
        Err(error) => vec![no_quorum(error, STYLE)],
    };
    found.extend(health::alerts::findings(survey.responses()));
    let unfit = health::fitness::unfit(survey.responses());
    let mut snapshot = Snapshot { brokers: brokers(survey), unfit, ..Snapshot::default() };
    // The brokers' metadata can differ for a moment. The one that knows of most problems decides.
    let report = survey.responses().map(|(_, response)| response).max_by_key(|it| it.topic_count);
    if let Some(report) = report.filter(|it| it.topic_count > 0) {
        found.extend(add_unhealthy_topics(context, &mut snapshot, report, quorum.is_ok()).await);
    }
    let findings = checks::faults(&snapshot, STYLE).into_iter().chain(found).collect();
    let findings = Findings::new(health::conditions::without_duplicates(findings));
    let (sentence, detail) = match findings.rows.first() {
        None => ("The cluster is healthy.".to_owned(), all_is_well(context)),
        Some(worst) if worst.partition_count == 0 => (format!("{}: {}.", worst.problem, worst.cause), String::new()),
        Some(worst) => {
            let affected = fmt::plural(worst.partition_count, "partition");
            (format!("{}: {}.", worst.problem, worst.cause), format!("This affects {affected}."))
        }
    };
    Verdict { tone: findings.tone(), sentence, detail, findings }
}

fn all_is_well(context: &Context) -> String {
    let scope = if context.user().is_some() { " of the topics that you may describe" } else { "" };
    format!("All nodes run, all disks have free space, and all replicas{scope} are in sync.")
}

/// Returns a finding if the topics cannot be read, so that the cluster does not look healthy.
async fn add_unhealthy_topics(
    context: &Context,
    snapshot: &mut Snapshot,
    report: &DescribeActivityResponse,
    has_quorum: bool,
) -> Option<Finding> {
    let (all, examined) = (fmt::plural(report.topic_count, "topic"), report.topics.len());
    if examined < report.topic_count as usize {
        context.missing(format!("The problems cover the first {examined} of {all}. The health check covers all."));
    }
    let names = report.topics.iter().map(|it| it.name.to_string()).collect();
    let reads_reassignments = has_quorum && report.topics.iter().any(|it| it.reassigning_count > 0);
    let failure = snapshot.add_topics(&context.admin(), names, reads_reassignments).await.err()?;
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
