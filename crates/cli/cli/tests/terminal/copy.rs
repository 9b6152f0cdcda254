//! `vltava topics copy`: the target equals the source, wherever the command is killed.

use std::process::Stdio;

use runtime::Random;
use serde_json::Value;
use vltava_client::{
    Admin, AdminConfig, IsolationLevel, OffsetSpec, Producer, ProducerConfig, ProducerRecord, TopicPartition,
};

use crate::terminal::user::User;

const RECORDS: u64 = 12_000;
const KILLS: u64 = 4;

/// Fills `orders` with committed and aborted transactions, so that its offsets have gaps.
async fn fill(user: &User, random: &Random) {
    let config = ProducerConfig::new(user.broker.address().to_string()).transactional_id(Some("t".to_owned()));
    let producer = Producer::new(config).expect("a valid configuration");
    producer.init_transactions().await.expect("initialized");
    let padding = "x".repeat(400);
    let mut number = 0;
    while number < RECORDS {
        producer.begin_transaction().expect("begun");
        for _ in 0..random.next_u64() % 1_500 {
            number += 1;
            let (key, value) = (format!("k{}", number % 7), format!("{number}{padding}"));
            let record = ProducerRecord {
                partition: Some((random.next_u64() % 2) as i32),
                timestamp_ms: Some(1_700_000_000_000 + (random.next_u64() % 1_000) as i64),
                key: (number % 5 > 0).then_some(key.as_bytes()),
                value: (number % 11 > 0).then_some(value.as_bytes()),
                headers: &[("h", Some(&b"\xff"[..])), ("h", None)][..number as usize % 3],
                ..ProducerRecord::to("orders")
            };
            drop(producer.send(record).await.expect("accepted"));
        }
        producer.flush().await;
        let is_aborted = random.next_u64().is_multiple_of(5);
        if is_aborted { producer.abort_transaction().await } else { producer.commit_transaction().await }
            .expect("ended");
    }
    // A marker is written after its transaction has ended.
    let admin = producer.admin();
    let is_stable = async || {
        end_offsets(&admin, "orders", IsolationLevel::ReadCommitted).await
            == end_offsets(&admin, "orders", IsolationLevel::ReadUncommitted).await
    };
    testkit::eventually_eq("no transaction is open", is_stable, true).await;
}

/// The sum of a topic's end offsets.
pub(super) async fn end_offsets(admin: &Admin, topic: &str, isolation: IsolationLevel) -> u64 {
    let specs = [0, 1].map(|partition| (TopicPartition::new(topic, partition), OffsetSpec::Latest));
    let listed = admin.list_offsets(specs, isolation).await;
    listed.into_values().filter_map(|it| it.ok()?.offset).sum::<i64>() as u64
}

/// Kills a copy once its target has `count` records. Returns false if the copy was complete before.
async fn kill_at(user: &User, admin: &Admin, count: u64) -> bool {
    let mut command = user.command("topics copy orders copy");
    let mut child = command.stdout(Stdio::null()).spawn().expect("the program runs");
    testkit::in_time("the point of the kill", async {
        while child.try_wait().expect("a child").is_none()
            && end_offsets(admin, "copy", IsolationLevel::ReadUncommitted).await < count
        {}
    })
    .await;
    child.kill().expect("a child");
    let status = child.wait().expect("it ends");
    assert!(status.code().is_none_or(|code| code == 0), "{status}");
    user.run("groups list").out.contains("vltava-copy-copy")
}

fn records(user: &User, topic: &str, flags: &str) -> [String; 2] {
    let format = r"%T|%K|%k|%S|%s|%h\n";
    [0, 1]
        .map(|partition| user.run(&format!("consume {topic} -p {partition} --format {format}{flags}")).succeeded().out)
}

fn overrides(user: &User, topic: &str) -> String {
    user.run(&format!("configs describe --topic {topic}")).succeeded().out.replace(topic, "")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_is_killed_at_generated_points_ends_equal_to_its_source() {
    for seed in types::test_size::seeds(0..4) {
        let user = User::with_orders(&[]).await;
        let random = Random::seeded(seed);
        fill(&user, &random).await;
        // With these keys, a plain copy would lose the records' times.
        let keys = "--set message.timestamp.type=LogAppendTime --set message.timestamp.before.max.ms=1h";
        user.run(&format!("configs alter --topic orders {keys} --set retention.bytes=1GiB")).succeeded();

        let admin = Admin::new(AdminConfig::new(user.broker.address().to_string())).unwrap();
        let mut is_unfinished = true;
        for _ in 0..KILLS {
            let written = end_offsets(&admin, "copy", IsolationLevel::ReadUncommitted).await;
            is_unfinished =
                is_unfinished && kill_at(&user, &admin, written + 1 + random.next_u64() % (RECORDS / 8)).await;
        }
        if is_unfinished {
            let report: Value =
                serde_json::from_str(&user.run("topics copy orders copy --json").succeeded().out).unwrap();
            assert_eq!(report["resumed"], true, "seed {seed}");
        }

        assert!(records(&user, "copy", "") == records(&user, "orders", " --committed"), "seed {seed}");
        assert_eq!(overrides(&user, "copy"), overrides(&user, "orders"), "seed {seed}");
        assert!(!user.run("groups list").succeeded().out.contains("vltava-copy"), "seed {seed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_waits_for_the_records_behind_an_open_transaction() {
    let user = User::with_orders(&[]).await;
    let config = ProducerConfig::new(user.broker.address().to_string()).transactional_id(Some("t".to_owned()));
    let producer = Producer::new(config).unwrap();
    producer.init_transactions().await.unwrap();
    producer.begin_transaction().unwrap();
    let record = ProducerRecord { partition: Some(0), value: Some(b"open"), ..ProducerRecord::to("orders") };
    producer.send(record).await.unwrap().await.unwrap();
    user.write("line", "later");
    user.run("produce orders line --partition 0").succeeded();

    let mut child = user.command("topics copy orders copy").stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(child.stderr.take().unwrap()));
    assert!(lines.any(|line| line.unwrap().contains("a transaction may be open")));
    producer.abort_transaction().await.unwrap();
    assert!(child.wait().unwrap().success());
    assert_eq!(user.run("consume copy").succeeded().out, "later\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_record_stops_the_copy_until_it_is_fixed_and_a_foreign_record_for_good() {
    let user = User::with_orders(&[]).await;
    user.write("lines", format!("a\n{}\nc\n", "b".repeat(5_000)));
    user.run("produce orders lines --partition 0").succeeded();
    let copy = |target: &str| user.run(&format!("topics copy orders {target} -X compression.type=none"));
    for target in ["copy", "shared"] {
        user.run(&format!("topics create {target} --like orders --config max.message.bytes=2KiB")).succeeded();
        copy(target).failed_with("offset 1 of orders-0");
        assert_eq!(user.run(&format!("consume {target}")).succeeded().out, "a\n");
        user.run(&format!("configs alter --topic {target} --delete max.message.bytes")).succeeded();
    }

    assert_eq!(copy("copy").succeeded().out, "copy: 2 records copied from orders, after those of an earlier run\n");
    assert_eq!(records(&user, "copy", ""), records(&user, "orders", ""));
    copy("copy").failed_with("already has records");

    user.write("line", "foreign");
    user.run("produce shared line --partition 0").succeeded();
    copy("shared").failed_with("does not have exactly the records that this copy wrote");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compacted_copy_fails_only_if_it_has_missed_a_tombstone() {
    let user = User::with_orders(&[]).await;
    user.run("configs alter --topic orders --set cleanup.policy=compact,delete").succeeded();
    user.write("lines", format!("a:1\nb:{}\na:NULL\n", "b".repeat(5_000)));
    user.run("produce orders lines --partition 0 --key-separator : --null NULL").succeeded();
    let copy = |target: &str| user.run(&format!("topics copy orders {target} -X compression.type=none"));
    for target in ["soon", "late"] {
        user.run(&format!("topics create {target} --like orders --config max.message.bytes=2KiB")).succeeded();
        copy(target).failed_with("offset 1 of orders-0");
        user.run(&format!("configs alter --topic {target} --delete max.message.bytes")).succeeded();
    }
    // The time is over, but the tombstone is still there.
    user.run("configs alter --topic orders --set delete.retention.ms=0").succeeded();
    copy("soon").succeeded();
    copy("at-once").succeeded();

    user.run("topics delete-records --all orders").succeeded();
    user.run("configs alter --topic orders --set delete.retention.ms=1d").succeeded();
    copy("late").failed_with("were deleted before they were copied").failed_with("vltava topics delete late");
    copy("late").failed_with("has keys that were deleted from orders");

    user.run("topics create wider --partitions 3").succeeded();
    user.run("produce orders lines --partition 1 --key-separator :").succeeded();
    let advice = copy("wider").failed_with("--ignore-partitions").err;
    let commands: Vec<&str> = advice.split('`').filter_map(|it| it.strip_prefix("vltava ")).collect();
    let (export, file) = commands[0].split_once(" > ").unwrap();
    user.write(file, user.run(export).succeeded().out);
    assert_eq!(user.run(commands[1]).succeeded().out, "wider: 3 records written\n");
    assert!(!copy("wider").failed_with("vltava topics delete wider").err.contains("vltava produce"));
}
