//! The processor API, timestamps and routing.

use std::sync::Arc;

use parking_lot::Mutex;
use vltava_streams::codec::{I64, Str};
use vltava_streams::testing::{RawRecord, TestDriver, TestOptions};
use vltava_streams::{BoxError, ErrorHandler, Processor, ProcessorContext, Schedule, Timer, Topology, WindowStore};

use crate::{ms, read, send};

/// Marks the first record of each key within 10 ms with a header, drops the others, and sends two heartbeats.
struct Deduplicate {
    seen: WindowStore<String, i64>,
    heartbeats: usize,
}

type Context<'a> = ProcessorContext<'a, String, String>;

impl Processor<String, String> for Deduplicate {
    type Key = String;
    type Value = String;

    fn init(&mut self, cx: &mut Context<'_>) -> Result<(), BoxError> {
        cx.schedule(Schedule::wall_clock(ms(100)));
        Ok(())
    }

    fn process(&mut self, cx: &mut Context<'_>, key: &String, value: &String) -> Result<(), BoxError> {
        let now = cx.timestamp();
        if self.seen.fetch(cx, key, now - 9, now)?.is_empty() {
            self.seen.put(cx, key, now, &now)?;
            cx.add_header("first", None);
            cx.forward(key, value);
        }
        Ok(())
    }

    fn punctuate(&mut self, cx: &mut Context<'_>, timer: Timer) -> Result<(), BoxError> {
        self.heartbeats += 1;
        cx.forward(&"heartbeat".to_owned(), &self.heartbeats.to_string());
        if self.heartbeats == 2 {
            cx.cancel(timer);
        }
        Ok(())
    }
}

fn deduplicate(is_connected: bool) -> TestDriver {
    let topology = Topology::new("app");
    let (input, seen) = (topology.stream("in", Str, Str), topology.window_store("seen", ms(10), Str, I64));
    let store = seen.clone();
    let create = move || Deduplicate { seen: store.clone(), heartbeats: 0 };
    input.process(&[&seen], create.clone()).to("out", Str, Str);
    input.to("copy", Str, Str);
    if !is_connected {
        input.process(&[], create).to("out", Str, Str);
    }
    TestDriver::with_options(&topology, TestOptions::default().error_handler(ErrorHandler::skip())).unwrap()
}

#[test]
fn processor_has_a_store_and_its_headers_reach_only_its_results() {
    let mut driver = deduplicate(true);
    send(&mut driver, "in", "a=1@0 a=2@9 a=3@10");
    assert_eq!(read(&mut driver, "out"), "a=1@0 a=3@10");
    let mut record = RawRecord::new("in", Some(b"b"), Some(b"4"), 11);
    record.headers.push(("trace".to_owned(), Some(vec![1])));
    driver.send_raw(record).unwrap();
    let names = |record: &RawRecord| record.headers.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(" ");
    assert_eq!([names(&driver.records("out")[2]), names(&driver.records("copy")[3])], ["trace first", "trace"]);
}

#[test]
fn wall_clock_timer_fires_once_for_missed_intervals_until_it_is_cancelled() {
    let mut driver = deduplicate(true);
    for step in [99, 251, 49, 1, 500] {
        driver.advance_wall_clock(ms(step)).unwrap();
    }
    assert_eq!(read(&mut driver, "out"), "heartbeat=1@350 heartbeat=2@400");
}

#[test]
fn store_that_is_not_connected_stops_the_task_even_if_errors_are_skipped() {
    let error = deduplicate(false).send_raw(RawRecord::new("in", Some(b"a"), Some(b"1"), 0)).unwrap_err();
    assert!(error.to_string().contains("not connected"), "{error}");
}

#[test]
fn records_choose_their_timestamp_topic_and_partition() {
    let topology = Topology::new("app");
    let stream = topology.stream("in", Str, Str).with_timestamps(|_, value| value.parse().unwrap_or(-1));
    stream.to_topics(Str, Str, |key, _| format!("for-{key}"));
    stream.to_partitions("placed", Str, Str, |_, _| 5);
    let mut driver = TestDriver::with_options(&topology, TestOptions::default().partitions(3)).unwrap();
    send(&mut driver, "in", "a=70@-1");
    assert_eq!((read(&mut driver, "for-a").as_str(), driver.records("placed")[0].partition), ("a=70@70", 2));
}

#[test]
fn batches_are_written_when_full_and_before_a_commit_and_are_never_skipped() {
    let (topology, written) = (Topology::new("app"), Arc::new(Mutex::new(Vec::new())));
    let sink = written.clone();
    let words = topology.stream::<String, String>("in", Str, Str);
    let words = words.flat_map(|key, line, words| line.split(',').for_each(|word| words.emit_ref(key, word)));
    words.for_each_batch(2, move |records: &[(String, String)]| {
        let batch: String = records.iter().map(|(_, word)| word.as_str()).collect();
        if batch.contains('!') {
            return Err("the database is down".into());
        }
        sink.lock().push(batch);
        Ok(())
    });
    let skipping = TestOptions::default().error_handler(ErrorHandler::skip());
    let mut driver = TestDriver::with_options(&topology, skipping).unwrap();
    send(&mut driver, "in", "k=a,b,c@0");
    assert_eq!(*written.lock(), ["ab", "c"]);
    let error = driver.send_raw(RawRecord::new("in", Some(b"k"), Some(b"d,!"), 0)).unwrap_err();
    assert!(error.to_string().contains("the database is down"), "{error}");
}

#[test]
fn processor_is_closed_once_with_its_task() {
    struct Closing(Arc<Mutex<usize>>);
    impl Processor<String, String> for Closing {
        type Key = String;
        type Value = String;

        fn process(&mut self, _: &mut Context<'_>, _: &String, _: &String) -> Result<(), BoxError> {
            Err("failed".into())
        }

        fn close(&mut self) -> Result<(), BoxError> {
            *self.0.lock() += 1;
            Ok(())
        }
    }
    let (topology, closed) = (Topology::new("app"), Arc::new(Mutex::new(0)));
    let counter = closed.clone();
    let _ = topology.stream("in", Str, Str).process(&[], move || Closing(counter.clone()));
    let mut driver = TestDriver::new(&topology).unwrap();
    driver.restart().unwrap();
    assert_eq!(*closed.lock(), 1);
    driver.send_raw(RawRecord::new("in", Some(b"k"), Some(b"v"), 0)).unwrap_err();
    drop(driver);
    assert_eq!(*closed.lock(), 2);
}

#[test]
fn timestamps_must_look_like_milliseconds_unless_they_are_trusted() {
    let records = "a=s@1767225600 a=us@1767225600000000 a=ms@1767225600000";
    for (is_trusted, expected) in [(false, "a=ms@1767225600000"), (true, records)] {
        let topology = Topology::new("app");
        if is_trusted {
            topology.trust_timestamps();
        }
        topology.stream::<String, String>("in", Str, Str).to("out", Str, Str);
        let skipping = TestOptions::default().error_handler(ErrorHandler::skip());
        let mut driver = TestDriver::with_options(&topology, skipping).unwrap();
        send(&mut driver, "in", records);
        assert_eq!(read(&mut driver, "out"), expected);
    }
}
