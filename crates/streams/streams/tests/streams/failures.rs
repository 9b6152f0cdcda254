//! Records that fail, and codecs that are not ready.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use vltava_streams::codec::{Codec, CodecError, Fetch, Field, Opt, Str};
use vltava_streams::testing::{RawRecord, TestDriver, TestOptions};
use vltava_streams::{ErrorHandler, Topology};

use crate::{read, send};

fn doubler(handler: ErrorHandler) -> TestDriver {
    let topology = Topology::new("app");
    let numbers = topology.stream("in", Str, Str).try_map_values(|text| text.parse::<i64>());
    numbers.map_values(|number| (2 * number).to_string()).to("out", Str, Str);
    TestDriver::with_options(&topology, TestOptions::default().error_handler(handler)).unwrap()
}

#[test]
fn record_that_cannot_be_decoded_stops_the_task_by_default() {
    let cases = [
        (
            RawRecord::new("in", None, Some(b"1"), 0),
            "the key of ",
            "the key is null; use the codec `Opt(..)` or `Ignore` to accept null",
        ),
        (
            RawRecord::new("in", Some(b"a"), Some(b"\xff"), 0),
            "the value of ",
            "invalid utf-8 sequence of 1 bytes from index 0",
        ),
        (
            RawRecord::new("in", Some(b"a"), Some(b"1"), -1),
            "",
            "the timestamp -1 is out of range; set one with `with_timestamps`",
        ),
    ];
    for (record, part, cause) in cases {
        let mut driver = doubler(ErrorHandler::default());
        send(&mut driver, "in", "a=1@0");
        let error = driver.send_raw(record).unwrap_err().to_string();
        assert_eq!(error, format!("cannot decode {part}the record at topic in, partition 0, offset 1: {cause}"));
    }
}

#[test]
fn skipped_records_are_counted() {
    let mut driver = doubler(ErrorHandler::skip());
    send(&mut driver, "in", "a=x@0 -=1@1 a=2@2");
    assert_eq!((read(&mut driver, "out").as_str(), driver.counts().failed), ("a=4@2", 2));
}

#[test]
fn dead_letter_has_the_input_and_its_position() {
    let mut driver = doubler(ErrorHandler::dead_letter("failed"));
    send(&mut driver, "in", "a=1@0 b=x@1 -=2@2");
    let headers = driver.records("failed").remove(0).headers;
    assert!(headers.contains(&("__streams.errors.topic".to_owned(), Some(b"in".to_vec()))));
    assert!(headers.contains(&("__streams.errors.offset".to_owned(), Some(b"1".to_vec()))));
    assert_eq!(read(&mut driver, "failed"), "b=x@1 -=2@2");
}

/// Knows the schemas up to a version, which is the length of a value. Each fetch loads one more.
#[derive(Clone, Default)]
struct Registry(Arc<AtomicUsize>);

impl Registry {
    fn fetch(&self) -> Fetch {
        let known = self.0.clone();
        Box::pin(async move {
            known.fetch_add(1, Relaxed);
            Ok(())
        })
    }
}

impl Codec<String> for Registry {
    fn encode(&self, field: &Field, value: &String, out: &mut Vec<u8>) -> Result<(), CodecError> {
        Str.encode(field, value, out)
    }

    fn decode(&self, field: &Field, bytes: &[u8]) -> Result<String, CodecError> {
        let registry = self.clone();
        if bytes.len() > self.0.load(Relaxed) {
            return Err(CodecError::not_ready(move || registry.fetch()));
        }
        Str.decode(field, bytes)
    }

    fn prepare(&self, field: &Field) -> Option<Fetch> {
        field.is_written.then(|| self.fetch())
    }
}

#[test]
fn codec_is_prepared_and_can_pause_its_task() {
    let (topology, registry) = (Topology::new("app"), Registry::default());
    topology.stream("in", Str, registry.clone()).to("out", Str, registry.clone());
    let mut driver = TestDriver::new(&topology).unwrap();
    assert_eq!(registry.0.load(Relaxed), 1);
    send(&mut driver, "in", "a=xyz@0 b=x@1");
    assert_eq!((read(&mut driver, "out").as_str(), registry.0.load(Relaxed)), ("a=xyz@0 b=x@1", 3));
}

#[test]
fn null_key_fails_where_a_result_would_lack_the_record() {
    let keyless = |topology: &Topology| topology.stream::<Option<String>, String>("in", Opt(Str), Str);
    let fails = |build: &dyn Fn(&Topology)| {
        let topology = Topology::new("app");
        build(&topology);
        let sent = TestDriver::new(&topology).unwrap().send_raw(RawRecord::new("in", None, Some(b"v"), 0));
        sent.inspect_err(|error| assert!(error.to_string().contains("has a null key"), "{error}")).is_err()
    };
    assert!(fails(&|t| drop(t.table::<String, String>("in", "rows", Str, Str))));
    assert!(fails(&|t| drop(keyless(t).group_by_key::<Option<String>>(Opt(Str), Str).count("counts"))));
    assert!(fails(&|t| drop(keyless(t).repartition("moved", Opt(Str), Str))));

    assert!(!fails(&|t| drop(keyless(t).group_by_key::<String>(Str, Str).count("counts"))));
    assert!(!fails(&|t| {
        let rows = t.table::<String, String>("rows", "rows", Str, Str);
        drop(keyless(t).repartition("moved", Opt(Str), Str).join_table(&rows, |_, _| 0));
    }));
}
