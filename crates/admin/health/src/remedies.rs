//! The remedies whose commands depend on the state of the cluster. Each command is complete, and the cluster accepts it
//! in its present state.

use conditions::table::cluster::FREE_SPACE;
use types::{NodeId, TopicPartition};

use crate::snapshot::{DISKLESS, Partition, REMOTE_STORAGE, Snapshot};

/// Where the packages and the manual keep a node's configuration.
pub const NODE_FILE: &str = "/etc/vltava/server.properties";
/// A command names at most this many partitions.
const MAX_NAMED_PARTITIONS: usize = 20;

/// How a new machine takes the place of a lost node.
pub fn replacement(snapshot: &Snapshot, id: NodeId) -> String {
    // A controller of a dynamic quorum needs the flag even if it is no voter, and a broker ignores it.
    let is_dynamic = snapshot.voters.as_ref().is_some_and(|voters| voters.is_dynamic());
    let flag = if is_dynamic { " --no-initial-controllers" } else { "" };
    let command = format_command(snapshot, id, flag);
    format!(
        "give a new machine its configuration with node.id={id}, run `{command}` there as the node's user, and start it"
    )
}

/// With `=`, because a cluster id may start with a hyphen.
fn format_command(snapshot: &Snapshot, id: NodeId, flag: &str) -> String {
    format!("vltava format --cluster-id={} --config {}{flag}", snapshot.cluster_id, node_file(snapshot, id))
}

/// The configuration file of a node, quoted for a shell. A node that is down cannot say, so the others' files decide:
/// they are all equal, or they differ only in the node's id, as in a development cluster.
pub fn node_file(snapshot: &Snapshot, id: NodeId) -> String {
    let files = &snapshot.files;
    let numbered = files.iter().map(|(other, file)| with_number(file, *other, id));
    let inferred = || the_only(numbered).flatten().or_else(|| the_only(files.values().cloned()));
    files.get(&id).cloned().or_else(inferred).map_or_else(|| NODE_FILE.to_owned(), |file| config::shell_word(&file))
}

/// The value, if all are equal.
fn the_only<T: PartialEq>(mut values: impl Iterator<Item = T>) -> Option<T> {
    let first = values.next()?;
    values.all(|value| value == first).then_some(first)
}

/// The path with `new` in place of its last number, if that is `old`.
fn with_number(path: &str, old: NodeId, new: NodeId) -> Option<String> {
    let end = path.rfind(|letter: char| letter.is_ascii_digit())? + 1;
    let before = path[..end].trim_end_matches(|letter: char| letter.is_ascii_digit());
    (path[before.len()..end] == old.to_string()).then(|| format!("{before}{new}{}", &path[end..]))
}

/// The remedy for a broker that is down. It offers to unregister only one that certainly has no replica and no vote.
pub(crate) fn stopped_broker(snapshot: &Snapshot, id: NodeId) -> String {
    let replicas = || snapshot.partitions.iter().filter(|partition| partition.replicas.contains(&id));
    // A health check lacks the voters only if the quorum has no leader.
    let Some(voters) = &snapshot.voters else {
        // Its disk may have the only copy of committed metadata.
        return "start it; do not replace its machine or its disk while the quorum has no leader".to_owned();
    };
    // Hidden partitions belong to topics that the caller may not describe, and the broker may have replicas of them.
    if replicas().next().is_none() && snapshot.hidden_partitions == 0 && !voters.contains(id) {
        return format!("start it, or remove it with `vltava cluster unregister {id}`");
    }
    let reason = match replicas().any(|replica| replica.leader.is_none()) {
        true => ", because it may have the only copy of records in partitions without a leader",
        false => "",
    };
    let disk = "if only its disk is lost, follow docs/how-to/replace-a-disk.md";
    // The packages have a service that starts the node, so only another configuration file needs a command.
    let start = match node_file(snapshot, id) {
        file if file == NODE_FILE => "start it".to_owned(),
        file => format!("start it, as with `vltava serve {file}`"),
    };
    format!("{start}{reason}; if it is lost for good, {}; {disk}", replacement(snapshot, id))
}

/// The clauses that follow a remedy which stops this node.
pub(crate) fn before_stop(id: NodeId) -> String {
    format!(
        "stopping a node can take partitions offline; before the stop, check with `vltava cluster safe-to-stop {id}`"
    )
}

pub(crate) fn failed_disk(snapshot: &Snapshot, id: NodeId) -> String {
    let command = format_command(snapshot, id, " --ignore-formatted");
    format!(
        "stop the broker, repair the disk and start the broker, which then fetches its replicas again; a new disk first \
         needs `{command}` on that node, as the node's user; {}",
        before_stop(id)
    )
}

/// The remedy for a full log directory. It suggests a rebalance only if one of the broker's partitions has a running
/// broker to move to.
pub(crate) fn full_disk(snapshot: &Snapshot, id: NodeId, path: &str) -> String {
    // The first advice is how to free space. It is the general one if the snapshot lacks the disk's use.
    let remedy = snapshot.disk_use(id, path).map_or(FREE_SPACE, |disk| disk.remedy()).to_owned();
    let brokers = snapshot.alive().len();
    let can_move = snapshot
        .partitions
        .iter()
        .any(|partition| partition.replicas.contains(&id) && partition.replicas.len() < brokers);
    match can_move && can_rebalance(snapshot) {
        true => format!("{remedy}; `vltava cluster rebalance --dry-run` shows whether other brokers can take replicas"),
        false => remedy,
    }
}

pub(crate) fn rebalance(snapshot: &Snapshot) -> &'static str {
    match can_rebalance(snapshot) {
        true => "run `vltava cluster rebalance`",
        false => "rebalance the cluster when all brokers run",
    }
}

/// A rebalance needs a quorum with a leader, and every replica on a running broker.
fn can_rebalance(snapshot: &Snapshot) -> bool {
    let is_available = |partition: &Partition| partition.replicas.iter().all(|id| snapshot.is_alive(*id));
    snapshot.voters.is_some() && snapshot.partitions.iter().all(is_available)
}

/// An unclean election in these partitions and no others.
pub(crate) fn unclean_election(partitions: &[TopicPartition]) -> String {
    let named = partitions
        .iter()
        .take(MAX_NAMED_PARTITIONS)
        .map(|partition| format!("{}:{}", partition.topic, partition.partition));
    let command = format!("vltava partitions elect --unclean {}", positional(named.collect()));
    let scope = match partitions.len() > MAX_NAMED_PARTITIONS {
        true => format!(" of the first {MAX_NAMED_PARTITIONS} partitions"),
        false => String::new(),
    };
    format!("`{command}` elects the best running replica{scope}, and may lose records")
}

/// Whether an unclean election may find no replica, because no running broker lists the partition's log. It rebuilds
/// a tiered or diskless partition nevertheless.
pub(crate) fn lacks_log(snapshot: &Snapshot, partition: &Partition) -> bool {
    // Empty `directories` mean that they were not read, which proves nothing. `flatten` skips those with an error.
    let is_missing = |id: &NodeId| {
        let directories = &snapshot.brokers[id].directories;
        !directories.is_empty()
            && !directories.values().flatten().any(|directory| directory.replicas.contains_key(&partition.key))
    };
    let uses_store = [REMOTE_STORAGE, DISKLESS].iter().any(|key| snapshot.has_enabled(partition, key));
    !uses_store && partition.replicas.iter().filter(|id| snapshot.is_alive(**id)).all(is_missing)
}

/// The commands that give the selected leaderless partitions a leader with an empty log. The caller selects those whose
/// logs may all be lost. A reassignment adds a new, empty replica, which an unclean election can then choose.
/// So each partition needs a running broker that has no replica of it. `None` if no selected partition has one.
pub fn empty_start(snapshot: &Snapshot, is_selected: impl Fn(&Partition) -> bool) -> Option<String> {
    let mut running = snapshot.alive();
    // Brokers with a log directory in `cordoned.log.dirs`, and those that the controller's balancer is draining, should
    // get no new replicas. `flatten` skips the directories that were described with an error.
    running.retain(|id| !snapshot.brokers[id].directories.values().flatten().any(|directory| directory.is_cordoned));
    running.retain(|id| !snapshot.draining.contains(id));

    let selected = snapshot.partitions.iter().filter(|partition| partition.leader.is_none() && is_selected(partition));
    let commands = selected.filter_map(|partition| {
        // The new assignment keeps the replication factor, and starts with the brokers that have no replica yet.
        // `origin` is the replicas without those that a reassignment is adding.
        let (held, spare): (Vec<NodeId>, Vec<NodeId>) = running.iter().partition(|id| partition.replicas.contains(id));
        let replicas = spare.iter().chain(&held).take(partition.origin().len());
        let ids: Vec<String> = replicas.map(NodeId::to_string).collect();
        let name = format!("{}:{}", partition.key.topic, partition.key.partition);
        (!spare.is_empty()).then(|| (format!("{name}={}", ids.join(",")), name))
    });
    let (assignments, names): (Vec<String>, Vec<String>) = commands.take(MAX_NAMED_PARTITIONS).unzip();
    (!names.is_empty()).then(|| {
        format!(
            "`vltava partitions reassign {}` and then `vltava partitions elect --unclean {}` give up all records on \
             the lost disks",
            positional(assignments),
            positional(names)
        )
    })
}

/// A preferred election in all partitions, or `only` in these, because it would fail in others.
pub(crate) fn preferred_election(only: Option<&[TopicPartition]>) -> String {
    const WAIT: &str = "or wait for auto.leader.rebalance.enable";
    let Some(partitions) = only else { return format!("run `vltava partitions elect --all`, {WAIT}") };
    let named = partitions
        .iter()
        .take(MAX_NAMED_PARTITIONS)
        .map(|partition| format!("{}:{}", partition.topic, partition.partition));
    let scope = match partitions.len() > MAX_NAMED_PARTITIONS {
        true => format!(" for the first {MAX_NAMED_PARTITIONS}"),
        false => String::new(),
    };
    format!("run `vltava partitions elect {}`{scope}, {WAIT}", positional(named.collect()))
}

/// How partitions get one replica more than `min.insync.replicas`: the first that can now, and the first that cannot.
pub(crate) fn redundancy(snapshot: &Snapshot, partitions: &[&Partition]) -> String {
    let plans = || partitions.iter().map(|partition| (&partition.key.topic, redundant_assignment(snapshot, partition)));
    let possible = plans().find_map(|(_, plan)| plan.ok());
    let waiting = plans().find_map(|(topic, plan)| Some((topic, plan.err()?)));

    let mut clauses = Vec::new();
    if let Some(assignment) = possible {
        clauses.push(format!("add replicas to each, as with `vltava partitions reassign {assignment}`"));
    }
    if let Some((topic, needed)) = waiting {
        clauses.push(format!("for topic {topic}, add replicas when {needed} brokers run, including their own"));
    }
    format!("{}, or lower min.insync.replicas", clauses.join("; "))
}

/// The argument of the reassignment, or else the number of running brokers that it needs.
fn redundant_assignment(snapshot: &Snapshot, partition: &Partition) -> Result<String, usize> {
    let TopicPartition { topic, partition: number } = &partition.key;
    // It adds at least one replica to those that a running reassignment leaves, and ends with more than
    // `min.insync.replicas`.
    let kept = partition.target();
    let needed = snapshot.configured_min_isr(topic).max(kept.len()) + 1;
    let spare = snapshot.alive().into_iter().filter(|id| {
        let is_cordoned = snapshot.brokers[id].directories.values().flatten().any(|directory| directory.is_cordoned);
        !kept.contains(id) && !is_cordoned && !snapshot.draining.contains(id)
    });
    let replicas: Vec<NodeId> = kept.iter().copied().chain(spare).take(needed).collect();
    if replicas.len() < needed || !replicas.iter().all(|id| snapshot.is_alive(*id)) {
        return Err(needed);
    }
    let ids: Vec<String> = replicas.iter().map(NodeId::to_string).collect();
    Ok(positional(vec![format!("{topic}:{number}={}", ids.join(","))]))
}

/// Joins arguments for a command line. A topic's name needs no quotes, but one that starts with a hyphen needs `--`.
fn positional(arguments: Vec<String>) -> String {
    let separator = if arguments.iter().any(|argument| argument.starts_with('-')) { "-- " } else { "" };
    format!("{separator}{}", arguments.join(" "))
}

#[cfg(test)]
mod tests {
    use vltava_client::Reassignment;

    use super::*;
    use crate::snapshot::Liveness;
    use crate::voters::Voters;

    #[test]
    fn lost_node_is_formatted_with_the_clusters_id_and_only_while_there_is_a_quorum() {
        let mut snapshot = Snapshot::example(3, &[(&[1, 2, 3], &[1, 2], 2)]);
        snapshot.cluster_id = "-abc".to_owned();
        assert!(!stopped_broker(&snapshot, 3).contains('`'));

        let mut voters = Voters::example(&[true, true, false]);
        snapshot.voters = Some(voters.clone());
        let remedy = stopped_broker(&snapshot, 3);
        assert!(remedy.contains("`vltava format --cluster-id=-abc --config /etc/vltava/server.properties`"));
        assert!(remedy.contains("node.id=3") && !remedy.contains("drain"), "{remedy}");

        voters.members[0].directory_id = "AAAAAAAAAAEAAAAAAAAAAQ".parse().unwrap();
        snapshot.voters = Some(voters.clone());
        assert!(stopped_broker(&snapshot, 3).contains(" --no-initial-controllers`"));
        voters.members.pop();
        snapshot.voters = Some(voters);
        assert!(stopped_broker(&snapshot, 3).contains(" --no-initial-controllers`"), "it is no voter any more");
        assert!(stopped_broker(&snapshot, 4).contains("`vltava cluster unregister 4`"));
    }

    #[test]
    fn replicas_are_added_to_the_target_of_a_running_move() {
        let mut snapshot = Snapshot::example(2, &[(&[2, 1], &[1], 1)]);
        let moving = Reassignment { replicas: vec![2, 1], adding: vec![2], removing: vec![1] };
        snapshot.partitions[0].reassignment = Some(moving);
        assert_eq!(redundant_assignment(&snapshot, &snapshot.partitions[0]).as_deref(), Ok("t:0=2,1"));
    }

    #[test]
    fn file_of_a_stopped_node_follows_from_those_of_the_others() {
        for (files, expected) in [
            (
                &["/a b/node-1/server.properties", "/a b/node-2/server.properties"][..],
                "'/a b/node-3/server.properties'",
            ),
            (&["/opt/kafka1/server.properties", "/opt/kafka1/server.properties"], "/opt/kafka1/server.properties"),
            (&["/srv/server.properties"], "/srv/server.properties"),
            (&["/one/server.properties", "/other/server.properties"], NODE_FILE),
            (&[], NODE_FILE),
        ] {
            let files = (1..).zip(files.iter().map(|it| (*it).to_owned())).collect();
            assert_eq!(node_file(&Snapshot { files, ..Snapshot::default() }, 3), expected);
        }
    }

    #[test]
    fn replicas_are_added_only_on_running_brokers() {
        let mut snapshot = Snapshot::example(3, &[(&[2], &[2], 1)]);
        snapshot.topic_configs.insert("t".to_owned(), [("min.insync.replicas".to_owned(), "2".to_owned())].into());
        assert!(redundancy(&snapshot, &[&snapshot.partitions[0]]).contains("`vltava partitions reassign t:0=2,1,3`"));
        snapshot.brokers.get_mut(&3).unwrap().liveness = Liveness::Fenced;
        assert!(!redundancy(&snapshot, &[&snapshot.partitions[0]]).contains('`'));
    }

    #[test]
    fn unclean_election_names_its_partitions() {
        let remedy = unclean_election(&[TopicPartition::new("a", 1), TopicPartition::new("-b", 0)]);
        assert!(remedy.starts_with("`vltava partitions elect --unclean -- a:1 -b:0`"), "{remedy}");
    }

    #[test]
    fn replicas_are_not_added_on_a_draining_broker() {
        let mut snapshot = Snapshot::example(3, &[(&[2], &[2], 1)]);
        snapshot.draining = vec![1];
        assert_eq!(redundant_assignment(&snapshot, &snapshot.partitions[0]).as_deref(), Ok("t:0=2,3"));
    }
}
