//! Reads the conditions from the brokers, turns them into findings, and reports a service's conditions to a broker.
//!
//! A *condition* is a problem that a node or a service raises about itself. A *finding* is a line of a health report,
//! and comes from conditions or from a check that the client makes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use conditions::finding::findings;
use conditions::{
    Active, Conditions, Listing, MAX_REPORT_BYTES, Owner, REPORT_INTERVAL, Report, Subject, Unlisted, table,
};
pub use conditions::{DiskUse, Eviction};
use types::{ErrorCode, NodeId, SharedSort};
use vltava_client::{Admin, AdminError};
use wire::{DescribeActivityRequest, DescribeActivityResponse};

use crate::finding::Finding;

/// A broker that does not respond delays a description or a report for this long.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The conditions that cause the other conditions of the object store. They come first, because the remedies of the
/// others would only hide them.
const STORE_CAUSES: [&str; 4] = ["store-wrong-url", "store-foreign", "store-taken", "store-lost"];

/// Makes a request include the conditions whose subject has the fields of `filter`.
pub fn request(mut request: DescribeActivityRequest, filter: &Subject) -> DescribeActivityRequest {
    request.set_conditions_filter(serde_json::to_vec(filter).unwrap_or_default());
    request
}

/// The conditions in a response. `None` if the response has no valid listing, as from Apache Kafka.
pub fn listing(response: &DescribeActivityResponse) -> Option<Listing> {
    serde_json::from_str(response.conditions()?).ok()
}

/// The paths of the brokers' configuration files, from their listings. A node without such a file reports the flag
/// `--from-env` or nothing, and is left out.
pub fn files<'r>(responses: impl Iterator<Item = (NodeId, &'r DescribeActivityResponse)>) -> BTreeMap<NodeId, String> {
    let named = responses.filter_map(|(id, response)| Some((id, listing(response)?.file)));
    named.filter(|(_, file)| file.starts_with('/')).collect()
}

/// What the brokers can free in their log directories. Apache Kafka and earlier versions report nothing.
pub fn disks<'r>(
    responses: impl Iterator<Item = (NodeId, &'r DescribeActivityResponse)>,
) -> BTreeMap<NodeId, Vec<DiskUse>> {
    responses.filter_map(|(id, response)| Some((id, listing(response)?.disks))).collect()
}

/// The conditions of several brokers: errors first, then the oldest. A service may have reported to two of them, so
/// duplicates are removed. `unlisted` counts the conditions that the brokers have left out of their listings.
pub fn union(listings: impl IntoIterator<Item = Listing>) -> Listing {
    let mut conditions = Vec::new();
    let mut unlisted = BTreeMap::<String, usize>::new();
    for listing in listings {
        conditions.extend(listing.conditions);
        for entry in listing.unlisted {
            *unlisted.entry(entry.name).or_default() += entry.count;
        }
    }
    let mut seen = BTreeSet::new();
    conditions.retain(|active: &Active| {
        seen.insert((active.name.clone(), active.reporter.clone(), active.owner.clone(), active.subject.clone()))
    });
    conditions.shared_sort_by_key(|condition| (condition.severity, condition.since_ms));
    Listing {
        conditions,
        unlisted: unlisted.into_iter().map(|(name, count)| Unlisted { name, count }).collect(),
        ..Listing::default()
    }
}

/// Asks all brokers. Also returns those that did not respond, with the reason.
pub async fn read_all(admin: &Admin, filter: &Subject) -> Result<(Listing, Vec<(NodeId, AdminError)>), AdminError> {
    let brokers = brokers(admin).await?;
    let request = request(DescribeActivityRequest::default(), filter);
    let mut listings = Vec::new();
    let mut failures = Vec::new();
    for (id, response) in admin.within(TIMEOUT).describe_activity(&brokers, &request).await {
        match response {
            Ok(response) => listings.extend(listing(&response)),
            Err(error) => failures.push((id, error)),
        }
    }
    Ok((union(listings), failures))
}

/// The conditions of a subject, for its description. Brokers that do not respond are left out.
pub async fn read(admin: &Admin, filter: &Subject) -> Vec<Active> {
    read_all(&admin.within(TIMEOUT), filter).await.map(|(listing, _)| listing.conditions).unwrap_or_default()
}

async fn brokers(admin: &Admin) -> Result<Vec<NodeId>, AdminError> {
    let include_fenced = false;
    Ok(admin.describe_cluster(include_fenced).await?.nodes.iter().map(|node| node.node.id).collect())
}

/// Merges each finding from conditions into the client's finding with the same name (`check`) and nodes, so that a
/// problem is listed once. The client's finding takes over the conditions, which record when the problem started.
pub fn without_duplicates(findings: Vec<Finding>) -> Vec<Finding> {
    // A finding without conditions comes from a check of the client.
    let (mut checks, raised): (Vec<Finding>, Vec<Finding>) =
        findings.into_iter().partition(|finding| finding.conditions.is_empty());
    // Conditions are appended to `checks` below, and must not be merged with each other.
    let check_count = checks.len();
    let has_no_quorum = checks.iter().any(|check| check.check == table::cluster::NO_QUORUM.name);
    for finding in raised {
        match checks[..check_count]
            .iter_mut()
            .find(|check| check.check == finding.check && check.nodes == finding.nodes)
        {
            Some(check) => {
                // The remedy for a broker that cannot write to the object store names the broker's configuration file.
                // Only the broker knows that path, so its own remedy is the better one.
                if check.check == table::nodes::DENIED_STORE.name {
                    check.remedy = finding.remedy;
                } else if check.check == table::nodes::FULL_DISK.name {
                    // Only the broker knows what fills its disk, and whether its object store works.
                    check.cause = finding.cause;
                    check.remedy = finding.remedy;
                }
                check.conditions.extend(finding.conditions);
            }
            // The lost quorum explains why a broker's requests to the controller fail.
            None if has_no_quorum && finding.check == table::nodes::CONTROLLER_FAILING.name => {}
            None => checks.push(finding),
        }
    }
    // `shared_sort_by_key` is a stable sort like `sort_by_key`, so it only moves `STORE_CAUSES` to the front.
    checks.shared_sort_by_key(|check| !STORE_CAUSES.contains(&check.check));
    checks
}

/// Keeps a broker informed of a service's conditions. It never returns, and sends nothing while there is nothing to
/// report. The ACLs on `owner`, such as the service's group, decide who sees the conditions.
pub async fn keep_reported(admin: Admin, conditions: Conditions, owner: Owner) {
    let admin = admin.within(TIMEOUT);
    // This is the broker that has the last report, if that had conditions. It needs an empty report when they have
    // ended.
    let mut informed: Option<NodeId> = None;
    let mut has_warned = false;
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        // `list` also logs the conditions that have outlasted their grace period, and returns only such ones.
        let report =
            Report { owner: owner.clone(), reporter: conditions.reporter(), conditions: conditions.list().conditions };
        let is_empty = report.conditions.is_empty();
        if is_empty && informed.is_none() {
            continue;
        }
        match send(&admin, report, informed.take()).await {
            Ok(broker) => informed = (!is_empty).then_some(broker),
            // Neither needs a warning: Apache Kafka keeps no conditions, and the service logs an unreachable cluster.
            Err(error) if error.code().is_none_or(|code| code == ErrorCode::UnsupportedVersion) => {}
            Err(_) if has_warned => {}
            Err(error) => {
                has_warned = true;
                tracing::warn!(?owner, %error, "`vltava cluster health` cannot show the conditions of this service");
            }
        }
    }
}

/// Returns the broker that has the report. `last`, which has the previous one, is tried first, so that it keeps no
/// outdated report.
async fn send(admin: &Admin, report: Report, last: Option<NodeId>) -> Result<NodeId, AdminError> {
    let mut request = DescribeActivityRequest::default();
    request.set_conditions_report(encode(report));
    let mut error = AdminError::Unanswered("report_conditions");
    if let Some(id) = last
        && admin.describe_activity(&[id], &request).await.remove(&id).is_some_and(|response| response.is_ok())
    {
        return Ok(id);
    }
    for id in brokers(admin).await? {
        match admin.describe_activity(&[id], &request).await.remove(&id) {
            Some(Ok(_)) => return Ok(id),
            Some(Err(failure)) => error = failure,
            None => {}
        }
    }
    Err(error)
}

/// Keeps the first conditions, which are the errors, if all do not fit.
fn encode(mut report: Report) -> Vec<u8> {
    loop {
        let json = serde_json::to_vec(&report).unwrap_or_default();
        if json.len() <= MAX_REPORT_BYTES || report.conditions.is_empty() {
            return json;
        }
        report.conditions.truncate(report.conditions.len() / 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_precedes_its_symptoms_and_duplicates_are_merged() {
        let raised = |name| table::kind(name).unwrap().because("a cause").describe("broker 1", Some(1), 7);
        let conditions = ["controller-failing", "diskless-backlog", "hung-disk", "store-lost"].map(raised).into();
        let mut all = vec![Finding::error("no-quorum", ""), Finding::error("hung-disk", "").nodes([1])];
        all.extend(findings(Listing { conditions, ..Listing::default() }));
        let found: Vec<_> = without_duplicates(all).iter().map(|it| (it.check, it.since_ms())).collect();
        let expected =
            [("store-lost", Some(7)), ("no-quorum", None), ("hung-disk", Some(7)), ("diskless-backlog", Some(7))];
        assert_eq!(found, expected);
    }

    #[test]
    fn unknown_state_of_a_later_version_makes_nothing_evictable() {
        let read: DiskUse = serde_json::from_str(r#"{"eviction": "new", "stored_bytes": 7}"#).unwrap();
        assert_eq!((read.stored_bytes, read.evictable_bytes()), (7, 0));
    }
}
