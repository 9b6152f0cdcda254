//! The errors of an idempotent producer's batches that follow a rejected one.

use super::*;

/// A connection that is used from one step of the test to the next.
struct Producer {
    id: i64,
    connection: Option<Connection>,
}

impl Producer {
    fn new(world: &World, id: i64) -> Producer {
        Producer { id, connection: Connection::open(&world.network, A, "producer", Random::seeded(0)) }
    }

    fn send(&mut self, world: &mut World, sequence: i32) -> ErrorCode {
        let mut builder = BatchBuilder::new(0).producer(self.id, 0, sequence);
        builder.append(1_780_000_000_000, None, Some(format!("{}:{sequence}", self.id).as_bytes()), &[]);
        let request = wire::ProduceRequest { timeout_ms: 60_000, ..produce(&place(), builder.build().unwrap(), None) };
        let mut connection = self.connection.take().unwrap();
        let (response, connection) = world.complete(async move { (connection.ask(11, &request).await, connection) });
        self.connection = Some(connection);
        code(response.unwrap().responses[0].partition_responses[0].error_code)
    }
}

type Step = fn(&mut World);

#[test]
fn batch_after_a_rejected_one_gets_a_retriable_error_when_the_cause_has_ended() {
    let causes: [(Step, Step, ErrorCode); 3] = [
        (|world| world.stop(B), |world| world.restart(B), ErrorCode::NotEnoughReplicas),
        (|world| world.reassign(&[B, C]), |world| world.reassign(&[A]), ErrorCode::NotLeaderOrFollower),
        (
            |world| world.machine(A).simulated.set_full(true),
            |world| world.machine(A).simulated.set_full(false),
            ErrorCode::KafkaStorageError,
        ),
    ];
    for (begin, end, error) in causes {
        let mut world = cluster(&shape(2), &[A, B], &[]);
        let (mut known, mut new) = (Producer::new(&world, 7), Producer::new(&world, 8));
        assert_eq!(known.send(&mut world, 0), ErrorCode::None);
        begin(&mut world);
        world.run_for(50);
        assert_eq!([known.send(&mut world, 1), new.send(&mut world, 0)], [error; 2]);
        end(&mut world);
        // The errors could wait behind a delayed response for this long.
        world.run_for(15_000);
        assert_eq!([known.send(&mut world, 2), known.send(&mut world, 3)], [error; 2]);
        assert_eq!([new.send(&mut world, 1), new.send(&mut world, 1)], [error; 2]);
        for sequence in 0..2 {
            assert_eq!([known.send(&mut world, sequence + 1), new.send(&mut world, sequence)], [ErrorCode::None; 2]);
        }
        // The log remembers the rejection for a while, which explains a real gap only once.
        assert_eq!([9, 9].map(|it| known.send(&mut world, it))[1], ErrorCode::OutOfOrderSequenceNumber);
        assert_eq!(world.values(), ["7:0", "7:1", "8:0", "7:2", "8:1"]);
    }
}

/// OUT_OF_ORDER_SEQUENCE_NUMBER would make the producer repeat, in a new epoch, a batch that the new leader may have.
#[test]
fn replaced_leader_does_not_judge_sequence_numbers() {
    let mut world = cluster(&shape(1), &[A, B], &[]);
    let mut producer = Producer::new(&world, 7);
    assert_eq!(producer.send(&mut world, 0), ErrorCode::None);
    assert_eq!(producer.send(&mut world, 5), ErrorCode::OutOfOrderSequenceNumber);

    for other in world.shape.nodes().filter(|id| *id != A) {
        world.network.cut(A, other, Duration::from_secs(60));
        world.network.cut(other, A, Duration::from_secs(60));
    }
    world.wait_for("A stays the leader", WAIT_MS, |world| world.registration().leader == B);
    assert_eq!(producer.send(&mut world, 5), ErrorCode::NotLeaderOrFollower);
}
