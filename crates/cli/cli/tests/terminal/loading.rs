//! A file is sent whole or not at all, and what `consume` exports, `produce` reads back.

use runtime::Random;
use serde_json::{Value, json};

use crate::terminal::user::{Outcome, User};

fn rows(bad: &[u32]) -> String {
    let row = |id: u32| if bad.contains(&id) { format!("{id}\n") } else { format!("{id},2\n") };
    "id,count\n".to_owned() + &(1..=1_000).map(row).collect::<String>()
}

pub(super) fn piped(user: &User, line: &str, input: &str) -> Outcome {
    user.write("input", input);
    let mut command = user.command(line);
    command.stdin(std::fs::File::open(user.path("input")).expect("written"));
    Outcome::of(command)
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

    user.write("records", "{\"partition\":0}\n{\"partition\":1}\n");
    user.run("produce fresh records --json-lines")
        .failed_with("line 2: fresh does not exist, and would be created with 1");
    assert!(user.run("produce fresh records --dry-run").succeeded().err.contains("would be created"));
    user.run("produce fresh records --skip-column partiton").failed_with("no value has the member 'partiton'");
    user.run("produce a/b records --dry-run").failed_with("a/b");
    user.write("cut.jsonl", "{}\n{\"id");
    assert!(
        user.run("produce orders cut.jsonl --dry-run").succeeded().err.contains("line 2: the line is not valid JSON")
    );
    assert!(!user.run("topics list").succeeded().out.contains("fresh"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_topic_is_created_that_would_delete_its_records_at_once() {
    let user = User::of(testkit::TestBroker::in_memory().await);
    let rows = "at\n2013-01-01T10:00:00Z\n";
    user.write("rows", rows);
    piped(&user, "produce history --csv --timestamp-column at", rows).failed_with("older than");
    let line = "produce history rows --csv --timestamp-column at";
    let advice = user.run(line).failed_with("nothing was sent").err;
    user.run(advice.split('`').find_map(|it| it.strip_prefix("vltava ")).unwrap()).succeeded();
    assert!(!user.run(line).succeeded().err.contains("retention"));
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
            // Without a schema, a cell does not show whether its JSON was text.
            let plain = || Some(text()).filter(|it| !it.as_str().is_some_and(|it| it.trim().starts_with('{')));
            let typed = [json!(number), json!(-0.25), json!(true), json!([1, "a"]), json!({"n": null}), json!("12")];
            let typed = &typed[number as usize % typed.len()];
            let value = json!({"a,\"b": plain(), "key": plain(), "timestamp": plain(), "typed": typed}).to_string();
            format!("{}\n", json!({"key": key, "value": value, "timestamp_ms": 1_700_000_000_000 + number}))
        };
        let source = format!("source-{seed}");
        user.write("records", (0..300).map(record).collect::<String>());
        user.run(&format!("produce {source} records --json-lines -p 0")).succeeded();
        let expected = records(&user, &source);

        let columns = "--key-column key --timestamp-column timestamp";
        let forms = [
            ("--csv".to_owned(), format!("--csv {columns} --value-column value")),
            ("--csv --fields key,timestamp,value.*".to_owned(), format!("--csv {columns} --infer-types")),
            ("--fields key,timestamp,value.*".to_owned(), columns.to_owned()),
            ("--fields key,timestamp,value".to_owned(), "--json-lines".to_owned()),
        ];
        for (number, (export, import)) in forms.iter().enumerate() {
            let is_escaped = export.contains("--csv") && !(seed + number as u64).is_multiple_of(2);
            let flag = if is_escaped { " --spreadsheet" } else { "" };
            user.write("export", user.run(&format!("consume {source} {export}{flag}")).succeeded().out);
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
    let cities = "produce orders --csv cities --encoding cp1250";
    let unused = user.run(&format!("{cities} --dry-run --decimal-comma --date-format %d")).succeeded().err;
    assert!(unused.contains("--decimal-comma has no effect") && unused.contains("--date-format has no"), "{unused}");
    piped(&user, "produce orders --csv --timestamp-column at", "id,at\n1,NA\n").succeeded();
    let keyed = piped(&user, "produce orders --csv --key-column key", "key,n\nNA,1\n").succeeded();
    assert!(keyed.err.contains("column key: NA is sent as text"), "{keyed:?}");
    user.run(&format!("{cities} --key-column name")).failed_with("the header has no column 'name'");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_has_the_members_of_all_records_and_warns_of_what_misleads() {
    let user = User::with_orders(&[]).await;
    user.write("values", "{\"zip\":\"00501\"}\n{\"phone\":\"+420 601\",\"total\":2}\n");
    user.run("produce orders values -p 0").succeeded();
    let export = user.run("consume orders --csv --fields value.*").succeeded();
    assert_eq!(export.out, "\"zip\",\"phone\",\"total\"\n\"00501\",,\n,\"+420 601\",2\n");
    assert_eq!(export.err, "");
    let warnings = user.run("consume orders --csv --fields value.* --spreadsheet").succeeded().err;
    assert!(warnings.contains("zip has values such as '00501'") && warnings.contains("phone has"), "{warnings}");
    assert!(piped(&user, "produce copy --csv", &export.out).succeeded().err.contains("numbers are sent as text"));
    assert!(user.run("consume orders --csv --fields value.zip").succeeded().err.contains("has null"));
    assert!(user.run("consume orders --fields value.totl").succeeded().err.contains("did you mean value.total?"));
    assert!(user.run("consume orders --filter value.Total>1").succeeded().err.contains("did you mean value.total?"));
    piped(&user, "produce dotted --csv", "Solar.R\n1\n").succeeded();
    assert!(user.run("consume dotted --fields value.Solar.R").succeeded().err.contains(r#"mean value["Solar.R"]?"#));
    // Without a first pass, a later member has no column.
    user.run("consume orders --csv --fields value.* --follow --from earliest").failed_with("has value.phone");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_correction_goes_to_the_partition_that_has_its_key() {
    // What zlib's CRC32 of the keys `0` to `11` leaves when it is divided by 3.
    const PARTITIONS: [u8; 12] = [2, 2, 1, 1, 1, 1, 1, 0, 2, 0, 0, 0];
    let user = User::with_orders(&[]).await;
    user.run("topics create t --partitions 3 --config cleanup.policy=compact").succeeded();
    let rows: String = PARTITIONS.iter().enumerate().map(|(key, partition)| format!("{key},{partition},a\n")).collect();
    user.write("rows", format!("key,partition,n\n{rows}"));
    user.run("produce t --csv rows --key-column key --partition-column partition").succeeded();
    assert!(user.run("produce t --csv rows --key-column key").succeeded().err.contains("CRC32"));
    piped(&user, "produce t --key-separator : --null NULL", "0:NULL\n").succeeded();
    let places = user.run(r"consume t --format %k,%p,a\n").succeeded().out;
    assert!(places.lines().count() == 25 && places.lines().all(|it| rows.lines().any(|row| row == it)), "{places}");

    user.run("topics alter t --partitions 4").succeeded();
    user.run("produce t --csv rows --key-column key").failed_with("--partitioner crc32");
    assert_eq!(user.run("consume t").succeeded().out.lines().count(), 25);
    user.run("produce t --csv rows --key-column key --partitioner crc32").succeeded();

    // One key is enough, and murmur2 puts this one elsewhere.
    user.run("topics create small --partitions 3 --config cleanup.policy=compact").succeeded();
    piped(&user, "produce small --key 2 --partitioner crc32", "old").succeeded();
    assert!(piped(&user, "produce small --key 2", "new").succeeded().err.contains("CRC32"));
    assert_eq!(user.run("consume small --partition 1").succeeded().out, "old\nnew\n");
}
