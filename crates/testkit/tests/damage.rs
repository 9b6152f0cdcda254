//! Corrupt data: the reader gets an error, the metrics report it, other partitions continue, and the files stay
//! unchanged. Also covers failed and full disks.

use std::io::IoSlice;
use std::path::Path;
use std::time::Duration;

use runtime::{Disk, Fault, Open, SimulatedDisk};
use testkit::{Client, TestBroker, eventually_eq, produce_request, values_of};
use types::{ErrorCode, Uuid};
use wire::create_topics_request::Topic as NewTopic;
use wire::offset_fetch_request::OffsetFetchRequestTopic;
use wire::{
    CreateTopicsRequest, DeleteTopicsRequest, FetchRequest, FindCoordinatorRequest, OffsetCommitRequest,
    OffsetFetchRequest, fetch_request, offset_commit_request,
};

const CHECKPOINTS: [(&str, &str); 1] = [("log.flush.offset.checkpoint.interval.ms", "20")];
const TWO_DIRECTORIES: [(&str, &str); 2] =
    [("log.dirs", "/vltava-data/a,/vltava-data/b"), ("metadata.log.dir", "/vltava-data/metadata")];
const FIRST_SEGMENT: &str = "t-0/00000000000000000000.log";
/// The position of a batch's magic byte.
const MAGIC: usize = 16;
const CRC: usize = MAGIC + 1;

async fn create_topic(client: &mut Client) {
    let topic = NewTopic { name: "t".into(), num_partitions: 2, replication_factor: 1, ..NewTopic::default() };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..CreateTopicsRequest::default() };
    assert_eq!(client.ask(5, &request).await.topics[0].error_code, 0);
}

/// A topic with two partitions, each with three batches of one record.
async fn broker_with_records(disk: Disk) -> TestBroker {
    broker_set_to(disk, &CHECKPOINTS).await
}

async fn broker_set_to(disk: Disk, set: &[(&str, &str)]) -> TestBroker {
    let broker = TestBroker::on(disk, set).await;
    let mut client = Client::connect(broker.address()).await;
    create_topic(&mut client).await;
    for value in ["a", "b", "c"] {
        for partition in 0..2 {
            let answer = client.ask(9, &produce_request("t", partition, &[value])).await;
            assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
        }
    }
    broker
}

/// Corrupts the first partition's second batch beyond repair. Returns the new content of the file.
fn rot(disk: &Disk, path: &Path) -> Vec<u8> {
    let mut content = disk.read(path).expect("the segment is there");
    let second = content.len() / 3;
    content[second + MAGIC] ^= 0x60;
    // The node would restore the header of a batch whose CRC is valid.
    content[second + CRC] ^= 0x60;
    disk.write_durably(path, &content).expect("it can be written");
    content
}

/// Corrupts the first partition in a directory that is not in use, and makes the next start read all of it.
fn ruin(disk: &Disk, directory: &Path) {
    rot(disk, &directory.join(FIRST_SEGMENT));
    disk.remove_file(&directory.join(".kafka_cleanshutdown")).expect("the stop was clean");
    for entry in disk.list(&directory.join("t-0")).expect("it can be listed") {
        if entry.name.ends_with(".snapshot") {
            disk.remove_file(&directory.join("t-0").join(&entry.name)).expect("it can be removed");
        }
    }
}

async fn read(client: &mut Client, partition: i32, offset: i64) -> (ErrorCode, Vec<String>) {
    let wanted = fetch_request::Partition {
        partition,
        fetch_offset: offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    let topic = fetch_request::Topic { topic: "t".into(), partitions: vec![wanted], ..Default::default() };
    let request = FetchRequest { max_bytes: 1 << 20, session_epoch: -1, topics: vec![topic], ..Default::default() };
    let answer = client.ask(11, &request).await;
    let told = &answer.responses[0].partitions[0];
    let records = told.records.as_ref().and_then(|records| records.as_bytes()).map(values_of).unwrap_or_default();
    (ErrorCode::from_code(told.error_code), records)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reader_of_a_corrupt_batch_gets_an_error_and_others_continue() {
    // The background scan must not find the corruption before the reader does.
    let set = [CHECKPOINTS[0], ("vltava.log.scan.bytes.per.second", "0")];
    let broker = broker_set_to(Disk::memory(), &set).await.restart().await;
    let path = broker.data().join(FIRST_SEGMENT);
    let damaged = rot(broker.disk(), &path);
    let mut client = Client::connect(broker.address()).await;
    assert!(broker.server().metrics().contains("vltava_log_damaged 0"));
    assert_eq!(read(&mut client, 0, 1).await, (ErrorCode::CorruptMessage, vec![]));
    assert!(broker.server().metrics().contains("vltava_log_damaged 1"));
    assert_eq!(read(&mut client, 1, 0).await.1, ["a", "b", "c"]);
    assert_eq!(broker.disk().read(&path).expect("it is there"), damaged);
}

/// Commits an offset of the group `g`, and returns the error code.
async fn commit(client: &mut Client, offset: i64) -> ErrorCode {
    let partition = offset_commit_request::Partition { committed_offset: offset, ..Default::default() };
    let topic = offset_commit_request::Topic { name: "t".into(), partitions: vec![partition], ..Default::default() };
    let request = OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    ErrorCode::from_code(client.ask(8, &request).await.topics[0].partitions[0].error_code)
}

/// The committed offset of the group `g`, or the error code.
async fn committed(client: &mut Client) -> Result<i64, ErrorCode> {
    let topic = OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0], ..Default::default() };
    let request = OffsetFetchRequest { group_id: "g".into(), topics: Some(vec![topic]), ..Default::default() };
    let answer = client.ask(7, &request).await;
    match ErrorCode::from_code(answer.error_code) {
        ErrorCode::None => Ok(answer.topics[0].partitions[0].committed_offset),
        code => Err(code),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_on_a_full_disk_blocks_no_other_request_of_the_group() {
    let simulated = SimulatedDisk::new(1);
    let broker = broker_with_records(simulated.disk()).await;
    let mut client = Client::connect(broker.address()).await;
    let find = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    while !commit(&mut client, 1).await.is_none() {
        client.ask(4, &find).await;
    }
    simulated.set_full(true);
    assert!(commit(&mut client, 2).await.is_retriable());
    assert_eq!(committed(&mut client).await, Ok(1));
    simulated.set_full(false);
    eventually_eq("there is room again", async || commit(&mut client, 3).await, ErrorCode::None).await;
    assert_eq!(committed(&mut client).await, Ok(3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_return_when_their_log_is_repaired() {
    let broker = broker_with_records(Disk::memory()).await;
    let mut client = Client::connect(broker.address()).await;
    let find = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    let mut committed = 0;
    // Write several batches, because a start after a clean stop checks the last ones. The corruption is in the second
    // batch, where only the CRC reveals it.
    while committed < 3 {
        client.ask(4, &find).await;
        committed += i64::from(commit(&mut client, committed).await.is_none());
    }
    let (disk, data) = (broker.disk().clone(), broker.data().to_owned());
    let logs = (0..3).map(|number| data.join(format!("__consumer_offsets-{number}/00000000000000000000.log")));
    let log = logs.into_iter().find(|log| disk.exists(log)).expect("the group's log is there");
    broker.stop().await;
    // Write in place, so that open handles of the file see the change.
    let turn_over = || {
        let file = disk.open(&log, Open::ReadWrite).expect("the file is there");
        let (mut byte, place) = ([0], file.len().expect("it has a length") / 3 + MAGIC as u64 + 1);
        file.read_exact_at(&mut byte, place).expect("it can be read");
        file.write_all_at(&[IoSlice::new(&[byte[0] ^ 0x40])], place).expect("it can be written");
    };
    turn_over();
    let broker = TestBroker::on(disk.clone(), &CHECKPOINTS).await;
    let mut client = Client::connect(broker.address()).await;
    for _ in 0..20 {
        assert!(commit(&mut client, 4).await.is_retriable());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    turn_over();
    eventually_eq("the group takes offsets again", async || commit(&mut client, 4).await, ErrorCode::None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_cut_does_not_truncate_fsynced_batches_that_are_corrupt() {
    let simulated = SimulatedDisk::new(1);
    let broker = broker_with_records(simulated.disk()).await;
    let (disk, path) = (broker.disk().clone(), broker.data().join(FIRST_SEGMENT));
    let recovery_points = broker.data().join("recovery-point-offset-checkpoint");
    let synced = async {
        while !disk.read(&recovery_points).is_ok_and(|file| String::from_utf8_lossy(&file).contains("t 0 3")) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    testkit::in_time("a checkpoint is taken", synced).await;
    drop(broker);
    simulated.restore_power();
    let damaged = rot(&disk, &path);
    // Without the files that the checkpoint wrote beside the segment, recovery reads all batches again.
    let directory = path.parent().expect("the partition's directory");
    for entry in disk.list(directory).expect("it can be listed") {
        if entry.name.ends_with(".snapshot") {
            disk.remove_file(&directory.join(&entry.name)).expect("it can be removed");
        }
    }
    let broker = TestBroker::on(disk.clone(), &CHECKPOINTS).await;
    let mut client = Client::connect(broker.address()).await;
    assert_eq!(read(&mut client, 0, 0).await, (ErrorCode::CorruptMessage, vec![]));
    assert_eq!(read(&mut client, 1, 0).await.1, ["a", "b", "c"]);
    let refused = client.ask(9, &produce_request("t", 0, &["d"])).await;
    let code = ErrorCode::from_code(refused.responses[0].partition_responses[0].error_code);
    assert_eq!((code, code.is_retriable()), (ErrorCode::KafkaStorageError, true));
    assert!(broker.server().metrics().contains("vltava_log_damaged 1"));
    assert_eq!(disk.read(&path).expect("it is there"), damaged);
}

/// Deletes and creates the topic of a corrupt log. Returns the number of strays that have that log's segment.
async fn strays_after_recreation(id_on_disk: Option<Uuid>) -> usize {
    let broker = broker_with_records(Disk::memory()).await;
    let (disk, data) = (broker.disk().clone(), broker.data().to_owned());
    broker.stop().await;
    ruin(&disk, &data);
    if let Some(id) = id_on_disk {
        let content = format!("version: 0\ntopic_id: {id}");
        disk.write_durably(&data.join("t-0/partition.metadata"), content.as_bytes()).expect("it can be written");
    }
    let corrupt = disk.read(&data.join(FIRST_SEGMENT)).expect("the segment is there");
    let broker = TestBroker::on(disk.clone(), &CHECKPOINTS).await;
    let mut client = Client::connect(broker.address()).await;
    assert_eq!(read(&mut client, 0, 0).await, (ErrorCode::CorruptMessage, vec![]));

    let request = DeleteTopicsRequest { topic_names: vec!["t".into()], timeout_ms: 10_000, ..Default::default() };
    assert_eq!(client.ask(5, &request).await.responses[0].error_code, 0);
    create_topic(&mut client).await;
    let written = client.ask(9, &produce_request("t", 0, &["new"])).await;
    assert_eq!(written.responses[0].partition_responses[0].error_code, 0);
    assert_eq!(read(&mut client, 0, 0).await, (ErrorCode::None, vec!["new".to_owned()]));

    // The new log has the directory's name, so the old one has been renamed.
    let entries = disk.list(&data).expect("it can be listed");
    let strays = entries.iter().filter(|entry| entry.name.starts_with("t-0.") && entry.name.ends_with("-stray"));
    let segments = strays.map(|entry| disk.read(&data.join(&entry.name).join("00000000000000000000.log")));
    segments.flatten().filter(|segment| *segment == corrupt).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_log_is_deleted_with_its_topic() {
    assert_eq!(strays_after_recreation(None).await, 0);
}

/// The log belongs to a topic whose deletion the broker has not seen, so it is kept.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_log_is_set_aside_for_another_topic_of_its_name() {
    assert_eq!(strays_after_recreation(Some(Uuid::from_bytes([7; 16]))).await, 1);
}

/// An operator has restored the metadata log from a copy that is older than a topic, or configured another cluster's.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_outlive_a_metadata_log_that_does_not_know_their_topic() {
    let broker = TestBroker::on(Disk::memory(), &[]).await;
    let (disk, data) = (broker.disk().clone(), broker.data().to_owned());
    broker.stop().await;
    let metadata = data.join("__cluster_metadata-0");
    let files_in = |path: &Path| {
        let entries = disk.list(path).expect("it can be listed").into_iter().filter(|entry| !entry.is_dir);
        let paths = entries.map(|entry| path.join(entry.name));
        paths.map(|path| (disk.read(&path).expect("it can be read"), path)).collect::<Vec<_>>()
    };
    let copy = [files_in(&data), files_in(&metadata)].concat();

    broker_with_records(disk.clone()).await.stop().await;
    let records = disk.read(&data.join(FIRST_SEGMENT)).expect("the segment is there");
    disk.remove_dir_all(&metadata).expect("it can be removed");
    disk.create_dir_all(&metadata).expect("it can be made");
    copy.iter().for_each(|(content, path)| disk.write_durably(path, content).expect("it can be written"));

    let broker = TestBroker::on(disk.clone(), &[]).await;
    let entries = disk.list(&data).expect("it can be listed");
    let kept = entries.iter().find(|entry| entry.name.starts_with("t-0.")).expect("the log is kept aside");
    assert!(kept.name.ends_with("-stray"), "{}", kept.name);
    let segment = Path::new(FIRST_SEGMENT).file_name().expect("it has a name");
    assert_eq!(disk.read(&data.join(&kept.name).join(segment)).expect("it can be read"), records);
    broker.stop().await;
}

/// An operator has put a copy into another directory, or a move was interrupted between its last two steps.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn intact_copy_of_a_corrupt_log_is_not_removed() {
    let broker = broker_set_to(Disk::memory(), &TWO_DIRECTORIES).await;
    let (disk, data) = (broker.disk().clone(), broker.data().to_owned());
    let (damaged, whole) = (data.join("a"), data.join("b"));
    broker.stop().await;
    disk.create_dir_all(&whole.join("t-0")).expect("there is room");
    for entry in disk.list(&damaged.join("t-0")).expect("the first partition is in the first directory") {
        let content = disk.read(&damaged.join("t-0").join(&entry.name)).expect("it can be read");
        disk.write_durably(&whole.join("t-0").join(&entry.name), &content).expect("there is room");
    }
    ruin(&disk, &damaged);
    let broker = TestBroker::on(disk.clone(), &TWO_DIRECTORIES).await;
    let mut client = Client::connect(broker.address()).await;
    assert_eq!(read(&mut client, 0, 0).await, (ErrorCode::CorruptMessage, vec![]));
    assert_eq!(read(&mut client, 1, 0).await.1, ["a", "b", "c"]);
    broker.stop().await;
    disk.remove_dir_all(&damaged.join("t-0")).expect("it can be removed");
    let broker = TestBroker::on(disk, &TWO_DIRECTORIES).await;
    let mut client = Client::connect(broker.address()).await;
    assert_eq!(read(&mut client, 0, 0).await.1, ["a", "b", "c"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_directory_does_not_stop_the_others_and_the_last_one_stops_the_node() {
    let simulated = SimulatedDisk::new(1);
    let broker = TestBroker::on(simulated.disk(), &TWO_DIRECTORIES).await;
    let mut client = Client::connect(broker.address()).await;
    create_topic(&mut client).await;
    let mut write = async |partition| {
        let answer = client.ask(9, &produce_request("t", partition, &["a"])).await;
        ErrorCode::from_code(answer.responses[0].partition_responses[0].error_code)
    };
    assert_eq!((write(0).await, write(1).await), (ErrorCode::None, ErrorCode::None));
    simulated.fail_next_on("/t-0/", Fault::Io);
    assert_eq!(write(0).await, ErrorCode::KafkaStorageError);
    assert_eq!((write(0).await, write(1).await), (ErrorCode::KafkaStorageError, ErrorCode::None));
    simulated.fail_next_on("/t-1/", Fault::Io);
    assert_eq!(write(1).await, ErrorCode::KafkaStorageError);
    let reason = tokio::time::timeout(testkit::DEADLINE, broker.server().failed()).await;
    assert_eq!(reason.expect("the node ends"), "all log directories are offline");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_an_old_metadata_version_starts() {
    for release in ["3.3", "3.6", "3.7"] {
        let disk = Disk::memory();
        let mut pairs = config::Settings::zero_configuration_properties();
        pairs.push(("log.dirs".to_owned(), "/vltava-data".to_owned()));
        let (settings, _) = config::Settings::from_properties(&pairs).expect("they are valid");
        let release_version = Some(release.to_owned());
        let format =
            broker::Format { cluster_id: "c".to_owned(), standalone: true, release_version, ..Default::default() };
        format.run(&disk, &settings, &runtime::Clock::system()).expect("it can be formatted");
        let broker = broker_with_records(disk).await.restart().await;
        let mut client = Client::connect(broker.address()).await;
        assert_eq!(read(&mut client, 0, 0).await.1, ["a", "b", "c"]);
    }
}
