//! Failed connectors, for the overview. Vltava's workers also raise conditions, the problems that the cluster's health
//! reports, but Apache Kafka's have only their status.

use conditions::table::services::CONNECTOR_FAILED;
use conditions::{Active, Listing};
use health::finding::Finding;

use crate::frame::Context;

pub(crate) struct Failure {
    link: String,
    /// The consumer group, if it is a sink.
    group: Option<String>,
    condition: Active,
}

/// The failed connectors of all Connect clusters, each with the condition that a Vltava worker would raise for it.
pub(crate) async fn failures(context: &Context) -> Vec<Failure> {
    // A Connect cluster that cannot be read only adds a sentence to the page's notice about missing information.
    let connectors = super::all_connectors(context, |error| context.missing(format!("The connectors: {error}"))).await;
    let failures = connectors.iter().filter(|connector| connector.has_failed()).map(|connector| {
        let cause = connector.first_error().unwrap_or("the worker reports no error".to_owned());
        let condition = CONNECTOR_FAILED.because(cause).connector(&connector.name).with("url", &connector.worker_url);
        let group = connector.is_sink().then(|| connector.group.clone());
        // `describe` fills the templates of the problem and the remedy, such as with `url`. The reporter is "Connect",
        // which has no node id, and 0 stands for the unknown start time.
        Failure { link: connector.link(), group, condition: condition.describe("Connect", None, 0) }
    });
    failures.collect()
}

impl Failure {
    /// The findings for the failed connectors that have no condition of the same severity in `raised`.
    pub(crate) fn not_among(failures: &[Failure], raised: &[Finding]) -> Vec<Finding> {
        let raised = raised
            .iter()
            .flat_map(|finding| &finding.conditions)
            .filter(|condition| condition.severity == CONNECTOR_FAILED.severity);
        let is_new =
            |new: &&Active| !raised.clone().any(|condition| condition.subject.connector == new.subject.connector);
        let conditions = failures.iter().map(|failure| &failure.condition).filter(is_new).cloned().collect();
        health::conditions::findings(Listing { conditions, ..Listing::default() })
    }

    /// Whether a failed sink consumes with this group.
    pub(crate) fn has_group(failures: &[Failure], group: &str) -> bool {
        failures.iter().any(|failure| failure.group.as_deref() == Some(group))
    }

    /// Points the link to a failed connector at its own Connect cluster.
    /// The pair is the label and the link of a finding's subject.
    pub(crate) fn relink(failures: &[Failure], (_, link): &mut (String, String)) {
        if let Some(failure) = failures.iter().find(|failure| failure.link.ends_with(&format!("/{link}"))) {
            link.clone_from(&failure.link);
        }
    }
}
