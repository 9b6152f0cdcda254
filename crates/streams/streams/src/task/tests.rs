//! Tests of the interface that the runtime uses.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use super::*;
use crate::codec::{I64, Ignore, Str};
use crate::store::MemoryBackend;
use crate::topology::TopicKind;
use crate::{BoxError, JoinWindows, Materialized, StreamJoin, Topology, Windows};

thread_local! {
    static ALLOCATIONS: Cell<usize> = const { Cell::new(0) };
}

/// Counts each thread's allocations. `runtime::heap::Meter` would miss memory that is freed again.
struct Counting;

#[allow(unsafe_code, reason = "an allocator cannot be written without it")]
// SAFETY: both calls are passed on unchanged, and counting neither allocates nor unwinds.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: the caller's promises are those that the system allocator needs.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the block came from the system allocator.
        unsafe { System.dealloc(block, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Starts the first sub-topology's task for partition 0. The topology may have one store, which `backend` holds.
fn start_on(topology: &Topology, config: TaskConfig, backend: &Arc<MemoryBackend>) -> Task {
    let plan = topology.plan().unwrap();
    let mut task = Task::new(&plan, &plan.subtopologies[0], 0, config, &mut |_| Ok(backend.clone())).unwrap();
    task.start(0, Waker::noop().clone()).unwrap();
    task
}

fn start(topology: &Topology, config: TaskConfig) -> Task {
    start_on(topology, config, &Arc::default())
}

fn add(task: &mut Task, input: usize, offset: i64, value: &str, timestamp: i64) {
    let record = RecordRef { key: Some(b"key"), value: Some(value.as_bytes()), timestamp, headers: Headers::default() };
    task.add_record(input, offset, record);
}

fn take_values(task: &mut Task) -> Vec<String> {
    let values = task.output().map(|(_, record)| String::from_utf8_lossy(record.value.unwrap()).into()).collect();
    task.clear_output();
    values
}

fn entries(backend: &MemoryBackend) -> usize {
    let mut count = 0;
    let mut visit = |_: &[u8], _: &[u8]| {
        count += 1;
        true
    };
    backend.scan(&[0], &[1], false, &mut visit).unwrap();
    count
}

fn cached() -> TaskConfig {
    TaskConfig { cache_bytes: 1 << 20, ..TaskConfig::default() }
}

#[test]
fn stateless_operators_and_cached_counts_allocate_nothing_per_record() {
    let topology = Topology::new("app");
    let lines = topology.stream("lines", Str, Str);
    let words = lines.flat_map_values(|line, words| line.split(' ').for_each(|word| words.emit_ref(word)));
    let (short, long) =
        words.filter(|_, word| word != "not").select_key_ref(|_, word| word).branch(|word, _| word.len() < 3);
    short.merge(&long).map_values(|word| word.len() as i64).to("lengths", Str, I64);
    let grouped = lines.group_by_key(Str, Str);
    grouped.count("counts");
    grouped.windowed_by(Windows::tumbling(Duration::from_secs(1)).grace(Duration::ZERO)).count("windows");
    let mut task = start(&topology, cached());
    let mut allocations_of_round = || {
        let before = ALLOCATIONS.get();
        (0..100).for_each(|offset| add(&mut task, 0, offset, "to be or not to be that", offset));
        task.process(0, usize::MAX).unwrap();
        assert_eq!(task.output().count(), 600);
        task.clear_output();
        ALLOCATIONS.get() - before
    };
    assert!(allocations_of_round() > 0);
    assert_eq!(allocations_of_round(), 0);
}

#[test]
fn inputs_are_merged_by_timestamp_and_wait_for_lag_and_idle_time() {
    let topology = Topology::new("app");
    topology.stream(["a", "b"], Ignore, Str).to("out", Ignore, Str);
    let mut task = start(&topology, TaskConfig { max_idle_ms: 100, ..TaskConfig::default() });
    add(&mut task, 0, 0, "a10", 10);
    add(&mut task, 0, 1, "a30", 30);
    assert!(matches!(task.process(0, 10), Ok(Pause::OtherInput)), "the lag is unknown");
    task.set_lag(1, Some(1));
    assert!(matches!(task.process(5000, 10), Ok(Pause::OtherInput)));
    add(&mut task, 1, 7, "b20", 20);
    task.set_lag(1, Some(0));
    assert!(matches!(task.process(5000, 10), Ok(Pause::OtherInput)));
    assert_eq!(take_values(&mut task), ["a10", "b20"]);
    let offsets = task.prepare_commit(5000).unwrap().unwrap();
    assert_eq!(
        offsets.iter().map(|offset| offset.offset).collect::<Vec<_>>(),
        [1, 8],
        "a buffered record is not committed"
    );
    task.committed(&|_| None).unwrap();
    assert!(matches!(task.process(5099, 10), Ok(Pause::OtherInput)));
    assert!(matches!(task.process(5100, 10), Ok(Pause::Empty)));
    assert_eq!(take_values(&mut task), ["a30"]);
}

#[test]
fn backend_receives_writes_and_changelog_offset_only_after_the_commit() {
    let (topology, backend) = (Topology::new("app"), Arc::default());
    topology.stream("in", Str, Str).group_by_key(Str, Str).count("counts");
    let mut task = start_on(&topology, cached(), &backend);
    (0..3).for_each(|offset| add(&mut task, 0, offset, "x", 0));
    task.process(0, 10).unwrap();
    assert!(task.needs_commit() && task.cache_bytes() > 0);
    task.set_position(0, 4);
    assert_eq!(task.prepare_commit(0).unwrap().unwrap()[0].offset, 4);
    assert_eq!(take_values(&mut task), ["\0\0\0\0\0\0\0\x03"]);
    assert!(task.uncommitted_bytes() > 0);
    assert_eq!((entries(&backend), backend.offset(0).unwrap()), (0, None));
    task.committed(&|_| Some(42)).unwrap();
    assert_eq!((entries(&backend), backend.offset(0).unwrap()), (1, Some(42)));
    assert_eq!((task.uncommitted_bytes(), task.needs_commit()), (0, false));
}

#[test]
fn commits_delete_expired_windows_and_versions() {
    let (windowed, versioned, period) = (Topology::new("app"), Topology::new("app"), Duration::from_millis(10));
    windowed
        .stream("in", Str, Str)
        .group_by_key(Str, Str)
        .windowed_by(Windows::tumbling(period).grace(Duration::ZERO))
        .count("store");
    versioned.table("in", Materialized::new("store").versioned(period), Str, Str);
    for (topology, kept) in [(windowed, 2), (versioned, 3)] {
        let backend = Arc::default();
        let mut task = start_on(&topology, cached(), &backend);
        (0..2500).for_each(|offset| add(&mut task, 0, offset, "x", offset * 10));
        task.process(0, usize::MAX).unwrap();
        task.prepare_commit(0).unwrap();
        task.committed(&|_| None).unwrap();
        assert_eq!(entries(&backend), kept);
    }
}

#[test]
fn windows_that_expire_before_their_commit_reach_only_the_changelog() {
    let (topology, backend) = (Topology::new("app"), Arc::default());
    let windows = Windows::tumbling(Duration::from_millis(10)).grace(Duration::ZERO);
    topology.stream("in", Str, Str).group_by_key(Str, Str).windowed_by(windows).count("store");
    for (round, config) in [(0, TaskConfig::default()), (1, cached())] {
        let mut task = start_on(&topology, config, &backend);
        (round * 1000..(round + 1) * 1000).for_each(|offset| add(&mut task, 0, offset, "x", offset * 10));
        task.process(0, usize::MAX).unwrap();
        task.prepare_commit(0).unwrap();
        assert_eq!(task.output().count(), 1000);
        assert!(task.uncommitted_bytes() < 1000, "{} bytes", task.uncommitted_bytes());
        task.committed(&|_| None).unwrap();
        assert_eq!(entries(&backend), 2);
    }
}

#[test]
fn panic_names_the_record_and_prevents_commits() {
    let topology = Topology::new("app");
    topology.stream("in", Str, Str).for_each(|_, value| assert!(value != "bad", "bad value"));
    let mut task = start(&topology, TaskConfig { error_handler: ErrorHandler::skip(), ..TaskConfig::default() });
    add(&mut task, 0, 5, "bad", 0);
    let error = task.process(0, 10).err().unwrap().to_string();
    assert_eq!(error, "panic while processing the record at topic in, partition 0, offset 5: bad value");
    assert!(matches!(task.prepare_commit(0), Err(TaskError::Stopped)));
}

#[test]
fn calls_are_bounded_and_ordered_and_delay_the_commit() {
    static IS_RELEASED: AtomicBool = AtomicBool::new(false);
    let topology = Topology::new("app");
    let call = |_: &String, value: &String| {
        let value = value.clone();
        std::future::poll_fn(move |_| match value != "slow" || IS_RELEASED.load(Ordering::Relaxed) {
            true => Poll::Ready(Ok::<_, BoxError>(value.clone())),
            false => Poll::Pending,
        })
    };
    topology.stream("in", Str, Str).map_values_async(2, call).to("out", Str, Str);
    let mut task = start(&topology, TaskConfig::default());
    (0..).zip(["slow", "fast", "last"]).for_each(|(offset, value)| add(&mut task, 0, offset, value, 0));
    assert!(matches!(task.process(0, 10), Ok(Pause::Calls)));
    assert_eq!((task.buffered(0).0, task.output().count()), (1, 0));
    assert_eq!(task.prepare_commit(0).unwrap(), None);
    IS_RELEASED.store(true, Ordering::Relaxed);
    assert_eq!(task.prepare_commit(0).unwrap().unwrap()[0].offset, 2);
    task.committed(&|_| None).unwrap();
    assert!(matches!(task.process(0, 10), Ok(Pause::Empty)));
    assert_eq!(take_values(&mut task), ["slow", "fast", "last"]);
}

#[test]
fn a_cache_does_not_pile_up_calls_for_the_commit() {
    let topology = Topology::new("app");
    let windows = Windows::tumbling(Duration::from_millis(1)).grace(Duration::ZERO);
    let counts = topology.stream("in", Str, Str).group_by_key(Str, Str).windowed_by(windows).count("store");
    counts.updates().map_values_async(2, |_, _| std::future::pending::<Result<(), BoxError>>()).for_each(|_, _| {});
    let mut task = start(&topology, cached());
    (0..100).for_each(|offset| add(&mut task, 0, offset, "x", offset));
    task.process(0, 100).unwrap();
    assert_eq!((task.prepare_commit(0).unwrap(), task.cx.pending_calls), (None, 2));
}

#[test]
fn plan_has_javas_internal_topics_and_copartition_groups() {
    let topology = Topology::new("app");
    let (left, right) = (topology.stream("left", Str, Str), topology.stream("right", Str, Str));
    let options =
        StreamJoin::new("pairs", JoinWindows::within(Duration::from_millis(5)).grace(Duration::ZERO), Str, Str, Str);
    left.select_key_ref(|_, value| value).join(&right, options, |left, _| left.clone()).to("out", Str, Str);
    let plan = topology.plan().unwrap();
    let name = |topic: &TopicId| &*plan.topics[topic.0].name;
    assert_eq!(plan.subtopologies[0].sinks.iter().map(name).collect::<Vec<_>>(), ["app-pairs-left-repartition"]);
    let groups = &plan.subtopologies[1].copartition_groups;
    assert_eq!(groups.iter().flatten().map(name).collect::<Vec<_>>(), ["right", "app-pairs-left-repartition"]);
    let changelog = plan.topics.iter().find(|topic| &*topic.name == "app-pairs-this-join-store-changelog").unwrap();
    assert_eq!(changelog.kind, TopicKind::Changelog);
    assert_eq!(
        format!("{:?}", changelog.configs),
        r#"{"cleanup.policy": "delete", "message.timestamp.type": "CreateTime", "retention.ms": "86400010"}"#
    );
}
