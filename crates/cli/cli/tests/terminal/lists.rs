//! What a person sees in lists and descriptions, and the forgiving forms of `produce` and `consume`.

use serde_json::Value;
use testkit::on_terminal;

use crate::terminal::plain;
use crate::terminal::user::User;

/// The words of each line on a terminal.
fn shown(user: &User, line: &str) -> Vec<String> {
    let text = plain(&on_terminal(user.command(line), 200));
    text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_terminal_gets_offsets_sizes_and_lag_and_a_pipe_only_on_request() {
    let user = User::with_orders(&[]).await;
    user.write("lines", "a\nb\nc\n");
    user.run("produce orders lines -p 0").succeeded();
    user.run("group reset-offsets billing --topic orders --to-earliest --execute").succeeded();

    let topics = shown(&user, "topic ls");
    assert_eq!(topics[0], "TOPIC PARTITIONS REPLICAS RECORDS SIZE GROWTH/DAY IN/S OUT/S LAST USE");
    assert!(topics[1].starts_with("orders 2 1 3 ") && topics[2].starts_with("__consumer_offsets"), "{topics:?}");
    assert_eq!(user.run("topics list").succeeded().out, "__consumer_offsets\norders\n");
    assert_eq!(shown(&user, "topics list --short"), ["__consumer_offsets", "orders"]);
    assert_eq!(shown(&user, "topics describe orders")[3], "1 1 1 1 - - 0 0 0 B");
    assert!(shown(&user, "groups ls")[1].starts_with("billing Classic Empty 0 3 "));
    assert!(!user.run("groups list").succeeded().out.contains("LAG"));

    let json = |line: &str| serde_json::from_str::<Value>(&user.run(line).succeeded().out).unwrap();
    let partition = &json("topics describe orders --long --json")["topics"][0]["partitions"][0];
    assert!(partition["end_offset"] == 3 && partition["bytes"].as_i64() > Some(0), "{partition}");
    assert_eq!(json("groups list -l --json")["groups"][0]["lag"], 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_sort_by_size_and_a_short_history_lists_none_as_unused() {
    let user = User::with_orders(&[]).await;
    user.run("topics create a-small b-empty").succeeded();
    user.write("few", "a\n");
    user.write("many", "abcdefgh\n".repeat(500));
    user.run("produce a-small few").succeeded();
    user.run("produce orders many").succeeded();
    assert_eq!(user.run("topics list --sort size").succeeded().out, "orders\na-small\nb-empty\n");

    user.run("topics create _vltava_owners connect-offsets").succeeded();
    user.run("groups reset-offsets old --topic a-small --to-earliest --execute").succeeded();
    user.run("groups describe old").succeeded();
    assert!(user.run("topics describe a-small --long --json").succeeded().out.contains(r#""last_read_ms": null"#));

    let names = user.run("topics list --unused 30d").succeeded();
    assert!(names.out.is_empty() && names.err.contains("the use of 1 topic is unknown"), "{names:?}");
    let table = shown(&user, "topics list --unused 30d").join("\n");
    assert!(table.contains("unknown (known for ") && !table.contains("orders"), "{table}");
    assert!(user.run("topics list --unused 30ms").err.contains("at least a second"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owners_are_read_through_the_empty_responses_of_a_quota() {
    let user = User::with_orders(&[("quota.window.num", "2")]).await;
    let padding = "x".repeat(7000);
    user.write("claim", format!(r#"["topic","orders","shop"]|{{"id":"","padding":"{padding}"}}"#));
    user.run("topics create _vltava_owners").succeeded();
    user.run("produce _vltava_owners claim --key-separator |").succeeded();

    // The quota allows one read a second.
    user.run("quotas alter --client-id-default --set consumer_byte_rate=10000").succeeded();
    for _ in 0..3 {
        assert!(user.run("owners list").succeeded().out.contains("shop"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn control_characters_in_a_client_id_are_escaped() {
    let user = User::with_orders(&[("vltava.history.enable", "true")]).await;
    user.write("client.properties", "client.id=evil\\u001b[2J\n");
    user.write("line", "a\n");
    user.run("configs alter --topic orders --set segment.ms=1d --command-config client.properties").succeeded();
    user.run("produce orders line --command-config client.properties").succeeded();

    for line in ["clients --command-config client.properties", "topics describe orders", "cluster history"] {
        let show = async || on_terminal(user.command(line), 200);
        let text = testkit::wait_until(line, show, |text| text.contains("evil")).await;
        assert!(!text.contains("\x1b[2J"), "{line}: {text:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_history_combines_an_operation_and_exports_each_entry_of_a_period() {
    let user = User::with_orders(&[("vltava.history.enable", "true")]).await;
    for rate in [1_000, 2_000] {
        user.run(&format!("configs alter --broker 1 --set leader.replication.throttled.rate={rate}")).succeeded();
    }
    user.run("topics create guarded --config vltava.deletion.protection.enable=true").succeeded();
    user.run("topics create copy --like guarded").succeeded();
    user.run("topics delete copy -X client.id==1+1").succeeded();

    let history = async || user.run("cluster history").succeeded().out;
    let text = testkit::wait_until("all is recorded", history, |text| text.contains("delete topic copy")).await;
    assert!(text.contains("throttle cluster replicas") && text.contains("(entries): 2"), "{text}");

    let csv = user.run("cluster history --kind broker --since 1h --csv").succeeded().out;
    assert!(csv.starts_with("time,user,") && csv.matches(r#""alter","broker","1""#).count() == 2, "{csv}");
    let csv = user.run("cluster history --topic copy --csv").succeeded().out;
    assert!(csv.contains(r#""'=1+1""#), "{csv}");
    assert_eq!(user.run("cluster history --until 1h --csv").succeeded().out.lines().count(), 1);
    assert!(user.run("cluster history --since 1h --until 2h").err.contains("--since must be before --until"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn produce_skips_blank_lines_and_reports_a_new_topic() {
    let user = User::with_orders(&[]).await;
    user.write("pairs", "a:1\n\nb:2\n \n");
    assert_eq!(user.run("produce orders pairs --key-separator :").succeeded().err, "");
    let misspelt = user.run("produce ordres pairs --key-separator :").succeeded();
    assert_eq!(misspelt.out, "ordres: 2 records written\n");
    assert!(misspelt.err.ends_with("was created; did you mean orders?\n"), "{misspelt:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consume_takes_ages_counts_and_patterns() {
    let user = User::with_orders(&[]).await;
    for (value, age) in [("old", "3d"), ("recent", "1d"), ("new", "now")] {
        user.write("line", value);
        user.run(&format!("produce orders line -p 0 --timestamp {age}")).succeeded();
    }
    for (flags, expected) in
        [("--from 2d", "recent\nnew\n"), ("--from -P4D --to -48h", "old\n"), ("--from -1 -p 0", "new\n")]
    {
        assert_eq!(user.run(&format!("consume ^ord {flags} --timeout-ms 1m")).succeeded().out, expected, "{flags}");
    }
    user.run("consume ^pay").failed_with("no topic matches");
    user.run("consume ord*").failed_with("starts with ^");
    user.run("consume orders -f %k").failed_with("--format");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistakes_in_files_are_named() {
    let user = User::with_orders(&[]).await;
    user.write("client.properties", "request.timeout.ms=30s\nclient.id=me # the audit log shows it\n");
    assert!(user.run("topics list --command-config client.properties").succeeded().err.contains("a line of its own"));
    user.write("offsets.csv", "orders,0,1,234\n");
    user.run("groups reset-offsets billing --from-file offsets.csv").failed_with("thousands separator");
}
