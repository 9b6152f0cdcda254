//! TLS, SASL and ACLs between nodes, and the principal of forwarded requests.

use security::{Operation, PatternType, Permission, ResourceType};
use testkit::{Authority, Client, ClusterBuilder, FIRST_CONTROLLER, TestCluster, eventually_eq, produce_request};
use types::ErrorCode;
use vltava_client::{Acl, Admin, AdminConfig, Execution, Granted, NewTopic, ScramChange, ScramMechanism};
use wire::{
    AllocateProducerIdsRequest, BrokerHeartbeatRequest, CreateAclsRequest, EnvelopeRequest, create_acls_request,
};

use crate::cluster::forwarding::create_topic;
use crate::cluster::support::*;

/// The JAAS line of a node that authenticates as `node` with this password.
pub(crate) fn node_login(password: &str) -> String {
    format!(
        "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"node\" password=\"{password}\" \
         user_node=\"node-secret\" user_admin=\"admin-secret\" user_alice=\"alice-secret\" user_bob=\"bob-secret\";"
    )
}

/// Clients authenticate with PLAIN, and nodes use `protocol` between each other.
pub(crate) fn secured(builder: ClusterBuilder, protocol: &str, authority: &Authority) -> ClusterBuilder {
    let (key, chain) = authority.issue("localhost");
    let listeners =
        ["client", "replication", "controller"].map(|it| format!("listener.name.{it}.plain.sasl.jaas.config"));
    listeners
        .iter()
        .fold(builder, |builder, key| builder.set(key, &node_login("node-secret")))
        .set(
            "listener.security.protocol.map",
            &format!("CLIENT:SASL_PLAINTEXT,REPLICATION:{protocol},CONTROLLER:{protocol}"),
        )
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("sasl.mechanism.inter.broker.protocol", "PLAIN")
        .set("sasl.mechanism.controller.protocol", "PLAIN")
        .set("connection.failed.authentication.delay.ms", "0")
        .set("ssl.keystore.type", "PEM")
        .set("ssl.keystore.key", &key)
        .set("ssl.keystore.certificate.chain", &chain)
        .set("ssl.truststore.type", "PEM")
        .set("ssl.truststore.certificates", &authority.certificate())
        .set("ssl.client.auth", if protocol == "SSL" { "required" } else { "none" })
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("super.users", "User:admin;User:node;User:CN=localhost")
}

async fn allow_creating(cluster: &TestCluster, user: &str, prefix: &str) {
    let acl = create_acls_request::Creation {
        resource_type: ResourceType::Topic.code(),
        resource_name: prefix.into(),
        resource_pattern_type: PatternType::Prefixed.code(),
        principal: format!("User:{user}").into(),
        host: "127.0.0.1".into(),
        operation: Operation::Create.code(),
        permission_type: Permission::Allow.code(),
        ..Default::default()
    };
    let request = CreateAclsRequest { creations: vec![acl], ..Default::default() };
    assert_eq!(Client::login(cluster.address(1), "admin").await.ask(3, &request).await.results[0].error_code, 0);
    cluster.await_metadata().await;
}

#[tokio::test]
async fn nodes_vote_and_replicate_over_tls_and_sasl() {
    for protocol in ["SASL_SSL", "SSL"] {
        let cluster = secured(combined(3), protocol, &Authority::default()).start().await;
        let mut clients = Vec::new();
        for broker in 1..=3 {
            clients.push(Client::login(cluster.address(broker), "admin").await);
        }
        assert_eq!(create_topic(&mut clients[0], "t").await, ErrorCode::None, "{protocol}");
        let request = produce_request("t", 0, &["a"]);
        let mut turns = (0..3).cycle();
        eventually_eq(
            "the leader acknowledges",
            async || {
                let client = &mut clients[turns.next().expect("endless")];
                client.ask(PRODUCE, &request).await.responses[0].partition_responses[0].error_code
            },
            0,
        )
        .await;
        for broker in 1..=3 {
            assert_eq!(stored(&cluster, broker, "t"), ["a"], "broker {broker} with {protocol}");
        }
    }
}

#[tokio::test]
async fn a_forwarded_request_has_the_permissions_of_its_caller() {
    let cluster = secured(brokers(1), "SASL_PLAINTEXT", &Authority::default()).start().await;
    allow_creating(&cluster, "alice", "shared-").await;
    let mut alice = Client::login(cluster.address(1), "alice").await;
    let mut bob = Client::login(cluster.address(1), "bob").await;
    // Both users reach the controller over the broker's forwarding connection, with the same resource names.
    for name in ["shared-1", "shared-2"] {
        assert_eq!(create_topic(&mut bob, name).await, ErrorCode::TopicAuthorizationFailed);
        assert_eq!(create_topic(&mut alice, name).await, ErrorCode::None);
        assert_eq!(create_topic(&mut bob, name).await, ErrorCode::TopicAuthorizationFailed);
    }
    assert_eq!(create_topic(&mut alice, "other").await, ErrorCode::TopicAuthorizationFailed);
    allow_creating(&cluster, "bob", "other").await;
    assert_eq!(create_topic(&mut bob, "other").await, ErrorCode::None);
    assert_eq!(create_topic(&mut alice, "other").await, ErrorCode::TopicAuthorizationFailed);
}

#[tokio::test]
async fn requests_between_nodes_need_cluster_action() {
    let cluster = secured(brokers(1), "SASL_PLAINTEXT", &Authority::default()).start().await;
    let mut alice = Client::login(cluster.controller_address(FIRST_CONTROLLER), "alice").await;
    let codes = [
        alice.ask(1, &BrokerHeartbeatRequest { broker_id: 1, want_fence: true, ..Default::default() }).await.error_code,
        alice.ask(0, &AllocateProducerIdsRequest { broker_id: 1, ..Default::default() }).await.error_code,
        alice.ask(0, &EnvelopeRequest::default()).await.error_code,
        alice.ask(1, &wire::VoteRequest::default()).await.error_code,
        alice.ask(1, &wire::FetchSnapshotRequest::default()).await.error_code,
        alice.ask(17, &wire::FetchRequest::default()).await.error_code,
        alice.ask(3, &wire::AlterPartitionRequest::default()).await.error_code,
    ];
    assert_eq!(codes.map(ErrorCode::from_code), [ErrorCode::ClusterAuthorizationFailed; 7]);

    // A probe and a replica's query travel in tagged fields of APIs that clients may use.
    let mut alice = Client::login(cluster.address(1), "alice").await;
    let mut query = wire::OffsetForLeaderEpochRequest::default();
    query.unknown_tags.push(10_042, wire::Message::to_bytes(&wire::ReplicaQuery::default(), 0).unwrap());
    let report = alice.ask(4, &query).await.unknown_tags.as_slice()[0].1.clone();
    let report: wire::ReplicaReport = wire::Message::from_bytes(report, 0).unwrap();
    let mut probe = wire::ApiVersionsRequest::default();
    probe.unknown_tags.push(10_030, Default::default());
    let probed = alice.ask(3, &probe).await.unknown_tags.as_slice()[0].1.clone();
    let probed: wire::ProbeResponse = wire::Message::from_bytes(probed, 0).unwrap();
    let codes = [report.error_code, probed.error_code];
    assert_eq!(codes.map(ErrorCode::from_code), [ErrorCode::ClusterAuthorizationFailed; 2]);
}

#[tokio::test]
async fn a_broker_joins_by_an_acl_and_replicates_with_scram() {
    let scram = "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"bob\" password=\"scram\";";
    let as_bob = node_login("node-secret").replace("\"node\" password=\"node-", "\"bob\" password=\"bob-");
    let mut cluster = secured(brokers(2), "SASL_PLAINTEXT", &Authority::default())
        .set("listener.name.replication.sasl.enabled.mechanisms", "SCRAM-SHA-256")
        .set("listener.name.replication.scram-sha-256.sasl.jaas.config", scram)
        .set("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-256")
        .set_for(2, "listener.name.controller.plain.sasl.jaas.config", &as_bob)
        .format()
        .await;
    cluster.begin_start(2);
    cluster.start(&[FIRST_CONTROLLER, 1]).await;
    let (servers, login) = (cluster.bootstrap_servers(), node_login("node-secret"));
    let (config, _) = AdminConfig::from_properties([
        ("bootstrap.servers", servers.as_str()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", login.as_str()),
    ])
    .expect("valid keys");
    let admin = Admin::new(config).expect("valid");
    let credential = ScramChange::Set { mechanism: ScramMechanism::Sha256, password: "scram".into(), iterations: None };
    assert_eq!(admin.alter_scram_credentials([("bob".to_owned(), credential)]).await["bob"], Ok(()));
    assert_eq!(admin.describe_cluster(true).await.expect("described").nodes.len(), 1, "broker 2 may not register yet");

    let acl = Acl {
        kind: ResourceType::Cluster,
        pattern: PatternType::Literal,
        name: "kafka-cluster".into(),
        principal: "User:bob".into(),
        host: "*".into(),
        operation: Granted::One(Operation::ClusterAction),
        permission: Permission::Allow,
    };
    assert_eq!(admin.create_acls([acl.clone()]).await[&acl], Ok(()));
    cluster.finish_start(2).await.expect("ClusterAction is enough to join");
    let topic = NewTopic::assigned("t", [(0, vec![1, 2])].into());
    admin.create_topics([topic], Execution::Apply).await["t"].as_ref().expect("created");
    let (mut client, request) = (Client::login(cluster.address(1), "admin").await, produce_request("t", 0, &["a"]));
    let write = async || client.ask(PRODUCE, &request).await.responses[0].partition_responses[0].error_code;
    eventually_eq("the leader acknowledges", write, 0).await;
    assert_eq!(stored(&cluster, 2, "t"), ["a"]);
}
