//! Writes and reads over the wire: acknowledged records are read back in order, also after a restart and after a kill.

use std::time::Duration;

use runtime::SimulatedDisk;
use testkit::{Client, TestBroker, in_time, produce_request, values_of};
use types::ErrorCode;
use wire::create_topics_request::Topic as NewTopic;
use wire::fetch_request::{Partition, Topic};
use wire::{CreateTopicsRequest, FetchRequest, FetchResponse, ProduceRequest};

/// For tests of the order of requests: a fetch finds a record with `acks=1` before any fsync.
const VISIBLE_AT_ONCE: &[(&str, &str)] = &[("vltava.durability", "kafka")];

async fn create(client: &mut Client, name: &str, partitions: i32) {
    let topic =
        NewTopic { name: name.into(), num_partitions: partitions, replication_factor: 1, ..NewTopic::default() };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..CreateTopicsRequest::default() };
    let answer = client.ask(7, &request).await;
    assert_eq!(answer.topics[0].error_code, 0, "{answer:?}");
}

fn fetch(topic: &str, partition: i32, offset: i64, max_wait_ms: i32) -> FetchRequest {
    let partition = Partition { partition, fetch_offset: offset, partition_max_bytes: 1 << 20, ..Partition::default() };
    let topic = Topic { topic: topic.into(), partitions: vec![partition], ..Topic::default() };
    FetchRequest {
        max_wait_ms,
        min_bytes: 1,
        max_bytes: 1 << 20,
        session_epoch: -1,
        topics: vec![topic],
        ..FetchRequest::default()
    }
}

fn values(answer: &FetchResponse) -> Vec<String> {
    let partition = &answer.responses[0].partitions[0];
    assert_eq!(partition.error_code, 0);
    partition.records.as_ref().and_then(|records| records.as_bytes()).map(values_of).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn written_records_are_read_in_every_version() {
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, "t", 1).await;
    for version in 3..=12 {
        let answer = client.ask(version, &produce_request("t", 0, &["a", "b"])).await;
        let told = &answer.responses[0].partition_responses[0];
        assert_eq!((told.error_code, told.base_offset), (0, i64::from(version - 3) * 2));
    }
    for version in 4..=12 {
        let answer = client.ask(version, &fetch("t", 0, 0, 100)).await;
        assert_eq!(values(&answer).len(), 20, "version {version}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_record_completes_a_waiting_fetch() {
    let broker = TestBroker::in_memory().await;
    let mut writer = Client::connect(broker.address()).await;
    create(&mut writer, "t", 2).await;
    let mut reader = Client::connect(broker.address()).await;
    let waiting = tokio::spawn(async move { reader.ask(11, &fetch("t", 1, 0, i32::MAX)).await });
    // The reader waits for weeks unless it is woken.
    writer.ask(9, &produce_request("t", 1, &["now"])).await;
    let answer = in_time("the fetch is woken", waiting).await.expect("not cancelled");
    assert_eq!(values(&answer), ["now"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_fetch_leaves_its_memory_to_others() {
    let budget = [("socket.request.max.bytes", "1048576"), ("vltava.request.memory.bytes", "1048576")];
    let broker = TestBroker::in_memory_with(&budget).await;
    let mut writer = Client::connect(broker.address()).await;
    create(&mut writer, "t", 2).await;
    // The fetch finds no records, would wait for weeks, and has many trailing bytes that the broker ignores.
    let request = fetch("t", 1, 0, i32::MAX);
    let encoded = wire::frame::request_frame(1, Some("testkit"), 11, &request).and_then(wire::Encoded::into_bytes);
    let mut frame = encoded.expect("a valid request").to_vec();
    frame.resize(900_000, 0);
    let length = frame.len() as i32 - 4;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    let mut reader = Client::connect(broker.address()).await;
    reader.send_raw(&frame).await;
    let large = "x".repeat(500_000);
    for offset in 0..5 {
        let request = produce_request("t", 0, &[&large]);
        let answer = in_time("the writer does not wait for the reader", writer.ask(9, &request)).await;
        assert_eq!(answer.responses[0].partition_responses[0].base_offset, offset);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_finds_the_records_of_those_before_it_on_its_connection() {
    let broker = TestBroker::in_memory_with(VISIBLE_AT_ONCE).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, "t", 1).await;
    for round in 1..=50 {
        for acks in [0, 1] {
            let request = ProduceRequest { acks, ..produce_request("t", 0, &["x"]) };
            let sent = client.send(9, &request).await;
            let asked = client.send(11, &fetch("t", 0, 0, 0)).await;
            if acks == 1 {
                let answer = client.receive::<ProduceRequest>(9, sent).await.expect("an answer");
                assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
            }
            let seen = client.receive::<FetchRequest>(11, asked).await.expect("an answer");
            assert_eq!(values(&seen).len(), 2 * round - 1 + acks as usize);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_keep_the_order_of_their_requests() {
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, "t", 1).await;
    let mut sent = Vec::new();
    for number in 0..200 {
        sent.push(client.send(9, &produce_request("t", 0, &[&number.to_string()])).await);
    }
    for (number, correlation) in sent.into_iter().enumerate() {
        let answer = client.receive::<ProduceRequest>(9, correlation).await.expect("an answer");
        assert_eq!(answer.responses[0].partition_responses[0].base_offset, number as i64);
    }
    let answer = client.ask(11, &fetch("t", 0, 0, 0)).await;
    let expected: Vec<String> = (0..200).map(|number| number.to_string()).collect();
    assert_eq!(values(&answer), expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_records_survive_a_restart_and_a_kill() {
    let mut broker = TestBroker::on_disk_with(&[]).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, "t", 1).await;
    for round in 0..4 {
        let mut client = Client::connect(broker.address()).await;
        let answer = client.ask(9, &produce_request("t", 0, &[&format!("round {round}")])).await;
        assert_eq!(answer.responses[0].partition_responses[0].base_offset, round);
        broker = broker.restart().await;
        let mut client = Client::connect(broker.address()).await;
        let answer = client.ask(11, &fetch("t", 0, 0, 0)).await;
        assert_eq!(values(&answer), (0..=round).map(|n| format!("round {n}")).collect::<Vec<_>>());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_have_kafkas_codes() {
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, "t", 1).await;
    let code =
        |answer: &wire::ProduceResponse| ErrorCode::from_code(answer.responses[0].partition_responses[0].error_code);
    let answer = client.ask(9, &produce_request("t", 7, &["x"])).await;
    assert_eq!(code(&answer), ErrorCode::UnknownTopicOrPartition);
    let answer = client.ask(9, &produce_request("missing", 0, &["x"])).await;
    assert_eq!(code(&answer), ErrorCode::UnknownTopicOrPartition);
    let mut wrong_acks = produce_request("t", 0, &["x"]);
    wrong_acks.acks = 2;
    assert_eq!(code(&client.ask(9, &wrong_acks).await), ErrorCode::InvalidRequiredAcks);
    let answer = client.ask(9, &produce_request("__consumer_offsets", 0, &["x"])).await;
    assert_eq!(code(&answer), ErrorCode::InvalidTopicException);
    let answer = client.ask(11, &fetch("t", 0, 99, 0)).await;
    let partition = &answer.responses[0].partitions[0];
    assert_eq!(ErrorCode::from_code(partition.error_code), ErrorCode::OffsetOutOfRange);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_deleted_only_once_the_deletion_is_on_disk() {
    let simulated = SimulatedDisk::new(1);
    // The records are old, and a full disk applies retention at once.
    let broker = TestBroker::on(simulated.disk(), &[("log.retention.ms", "-1")]).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, "t", 1).await;
    client.ask(9, &produce_request("t", 0, &["a", "b", "c"])).await;
    let partition = wire::delete_records_request::Partition { partition_index: 0, offset: 2, ..Default::default() };
    let topic =
        wire::delete_records_request::Topic { name: "t".into(), partitions: vec![partition], ..Default::default() };
    let request = wire::DeleteRecordsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    simulated.set_full(true);
    let answer = client.ask(2, &request).await.topics.remove(0).partitions.remove(0);
    assert_eq!(ErrorCode::from_code(answer.error_code), ErrorCode::KafkaStorageError);
    assert_eq!(answer.low_watermark, -1);
    simulated.set_full(false);
    let answer = client.ask(2, &request).await.topics.remove(0).partitions.remove(0);
    assert_eq!((answer.error_code, answer.low_watermark), (0, 2), "room was made, and the client asks again");
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_segments_keep_no_files_open() {
    let set = [
        ("log.segment.bytes", "1048576"),
        ("log.retention.ms", "-1"),
        ("log.retention.check.interval.ms", "50"),
        ("log.flush.offset.checkpoint.interval.ms", "50"),
    ];
    let broker = TestBroker::on_disk_with(&set).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, "segmented", 1).await;
    // No two of them fit one segment.
    let value = "x".repeat(600_000);
    for offset in 0..5 {
        let answer = client.ask(9, &produce_request("segmented", 0, &[&value])).await;
        assert_eq!(answer.responses[0].partition_responses[0].base_offset, offset);
        assert_eq!(values(&client.ask(11, &fetch("segmented", 0, offset, 0)).await), [value.as_str()]);
    }
    let open = || {
        let own = std::path::Path::new("/proc/self/fd");
        let files = broker.disk().list(own).expect("Linux tells them");
        let names = files.iter().filter_map(|file| std::fs::read_link(own.join(&file.name)).ok());
        let names = names.map(|name| name.display().to_string());
        names.filter(|name| name.contains("/segmented-0/") && name.ends_with(".log")).count()
    };
    testkit::eventually_eq("only the last segment is open", async || open(), 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[allow(clippy::disallowed_methods, reason = "timers of the runtime stand still with its only thread")]
async fn a_partition_whose_disk_is_busy_delays_no_other_partition() {
    let disk = SimulatedDisk::new(1);
    let broker = TestBroker::on(disk.disk(), VISIBLE_AT_ONCE).await;
    let mut client = Client::connect(broker.address()).await;
    let mut other = Client::connect(broker.address()).await;
    for topic in ["busy", "free"] {
        create(&mut client, topic, 1).await;
        client.ask(9, &produce_request(topic, 0, &["first"])).await;
    }
    // The node learns that writes to this partition take long.
    disk.block_writes_to("/busy-0/");
    let sent = client.send(9, &produce_request("busy", 0, &["second"])).await;
    // The write blocks a thread of this runtime, whose timers may then not fire.
    let deadline = tokio::time::Instant::now() + testkit::DEADLINE;
    while disk.blocked_threads() == 0 {
        assert!(tokio::time::Instant::now() < deadline, "the write does not reach the disk");
        std::thread::sleep(Duration::from_millis(1));
    }
    std::thread::sleep(Duration::from_millis(50));
    disk.unblock_writes();
    client.receive::<ProduceRequest>(9, sent).await.expect("an answer");

    disk.block_writes_to("/busy-0/");
    let mut sent = Vec::new();
    for value in ["third", "fourth"] {
        sent.push(client.send(9, &produce_request("busy", 0, &[value])).await);
    }
    let asked = client.send(11, &fetch("busy", 0, 0, 0)).await;
    let free = produce_request("free", 0, &["second"]);
    let answer = in_time("the other partition does not wait", other.ask(9, &free)).await;
    assert_eq!(answer.responses[0].partition_responses[0].base_offset, 1);

    disk.unblock_writes();
    for (sent, offset) in sent.into_iter().zip([2, 3]) {
        let answer = client.receive::<ProduceRequest>(9, sent).await.expect("an answer");
        assert_eq!(answer.responses[0].partition_responses[0].base_offset, offset);
    }
    let seen = client.receive::<FetchRequest>(11, asked).await.expect("an answer");
    assert_eq!(values(&seen), ["first", "second", "third", "fourth"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_that_is_behind_does_not_wait_for_more_than_fits() {
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, "t", 1).await;
    for _ in 0..2 {
        client.ask(9, &produce_request("t", 0, &[&"x".repeat(600_000)])).await;
    }
    let greedy = FetchRequest { min_bytes: 1 << 20, ..fetch("t", 0, 0, i32::MAX) };
    let answer = in_time("the fetch is not delayed", client.ask(11, &greedy)).await;
    assert_eq!(values(&answer).len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_that_just_got_a_response_is_not_idle() {
    // Longer than a stall of the client and one of the node together.
    let idle_ms = 7_000 + testkit::stall_allowance_ms() as i32;
    let broker = TestBroker::in_memory_with(&[("connections.max.idle.ms", idle_ms.to_string().as_str())]).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, "t", 1).await;
    client.ask(11, &fetch("t", 0, 0, idle_ms + 100)).await;
    // Long enough for the node to check the connection, and far below the idle timeout.
    tokio::time::sleep(Duration::from_millis(100)).await;
    create(&mut client, "u", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incremental_fetch_tells_deleted_recreated_and_unknown_topics_apart() {
    use ErrorCode::{InconsistentTopicId, UnknownTopicId, UnknownTopicOrPartition};
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    let mut topics = Vec::new();
    for name in ["in-first-fetch", "added-later"] {
        let topic = NewTopic { name: name.into(), num_partitions: 1, replication_factor: 1, ..NewTopic::default() };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
        let topic_id = client.ask(7, &request).await.topics[0].topic_id;
        topics.push(Topic { topic_id, ..fetch("", 0, 0, 0).topics.remove(0) });
    }
    topics.push(Topic { topic_id: types::Uuid::from_bytes([7; 16]), ..topics[0].clone() });
    let (mut session_id, mut session_epoch) = (0, 0);
    let mut errors_after_adding = async |client: &mut Client, added: &[Topic]| {
        let request = FetchRequest { session_id, session_epoch, topics: added.to_vec(), ..fetch("", 0, 0, 0) };
        let response = client.ask(13, &request).await;
        (session_id, session_epoch) = (response.session_id, session_epoch + 1);
        let codes = response.responses.iter().map(|topic| ErrorCode::from_code(topic.partitions[0].error_code));
        codes.collect::<Vec<_>>()
    };
    assert_eq!(errors_after_adding(&mut client, &topics[..1]).await, [ErrorCode::None]);
    assert_eq!(errors_after_adding(&mut client, &topics[1..]).await, [ErrorCode::None, UnknownTopicId]);

    let topic_names = vec!["in-first-fetch".into(), "added-later".into()];
    client.ask(5, &wire::DeleteTopicsRequest { topic_names, timeout_ms: 10_000, ..Default::default() }).await;
    let errors = errors_after_adding(&mut client, &[]).await;
    assert_eq!(errors, [UnknownTopicOrPartition, UnknownTopicOrPartition, UnknownTopicId]);

    create(&mut client, "added-later", 1).await;
    let errors = errors_after_adding(&mut client, &[]).await;
    assert_eq!(errors, [UnknownTopicOrPartition, InconsistentTopicId, UnknownTopicId]);

    let without_session = client.ask(13, &FetchRequest { topics, ..fetch("", 0, 0, 0) }).await;
    assert_eq!(without_session.responses[1].partitions[0].error_code, UnknownTopicId.code());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_copied_from_a_topic_with_higher_leader_epochs_accepts_records() {
    let disk = runtime::Disk::memory();
    let broker = TestBroker::on(disk.clone(), &[]).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, "t", 1).await;
    client.ask(9, &produce_request("t", 0, &["replaced"])).await;
    let directory = broker.data().join("t-0");
    broker.stop().await;
    let mut copied = batch::BatchBuilder::new(0).leader_epoch(50);
    copied.append(1_700_000_000_000, None, Some(b"copied"), &[]);
    disk.write_durably(&directory.join("00000000000000000000.log"), &copied.build().expect("a batch"))
        .expect("written");
    disk.write_durably(&directory.join("leader-epoch-checkpoint"), b"0\n1\n50 0\n").expect("written");

    // This run appends nothing.
    TestBroker::on(disk.clone(), &[]).await.stop().await;
    let mut expected = vec!["copied"];
    for value in ["first", "second"] {
        let broker = TestBroker::on(disk.clone(), &[]).await;
        let mut client = Client::connect(broker.address()).await;
        let response = client.ask(9, &produce_request("t", 0, &[value])).await;
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        expected.push(value);
        assert_eq!(values(&client.ask(11, &fetch("t", 0, 0, 0)).await), expected);
        broker.stop().await;
    }
}
