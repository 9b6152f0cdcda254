//! Reads from the tail cache.

use runtime::Random;

use super::*;
use crate::log::tail::LEASED_BYTES;

pub(super) fn with_tail_limit(tail_bytes: usize) -> LogOptions {
    LogOptions { memory: LogLimits { tail_bytes, ..LogLimits::default() }.into(), ..unverified() }
}

#[test]
fn append_is_one_write_and_readers_at_the_tail_do_not_use_the_file() {
    let simulated = SimulatedDisk::new(1);
    let fixture = LogFixture::on(simulated.disk(), with_tail_limit(1 << 20));
    let log = fixture.log();
    log.read(0, u32::MAX, true, Isolation::LogEnd).unwrap();
    (0..10).for_each(|_| _ = fixture.append(1, 1000));
    let file = fixture.disk.open(&fixture.path("00000000000000000000.log"), Open::ReadWrite).unwrap();
    for end in 11..60 {
        let before = simulated.operations();
        fixture.append(1, 1000);
        assert_eq!(simulated.operations(), before + 1);
        // A search or a read of the file would now fail.
        file.set_len(0).unwrap();
        log.advance_high_watermark(end - 9);
        for (isolation, count) in [(Isolation::LogEnd, 11), (Isolation::HighWatermark, 2), (Isolation::LastStable, 2)] {
            assert_eq!(read_all(log, end - 11, isolation), Vec::from_iter(end - 11..end - 11 + count));
        }
    }
    assert_eq!(fixture.options.memory.tail_bytes(), LEASED_BYTES);
    (0..2).for_each(|_| fixture.checkpoint());
    assert_eq!(fixture.options.memory.tail_bytes(), 0, "an idle log caches nothing");
}

#[test]
fn cached_bytes_equal_the_file_and_stay_within_the_limit() {
    for seed in 0..20 {
        let random = Random::seeded(seed);
        let limit = (seed as usize % 2) << 20;
        let below = |limit: u64| (random.next_u64() % limit) as i64;
        let fixture = LogFixture::new(LogOptions { segment_bytes: 200_000, ..with_tail_limit(limit) });
        let log = fixture.log();
        let mut hits = 0;
        for time in 0..400 {
            let near_end = || (log.log_end_offset() - below(5)).max(0);
            match below(20) {
                0 => _ = log.truncate_to(near_end()).unwrap(),
                1 => log.release_tail(),
                2..8 => _ = log.advance_high_watermark(near_end()),
                _ => {
                    let batch = |_| Append::from_client(plain(1, 1 << below(15), time), 0);
                    assert!(log.append_all(&Vec::from_iter((0..=below(2)).map(batch))).iter().all(Result::is_ok));
                }
            }
            let from = near_end();
            let isolation = [Isolation::LogEnd, Isolation::LastStable][below(2) as usize];
            let read = log.read(from, below(40_000) as u32, true, isolation).unwrap();
            let end = if isolation == Isolation::LogEnd { read.log_end_offset } else { read.high_watermark };
            assert_eq!(read.slice.is_some(), from < end, "seed {seed}");
            let Some(mut slice) = read.slice else { continue };
            let cached = slice.bytes.take();
            let stored = slice.read().unwrap();
            assert!(
                Batches::new(&stored).map(|it| it.unwrap().base_offset()).eq(from..read.next_offset),
                "seed {seed}"
            );
            assert!(read.next_offset <= end && fixture.options.memory.tail_bytes() <= limit);
            hits += usize::from(cached.is_some());
            assert!(cached.is_none_or(|it| it == stored && (limit > 0 || it.len() <= 4096)), "seed {seed}");
        }
        assert!(hits > 10, "seed {seed}: {hits}");
    }
}

#[test]
fn follower_stores_and_caches_the_fetched_bytes_across_rolls() {
    for seed in 0..20 {
        let random = Random::seeded(seed);
        let leader = LogFixture::new(unverified());
        let follower = LogFixture::new(LogOptions { segment_bytes: 5_000, ..with_tail_limit(1 << 20) });
        let read = |log: &Log, from| log.read(from, u32::MAX, true, Isolation::LogEnd).unwrap();
        let mut hits = 0;
        for time in 0..60 {
            let mut from = follower.log().log_end_offset();
            for _ in 0..=random.next_u64() % 12 {
                let batch = plain(1, 1 << (random.next_u64() % 11), time);
                leader.log().append(Append::from_client(batch, 0)).unwrap();
            }
            let fetched = read(leader.log(), from).slice.unwrap().read().unwrap();
            // A response may end with a part of a batch.
            let response = [&fetched[..], &fetched[..random.next_u64() as usize % 60]].concat();
            follower.log().append_as_follower(&response.into(), 0).unwrap();

            let mut stored = Vec::new();
            while let ReadResult { slice: Some(mut slice), next_offset, .. } = read(follower.log(), from) {
                let cached = slice.bytes.take();
                let bytes = slice.read().unwrap();
                hits += usize::from(cached.is_some());
                assert!(cached.is_none_or(|it| it == bytes), "seed {seed}");
                stored.extend(bytes);
                from = next_offset;
            }
            assert_eq!(stored, fetched, "seed {seed}");
        }
        assert!(hits > 10 && follower.log().segment_count() > 5, "seed {seed}: {hits}");
    }
}
