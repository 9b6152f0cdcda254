//! The audit log, in the format of Kafka's authorizer: one line for each denied resource, with the number of times that
//! the request names it.
#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

use std::path::Path;

use security::{Operation, PatternType, Permission, ResourceType};
use testkit::{BrokerProcess, Client, eventually, produce_request};
use types::ErrorCode;
use wire::produce_request::PartitionData;
use wire::{
    CreateAclsRequest, ListOffsetsRequest, OffsetDeleteRequest, OffsetForLeaderEpochRequest, create_acls_request,
    list_offsets_request, offset_delete_request, offset_for_leader_epoch_request,
};

const USERS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"alice-secret\";";

/// Starts a broker without ACLs, and logs Alice in.
async fn start_with_alice() -> (BrokerProcess, Client) {
    let set = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.sasl_plaintext.plain.sasl.jaas.config", USERS),
    ];
    let (program, listeners) = (Path::new(env!("CARGO_BIN_EXE_vltava")), ["PLAINTEXT", "SASL_PLAINTEXT", "CONTROLLER"]);
    let mut process = BrokerProcess::prepare_with(program, &listeners, &set).keeping_log();
    process.format();
    process.start().await;
    let address = process.address_of("SASL_PLAINTEXT");
    eventually("the second listener is bound", async || Client::try_connect(address).await.is_some()).await;
    let alice = Client::login(address, "alice").await;
    (process, alice)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denial_is_logged_once_with_its_reference_count() {
    let (process, mut alice) = start_with_alice().await;

    // Records for two partitions.
    let mut records = produce_request("orders", 0, &["x"]);
    let data = &mut records.topic_data[0].partition_data;
    let other = PartitionData { index: 1, ..data[0].clone() };
    data.push(other);
    alice.ask(9, &records).await;
    let asked = list_offsets_request::Topic { name: "orders".into(), ..Default::default() };
    let offsets = ListOffsetsRequest { replica_id: -1, topics: vec![asked; 3], ..Default::default() };
    alice.ask(5, &offsets).await;
    let asked = offset_for_leader_epoch_request::Topic { topic: "orders".into(), ..Default::default() };
    alice.ask(3, &OffsetForLeaderEpochRequest { replica_id: -1, topics: vec![asked], ..Default::default() }).await;

    let line = |operation: &str, request: &str, times: usize| {
        format!(
            "Principal = User:alice is Denied operation = {operation} from host = 127.0.0.1 on resource = Topic:LITERAL:orders for request = {request} with resourceRefCount = {times} based on rule DefaultDeny"
        )
    };
    let last = line("DESCRIBE", "OffsetForLeaderEpoch", 1);
    eventually("the last denial is told", async || process.log().contains(&last)).await;
    let log = process.log();
    let told: Vec<&str> = log.lines().filter_map(|it| Some(&it[it.find("Principal = ")?..])).collect();
    // Alice also lacks the permission of a node, which would suffice. That denial is routine.
    assert_eq!(told, [line("WRITE", "Produce", 2), line("DESCRIBE", "ListOffsets", 3), last]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offset_delete_counts_a_denied_topic_once() {
    let (process, mut alice) = start_with_alice().await;
    let acl = create_acls_request::Creation {
        resource_type: ResourceType::Group.code(),
        resource_name: "billing".into(),
        resource_pattern_type: PatternType::Literal.code(),
        principal: "User:alice".into(),
        host: "*".into(),
        operation: Operation::Delete.code(),
        permission_type: Permission::Allow.code(),
        ..Default::default()
    };
    let mut admin = Client::connect(process.address_of("PLAINTEXT")).await;
    let created = admin.ask(3, &CreateAclsRequest { creations: vec![acl], ..Default::default() }).await;
    assert_eq!(created.results[0].error_code, ErrorCode::None.code());

    let partitions = [0, 1].map(|partition_index| offset_delete_request::Partition { partition_index });
    let topic = offset_delete_request::Topic { name: "orders".into(), partitions: partitions.into() };
    let request = OffsetDeleteRequest { group_id: "billing".into(), topics: vec![topic] };
    let group_denied = ErrorCode::GroupAuthorizationFailed.code();
    eventually("the ACL applies", async || alice.ask(0, &request).await.error_code != group_denied).await;

    let denial = "Topic:LITERAL:orders for request = OffsetDelete with resourceRefCount = ";
    eventually("the denial is logged", async || process.log().contains(denial)).await;
    let log = process.log();
    assert!(log.contains(&format!("{denial}1 ")), "{log}");
}
