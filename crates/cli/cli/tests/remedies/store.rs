//! The conditions of the object store, which is a directory here.

use std::path::{Path, PathBuf};

use testkit::{BrokerProcess, eventually_eq, in_time, wait_until};
use tokio::io::AsyncReadExt;

use super::{Operator, start_node};

const TIERED: &str = "--config remote.storage.enable=true --config local.retention.ms=1";

async fn start_with(bucket: &Path, more: &[(&str, &str)]) -> BrokerProcess {
    let url = format!("file://{}", bucket.display());
    let set = [
        ("vltava.store.url", url.as_str()),
        ("vltava.diskless.interval.ms", "10"),
        ("remote.log.manager.task.interval.ms", "100"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
    ];
    start_node(&[&set, more].concat()).await
}

/// The objects with the batches of all remote segments, oldest first.
fn segments(bucket: &Path) -> Vec<PathBuf> {
    let list = |path: PathBuf| std::fs::read_dir(path).into_iter().flatten().flatten().map(|it| it.path());
    let mut all: Vec<PathBuf> = list(bucket.to_owned()).flat_map(list).flat_map(list).collect();
    all.retain(|it| it.extension().is_some_and(|it| it == "log"));
    all.sort();
    all
}

/// Writes one record, and waits until only the store has it.
async fn write_remote(operator: &Operator, value: &str, end: usize) {
    operator.run(&format!("echo {value} | vltava produce events"));
    await_local_start(operator, end).await;
}

async fn await_local_start(operator: &Operator, offset: usize) {
    eventually_eq(
        "the segment leaves the disk",
        async || {
            let output = operator.try_run("vltava topics describe events --json").stdout;
            let described: serde_json::Value = serde_json::from_slice(&output).unwrap_or_default();
            described["topics"][0]["partitions"][0]["local_start_offset"].clone()
        },
        offset,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_object_is_skipped_and_a_lost_bucket_is_claimed() {
    let directory = tempfile::tempdir().unwrap();
    let bucket = directory.path().join("bucket");
    let node = start_with(&bucket, &[]).await;
    let operator = Operator::of(node.address());
    operator.run(&format!("vltava topics create events {TIERED}"));
    operator.run("vltava topics create logs --config diskless.enable=true && echo before | vltava produce logs");
    write_remote(&operator, "lost", 1).await;
    write_remote(&operator, "intact", 2).await;

    std::fs::remove_file(&segments(&bucket)[0]).unwrap();
    let reader = operator.spawn("vltava consume events --from 0");
    let condition = operator.wait_for("store-object-missing").await;
    // The store responds, so the missing object is not a failure of the store.
    assert!(operator.run("vltava cluster conditions --name store-failing").contains("no conditions"));
    drop(reader);
    operator.run_command(&condition);
    operator.wait_until_cleared("store-object-missing").await;
    assert_eq!(operator.run("vltava consume events --from 1 -n 1"), "intact\n");

    std::fs::rename(&bucket, directory.path().join("gone")).unwrap();
    let printed = operator.run_command(&operator.wait_for("store-lost").await);
    let lists_loss = |line: &str| line.split_whitespace().take(3).eq(["events", "0", "1-1"]);
    assert!(printed.lines().any(lists_loss), "{printed}");
    operator.wait_until_cleared("store-lost").await;
    operator.run("echo after | vltava produce logs");
    write_remote(&operator, "new", 3).await;
    let restore = format!("vltava restore file://{} --dry-run --json", bucket.display());
    eventually_eq(
        "the bucket has all that the disks held",
        async || {
            let report: serde_json::Value =
                serde_json::from_slice(&operator.try_run(&restore).stdout).unwrap_or_default();
            let offsets = |index: usize| ["start", "end"].map(|it| report["partitions"][index][it].as_i64());
            [offsets(0), offsets(1)]
        },
        [[Some(2), Some(3)], [Some(0), Some(2)]],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_segment_fails_the_verification_and_is_uploaded_as_a_gap_once_it_is_accepted() {
    let bucket = tempfile::tempdir().unwrap();
    let mut node = start_with(bucket.path(), &[]).await;
    let operator = Operator::of(node.address());
    operator.run("vltava topics create events --config segment.ms=1");
    for value in ["first", "lost", "third"] {
        operator.run(&format!("echo {value} | vltava produce events"));
    }
    node.stop();

    let partition = node.data().join("events-0").display().to_string();
    let verify = format!("vltava log verify {partition}");
    operator.run(&format!("{verify} && rm {partition}/00000000000000000001.*"));
    operator.wait_for_error(&verify, "offsets 1 to 1 are missing").await;
    // The log is now like one that Apache Kafka has written.
    operator.run(&format!("rm {partition}/vltava-gaps-*"));
    assert!(operator.run(&verify).contains("has no records at offsets 1 to 1"));

    node.start().await;
    operator.run("vltava configs alter --topic events --set remote.storage.enable=true --set local.retention.ms=1");
    operator.run_command(&operator.wait_for("gap-unconfirmed").await);
    await_local_start(&operator, 3).await;
    operator.wait_until_cleared("gap-unconfirmed").await;
    assert_eq!(operator.run("vltava consume events --from 0 -n 2"), "first\nthird\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_node_uses_only_the_store_that_it_was_restored_from() {
    let directory = tempfile::tempdir().unwrap();
    let [bucket, typo] = ["bucket", "typo"].map(|name| directory.path().join(name));
    let mut node = start_with(&bucket, &[]).await;
    let operator = Operator::of(node.address());
    operator.run("vltava topics create logs --config diskless.enable=true && echo old | vltava produce logs");
    operator.run("vltava configs alter --topic logs --set vltava.diskless.direct=always");
    node.stop();
    std::fs::remove_dir_all(node.data()).unwrap();
    let file = node.configuration().display().to_string();
    let restore = format!("vltava restore file://{} -c {file}", bucket.display());
    let wrong = format!("--set vltava.store.url=file://{}", typo.display());
    assert_eq!(operator.try_run(&format!("{restore} {wrong}")).status.code(), Some(2));
    operator.run(&restore);

    for flag in [wrong.as_str(), "--set vltava.store.url="] {
        let _wrong = operator.spawn(&format!("vltava serve {file} {flag}"));
        operator.wait_for("store-wrong-url").await;
        let write =
            operator.try_run("echo new | vltava produce logs -X delivery.timeout.ms=500 -X request.timeout.ms=400");
        assert!(!write.status.success() && !typo.exists(), "{write:?}");
    }
    let wrong = operator.spawn(&format!("vltava serve {file} {wrong}"));
    let condition = operator.wait_for("store-wrong-url").await;
    drop(wrong);
    let _right = operator.spawn(condition["command"].as_str().unwrap());
    operator.wait_until_cleared("store-wrong-url").await;
    assert_eq!(operator.run("vltava consume logs --from 0 -n 1"), "old\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bucket_is_claimed_back_from_a_restore_and_a_second_cluster_gets_its_own() {
    let directory = tempfile::tempdir().unwrap();
    let bucket = directory.path().join("bucket");
    let node = start_with(&bucket, &[]).await;
    let operator = Operator::of(node.address());
    operator.run("vltava topics create logs --config diskless.enable=true && echo first | vltava produce logs");
    let data = directory.path().join("data");
    let restore = format!("vltava restore file://{} --set log.dirs={}", bucket.display(), data.display());
    operator.run(&format!("{restore} --take-over"));
    let condition = operator.wait_for("store-taken").await;
    let check = operator.try_run(&format!("vltava store check {}", node.configuration().display()));
    assert!(String::from_utf8_lossy(&check.stdout).contains("is not ready"), "{check:?}");
    operator.run_command(&condition);
    operator.wait_until_cleared("store-taken").await;
    operator.run("echo second | vltava produce logs");
    assert!(operator.run(&format!("vltava store orphans file://{}", bucket.display())).contains("abandoned"));

    let mut second = start_with(&bucket, &[]).await;
    let operator = Operator::of(second.address());
    let condition = operator.wait_for("store-foreign").await;
    second.stop();
    let _restarted = operator.spawn(condition["command"].as_str().unwrap());
    operator.wait_until_cleared("store-foreign").await;
    operator.run("vltava topics create logs --config diskless.enable=true && echo own | vltava produce logs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn segments_are_copied_again_after_a_restart_with_a_higher_limit() {
    let bucket = tempfile::tempdir().unwrap();
    let mut node = start_with(bucket.path(), &[("vltava.store.max.segments", "1")]).await;
    let operator = Operator::of(node.address());
    operator.run(&format!("vltava topics create events {TIERED}"));
    write_remote(&operator, "first", 1).await;
    operator.run("echo second | vltava produce events");
    let condition = operator.wait_for("store-segment-limit").await;
    node.stop();
    let _restarted = operator.spawn(condition["command"].as_str().unwrap());
    await_local_start(&operator, 2).await;
    operator.wait_until_cleared("store-segment-limit").await;

    // The remedy of store-catalog-unavailable.
    let remedy = conditions::table::store::STORE_CATALOG_UNAVAILABLE.because("").describe("", None, 0);
    operator.run(&remedy.command);
    assert_eq!(operator.run("vltava consume events --from 0 -n 2"), "first\nsecond\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_finds_an_owner_by_its_listener_and_a_node_without_the_url_says_what_it_lacks() {
    let bucket = tempfile::tempdir().unwrap();
    let set = [("offsets.topic.num.partitions", "1"), ("vltava.backup.offsets.interval.ms", "100")];
    let mut node = start_with(bucket.path(), &set).await;
    let operator = Operator::of(node.address());
    operator.run("vltava topics create events && echo one | vltava produce events");
    operator.run("vltava consume events --group readers --from earliest -n 1");
    let url = format!("file://{}", bucket.path().display());
    // A node that stops gives its last backup only 3 s.
    let plan = async || operator.try_run(&format!("vltava restore {url} --dry-run --json"));
    wait_until("the backup has the metadata and the group's offset", plan, |output| {
        serde_json::from_slice::<serde_json::Value>(&output.stdout).is_ok_and(|it| it["group_offsets"] == 1)
    })
    .await;

    // As in release 0.1.0, no lineage names the cluster.
    std::fs::remove_file(bucket.path().join("vltava/0/lineage")).unwrap();
    let other = tempfile::tempdir().unwrap();
    let rejected = operator.try_run(&format!("vltava restore {url} --set log.dirs={}", other.path().display()));
    let message = format!("its broker at {} responds", node.address());
    assert!(String::from_utf8_lossy(&rejected.stderr).contains(&message), "{rejected:?}");

    node.stop();
    std::fs::remove_dir_all(node.data()).unwrap();
    let file = node.configuration().display().to_string();
    operator.run(&format!("vltava restore {url} -c {file}"));
    let without_url = operator.spawn(&format!("vltava serve {file} --set vltava.store.url="));
    let condition = operator.wait_for("store-wrong-url").await;
    assert!(condition.to_string().contains("__consumer_offsets has no leader"), "{condition}");
    drop(without_url);
    let _with_url = operator.spawn(condition["command"].as_str().unwrap());
    operator.wait_until_cleared("store-wrong-url").await;
    // The list is empty until `__consumer_offsets` has a leader.
    wait_until("the group is restored", async || operator.run("vltava groups list"), |it| it.contains("readers")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_cannot_check_the_keys_of_a_compacted_topic_does_not_end_its_tiering() {
    let bucket = tempfile::tempdir().unwrap();
    let mut node = start_with(bucket.path(), &[]).await;
    let operator = Operator::of(node.address());
    operator.run(&format!("vltava topics create table {TIERED} --config cleanup.policy=compact"));
    node.stop();
    // Like a controller, it has no access to the store.
    let _node = operator.spawn(&format!("vltava serve {} --set vltava.store.url=", node.configuration().display()));
    operator.wait_for("store-failing").await;
    let alter = "vltava configs alter --topic table --set";
    let disable = format!("{alter} remote.storage.enable=false --set remote.log.delete.on.disable=true");
    let rejected = operator.try_run(&disable);
    assert!(String::from_utf8_lossy(&rejected.stderr).contains("send the request to a broker"), "{rejected:?}");
    operator.run(&format!("{alter} cleanup.policy=delete && {disable}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_uses_the_new_keys_in_its_file_without_a_restart() {
    let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", server.local_addr().unwrap());
    let node = start_node(&[
        ("vltava.store.url", "s3://bucket"),
        ("vltava.store.endpoint", &endpoint),
        ("vltava.store.access.key.id", "first-key"),
        ("vltava.store.secret.access.key", "secret"),
    ])
    .await;
    let await_key = async |id: &str| loop {
        let mut request = [0; 4096];
        let length = server.accept().await.unwrap().0.read(&mut request).await.unwrap_or(0);
        if String::from_utf8_lossy(&request[..length]).contains(&format!("Credential={id}/")) {
            break;
        }
    };
    in_time("a request with the first key", await_key("first-key")).await;
    let text = std::fs::read_to_string(node.configuration()).unwrap();
    std::fs::write(node.configuration(), text.replace("first-key", "second-key")).unwrap();
    in_time("a request with the second key", await_key("second-key")).await;
}
