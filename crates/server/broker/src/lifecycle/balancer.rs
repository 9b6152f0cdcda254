//! A node's part in balancing. The balancer runs on the active controller. In each *round*, a periodic pass over the
//! cluster, it may move replicas between brokers. A broker reports its load to it, and balances its own log
//! directories. While the balancer is off, the tasks only wait for the metadata to change, and time the brokers'
//! outages.

use std::sync::Arc;
use std::time::Duration;

use activity_reports::balancer::Call;
use activity_reports::changes::{Change, REASON_KEY, action, kind, outcome};
use balancing::directories::{self, Directory};
use balancing::plan::{Move, Reason};
use broker_state::node::Node;
use config::key;
use controller::balancer::disk_of;
use controller_client::live_config::is_enabled;
use log_upkeep::moves;
use request_path::request::partition_key;
use tasks::TaskGroup;
use types::{ErrorCode, NodeId, TopicPartition};

/// The user of the balancer's entries in the history.
const USER: &str = "vltava-balancer";

pub(super) fn start(node: &Arc<Node>, group: &TaskGroup) {
    if node.settings.is_controller() {
        let node = node.clone();
        group.spawn(async move {
            // The balancer needs the problems of all nodes, such as a hung disk, so that it moves no replica to an
            // unfit broker.
            let unfit = || node.fitness.describe().reports();
            node.balancer.clone().run(&unfit, &|moved, cancelled| record(&node, moved, cancelled)).await;
        });
    }
    if node.broker.is_some() {
        group.spawn(report(node.clone(), group.clone()));
    }
}

/// Logs that a move has started, or why it was cancelled, and adds that to the history of administrative changes.
fn record(node: &Node, moved: &Move, cancelled: Option<&'static str>) {
    let partition = &moved.key;
    let reason = moved.reason.name();
    match cancelled {
        None => {
            tracing::info!(%partition, from = ?moved.from, to = ?moved.to, reason, "the balancer moves a partition")
        }
        Some(reason) => tracing::info!(%partition, to = ?moved.to, reason, "the balancer has cancelled a move"),
    }

    let list = |ids: &[i32]| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
    // A cancellation takes the partition back to its former replicas.
    let (before, after) = if cancelled.is_some() { (&moved.to, &moved.from) } else { (&moved.from, &moved.to) };
    add_to_history(
        node,
        history_entry(action::REASSIGN, partition, [list(before), list(after)], cancelled.unwrap_or(reason)),
    );
}

/// The entry has the action and the key of a client's request for the same move.
fn history_entry(action: &str, partition: &TopicPartition, [before, after]: [String; 2], reason: &str) -> Change {
    let key = partition_key(partition.partition);
    Change {
        user: USER.to_owned(),
        outcome: outcome::DONE.to_owned(),
        before: [(key.clone(), before)].into(),
        after: [(key, after), (REASON_KEY.to_owned(), reason.to_owned())].into(),
        ..Change::new(action, kind::TOPIC, &partition.topic)
    }
}

/// Brokers usually have the same paths, so the entry names the broker.
fn relocation_entry(broker: NodeId, partition: &TopicPartition, paths: [String; 2]) -> Change {
    let mut change = history_entry("move-replicas", partition, paths, Reason::Disk.name());
    change.after.insert("broker".to_owned(), broker.to_string());
    change
}

fn add_to_history(node: &Node, change: Change) {
    if node.is_on(key!("vltava.history.enable")) {
        let now_ms = node.clock.now_ms();
        let is_administrator = true;
        // The balancer gets an administrator's larger budget in the history.
        node.activity.changes.add(Change { at_ms: now_ms, ..change }, is_administrator, now_ms);
    }
}

/// Reports this broker's load to the active controller: each minute, at once to a new controller, and in each round
/// while this broker copies a replica. A heartbeat does not carry the report, because it can be megabytes.
async fn report(node: Arc<Node>, group: TaskGroup) {
    // A *relief* moves a replica out of a nearly full log directory. The first one waits, because a broker that has
    // just started does not know yet which local segments it can delete because the object store has them.
    let first_delay = node.balancer.settings(&node.cluster.image()).full_disk_delay();
    let mut next_relief = node.clock.monotonic() + first_delay;
    // The controller's configuration file decides whether the balancer is on, and how soon a report is out of date. So
    // both values come from its last response. Reliefs run only while `is_accepted` says that the balancer is on.
    let mut is_accepted = false;
    let mut requested_interval = None;

    loop {
        // `may_be_enabled` also holds if only a controller's configuration file turns the balancer on.
        if !node.balancer.may_be_enabled(&node.cluster.image()) {
            // With the balancer off, its moves between this broker's log directories end too.
            node.broker().moves.cancel_for_balancer();
        }

        node.cluster.wait_for(|image| node.balancer.may_be_enabled(image)).await;
        let settings = node.balancer.settings(&node.cluster.image());
        let controller = node.kraft.active().get();
        // A foreign controller is a voter without the balancer, which would reject the report. A voter's removal does
        // not change the image, so this polls.
        let has_foreign_controller = node.balancer.foreign_controller(&node.cluster.image()).is_some();
        if has_foreign_controller {
            tasks::sleep(settings.round_interval()).await;
            continue;
        }

        let worker = node.clone();
        let now = node.clock.monotonic();
        let is_relief_due = is_accepted && now >= next_relief;
        let measured = group.blocking(move || {
            if is_relief_due {
                relieve_directories(&worker);
            }
            // The closure selects the replicas that the report lists, here all.
            worker.load(&mut |_, _| true)
        });

        // This concerns only the present round, whereas `is_accepted` outlasts a call that fails.
        let mut is_reported = false;
        if let Ok(load) = measured.await {
            // Until the files of a move are deleted, their directory looks as full as before. So the next relief waits
            // for the deletion delay, and additionally for as long as a report stays valid.
            if node.broker().moves.count() > 0 {
                next_relief = now + settings.report_lifetime() + node.delete_delay();
            }
            let call = Call { broker: node.id, load: Some(load) };
            if let Ok(status) = node.call_balancer(call).await {
                node.balancer.note_response(&status);
                is_reported = status.is_enabled;
                is_accepted = status.is_enabled;
                requested_interval = status.report_interval_ms.map(Duration::from_millis);
            }
        }

        // A report that was not taken is repeated soon, because the controller may see the key that enables the
        // balancer a moment later than this broker. The controller also drops the report of a fenced broker, so a
        // change of that state ends the pause.
        let interval = requested_interval.unwrap_or(settings.report_interval());
        let short_pause = settings.round_interval().min(interval);
        let pause = if is_reported { interval } else { short_pause };
        let was_active = node.cluster.image().is_active(node.id);
        tokio::select! {
            biased;
            () = sleep_unless_copying(&node, pause, short_pause) => {}
            () = node.cluster.wait_for(|image| node.balancer.settings(image) != settings || image.is_active(node.id) != was_active) => {}
            _ = node.kraft.active().wait_for(|active| *active != controller) => {}
        }
    }
}

/// Sleeps for `time`, but returns after any `step` if this broker is copying a replica for the balancer, because the
/// reports show the progress of moves.
async fn sleep_unless_copying(node: &Node, time: Duration, step: Duration) {
    let mut left = time;
    while !left.is_zero() {
        let slept = step.min(left);
        tasks::sleep(slept).await;
        left -= slept;
        if node.all_partitions().iter().any(|partition| partition.is_balanced_to(node.id)) {
            return;
        }
    }
}

/// Moves one replica out of a full log directory.
fn relieve_directories(node: &Node) {
    let broker = node.broker();
    // A relief needs a second directory, and only one move runs at a time. Copying between directories does not run in
    // a simulation.
    if node.directories.iter().count() < 2 || broker.moves.count() > 0 || tasks::is_simulated() {
        return;
    }

    let image = node.cluster.image();
    let disks = node.disks();
    // The replicas that may move, by directory. One that is pinned, or whose last move has failed, stays.
    let mut replicas = vec![Vec::new(); disks.len()];
    for partition in node.all_partitions() {
        let is_pinned = is_enabled(&image, &partition.topic_name().into(), "vltava.balancer.pinned");
        if !is_pinned && !broker.moves.has_left_behind(partition.log().partition()) {
            replicas[partition.directory()].push(partition);
        }
    }

    let described = disks.iter().zip(&replicas).map(|(disk, replicas)| match disk {
        // An offline directory counts as cordoned, so that it takes no replica.
        None => Directory { is_cordoned: true, ..Directory::default() },
        Some(known) => Directory {
            disk: disk_of(known),
            is_cordoned: known.is_cordoned,
            sizes: replicas.iter().map(|replica| replica.size_on_disk()).collect(),
        },
    });
    // `relieve` chooses a replica and its target directory, as indexes. It finds none unless a directory is nearly
    // full.
    let Some(relocation) = directories::relieve(&described.collect::<Vec<_>>()) else { return };
    let partition = &replicas[relocation.from][relocation.replica];
    let code = moves::begin_for_balancer(&broker.moves, partition, relocation.to);
    if code != ErrorCode::None {
        tracing::warn!(%partition, %code, "the balancer cannot move a replica out of a nearly full log directory");
        return;
    }

    tracing::info!(%partition, "the balancer moves a replica out of a log directory that is nearly full");
    let path = |index: usize| {
        node.directories.at(index).map(|directory| directory.path().display().to_string()).unwrap_or_default()
    };
    let paths = [path(relocation.from), path(relocation.to)];
    add_to_history(node, relocation_entry(node.id, partition.log().partition(), paths));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn move_between_directories_names_its_broker_paths_and_reason() {
        let change = relocation_entry(2, &TopicPartition::new("t", 7), ["/a".to_owned(), "/b".to_owned()]);
        assert_eq!([&change.user, &change.action, &change.name], [USER, "move-replicas", "t"]);

        let expected =
            [("broker", None, Some("2")), ("partition 7", Some("/a"), Some("/b")), ("reason", None, Some("full-disk"))];
        assert_eq!(Vec::from_iter(change.differences()), expected);
    }
}
