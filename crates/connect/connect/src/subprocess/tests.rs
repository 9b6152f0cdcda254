//! Tests with the Python example and with shell scripts that break the protocol.

use std::path::Path;
use std::sync::Arc;

use connect_api::testing::TestHost;
use connect_api::{
    ConsumerRecord, Data, ErrorKind, Header, Record, Result, SinkOffsets, SinkRecord, SourceTask, Task, TopicPartition,
    Type, Value,
};
use serde_json::json;
use vltava_client::TimestampType;

use crate::plugins::Plugins;

async fn start(host: &Arc<TestHost>, directory: &Path, class: &str, config: &[(&str, &str)]) -> Result<Task> {
    let mut plugins = Plugins::new(Vec::new());
    plugins.add_subprocess_connectors(directory).await?;
    host.start(&*plugins.connector(class).unwrap(), config).await
}

async fn example(host: &Arc<TestHost>, class: &str, config: &[(&str, &str)]) -> Task {
    start(host, &Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/python"), class, config).await.unwrap()
}

#[tokio::test]
async fn python_source_resumes_at_its_stored_offset() {
    let host = Arc::default();
    for expected in ["{n=1}", "{n=2}"] {
        let Task::Source(mut task) = example(&host, "counter", &[("topic", "t"), ("interval.ms", "0")]).await else {
            panic!("not a source")
        };
        let batch = task.poll().await.unwrap();
        assert_eq!((&*batch.records[0].topic, &*batch.records[0].value.value.to_string()), ("t", expected));
        host.store(&batch);
        task.stored(batch.ticket.unwrap()).await.unwrap();
        assert_eq!(task.poll().await.unwrap().records.len(), 1);
        task.stop().await;
    }
}

fn sink_record(offset: i64, value: Data) -> SinkRecord {
    let origin = ConsumerRecord {
        partition: TopicPartition::new("t", 0),
        offset,
        timestamp_ms: 0,
        timestamp_type: TimestampType::CreateTime,
        leader_epoch: None,
        key: None,
        value: None,
        headers: Vec::new(),
    };
    let headers = vec![Header { key: "h".into(), data: Data::schemaless(1) }; 2];
    SinkRecord { record: Record { headers, ..Record::new("t".into(), value) }, origin }
}

#[tokio::test]
async fn python_sink_writes_and_rejects_records() {
    let host = Arc::default();
    let Task::Sink(mut task) = example(&host, "sum", &[("field", "n")]).await else { panic!("not a sink") };
    let number = |n: i32| Data::schemaless(Value::Map(vec![("n".into(), n.into())]));
    let unwritable = Data::new(connect_api::Schema::of(Type::Int8), "text");
    let values = [unwritable, number(2), Data::schemaless("no number"), number(3)];
    let records: Vec<_> = (0..).zip(values).map(|(offset, value)| sink_record(offset, value)).collect();
    task.put(&records).await.unwrap();
    task.flush(SinkOffsets::new()).await.unwrap();
    task.stop().await;
    assert_eq!(host.stored().rejected.iter().map(|(it, _)| it.origin.offset).collect::<Vec<_>>(), [0, 2]);
}

const HANDSHAKE: &str = r#"read start; echo '{"protocol":1}'; read poll;"#;

async fn script(directory: &Path, script: &str, timeout_ms: u64) -> Result<Box<dyn SourceTask>> {
    let manifest =
        json!({"class": "Script", "type": "source", "command": ["sh", "-c", script], "timeout_ms": timeout_ms});
    tokio::fs::write(directory.join("script.json"), manifest.to_string()).await.unwrap();
    match start(&Arc::default(), directory, "Script", &[("producer.override.sasl.jaas.config", "secret")]).await? {
        Task::Source(task) => Ok(task),
        Task::Sink(_) => panic!("not a source"),
    }
}

#[tokio::test]
async fn misbehaving_process_fails_its_task_with_the_cause() {
    let directory = tempfile::tempdir().unwrap();
    for (poll, kind, cause) in [
        ("echo oops >&2; exit 3", ErrorKind::Failed, "exit status: 3; its last output was: oops"),
        ("echo hello", ErrorKind::Failed, "log to standard error"),
        ("head -c 17000000 /dev/zero", ErrorKind::Failed, "smaller batches"),
        (r#"echo '{"records":[{"value":1}]}'"#, ErrorKind::Failed, "needs a `topic`"),
        (r#"echo '{"offsets":[{"partition":{"a":[]}}]}'"#, ErrorKind::Failed, "arrays or objects"),
        (r#"echo '{"error":"later","kind":"retriable"}'"#, ErrorKind::Retriable, "later"),
    ] {
        let mut task = script(directory.path(), &format!("{HANDSHAKE} {poll}"), 60_000).await.unwrap();
        let error = task.poll().await.unwrap_err();
        assert!(error.kind == kind && error.message.contains(cause), "{poll}: {error}");
    }
    let newer = script(directory.path(), r#"read start; echo '{"protocol":2}'"#, 60_000).await.err().unwrap();
    assert_eq!(newer.kind, ErrorKind::Fatal);
    let silent = script(directory.path(), "sleep 60", 50).await.err().unwrap();
    assert!(silent.message.contains("did not respond"), "{silent}");
}

#[tokio::test]
async fn process_gets_only_its_own_keys_and_dies_with_its_task() {
    let directory = tempfile::tempdir().unwrap();
    let schema = r#"\"value_schema\":{\"type\":\"int32\"}"#;
    let response = format!(r#"{{\"records\":[{{\"topic\":\"t\",\"key\":$start,\"value\":$!,{schema}}}]}}"#);
    let text = format!(r#"{HANDSHAKE} sleep 600 & echo "{response}"; wait"#);
    let mut task = script(directory.path(), &text, 60_000).await.unwrap();
    let record = task.poll().await.unwrap().records.remove(0);
    assert_eq!(record.key.value.get("config"), Some(&Value::Map(Vec::new())));
    let Value::Int32(grandchild) = record.value.value else { panic!("the schema was not applied") };
    drop(task);
    let status = async || tokio::fs::read_to_string(format!("/proc/{grandchild}/stat")).await.ok();
    let is_dead = |status: &Option<String>| status.as_ref().is_none_or(|status| status.contains(") Z"));
    testkit::wait_until("the grandchild dies", status, is_dead).await;
}

#[tokio::test]
async fn invalid_manifest_is_reported_with_its_path() {
    let directory = tempfile::tempdir().unwrap();
    tokio::fs::write(directory.path().join("a.json"), r#"{"class":"A","type":"sink","command":[]}"#).await.unwrap();
    let error = Plugins::new(Vec::new()).add_subprocess_connectors(directory.path()).await.unwrap_err();
    assert!(error.message.ends_with("a.json is invalid: `command` is empty"), "{error}");
}

#[tokio::test]
async fn connectors_cannot_use_a_script_or_its_modules_in_an_allowed_directory() {
    let root = tempfile::tempdir().unwrap();
    let at = |path: &str| root.path().join(path).display().to_string();
    let manifest =
        json!({"class": "a", "type": "source", "command": ["python3", "../code/a.py", "--rules=../data/rules"]});
    for (file, text) in
        [("manifests/a.json", manifest.to_string()), ("code/a.py", "".into()), ("data/rules", "".into())]
    {
        tokio::fs::create_dir_all(Path::new(&at(file)).parent().unwrap()).await.unwrap();
        tokio::fs::write(at(file), text).await.unwrap();
    }
    let set = [("vltava.connector.manifests", &*at("manifests")), ("vltava.allowed.directories", &*at(""))];
    let config = crate::WorkerConfig::from_properties(crate::Mode::Standalone, set).unwrap().0;
    let files = crate::catalog::Catalog::new(&config, Plugins::new(Vec::new())).await.unwrap().files;
    for file in ["manifests/b.json", "code/a.py", "code/json.py", "data/rules"] {
        assert!(files.resolve("file", &at(file)).unwrap_err().message.contains("subprocess connector"), "{file}");
    }
    assert!(files.resolve("file", &at("data/out")).is_ok());
}
