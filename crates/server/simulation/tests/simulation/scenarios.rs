//! Directed runs on a simulated cluster, for situations that random scripts seldom reach. The invariants are checked
//! throughout.

mod ack_lease;
mod best_log;
mod checkpoints;
mod detection;
mod fetch_pause;
mod fetch_state;
mod fetchers;
mod fitness;
mod journal;
mod log_start;
mod rejected_batches;
mod removed_segments;
mod share_consumers;
mod share_elections;
mod share_state;
mod truncation;
mod uncleanable;
mod visibility;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use batch::BatchBuilder;
use bytes::Bytes;
use metadata::image::PartitionRegistration;
use replica_manager::partition::{Partition, Precedence, ProduceFrom};
use runtime::{Fault, Random};
use types::{ErrorCode, NodeId};
use wire::{
    CreateAclsRequest, ElectLeadersRequest, FetchRequest, OffsetForLeaderEpochRequest, SaslAuthenticateRequest,
    SaslHandshakeRequest, create_acls_request, fetch_request, offset_for_leader_epoch_request,
};

use super::clients::reader::{self, What};
use super::clients::{admin, code, produce};
use super::connection::Connection;
use super::history::NamedPartition;
use super::script::Cut;
use super::shape::{LOG_DIR, Shape};
use super::unfit::Blocked;
use super::world::World;

pub(super) const TOPIC: &str = "t";
/// The brokers. `A` leads the partition at first.
pub(super) const A: NodeId = 2;
pub(super) const B: NodeId = 3;
pub(super) const C: NodeId = 4;
/// Longer than any scenario.
pub(super) const FOREVER_MS: u64 = 3_600_000;
/// Longer than any timeout of the cluster.
pub(super) const WAIT_MS: u64 = 60_000;

fn place() -> NamedPartition {
    (TOPIC.to_owned(), 0)
}

pub(super) fn batch(value: &str) -> Bytes {
    let mut builder = BatchBuilder::new(0);
    builder.append(1_780_000_000_000, None, Some(value.as_bytes()), &[]);
    builder.build().unwrap()
}

/// One controller and three brokers.
pub(super) fn shape(min_in_sync: usize) -> Shape {
    Shape { brokers: vec![A, B, C], min_in_sync, breaks: 0, ..Shape::single(1) }
}

/// A running cluster with one partition on these replicas.
pub(super) fn cluster(shape: &Shape, replicas: &[NodeId], configs: &'static [(&str, &str)]) -> World {
    let mut world = World::new(shape);
    world.outages.is_directed = true;
    world.settle();
    let mut client = world.client("admin");
    world.complete(async move { admin::create(&mut client, TOPIC, 1, configs).await });
    world.reassign(replicas);
    let mut client = world.client("admin");
    world.complete(async move { admin::elect_preferred_leaders(&mut client).await });
    world.settle();
    assert_eq!(world.registration().leader, replicas[0]);
    world
}

impl World {
    /// The partition as the controller has published it.
    pub(super) fn registration(&self) -> Arc<PartitionRegistration> {
        self.machine(1).node().unwrap().cluster.image().partition(TOPIC, 0).unwrap().clone()
    }

    pub(super) fn replica(&self, broker: NodeId) -> Option<Arc<Partition>> {
        self.machine(broker).node()?.broker().partitions.topic(TOPIC)?.partition(0)
    }

    pub(super) fn reassign(&mut self, replicas: &[NodeId]) {
        let (mut client, target) = (self.client("admin"), replicas.to_vec());
        assert!(self.complete(async move { admin::reassign(&mut client, &place(), target).await }));
        self.wait_for("P11: the reassignment does not end", WAIT_MS, |world| world.registration().replicas == replicas);
        self.settle();
    }

    /// Sends one record to a broker with `acks=all`. The result is the error code, if a response arrives.
    pub(super) fn send(&self, broker: NodeId, value: &str) -> impl Future<Output = Option<ErrorCode>> + use<> {
        let (network, mut request) = (self.network.clone(), produce(&place(), batch(value), None));
        request.timeout_ms = WAIT_MS as i32;
        async move {
            let mut connection = Connection::open(&network, broker, "producer", Random::seeded(0))?;
            let response = connection.ask(11, &request).await.ok()?;
            Some(code(response.responses[0].partition_responses[0].error_code))
        }
    }

    pub(super) fn write(&mut self, broker: NodeId, value: &str) {
        assert_eq!(self.complete(self.send(broker, value)), Some(ErrorCode::None));
    }

    pub(super) fn values(&mut self) -> Vec<String> {
        let mut client = self.client("reader");
        let found = self.complete(async move { reader::read_all(&mut client, &place(), false).await });
        found.into_iter().filter_map(|it| if let What::Record { value, .. } = it.what { value } else { None }).collect()
    }

    pub(super) fn stop(&mut self, broker: NodeId) {
        self.machine(broker).terminate();
        self.wait_for("R15: a broker does not stop", WAIT_MS, |world| world.machine(broker).node().is_none());
    }

    pub(super) fn restart(&mut self, broker: NodeId) {
        self.plan_start(broker, 0);
        self.wait_for("R15: a broker does not start", WAIT_MS, |world| world.machine(broker).is_serving());
    }

    /// Requests an unclean election for every partition without a leader.
    pub(super) fn force_elections(&mut self) {
        let mut client = self.client("admin");
        let request = ElectLeadersRequest { election_type: 1, topic_partitions: None, ..Default::default() };
        self.complete(async move { while client.ask(2, &request).await.is_err() {} });
    }

    fn await_leader(&mut self, broker: NodeId) {
        self.wait_for("P11: no election", WAIT_MS, |world| world.replica(broker).is_some_and(|it| it.is_leader()));
    }

    /// Keeps a follower from fetching until it has left the ISR. It stays unfenced.
    fn drop_from_isr(&mut self, follower: NodeId, value: &str) {
        self.network.cut(follower, A, Duration::from_millis(FOREVER_MS));
        // The leader may still complete a parked fetch with this record.
        self.write(A, "first");
        self.write(A, value);
        assert!(!self.registration().isr.contains(&follower));
    }
}

#[test]
fn deposed_leader_does_not_acknowledge_records_that_it_truncates() {
    let mut world = cluster(&shape(2), &[A, B, C], &[]);
    world.partition(A, Cut::Isolate, FOREVER_MS);
    world.await_leader(B);
    let response = world.begin(world.send(A, "lost"));
    world.write(B, "kept");
    world.network.heal();
    let response = world.finish(&response);
    world.settle();
    assert_eq!(world.values(), ["kept"]);
    assert_eq!(response, Some(ErrorCode::NotLeaderOrFollower), "P1: the response for a truncated record");
}

#[test]
fn replica_that_is_reassigned_away_stops_leading_and_is_deleted() {
    let mut world = cluster(&shape(1), &[A, B], &[]);
    world.write(A, "moved");
    world.reassign(&[B, C]);
    assert_eq!(world.complete(world.send(A, "late")), Some(ErrorCode::NotLeaderOrFollower));
    assert!(!world.machine(A).simulated.disk().exists(&Path::new(LOG_DIR).join("t-0")));
    assert_eq!(world.values(), ["moved"]);
}

/// In production the publisher's thread can change the role between the two steps of a Produce request.
#[test]
fn queued_batch_is_not_written_after_the_leadership_has_ended() {
    let world = cluster(&shape(2), &[A, B, C], &[]);
    let (machine, replica) = (world.machine(A), world.replica(A).unwrap());
    let _node = world.executor.enter(machine.owner);
    let from = ProduceFrom { acks: -1, allows_zstd: true, now_ms: machine.clock.now_ms() };
    let _queued = replica.queue(&batch("queued"), &from, &machine.node().unwrap().memory.work, None).unwrap();
    replica.become_follower(B, replica.leader_epoch() + 1);
    let fetch_offset = replica.log_end();
    replica.write_queued(&Precedence::default());
    assert_eq!(replica.log_end(), fetch_offset, "P8: a follower appended a batch that it did not fetch");
}

#[test]
fn new_leader_drops_a_late_fetch_response_of_the_old_leader() {
    let mut world = cluster(&shape(2), &[A, B, C], &[]);
    world.write(A, "committed");
    world.run_for(100);
    world.partition(A, Cut::Outgoing, FOREVER_MS);
    let old_epoch = world.registration().leader_epoch;
    world.begin(world.send(A, "in flight"));
    world.await_leader(B);
    // The fetcher drops such a response first, so the partition's own check needs a direct call.
    let directory = world.machine(B).node().unwrap().directories.at(0).unwrap().clone();
    let late = world.replica(B).unwrap().append_fetched(old_epoch, &directory, &Bytes::new(), &Default::default());
    assert_eq!(late.map_err(|error| error.code()), Err(ErrorCode::NotLeaderOrFollower));
    world.network.heal();
    world.settle();
    assert_eq!(world.values(), ["committed"]);
}

#[test]
fn leader_without_records_of_its_epoch_reports_where_earlier_epochs_end() {
    let mut world = cluster(&shape(1), &[A, B, C], &[]);
    let written_in = world.registration().leader_epoch;
    world.write(A, "only record");
    world.stop(A);
    world.stop(B);
    world.await_leader(C);
    let partition = offset_for_leader_epoch_request::Partition { leader_epoch: written_in + 1, ..Default::default() };
    let topic = offset_for_leader_epoch_request::Topic {
        topic: TOPIC.into(),
        partitions: vec![partition],
        ..Default::default()
    };
    let (request, network) =
        (OffsetForLeaderEpochRequest { topics: vec![topic], ..Default::default() }, world.network.clone());
    let response = world.complete(async move {
        Connection::open(&network, C, "follower", Random::seeded(0)).unwrap().ask(4, &request).await.unwrap()
    });
    let found = &response.topics[0].partitions[0];
    assert_eq!((found.leader_epoch, found.end_offset), (written_in, 1), "P9: a follower cannot find the divergence");
}

#[test]
fn restarted_broker_does_not_lead_by_the_metadata_of_its_earlier_process() {
    let mut world = cluster(&shape(2), &[A, B, C], &[]);
    world.write(A, "before");
    world.kill(A);
    world.restart(A);
    world.settle();
    assert_eq!(world.registration().leader, B);
    assert_eq!(world.values(), ["before"]);
}

#[test]
fn broker_that_lost_a_partition_directory_is_not_elected() {
    let mut world = cluster(&shape(2), &[A, B], &[]);
    world.write(A, "kept");
    world.stop(B);
    world.stop(A);
    world.machine(A).simulated.disk().remove_dir_all(&Path::new(LOG_DIR).join("t-0")).unwrap();
    world.restart(A);
    assert!(!world.registration().has_leader(), "P1: an empty replica was elected");
    world.restart(B);
    world.settle();
    assert_eq!(world.values(), ["kept"]);
}

#[test]
fn forwarded_request_does_not_get_the_permissions_of_the_one_before() {
    let settings = vec![
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
    ];
    let broker_settings = vec![
        ("listeners", "PLAINTEXT://{host}:9092,SASL_PLAINTEXT://{host}:9094"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        (
            "listener.name.sasl_plaintext.plain.sasl.jaas.config",
            r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="pw" user_bob="pw";"#,
        ),
    ];
    let mut world = World::new(&Shape { settings, broker_settings, ..shape(1) });
    world.settle();
    let (mut admin, network) = (world.client("admin"), world.network.clone());
    let codes = world.complete(async move {
        let alice_may_alter_the_cluster = create_acls_request::Creation {
            resource_type: 4,
            resource_name: "kafka-cluster".into(),
            resource_pattern_type: 3,
            principal: "User:alice".into(),
            host: "*".into(),
            operation: 7,
            permission_type: 3,
            ..Default::default()
        };
        let request = CreateAclsRequest { creations: vec![alice_may_alter_the_cluster], ..Default::default() };
        assert_eq!(admin.ask(2, &request).await.unwrap().results[0].error_code, 0);
        let mut codes = Vec::new();
        for user in ["alice", "bob"] {
            let mut connection = Connection::open_port(&network, (A, 9094), user, Random::seeded(0)).unwrap();
            connection.ask(1, &SaslHandshakeRequest { mechanism: "PLAIN".into() }).await.unwrap();
            let login = SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0pw").into(), ..Default::default() };
            assert_eq!(connection.ask(1, &login).await.unwrap().error_code, 0);
            codes.push(code(connection.ask(2, &ElectLeadersRequest::default()).await.unwrap().error_code));
        }
        codes
    });
    assert_eq!(
        codes,
        [ErrorCode::None, ErrorCode::ClusterAuthorizationFailed],
        "S1: permissions of forwarded requests"
    );
}

#[test]
fn false_suspicion_causes_no_unclean_election() {
    let mut world = cluster(&shape(1), &[A, B], &[("unclean.leader.election.enable", "true")]);
    let epoch = world.registration().leader_epoch;
    world.drop_from_isr(B, "only on the leader");
    world.suspect(A);
    world.run_for(1_000);
    assert!(world.registration().leader_epoch > epoch, "the hint fences the leader");
    world.network.heal();
    world.settle();
    assert_eq!(world.values(), ["first", "only on the leader"]);
}

#[test]
fn last_replica_in_the_isr_fsyncs_what_two_replicas_acknowledged() {
    let mut world = cluster(&shape(1), &[A, B], &[]);
    world.write(A, "in memory");
    assert_eq!(world.replica(A).unwrap().log().synced_offset(), 0);
    world.lose_power(B);
    world.run_for(1_000);
    assert_eq!(world.registration().isr, [A]);
    assert_eq!(world.replica(A).unwrap().log().synced_offset(), 1, "D2: the last copy is not on disk");
    world.lose_power(A);
    [B, A].into_iter().for_each(|broker| world.restart(broker));
    world.settle();
    assert_eq!(world.values(), ["in memory"]);
}

#[test]
fn only_replica_after_a_reassignment_fsyncs_what_it_has_copied() {
    let mut world = cluster(&shape(1), &[A], &[]);
    world.write(A, "moved");
    world.reassign(&[B]);
    assert_eq!(world.replica(B).unwrap().log().synced_offset(), 1, "D2: the last copy is not on disk");
    world.lose_power(B);
    world.restart(B);
    world.settle();
    assert_eq!(world.values(), ["moved"]);
}

#[test]
fn new_replica_replaces_the_only_one_after_its_fsync() {
    let mut world = cluster(&shape(1), &[A], &[]);
    world.write(A, "moved");
    world.hang_disk(B, Blocked::DiskThreads, 1_000);
    let mut client = world.client("admin");
    assert!(world.complete(async move { admin::reassign(&mut client, &place(), vec![B]).await }));

    world.wait_for("P11: the reassignment does not end", WAIT_MS, |world| world.registration().replicas == [B]);
    let synced_offset = world.replica(B).map(|replica| replica.log().synced_offset());
    assert_eq!(synced_offset, Some(1), "D2: the old replica was removed before the copy was on disk");
}

#[test]
fn synced_records_survive_a_power_cut_of_all_replicas() {
    let mut world = cluster(&Shape { is_synced: true, ..shape(2) }, &[A, B, C], &[]);
    world.write(A, "on disk");
    [A, B, C].into_iter().for_each(|broker| world.lose_power(broker));
    [C, B, A].into_iter().for_each(|broker| world.restart(broker));
    world.settle();
    assert_eq!(world.values(), ["on disk"]);
}

#[test]
fn follower_joins_the_isr_only_with_all_committed_records() {
    let mut world = cluster(&shape(1), &[A, B], &[]);
    world.stop(B);
    world.write(A, "missed");
    world.restart(B);
    world.settle();
    // A new replica fetches from the start while its broker is eligible.
    world.reassign(&[A, B, C]);
    world.kill(A);
    world.kill(B);
    world.await_leader(C);
    assert_eq!(world.values(), ["missed"]);
}

#[test]
fn high_watermark_waits_for_a_follower_whose_addition_is_pending() {
    // The failure detector would replace the leader during the cuts.
    let settings = vec![("vltava.failure.detection.timeout.ms", "0")];
    let mut world = cluster(&Shape { settings, ..shape(1) }, &[A, B], &[]);
    world.drop_from_isr(B, "second");
    world.network.heal();
    // The controller adds the follower, and the leader does not learn of it.
    world.network.cut(1, A, Duration::from_millis(3_000));
    world.wait_for("P11: the follower does not join", WAIT_MS, |world| world.registration().isr.contains(&B));
    world.network.cut(A, B, Duration::from_millis(1_000));
    let response = world.begin(world.send(A, "third"));
    world.run_for(500);
    assert_eq!(*response.lock(), None, "P1: acknowledged without a member of the ISR");
    assert_eq!(world.finish(&response), Some(ErrorCode::None));
}

#[test]
fn follower_rejects_a_consumer_fetch_in_every_version() {
    let mut world = cluster(&shape(1), &[A, B], &[]);
    let (network, topic_id) = (world.network.clone(), world.replica(B).unwrap().topic_id());
    world.complete(async move {
        let mut connection = Connection::open(&network, B, "consumer", Random::seeded(0)).unwrap();
        for version in wire::Api::Fetch.stable_versions() {
            let mut topic = fetch_request::Topic { partitions: vec![Default::default()], ..Default::default() };
            match version {
                ..13 => topic.topic = TOPIC.into(),
                _ => topic.topic_id = topic_id,
            }
            let request = FetchRequest { topics: vec![topic], ..Default::default() };
            let response = connection.ask(version, &request).await.unwrap();
            let rejected = &response.responses[0].partitions[0];
            assert_eq!(code(rejected.error_code), ErrorCode::NotLeaderOrFollower, "version {version}");
            assert_eq!(rejected.current_leader.leader_id, if version < 12 { -1 } else { A }, "version {version}");
        }
    });
}

#[test]
fn follower_of_an_idle_partition_rejoins_the_isr_after_a_false_suspicion() {
    let mut world = cluster(&shape(1), &[A, B, C], &[]);
    world.run_for(10_000);
    let partition_epoch = world.registration().partition_epoch;
    world.suspect(C);
    world.run_for(10);
    world.settle();
    assert_eq!(world.registration().partition_epoch, partition_epoch + 2, "the follower leaves and joins");
}

#[test]
fn voter_starts_after_a_power_cut_at_any_operation_of_a_snapshot_install() {
    let settings =
        vec![("metadata.log.max.record.bytes.between.snapshots", "1"), ("metadata.max.retention.bytes", "1")];
    let combined = Shape { controllers: vec![1, 2, 3], brokers: vec![1, 2, 3], settings, ..shape(2) };
    let mut world = cluster(&combined, &[1, 2, 3], &[]);
    world.write(1, "kept");
    let voter = if world.active_controller() == Some(2) { 3 } else { 2 };
    let disk = world.machine(voter).simulated.clone();
    for operation in 0.. {
        world.kill(voter);
        // The leader's log moves past the voter's end.
        let mut client = world.client("admin");
        world.complete(async move {
            for order in [[1, 3, 2], [1, 2, 3], [1, 3, 2], [1, 2, 3]] {
                while !admin::reassign(&mut client, &place(), order.to_vec()).await {}
            }
        });
        world.start(voter);
        let kraft = world.machine(voter).node().unwrap().kraft.clone();
        disk.fail_after(operation, Fault::PowerCut);
        world.wait_for("D1: the power stays", WAIT_MS, |world| world.machine(voter).node().is_none());
        world.restart(voter);
        world.settle();
        if kraft.status().report().has_caught_up {
            assert!(operation > 5, "the voter has caught up without a snapshot");
            break;
        }
    }
    assert_eq!(world.values(), ["kept"]);
}

#[test]
fn new_leader_recognizes_the_retries_of_five_batches_in_flight() {
    let mut world = cluster(&shape(2), &[A, B, C], &[]);
    for leader in [A, B] {
        world.await_leader(leader);
        let mut client = world.client("producer");
        let request = |sequence: i32| {
            let mut builder = BatchBuilder::new(0).producer(7, 0, sequence);
            builder.append(1_780_000_000_000, None, Some(b"once"), &[]);
            produce(&place(), builder.build().unwrap(), None)
        };
        let requests: Vec<_> = (0..5).map(request).collect();
        world.run_for(500);
        let responses = world.complete(async move {
            loop {
                let responses = client.pipeline(11, &requests).await;
                if !responses.is_empty() {
                    return responses;
                }
            }
        });
        let offsets: Vec<_> = responses.iter().map(|it| it.responses[0].partition_responses[0].base_offset).collect();
        assert_eq!(offsets, [0, 1, 2, 3, 4], "X1: the offsets that broker {leader} returns");
        world.kill(A);
    }
}
