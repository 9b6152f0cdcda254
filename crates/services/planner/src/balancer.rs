//! The client's side of the balancer in the active controller.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use health::finding::Finding;
use traffic::Query;
pub use traffic::balancer::Status;
use types::NodeId;
use vltava_client::{Admin, AdminError, ConfigChange, ConfigResource, Execution};

/// The key that turns it on.
pub const ENABLE: &str = "vltava.balancer.enable";
const DRAIN: &str = "vltava.balancer.drain";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TURN_OFF: &str = "vltava configs alter --broker-defaults --set vltava.balancer.enable=false";

/// Why [`drain`] has returned false.
pub const DRAIN_ENDED: &str = "the balancer was turned off, or the drain was cancelled";

/// `None` if no broker has a balancer, or if the caller lacks Describe on the cluster.
pub async fn status(admin: &Admin) -> Result<Option<Status>, AdminError> {
    Ok(read_status(admin).await?.0)
}

/// The status that decides who performs a drain. It fails if no broker responds, because a balancer that is taken for
/// off would fill the drained broker again.
pub async fn status_for_drain(admin: &Admin) -> Result<Status, AdminError> {
    let (status, silent) = read_status(admin).await?;
    match (status, unresponsive(&silent)) {
        (None, Some(cause)) => {
            Err(AdminError::Invalid(format!("cannot tell whether the balancer is on: {cause}; try again")))
        }
        (status, _) => Ok(status.unwrap_or_default()),
    }
}

/// The brokers that the balancer keeps empty. There are none if it is off, or if its status cannot be read.
pub async fn drained_brokers(admin: &Admin) -> Vec<NodeId> {
    match status(admin).await {
        Ok(Some(status)) if status.is_enabled => status.draining,
        _ => Vec::new(),
    }
}

/// A warning for a client that is about to cancel all reassignments, if some of them are the balancer's.
pub async fn warning_for_cancel(admin: &Admin) -> Option<String> {
    let status = status(admin).await.ok()??;
    // The moves of a drain that has ended are listed until the next round.
    let will_restart = status.moves.iter().any(|it| it.reason != "drain" || !status.draining.is_empty());
    will_restart.then(|| format!("the balancer will start its moves again; to stop it, run `{TURN_OFF}`"))
}

/// The first broker's error, unless one has responded that it has no balancer.
fn unresponsive(silent: &BTreeMap<NodeId, String>) -> Option<String> {
    let (id, reason) = silent.first_key_value()?;
    silent.values().all(|it| it.starts_with("did not respond")).then(|| format!("broker {id} {reason}"))
}

/// Also returns why the other brokers have no status.
async fn read_status(admin: &Admin) -> Result<(Option<Status>, BTreeMap<NodeId, String>), AdminError> {
    let query = Query { balancer: true, ..Query::default() };
    let reports = activity::ask_all(admin, &query, |it| it.balancer.is_some()).await?;
    // A broker that is cut off from the controller knows less than the others.
    let all = reports.of_brokers.into_values().filter_map(|it| it.balancer);
    Ok((all.max_by_key(|it| (it.is_enabled, it.is_known)), reports.silent))
}

/// Turns the balancer on or off.
pub async fn set_enabled(admin: &Admin, is_enabled: bool) -> Result<(), AdminError> {
    alter(admin, ConfigChange::set(ENABLE, is_enabled.to_string())).await
}

/// Starts or cancels the drain of these brokers.
pub async fn set_draining(admin: &Admin, ids: &[NodeId], is_draining: bool) -> Result<(), AdminError> {
    let list = ids.iter().map(NodeId::to_string).collect::<Vec<_>>().join(",");
    alter(admin, if is_draining { ConfigChange::append(DRAIN, list) } else { ConfigChange::subtract(DRAIN, list) })
        .await
}

/// Asks the balancer to drain these brokers, and returns true when they have no replicas. `progress` gets the number of
/// finished partitions and their total.
pub async fn drain(
    admin: &Admin,
    ids: &[NodeId],
    progress: &dyn Fn(usize, usize),
    warn: &dyn Fn(&str),
) -> Result<bool, AdminError> {
    set_draining(admin, ids, true).await?;
    let (mut most, mut was_listed) = (0, false);
    let mut shown: Vec<String> = Vec::new();
    loop {
        let topics = admin.describe_all_topics().await?;
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        let left = partitions.filter(|it| it.replicas.iter().any(|id| ids.contains(id))).count();
        most = left.max(most);
        progress(most - left, most);
        if left == 0 {
            return Ok(true);
        }

        if let Some(status) = status(admin).await? {
            // A broker's metadata can lack the key for a moment.
            let is_listed = ids.iter().all(|id| status.draining.contains(id));
            if !status.is_enabled || (was_listed && !is_listed) {
                return Ok(false);
            }
            was_listed |= is_listed;

            let waits: Vec<String> = waits_of(&status, &["drain"]).map(str::to_owned).collect();
            for text in waits.iter().filter(|it| !shown.contains(*it)) {
                warn(text);
            }
            shown = waits;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn alter(admin: &Admin, change: ConfigChange) -> Result<(), AdminError> {
    admin.alter_configs([(ConfigResource::brokers(), vec![change])], Execution::Apply).await.into_values().collect()
}

/// What holds up the moves with one of these reasons.
fn waits_of<'a>(status: &'a Status, reasons: &'a [&str]) -> impl Iterator<Item = &'a str> {
    let concerned = status.waits.iter().filter(|it| it.reason.as_deref().is_none_or(|it| reasons.contains(&it)));
    concerned.map(|it| it.text.as_str())
}

/// The reasons of the moves that would end a finding.
fn reasons_of(check: &str) -> &'static [&'static str] {
    match check {
        "broker-down" => &["lost", "drain"],
        "disk-low" => &["full-disk"],
        "shared-rack" => &["racks", "replica-count"],
        "uneven" => &["replica-count", "leader-count"],
        _ => &[],
    }
}

/// Adds to each finding that the balancer would end what it does about it, or why it cannot act.
pub async fn explain_findings(admin: &Admin, findings: &mut [Finding]) {
    if findings.iter().any(|it| it.check == "reassigning" || !reasons_of(it.check).is_empty())
        && let Ok(Some(status)) = status(admin).await
    {
        add_status(findings, &status);
    }
}

/// A cancellation does not stop the balancer, so its moves need another remedy.
fn attribute_moves(finding: &mut Finding, status: &Status) {
    let own: BTreeSet<(&str, i32)> = status.moves.iter().map(|it| (it.topic.as_str(), it.partition)).collect();
    let count = finding.partitions.iter().filter(|it| own.contains(&(&*it.topic, it.partition))).count();
    if count == 0 {
        return;
    }

    if count == finding.partitions.len() {
        finding.cause = "the balancer has started them".to_owned();
        finding.remedy = format!("wait; `vltava cluster balancer` shows its reasons, and `{TURN_OFF}` stops it");
    } else {
        finding.cause = format!("the balancer has started {count} of them, and another client the others");
        finding.remedy += &format!("; the balancer starts its own again, unless `{TURN_OFF}` stops it");
    }
}

fn add_status(findings: &mut [Finding], status: &Status) {
    findings.iter_mut().filter(|it| it.check == "reassigning").for_each(|it| attribute_moves(it, status));
    for finding in findings.iter_mut().filter(|it| status.is_enabled && !reasons_of(it.check).is_empty()) {
        let reasons = reasons_of(finding.check);
        if status.moves.iter().any(|it| reasons.contains(&it.reason.as_str())) {
            finding.cause += "; the balancer is moving replicas for that";
        } else if let Some(text) = waits_of(status, reasons).next() {
            finding.cause += &format!("; the balancer waits: {text}");
        }
    }
}

#[cfg(test)]
mod tests {
    use traffic::balancer::{Moving, Wait};

    use super::*;

    #[test]
    fn silence_of_all_brokers_does_not_mean_that_the_balancer_is_off() {
        let mut silent = BTreeMap::from([(1, "did not respond (timed out)".to_owned())]);
        assert_eq!(unresponsive(&silent).as_deref(), Some("broker 1 did not respond (timed out)"));
        silent.insert(2, "runs Apache Kafka".to_owned());
        assert_eq!(unresponsive(&silent), None);
    }

    #[test]
    fn moves_of_the_balancer_get_a_remedy_that_stops_it() {
        let moves = vec![Moving { topic: "t".to_owned(), partition: 0, ..Moving::default() }];
        let status = Status { is_enabled: true, moves, ..Status::default() };
        let commands = |numbers: &[i32]| {
            let partitions = numbers.iter().map(|it| types::TopicPartition::new("t", *it)).collect();
            let finding = Finding::warning("reassigning", "").remedy("`vltava cluster rebalance --cancel`");
            let mut findings = [Finding { partitions, ..finding }];
            add_status(&mut findings, &status);
            findings[0].commands().map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(commands(&[0]), ["vltava cluster balancer", TURN_OFF]);
        assert_eq!(commands(&[0, 1]), ["vltava cluster rebalance --cancel", TURN_OFF]);
        assert_eq!(commands(&[1]), ["vltava cluster rebalance --cancel"]);
    }

    #[test]
    fn findings_say_what_the_balancer_does_about_them() {
        let status = Status {
            is_enabled: true,
            moves: vec![Moving { reason: "full-disk".to_owned(), ..Moving::default() }],
            waits: vec![Wait { reason: Some("lost".to_owned()), text: "2 min".to_owned() }],
            ..Status::default()
        };
        let mut findings = ["broker-down", "disk-low", "uneven", "offline"].map(|it| Finding::error(it, "").cause("c"));
        add_status(&mut findings, &status);
        let expected = ["c; the balancer waits: 2 min", "c; the balancer is moving replicas for that", "c", "c"];
        assert_eq!(findings.map(|it| it.cause), expected);
    }
}
