//! Invalid admin requests: oversized topics, invalid configs, ACLs without a principal, and requests with huge
//! responses.

use batch::{Codec, HEADER_LENGTH};
use bytes::Bytes;
use types::Uuid;
use wire::{
    AlterUserScramCredentialsRequest, CreateAclsRequest, CreateTopicsRequest, DeleteAclsRequest,
    DescribeConfigsRequest, DescribeTopicPartitionsRequest, GetTelemetrySubscriptionsRequest,
    IncrementalAlterConfigsRequest, PushTelemetryRequest, alter_user_scram_credentials_request::Upsertion,
    create_acls_request::Creation, create_topics_request as topics, delete_acls_request::Filter,
    describe_configs_request as asked, describe_topic_partitions_request as partitions,
    incremental_alter_configs_request as configs,
};

use crate::hostile::batches::bomb;
use crate::hostile::stage::{Row, Stage, TOPIC, ask, code, row};

/// Kafka's number for "any" in ACL filters.
const ANY: i8 = 1;
const TOPICS: i8 = 2;
const BROKERS: i8 = 4;
const APPEND: i8 = 2;
const PUSH_TELEMETRY: i16 = 72;

pub const ROWS: &[Row] = &[
    row!(
        "ten thousand topics with ten thousand partitions each",
        "NONE, POLICY_VIOLATION",
        kafka("POLICY_VIOLATION"),
        writes("__cluster_metadata"),
        async |it: &Stage| {
            let topics = (0..10_000).map(|number| topic(&format!("many-{number}"), 10_000, 1)).collect();
            let request = CreateTopicsRequest { topics, timeout_ms: 10_000, ..Default::default() };
            let answer = it.connect().await.ask(5, &request).await;
            let mut seen: Vec<_> = answer.topics.iter().map(|topic| code(topic.error_code)).collect();
            seen.dedup();
            seen.join(", ")
        }
    ),
    row!("a topic with 2^31-1 partitions", "POLICY_VIOLATION", async |it: &Stage| create(it, topic("a", i32::MAX, 1))
        .await),
    row!("a topic with 0 partitions", "INVALID_PARTITIONS", async |it: &Stage| create(it, topic("a", 0, 1)).await),
    row!("a topic with -2 replicas", "INVALID_REPLICATION_FACTOR", async |it: &Stage| create(it, topic("a", 1, -2))
        .await),
    row!("a topic with a replica twice on one node", "INVALID_REPLICA_ASSIGNMENT", async |it: &Stage| {
        let assignments = vec![topics::Assignment { broker_ids: vec![1, 1], ..Default::default() }];
        create(it, topics::Topic { assignments, ..topic("a", -1, -1) }).await
    }),
    row!("a topic with a setting that names a class", "INVALID_CONFIG", async |it: &Stage| create(
        it,
        with("com.example.Evil", "x")
    )
    .await),
    row!(
        "a topic with a setting of 32,767 letters",
        "INVALID_CONFIG",
        kafka("UNKNOWN_SERVER_ERROR"),
        async |it: &Stage| create(it, with("cleanup.policy", &"x".repeat(32_767))).await
    ),
    row!("the same topic twice in a request", "INVALID_REQUEST", async |it: &Stage| {
        let request =
            CreateTopicsRequest { topics: vec![topic("a", 1, 1); 2], timeout_ms: 10_000, ..Default::default() };
        it.ask(5, &request, |answer| answer.topics[0].error_code).await
    }),
    row!("something appended to a setting that is no list", "INVALID_CONFIG", async |it: &Stage| alter(
        it,
        TOPICS,
        TOPIC,
        "max.message.bytes",
        APPEND,
        "5"
    )
    .await),
    row!("a setting of a kind of thing that there is not", "INVALID_REQUEST", async |it: &Stage| alter(
        it,
        99,
        TOPIC,
        "max.message.bytes",
        0,
        "5"
    )
    .await),
    row!("a setting of another node", "INVALID_REQUEST", async |it: &Stage| alter(
        it,
        BROKERS,
        "77",
        "log.cleaner.threads",
        0,
        "1"
    )
    .await),
    row!("a setting of a node with a value that is none", "INVALID_REQUEST", async |it: &Stage| alter(
        it,
        BROKERS,
        "1",
        "log.cleaner.threads",
        0,
        "many"
    )
    .await),
    row!("a setting that only a restart changes", "INVALID_REQUEST", async |it: &Stage| alter(
        it, BROKERS, "1", "log.dirs", 0, "/etc"
    )
    .await),
    row!("the users' passwords", "not shown", async |it: &Stage| {
        let resource = asked::Resource {
            resource_type: BROKERS,
            resource_name: "1".into(),
            configuration_keys: None,
            ..Default::default()
        };
        let request =
            DescribeConfigsRequest { resources: vec![resource], include_synonyms: true, ..Default::default() };
        let answer = it.connect().await.ask(4, &request).await;
        match format!("{answer:?}") {
            told if told.contains("alice-secret") => "shown",
            told if told.contains("sasl_plaintext.plain.sasl.jaas.config") => "not shown",
            _ => "their key is not listed",
        }
    }),
    row!("the settings of 100,000 topics that are not there", "others are served", async |it: &Stage| {
        let resource = asked::Resource {
            resource_type: TOPICS,
            resource_name: "x".into(),
            configuration_keys: None,
            ..Default::default()
        };
        it.ask(4, &DescribeConfigsRequest { resources: vec![resource; 100_000], ..Default::default() }, |_| 0).await;
        it.others().await
    }),
    row!("a rule for any kind of resource", "INVALID_REQUEST", kafka("UNKNOWN_SERVER_ERROR"), async |it: &Stage| {
        allow(it, Creation { resource_type: 1, ..rule() }).await
    }),
    row!("a rule for a kind of resource that is unknown", "INVALID_REQUEST", kafka("closed"), async |it: &Stage| {
        allow(it, Creation { resource_type: 0, ..rule() }).await
    }),
    row!(
        "rules for any pattern, any operation, and any answer",
        "INVALID_REQUEST",
        kafka("UNKNOWN_SERVER_ERROR"),
        async |it: &Stage| {
            let mut seen = vec![
                allow(it, Creation { resource_pattern_type: 1, ..rule() }).await,
                allow(it, Creation { operation: 1, ..rule() }).await,
                allow(it, Creation { permission_type: 1, ..rule() }).await,
            ];
            seen.dedup();
            seen.join(", ")
        }
    ),
    row!(
        "the end of 12,000 rules at once",
        "INVALID_REQUEST, NONE, NONE",
        writes("__cluster_metadata"),
        async |it: &Stage| {
            let mut client = it.connect().await;
            for topic in ["many-a", "many-b"] {
                let rules = (0..6_000).map(|number| Creation {
                    resource_name: topic.into(),
                    principal: format!("User:{number}").into(),
                    ..rule()
                });
                client.ask(3, &CreateAclsRequest { creations: rules.collect(), ..Default::default() }).await;
            }
            let mut seen = Vec::new();
            for topic in [None, Some("many-a"), Some("many-b")] {
                let filter = Filter {
                    resource_type_filter: TOPICS,
                    resource_name_filter: topic.map(Into::into),
                    pattern_type_filter: ANY,
                    principal_filter: None,
                    host_filter: None,
                    operation: ANY,
                    permission_type: ANY,
                    ..Default::default()
                };
                let request = DeleteAclsRequest { filters: vec![filter], ..Default::default() };
                seen.push(code(client.ask(3, &request).await.filter_results[0].error_code));
            }
            seen.join(", ")
        }
    ),
    row!("a password that is hashed once", "UNACCEPTABLE_CREDENTIAL", async |it: &Stage| {
        let weak = Upsertion {
            name: "hostile".into(),
            mechanism: 1,
            iterations: 1,
            salt: Bytes::from_static(b"salt"),
            salted_password: Bytes::from_static(&[7; 32]),
            ..Default::default()
        };
        let request = AlterUserScramCredentialsRequest { upsertions: vec![weak], ..Default::default() };
        it.ask(0, &request, |answer| answer.results[0].error_code).await
    }),
    row!("a rule for a host that is no address", "NONE", writes("__cluster_metadata"), async |it: &Stage| allow(
        it,
        Creation { host: "not-an-address".into(), ..rule() }
    )
    .await),
    row!("a rule for 33 bits of an address", "INVALID_REQUEST", async |it: &Stage| allow(
        it,
        Creation { host: "10.0.0.0/33".into(), ..rule() }
    )
    .await),
    row!("a rule for nobody", "INVALID_REQUEST", async |it: &Stage| allow(
        it,
        Creation { principal: "alice".into(), ..rule() }
    )
    .await),
    row!("metrics of a client, which nobody has asked for", "answered", async |it: &Stage| {
        it.compact_request(PUSH_TELEMETRY, 0, &[&[0; 20][..], &[0, 0, 1, 0]].concat()).await
    }),
    row!("a thousand times what metrics a client should send", "NONE", async |it: &Stage| {
        let mut client = it.connect().await;
        let mut seen = Vec::new();
        for _ in 0..1_000 {
            let request = GetTelemetrySubscriptionsRequest::default();
            seen.push(ask(&mut client, 0, &request, |answer| answer.error_code).await);
        }
        seen.dedup();
        seen.join(", ")
    }),
    row!("metrics that unpack to 128 MiB", "UNKNOWN_SUBSCRIPTION_ID", async |it: &Stage| {
        let request = PushTelemetryRequest {
            client_instance_id: Uuid::from_bytes([7; 16]),
            subscription_id: 77,
            compression_type: Codec::Gzip.id() as i8,
            metrics: bomb(Codec::Gzip).slice(HEADER_LENGTH..),
            ..Default::default()
        };
        it.ask(0, &request, |answer| answer.error_code).await
    }),
    row!("client metrics of 2 MiB", "TELEMETRY_TOO_LARGE", async |it: &Stage| push(it, 0, 2 << 20).await),
    row!("client metrics in codec 9", "UNSUPPORTED_COMPRESSION_TYPE", async |it: &Stage| push(it, 9, 1).await),
    row!("partitions from number -1 on", "INVALID_REQUEST", async |it: &Stage| {
        let cursor = partitions::Cursor { topic_name: TOPIC.into(), partition_index: -1, ..Default::default() };
        describe(it, Some(cursor)).await
    }),
    row!("partitions, but -1 of them", "NONE", async |it: &Stage| describe(it, None).await),
];

/// Pushes zeros with a valid subscription id.
async fn push(stage: &Stage, compression_type: i8, bytes: usize) -> String {
    let subscription = stage.connect().await.ask(0, &GetTelemetrySubscriptionsRequest::default()).await;
    let request = PushTelemetryRequest {
        client_instance_id: subscription.client_instance_id,
        subscription_id: subscription.subscription_id,
        compression_type,
        metrics: vec![0_u8; bytes].into(),
        ..Default::default()
    };
    stage.ask(0, &request, |response| response.error_code).await
}

fn topic(name: &str, num_partitions: i32, replication_factor: i16) -> topics::Topic {
    topics::Topic { name: name.into(), num_partitions, replication_factor, ..Default::default() }
}

fn with(name: &str, value: &str) -> topics::Topic {
    let config = topics::Config { name: name.into(), value: Some(value.into()), ..Default::default() };
    topics::Topic { configs: vec![config], ..topic("a", 1, 1) }
}

async fn create(it: &Stage, topic: topics::Topic) -> String {
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    it.ask(5, &request, |answer| answer.topics[0].error_code).await
}

async fn alter(it: &Stage, resource_type: i8, resource: &str, name: &str, config_operation: i8, value: &str) -> String {
    let config =
        configs::Config { name: name.into(), config_operation, value: Some(value.into()), ..Default::default() };
    let resource = configs::Resource {
        resource_type,
        resource_name: resource.into(),
        configs: vec![config],
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    it.ask(1, &request, |answer| answer.responses[0].error_code).await
}

/// Lets a user read a topic.
fn rule() -> Creation {
    Creation {
        resource_type: TOPICS,
        resource_name: TOPIC.into(),
        resource_pattern_type: 3,
        principal: "User:nobody".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
        ..Default::default()
    }
}

async fn allow(it: &Stage, creation: Creation) -> String {
    let request = CreateAclsRequest { creations: vec![creation], ..Default::default() };
    it.ask(3, &request, |answer| answer.results[0].error_code).await
}

async fn describe(it: &Stage, cursor: Option<partitions::Cursor>) -> String {
    let topic = partitions::Topic { name: TOPIC.into(), ..Default::default() };
    let request = DescribeTopicPartitionsRequest {
        topics: vec![topic],
        response_partition_limit: -1,
        cursor,
        ..Default::default()
    };
    let answer = it.connect().await.ask(0, &request).await;
    answer.topics.first().map_or_else(|| "NONE".to_owned(), |topic| code(topic.error_code))
}
