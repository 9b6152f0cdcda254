//! The uploads and downloads in flight follow the store's latency, within the memory budget.

use std::time::Duration;

use bucket_client::Faults;
use types::ErrorCode;

use super::{DISKLESS, with_store};
use crate::integrity::{flip, segments};
use crate::scenarios::{A, B, C, cluster, shape};
use crate::world::World;

/// A record above this size fills an object, so a few kilobytes need as many requests as a real load.
const OBJECT_BYTES: (&str, &str) = ("vltava.diskless.object.bytes", "1024");

fn start(settings: &[(&'static str, &'static str)]) -> World {
    let mut shape = with_store(shape(2));
    shape.settings.extend(settings);
    let mut world = cluster(&shape, &[A, B, C], DISKLESS);
    world.write(A, "first");
    world.run_for(500);
    world
}

fn set_latency(world: &World, ms: u64) {
    let delay = Duration::from_millis(ms);
    world.bucket.set_faults(Faults { put_delay: delay, get_delay: delay, ..Faults::none() });
}

/// Offers 50 objects in each of these seconds. Returns how many are committed in that time.
fn offer_load(world: &mut World, seconds: u64) -> i64 {
    let committed = |world: &World| world.replica(A).unwrap().high_watermark();
    let before = committed(world);
    for _ in 0..50 * seconds {
        world.begin(world.send(A, &"x".repeat(1_100)));
        world.run_for(20);
    }
    committed(world) - before
}

#[test]
fn throughput_with_a_slow_store_is_that_with_an_instant_one() {
    let mut world = start(&[OBJECT_BYTES]);
    let direct_bytes = |world: &World| world.machine(A).node().unwrap().metrics.replication.bytes_out.value();
    let direct_before = direct_bytes(&world);

    let [instant, typical, slow] = [0, 100, 400].map(|ms| {
        set_latency(&world, ms);
        offer_load(&mut world, 2);
        offer_load(&mut world, 6)
    });
    assert!(instant >= 250, "{instant}");
    assert!(typical.min(slow) * 10 >= instant * 8, "{typical} and {slow} against {instant}");
    assert_eq!(direct_bytes(&world), direct_before, "the followers have fetched from the leader");

    world.run_for(3_000);
    assert_eq!(world.replica(A).unwrap().high_watermark(), 1 + 3 * 8 * 50);
}

#[test]
fn uploads_and_downloads_stay_within_their_fractions_of_the_buffer() {
    const RECORD_BYTES: usize = 300_000;
    const QUARTER: usize = 6 << 20;
    let mut world = start(&[OBJECT_BYTES, ("vltava.store.buffer.bytes", "25165824")]);
    set_latency(&world, 400);
    let wal = |broker| world.machine(broker).node().unwrap().broker().wal.clone().unwrap();
    let (leader, follower) = (wal(A), wal(B));

    let value = "x".repeat(RECORD_BYTES);
    let responses: Vec<_> = (0..64).map(|_| world.begin(world.send(A, &value))).collect();
    let (mut uploading, mut downloading) = (0, 0);
    for _ in 0..700 {
        world.run_for(10);
        let (started, finished) = leader.upload_counts();
        uploading = uploading.max((started - finished) as usize * RECORD_BYTES);
        downloading = downloading.max(follower.downloads.budget.used());
    }
    assert!((8 * RECORD_BYTES..=QUARTER).contains(&uploading), "{uploading}");
    assert!((RECORD_BYTES..=QUARTER).contains(&downloading), "{downloading}");
    assert!(responses.iter().all(|it| world.finish(it) == Some(ErrorCode::None)));
}

#[test]
fn backlog_that_is_read_in_several_slices_becomes_one_section() {
    let mut world = start(&[("vltava.diskless.interval.ms", "3000")]);
    let responses: Vec<_> = (0..3).map(|_| world.begin(world.send(A, &"x".repeat(600_000)))).collect();
    assert!(responses.iter().all(|it| world.finish(it) == Some(ErrorCode::None)));

    let replica = world.replica(A).unwrap();
    let pieces = super::Contents::of(&world).plan(&replica).pieces;
    assert_eq!(Vec::from_iter(pieces.iter().map(|it| it.offsets.clone())), [0..1, 1..4]);
    assert_eq!(world.machine(B).node().unwrap().broker().wal.as_ref().unwrap().downloads.failures.value(), 0);
    world.check_bucket();
}

#[test]
fn large_window_drains_in_a_few_round_trips_after_an_outage() {
    let mut world = start(&[OBJECT_BYTES]);
    set_latency(&world, 400);
    offer_load(&mut world, 4);

    let delay = Duration::from_millis(400);
    world.bucket.set_faults(Faults { put_delay: delay, get_delay: delay, fail: 1_000, ..Faults::none() });
    offer_load(&mut world, 1);
    let wal = world.machine(A).node().unwrap().broker().wal.clone().unwrap();
    let (started, finished) = wal.upload_counts();
    assert!(started - finished >= 25, "{started} and {finished}");

    // One after the other, these uploads would take 10 s.
    set_latency(&world, 400);
    world.run_for(5_000);
    assert!(wal.upload_counts().1 >= started, "{started} and {:?}", wal.upload_counts());
}

#[test]
fn uploads_reach_a_corrupt_batch_and_never_pass_it() {
    let mut world = start(&[("vltava.diskless.interval.ms", "1000")]);
    for value in ["intact", "corrupt", "behind"] {
        world.begin(world.send(A, value));
        world.run_for(20);
    }
    let (_, bytes) = segments(&world, A).remove(0);
    let position = bytes.windows(7).position(|it| it == b"corrupt").unwrap();
    flip(&world, A, 0, 8 * position);
    // Otherwise the upload would read the intact copy in memory.
    world.replica(A).unwrap().log().release_tail();

    world.run_for(12_000);
    let plan = super::Contents::of(&world).plan(&world.replica(A).unwrap());
    assert_eq!((plan.offsets, plan.gaps), (0..2, Vec::new()));
}
