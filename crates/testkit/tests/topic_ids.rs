//! A broker serves a log only as a replica of the topic that the log belongs to, whatever its directory is called.

use std::path::Path;

use runtime::Disk;
use testkit::{Client, TestBroker, produce_request, values_of};
use wire::create_topics_request::Topic as NewTopic;
use wire::{CreateTopicsRequest, DeleteTopicsRequest, FetchRequest, fetch_request};

const SETTINGS: [(&str, &str); 2] = [("log.dirs", "/data/a,/data/b"), ("metadata.log.dir", "/data/metadata")];
/// The only partition is placed in the first directory.
const PARTITION: &str = "/data/a/t-0";
const TOPIC_ID: &str = "/data/a/t-0/partition.metadata";

type Files = Vec<(String, Vec<u8>)>;

/// Starts the broker, replaces the topic with a new one that has these records, and stops the broker.
async fn recreate(disk: &Disk, values: &[&str]) {
    recreate_with(disk, &SETTINGS, values).await;
}

async fn recreate_with(disk: &Disk, settings: &[(&str, &str)], values: &[&str]) {
    let broker = TestBroker::on(disk.clone(), settings).await;
    let mut client = Client::connect(broker.address()).await;
    let delete = DeleteTopicsRequest { topic_names: vec!["t".into()], timeout_ms: 10_000, ..Default::default() };
    client.ask(5, &delete).await;

    let topic = NewTopic { name: "t".into(), num_partitions: 1, replication_factor: 1, ..NewTopic::default() };
    let create = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..CreateTopicsRequest::default() };
    assert_eq!(client.ask(5, &create).await.topics[0].error_code, 0);
    for value in values {
        let response = client.ask(9, &produce_request("t", 0, &[value])).await;
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    broker.stop().await;
}

/// Starts the broker, reads the topic, and stops the broker.
async fn served(disk: &Disk) -> Vec<String> {
    let broker = TestBroker::on(disk.clone(), &SETTINGS).await;
    let partitions = vec![fetch_request::Partition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![fetch_request::Topic { topic: "t".into(), partitions, ..Default::default() }];
    let request = FetchRequest { max_bytes: 1 << 20, session_epoch: -1, topics, ..Default::default() };
    let response = Client::connect(broker.address()).await.ask(11, &request).await;
    broker.stop().await;

    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.error_code, 0);
    partition.records.as_ref().and_then(|records| records.as_bytes()).map(values_of).unwrap_or_default()
}

fn files_in(disk: &Disk, directory: &str) -> Files {
    let directory = Path::new(directory);
    let entries = disk.list(directory).expect("the partition has files");
    let read = |name: &str| disk.read(&directory.join(name)).expect("a file can be read");
    entries.iter().map(|entry| (entry.name.clone(), read(&entry.name))).collect()
}

/// The files that an old Kafka would have: it wrote neither topic ids nor Vltava's markers.
fn without_topic_id(files: &Files) -> Files {
    let is_old = |name: &str| name != "partition.metadata" && !name.ends_with(".deleted");
    files.iter().filter(|(name, _)| is_old(name)).cloned().collect()
}

fn put(disk: &Disk, directory: &str, files: &Files) {
    let directory = Path::new(directory);
    if disk.exists(directory) {
        disk.remove_dir_all(directory).expect("a directory can be removed");
    }
    disk.create_dir_all(directory).expect("a directory can be created");
    for (name, content) in files {
        disk.write_durably(&directory.join(name), content).expect("a file can be written");
    }
}

/// Leaves the first directory as a version would that did not know the log's topic id.
fn forget_topic_ids(disk: &Disk) {
    for name in ["vltava-logs-checkpoint", "vltava-epoch-checkpoint"] {
        disk.remove_file(&Path::new("/data/a").join(name)).expect("a clean stop writes it");
    }
}

fn stray_count(disk: &Disk) -> usize {
    let entries = ["/data/a", "/data/b"].into_iter().flat_map(|path| disk.list(Path::new(path)).expect("it is there"));
    entries.filter(|entry| entry.name.ends_with("-stray")).count()
}

#[tokio::test(start_paused = true)]
async fn directory_without_a_topic_id_can_be_copied_into_a_new_topic() {
    testkit::simulate();
    let disk = Disk::memory();
    recreate(&disk, &["a", "b"]).await;
    let copy = without_topic_id(&files_in(&disk, PARTITION));
    recreate(&disk, &[]).await;

    put(&disk, PARTITION, &copy);
    assert_eq!(served(&disk).await, ["a", "b"]);
    assert!(disk.exists(Path::new(TOPIC_ID)));
    assert_eq!(served(&disk).await, ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn log_that_an_earlier_version_served_without_an_id_gets_it_back() {
    testkit::simulate();
    let disk = Disk::memory();
    recreate(&disk, &["old"]).await;
    recreate(&disk, &["a", "b"]).await;
    // Such a log lost its id in a power failure, so at least one process has started since its creation.
    assert_eq!(served(&disk).await, ["a", "b"]);
    let id = disk.read(Path::new(TOPIC_ID)).expect("it is there");

    disk.write_durably(Path::new(TOPIC_ID), b"").expect("a file can be written");
    forget_topic_ids(&disk);
    assert_eq!(served(&disk).await, ["a", "b"]);
    assert_eq!(disk.read(Path::new(TOPIC_ID)).expect("it is there"), id);
}

#[tokio::test(start_paused = true)]
async fn log_that_may_belong_to_either_of_two_topics_is_set_aside_and_can_be_put_back() {
    testkit::simulate();
    let disk = Disk::memory();
    recreate(&disk, &["old"]).await;
    let copy = without_topic_id(&files_in(&disk, PARTITION));
    recreate(&disk, &[]).await;

    put(&disk, PARTITION, &copy);
    forget_topic_ids(&disk);
    assert_eq!(served(&disk).await, [""; 0]);
    assert_eq!(stray_count(&disk), 1);
    let losses = disk.read(Path::new("/data/a/vltava-lost-offsets")).expect("the loss is recorded");
    assert!(String::from_utf8_lossy(&losses).contains("t 0 "));

    put(&disk, PARTITION, &copy);
    assert_eq!(served(&disk).await, ["old"]);
}

/// As when a disk returns that was offline while the topic was deleted and created again.
#[tokio::test(start_paused = true)]
async fn longer_log_of_a_deleted_topic_does_not_displace_the_current_one() {
    testkit::simulate();
    for has_topic_id in [true, false] {
        let disk = Disk::memory();
        recreate(&disk, &["old", "old", "old"]).await;
        let old = files_in(&disk, PARTITION);
        recreate(&disk, &["new"]).await;
        assert_eq!(served(&disk).await, ["new"]);

        put(&disk, "/data/b/t-0", &if has_topic_id { old } else { without_topic_id(&old) });
        assert_eq!(served(&disk).await, ["new"], "with its id: {has_topic_id}");
        assert!(!disk.exists(Path::new("/data/b/t-0")));
    }
}

#[tokio::test(start_paused = true)]
async fn log_without_an_id_is_not_adopted_if_its_directory_was_away_while_the_topic_was_recreated() {
    testkit::simulate();
    let without_the_first = [("log.dirs", "/data/b"), SETTINGS[1]];
    for has_recorded_id in [true, false] {
        let disk = Disk::memory();
        recreate(&disk, &["old"]).await;
        disk.remove_file(Path::new(TOPIC_ID)).expect("it is there");
        if !has_recorded_id {
            forget_topic_ids(&disk);
        }
        recreate_with(&disk, &without_the_first, &[]).await;
        // After a further start, the metadata log no longer shows the deletion as recent.
        TestBroker::on(disk.clone(), &without_the_first).await.stop().await;

        assert_eq!(served(&disk).await, [""; 0], "with a recorded id: {has_recorded_id}");
        assert_eq!(stray_count(&disk), 1);
    }
}
