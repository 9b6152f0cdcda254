//! The processor API, timestamps and routing.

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
