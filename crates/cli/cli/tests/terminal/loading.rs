//! A file is sent whole or not at all, and what `consume` exports, `produce` reads back.

use std::io::Write;
use std::process::Stdio;

use runtime::Random;
use serde_json::{Value, json};

use crate::terminal::user::{Outcome, User};

fn rows(bad: &[u32]) -> String {
    let row = |id: u32| if bad.contains(&id) { format!("{id}\n") } else { format!("{id},2\n") };
    "id,count\n".to_owned() + &(1..=1_000).map(row).collect::<String>()
}

fn piped(user: &User, line: &str, input: &str) -> Outcome {
    user.write("input", input);
    let mut command = user.command(line);
    command.stdin(std::fs::File::open(user.path("input")).expect("written"));
    Outcome::of(command)
}

/// The value of `--skip-records` that a message names.
fn continuation(errors: &str) -> &str {
    errors.rsplit_once("--skip-records ").expect(errors).1.trim_end()
}

fn sorted_values(user: &User, topic: &str) -> Vec<u32> {
    let lines = user.run(&format!("consume {topic}")).succeeded().out;
    let mut values: Vec<u32> = lines.lines().map(|line| line.trim().parse().expect("a number")).collect();
    values.sort_unstable();
    values
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_with_errors_sends_nothing_and_counts_them_all() {
    let user = User::with_orders(&[]).await;
    user.write("good", rows(&[]));
    user.write("bad", rows(&[3, 4, 5, 6, 7, 8, 900]));
    let failed = user.run("produce orders --csv good bad").failed_with("7 of 2000 records have errors");
    assert!(failed.err.starts_with("error: bad: line 4: ") && failed.err.lines().count() == 6, "{failed:?}");
    user.run("produce orders --csv good absent").failed_with("cannot read absent");
    assert_eq!(
        user.run("produce orders --csv good --dry-run").succeeded().out,
        "orders: 1000 records checked, none written\n"
    );
    piped(&user, "produce orders --csv --dry-run", &rows(&[900])).failed_with("line 901");
    assert_eq!(user.run("consume orders").succeeded().out, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_finds_what_the_broker_would_reject() {
    let user = User::with_orders(&[]).await;
    user.run("topics create strict --config cleanup.policy=compact --config max.message.bytes=1000").succeeded();
    for (record, cause) in [
        (json!({"value": "v"}), "has no key"),
        (json!({"key": "k", "value": "v".repeat(1_000)}), "max.message.bytes"),
        (json!({"key": "k", "timestamp": "2999-01-01"}), "message.timestamp.after.max.ms"),
        (json!({"key": "k", "partition": 9}), "no partition 9"),
    ] {
        user.write("records", format!("{}\n{record}\n", json!({"key": "k", "value": "v"})));
        user.run("produce --topic strict records --json-lines").failed_with("line 2: ").failed_with(cause);
    }
    assert_eq!(user.run("consume strict").succeeded().out, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pipe_continues_without_duplicates_after_a_bad_line_and_after_a_rejected_record() {
    let user = User::with_orders(&[]).await;
    user.run("configs alter --topic orders --set max.message.bytes=20000").succeeded();
    let input = |bad_line: u32, large: u32| -> String {
        let line = |number: u32| match number {
            _ if number == bad_line => "no separator\n".to_owned(),
            _ if number == large => format!("{number}:{number}{}\n", " ".repeat(30_000)),
            _ => format!("{number}:{number}\n"),
        };
        (1..=600).map(line).collect()
    };
    let produce = |skipped: &str, input: String| {
        piped(&user, &format!("produce orders --key-separator : --skip-records {skipped}"), &input)
    };
    let first = produce("0", input(200, 400)).failed_with("line number 200");
    assert_eq!(continuation(&first.err), "199");
    let second = produce("199", input(0, 400)).failed_with("MESSAGE_TOO_LARGE");
    produce(continuation(&second.err), input(0, 0)).succeeded();
    assert_eq!(sorted_values(&user, "orders"), Vec::from_iter(1..=600));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_run_names_where_to_continue() {
    let user = User::with_orders(&[]).await;
    let mut command = user.command("produce orders /dev/stdin");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    input.write_all(b"1\n2\n").unwrap();
    testkit::eventually_eq("both are written", async || sorted_values(&user, "orders").len(), 2).await;
    assert!(std::process::Command::new("kill").args(["-INT", &child.id().to_string()]).status().unwrap().success());
    let output = child.wait_with_output().unwrap();
    assert_eq!((output.status.code(), continuation(&String::from_utf8_lossy(&output.stderr))), (Some(1), "2"));
}

/// The keys, timestamps and values of a topic with one partition.
fn records(user: &User, topic: &str) -> Vec<[Value; 3]> {
    let lines = user.run(&format!("consume {topic} --json")).succeeded().out;
    let parse = |line: &str| serde_json::from_str::<Value>(line).expect("JSON");
    lines.lines().map(parse).map(|record| ["key", "timestamp_ms", "value"].map(|name| record[name].clone())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn generated_records_come_back_equal_from_each_export() {
    const PIECES: [&str; 16] = [
        "007",
        "=1",
        "'",
        "\"",
        ",",
        ";",
        "\r\n",
        "\n- a",
        " ",
        "é😀",
        "NA",
        "\0",
        "+420 601",
        "@",
        "\t",
        r#"{"base64":"AA=="}"#,
    ];
    let user = User::with_orders(&[]).await;
    for seed in types::test_size::seeds(0..4) {
        let random = Random::seeded(seed);
        let text = || -> Value {
            let pieces = (0..random.next_u64() % 4).map(|_| PIECES[random.next_u64() as usize % PIECES.len()]);
            if random.next_u64().is_multiple_of(8) { Value::Null } else { pieces.collect::<String>().into() }
        };
        let record = |number: u64| {
            let key = if number.is_multiple_of(9) { json!({"base64": "/wAB"}) } else { text() };
            let value = json!({"a,\"b": text(), "key": text(), "timestamp": text()}).to_string();
            format!("{}\n", json!({"key": key, "value": value, "timestamp_ms": 1_700_000_000_000 + number}))
        };
        let source = format!("source-{seed}");
        user.write("records", (0..300).map(record).collect::<String>());
        user.run(&format!("produce {source} records --json-lines -p 0")).succeeded();
        let expected = records(&user, &source);

        let columns = "--key-column key --timestamp-column timestamp";
        let forms = [
            ("--csv".to_owned(), format!("--csv {columns} --value-column value")),
            ("--csv --fields key,timestamp,value.*".to_owned(), format!("--csv {columns} --null=")),
            ("--fields key,timestamp,value.*".to_owned(), columns.to_owned()),
            ("--fields key,timestamp,value".to_owned(), "--json-lines".to_owned()),
        ];
        for (number, (export, import)) in forms.iter().enumerate() {
            // A file gets apostrophes before formulas, and a pipe does not.
            let mut command = user.command(&format!("consume {source} {export}"));
            if (seed + number as u64).is_multiple_of(2) {
                user.write("export", Outcome::of(command).succeeded().out);
            } else {
                command.stdout(std::fs::File::create(user.path("export")).unwrap());
                Outcome::of(command).succeeded();
            }
            let copy = format!("copy-{seed}-{number}");
            user.run(&format!("produce {copy} export -p 0 {import}")).succeeded();
            let copied = records(&user, &copy);
            let difference = copied.iter().zip(&expected).find(|(copied, expected)| copied != expected);
            assert_eq!((copied.len(), difference), (expected.len(), None), "seed {seed}: {export}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_column_is_the_key_or_the_time_and_options_name_the_notation() {
    let user = User::with_orders(&[]).await;
    user.write("cities", b"Cities;Czechia;today;x\nid;city;at;note\n7;Plze\xf2;31.01.2026;NA\n");
    let flags =
        "--header-line 2 --encoding cp1250 --key-column id --timestamp-column at --date-format %d.%m.%Y --null NA";
    user.run(&format!("produce orders --csv cities {flags} --skip-column at")).succeeded();
    assert_eq!(
        user.run("consume orders --format %k|%d|%s").succeeded().out,
        r#"7|2026-01-31T00:00:00.000Z|{"id":"7","city":"Plzeň","note":null}"#
    );
    user.run("produce orders --csv cities --key-column name").failed_with("the header has no column 'name'");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_has_the_members_of_all_records_and_warns_of_what_misleads() {
    let user = User::with_orders(&[]).await;
    user.write("values", "{\"zip\":\"00501\"}\n{\"phone\":\"+420 601\",\"total\":2}\n");
    user.run("produce orders values -p 0").succeeded();
    let export = user.run("consume orders --csv --fields value.*").succeeded();
    assert_eq!(export.out, "\"zip\",\"phone\",\"total\"\n\"00501\",,\n,\"+420 601\",2\n");
    assert!(export.err.contains("zip has values such as '00501'") && export.err.contains("phone has"), "{export:?}");
    assert!(user.run("consume orders --fields value.totl").succeeded().err.contains("did you mean value.total?"));
    // Without a first pass, a later member has no column.
    user.run("consume orders --csv --fields value.* --follow --from earliest").failed_with("has value.phone");
}
