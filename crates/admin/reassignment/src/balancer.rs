//! The client's side of the balancer in the active controller.
//!
//! The balancer moves replicas by itself, in *rounds*. It keeps each *drained* broker empty, and *heals* the cluster by
//! replacing the replicas of lost brokers. A *wait* in its status says what holds up some of its moves. A *finding* is
//! a problem that a health check has found, and `check` is its name.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use activity::NoReport;
use activity_reports::ActivityQuery;
pub use activity_reports::balancer::Status;
use activity_reports::balancer::Wait;
use balancing::plan::Reason;
use health::finding::{Finding, Severity, named_are};
use types::{NodeId, TopicPartition};
use vltava_client::{Admin, AdminError, ConfigChange, ConfigResource, Execution};

/// The key that turns it on.
pub const ENABLE: &str = "vltava.balancer.enable";
/// The key that lists the brokers to drain.
const DRAIN: &str = "vltava.balancer.drain";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A drain fails when for this many polls only partitions without a leader were left. An election takes less.
const MAX_OFFLINE_POLLS: u32 = 15;
const MAX_NAMED_PARTITIONS: usize = 10;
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
        // The default status is that of a balancer that is off.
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
    let status = status(admin).await.ok()?.filter(|status| status.is_enabled)?;
    // The moves of a drain that has ended are listed until the next round.
    let will_restart =
        status.moves.iter().any(|running| running.reason != Reason::Drain.name() || !status.draining.is_empty());
    will_restart.then(|| format!("the balancer will start its moves again; to stop it, run `{TURN_OFF}`"))
}

/// The first broker's error, unless one has responded that it has no balancer.
/// `silent` has the reason of each broker without a status.
fn unresponsive(silent: &BTreeMap<NodeId, NoReport>) -> Option<String> {
    let (id, reason) = silent.first_key_value()?;
    silent.values().all(|cause| matches!(cause, NoReport::NoResponse(_))).then(|| format!("broker {id} {reason}"))
}

/// The status of the broker that knows most.
/// Also returns why the other brokers have no status.
async fn read_status(admin: &Admin) -> Result<(Option<Status>, BTreeMap<NodeId, NoReport>), AdminError> {
    let query = ActivityQuery { balancer: true, ..ActivityQuery::default() };
    // The closure recognizes the report of a broker whose version supports the query.
    let reports = activity::ask_all(admin, &query, |report| report.balancer.is_some()).await?;
    // A broker that is cut off from the controller knows less than the others.
    let all: Vec<Status> = reports.of_brokers.into_values().filter_map(|broker| broker.balancer).collect();
    // Each broker reports only the moves between its own log directories, so those of all brokers are combined.
    let directory_moves = all.iter().flat_map(|status| status.directory_moves.clone()).collect();
    // `is_known` is set if the status has the result of a round. `hidden_moves` counts the running moves of topics that
    // the caller may not describe.
    let best = all.into_iter().max_by_key(|status| (status.is_enabled, status.is_known, status.hidden_moves));
    Ok((best.map(|status| Status { directory_moves, ..status }), reports.silent))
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
/// finished partitions and their total. It fails if only partitions without a leader are left, because a new replica
/// copies from the leader. The brokers then remain listed for the drain.
/// It returns false if the balancer is turned off or the drain is cancelled. `warn` gets each new wait.
pub async fn drain(
    admin: &Admin,
    ids: &[NodeId],
    progress: &dyn Fn(usize, usize),
    warn: &dyn Fn(&str),
) -> Result<bool, AdminError> {
    set_draining(admin, ids, true).await?;

    let mut total = 0;
    let mut was_listed = false;
    let mut offline_polls = 0;
    let mut shown: Vec<String> = Vec::new();
    loop {
        let topics = admin.describe_all_topics().await?;
        let mut left = 0;
        let mut offline = Vec::new();
        for topic in &topics {
            for described in
                topic.partitions.iter().filter(|partition| partition.replicas.iter().any(|id| ids.contains(id)))
            {
                left += 1;
                if described.leader.is_none() {
                    offline.push(TopicPartition::new(topic.name.as_str(), described.partition));
                }
            }
        }

        // The total is the most partitions that were ever left, so the progress is never negative.
        total = left.max(total);
        progress(total - left, total);
        if left == 0 {
            return Ok(true);
        }

        offline_polls = if offline.len() == left { offline_polls + 1 } else { 0 };
        if offline_polls >= MAX_OFFLINE_POLLS {
            return Err(AdminError::Invalid(crate::placement::offline_text(&offline)));
        }

        if let Some(status) = status(admin).await? {
            // The status comes from a broker, whose metadata may not have the change of `DRAIN` yet. So only a drain
            // that was listed before can have been cancelled.
            let is_listed = ids.iter().all(|id| status.draining.contains(id));
            if !status.is_enabled || (was_listed && !is_listed) {
                return Ok(false);
            }
            was_listed |= is_listed;

            let waits: Vec<String> = waits_of_drain(&status, ids).map(describe_wait).collect();
            for text in waits.iter().filter(|wait| !shown.contains(*wait)) {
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

/// A status has the reasons by name, because a later version can have more of them.
fn is_one_of(name: &str, reasons: &[Reason]) -> bool {
    reasons.iter().any(|reason| reason.name() == name)
}

/// What holds up the moves with one of these reasons, off one of these brokers. Without `ids`, off any broker.
fn waits_of<'a>(status: &'a Status, reasons: &'a [Reason], ids: &'a [NodeId]) -> impl Iterator<Item = &'a Wait> {
    // A wait without a reason, or without brokers, can concern any move.
    let concerned =
        status.waits.iter().filter(move |wait| wait.reason.as_deref().is_none_or(|reason| is_one_of(reason, reasons)));
    concerned
        .filter(move |wait| ids.is_empty() || wait.brokers.is_empty() || wait.brokers.iter().any(|id| ids.contains(id)))
}

/// What holds up the drain of these brokers. If a drained broker stays down, its replicas move with the reason
/// `Lost`, so such a wait counts too. One that names no broker does not: it pauses all healing, but no drain.
fn waits_of_drain<'a>(status: &'a Status, ids: &'a [NodeId]) -> impl Iterator<Item = &'a Wait> {
    waits_of(status, &[Reason::Drain, Reason::Lost], ids)
        .filter(|wait| wait.reason.as_deref() != Some(Reason::Lost.name()) || !wait.brokers.is_empty())
}

/// How drained brokers get replicas again.
pub(crate) fn end_of_drain(ids: &[NodeId]) -> String {
    let list = ids.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ");
    let pronoun = if ids.len() == 1 { "it" } else { "them" };
    format!("to use {pronoun} again, run `vltava cluster drain {list} --cancel`")
}

/// The reasons of the moves that would end a finding.
fn reasons_of(check: &str) -> &'static [Reason] {
    match check {
        "broker-down" => &[Reason::Lost, Reason::Drain],
        "disk-failed" => &[Reason::Lost],
        "disk-low" => &[Reason::Disk],
        "shared-rack" => &[Reason::Racks, Reason::Replicas],
        "uneven" => &[Reason::Replicas, Reason::Leaders],
        _ => &[],
    }
}

/// Adds to each finding that the balancer would end what it does about it, or why it cannot act.
pub async fn explain_findings(admin: &Admin, findings: &mut Vec<Finding>) {
    if findings.iter().any(|finding| finding.check == "reassigning" || !reasons_of(finding.check).is_empty())
        && let Ok(Some(status)) = status(admin).await
    {
        forget_ended_moves(findings, &status);
        add_status(findings, &status);
    }
}

/// Removes the partitions whose moves have ended from the findings about reassignments.
/// The findings were read before the status, and short moves end in between. They must not pass for another client's.
fn forget_ended_moves(findings: &mut Vec<Finding>, status: &Status) {
    // Only if the status counts no reassignment of another client must each move that it does not list have ended.
    if status.other_reassignments != Some(0) {
        return;
    }
    let own = own_moves(status);
    findings.retain_mut(|finding| {
        if finding.check != "reassigning" {
            return true;
        }
        finding.partitions.retain(|partition| own.contains(&(&*partition.topic, partition.partition)));
        !finding.partitions.is_empty()
    });
}

/// The topic and the partition of each of the balancer's moves.
fn own_moves(status: &Status) -> BTreeSet<(&str, i32)> {
    status.moves.iter().map(|running| (running.topic.as_str(), running.partition)).collect()
}

/// The text of a wait, with the first of the partitions that it holds up.
pub fn describe_wait(wait: &Wait) -> String {
    if wait.partitions.is_empty() {
        return wait.text.clone();
    }
    let named = wait.partitions.iter().take(MAX_NAMED_PARTITIONS).map(String::as_str).collect::<Vec<_>>().join(", ");
    let others = if wait.partitions.len() > MAX_NAMED_PARTITIONS { " and others" } else { "" };
    format!("{} ({named}{others})", wait.text)
}

/// Names the balancer as the cause of a finding about reassignments, as far as it has started them.
/// A cancellation does not stop the balancer, so its moves need another remedy.
fn attribute_moves(finding: &mut Finding, status: &Status) {
    let own = own_moves(status);
    let count =
        finding.partitions.iter().filter(|partition| own.contains(&(&*partition.topic, partition.partition))).count();
    if count == 0 {
        return;
    }

    if !status.is_enabled {
        finding.cause = format!("the balancer has started {count} of them; it is off, but has not cancelled these");
        finding.remedy = "`vltava cluster balancer` shows why they remain".to_owned();
    } else if count == finding.partitions.len() {
        finding.cause = "the balancer has started them".to_owned();
        finding.remedy = format!("wait; `vltava cluster balancer` shows its reasons, and `{TURN_OFF}` stops it");
    } else {
        finding.cause = format!("the balancer has started {count} of them, and another client the others");
        finding.remedy += &format!("; the balancer starts its own again, unless `{TURN_OFF}` stops it");
    }
}

/// Adds what the balancer does to the causes and the remedies of the findings.
fn add_status(findings: &mut [Finding], status: &Status) {
    findings
        .iter_mut()
        .filter(|finding| finding.check == "reassigning")
        .for_each(|finding| attribute_moves(finding, status));
    if !status.is_enabled {
        return;
    }

    let down = findings.iter().filter(|finding| finding.check == "broker-down");
    let down: Vec<NodeId> = down.flat_map(|finding| finding.nodes.iter().copied()).collect();
    let offline = findings.iter().filter(|finding| finding.check == "offline");
    let offline: BTreeSet<TopicPartition> = offline.flat_map(|finding| finding.partitions.iter().cloned()).collect();
    for finding in findings.iter_mut().filter(|finding| !reasons_of(finding.check).is_empty()) {
        note_drains(finding, status, &down);
        note_progress(finding, status, &offline);
    }
}

/// Adds to a finding that a drain contributes to it, and how to end that drain.
/// A drained broker stays empty when it returns, and its rack stays unused.
fn note_drains(finding: &mut Finding, status: &Status, down: &[NodeId]) {
    let running: Vec<NodeId> = status.draining.iter().copied().filter(|id| !down.contains(id)).collect();
    if finding.check == "shared-rack" && !running.is_empty() {
        finding.cause += &format!("; {} drained", named_are("broker", &running));
        finding.remedy = format!("{}; then {}", end_of_drain(&running), finding.remedy);
    } else if is_down_and_empty(finding) && finding.nodes.iter().any(|id| status.draining.contains(id)) {
        finding.remedy += &format!("; it is drained, so {}", end_of_drain(&finding.nodes));
    }
}

/// Whether the finding is about a stopped broker without replicas. With replicas, its severity would be `Error`.
fn is_down_and_empty(finding: &Finding) -> bool {
    finding.check == "broker-down" && finding.severity == Severity::Warning
}

/// Adds the moves and the waits that concern the finding's brokers. The move of an offline partition copies nothing.
fn note_progress(finding: &mut Finding, status: &Status, offline: &BTreeSet<TopicPartition>) {
    if is_down_and_empty(finding) {
        return;
    }
    let reasons = reasons_of(finding.check);
    let ids = finding.nodes.clone();
    let moves = status.moves.iter().filter(|running| is_one_of(&running.reason, reasons));
    let mut moves =
        moves.filter(|running| !offline.contains(&TopicPartition::new(running.topic.as_str(), running.partition)));
    // A move concerns the finding if it takes a replica from one of its brokers, or if the finding names no broker.
    let is_moving = moves
        .any(|running| ids.is_empty() || ids.iter().any(|id| running.from.contains(id) && !running.to.contains(id)))
        || (finding.check == "disk-low" && status.directory_moves.iter().any(|running| ids.contains(&running.broker)));
    if is_moving {
        finding.cause += "; the balancer is moving replicas for that";
    }

    // A wait that names no broker is shown only if nothing more specific is known.
    let (general, own): (Vec<&Wait>, Vec<&Wait>) =
        waits_of(status, reasons, &ids).partition(|wait| wait.brokers.is_empty());
    let fallback = general.first().filter(|_| own.is_empty() && !is_moving);
    for wait in own.iter().chain(fallback) {
        finding.cause += &format!("; the balancer waits: {}", wait.text);
    }
}

#[cfg(test)]
mod tests {
    use activity_reports::balancer::Moving;

    use super::*;

    #[test]
    fn silence_of_all_brokers_does_not_mean_that_the_balancer_is_off() {
        let mut silent = BTreeMap::from([(1, NoReport::NoResponse("timed out".to_owned()))]);
        assert_eq!(unresponsive(&silent).as_deref(), Some("broker 1 did not respond (timed out)"));
        silent.insert(2, NoReport::ApacheKafka);
        assert_eq!(unresponsive(&silent), None);
    }

    #[test]
    fn moves_of_the_balancer_get_a_remedy_that_stops_it() {
        let moves = vec![Moving { topic: "t".to_owned(), partition: 0, ..Moving::default() }];
        let status = Status { is_enabled: true, moves, ..Status::default() };
        let commands = |numbers: &[i32]| {
            let partitions = numbers.iter().map(|it| TopicPartition::new("t", *it)).collect();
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
    fn moves_that_have_ended_are_left_out_unless_another_client_has_some() {
        let causes = |running: &[i32], other_reassignments| {
            let moving = |number: &i32| Moving { topic: "t".to_owned(), partition: *number, ..Moving::default() };
            let moves = running.iter().map(moving).collect();
            let status = Status { is_enabled: true, moves, other_reassignments, ..Status::default() };
            let partitions = vec![TopicPartition::new("t", 0), TopicPartition::new("t", 1)];
            let mut findings = vec![Finding { partitions, ..Finding::warning("reassigning", "") }];
            forget_ended_moves(&mut findings, &status);
            add_status(&mut findings, &status);
            Vec::from_iter(findings.into_iter().map(|finding| finding.cause))
        };
        assert_eq!(causes(&[0], Some(0)), ["the balancer has started them"]);
        assert!(causes(&[], Some(0)).is_empty());
        assert_eq!(causes(&[0], Some(1)), ["the balancer has started 1 of them, and another client the others"]);
    }

    fn lost(brokers: &[NodeId], text: &str) -> Wait {
        Wait { reason: Some("lost".to_owned()), brokers: brokers.to_vec(), text: text.to_owned(), ..Wait::default() }
    }

    #[test]
    fn each_broker_gets_its_own_moves_and_waits() {
        let moves = vec![Moving { from: vec![1, 5], to: vec![2, 5], reason: "lost".to_owned(), ..Moving::default() }];
        let waits = vec![lost(&[3], "no leader"), lost(&[6], "fewer racks")];
        let mut findings = [1, 5, 6].map(|id| Finding::error("broker-down", "").cause("c").nodes([id]));
        add_status(&mut findings, &Status { is_enabled: true, moves, waits, ..Status::default() });
        let expected = ["c; the balancer is moving replicas for that", "c", "c; the balancer waits: fewer racks"];
        assert_eq!(findings.map(|it| it.cause), expected);
    }

    #[test]
    fn drain_of_a_lost_broker_shows_what_holds_up_its_replicas() {
        let waits = vec![lost(&[], "over a third"), lost(&[3], "no leader"), lost(&[4], "fewer racks")];
        let status = Status { waits, ..Status::default() };
        assert_eq!(Vec::from_iter(waits_of_drain(&status, &[4]).map(|it| it.text.as_str())), ["fewer racks"]);
    }

    #[test]
    fn unused_rack_names_the_drained_brokers_that_run() {
        let racks = Finding::warning("shared-rack", "").remedy("run `vltava cluster rebalance`");
        let mut findings = [racks, Finding::warning("broker-down", "").nodes([7])];
        add_status(&mut findings, &Status { is_enabled: true, draining: vec![1, 4, 7], ..Status::default() });
        let commands: Vec<&str> = findings.iter().flat_map(Finding::commands).collect();
        assert_eq!(
            commands,
            ["vltava cluster drain 1 4 --cancel", "vltava cluster rebalance", "vltava cluster drain 7 --cancel"]
        );
    }

    #[test]
    fn findings_say_what_the_balancer_does_about_them() {
        let status = Status {
            is_enabled: true,
            moves: vec![Moving { reason: "full-disk".to_owned(), ..Moving::default() }],
            waits: vec![lost(&[], "2 min")],
            ..Status::default()
        };
        let mut findings = ["broker-down", "disk-low", "uneven", "offline"].map(|it| Finding::error(it, "").cause("c"));
        add_status(&mut findings, &status);
        let expected = ["c; the balancer waits: 2 min", "c; the balancer is moving replicas for that", "c", "c"];
        assert_eq!(findings.map(|it| it.cause), expected);
    }
}
