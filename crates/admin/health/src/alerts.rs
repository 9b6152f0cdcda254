//! What the brokers report about themselves. Apache Kafka reports nothing.
//!
//! Brokers of version 0.1.0 know no conditions. They send the problems of their logs as alerts, which this file converts.
//!
//! A *condition* is a problem that a node or a service raises about itself. A *finding* is a line of a health report.

use conditions::{Listing, Subject, Unlisted, table};
use types::NodeId;
use vltava_client::Admin;
use wire::log_alerts::Alert;
use wire::{DescribeActivityRequest, DescribeActivityResponse};

use crate::Style;
use crate::finding::Finding;

/// Queries these running brokers. A failure is a finding too.
pub(crate) async fn read(admin: &Admin, brokers: &[NodeId], style: Style) -> Vec<Finding> {
    let responses = admin.describe_activity(brokers, &request(DescribeActivityRequest::default())).await;
    let mut found = findings(responses.iter().filter_map(|(id, response)| Some((*id, response.as_ref().ok()?))));
    let failures = responses.iter().filter_map(|(id, response)| Some((*id, response.as_ref().err()?)));
    found.extend(failures.filter_map(|(id, error)| crate::unchecked::conditions_of(id, error, style)));
    found
}

/// Makes a request include the conditions, the alerts, and the [unfit nodes](crate::fitness::unfit). The broker examines
/// its logs before it responds.
pub fn request(request: DescribeActivityRequest) -> DescribeActivityRequest {
    // The default subject is a filter that matches every condition.
    let mut request = crate::conditions::request(crate::fitness::request(request), &Subject::default());
    // The alerts are a part of the status, so they need both flags.
    request.include_status = true;
    request.set_wants_log_alerts(true);
    request
}

/// The findings in the brokers' responses to a [`request`].
pub fn findings<'r>(responses: impl Iterator<Item = (NodeId, &'r DescribeActivityResponse)>) -> Vec<Finding> {
    // A response without a listing of conditions falls back to its alerts.
    let listings =
        responses.map(|(id, response)| crate::conditions::listing(response).unwrap_or_else(|| converted(id, response)));
    // `union` removes duplicates, because a service may have reported a condition to two brokers.
    crate::conditions::findings(crate::conditions::union(listings))
}

/// The conditions that correspond to the alerts of a broker of version 0.1.0.
fn converted(broker: NodeId, response: &DescribeActivityResponse) -> Listing {
    let alerts = response.status.log_alerts().unwrap_or_default();
    let mut listing = Listing::default();
    for alert in alerts.alerts.iter() {
        add(&mut listing, broker, alert);
    }
    listing
}

/// Adds a condition for each partition that the alert names, or a single one if the alert is not about partitions.
fn add(listing: &mut Listing, broker: NodeId, alert: &Alert) {
    // `alert.count` covers all affected partitions, of which the alert names only some: the broker limits their number,
    // and omits the topics that the caller may not describe. The listing has only a count of the rest.
    let unlisted_count = usize::try_from(alert.count).unwrap_or(0).saturating_sub(alert.partitions.len());
    if unlisted_count > 0 {
        listing.unlisted.push(Unlisted { name: alert.kind.to_string(), count: unlisted_count });
    }
    // The table has all kinds of conditions that this version knows. Other alerts are dropped.
    let Some(kind) = table::kind(&alert.kind) else { return };
    // Only the alert about a failing object store has a cause. For the others, the table's default text is used.
    let cause = alert.cause().unwrap_or(kind.usual_cause);
    let mut general = kind.because(cause);
    // `broker` has sent the alert. `alert.broker_id` is the node that the problem concerns, and is negative if there is
    // none.
    general.subject.node = Some(alert.broker_id).filter(|id| *id >= 0);
    let named = alert
        .partitions
        .iter()
        .map(|partition| general.clone().partition(&partition.topic, partition.partition_index).path(&partition.path));
    let all = named.chain((alert.count == 0).then(|| general.clone()));
    // An alert has no start time. `describe` makes the listing's entry, with `broker` as its reporter by name and by
    // id.
    let unknown_since_ms = 0;
    listing
        .conditions
        .extend(all.map(|condition| condition.describe(&format!("broker {broker}"), Some(broker), unknown_since_ms)));
}

#[cfg(test)]
mod tests {
    use wire::log_alerts::Partition;

    use super::*;

    #[test]
    fn alerts_of_an_earlier_broker_become_findings() {
        let partitions = vec![Partition { topic: "t".into(), path: "/d/t-0".into(), ..Partition::default() }];
        let corrupt = Alert { kind: "corrupt-log".into(), count: 3, partitions, ..Alert::default() };
        let mut store = Alert { kind: "store-failing".into(), ..Alert::default() };
        store.set_cause("access denied");
        let alerts = wire::LogAlerts { alerts: vec![corrupt, store], ..Default::default() };
        let mut response = DescribeActivityResponse::default();
        response.status.set_log_alerts(&alerts);
        let found = findings([(2, &response)].into_iter());
        let texts: Vec<_> = found.iter().map(|it| (it.check, it.problem.as_str(), &it.nodes[..])).collect();
        let expected = [
            ("corrupt-log", "broker 2 has corrupt logs", &[2][..]),
            ("store-failing", "broker 2 cannot use the object store", &[2][..]),
        ];
        assert_eq!(texts, expected);
        assert!(found[0].remedy.contains("`vltava log verify /d/t-0`") && found[0].remedy.contains("2 more"));
        assert_eq!((found[1].cause.as_str(), found[1].since_ms()), ("access denied", None));
    }
}
