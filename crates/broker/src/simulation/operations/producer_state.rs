//! Producer state on followers when memory is short.

use batch::BatchBuilder;

use crate::lifecycle::log_memory::forget_silent;
use crate::simulation::clients::produce;
use crate::simulation::connection::Connection;
use crate::simulation::scenarios::{A, B, TOPIC, cluster, shape};

#[test]
fn follower_keeps_idle_producers_until_its_memory_limit() {
    let mut world = cluster(&shape(2), &[A, B], &[]);
    let mut builder = BatchBuilder::new(0).producer(7, 0, 0);
    builder.append(1_780_000_000_000, None, Some(b"once"), &[]);
    let (request, network) = (produce(&(TOPIC.to_owned(), 0), builder.build().unwrap(), None), world.network.clone());
    world.complete(async move {
        Connection::open(&network, A, "producer", runtime::Random::seeded(0)).unwrap().ask(11, &request).await.unwrap()
    });
    let producers_left = |broker, free_bytes| {
        let (machine, replica) = (world.machine(broker), world.replica(broker).unwrap());
        let memory = &machine.node().unwrap().memory.logs;
        for _ in 0..2 {
            machine.clock.advance(std::time::Duration::from_secs(2 * 3_600));
            forget_silent(memory, memory.producer_bytes() + free_bytes, || vec![replica.clone()]);
        }
        replica.log().producer_count()
    };
    let (clock, replica) = (&world.machine(A).clock, world.replica(A).unwrap());
    for _ in 0..2 {
        clock.set(clock.now_ms() + 30 * 86_400_000);
        replica.log().expire_producers();
    }
    assert_eq!(replica.log().producer_count(), 1, "a step of the wall clock makes no producer idle");
    assert_eq!([producers_left(A, 1), producers_left(B, 1), producers_left(B, 0)], [0, 1, 0]);
}
