//! Compares the topologies with what Kafka Streams 4.3.1 produced for the same input.
#![allow(clippy::disallowed_methods, reason = "the tests read their fixtures")]

use std::collections::BTreeMap;

use serde::Deserialize;
use vltava_streams::testing::{RawRecord, TestDriver, TestOptions};

use super::{Input, Output, options, process, results, topologies};

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/vectors");

#[derive(Deserialize)]
struct Vector {
    topology: String,
    order: String,
    input: Vec<Input>,
    expected: Vec<Output>,
}

fn vectors() -> Vec<Vector> {
    let paths = std::fs::read_dir(DIRECTORY).unwrap().map(|entry| entry.unwrap().path());
    let files = paths.filter(|path| path.extension().is_some_and(|extension| extension == "json"));
    let vectors: Vec<_> =
        files.map(|path| serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()).collect();
    assert_eq!(vectors.len(), 43);
    vectors
}

impl Vector {
    /// Runs the input, and calls `between` with each record's index before that record.
    fn run(&self, options: TestOptions, between: &dyn Fn(&mut TestDriver, usize)) -> (TestDriver, Vec<Output>) {
        let mut driver = TestDriver::with_options(&topologies::build(&self.topology).unwrap(), options).unwrap();
        let mut outputs = Vec::new();
        for (index, input) in self.input.iter().enumerate() {
            between(&mut driver, index);
            outputs.extend(process(&mut driver, index, input).unwrap());
        }
        driver.commit().unwrap();
        outputs.extend(results(&mut driver, self.input.len()));
        (driver, outputs)
    }

    /// Describes the first result that is not the expected one.
    fn difference(&self, mut actual: Vec<Output>) -> Option<String> {
        let mut expected = self.expected.clone();
        if self.order == "any" {
            for outputs in [&mut actual, &mut expected] {
                outputs.iter_mut().for_each(|output| output.4 = 0);
                outputs.sort();
            }
        }
        let index = (0..actual.len().max(expected.len())).find(|index| actual.get(*index) != expected.get(*index))?;
        Some(format!("{}: result {index} is {:?}, not {:?}", self.topology, actual.get(index), expected.get(index)))
    }
}

fn assert_none(differences: impl Iterator<Item = String>) {
    let differences: Vec<_> = differences.collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

fn check_all(between: &dyn Fn(&mut TestDriver, usize)) {
    assert_none(vectors().iter().filter_map(|vector| vector.difference(vector.run(options(), between).1)));
}

#[test]
fn results_equal_those_of_kafka_streams() {
    check_all(&|_, _| ());
}

#[test]
fn restarts_from_the_changelogs_change_no_result() {
    check_all(&|driver, index| {
        if index % 23 == 5 {
            driver.restart().unwrap();
        }
    });
}

#[test]
#[ignore = "restarts before each of the records"]
fn restart_at_any_point_changes_no_result() {
    check_all(&|driver, _| driver.restart().unwrap());
}

/// A cache omits intermediate updates, but the last value of each key is the same. The tiny cache is evicted often.
#[test]
fn caches_change_no_final_value() {
    let last_values = |outputs: &[Output]| {
        let mut values: BTreeMap<_, _> =
            outputs.iter().map(|(topic, key, value, ..)| ((topic.clone(), key.clone()), value.clone())).collect();
        values.retain(|_, value| value.is_some());
        values
    };
    let vectors = vectors();
    let runs =
        vectors.iter().filter(|vector| vector.order == "exact").flat_map(|vector| [(vector, 1000), (vector, 1 << 20)]);
    assert_none(runs.filter_map(|(vector, bytes)| {
        let commit_sometimes = |driver: &mut TestDriver, index| {
            if index % 50 == 49 {
                driver.commit().unwrap();
            }
        };
        let (_, outputs) = vector.run(options().cache_bytes(bytes), &commit_sometimes);
        (last_values(&outputs) != last_values(&vector.expected))
            .then(|| format!("{} with {bytes} bytes", vector.topology))
    }));
}

/// Returns the name here of the store or topic for which Java generated `name`.
fn own_name(topology: &str, name: &str) -> String {
    let outer = if topology == "stream-outer-join" { "outer" } else { "left" };
    let shared = format!("join-{outer}-shared-join-store");
    let names = [
        ("KSTREAM-REPARTITION", "groups"),
        ("KSTREAM-TOTABLE", "left"),
        ("SUPPRESS", "held"),
        ("JOINTHIS", "join-this-join-store"),
        ("JOINOTHER", "join-other-join-store"),
        ("OUTERTHIS", "join-outer-this-join-store"),
        ("OUTEROTHER", "join-outer-other-join-store"),
        ("OUTERSHARED", &shared),
        ("SUBSCRIPTION-REGISTRATION", "join-subscription-registration"),
        ("SUBSCRIPTION-RESPONSE", "join-subscription-response"),
        ("SUBSCRIPTION-STATE", "join-subscription-store"),
        ("left-STATE", "left"),
        ("right-STATE", "right"),
        ("rows", "left"),
        ("STATE-STORE", "result"),
    ];
    let suffix = name.rsplit('-').next().unwrap();
    names.iter().find(|(part, _)| name.contains(part)).map_or(name.to_owned(), |(_, own)| format!("app-{own}-{suffix}"))
}

#[test]
fn internal_topics_have_the_bytes_of_kafka_streams() {
    let hex = |bytes: &Option<Vec<u8>>| {
        bytes.as_ref().map_or("null".to_owned(), |bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect())
    };
    let text = std::fs::read_to_string(format!("{DIRECTORY}/internal-topics.txt")).unwrap();
    // Java reports a count's initial value 0 as the old value of a new window. This library reports no old value.
    let text = text.replace("000000080000000000000000fffffffe", "ffffffffffffffff");
    let drivers: BTreeMap<_, _> =
        vectors().iter().map(|v| (v.topology.clone(), v.run(options(), &|_, _| ()).0)).collect();
    let (mut differences, mut topic, mut records) = (Vec::new(), "", Vec::new());
    for line in text.lines() {
        let fields: Vec<_> = line.split_whitespace().collect();
        if !line.starts_with(' ') {
            (topic, records) = (line, drivers[fields[0]].records(&own_name(fields[0], fields[1])));
            continue;
        }
        let has_sampled_bytes = |record: &RawRecord| {
            let timestamp = if fields[2] == "-" { "-".to_owned() } else { record.timestamp.to_string() };
            let headers: String = record.headers.iter().map(|(key, value)| format!(" {key}={}", hex(value))).collect();
            format!("{} {} {timestamp}{headers}", hex(&record.key), hex(&record.value)) == line.trim()
        };
        // Java logs the changes of a suppression buffer within one commit in the order of a hash set.
        let candidates = if topic.contains("SUPPRESS") { 2 } else { 1 };
        match records.iter().take(candidates).position(has_sampled_bytes) {
            Some(position) => drop(records.remove(position)),
            None => differences.push(format!("{topic}: {:?}, not {line}", records.first())),
        }
    }
    assert_none(differences.into_iter());
}
