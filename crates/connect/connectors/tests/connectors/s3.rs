//! The S3 sink against MinIO.

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use connect_api::testing::TestHost;
use connect_api::{
    CommittedOffset, Config, ConnectorContext, Data, Error, Header, Result, SinkOffsets, SinkRecord, SinkTask,
    SourceOffset, SourcePartition, TaskContext, TaskHost, TopicPartition, async_trait,
};
use parquet::file::reader::SerializedFileReader;
use parquet::record::reader::RowIter;

use crate::servers::minio::{ACCESS_KEY, Bucket, SECRET_KEY};
use crate::sinks::{self, plain, record, records, rejected, typed};

const OVERWRITE: (&str, &str) = ("behavior.on.reused.offset", "overwrite");
const NESTED: &str = r#"{"type":"struct","name":"shop.Order","fields":[
    {"field":"id","type":"int16"},
    {"field":"unit price","type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"}},
    {"field":"day","type":"int32","name":"org.apache.kafka.connect.data.Date","optional":true},
    {"field":"lines","type":"array","optional":true,"items":{"type":"struct","optional":true,"fields":[
        {"field":"tags","type":"array","items":{"type":"string"}},{"field":"ok","type":"boolean"}]}},
    {"field":"sizes","type":"map","keys":{"type":"int32"},"values":{"type":"double","optional":true}}]}"#;

fn nested_rows() -> [Data; 3] {
    [
        r#"{"id":1,"unit price":-12.5,"day":1,"lines":[{"tags":["a","b"],"ok":true},null,{"tags":[],"ok":false}],
            "sizes":[[1,0.5],[2,null]]}"#,
        r#"{"id":2,"unit price":0.01,"lines":[],"sizes":[]}"#,
        r#"{"id":3,"unit price":7,"sizes":[]}"#,
    ]
    .map(|payload| typed(NESTED, payload))
}

fn config<'a>(bucket: &'a Bucket, own: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
    let common = [
        ("store.url", &*bucket.url),
        ("s3.bucket.name", &bucket.name),
        ("aws.access.key.id", ACCESS_KEY),
        ("aws.secret.access.key", SECRET_KEY),
        ("format.class", "io.confluent.connect.s3.format.json.JsonFormat"),
    ];
    [&common, own].concat()
}

async fn start(bucket: &Bucket, own: &[(&str, &str)]) -> (Arc<TestHost>, Box<dyn SinkTask>) {
    let host = Arc::default();
    let task = sinks::start(&host, "s3-sink", &config(bucket, own)).await.unwrap();
    (host, sinks::sink(task))
}

/// Each object as `name: content`.
async fn texts(bucket: &Bucket) -> Vec<String> {
    let objects = bucket.objects().await;
    objects.iter().map(|(name, content)| format!("{name}: {}", String::from_utf8_lossy(content))).collect()
}

fn numbers(count: i64) -> Vec<SinkRecord> {
    records("t", (0..count).map(|number| plain(&number.to_string())))
}

fn offsets(offset: i64) -> SinkOffsets {
    [(TopicPartition::new("t", 0), CommittedOffset::new(offset))].into()
}

#[tokio::test]
async fn offsets_follow_the_uploaded_objects() {
    let Some(bucket) = Bucket::create().await else { return };
    let (_, mut task) = start(&bucket, &[("flush.size", "2"), ("s3.object.tagging", "true")]).await;
    task.put(&numbers(5)).await.unwrap();
    let expected =
        ["topics/t/partition=0/t+0+0000000000.json: 0\n1\n", "topics/t/partition=0/t+0+0000000002.json: 2\n3\n"];
    assert_eq!(texts(&bucket).await, expected);
    assert_eq!(task.flush(offsets(5)).await.unwrap(), offsets(4));
}

#[tokio::test]
async fn hourly_objects_rotate_by_record_time_and_are_compressed() {
    let Some(bucket) = Bucket::create().await else { return };
    let own = [
        ("partitioner.class", "io.confluent.connect.storage.partitioner.HourlyPartitioner"),
        ("timestamp.extractor", "Record"),
        ("timezone", "America/St_Johns"),
        ("rotate.interval.ms", "1920000"),
        ("s3.compression.type", "gzip"),
    ];
    start(&bucket, &own).await.1.put(&numbers(40)).await.unwrap();
    let objects = bucket.objects().await;
    let day = "topics/t/year=2023/month=12/day=31";
    let names = [format!("{day}/hour=20/t+0+0000000000.json.gz"), format!("{day}/hour=21/t+0+0000000030.json.gz")];
    assert_eq!(objects.keys().cloned().collect::<Vec<_>>(), names);
    let mut text = String::new();
    flate2::read::GzDecoder::new(&objects[&names[1]][..]).read_to_string(&mut text).unwrap();
    assert_eq!(text, "30\n31\n");
}

#[tokio::test]
async fn schedule_uploads_a_quiet_partition() {
    let Some(bucket) = Bucket::create().await else { return };
    let own = [("rotate.schedule.interval.ms", "50"), ("format.class", "bytearray")];
    let (_, mut task) = start(&bucket, &own).await;
    task.put(&records("t", [Data::schemaless(bytes::Bytes::from("raw"))])).await.unwrap();
    while let Some(wait) = task.wake_after() {
        tokio::time::sleep(wait).await;
        task.put(&[]).await.unwrap();
    }
    assert_eq!(texts(&bucket).await, ["topics/t/partition=0/t+0+0000000000.bin: raw\n"]);
}

#[tokio::test]
async fn field_values_stay_data_and_bad_records_are_rejected() {
    let Some(bucket) = Bucket::create().await else { return };
    let own = [("partitioner.class", "FieldPartitioner"), ("partition.field.name", "a.b"), ("flush.size", "2")];
    let (host, mut task) = start(&bucket, &own).await;
    let long = format!(r#"{{"a":{{"b":"{}"}}}}"#, "x".repeat(300));
    let values = [r#"{"a":{"b":"../é ?#"}}"#, r#"{"a":1}"#, "null", &long, r#"{"a":{"b":7}}"#];
    task.put(&records("t", values.map(plain))).await.unwrap();
    let names: Vec<String> = bucket.objects().await.into_keys().collect();
    assert_eq!(names, ["topics/t/a.b=..%2Fé ?#/t+0+0000000000.json", "topics/t/a.b=7/t+0+0000000004.json"]);
    assert_eq!(rejected(&host), [1, 2, 3]);
}

#[tokio::test]
async fn keys_headers_and_tombstones_get_their_own_objects() {
    let Some(bucket) = Bucket::create().await else { return };
    let own = [
        ("store.kafka.keys", "true"),
        ("keys.format.class", "json"),
        ("store.kafka.headers", "true"),
        ("headers.format.class", "json"),
        ("behavior.on.null.values", "write"),
        ("topics.dir", ""),
        ("filename.offset.zero.pad.width", "0"),
        ("flush.size", "2"),
    ];
    let mut first = record("t", 0, plain("1"), plain("true"));
    first.record.headers.push(Header { key: "h".into(), data: plain("5") });
    start(&bucket, &own).await.1.put(&[first, record("t", 1, plain("2"), Data::NULL)]).await.unwrap();
    let expected = [
        "t/partition=0/t+0+0.headers.json: [{\"key\":\"h\",\"value\":\"5\"}]\n",
        "t/partition=0/t+0+0.json: true\n",
        "t/partition=0/t+0+0.keys.json: 1\n",
        "t/tombstone/t+0+1.headers.json: []\n",
        "t/tombstone/t+0+1.keys.json: 2\n",
    ];
    assert_eq!(texts(&bucket).await, expected);
}

/// Writes the nested rows and then rows without a schema, and returns the two objects.
async fn typed_objects(own: &[(&str, &str)]) -> Option<Vec<bytes::Bytes>> {
    let bucket = Bucket::create().await?;
    let (_, mut task) = start(&bucket, &[own, &[("flush.size", "4")]].concat()).await;
    let inferred = [r#"{"n":1,"mixed":1,"o":{"l":[1]}}"#, r#"{"mixed":{"a":"b"},"n":2.5,"e":{}}"#, "{}", r#"{"o":{}}"#];
    task.put(&records("t", nested_rows().into_iter().chain(inferred.map(plain)))).await.unwrap();
    Some(bucket.objects().await.into_values().collect())
}

#[tokio::test]
async fn parquet_has_nested_logical_and_inferred_types() {
    let Some(objects) = typed_objects(&[("format.class", "parquet")]).await else { return };
    let rows = objects
        .into_iter()
        .flat_map(|object| RowIter::from_file_into(Box::new(SerializedFileReader::new(object).unwrap())));
    let expected = [
        concat!(
            r#"{id: 1, unit price: -12.50, day: 1970-01-02, lines: [{tags: ["a", "b"], ok: true}, null, "#,
            "{tags: [], ok: false}], sizes: {1 -> 0.5, 2 -> null}}"
        ),
        "{id: 2, unit price: 0.01, day: null, lines: [], sizes: {}}",
        "{id: 3, unit price: 7.00, day: null, lines: null, sizes: {}}",
        r#"{n: 1.0, mixed: "1", o: {l: [1]}, e: null}"#,
        r#"{n: 2.5, mixed: "{"a":"b"}", o: null, e: "{}"}"#,
        "{n: null, mixed: null, o: null, e: null}",
        "{n: null, mixed: null, o: {l: null}, e: null}",
    ];
    assert_eq!(rows.map(|row| row.unwrap().to_string()).collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn avro_has_nested_logical_and_inferred_types() {
    let Some(objects) = typed_objects(&[("format.class", "avro"), ("avro.codec", "snappy")]).await else { return };
    let rows = objects.iter().flat_map(|object| apache_avro::Reader::new(&object[..]).unwrap());
    let rows: Vec<serde_json::Value> = rows.map(|row| row.unwrap().try_into().unwrap()).collect();
    let first = serde_json::json!({
        "id": 1, "unit_price": [251, 30], "day": 1,
        "lines": [{"tags": ["a", "b"], "ok": true}, null, {"tags": [], "ok": false}],
        "sizes": [{"key": 1, "value": 0.5}, {"key": 2, "value": null}],
    });
    assert_eq!((rows.len(), &rows[0]), (7, &first));
    assert_eq!(rows[4], serde_json::json!({"n": 2.5, "mixed": r#"{"a":"b"}"#, "o": null, "e": "{}"}));
}

/// Fails the commit with this number, as a crash after the upload would.
struct FailingHost {
    inner: Arc<TestHost>,
    commits_left: AtomicUsize,
}

#[async_trait]
impl TaskHost for FailingHost {
    async fn offset(&self, partition: &SourcePartition) -> Result<Option<SourceOffset>> {
        self.inner.offset(partition).await
    }

    async fn interrupted(&self) {
        self.inner.interrupted().await;
    }

    async fn reject(&self, record: &SinkRecord, error: Error) -> Result<()> {
        self.inner.reject(record, error).await
    }

    async fn commit(&self, offsets: SinkOffsets) -> Result<()> {
        match self.commits_left.fetch_sub(1, Ordering::Relaxed) {
            0 => Err(Error::retriable("the coordinator is not available")),
            _ => self.inner.commit(offsets).await,
        }
    }

    fn set_detail(&self, name: &str, value: serde_json::Value) {
        self.inner.set_detail(name, value);
    }
}

/// Starts a task of a connector with its own budget, whose commit with the number `failing` fails.
async fn start_named(config: &[(&str, &str)], name: &str, failing: usize) -> (Arc<TestHost>, Box<dyn SinkTask>) {
    let connector = crate::connector("s3-sink");
    let properties = config.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    let (config, inner) =
        (Config::parse(&connector.description().keys, &properties).unwrap(), Arc::<TestHost>::default());
    let host = Arc::new(FailingHost { inner: inner.clone(), commits_left: failing.into() });
    let context = TaskContext::new(ConnectorContext::new(name, config, inner.clone()), 0, host);
    (inner, sinks::sink(connector.start(context).await.unwrap()))
}

#[tokio::test]
async fn replay_rebuilds_the_planned_objects_despite_clock_rotation_and_compaction() {
    let Some(bucket) = Bucket::create().await else { return };
    let by_clock = |flush_size| {
        let time = [("partitioner.class", "TimeBasedPartitioner"), ("partition.duration.ms", "1")];
        config(&bucket, &[&time[..], &[("path.format", "YYYYMMddHHmmssSSS"), ("flush.size", flush_size)]].concat())
    };
    let (host, mut task) = start_named(&by_clock("4"), "replay", 1).await;
    task.put(&numbers(6)).await.unwrap_err();
    let (partition, planned) = host.stored().committed.pop_first().unwrap();
    let name = bucket.objects().await.pop_first().unwrap().0;

    let (_, mut task) = start_named(&by_clock("1"), "replay", usize::MAX).await;
    task.open(&[(partition.clone(), Some(planned.clone()))]).await.unwrap();
    task.put(&numbers(3)[1..]).await.unwrap();
    assert_eq!(task.flush(offsets(3)).await.unwrap()[&partition], planned);
    task.put(&numbers(5)[4..]).await.unwrap();
    let objects = texts(&bucket).await;
    assert_eq!((objects.len(), &objects[0]), (2, &format!("{name}: 0\n1\n2\n3\n")));
    assert!(objects[1].ends_with("/t+0+0000000004.json: 4\n"), "{objects:?}");
}

#[tokio::test]
async fn repeated_put_after_an_error_writes_each_record_once() {
    let Some(bucket) = Bucket::create().await else { return };
    for failing in 0..4 {
        let directory = failing.to_string();
        let own = [("rotate.size.bytes", "4"), ("topics.dir", &directory)];
        let (host, mut task) = start_named(&config(&bucket, &own), "repeat", failing).await;
        task.put(&numbers(4)).await.unwrap_err();
        task.put(&numbers(4)).await.unwrap();
        assert_eq!(host.stored().committed, offsets(4));
        assert_eq!(task.flush(offsets(0)).await.unwrap(), offsets(4));
    }
    assert_eq!(bucket.objects().await.into_values().collect::<Vec<_>>(), ["0\n1\n", "2\n3\n"].repeat(4));
}

#[tokio::test]
async fn shared_budget_uploads_the_largest_buffer() {
    let Some(bucket) = Bucket::create().await else { return };
    let config = config(&bucket, &[("flush.size", "1000"), ("buffer.memory.bytes", "400000")]);
    let (_, mut large) = start_named(&config, "budget", usize::MAX).await;
    let (_, mut small) = start_named(&config, "budget", usize::MAX).await;
    let text = |length| [Data::schemaless("x".repeat(length))];
    large.put(&records("large", text(250_000))).await.unwrap();
    small.put(&records("small", text(100_000))).await.unwrap();
    assert!(bucket.objects().await.is_empty());
    large.put(&[]).await.unwrap();
    small.put(&[]).await.unwrap();
    let names: Vec<String> = bucket.objects().await.into_keys().collect();
    assert_eq!(names, ["topics/large/partition=0/large+0+0000000000.json"]);
}

#[tokio::test]
async fn validation_names_the_wrong_key() {
    let Some(bucket) = Bucket::create().await else { return };
    let cases = [
        ("s3.bucket.name", "missing"),
        ("aws.access.key.id", "unknown"),
        ("aws.secret.access.key", "wrong"),
        ("s3.region", "a/b"),
        ("topics.dir", "a/../b"),
        ("timezone", "Nowhere"),
        ("format.class", "com.example.Csv"),
        ("partitioner.class", "com.example.Own"),
        ("s3.acl.canned", "everyone"),
    ];
    for case in cases {
        let error = sinks::start(&Arc::default(), "s3-sink", &config(&bucket, &[case])).await.err().unwrap();
        assert!(error.message.starts_with(&format!("`{}`", case.0)), "{error}");
    }
}

#[tokio::test]
async fn partition_that_goes_back_fails_the_task() {
    let Some(bucket) = Bucket::create().await else { return };
    let (_, mut task) = start(&bucket, &[("flush.size", "2")]).await;
    task.put(&numbers(2)).await.unwrap();
    let error = task.put(&numbers(1)).await.unwrap_err();
    assert!(error.message.contains("went back from offset 2 to 0"), "{error}");
}

#[tokio::test]
async fn recreated_topic_replaces_no_object_and_commits_no_plan() {
    let Some(bucket) = Bucket::create().await else { return };
    let own = [("flush.size", "2")];
    // The same records again are no conflict.
    for _ in 0..2 {
        start(&bucket, &own).await.1.put(&numbers(4)[2..]).await.unwrap();
    }
    let recreated = &records("t", ["6", "7", "8", "9"].map(plain))[2..];
    // A plan would make the next task replace the object. So there is none, wherever the task crashes.
    for failing in 0..2 {
        let (host, mut task) = start_named(&config(&bucket, &own), "reused", failing).await;
        let error = task.put(recreated).await.unwrap_err();
        assert_eq!(error.message.contains("behavior.on.reused.offset"), failing > 0, "{error}");
        assert!(host.stored().committed.values().all(|it| it.metadata.is_empty()));
        assert_eq!(task.flush(offsets(2)).await.unwrap(), offsets(2));
    }
    assert_eq!(bucket.objects().await.into_values().collect::<Vec<_>>(), ["2\n3\n"]);
    start(&bucket, &[own[0], OVERWRITE]).await.1.put(recreated).await.unwrap();
    assert_eq!(bucket.objects().await.into_values().collect::<Vec<_>>(), ["8\n9\n"]);
}

type Objects = Arc<std::sync::Mutex<std::collections::BTreeMap<String, bytes::Bytes>>>;

/// `condition` is the status of a conditional write to an existing object. With 200, the store ignores the header.
async fn limited_store(is_readable: bool, condition: u16) -> (String, Objects) {
    use axum::http::{HeaderMap, Method, StatusCode, Uri};

    let objects = Objects::default();
    let stored = objects.clone();
    let respond = async move |method: Method, uri: Uri, headers: HeaderMap, body: bytes::Bytes| {
        let error = |status, code: &str| (status, format!("<Error><Code>{code}</Code></Error>").into());
        let mut objects = stored.lock().unwrap();
        let found = objects.get(uri.path()).cloned();
        let is_conditional = headers.contains_key("if-none-match");
        let (status, body): (u16, bytes::Bytes) = match (method == Method::PUT, found) {
            (false, _) if !is_readable || uri.query().is_some() => error(403, "AccessDenied"),
            (false, Some(content)) => (200, content),
            (false, None) => error(404, "NoSuchKey"),
            _ if is_conditional && condition == 501 => error(501, "NotImplemented"),
            (true, Some(_)) if is_conditional && condition == 412 => error(412, "PreconditionFailed"),
            _ => (200, objects.insert(uri.path().to_owned(), body).map(|_| bytes::Bytes::new()).unwrap_or_default()),
        };
        let headers = [("etag", "1"), ("last-modified", "Mon, 01 Jan 2024 00:00:00 GMT")];
        (StatusCode::from_u16(status).unwrap(), headers, body)
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(respond)).into_future());
    (url, objects)
}

fn mock_config(url: &str) -> Vec<(&str, &str)> {
    vec![
        ("store.url", url),
        ("s3.bucket.name", "lake"),
        ("aws.access.key.id", ACCESS_KEY),
        ("aws.secret.access.key", SECRET_KEY),
        ("format.class", "json"),
        ("flush.size", "1"),
        ("s3.part.retries", "0"),
    ]
}

#[tokio::test]
async fn no_object_is_replaced_without_reads_or_without_conditional_writes() {
    for (is_readable, condition) in [(true, 501), (true, 200), (false, 412), (false, 501), (false, 200)] {
        let (url, objects) = limited_store(is_readable, condition).await;
        let put = async |value: &str, own: &[(&str, &str)]| {
            let config = [&mock_config(&url)[..], own].concat();
            start_named(&config, "limited", usize::MAX).await.1.put(&records("t", [plain(value)])).await
        };
        let content = || objects.lock().unwrap().values().find(|it| !it.is_empty()).cloned().unwrap();
        if is_readable || condition == 412 {
            put("1", &[]).await.unwrap();
        } else {
            assert!(put("1", &[]).await.unwrap_err().message.contains("does not support If-None-Match"));
            put("1", &[OVERWRITE]).await.unwrap();
        }
        let error = put("2", &[]).await.unwrap_err();
        assert!(error.message.contains("behavior.on.reused.offset=overwrite"), "{error}");
        assert_eq!(content(), "1\n", "{is_readable} {condition}");
        put("2", &[OVERWRITE]).await.unwrap();
        assert_eq!(content(), "2\n");
    }
}

#[tokio::test]
async fn replay_without_reads_warns_and_stops_only_at_the_start_of_a_partition() {
    let (url, _) = limited_store(false, 412).await;
    for offset in 0..2 {
        let batch = &numbers(2)[offset..=offset];
        let (host, mut task) = start_named(&mock_config(&url), "unread", 1).await;
        task.put(batch).await.unwrap_err();
        let (partition, plan) = host.stored().committed.pop_first().unwrap();
        let host = Arc::default();
        let mut task = sinks::sink(sinks::start(&host, "s3-sink", &mock_config(&url)).await.unwrap());
        task.open(&[(partition, Some(plan))]).await.unwrap();
        assert_eq!(task.put(batch).await.is_ok(), offset > 0);
        assert_eq!(host.warnings().messages().contains_key("s3.bucket.name (unread)"), offset > 0);
        assert_eq!(host.stored().committed, offsets(if offset > 0 { 2 } else { 0 }));
    }
}

#[tokio::test]
async fn replay_with_fewer_records_keeps_the_uploaded_object() {
    for is_readable in [false, true] {
        let (url, objects) = limited_store(is_readable, 412).await;
        let config = [mock_config(&url), vec![("flush.size", "3")]].concat();
        let (host, mut task) = start_named(&config, "fewer", 1).await;
        task.put(&numbers(4)[1..]).await.unwrap_err();
        let (partition, plan) = host.stored().committed.pop_first().unwrap();
        let (host, mut task) = start_named(&config, "fewer", usize::MAX).await;
        task.open(&[(partition, Some(plan))]).await.unwrap();
        // Retention has deleted the first two records.
        task.put(&numbers(4)[3..]).await.unwrap();
        assert_eq!(host.stored().committed, offsets(4));
        let stored: Vec<_> = objects.lock().unwrap().values().filter(|it| !it.is_empty()).cloned().collect();
        assert_eq!(stored, ["1\n2\n3\n"], "{is_readable}");
    }
}

#[tokio::test]
async fn separator_keeps_its_blanks_and_harmless_keys_are_accepted() {
    let Some(bucket) = Bucket::create().await else { return };
    let own = [
        ("format.class", "bytearray"),
        ("format.bytearray.separator", "\r\n"),
        ("flush.size", "1"),
        ("enhanced.avro.schema.support", "true"),
        ("s3.credentials.provider.class", "com.amazonaws.auth.EnvironmentVariableCredentialsProvider"),
    ];
    start(&bucket, &own).await.1.put(&records("t", [Data::schemaless("a")])).await.unwrap();
    assert_eq!(texts(&bucket).await, ["topics/t/partition=0/t+0+0000000000.bin: a\r\n"]);
    let avro = config(&bucket, &[own[3], ("format.class", "avro")]);
    assert!(sinks::start(&Arc::default(), "s3-sink", &avro).await.is_err());
}

#[tokio::test]
async fn canned_acl_is_a_signed_header_of_the_upload() {
    use axum::http::{HeaderMap, Method, StatusCode};

    let (uploads, mut received) = tokio::sync::mpsc::unbounded_channel();
    let respond = async move |method: Method, headers: HeaderMap, _body: bytes::Bytes| {
        if method != Method::PUT {
            return (StatusCode::FORBIDDEN, [("etag", "")], "<Error><Code>AccessDenied</Code></Error>");
        }
        uploads.send(headers).unwrap();
        (StatusCode::OK, [("etag", "1")], "")
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(respond)).into_future());
    let config = [mock_config(&url), vec![("s3.acl.canned", "bucket-owner-full-control"), OVERWRITE]].concat();
    sinks::sink(sinks::start(&Arc::default(), "s3-sink", &config).await.unwrap()).put(&numbers(1)).await.unwrap();
    let headers = received.try_recv().unwrap();
    assert_eq!(headers["x-amz-acl"], "bucket-owner-full-control");
    assert!(headers["authorization"].to_str().unwrap().contains(";x-amz-acl;"));
}

/// The host of a sink whose topic is compacted or not.
struct WithPolicy {
    is_compacted: bool,
}

#[async_trait]
impl TaskHost for WithPolicy {
    async fn offset(&self, _: &SourcePartition) -> Result<Option<SourceOffset>> {
        Ok(None)
    }

    async fn interrupted(&self) {}

    async fn reject(&self, _: &SinkRecord, error: Error) -> Result<()> {
        Err(error)
    }

    async fn commit(&self, _: SinkOffsets) -> Result<()> {
        Ok(())
    }

    async fn is_compacted(&self, _: &str) -> bool {
        self.is_compacted
    }

    fn set_detail(&self, _: &str, _: serde_json::Value) {}
}

#[tokio::test]
async fn window_of_a_compacted_topic_ends_when_its_plan_is_full() {
    for (is_compacted, uploaded) in [(true, 200), (false, 0)] {
        let Some(bucket) = Bucket::create().await else { return };
        let own = [("partitioner.class", "FieldPartitioner"), ("partition.field.name", "n"), ("flush.size", "1000")];
        let properties =
            config(&bucket, &own).into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let connector = crate::connector("s3-sink");
        let config = Config::parse(&connector.description().keys, &properties).unwrap();
        let context = ConnectorContext::new("plans", config, Arc::new(TestHost::default()));
        let task = connector.start(TaskContext::new(context, 0, Arc::new(WithPolicy { is_compacted }))).await;
        let mut task = sinks::sink(task.unwrap());
        task.put(&records("t", (0..210).map(|number| plain(&format!(r#"{{"n":{number}}}"#))))).await.unwrap();
        assert_eq!(task.flush(offsets(210)).await.unwrap(), offsets(uploaded));
    }
}
