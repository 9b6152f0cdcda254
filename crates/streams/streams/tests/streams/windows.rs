//! Windows: idle input, late records, early timestamps and queries.

use vltava_streams::codec::Str;
use vltava_streams::testing::{TestDriver, TestOptions};
use vltava_streams::{Materialized, Table, Topology, Windowed, Windows};

use crate::{ms, read, send};

fn write(counts: &Table<Windowed<String>, i64>) {
    counts
        .updates()
        .map(|w, count| (format!("{}:{}-{}", w.key, w.start, w.end), count.to_string()))
        .to("out", Str, Str);
}

#[test]
fn idle_input_closes_windows_when_the_wall_clock_reaches_their_end() {
    let topology = Topology::new("app");
    let windows = Windows::tumbling(ms(100)).grace(ms(10)).close_when_idle(ms(20));
    write(&topology.stream("in", Str, Str).group_by_key(Str, Str).windowed_by(windows).count("counts"));
    let mut driver = TestDriver::with_options(&topology, TestOptions::default().cache_bytes(1 << 20)).unwrap();
    send(&mut driver, "in", "a=x@40 a=x@50");
    driver.advance_wall_clock(ms(59)).unwrap();
    assert_eq!(read(&mut driver, "out"), "");
    driver.advance_wall_clock(ms(1)).unwrap();
    assert_eq!(read(&mut driver, "out"), "a:0-100=2@50");
    driver.advance_wall_clock(ms(1_000_000)).unwrap();
    driver.restart().unwrap();
    send(&mut driver, "in", "a=x@60 a=x@150 b=x@210");
    assert_eq!(read(&mut driver, "out"), "a:100-200=1@150", "the closed window stays closed, and the next one is open");
}

#[test]
fn late_records_have_their_own_stream_after_a_restart_too() {
    let topology = Topology::new("app");
    let grouped = topology.stream("in", Str, Str).group_by(Str, Str, |key, _| key.to_uppercase());
    let windowed = grouped.windowed_by(Windows::hopping(ms(100), ms(50)));
    windowed.late_records().to("late", Str, Str);
    write(&windowed.count("counts"));
    let mut driver = TestDriver::new(&topology).unwrap();
    send(&mut driver, "in", "a=x@200");
    driver.restart().unwrap();
    send(&mut driver, "in", "a=partly@160 a=wholly@149");
    assert_eq!(read(&mut driver, "late"), "A=wholly@149");
    assert_eq!(read(&mut driver, "out"), "A:150-250=1@200 A:200-300=1@200 A:150-250=2@200");
}

#[test]
fn final_results_survive_a_jump_in_time_with_default_retention() {
    let topology = Topology::new("app");
    let grouped = topology.stream("in", Str, Str).group_by_key(Str, Str);
    write(&grouped.windowed_by(Windows::session(ms(10)).grace(ms(0)).emit_on_close()).count("counts"));
    let mut driver = TestDriver::new(&topology).unwrap();
    send(&mut driver, "in", "a=x@5 b=x@15");
    assert_eq!(read(&mut driver, "out"), "");
    send(&mut driver, "in", "c=x@100000");
    assert_eq!(read(&mut driver, "out"), "a:5-5=1@5 b:15-15=1@15");
}

#[test]
fn early_records_share_the_first_sliding_window() {
    let topology = Topology::new("app");
    let windows = Windows::sliding(ms(10)).grace(ms(100));
    write(&topology.stream("in", Str, Str).group_by_key(Str, Str).windowed_by(windows).count("counts"));
    let mut driver = TestDriver::new(&topology).unwrap();
    send(&mut driver, "in", "a=x@2 a=x@6 a=x@4");
    assert_eq!(read(&mut driver, "out"), "a:0-10=1@2 a:3-13=1@6 a:0-10=2@6 a:3-13=2@6 a:5-15=1@6 a:0-10=3@6");
}

#[test]
fn windows_and_sessions_can_be_queried() {
    let topology = Topology::new("app");
    let grouped = topology.stream("in", Str, Str).group_by_key(Str, Str);
    let retained = |name| Materialized::new(name).retention(ms(1000));
    grouped.windowed_by(Windows::tumbling(ms(100)).grace(ms(0))).count(retained("windows"));
    grouped
        .windowed_by(Windows::session(ms(20)).grace(ms(0)))
        .reduce(retained("sessions"), |text, more| text.push_str(more));
    let mut driver = TestDriver::with_options(&topology, TestOptions::default().partitions(3)).unwrap();
    send(&mut driver, "in", "a=x@10 a=y@20 ab=z@30 a=z@150");
    let window = |key: &str, start, end| Windowed { key: key.to_owned(), start, end };
    let (key, windows) = ("a".to_owned(), driver.stores().window::<String, i64>("windows").unwrap());
    assert_eq!(windows.fetch(&key, 0, 100).unwrap(), [(window("a", 0, 100), 2), (window("a", 100, 200), 1)]);
    assert_eq!(windows.fetch_all(0, 99).unwrap().len(), 2);
    let sessions = driver.stores().session::<String, String>("sessions").unwrap();
    assert_eq!(sessions.fetch(&key, 15, 149).unwrap(), [(window("a", 10, 20), "xy".to_owned())]);
    let error = driver.stores().key_value::<String, i64>("windows").err().unwrap();
    assert!(error.to_string().starts_with("store windows is not a key-value store"), "{error}");
}

#[test]
fn an_unlimited_window_takes_every_record_from_its_start() {
    let topology = Topology::new("app");
    let windowed = topology.stream("in", Str, Str).group_by_key(Str, Str).windowed_by(Windows::unlimited(10));
    windowed.late_records().to("late", Str, Str);
    write(&windowed.count("counts"));
    let mut driver = TestDriver::new(&topology).unwrap();
    send(&mut driver, "in", "a=x@9 a=x@9000000000000");
    driver.restart().unwrap();
    send(&mut driver, "in", "a=x@10");
    assert_eq!(read(&mut driver, "out"), format!("a:10-{0}=1@9000000000000 a:10-{0}=2@9000000000000", i64::MAX));
    assert_eq!(read(&mut driver, "late"), "a=x@9");
    let stored = driver.stores().window::<String, i64>("counts").unwrap().fetch_all(0, i64::MAX).unwrap();
    assert_eq!(stored, [(Windowed { key: "a".to_owned(), start: 10, end: i64::MAX }, 2)]);

    let topology = Topology::new("app");
    let grouped = topology.stream("in", Str, Str).group_by_key(Str, Str);
    grouped.windowed_by(Windows::unlimited(0).emit_on_close()).count("counts");
    assert!(topology.validate().unwrap_err().to_string().contains("never closes"));
}
