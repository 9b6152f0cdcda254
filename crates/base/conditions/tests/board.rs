//! Raising, clearing, retries, limits and the services' reports.
#![allow(clippy::unwrap_used, reason = "the helpers are test code")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conditions::table::{self, logs};
use conditions::{Condition, Conditions, Kind, MAX_PER_NAME, Owner, Rejected, Report, Source};
use observe::Registry;
use proptest::prelude::*;
use runtime::{Clock, Random};
use types::Backoff;

const SECOND: Duration = Duration::from_secs(1);
static DELAYED: Kind = Kind { patience: Duration::from_secs(5), ..logs::CORRUPT_LOG };

fn board() -> (Conditions, Clock) {
    let clock = Clock::manual(1_000_000);
    (Conditions::of_node("broker", 1, clock.clone(), Random::seeded(1)), clock)
}

fn about(partition: i32) -> Condition {
    DELAYED.because("a cause").partition("t", partition).path("/data/t")
}

fn metric(conditions: &Conditions, name: &str) -> usize {
    let (registry, conditions) = (Registry::default(), conditions.clone());
    registry.collect_with(move |page| conditions.print(page));
    let page = registry.print();
    let line = page.lines().find(|it| it.starts_with(&format!("vltava_condition{{name=\"{name}\""))).unwrap();
    line.rsplit_once(' ').unwrap().1.parse().unwrap()
}

#[test]
fn transient_failure_is_announced_late_and_lasting_one_at_once() {
    let (conditions, clock) = board();
    let mut retry = conditions.retry(Backoff::constant(SECOND));
    retry.passing(about(0));
    clock.advance(4 * SECOND);
    retry.passing(about(0));
    assert_eq!(conditions.list().conditions, []);
    clock.advance(SECOND);
    let listed = conditions.list().conditions.remove(0);
    assert_eq!((listed.since_ms, listed.problem.as_str()), (1_000_000, "broker 1 has corrupt logs"));
    assert_eq!(listed.command, "vltava log verify /data/t");
    retry.succeeded();
    assert_eq!(conditions.list().conditions, []);
    retry.lasting(about(1));
    retry.lasting(about(2));
    assert_eq!(conditions.list().conditions.iter().map(|it| it.subject.partition).collect::<Vec<_>>(), [Some(2)]);
    drop(retry);
    assert_eq!(conditions.list().conditions, []);
}

#[test]
fn conditions_beyond_the_limit_are_counted_and_listed_later() {
    let (conditions, clock) = board();
    let (raiser, all) = (conditions.raiser(), MAX_PER_NAME as i32 + 50);
    raiser.set((0..all).map(about));
    assert_eq!(metric(&conditions, "corrupt-log"), 0);
    clock.advance(5 * SECOND);
    let listing = conditions.list();
    assert_eq!((listing.conditions.len(), listing.unlisted[0].count), (MAX_PER_NAME, 50));
    assert_eq!(metric(&conditions, "corrupt-log"), all as usize);
    raiser.set((all - 10..all).map(about));
    clock.advance(5 * SECOND);
    let listing = conditions.list();
    assert_eq!((listing.conditions.len(), listing.unlisted.len()), (10, 0));
}

fn report(group: &str, reporter: &str, count: usize) -> Report {
    let kind = table::all().find(|it| it.source == Source::Service).unwrap();
    let conditions = (0..count).map(|number| kind.because("x".repeat(1_000)).key(number).describe(reporter, None, 5));
    Report { owner: Owner::Group(group.to_owned()), reporter: reporter.to_owned(), conditions: conditions.collect() }
}

#[test]
fn report_cannot_choose_its_remedy_or_a_nodes_name_and_expires() {
    let (conditions, clock) = board();
    let mut report = report("connect", "worker", 1);
    let expected = report.conditions[0].command.clone();
    report.conditions[0].command = "something else".to_owned();
    report.conditions.push(about(0).describe("broker 1", Some(1), 5));
    conditions.accept(report).unwrap();
    let listed = conditions.list().conditions;
    assert_eq!(listed.iter().map(|it| &it.command).collect::<Vec<_>>(), [&expected]);
    assert_eq!(metric(&conditions, &listed[0].name), 1);
    clock.advance(10 * SECOND);
    assert_eq!(conditions.list().conditions, []);
}

#[test]
fn one_owner_cannot_take_the_memory_of_all_reports() {
    let (conditions, _) = board();
    let results: Vec<_> = (0..100).map(|number| conditions.accept(report("a", &number.to_string(), 50))).collect();
    assert_eq!((results[0], results[99]), (Ok(()), Err(Rejected)));
    assert_eq!(conditions.accept(report("b", "worker", 50)), Ok(()));
    assert!(conditions.list().conditions.len() < 1_000);
}

proptest! {
    /// A condition is listed exactly if a raiser holds it, and it was urgent or has lasted for its grace period.
    #[test]
    fn listing_follows_the_raisers(steps in prop::collection::vec((0..6_u8, 0..3_usize, 0..4_i32), 0..80)) {
        let (conditions, clock) = board();
        let mut raisers: Vec<_> = (0..3).map(|_| conditions.raiser()).collect();
        let mut held: BTreeSet<(usize, i32)> = BTreeSet::new();
        let mut due: BTreeMap<i32, Duration> = BTreeMap::new();
        for (step, raiser, partition) in steps {
            match step {
                0 => raisers[raiser].raise(about(partition)),
                1 => raisers[raiser].raise_now(about(partition)),
                2 => raisers[raiser].set([about(partition)]),
                3 => raisers[raiser].clear_where(&DELAYED, |it| it.partition == Some(partition)),
                4 => raisers[raiser] = conditions.raiser(),
                _ => clock.advance(3 * SECOND),
            }
            held.retain(|&it| match step {
                2 | 4 => it.0 != raiser,
                3 => it != (raiser, partition),
                _ => true,
            });
            if step <= 2 {
                held.insert((raiser, partition));
                due.entry(partition).or_insert(clock.monotonic() + DELAYED.patience);
            }
            due.extend((step == 1).then_some((partition, Duration::ZERO)));
            due.retain(|partition, _| held.iter().any(|it| it.1 == *partition));
            let expected: Vec<i32> = due.iter().filter(|(_, due)| **due <= clock.monotonic()).map(|it| *it.0).collect();
            let listed: Vec<i32> = conditions.list().conditions.iter().filter_map(|it| it.subject.partition).collect();
            prop_assert_eq!(metric(&conditions, "corrupt-log"), expected.len());
            prop_assert_eq!(listed, expected);
        }
    }
}

#[test]
fn metrics_name_a_bounded_number_of_problems() {
    let (conditions, _) = board();
    let raiser = conditions.raiser();
    let unreachable = logs::LEADER_UNREACHABLE.because("a cause").node(3);
    let lost =
        |topic: &str, partition| logs::RECORDS_LOST.because("a cause").partition(topic, partition).with("time", 1);
    raiser.raise_now(unreachable);
    for partition in 0..2 {
        raiser.raise_now(lost("orders", partition));
    }
    for number in 0..30 {
        let group = format!("{number}{}", "é".repeat(1_000));
        raiser.raise_now(table::queues::DEAD_LETTERS_DISABLED.because("a cause").group(group));
    }

    let (registry, printed) = (Registry::default(), conditions.clone());
    registry.collect_with(move |page| printed.print(page));
    let page = registry.print();
    let series: Vec<&str> = page.lines().filter_map(|it| it.strip_prefix("vltava_condition_problem")).collect();
    let expected = [
        r#"{name="records-lost",severity="error",problem="committed records are lost (topic orders)"} 2"#,
        r#"{name="leader-unreachable",severity="error",problem="broker 1 cannot fetch from broker 3",broker="3"} 1"#,
    ];
    assert_eq!(series[..2], expected);
    assert_eq!(series.len(), 12);
    assert!(series.iter().all(|it| it.len() < 500));
    assert_eq!(metric(&conditions, "dead-letters-disabled"), 30);
}

#[test]
fn single_problems_are_marked_as_effects_and_never_hide_one_with_its_own_cause() {
    let (conditions, _) = board();
    let raiser = conditions.raiser();
    let stalled = |topic: &str| table::tables::TABLE_STALLED.because("a cause").topic(topic).with("url", "u");
    for number in 0..30 {
        raiser.raise_now(stalled(&format!("a{number}")).waiting_for_store(true));
    }
    raiser.raise_now(stalled("solo"));
    raiser.raise_now(stalled("users"));

    let offline = conditions::finding::Finding::error("offline", "");
    let offline = offline.affecting([types::TopicPartition::new("solo", 0)]).unwrap();
    let (registry, printed) = (Registry::default(), conditions.clone());
    registry.collect_with(move |page| printed.print_with(vec![offline.clone()], page));
    let page = registry.print();
    let count =
        |metric: &str, text: &str| page.lines().filter(|it| it.starts_with(metric) && it.contains(text)).count();
    assert_eq!(count("vltava_condition_problem", "topic users"), 1);
    assert_eq!(count("vltava_explained_problem", "topic users"), 0);
    assert_eq!(count("vltava_explained_problem", "cause=\"store-failing\""), 9);

    raiser.clear_where(&table::tables::TABLE_STALLED, |it| it.topic.as_ref().is_some_and(|name| name.starts_with('a')));
    let page = registry.print();
    let effects: Vec<&str> = page.lines().filter(|it| it.starts_with("vltava_explained_problem")).collect();
    assert!(matches!(effects[..], [only] if only.contains("topic solo") && only.contains("offline")), "{effects:?}");
}
