//! The conditions of Iceberg tables.

use std::path::PathBuf;

use serde_json::Value;
use tempfile::TempDir;
use testkit::{BrokerProcess, Proxy, eventually, free_port, wait_until};

use super::{Background, LOOK_INTERVAL, Operator, start_node};

/// A node with a table writer, and the topic `orders`.
struct Lake {
    operator: Operator,
    url: String,
    directory: TempDir,
    node: BrokerProcess,
}

impl Lake {
    async fn start(partitions: usize) -> Lake {
        let (directory, listener) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", free_port()));
        let node = start_node(&[
            ("group.initial.rebalance.delay.ms", "0"),
            ("vltava.tables.listener", &listener),
            ("vltava.tables.store.url", &format!("file://{}", directory.path().display())),
            ("vltava.tables.table.commit.interval.ms", "1000"),
            ("vltava.tables.table.columns", "p long"),
            ("vltava.tables.maintenance.interval.ms", "200"),
            ("vltava.tables.merge.min.files", "2"),
        ])
        .await;
        let lake = Lake { operator: Operator::of(node.address()), url: format!("http://{listener}"), directory, node };
        lake.create_topic(partitions);
        lake
    }

    fn create_topic(&self, partitions: usize) {
        self.operator
            .run(&format!("vltava topics create orders --partitions {partitions} --config vltava.table.enable=true"));
    }

    fn produce(&self, value: &str) {
        self.operator.run(&format!("echo '{value}' | vltava produce orders"));
    }

    async fn wait_until(&self, state: &str, key: &str, number: i64) {
        let line = format!("vltava tables describe orders --json --url {}", self.url);
        let describe = async || {
            tokio::time::sleep(LOOK_INTERVAL).await;
            self.operator.try_run(&line)
        };
        wait_until(&format!("the table is {state} with {key} {number}"), describe, |output| {
            let table: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            table["state"] == state && table[key] == number && (state != "running" || table["lag"] == 0)
        })
        .await;
    }

    /// A second writer, with its own group and namespace.
    fn spawn_writer(&self, flags: &str) -> Background {
        self.operator.spawn(&format!(
            "vltava tables serve --set listeners=http://127.0.0.1:{} --set bootstrap.servers={} --set group.id=second \
             --set store.url=file://{} --log off {flags}",
            free_port(),
            self.node.address(),
            self.directory.path().display()
        ))
    }

    fn data_files(&self) -> Vec<PathBuf> {
        let files = std::fs::read_dir(self.directory.path().join("kafka/orders/data")).unwrap();
        files.map(|entry| entry.unwrap().path()).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_of_a_recreated_topic_stops_and_is_resumed_or_rebuilt() {
    let lake = Lake::start(1).await;
    lake.produce("{}");
    lake.wait_until("running", "rows", 1).await;
    // The first command keeps the rows, and the second drops them.
    for (command, rows_before, rows_after) in [(1, 1, 2), (3, 2, 1)] {
        lake.operator.run("vltava topics delete orders");
        lake.wait_until("disabled", "rows", rows_before).await;
        lake.create_topic(1);
        lake.produce("{}");
        let condition = lake.operator.wait_for("table-stopped").await;
        assert!(condition["cause"].as_str().unwrap().contains("the topic has the id"), "{condition}");
        lake.wait_until("stopped", "rows", rows_before).await;
        lake.operator.run(condition["remedy"].as_str().unwrap().split('`').nth(command).unwrap());
        lake.wait_until("running", "rows", rows_after).await;
        lake.operator.wait_until_cleared("table-stopped").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_shows_errors_and_ignored_keys_and_keeps_the_only_copy_of_rows() {
    let lake = Lake::start(1).await;
    let command = |verb: &str| format!("vltava tables {verb} orders --url {}", lake.url);
    lake.produce(r#"{"p":2}"#);
    lake.wait_until("running", "rows", 1).await;
    // The topic has all records.
    lake.operator.run(&command("drop"));
    lake.wait_until("running", "rows", 1).await;
    let described = lake.operator.run(&command("describe"));
    assert!(!described.contains("Errors") && !described.contains("Ignored"), "{described}");

    lake.produce(r#"{"p":"n/a"}"#);
    lake.wait_until("running", "rows", 2).await;
    lake.operator
        .run("vltava configs alter --topic orders --set vltava.table.mode=upsert --set vltava.table.partition.by=hour");
    let described = lake.operator.run(&command("describe"));
    for line in ["Errors     1 of", "Ignored    vltava.table.mode", "Ignored    vltava.table.partition.by"] {
        assert!(described.contains(line), "{described}");
    }
    for (loss, cause) in [("delete-records orders:0=1", "oldest records"), ("delete orders", "topic has been deleted")]
    {
        lake.operator.run(&format!("vltava topics {loss}"));
        let rejected = lake.operator.try_run(&command("drop"));
        assert!(String::from_utf8_lossy(&rejected.stderr).contains(cause), "{rejected:?}");
    }
    assert!(lake.operator.run(&command("describe")).contains("disabled: the topic has been deleted"));
    lake.operator.run(&command("drop --discard-rows"));
    assert!(!lake.operator.try_run(&command("describe")).status.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remedies_end_the_errors_of_rows() {
    let lake = Lake::start(1).await;
    let produce_all = |values: Vec<String>| lake.produce(&values.join("\n"));
    produce_all((0..11).map(|n| if n == 0 { r#"{"p":1}"# } else { r#"{"p":"n/a"}"# }.to_owned()).collect());
    let condition = lake.operator.wait_for("table-column-errors").await;
    lake.operator.run_all_commands(&condition);
    lake.operator.wait_until_cleared("table-column-errors").await;

    let members: Vec<String> = (0..1001).map(|n| format!(r#""user{n}":1"#)).collect();
    lake.produce(&format!(r#"{{"scores":{{{}}}}}"#, members.join(",")));
    let condition = lake.operator.wait_for("table-full").await;
    lake.operator.run_all_commands(&condition);
    lake.operator.wait_until_cleared("table-full").await;
    lake.wait_until("running", "rows", 12).await;
    lake.wait_until("running", "error_rows", 0).await;

    produce_all(vec!["{".to_owned(); 10]);
    let condition = lake.operator.wait_for("table-record-errors").await;
    lake.wait_until("running", "rows", 22).await;
    lake.operator.run_all_commands(&condition);
    lake.operator.wait_until_cleared("table-record-errors").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn truncate_in_one_of_two_partitions_is_reported_until_it_is_accepted() {
    let lake = Lake::start(2).await;
    lake.produce(r#"{"op":"t","source":{}}"#);
    let condition = lake.operator.wait_for("table-differs").await;
    assert!(lake.operator.run_command(&condition).contains("Accepted: the truncate at offset 0"));
    lake.operator.wait_until_cleared("table-differs").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enabling_a_table_warns_unless_a_table_service_runs() {
    let (lake, node) = tokio::join!(Lake::start(1), start_node(&[("group.initial.rebalance.delay.ms", "0")]));
    let warns = |operator: &Operator, line: &str| {
        let output = operator.try_run(line);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("`vltava tables serve")
    };
    let (operator, enable) =
        (Operator::of(node.address()), "vltava configs alter --topic orders --set vltava.table.enable=true");
    assert!(!warns(&lake.operator, enable));
    assert!(
        warns(&operator, "vltava topics create orders --config vltava.table.enable=true") && warns(&operator, enable)
    );
    let _service = operator.spawn(&format!(
        "vltava tables serve --set store.url=file://{}/second --set listeners=http://127.0.0.1:{} \
         --set bootstrap.servers={} --log off",
        lake.directory.path().display(),
        free_port(),
        node.address()
    ));
    eventually("the service is found", async || {
        tokio::time::sleep(LOOK_INTERVAL).await;
        !warns(&operator, enable)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_file_stops_only_the_merge() {
    let lake = Lake::start(1).await;
    lake.produce("{}");
    lake.wait_until("running", "rows", 1).await;
    let file = lake.data_files().remove(0);
    let content = std::fs::read(&file).unwrap();
    std::fs::write(&file, vec![0; content.len()]).unwrap();
    lake.produce("{}");
    let condition = lake.operator.wait_for("table-unmaintained").await;
    assert!(lake.operator.run_command(&condition).contains("2 with data"));
    std::fs::write(&file, content).unwrap();
    lake.wait_until("running", "files", 1).await;
    lake.operator.wait_until_cleared("table-unmaintained").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreachable_catalog_and_rejected_member_are_named() {
    let (lake, proxy) = (Lake::start(1).await, Proxy::start().await);
    // Only the second writer selects this topic, and it commits to the node's catalog.
    lake.operator.run("vltava configs alter --topic orders --delete vltava.table.enable");
    let flags = format!("--set topics=orders --set catalog.uri=http://{}", proxy.address());
    let rejected = lake.spawn_writer(&format!("{flags} --set session.timeout.ms=2000000000"));
    let _writer = lake.spawn_writer(&flags);
    lake.produce("{}");
    let condition = lake.operator.wait_for("table-writer-stalled").await;
    assert!(condition["cause"].as_str().unwrap().contains("session.timeout.ms"), "{condition}");
    drop(rejected);

    let condition = lake.operator.wait_for("table-stalled").await;
    assert!(lake.operator.run_command(&condition).contains("stalled: cannot reach the catalog"));
    proxy.pass_to(lake.url["http://".len()..].parse().unwrap());
    lake.operator.wait_until_cleared("table-stalled").await;
    wait_until(
        "the row is committed",
        async || lake.operator.run_command(&condition),
        |it| it.contains("Rows       1"),
    )
    .await;
}
