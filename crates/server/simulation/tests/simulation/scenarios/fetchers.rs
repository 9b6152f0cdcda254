//! The number of replica fetchers follows the load, and the leader never takes a change for a failure.

use super::*;
use crate::clients::operator;

/// A node with this many workers has up to four fetchers for each leader.
const WORKERS: usize = 8;
const ALL: usize = 4;
/// `A` leads a third of them.
const PARTITIONS: i32 = 24;
/// A simulated follower takes a record of this size for a burst.
const LARGE: usize = 2_000;
const SMALL: usize = 1;

/// A cluster, and a producer that writes to the partitions of `A` in turn.
struct Scene {
    world: World,
    producer: Option<Connection>,
    partitions: Vec<i32>,
    written: usize,
}

impl Scene {
    fn new(shape: Shape) -> Scene {
        // Its probes would need new connections and short round trips.
        let settings = vec![("vltava.failure.detection.timeout.ms", "0")];
        let mut world = World::new(&Shape { workers: WORKERS, settings, ..shape });
        world.outages.is_directed = true;
        world.settle();
        let mut client = world.client("admin");
        world.complete(async move { admin::create(&mut client, TOPIC, PARTITIONS, &[]).await });
        world.settle();

        let image = world.machine(1).node().unwrap().cluster.image().clone();
        let partitions = (0..PARTITIONS).filter(|&it| image.partition(TOPIC, it).unwrap().leader == A).collect();
        let producer = Connection::open(&world.network, A, "producer", Random::seeded(0));
        Scene { world, producer, partitions, written: 0 }
    }

    /// Writes one record with `acks=all`.
    fn write(&mut self, bytes: usize) {
        let number = self.partitions[self.written % self.partitions.len()];
        self.written += 1;
        let request = produce(&(TOPIC.to_owned(), number), batch(&"x".repeat(bytes)), None);

        let mut producer = self.producer.take().unwrap();
        let (response, producer) = self.world.complete(async move { (producer.ask(11, &request).await, producer) });
        self.producer = Some(producer);
        assert_eq!(code(response.unwrap().responses[0].partition_responses[0].error_code), ErrorCode::None);
    }

    /// The fetchers that each of the two followers uses for `A`.
    fn fetchers(&self) -> [usize; 2] {
        [B, C].map(|follower| self.world.machine(follower).node().unwrap().broker().fetchers.in_use(A))
    }

    /// Writes small records until both followers use this many fetchers.
    fn write_until(&mut self, fetchers: usize) {
        for _ in 0..1_000 {
            if self.fetchers() == [fetchers; 2] {
                return;
            }
            self.write(SMALL);
            self.world.run_for(20);
        }
        panic!("the followers use {:?} fetchers instead of {fetchers}", self.fetchers());
    }

    /// Writes for longer than a fetcher without partitions keeps its connection. The number must stay meanwhile.
    fn write_with(&mut self, fetchers: usize, bytes: usize) {
        for _ in 0..50 {
            self.write(bytes);
            self.world.run_for(200);
            assert_eq!(self.fetchers(), [fetchers; 2]);
        }
    }

    fn isr_shrinks(&self) -> u64 {
        self.world.nodes().map(|node| node.metrics.replication.isr_shrinks.value()).sum()
    }
}

#[test]
fn burst_gets_all_fetchers_at_once_and_a_quiet_time_leaves_one() {
    for is_synced in [false, true] {
        let mut scene = Scene::new(Shape { is_synced, ..shape(2) });
        scene.write_with(1, SMALL);
        for _ in 0..2 {
            scene.write(LARGE);
            scene.write_until(ALL);
            scene.write_with(ALL, LARGE);
            scene.write_until(1);
            scene.write_with(1, SMALL);
        }
        assert_eq!(scene.isr_shrinks(), 0);
        scene.world.settle();
    }
}

#[test]
fn replica_that_catches_up_gets_all_fetchers() {
    let mut scene = Scene::new(shape(2));
    scene.world.stop(C);
    (0..100).for_each(|_| scene.write(SMALL));

    scene.world.restart(C);
    let has_all = |world: &World| world.machine(C).node().unwrap().broker().fetchers.in_use(A) == ALL;
    scene.world.wait_for("the replica catches up with too few fetchers", WAIT_MS, has_all);
    scene.world.settle();
}

/// A new connection takes longer here than the leader waits for a partition that has left a fetch session.
#[test]
fn distant_leader_gets_all_fetchers_without_a_change_of_the_isr() {
    let mut scene = Scene::new(shape(2));
    scene.world.network.add_latency(Duration::from_millis(100));
    scene.write_until(ALL);
    scene.world.run_for(WAIT_MS);
    scene.write_with(ALL, SMALL);

    scene.world.network.add_latency(Duration::ZERO);
    scene.write_until(1);
    scene.write_with(1, SMALL);
    assert_eq!(scene.isr_shrinks(), 0);
    scene.world.settle();
}

#[test]
fn partitions_stay_with_their_fetcher_while_no_other_can_connect() {
    let mut scene = Scene::new(shape(2));
    scene.write(SMALL);
    scene.world.network.unbind(|(node, _)| node == A);
    scene.write_with(1, LARGE);
    assert_eq!(scene.isr_shrinks(), 0);
}

#[test]
fn configured_number_of_fetchers_ignores_the_load() {
    let mut scene = Scene::new(shape(2));
    for (value, fetchers) in [("4", 4), ("1", 1)] {
        let mut client = scene.world.client("admin");
        let configure = async move { operator::configure(&mut client, None, &[("num.replica.fetchers", value)]).await };
        assert!(scene.world.complete(configure));

        scene.write_until(fetchers);
        scene.write_with(fetchers, LARGE);
        scene.write_with(fetchers, SMALL);
    }
}

#[test]
fn configuring_the_number_of_fetchers_does_not_change_the_isr() {
    let mut scene = Scene::new(shape(2));
    for (value, fetchers) in [("1", 1), ("4", 4), ("2", 2)] {
        let mut client = scene.world.client("admin");
        let configure = async move { operator::configure(&mut client, None, &[("num.replica.fetchers", value)]).await };
        assert!(scene.world.complete(configure));
        scene.world.network.add_latency(Duration::from_millis(100));

        scene.write_until(fetchers);
        scene.write_with(fetchers, SMALL);
    }
    assert_eq!(scene.isr_shrinks(), 0);
}
