//! Records from the shell: filters, chosen fields, and JSON and CSV files as input.

use crate::terminal::user::{Outcome, User};

const ORDERS: &str = r#"[
  {"key": "ann", "value": {"total": 120.50, "note": "=1+1"}, "headers": {"source": "web"}},
  {"key": "bob", "value": {"total": 7}},
  {"key": "ann", "value": "not JSON"},
  {"key": "bob", "value": {"total": 300}},
  {"key": "ann", "value": null}
]"#;

async fn user_with_orders() -> User {
    let user = User::with_orders(&[]).await;
    user.write("orders.json", ORDERS);
    user.run("produce orders orders.json --json-values --json-lines -p 0 --timestamp 2026-01-31T12:00").succeeded();
    user
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_matching_records_are_printed_and_counted() {
    let user = user_with_orders().await;
    let offsets = |flags: &str| user.run(&format!("consume --topic orders --format %o, {flags}")).succeeded().out;
    assert_eq!(offsets("--from-beginning --follow -n 2"), "0,1,");
    assert_eq!(offsets("--filter value.total>100"), "0,3,");
    assert_eq!(offsets("--filter value.total>100 --filter key=='bob'"), "3,");
    assert_eq!(offsets("--key ann"), "0,2,4,");
    assert_eq!(offsets("--key bob --count 1"), "1,");
    assert_eq!(offsets("--key bob --last 1"), "3,");
    assert_eq!(offsets("--key ann --last 2"), "2,4,");

    assert_eq!(user.run("consume orders --key an").succeeded().err, "no match in 5 records\n");
    let mistake = user.run("consume orders --filter total>1");
    assert!(mistake.code == 2 && mistake.err.contains("At character 1"), "{mistake:?}");
    // The group would commit the records that the filter has left out.
    assert_eq!(user.run("consume orders --key ann --group billing").code, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fields_are_printed_as_json_as_csv_and_in_the_long_form() {
    let user = user_with_orders().await;
    assert_eq!(
        user.run("consume orders --fields value,header.source -n 1").succeeded().out,
        "{\"value\":{\"total\":120.50,\"note\":\"=1+1\"},\"header.source\":\"web\"}\n"
    );

    let csv = user.run("consume orders --csv --fields offset,value.total,value.note -n 3").succeeded();
    assert_eq!(csv.out, "\"offset\",\"value.total\",\"value.note\"\n0,\"120.50\",\"=1+1\"\n1,\"7\",\n2,,\n");
    assert_eq!(csv.err, "");
    let exported = |line: &str| {
        let mut to_file = user.command(line);
        to_file.stdout(std::fs::File::create(user.path("export")).unwrap());
        assert_eq!(Outcome::of(to_file).succeeded().err, "");
        std::fs::read_to_string(user.path("export")).unwrap()
    };
    user.write("query", "SELECT '=1+1' AS note");
    for line in ["consume orders --csv --fields value.note -n 1", "sql -f query --csv"] {
        let header = if line.starts_with("sql") { "\"note\"" } else { "\"value.note\"" };
        assert_eq!(exported(line), format!("{header}\n\"=1+1\"\n"));
        assert_eq!(exported(&format!("{line} --spreadsheet")), format!("\u{feff}{header}\n\"'=1+1\"\n"));
    }

    let long = user.run("consume orders --long --key ann").succeeded().out;
    let lines: Vec<_> = long.lines().map(|line| line.strip_prefix("2026-01-31T12:00:00.000Z  orders-0@")).collect();
    let first = r#"0  ann  {"total":120.50,"note":"=1+1"}  [source=web]"#;
    assert_eq!(lines, [first, "2  ann  not JSON", "4  ann  (tombstone)"].map(Some));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_filter_compares_times_as_instants() {
    let user = User::with_orders(&[]).await;
    let times = ["2026-01-31T12:00:00Z", "2026-01-31T12:00:00.500Z", "2026-01-31T13:00:00+02:00"];
    let lines = times.map(|time| format!("{{\"at\":\"{time}\"}}\n"));
    user.write("times", lines.concat());
    user.run("produce orders -p 0 times").succeeded();
    assert_eq!(user.run(r#"consume orders --filter value.at>"2026-01-31T12:00:00Z""#).succeeded().out, lines[1]);
    let mut without_zone = user.command("consume orders");
    without_zone.args(["--filter", "value.at > '2026-01-31 12:00'"]);
    assert_eq!(Outcome::of(without_zone).succeeded().out, lines[1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn csv_and_indented_json_become_records_and_are_warned_of_as_lines() {
    let user = User::with_orders(&[]).await;
    let utf_16: Vec<u8> = "\u{feff}id\tcity\r\n007\tPlzeň\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    user.write("unicode.csv", utf_16);
    user.write("excel.csv", b"id;city\r\n8;\"K\xf6ln; Deutz\"\r\n;\r\n");
    user.write("order.json", "{\n  \"id\": 9\n}\n");
    user.write("keyed", "a:1\rb:2\r");
    user.run("produce orders -p 0 --csv unicode.csv excel.csv --encoding cp1252").succeeded();
    user.run("produce orders -p 0 --json-values order.json").succeeded();
    user.run("produce orders -p 0 --key-separator : keyed").succeeded();
    let expected = [r#"{"id":"007","city":"Plzeň"}"#, r#"{"id":"8","city":"Köln; Deutz"}"#, r#"{"id":9}"#, "1", "2"];
    assert_eq!(user.run("consume orders").succeeded().out.lines().collect::<Vec<_>>(), expected);

    assert!(user.run("produce orders order.json").succeeded().err.contains("--json-values"));
    assert!(user.run("produce orders excel.csv --encoding cp1252").succeeded().err.contains("--csv"));
    assert!(
        user.run("produce orders excel.csv --csv --key id --encoding cp1252").succeeded().err.contains("not a column")
    );
    for flag in ["--csv", "--json-values"] {
        user.run(&format!("produce orders /dev/zero {flag}")).failed_with("line 1: ");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_commits_nothing_for_a_reader_that_has_left() {
    let user = user_with_orders().await;
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = user.command("consume orders --group billing");
    command.stdout(writer);
    Outcome::of(command).succeeded();
    assert_eq!(user.run("consume orders --group billing").succeeded().out.lines().count(), 5);
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_commits_exactly_the_records_that_the_reader_of_a_pipe_has_taken() {
    use std::io::{BufRead, Read};
    use std::os::fd::OwnedFd;

    let user = User::with_orders(&[]).await;
    user.run("configs alter --group workers --set share.auto.offset.reset=earliest").succeeded();
    user.write("numbers", (0..100).map(|number| format!("{number}\n")).collect::<String>());
    user.run("produce orders numbers -p 0").succeeded();
    for group in ["--group billing", "--group workers --share", "--group socket"] {
        let (reader, writer): (OwnedFd, OwnedFd) = if group.ends_with("socket") {
            std::os::unix::net::UnixStream::pair().map(|(reader, writer)| (reader.into(), writer.into())).unwrap()
        } else {
            std::io::pipe().map(|(reader, writer)| (reader.into(), writer.into())).unwrap()
        };
        let mut child = user.command(&format!("consume orders {group} --count 100")).stdout(writer).spawn().unwrap();
        // Like `head`, this reader discards what it has read ahead.
        let mut reader = std::io::BufReader::new(std::fs::File::from(reader));
        assert_eq!(reader.by_ref().lines().take(23).count(), 23);
        // It leaves in the middle of the next record.
        reader.get_mut().read_exact(&mut [0]).unwrap();
        drop(reader);
        assert!(child.wait().unwrap().success());
        assert_eq!(user.run(&format!("consume orders {group} --count 1")).succeeded().out, "23\n", "{group}");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_that_outlasts_the_poll_interval_or_the_lock_gets_each_record_once() {
    use std::io::{BufRead, BufReader};
    use std::process::Stdio;

    let user = User::with_orders(&[("group.share.min.record.lock.duration.ms", "1000")]).await;
    let timeout_ms = 4000 + testkit::stall_allowance_ms();
    let lock = format!("--set share.record.lock.duration.ms={timeout_ms}");
    user.run(&format!("configs alter --group workers --set share.auto.offset.reset=earliest {lock}")).succeeded();
    for (partition, numbers) in [0..10, 10..20].into_iter().enumerate() {
        user.write("numbers", numbers.map(|number| format!("{number}\n")).collect::<String>());
        user.run(&format!("produce orders numbers -p {partition}")).succeeded();
    }

    let groups = [format!("billing --set max.poll.interval.ms={timeout_ms}"), "workers --share".to_owned()];
    let mut readers = groups.map(|group| {
        let mut command = user.command(&format!("consume orders --group {group}"));
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        let first = Vec::from_iter(lines.by_ref().take(3));
        (child, first.into_iter().chain(lines))
    });
    tokio::time::sleep(std::time::Duration::from_millis(timeout_ms + 1000)).await;
    for (child, lines) in &mut readers {
        let mut numbers = Vec::from_iter(lines.map(|line| line.parse::<i32>().unwrap()));
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..20));
        assert!(child.wait().unwrap().success());
        let errors = std::io::read_to_string(child.stderr.take().unwrap()).unwrap();
        assert!(!errors.contains("warning"), "{errors}");
    }
    assert_eq!(user.run("consume orders --group billing").succeeded().out, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_state_of_a_captured_table_with_a_truncate_or_a_new_read_is_left_to_sql() {
    let user = User::with_orders(&[]).await;
    for (partition, header) in ["__vltava.filler.key", "__vltava.read.end"].into_iter().enumerate() {
        let marker = format!(r#"{{"key":"marker","value":"x","headers":{{"{header}":"true"}}}}"#);
        user.write("records", [r#"{"key":"1","value":"row"}"#, &marker].join("\n"));
        user.run(&format!("produce orders records --json-lines -p {partition}")).succeeded();
        assert_eq!(user.run(&format!("consume orders --current -p {partition}")).failed_with("orders@latest").out, "");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_newest_records_and_the_state_cover_all_partitions() {
    let user = User::with_orders(&[]).await;
    let records = [("ann", 1, "1"), ("bob", 0, "2"), ("cid", 1, "3"), ("ann", 0, "4"), ("bob", 1, "null")];
    let line = |(time, (key, partition, value))| {
        format!(r#"{{"key":"{key}","partition":{partition},"value":{value},"timestamp_ms":170000000000{time}}}"#)
    };
    user.write("records", (0..).zip(records).map(line).collect::<Vec<_>>().join("\n"));
    user.run("produce orders records --json-lines").succeeded();
    let printed = |flags: &str| user.run(&format!("consume orders --format %k=%s, {flags}")).succeeded().out;
    assert_eq!(printed("--key ann --last 1"), "ann=4,");
    assert_eq!(printed("--sort -n 4"), "ann=1,bob=2,cid=3,ann=4,");
    assert_eq!(printed("--current"), "ann=4,cid=3,");
    assert_eq!(printed("--current --filter value<4"), "cid=3,");

    user.run("topics delete-records orders:1=2").succeeded();
    user.run("consume orders --current").failed_with("add --from earliest");
    assert_eq!(printed("--current --from earliest"), "ann=4,");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lookup_tests_each_time_and_compares_numbers_as_numbers() {
    let user = User::with_orders(&[]).await;
    let line = |(year, price)| format!(r#"{{"timestamp":"{year}-06-01","value":{{"price":{price}}}}}"#);
    let records = [(2005, "294.15"), (2007, "5"), (2004, r#""Infinity""#), (2005, "null")];
    user.write("records", records.map(line).join("\n"));
    user.run("produce orders records --json-lines -p 0").succeeded();
    let offsets = |flags: &str| user.run(&format!("consume orders --format %o, {flags}")).succeeded();
    assert_eq!(offsets("--from 2005-01-01 --to 2006-01-01").out, "0,3,");
    assert_eq!(offsets("--to earliest").out, "");
    let plain = user.run("consume orders --from 2005-01-01 --to 2006-01-01").succeeded();
    assert_eq!(plain.out, "{\"price\":294.15}\n{\"price\":null}\n");
    assert_eq!(user.run("consume orders --to 2006-01-01 --group billing").code, 2);
    assert_eq!(offsets("--filter value.price<'30'").out, "1,");
    assert_eq!(offsets("--filter value.price>100").out, "0,2,");
    assert!(offsets("--filter value.other==null").err.contains("`not FIELD exists`"));
}
