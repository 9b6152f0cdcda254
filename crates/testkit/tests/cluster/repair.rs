//! The repair of a quorum that cannot elect a leader. The operator of these tests does only what its errors say.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use broker::repair::{Repair, RepairError, RepairOptions, RepairPlan};
use runtime::Random;
use testkit::{Client, ClusterBuilder, TestCluster, free_port, wait_until};
use types::{NodeId, Uuid};
use vltava_client::environment;
use wire::broker_registration_request::Feature;
use wire::{BrokerRegistrationRequest, InitProducerIdRequest, MetadataRequest};

use crate::cluster::support::*;

const CONTROLLERS: [NodeId; 3] = [101, 102, 103];
/// Long enough for every node to give up the old leader, and to try all controllers.
const SETTLING_TIME: Duration = Duration::from_secs(6);

/// Nodes without a leader retry less often, which saves most of these tests' CPU time.
fn quiet(builder: ClusterBuilder) -> ClusterBuilder {
    builder.set("controller.quorum.retry.backoff.ms", "300")
}

fn log_of(cluster: &TestCluster, id: NodeId) -> PathBuf {
    cluster.data(id).join("__cluster_metadata-0")
}

fn lose_disk(cluster: &mut TestCluster, id: NodeId) {
    let cluster_id = cluster.cluster_id().to_owned();
    cluster.replace_disk(id, &cluster_id);
}

/// Copies the metadata log of the stopped node `from` to the machine of `to`.
fn copy_log(cluster: &TestCluster, from: NodeId, to: NodeId) -> (NodeId, PathBuf) {
    let (source, target) = (log_of(cluster, from), Path::new("/copies").join(from.to_string()));
    cluster.disk(to).create_dir_all(&target).expect("the files can be copied");
    for file in cluster.disk(from).list(&source).expect("the files can be copied").iter().filter(|entry| !entry.is_dir)
    {
        let content = cluster.disk(from).read(&source.join(&file.name)).expect("the files can be copied");
        cluster.disk(to).write_durably(&target.join(&file.name), &content).expect("the files can be copied");
    }
    (from, target)
}

/// Gives all controllers of a dynamic quorum new ports, and corrects every node's file.
fn change_addresses(cluster: &mut TestCluster, brokers: &[NodeId]) {
    let addresses = CONTROLLERS.map(|_| format!("127.0.0.1:{}", free_port()));
    for (id, address) in CONTROLLERS.into_iter().zip(&addresses) {
        cluster.set(id, "listeners", &format!("CONTROLLER://{address}"));
    }
    for &id in CONTROLLERS.iter().chain(brokers) {
        cluster.set(id, "controller.quorum.bootstrap.servers", &addresses.join(","));
    }
}

fn without(ids: &[NodeId]) -> RepairOptions {
    RepairOptions { without: ids.iter().map(NodeId::to_string).collect(), ..RepairOptions::default() }
}

async fn repair(cluster: &TestCluster, id: NodeId, options: RepairOptions) -> Result<RepairPlan, RepairError> {
    tokio::time::sleep(SETTLING_TIME).await;
    let repair = Repair::open(cluster.disk(id), cluster.settings(id), environment::clock(), options)?;
    let plan = repair.plan(&repair.survey().await)?;
    repair.apply(&plan)?;
    Ok(plan)
}

async fn rejection(cluster: &TestCluster, id: NodeId, options: RepairOptions) -> String {
    repair(cluster, id, options).await.expect_err("the repair is rejected").to_string()
}

async fn finish_starts(cluster: &mut TestCluster, ids: &[NodeId]) {
    for &id in ids {
        cluster.finish_start(id).await.unwrap_or_else(|error| panic!("node {id} did not start: {error}"));
    }
}

/// Checks that these voters have caught up, that no topic is missing, and that the metadata can change.
async fn assert_works(cluster: &TestCluster, voters: &[NodeId], topics: &[String]) {
    let caught_up = async || {
        let quorum = admin(cluster).describe_quorum().await.ok()?;
        let has_log = quorum.voters.iter().all(|voter| voter.log_end_offset >= Some(quorum.high_watermark.max(1)));
        has_log.then(|| sorted(quorum.voters.iter().map(|voter| voter.id)))
    };
    wait_until("the voters have caught up", caught_up, |ids| ids.as_deref() == Some(voters)).await;
    for topic in topics {
        wait_for(cluster, topic, &format!("{topic} has a leader"), |state| state.leader >= 0).await;
    }
    create(cluster, "afterwards", &cluster.brokers()[..1], &[]).await;
}

#[tokio::test(start_paused = true)]
async fn dynamic_quorum_continues_after_the_loss_of_two_disks() {
    testkit::simulate();
    let mut cluster = quiet(combined(3)).dynamic().start().await;
    create(&cluster, "orders", &[1, 2, 3], &[]).await;
    write(&cluster, 1, "orders", &["a", "b"]).await;
    assert!(rejection(&cluster, 1, without(&[])).await.contains("stop this node first"));
    cluster.stop(1).await;
    assert!(rejection(&cluster, 1, without(&[2, 3])).await.contains("has a leader"));
    cluster.start(&[1]).await;
    wait_for_isr(&cluster, "orders", &[1, 2, 3]).await;

    for id in [2, 3, 1] {
        cluster.kill(id).await;
    }
    assert!(rejection(&cluster, 1, without(&[2])).await.contains("`--without 2,3`"));
    for id in [2, 3] {
        lose_disk(&mut cluster, id);
    }
    cluster.begin_start(1);
    cluster.begin_start(3);
    assert!(rejection(&cluster, 2, without(&[])).await.starts_with("controller 1 has the best"));
    cluster.kill(1).await;
    cluster.begin_start(2);

    let first = repair(&cluster, 1, without(&[])).await.unwrap();
    let second = repair(&cluster, 1, without(&[])).await.unwrap();
    assert!(second.epoch > first.epoch && second.voters == first.voters && second.removed.is_empty());
    cluster.begin_start(1);
    finish_starts(&mut cluster, &[1, 2, 3]).await;
    assert_works(&cluster, &[1, 2, 3], &[]).await;
    wait_for_stored(&cluster, 1, "orders", &["a", "b"]).await;
}

#[tokio::test(start_paused = true)]
async fn static_quorum_becomes_dynamic_only_if_a_voter_is_left_out() {
    testkit::simulate();
    for (lost, voters) in [(&[][..], &CONTROLLERS[..]), (&[103], &[101, 102])] {
        let mut cluster = quiet(separate(3, 1)).start().await;
        create(&cluster, "orders", &[1], &[]).await;
        tokio::time::sleep(SETTLING_TIME).await;
        for id in [1, 103, 102, 101] {
            cluster.kill(id).await;
        }
        lose_disk(&mut cluster, 102);
        lose_disk(&mut cluster, 103);
        // The broker opens no listener without a quorum, so only the empty controllers know of its log.
        let others = [&[1], &voters[1..]].concat();
        others.iter().for_each(|&id| cluster.begin_start(id));

        let plan = repair(&cluster, 101, without(lost)).await.unwrap();
        assert_eq!((plan.becomes_dynamic, &plan.removed[..]), (!lost.is_empty(), lost));
        cluster.start_without_propagation(&[101]).await;
        finish_starts(&mut cluster, &others).await;
        assert_works(&cluster, voters, &["orders".to_owned()]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn quorum_stays_static_for_a_broker_that_supports_no_other() {
    testkit::simulate();
    let mut cluster = quiet(separate(3, 1)).start().await;
    let request = wire::ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let supported = Client::connect(cluster.address(1)).await.ask(4, &request).await.supported_features;
    let features = supported.iter().filter(|it| it.name != "kraft.version").map(|it| Feature {
        name: it.name.clone(),
        min_supported_version: it.min_version,
        max_supported_version: it.max_version,
        ..Default::default()
    });
    let registration = BrokerRegistrationRequest {
        broker_id: 3,
        cluster_id: cluster.cluster_id().into(),
        incarnation_id: Uuid::from_bytes([3; 16]),
        features: features.collect(),
        log_dirs: vec![Uuid::from_bytes([4; 16])],
        ..Default::default()
    };
    let mut codes = Vec::new();
    for id in CONTROLLERS {
        codes.push(Client::connect(cluster.controller_address(id)).await.ask(4, &registration).await.error_code);
    }
    assert!(codes.contains(&0), "{codes:?}");
    tokio::time::sleep(SETTLING_TIME).await;
    for id in [1, 103, 102, 101] {
        cluster.kill(id).await;
    }

    let error = rejection(&cluster, 101, without(&[1, 3, 102, 103])).await;
    assert!(error.contains("which broker 3 does not support"), "{error}");
    for id in [102, 103] {
        lose_disk(&mut cluster, id);
        cluster.begin_start(id);
    }
    assert!(!repair(&cluster, 101, without(&[1, 3])).await.unwrap().becomes_dynamic);
}

#[tokio::test(start_paused = true)]
async fn stored_removal_is_undone_and_an_address_needs_the_right_node() {
    testkit::simulate();
    let mut cluster = quiet(separate(3, 1)).dynamic().start().await;
    create(&cluster, "orders", &[1], &[]).await;
    let quorum = admin(&cluster).describe_quorum().await.unwrap();
    let leader = quorum.leader;
    let directory = quorum.voters.iter().find(|voter| voter.id == leader).unwrap().directory_id;
    let others: Vec<NodeId> = CONTROLLERS.into_iter().filter(|&id| id != leader).collect();
    for &id in &others {
        cluster.kill(id).await;
    }
    let removal = admin(&cluster).within(Duration::from_millis(500)).remove_raft_voter(leader, directory).await;
    assert!(removal.is_err(), "the removal cannot commit");
    // The broker would repeat the request after the repair.
    cluster.kill(1).await;
    cluster.kill(leader).await;
    cluster.disk(others[0]).remove_dir_all(&log_of(&cluster, others[0])).unwrap();

    let advertise = |cluster: &mut TestCluster, id| {
        cluster.set(leader, "advertised.listeners", &format!("CONTROLLER://{}", cluster.controller_address(id)));
    };
    let others = [others[0], others[1], 1];
    others.iter().for_each(|&id| cluster.begin_start(id));
    advertise(&mut cluster, others[1]);
    let error = rejection(&cluster, leader, without(&[])).await;
    assert!(error.contains(&format!("but node {} responds there", others[1])), "{error}");
    advertise(&mut cluster, leader);
    repair(&cluster, leader, without(&[])).await.unwrap();
    cluster.start(&[leader]).await;
    finish_starts(&mut cluster, &others).await;
    assert_works(&cluster, &CONTROLLERS, &["orders".to_owned()]).await;
}

#[tokio::test(start_paused = true)]
async fn controllers_that_were_formatted_as_initial_voters_begin_no_empty_cluster() {
    testkit::simulate();
    let mut cluster = quiet(separate(3, 1)).dynamic().start().await;
    create(&cluster, "orders", &[1], &[]).await;
    cluster.stop(1).await;
    for id in CONTROLLERS {
        cluster.kill(id).await;
        cluster.replace_disk_as_initial_voter(id);
    }
    cluster.begin_start(102);
    cluster.begin_start(103);
    let options = RepairOptions { copies: vec![copy_log(&cluster, 1, 101)], ..RepairOptions::default() };

    for _ in [102, 103] {
        let error = repair(&cluster, 101, options.clone()).await.unwrap_err();
        let RepairError::FormattedAgain(id) = error else { panic!("{error}") };
        assert!(error.to_string().contains("`--no-initial-controllers`"), "{error}");
        cluster.kill(id).await;
        lose_disk(&mut cluster, id);
        cluster.begin_start(id);
    }
    repair(&cluster, 101, options).await.unwrap();
    cluster.begin_start(101);
    cluster.begin_start(1);
    finish_starts(&mut cluster, &[101, 102, 103, 1]).await;
    assert_works(&cluster, &CONTROLLERS, &["orders".to_owned()]).await;
}

/// Node 1 misses elections and a producer's id, and then the other two lose their disks.
#[tokio::test(start_paused = true)]
async fn repair_reuses_no_leader_epoch_and_no_producer_id() {
    testkit::simulate();
    let mut cluster = quiet(combined(3)).dynamic().start().await;
    create(&cluster, "orders", &[1, 2, 3], &[]).await;
    let epoch_and_new_producer = async |cluster: &TestCluster| {
        let mut client = Client::connect(cluster.address(2)).await;
        let request = InitProducerIdRequest { producer_id: -1, producer_epoch: -1, ..Default::default() };
        let request = InitProducerIdRequest { transactional_id: None, ..request };
        let mut response = client.ask(4, &request).await;
        while response.error_code != 0 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            response = client.ask(4, &request).await;
        }
        let metadata = client.ask(12, &MetadataRequest { topics: None, ..Default::default() }).await;
        (metadata.topics[0].partitions[0].leader_epoch, response.producer_id)
    };
    cluster.stop(1).await;
    for id in [2, 3, 2, 3] {
        cluster.restart(id).await;
    }
    let before = epoch_and_new_producer(&cluster).await;

    for id in [2, 3] {
        cluster.kill(id).await;
        lose_disk(&mut cluster, id);
        cluster.begin_start(id);
    }
    repair(&cluster, 1, without(&[])).await.unwrap();
    cluster.begin_start(1);
    finish_starts(&mut cluster, &[1, 2, 3]).await;
    let after = epoch_and_new_producer(&cluster).await;
    assert!(after.0 > before.0 && after.1 > before.1, "{before:?} and then {after:?}");
}

#[tokio::test(start_paused = true)]
async fn voters_without_a_log_keep_their_new_ids_when_they_restart_after_the_repair() {
    testkit::simulate();
    let mut cluster = quiet(combined(3)).dynamic().start().await;
    create(&cluster, "orders", &[1, 2, 3], &[]).await;
    for id in [3, 2, 1] {
        cluster.kill(id).await;
    }
    for id in [2, 3] {
        cluster.disk(id).remove_dir_all(&log_of(&cluster, id)).unwrap();
        cluster.begin_start(id);
    }
    repair(&cluster, 1, without(&[])).await.unwrap();

    for id in [2, 3] {
        cluster.kill(id).await;
        cluster.begin_start(id);
    }
    cluster.begin_start(1);
    finish_starts(&mut cluster, &[1, 2, 3]).await;
    assert_works(&cluster, &[1, 2, 3], &["orders".to_owned()]).await;
}

#[tokio::test(start_paused = true)]
async fn leader_of_a_wrongly_formatted_node_is_no_reason_to_skip_the_repair() {
    testkit::simulate();
    let mut cluster = quiet(separate(3, 1)).dynamic().start().await;
    for id in [1, 103, 102, 101] {
        cluster.kill(id).await;
    }
    cluster.replace_disk_as_standalone(102);
    cluster.begin_start(102);

    let error = repair(&cluster, 101, without(&[1, 103])).await.unwrap_err();
    assert!(matches!(error, RepairError::Unrelated(_)), "{error}");
}

/// Causes an outage that the seed chooses, and repairs it, beginning on any controller. Returns the plan, unless
/// the quorum has needed none.
async fn repair_outage(seed: u64) -> Option<RepairPlan> {
    let random = Random::seeded(seed);
    let below = |limit: usize| (random.next_u64() % limit as u64) as usize;
    let is_dynamic = below(3) > 0;
    let mut builder = quiet(if is_dynamic { separate(3, 2).dynamic() } else { separate(3, 2) });
    if below(2) == 0 {
        builder = builder
            .set("metadata.log.max.record.bytes.between.snapshots", "1024")
            .set("metadata.max.retention.bytes", "1024")
            .set("internal.metadata.log.segment.bytes", "1024");
    }
    let mut cluster = builder.start().await;

    // One controller and one broker stop early. The last topics may then be on broker 1 alone.
    let early = CONTROLLERS[below(3)];
    let mut topics = Vec::new();
    for stopped in [2, early, 0] {
        for _ in 0..=below(4) {
            topics.push(format!("topic-{}", topics.len()));
            create(&cluster, &topics[topics.len() - 1], &[1], &[]).await;
        }
        match (stopped, below(2)) {
            (0, _) => {}
            (id, 0) => cluster.stop(id).await,
            (id, _) => cluster.kill(id).await,
        }
    }
    for id in cluster.controllers() {
        cluster.kill(id).await;
    }

    let mut lost = Vec::new();
    let survivor = CONTROLLERS[below(3)];
    let has_new_addresses = is_dynamic && below(3) == 0;
    for id in CONTROLLERS.into_iter().filter(|&id| id != survivor) {
        match below(3) {
            0 if has_new_addresses => {}
            1 if !has_new_addresses => lost.push(id),
            _ => lose_disk(&mut cluster, id),
        }
    }
    let mut starting = BTreeSet::from([2]);
    if has_new_addresses || below(2) == 0 {
        cluster.kill(1).await;
        starting.insert(1);
    }
    if has_new_addresses {
        change_addresses(&mut cluster, &[1, 2]);
    }
    let voters: Vec<NodeId> = CONTROLLERS.into_iter().filter(|id| !lost.contains(id)).collect();
    let mut repaired = voters[below(voters.len())];
    starting.extend(voters.iter().filter(|&&id| id != repaired));
    starting.iter().for_each(|&id| cluster.begin_start(id));

    let mut copied = BTreeSet::new();
    let mut applied = None;
    for attempt in 0.. {
        assert!(attempt < 5, "seed {seed}: the errors lead in a circle");
        let copies = copied.iter().map(|&id| copy_log(&cluster, id, repaired)).collect();
        let to_copy = match repair(&cluster, repaired, RepairOptions { copies, ..without(&lost) }).await {
            Ok(plan) => {
                applied = Some(plan);
                break;
            }
            // A static quorum elects its survivor once all voters run.
            Err(RepairError::HasLeader(_)) if !is_dynamic && lost.is_empty() => break,
            Err(RepairError::BetterController(id)) => {
                cluster.kill(id).await;
                starting.remove(&id);
                cluster.begin_start(repaired);
                starting.insert(std::mem::replace(&mut repaired, id));
                continue;
            }
            Err(RepairError::BetterBroker(id)) => vec![id],
            Err(RepairError::Unasked(names)) => {
                names.iter().map(|name| name.parse().expect("a node id")).filter(|id| !lost.contains(id)).collect()
            }
            Err(error) => panic!("seed {seed}: {error}"),
        };
        for id in to_copy {
            cluster.kill(id).await;
            starting.remove(&id);
            copied.insert(id);
        }
    }

    for id in copied.into_iter().chain([repaired]) {
        cluster.begin_start(id);
        starting.insert(id);
    }
    finish_starts(&mut cluster, &Vec::from_iter(starting)).await;
    assert_works(&cluster, &voters, &topics).await;
    let conditions: BTreeMap<_, _> = [1, 2].map(|id| (id, cluster.server(id).conditions().list())).into();
    assert!(!format!("{conditions:?}").contains("unrelated-log"), "seed {seed}: {conditions:?}");
    applied
}

async fn repair_outages(seeds: std::ops::Range<u64>) -> Vec<RepairPlan> {
    testkit::simulate();
    let mut plans = Vec::new();
    for seed in seeds {
        println!("seed {seed}");
        plans.extend(repair_outage(seed).await);
    }
    plans
}

#[tokio::test(start_paused = true)]
async fn repair_keeps_every_topic_that_a_surviving_disk_has() {
    repair_outages(0..2).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes minutes"]
async fn repair_keeps_every_topic_under_many_seeds() {
    let plans = repair_outages(2..100).await;
    assert!(plans.iter().any(|plan| plan.source == 1), "no seed has continued a broker's log");
    assert!(plans.iter().any(|plan| plan.becomes_dynamic), "no seed has made a quorum dynamic");
}
