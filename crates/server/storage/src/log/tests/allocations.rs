//! In the steady state, appends and reads at the log end allocate nothing.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use super::*;

/// An upper bound on the allocations of in-memory files and indexes, which grow by doubling.
const MAX_GROWTH_ALLOCATIONS: usize = 30;

thread_local! {
    static ALLOCATIONS: Cell<usize> = const { Cell::new(0) };
}

/// Counts each thread's allocations. `runtime::heap::Meter` would miss memory that is freed again.
struct CountingAllocator;

#[allow(unsafe_code, reason = "an allocator cannot be written without it")]
// SAFETY: all calls are passed on unchanged, and counting neither allocates nor unwinds.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: the caller upholds the `GlobalAlloc` contract, which is all that the system allocator requires.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: as above.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: as above; the block came from the system allocator.
        unsafe { System.realloc(block, layout, size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe { System.dealloc(block, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Runs `work`, and adds its allocations to `total`.
fn count<T>(total: &mut usize, work: impl FnOnce() -> T) -> T {
    let before = ALLOCATIONS.get();
    let result = work();
    *total += ALLOCATIONS.get() - before;
    result
}

fn produce(log: &Log, append: &Append) {
    let queued = log.queue(append).unwrap();
    log.write_queued();
    queued.written().unwrap();
}

/// A log whose next writes go into the tail cache.
fn log_with_tail_reader(tail_limit: usize) -> LogFixture {
    let fixture = LogFixture::new(tail::with_tail_limit(tail_limit));
    fixture.log().read(0, u32::MAX, true, Isolation::LogEnd).unwrap();
    fixture
}

#[test]
fn appends_to_a_leader_and_its_follower_allocate_nothing() {
    const WARM_UP: Offset = 50;

    for (tail_limit, value_bytes) in [(0, 10), (0, 1000), (1 << 20, 1000)] {
        let leader = log_with_tail_reader(tail_limit);
        let follower = log_with_tail_reader(tail_limit);
        let mut allocations = 0;

        for offset in 0..500 {
            if offset == WARM_UP {
                allocations = 0;
            }
            let append = Append::from_client(plain(1, value_bytes, 1000), 0);
            count(&mut allocations, || produce(leader.log(), &append));

            let cached = |log: &Log| log.read(offset, u32::MAX, true, Isolation::LogEnd).unwrap().slice.unwrap().bytes;
            let records = cached(leader.log()).unwrap();
            count(&mut allocations, || follower.log().append_as_follower(&records, 0).unwrap());
            assert_eq!(cached(follower.log()), Some(records));

            for log in [leader.log(), follower.log()] {
                count(&mut allocations, || log.advance_high_watermark(offset));
            }
        }
        assert!(
            allocations < 2 * MAX_GROWTH_ALLOCATIONS,
            "{allocations} allocations for values of {value_bytes} bytes"
        );
    }
}

#[test]
fn reads_of_one_fetch_share_their_allocations() {
    let fixture = log_with_tail_reader(0);
    for _ in 0..3 {
        fixture.append(1, 100);
    }

    // A read from offset 2 returns only the last write. The other reads must combine several writes in one buffer.
    for from in 0..3 {
        let mut buffer = ReadBuffer::default();
        let mut response = Vec::new();
        let mut allocations = 0;
        for _ in 0..200 {
            let read = || fixture.log().read_into(from, u32::MAX, true, Isolation::LogEnd, &mut buffer);
            response.push(count(&mut allocations, read).unwrap().slice.unwrap());
        }
        assert!(allocations < MAX_GROWTH_ALLOCATIONS, "{allocations} allocations from offset {from}");

        for mut slice in response {
            let cached = slice.bytes.take();
            assert_eq!(cached, Some(slice.read().unwrap()));
        }
    }
}

#[test]
fn reads_beyond_the_buffers_limit_come_from_the_file() {
    let fixture = log_with_tail_reader(0);
    fixture.append(1, 100);
    let batch = fixture.log().read(0, u32::MAX, true, Isolation::LogEnd).unwrap().slice.unwrap().read().unwrap();

    let mut buffer = ReadBuffer::with_limit(3 * batch.len() + 1);
    for number in 0..5 {
        let read = fixture.log().read_into(0, u32::MAX, true, Isolation::LogEnd, &mut buffer);
        let slice = read.unwrap().slice.unwrap();
        assert_eq!(slice.bytes.is_some(), number < 3, "read {number}");
        assert_eq!(slice.read().unwrap(), batch);
    }
}
