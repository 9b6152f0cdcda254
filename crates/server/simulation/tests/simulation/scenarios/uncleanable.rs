//! A log that cannot be compacted.

use batch::{Codec, Compression, HEADER_LENGTH, Header};
use storage::Origin;

use super::*;
use crate::tiered::scenarios::put;

/// A batch with a valid CRC whose records cannot be decompressed.
fn undecodable(now_ms: i64) -> Bytes {
    let mut builder = BatchBuilder::new(0).compression(Compression::new(Codec::Zstd));
    builder.append(now_ms, Some(b"key"), Some(b"value"), &[]);
    let whole = builder.build().unwrap();
    let mut header = Header::from_bytes(whole[..HEADER_LENGTH].try_into().unwrap());
    let body = vec![7; whole.len() - HEADER_LENGTH];
    header.seal(&body);
    [&header.as_bytes()[..], &body].concat().into()
}

#[test]
fn compaction_continues_by_itself_once_the_bad_batch_is_deleted() {
    let configs = &[("cleanup.policy", "compact,delete"), ("segment.ms", "1000"), ("min.cleanable.dirty.ratio", "0")];
    let mut shape = shape(1);
    // The scan would find the batch too.
    shape.settings.push(("vltava.log.scan.bytes.per.second", "0"));
    let mut world = cluster(&shape, &[A], configs);
    let replica = world.replica(A).unwrap();
    let node = world.executor.enter(world.machine(A).owner);
    replica.append_own(None, &undecodable(world.clock.now_ms()), Origin::Client, None).unwrap();
    drop(node);
    for value in ["a", "b", "c", "d"] {
        world.run_for(1_100);
        put(&mut world, "key", Some(value));
    }
    world.wait_for("the compaction does not fail", WAIT_MS, |world| world.conditions(A) == ["compaction-failed"]);

    let node = world.executor.enter(world.machine(A).owner);
    replica.delete_records(1).unwrap();
    drop(node);
    world.wait_for("the condition stays", 20 * WAIT_MS, |world| world.conditions(A).is_empty());
    assert_eq!(world.values(), ["c", "d"]);
}
