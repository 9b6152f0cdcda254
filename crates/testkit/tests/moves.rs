//! Replicas move between a broker's directories while clients write and read. No record is lost, duplicated or
//! reordered, and the broker reports each replica's directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use runtime::Disk;
use testkit::{Client, TestBroker, committed_values, eventually_eq, produce_request, wait_until};
use types::ErrorCode;
use wire::alter_replica_log_dirs_request::{Dir, Topic as Moved};
use wire::create_topics_request::Topic as NewTopic;
use wire::incremental_alter_configs_request::{Config, Resource};
use wire::{
    AlterReplicaLogDirsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeLogDirsRequest,
    IncrementalAlterConfigsRequest,
};

const TOPIC: &str = "moved";
/// Records of this size make a move take a few rounds.
const VALUE_BYTES: usize = 20_000;

async fn start(disk: &Disk) -> TestBroker {
    TestBroker::on(disk.clone(), &[("log.dirs", "/a,/b"), ("log.segment.bytes", "1048576")]).await
}

async fn create(client: &mut Client) {
    let topic = NewTopic { name: TOPIC.into(), num_partitions: 1, replication_factor: 1, ..NewTopic::default() };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..CreateTopicsRequest::default() };
    assert_eq!(client.ask(5, &request).await.topics[0].error_code, 0);
}

async fn move_to(client: &mut Client, directory: &str) -> ErrorCode {
    let topic = Moved { name: TOPIC.into(), partitions: vec![0], ..Moved::default() };
    let dir = Dir { path: directory.into(), topics: vec![topic], ..Dir::default() };
    let request = AlterReplicaLogDirsRequest { dirs: vec![dir], ..AlterReplicaLogDirsRequest::default() };
    let answer = client.ask(2, &request).await;
    ErrorCode::from_code(answer.results[0].partitions[0].error_code)
}

/// The replica's current and future directories.
async fn places(client: &mut Client) -> (Vec<String>, Vec<String>) {
    let answer = client.ask(4, &DescribeLogDirsRequest { topics: None, ..DescribeLogDirsRequest::default() }).await;
    let (mut here, mut future) = (Vec::new(), Vec::new());
    for dir in &answer.results {
        let replicas =
            dir.topics.iter().filter(|topic| topic.name.as_str() == TOPIC).flat_map(|topic| &topic.partitions);
        for replica in replicas {
            let list = if replica.is_future_key { &mut future } else { &mut here };
            list.push(dir.log_dir.to_string());
        }
    }
    (here, future)
}

async fn is_in(client: &mut Client, directory: &str) -> bool {
    places(client).await == (vec![directory.to_owned()], Vec::new())
}

async fn await_move(client: &mut Client, directory: &str) {
    eventually_eq("the move ends", async || places(client).await, (vec![directory.to_owned()], Vec::new())).await;
}

fn value(number: usize) -> String {
    format!("{number:0>VALUE_BYTES$}")
}

async fn produce(client: &mut Client, number: usize) {
    let answer = client.ask(9, &produce_request(TOPIC, 0, &[&value(number)])).await;
    let told = &answer.responses[0].partition_responses[0];
    assert_eq!((told.error_code, told.base_offset), (0, number as i64));
}

async fn check(client: &mut Client, count: usize) {
    let values = committed_values(client, TOPIC, 0).await;
    assert!(
        values.iter().map(|value| value.parse::<usize>().expect("a number")).eq(0..count),
        "{} of {count}",
        values.len()
    );
}

fn directories(disk: &Disk, root: &str) -> Vec<String> {
    let entries = disk.list(Path::new(root)).expect("the directory is there");
    entries.into_iter().map(|entry| entry.name).filter(|name| name.starts_with(TOPIC)).collect()
}

/// Throttles moves, so that a move stays in progress.
async fn throttle(client: &mut Client, bytes_per_second: &str) {
    let config = Config {
        name: "replica.alter.log.dirs.io.max.bytes.per.second".into(),
        config_operation: 0,
        value: Some(bytes_per_second.into()),
        ..Config::default()
    };
    let resource =
        Resource { resource_type: 4, resource_name: "".into(), configs: vec![config], ..Resource::default() };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    assert_eq!(client.ask(1, &request).await.responses[0].error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn producers_and_consumers_do_not_notice_that_their_partition_moves() {
    let disk = Disk::memory();
    let broker = start(&disk).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client).await;
    produce(&mut client, 0).await;
    let done = Arc::new(AtomicBool::new(false));
    let (address, ended) = (broker.address(), done.clone());
    let producer = tokio::spawn(async move {
        let mut client = Client::connect(address).await;
        let mut count = 1;
        while !ended.load(Ordering::Acquire) || count < 300 {
            produce(&mut client, count).await;
            count += 1;
        }
        count
    });
    for round in 0..6 {
        let target = if is_in(&mut client, "/a").await { "/b" } else { "/a" };
        assert_eq!(move_to(&mut client, target).await, ErrorCode::None);
        await_move(&mut client, target).await;
        let read = committed_values(&mut client, TOPIC, 0).await;
        assert!(!read.is_empty(), "round {round}");
    }
    done.store(true, Ordering::Release);
    let count = producer.await.unwrap();
    check(&mut client, count).await;
    let (here, _) = places(&mut client).await;
    let broker = broker.restart().await;
    let mut client = Client::connect(broker.address()).await;
    assert!(is_in(&mut client, &here[0]).await);
    check(&mut client, count).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn move_in_progress_is_reported_replaced_and_started_again_after_a_restart() {
    let disk = Disk::memory();
    let broker = start(&disk).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client).await;
    for number in 0..150 {
        produce(&mut client, number).await;
    }
    let here = places(&mut client).await.0.remove(0);
    let there = if here == "/a" { "/b" } else { "/a" };
    throttle(&mut client, "1000").await;
    assert_eq!(move_to(&mut client, "/nowhere").await, ErrorCode::LogDirNotFound);
    assert_eq!(move_to(&mut client, &here).await, ErrorCode::None);
    assert_eq!(places(&mut client).await, (vec![here.clone()], Vec::new()), "it is there already");
    assert_eq!(move_to(&mut client, there).await, ErrorCode::None);
    assert_eq!(places(&mut client).await, (vec![here.clone()], vec![there.to_owned()]));
    // Without this wait, the first copy could appear late and be taken for the second.
    wait_until("the first copy has begun", async || directories(&disk, there), |it| !it.is_empty()).await;
    // A move to the current directory cancels the move and removes its copy.
    assert_eq!(move_to(&mut client, &here).await, ErrorCode::None);
    await_move(&mut client, &here).await;
    wait_until("the copy is gone", async || directories(&disk, there), |it| it.is_empty()).await;
    assert_eq!(move_to(&mut client, there).await, ErrorCode::None);
    wait_until("the copy has begun", async || directories(&disk, there), |it| !it.is_empty()).await;
    let broker = broker.restart().await;
    let mut client = Client::connect(broker.address()).await;
    let both = (vec![here.clone()], vec![there.to_owned()]);
    eventually_eq("the move begins anew", async || places(&mut client).await, both).await;
    throttle(&mut client, "1000000000").await;
    // The copy that waits under the old limit would wait long.
    assert_eq!(move_to(&mut client, &here).await, ErrorCode::None);
    assert_eq!(move_to(&mut client, there).await, ErrorCode::None);
    await_move(&mut client, there).await;
    check(&mut client, 150).await;
    assert_eq!(directories(&disk, there), [format!("{TOPIC}-0")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_topic_leaves_no_copy() {
    let disk = Disk::memory();
    let broker = start(&disk).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client).await;
    for number in 0..150 {
        produce(&mut client, number).await;
    }
    let here = places(&mut client).await.0.remove(0);
    let there = if here == "/a" { "/b" } else { "/a" };
    throttle(&mut client, "2000000").await;
    assert_eq!(move_to(&mut client, there).await, ErrorCode::None);
    wait_until("the copy has begun", async || directories(&disk, there), |it| !it.is_empty()).await;
    let request = DeleteTopicsRequest { topic_names: vec![TOPIC.into()], timeout_ms: 60_000, ..Default::default() };
    assert_eq!(client.ask(4, &request).await.responses[0].error_code, 0);
    wait_until("the copy goes", async || directories(&disk, there), |it| it.is_empty()).await;
    create(&mut client).await;
    produce(&mut client, 0).await;
    check(&mut client, 1).await;
}

/// The paths below these roots, and the content of those that are files.
fn contents(disk: &Disk, roots: &[&str]) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    let mut waiting: Vec<PathBuf> = roots.iter().map(PathBuf::from).collect();
    while let Some(directory) = waiting.pop() {
        for entry in disk.list(&directory).unwrap_or_default() {
            let path = directory.join(&entry.name);
            if entry.is_dir {
                waiting.push(path);
            } else if let Ok(content) = disk.read(&path) {
                found.insert(path, Some(content));
            }
        }
        found.insert(directory, None);
    }
    found
}

/// What a killed process would leave: the files as they are at some moment.
fn copy_of(disk: &Disk, roots: &[&str]) -> Disk {
    // One pass can miss a directory that is being renamed, which a kill would not lose. The next pass then finds
    // other paths.
    let mut found = contents(disk, roots);
    loop {
        let next = contents(disk, roots);
        if next.keys().eq(found.keys()) {
            break;
        }
        found = next;
    }
    let copy = Disk::memory();
    for (path, content) in found {
        match content {
            Some(content) => copy.write_durably(&path, &content).expect("a copy"),
            None => copy.create_dir_all(&path).expect("a copy"),
        }
    }
    copy
}

#[tokio::test(flavor = "multi_thread")]
async fn kill_in_the_middle_of_a_move_loses_nothing() {
    let disk = Disk::memory();
    let broker = start(&disk).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client).await;
    for number in 0..60 {
        produce(&mut client, number).await;
    }
    for round in 0..4 {
        let here = places(&mut client).await.0.remove(0);
        let there = if here == "/a" { "/b" } else { "/a" };
        assert_eq!(move_to(&mut client, there).await, ErrorCode::None);
        // Kill at a different moment in each round.
        for number in 0..round {
            produce(&mut client, 60 + number).await;
        }
        let killed = copy_of(&disk, &["/a", "/b"]);
        let again = start(&killed).await;
        let mut after = Client::connect(again.address()).await;
        let found = committed_values(&mut after, TOPIC, 0).await.len();
        assert!(found >= 60, "{found} of 60 are left in round {round}");
        check(&mut after, found).await;
        wait_until("the move ends there, too", async || places(&mut after).await.1, |it| it.is_empty()).await;
        again.stop().await;
        await_move(&mut client, there).await;
        check(&mut client, 60 + round).await;
        let request = DeleteTopicsRequest { topic_names: vec![TOPIC.into()], timeout_ms: 60_000, ..Default::default() };
        assert_eq!(client.ask(4, &request).await.responses[0].error_code, 0);
        create(&mut client).await;
        for number in 0..60 {
            produce(&mut client, number).await;
        }
    }
    broker.stop().await;
}
