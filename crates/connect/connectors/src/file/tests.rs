//! Tests of the file connectors on temporary files.
#![allow(clippy::disallowed_methods, reason = "the tests prepare real files")]

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use connect_api::testing::TestHost;
use connect_api::{
    ConsumerRecord, Data, ErrorKind, Record, SinkOffsets, SinkRecord, SourceTask, Task, TopicPartition, Value,
};

use vltava_client::TimestampType;

use super::{FileSink, FileSource};

fn setup() -> (tempfile::TempDir, PathBuf, Arc<TestHost>) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("lines.txt");
    (directory, path, Arc::default())
}

fn append(path: &Path, bytes: &[u8]) {
    fs::File::options().create(true).append(true).open(path).unwrap().write_all(bytes).unwrap();
}

async fn source(host: &Arc<TestHost>, path: &Path) -> Box<dyn SourceTask> {
    let config = [("file", path.to_str().unwrap()), ("topic", "t"), ("batch.size", "3"), ("max.line.bytes", "10")];
    let Ok(Task::Source(task)) = host.start(&FileSource, &config).await else { panic!("the source did not start") };
    task
}

async fn poll(host: &TestHost, task: &mut Box<dyn SourceTask>) -> Vec<String> {
    let batch = task.poll().await.unwrap();
    host.store(&batch);
    batch.records.iter().map(|record| record.value.value.to_string()).collect()
}

#[tokio::test]
async fn connectors_need_a_file_where_the_standard_streams_are_denied() {
    use connect_api::{Config, ConfigError, Connector, ConnectorContext, FileAccess, TaskContext};

    struct InBroker;
    impl FileAccess for InBroker {
        fn resolve(&self, _key: &str, path: &str) -> Result<PathBuf, ConfigError> {
            Ok(path.into())
        }

        fn allows_standard_streams(&self) -> bool {
            false
        }
    }
    for connector in [&FileSource as &dyn Connector, &FileSink] {
        let context = ConnectorContext::new("c", Config::default(), Arc::new(InBroker));
        assert_eq!(connector.validate(&context).await[0].key, "file");
        let started = connector.start(TaskContext::new(context, 0, Arc::new(TestHost::default()))).await;
        assert!(started.err().unwrap().message.contains("name a file"));
    }
}

#[tokio::test]
async fn source_sends_finished_lines_and_resumes_at_its_offset() {
    let (_directory, path, host) = setup();
    append(&path, b"a\n\nb\r\nc\rd\xff\ne\r");
    let mut task = source(&host, &path).await;
    assert_eq!(poll(&host, &mut task).await, ["a", "", "b"]);
    assert_eq!(poll(&host, &mut task).await, ["c", "d\u{fffd}"]);
    assert_eq!(host.stored().details["invalid_utf8_lines"], 1);
    assert_eq!(host.stored().offsets[0].1["position"], 11);
    append(&path, b"\nf\nunfinished");
    assert_eq!(poll(&host, &mut task).await, ["e", "f"]);
    append(&path, b"\n");
    assert_eq!(poll(&host, &mut source(&host, &path).await).await, ["unfinished"]);
}

#[tokio::test]
async fn source_under_its_short_name_stops_at_a_line_that_is_not_utf_8() {
    let (_directory, path, host) = setup();
    append(&path, b"a\nPlze\xf2\nb\n");
    let config = [("connector.class", "file-source"), ("file", path.to_str().unwrap()), ("topic", "t")];
    let Ok(Task::Source(mut task)) = host.start(&FileSource, &config).await else { panic!("the source did not start") };
    assert_eq!(poll(&host, &mut task).await, ["a"]);
    assert_eq!(host.stored().offsets[0].1["position"], 2);
    let error = task.poll().await.unwrap_err().message;
    assert!(error.starts_with("the line at byte 2 of") && error.contains("not UTF-8"), "{error}");
}

#[tokio::test]
async fn source_waits_for_its_file_and_reports_truncation_and_replacement() {
    let (directory, path, host) = setup();
    let mut task = source(&host, &path).await;
    let create = async {
        while !host.stored().details.contains_key("waiting_for_file") {
            tokio::task::yield_now().await;
        }
        append(&path, b"first\n");
    };
    assert_eq!(tokio::join!(poll(&host, &mut task), create).0, ["first"]);
    fs::write(&path, "b\n").unwrap();
    assert!(poll(&host, &mut task).await.is_empty());
    assert_eq!(host.stored().details["truncated"]["position"], 6);
    assert_eq!(poll(&host, &mut task).await, ["b"]);
    append(&path, b"c\nrest");
    fs::rename(&path, directory.path().join("old.txt")).unwrap();
    append(&path, b"new file\n");
    for line in ["c", "rest", "new file"] {
        assert_eq!(poll(&host, &mut task).await, [line]);
    }
    assert_eq!(host.stored().offsets[0].1["position"], 9);
}

#[tokio::test]
async fn source_reads_all_of_a_longer_file_that_replaced_its_own() {
    let (_directory, path, host) = setup();
    append(&path, b"a\nb\n");
    // An offset without a fingerprint is accepted, and gets one.
    let [partition, offset] = [serde_json::json!({"filename": path.to_str()}), serde_json::json!({"position": 2})]
        .map(|it| it.as_object().cloned());
    host.store(&connect_api::SourceBatch { offsets: vec![(partition.unwrap(), offset)], ..Default::default() });
    assert_eq!(poll(&host, &mut source(&host, &path).await).await, ["b"]);

    fs::write(&path, "c\nb\nd\n").unwrap();
    let mut task = source(&host, &path).await;
    assert!(poll(&host, &mut task).await.is_empty());
    assert_eq!(host.stored().details["replaced"]["position"], 4);
    assert!(host.warnings().messages().into_values().any(|it| it.contains("after byte 4")));
    assert_eq!(poll(&host, &mut task).await, ["c", "b", "d"]);

    fs::write(&path, "while\npaused\n").unwrap();
    tokio::time::sleep(super::input::IDLE_INTERVAL).await;
    assert!(poll(&host, &mut task).await.is_empty());
    assert_eq!(poll(&host, &mut task).await, ["while", "paused"]);
    append(&path, b"e\n");
    assert_eq!(poll(&host, &mut source(&host, &path).await).await, ["e"]);
}

#[tokio::test]
async fn long_line_stops_the_source_after_the_lines_before_it() {
    for long in ["01234567890", "01234567890\n"] {
        let (_directory, path, host) = setup();
        append(&path, format!("a\n{long}").as_bytes());
        let mut task = source(&host, &path).await;
        assert_eq!(poll(&host, &mut task).await, ["a"]);
        let error = task.poll().await.unwrap_err();
        assert!(error.kind == ErrorKind::Fatal && error.message.contains("at byte 2"), "{error}");
    }
}

fn sink_record(value: Value) -> SinkRecord {
    let origin = ConsumerRecord {
        partition: TopicPartition::new("t", 0),
        offset: 0,
        timestamp_ms: 0,
        timestamp_type: TimestampType::CreateTime,
        leader_epoch: None,
        key: None,
        value: None,
        headers: Vec::new(),
    };
    SinkRecord { record: Record::new("t".into(), Data::schemaless(value)), origin }
}

#[tokio::test]
async fn sink_appends_after_half_a_line_and_rejects_a_directory() {
    let (directory, path, host) = setup();
    append(&path, b"half");
    let Ok(Task::Sink(mut task)) = host.start(&FileSink, &[("file", path.to_str().unwrap())]).await else {
        panic!("the sink did not start")
    };
    task.put(&["a".into(), Value::Null].map(sink_record)).await.unwrap();
    task.put(&[sink_record(Value::Map(vec![("k".into(), 1.into())]))]).await.unwrap();
    task.flush(SinkOffsets::new()).await.unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "half\na\nnull\n{k=1}\n");
    let error = host.start(&FileSink, &[("file", directory.path().to_str().unwrap())]).await.err().unwrap();
    assert!(error.message.contains("not a regular file"), "{error}");
}

#[tokio::test]
async fn sink_follows_its_name_and_commits_nothing_to_a_deleted_file() {
    let (directory, path, host) = setup();
    let Ok(Task::Sink(mut task)) = host.start(&FileSink, &[("file", path.to_str().unwrap())]).await else {
        panic!("the sink did not start")
    };
    fs::rename(&path, directory.path().join("old.txt")).unwrap();
    task.put(&[sink_record("a".into())]).await.unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "a\n");
    fs::remove_file(&path).unwrap();
    assert!(task.flush(SinkOffsets::new()).await.unwrap_err().message.contains("was deleted"));
}

#[tokio::test]
async fn source_finishes_a_file_that_was_rotated_while_it_was_down() {
    for (is_copied, is_rotated_twice) in [(false, false), (true, false), (false, true)] {
        let (directory, path, host) = setup();
        append(&path, b"a\n");
        assert_eq!(poll(&host, &mut source(&host, &path).await).await, ["a"]);
        append(&path, b"unread\n");
        let rotated = directory.path().join("lines.txt.2");
        if is_copied {
            fs::copy(&path, rotated).unwrap();
        } else {
            fs::rename(&path, rotated).unwrap();
        }
        append(&directory.path().join("lines-of-another.txt"), b"other\n");
        if is_rotated_twice {
            append(&directory.path().join("lines.txt.1"), b"between\n");
        }
        fs::write(&path, "new\n").unwrap();

        let mut task = source(&host, &path).await;
        for lines in [&["unread"][..], &[], &["new"]] {
            assert_eq!(poll(&host, &mut task).await, lines);
        }
        let warnings = Vec::from_iter(host.warnings().messages().into_values());
        assert_eq!(warnings.len(), usize::from(is_rotated_twice));
        assert!(warnings.iter().all(|it| it.ends_with("lines.txt.1 are not sent (needs a dismissal)")), "{warnings:?}");
    }
}
