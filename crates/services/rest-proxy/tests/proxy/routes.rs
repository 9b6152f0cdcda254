//! Every operation of the OpenAPI description, with a sample request.

use serde_json::{Value, json};

use crate::harness::{Api, admin, configure_queue, list, start};

pub struct Sample {
    pub request: String,
    pub body: String,
    /// As in the description.
    pub operation: Value,
}

/// Requests about the topic `t`, the group `g` with its instance `a`, and the queue `q`. Deletions come last.
pub async fn samples(api: &Api, consumer: &str) -> Vec<Sample> {
    let description = api.get("/openapi.json").await;
    let cluster = api.get("/v3/clusters").await["data"][0]["cluster_id"].as_str().unwrap().to_owned();
    let broker = api.get("/brokers").await["brokers"][0].to_string();
    let mut samples = Vec::new();
    for (template, operations) in description["paths"].as_object().unwrap() {
        let key = if template.contains("topics") { "retention.ms" } else { "log.retention.ms" };
        let group = if template.starts_with("/queues") { "q" } else { "g" };
        let values = [
            ("cluster_id", &*cluster),
            ("topic", "t"),
            ("partition", "0"),
            ("broker", &broker),
            ("group", group),
            ("instance", "a"),
            ("consumer", consumer),
            ("key", key),
        ];
        let path =
            values.iter().fold(template.clone(), |path, (name, value)| path.replace(&format!("{{{name}}}"), value));
        for (method, operation) in operations.as_object().unwrap() {
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            let body = body(schema["$ref"].as_str().and_then(|it| it.rsplit('/').next()), key);
            if !body.is_null() {
                assert_valid(&description, schema, &body, template);
            }
            let query = match operation["x-endpoint"].as_str().unwrap() {
                "api.v3.acls.delete" => {
                    "?resource_type=topic&resource_name=x&pattern_type=any&operation=any&permission=any"
                }
                _ => "",
            };
            let request = format!("{} {path}{query}", method.to_uppercase());
            samples.push(Sample {
                request,
                body: if body.is_null() { String::new() } else { body.to_string() },
                operation: operation.clone(),
            });
        }
    }
    let rank = |request: &str| match request.starts_with("DELETE") {
        true => 1000 - request.len(),
        false if request.starts_with("POST") && request.ends_with("/assignments") => 3,
        false => usize::from(request.starts_with("GET")) + usize::from(request.starts_with("PATCH")) * 2,
    };
    samples.sort_by_key(|sample| rank(&sample.request));
    samples
}

fn body(name: Option<&str>, key: &str) -> Value {
    let acl = json!({"resource_type": "TOPIC", "resource_name": "x", "pattern_type": "LITERAL", "principal": "User:x", "host": "*", "operation": "READ", "permission": "ALLOW"});
    let change = json!({"name": key, "value": "86400000"});
    let value = json!({"type": "JSON", "data": 1});
    match name.unwrap_or_default() {
        "" => Value::Null,
        "ProduceRequest" => json!({"records": [{"value": 1, "headers": [{"key": "h"}]}]}),
        "Record" => json!({"value": value}),
        "RecordBatch" => json!({"entries": [{"id": "1", "value": value}, {"id": "2", "partition_id": -1}]}),
        "Receive" => json!({"topic": "t", "timeout": 60000}),
        "Receipts" => json!({"receipts": ["0-0-0"]}),
        "NewInstance" => json!({"name": "b"}),
        "Subscription" => json!({"topics": ["t"]}),
        "Partitions" => json!({"partitions": [{"topic": "t", "partition": 0}]}),
        "Offsets" => json!({"offsets": [{"topic": "t", "partition": 0, "offset": 0}]}),
        "Positions" => json!({"timestamps": [{"topic": "t", "partition": 0, "timestamp": "2100-01-01T00:00:00Z"}]}),
        "NewTopic" => json!({"topic_name": "new", "configs": [change]}),
        "PartitionCount" => json!({"partitions_count": 2}),
        "NewValue" => json!({"value": "86400000"}),
        "Changes" => json!({"data": [change]}),
        "TopicsChanges" => json!({"data": [{"topic_name": "t", "configs": [change]}]}),
        "NewAcl" => acl,
        "NewAcls" => json!({"data": [acl]}),
        other => panic!("add a sample for {other}"),
    }
}

fn assert_valid(description: &Value, schema: &Value, value: &Value, context: &str) {
    let whole = json!({"allOf": [schema], "components": description["components"]});
    if let Err(error) = jsonschema::validator_for(&whole).unwrap().validate(value) {
        panic!("{context}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_operation_responds_as_described() {
    let keys = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
    ];
    let broker = crate::harness::broker(1, &keys).await;
    let admin = admin(&broker);
    configure_queue(&admin, &[]).await;
    let (_proxy, api) = start(&broker, &[("consumer.request.timeout.ms", "50")]).await;
    api.produce(0..3, 1).await;
    let instance = api.subscriber("g", "a", false).await;
    api.read(&instance, 1).await;
    let member = admin.describe_groups(["g"]).await["g"].as_ref().unwrap().members[0].member_id.clone();
    let description = api.get("/openapi.json").await;
    let samples = samples(&api, &member).await;
    let v3_paths = description["paths"].as_object().unwrap().keys().filter(|path| path.starts_with("/v3/"));
    assert_eq!(v3_paths.count(), 40);
    for Sample { request, body, operation } in samples {
        if request.ends_with("/events") {
            assert_eq!(api.open(&request, "").await.headers()["content-type"], "text/event-stream");
            continue;
        }
        let reply = api.call(&request, &body).await;
        let status = match operation["x-endpoint"].as_str().unwrap() {
            // No partition is being reassigned, and the instance has a subscription.
            "api.v3.partition-reassignments.get" | "api.v2.consumers.assign" => "default".to_owned(),
            _ => reply.status.to_string(),
        };
        let described = &operation["responses"][status];
        assert!(described.is_object(), "{request}: {reply:?}");
        match reply.headers.get("content-type").map(|it| it.to_str().unwrap().split(';').next().unwrap()) {
            None => assert!(described["content"].is_null() && reply.text.is_empty(), "{request}: {reply:?}"),
            Some("text/plain") => assert!(described["content"]["text/plain"].is_object()),
            Some(media_type) => {
                assert_valid(&description, &described["content"][media_type]["schema"], &reply.json, &request)
            }
        }
        // Each resource of API v3 is at the URL that it names.
        if let Some(url) = reply.json["metadata"]["self"].as_str().filter(|_| request.starts_with("GET /v3")) {
            assert_eq!(url.split('?').next().unwrap().replace("%3A", ":"), format!("{}{}", api.url, &request[4..]));
        }
        if request.ends_with("/lags") {
            assert_eq!(list(&reply.json["data"])[0]["current_offset"], 1);
        }
    }
    assert_eq!(api.get("/topics").await, json!(["new"]));
}
