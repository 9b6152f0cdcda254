//! Values that a codec would not read back, keys without stable bytes, and the log of dropped records.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::io::{Read, Seek};

use serde::{Deserialize, Serialize};
use vltava_streams::codec::{Codec, CodecError, Field, Json, Opt, Str};
use vltava_streams::testing::{RawRecord, TestDriver, TestOptions, TestTopic};
use vltava_streams::{Data, ErrorHandler, Topology, Windows};

use crate::{ms, send};

fn encoded<T>(codec: impl Codec<T>, value: T) -> Result<String, String> {
    let mut bytes = Vec::new();
    assert!(!codec.is_null(&value));
    codec.encode(&Field::key("topic"), &value, &mut bytes).map_err(|error| error.to_string())?;
    Ok(String::from_utf8(bytes).unwrap())
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum Event {
    Paid { cents: u8 },
    Refunded { cents: u8, reason: String },
    Ratio(f64),
    Wide(u128),
}

#[test]
fn values_that_would_change_are_rejected() {
    let nested = |depth| (0..depth).fold(serde_json::json!(1), |inner, _| serde_json::Value::Array(vec![inner]));
    for (result, cause) in [
        (encoded(Json, Some(f64::NAN)), "NaN"),
        (encoded(Json, Some(())), "null inside `Some`"),
        (encoded(Json, Event::Wide(u128::MAX)), "128-bit"),
        (encoded(Json, nested(128)), "deep nesting"),
        (encoded(Opt(Opt(Str)), Some(None)), "null inside `Some`"),
    ] {
        assert!(result.as_ref().is_err_and(|error| error.contains(cause)), "{cause}: {result:?}");
    }
    assert!(encoded(Json, nested(127)).is_ok());
}

#[test]
fn json_keeps_floats_and_the_order_of_sorted_maps() {
    for number in (1..=2000).map(|n| f64::from(n) / 7.0 * 1.1) {
        assert_eq!(Json.decode(&Field::value("topic"), number.to_string().as_bytes()).ok(), Some(number));
    }
    assert_eq!(encoded(Json, BTreeMap::from([(9, 0), (10, 1)])).unwrap(), r#"{"9":0,"10":1}"#);
}

#[test]
fn json_rejects_input_that_an_untyped_value_would_round() {
    type Row = (f64, BTreeMap<String, serde_json::Value>);
    let read = |text: String| Codec::<Row>::decode(&Json, &Field::value("topic"), text.as_bytes());
    for number in [
        "18446744073709551616",
        "-9223372036854775809",
        "0.1234567890123456789",
        "9007199254740993.0",
        "80046999920793.59",
        "80046999920793.13",
        "80046999920793.5900",
    ] {
        let error = read(format!(r#"[0,{{"a":[{number}]}}]"#)).unwrap_err().to_string();
        assert!(error.contains("would round the number at byte 9"), "{error}");
        assert!(read(format!(r#"[{number},{{"a":"{number}","b":0.5}}]"#)).is_ok(), "{number}");
    }
    for number in [
        "18446744073709551615",
        "0.30000000000000004",
        "80046999920793.12",
        "1.50000000000000000000",
        "0.10000000000000000555",
        "1234567890.1199999",
        "12345678000000000461897728.000000",
    ] {
        assert!(read(format!(r#"[0,{{"a":{number}}}]"#)).is_ok(), "{number}");
    }
}

#[test]
fn json_rejects_underflow_and_rounding_in_untagged_enums() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Either<T> {
        Integer(i64),
        Other(T),
    }
    #[derive(Serialize, Deserialize)]
    struct Row {
        single: Option<f32>,
        double: Option<f64>,
        value: Option<serde_json::Value>,
        untagged: Option<Untagged>,
        float: Option<Either<f64>>,
        zero: f64,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(transparent)]
    struct Untagged(Either<serde_json::Value>);

    for (number, rejecting) in [
        ("1e-400", "single double value untagged float"),
        ("-0.01E-99999999999", "single double value untagged float"),
        ("1.2345e-323", "single value untagged"),
        ("1e-60", "single"),
        ("0.0e-400", ""),
        ("1.5e-7", ""),
        ("18446744073709551617", "value untagged"),
        ("0.1234567890123456789", "value untagged"),
    ] {
        let rejects = |name: &&str| {
            let text = format!(r#"{{"zero":0.0,"{name}":{number}}}"#);
            Codec::<Row>::decode(&Json, &Field::value("topic"), text.as_bytes()).is_err()
        };
        let names = ["single", "double", "value", "untagged", "float", "ignored"];
        assert_eq!(Vec::from_iter(names.into_iter().filter(rejects)).join(" "), rejecting, "{number}");
    }
}

#[test]
fn key_with_a_fixed_hasher_keeps_its_bytes() {
    let key: HashMap<u8, u8, BuildHasherDefault<DefaultHasher>> = (0..30).map(|number| (number, 0)).collect();
    assert_eq!(serde_json::to_string(&key).unwrap(), encoded(Json, key).unwrap());
}

#[test]
fn repeated_subscription_of_a_row_with_stable_bytes_keeps_the_hash_that_java_accepts() {
    let topology = Topology::new("app");
    let [left, right] = ["left", "right"].map(|name| topology.table::<String, String>(name, name, Str, Str));
    left.join_by_foreign_key(&right, "a", |_, value| value.clone(), |_, value| value.clone()).to("out", Str, Str);
    let mut driver = TestDriver::new(&topology).unwrap();
    send(&mut driver, "right", "r=x@0");
    send(&mut driver, "left", "l=r@0");
    let outdated = RawRecord::new("app-a-subscription-response-topic", Some(&b"l"[..]), Some(&[0_u8; 18][..]), 0);
    driver.send_raw(outdated).unwrap();
    let sent = driver.records("app-a-subscription-registration-topic");
    let hash = |index: usize| sent[index].value.as_ref().unwrap()[2..18].to_vec();
    assert_eq!((sent.len(), hash(0)), (2, hash(1)));
}

/// Returns the error of storing `value` as an aggregate.
fn store_error<T: Data>(codec: impl Codec<T>, value: T, cache_bytes: usize) -> String {
    let topology = Topology::new("app");
    topology.stream("in", Str, Str).group_by_key(Str, Str).aggregate(
        "rows",
        codec,
        move || value.clone(),
        |_, _, _| (),
    );
    let mut driver = TestDriver::with_options(&topology, TestOptions::default().cache_bytes(cache_bytes)).unwrap();
    let result = driver.send(&TestTopic::new("in", Str, Str), "ada", "x", 0).and_then(|()| driver.commit());
    assert_eq!(driver.records("app-rows-changelog"), []);
    result.unwrap_err().to_string()
}

struct WriteOnly;

impl Codec<String> for WriteOnly {
    fn encode(&self, field: &Field, value: &String, out: &mut Vec<u8>) -> Result<(), CodecError> {
        Str.encode(field, value, out)
    }

    fn decode(&self, _: &Field, _: &[u8]) -> Result<String, CodecError> {
        Err(CodecError::invalid("unreadable"))
    }
}

#[test]
fn store_rejects_a_value_that_it_would_not_read_back() {
    for cache_bytes in [0, 1 << 20] {
        for error in [
            store_error(Json, Event::Ratio(f64::NAN), cache_bytes),
            store_error(Json, Event::Refunded { cents: 1, reason: "late".to_owned() }, cache_bytes),
            store_error(WriteOnly, String::new(), cache_bytes),
        ] {
            assert!(
                error.contains(r#"topic in, partition 0, offset 0: key "ada": cannot write to store rows"#),
                "{error}"
            );
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Labels {
    #[serde(flatten)]
    all: HashMap<String, u8>,
}

#[test]
fn key_without_stable_bytes_stops_the_task() {
    let topology = Topology::new("app");
    topology.table::<Labels, String>("in", "rows", Json, Str);
    let labels = Labels { all: (0..30).map(|number| (number.to_string(), number)).collect() };
    let input = TestTopic::<Labels, String>::new("in", Json, Str);
    let error = TestDriver::new(&topology).unwrap().send(&input, labels, "x", 0).unwrap_err().to_string();
    assert!(error.contains("store rows gives equal keys different bytes"), "{error}");
}

#[test]
fn dropped_records_are_counted_and_logged_at_a_limited_rate() {
    let mut file = tempfile::tempfile().unwrap();
    // With only one subscriber, tracing would cache that the other tests' threads have none.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(file.try_clone().unwrap()).finish();
    let _guard = tracing::subscriber::set_default(subscriber);
    let topology = Topology::new("app");
    topology
        .stream("in", Opt(Str), Str)
        .group_by_key(Str, Str)
        .windowed_by(Windows::tumbling(ms(10)).grace(ms(0)))
        .count("counts");
    let options = TestOptions::default().error_handler(ErrorHandler::skip());
    let mut driver = TestDriver::with_options(&topology, options).unwrap();
    (0..50).for_each(|_| send(&mut driver, "in", "a=x@100 a=x@0 -=x@100 a=-@100"));
    driver.advance_wall_clock(ms(60_000)).unwrap();
    send(&mut driver, "in", "a=x@0");
    let (counts, mut log) = (driver.counts(), String::new());
    file.rewind().and_then(|()| file.read_to_string(&mut log)).unwrap();
    assert_eq!((counts.late, counts.dropped, counts.failed, log.lines().count()), (51, 50, 50, 31), "{log}");
    assert!(log.contains(r#"late record topic="in" partition=0 offset=200 timestamp=0 left_out=40"#), "{log}");
}
