//! Sends one query to all brokers. An `ActivityQuery` selects sections of a report, such as lags or the *load*, which
//! is a broker's traffic and disk use.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use activity_reports::{ActivityQuery, ActivityReport};
use types::{ErrorCode, NodeId, TimestampMs};
use vltava_client::{Admin, AdminError};
use wire::DescribeActivityRequest;

/// A broker that hangs delays a command by no more than this. `Admin::within` applies it to a client's calls.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

/// The client's own principal, as a broker derives it from a password, a token or a certificate. `None` if no broker
/// reports it, as with Apache Kafka.
pub async fn principal(admin: &Admin) -> Option<String> {
    let admin = admin.within(TIMEOUT);
    let include_fenced = false;
    let brokers =
        Vec::from_iter(admin.describe_cluster(include_fenced).await.ok()?.nodes.iter().map(|node| node.node.id));
    let mut request = DescribeActivityRequest::default();
    request.set_wants_principal(true);

    let responses = admin.describe_activity(&brokers, &request).await;
    let principal = responses.values().flatten().find_map(|response| response.principal());
    principal.map(str::to_owned)
}

/// The brokers' responses to one query.
#[derive(Debug, Default)]
pub struct Reports {
    /// The latest time of the brokers that responded, or 0.
    pub now_ms: TimestampMs,
    /// The report of each broker that has the section.
    pub of_brokers: BTreeMap<NodeId, ActivityReport>,
    /// The other active brokers, each with the reason.
    pub silent: BTreeMap<NodeId, NoReport>,
}

/// Why a broker has no report. It is displayed as a predicate: "runs Apache Kafka".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoReport {
    /// The broker's version of Vltava does not support the query.
    EarlierVersion,
    /// The broker runs Apache Kafka.
    ApacheKafka,
    /// The request failed with this message.
    NoResponse(String),
}

impl fmt::Display for NoReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NoReport::EarlierVersion => f.write_str("runs an earlier version of Vltava"),
            NoReport::ApacheKafka => f.write_str("runs Apache Kafka"),
            NoReport::NoResponse(error) => write!(f, "did not respond ({error})"),
        }
    }
}

impl Reports {
    /// One sentence for each reason why brokers have no report: "broker 2 runs Apache Kafka, so " and the consequence.
    pub fn notes(&self, consequence: &str) -> Vec<String> {
        let mut by_reason: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (id, reason) in &self.silent {
            by_reason.entry(reason.to_string()).or_default().push(id.to_string());
        }

        let mut notes = Vec::new();
        for (reason, ids) in by_reason {
            let subject = if ids.len() == 1 { "broker" } else { "each of the brokers" };
            notes.push(format!("{subject} {} {reason}, so {consequence}", ids.join(", ")));
        }
        notes
    }
}

/// Asks all active brokers. `has_section` recognizes the report of a broker whose version knows the query.
pub async fn ask_all(
    admin: &Admin,
    query: &ActivityQuery,
    has_section: fn(&ActivityReport) -> bool,
) -> Result<Reports, AdminError> {
    let include_fenced = false;
    let cluster = admin.describe_cluster(include_fenced).await?;
    let brokers: Vec<NodeId> = cluster.nodes.iter().map(|node| node.node.id).collect();
    Ok(ask(admin, &brokers, query, has_section).await)
}

/// Notes that `items` are hidden, if the caller lacks Describe on the cluster. The brokers omit them without an error.
/// The note goes to the client's `unknowns`, which collect what a command could not read and are shown with its result.
pub async fn note_if_restricted(admin: &Admin, items: &str) {
    // A broker counts tokens only for a caller with that permission. Unlike a rejected request, this logs no denial.
    // The query asks for the number of delegation tokens of an empty principal. Only the presence of a count matters.
    let query = ActivityQuery { tokens_of: Some(String::new()), ..ActivityQuery::default() };
    let Ok(nodes) = admin.nodes().await else { return };
    for node in nodes {
        // Failures are not recorded, because the main request has shown which brokers do not respond.
        let reports = ask(&admin.unrecorded(), &[node.id], &query, |_| true).await;
        let Some(report) = reports.of_brokers.get(&node.id) else { continue };
        if report.tokens.is_none() {
            admin.unknowns().note(format!("{items} are hidden without Describe on the cluster"));
        }
        // One report is enough to show the caller's permission.
        return;
    }
}

/// Sends the query to these brokers. One that fails, or whose report does not satisfy `has_section`, is listed in
/// `silent` with the reason.
pub(crate) async fn ask(
    admin: &Admin,
    brokers: &[NodeId],
    query: &ActivityQuery,
    has_section: fn(&ActivityReport) -> bool,
) -> Reports {
    let mut request = DescribeActivityRequest::default();
    // Despite its name, this field carries every kind of `ActivityQuery`, as JSON. The report comes back in the same
    // way.
    request.set_traffic_query(serde_json::to_vec(query).unwrap_or_default());
    let admin = admin.within(TIMEOUT.min(admin.timeout()));

    let mut reports = Reports::default();
    for (id, response) in admin.describe_activity(brokers, &request).await {
        let reason = match response {
            Ok(response) => {
                reports.now_ms = reports.now_ms.max(response.now_at_ms);
                let json = response.traffic_report();
                let report: Option<ActivityReport> = json.and_then(|json| serde_json::from_str(json).ok());
                // A broker omits the load without an error, so only a note can tell the user that it is missing.
                if query.load.is_some() && report.as_ref().is_some_and(|report| report.load.is_none()) {
                    let needs = "Describe on the cluster, and a version of Vltava that reports it";
                    admin.unknowns().note(format!("the brokers' load is unknown: it needs {needs}"));
                }
                if let Some(report) = report.filter(has_section) {
                    reports.of_brokers.insert(id, report);
                    continue;
                }
                NoReport::EarlierVersion
            }
            // DescribeActivity is Vltava's own API, so the call fails with UNSUPPORTED_VERSION for Apache Kafka.
            Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => NoReport::ApacheKafka,
            Err(error) => NoReport::NoResponse(error.to_string()),
        };
        reports.silent.insert(id, reason);
    }
    reports
}
