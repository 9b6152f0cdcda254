//! Authorization of every API: a table of required permissions, with each row tested against a node.
//!
//! `RIGHTS=HOST:PORT` runs the table against a running broker, and prints the result of each request. The address must
//! be a SASL listener with the PLAIN users `admin`, a super user, and `bob`, who has no ACL.
//! `interop/security/test_codes.py` runs the table against Apache Kafka in this way.
#![allow(clippy::disallowed_methods, reason = "the environment names the broker")]

mod checks;
pub(crate) mod question;
mod requests;
mod stage;
mod table;
mod things;

use std::collections::BTreeSet;

use checks::checks_of;
use security::{Operation, ResourceType};
use stage::Stage;
use table::{ROWS, WITHOUT_RIGHTS};
use testkit::{Client, TestBroker};
use types::ErrorCode;
use wire::metadata_request::Topic;
use wire::{Api, ApiVersionsRequest, DescribeClusterRequest, MetadataRequest};

#[tokio::test(start_paused = true)]
async fn every_row_holds() {
    testkit::simulate();
    let mut stage = Stage::open().await;
    let mut wrong = Vec::new();
    for row in ROWS {
        for check in checks_of(row) {
            let seen = stage.play(row, &check).await;
            let told = format!("{} {}: {seen}", row.name, check.name);
            // With an authorizer, Kafka fails the whole request for an unknown topic id.
            let is_known = !stage.is_own()
                && matches!(row.api, Api::ShareFetch | Api::ShareAcknowledge)
                && check.missing == Some(ResourceType::Topic)
                && seen == "1 UNKNOWN_SERVER_ERROR";
            let is_same = seen == check.expected || is_known;
            if !stage.is_own() {
                println!("{} {told}", if is_same { "same" } else { "DIFFERENT" });
            }
            if !is_same {
                wrong.push(format!("{told} instead of {}", check.expected));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn every_served_api_has_a_row_or_a_reason_to_have_none() {
    testkit::simulate();
    let broker = TestBroker::in_memory().await;
    let request = ApiVersionsRequest {
        client_software_name: "testkit".into(),
        client_software_version: "1".into(),
        ..ApiVersionsRequest::default()
    };
    let mut served = BTreeSet::new();
    for address in [broker.address(), broker.controller_address()] {
        let answer = Client::connect(address).await.ask(3, &request).await;
        served.extend(answer.api_keys.iter().filter_map(|range| Api::from_code(range.api_key)));
    }
    let rows: BTreeSet<Api> = ROWS.iter().map(|row| row.api).collect();
    let without: BTreeSet<Api> = WITHOUT_RIGHTS.iter().map(|(api, _)| *api).collect();
    assert!(rows.is_disjoint(&without), "a row and a reason to have none");
    let between_nodes: BTreeSet<Api> = between_nodes().into_iter().map(|(api, _)| api).collect();
    assert_eq!(served, &(&rows | &without) | &between_nodes);
}

/// A request of each API that only controller listeners serve.
fn between_nodes() -> Vec<(Api, question::Question)> {
    fn newest<R: wire::Request>() -> (Api, question::Question) {
        (Api::of::<R>(), question::in_version(*Api::of::<R>().stable_versions().end(), R::default()))
    }
    vec![
        newest::<wire::FetchRequest>(),
        newest::<wire::VoteRequest>(),
        newest::<wire::BeginQuorumEpochRequest>(),
        newest::<wire::EndQuorumEpochRequest>(),
        newest::<wire::FetchSnapshotRequest>(),
        newest::<wire::UpdateRaftVoterRequest>(),
        newest::<wire::AlterPartitionRequest>(),
        newest::<wire::EnvelopeRequest>(),
        newest::<wire::BrokerRegistrationRequest>(),
        newest::<wire::BrokerHeartbeatRequest>(),
        newest::<wire::AllocateProducerIdsRequest>(),
        newest::<wire::ControllerRegistrationRequest>(),
        newest::<wire::AssignReplicasToDirsRequest>(),
    ]
}

#[tokio::test(start_paused = true)]
async fn apis_between_nodes_need_cluster_action() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let mut anonymous = Client::connect(broker.controller_address()).await;
    for (granted, is_rejected) in [(Operation::Alter, true), (Operation::ClusterAction, false)] {
        broker.allow("ANONYMOUS", granted, ResourceType::Cluster, security::CLUSTER_NAME).await;
        for (api, question) in between_nodes() {
            let codes = question.ask(&mut anonymous).await.expect("a response").codes;
            assert_eq!(codes.contains(&ErrorCode::ClusterAuthorizationFailed), is_rejected, "{api} with {granted:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_query_for_the_lag_of_groups_needs_cluster_action() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let mut bob = Client::login(broker.sasl_address(), "bob").await;
    let mut request = wire::ListOffsetsRequest { replica_id: 1, ..Default::default() };
    // One unknown partition, without offsets.
    request.unknown_tags.push(wire::tags::LAG_LOGS_TAG, vec![0u8; 24].into());
    for (granted, results) in [(Operation::Alter, 0), (Operation::ClusterAction, 1)] {
        broker.allow("bob", granted, ResourceType::Cluster, security::CLUSTER_NAME).await;
        let response = bob.ask(7, &request).await;
        assert_eq!(response.unknown_tags.as_slice().len(), results, "{granted:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn authorized_operations_of_the_cluster_need_describe() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let mut bob = Client::login(broker.sasl_address(), "bob").await;
    let cluster = DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
    let metadata = MetadataRequest { include_cluster_authorized_operations: true, ..MetadataRequest::default() };
    assert_eq!(bob.ask(1, &cluster).await.cluster_authorized_operations, 0);
    assert_eq!(bob.ask(9, &metadata).await.cluster_authorized_operations, 0);
    broker.allow("bob", Operation::Alter, ResourceType::Cluster, security::CLUSTER_NAME).await;
    let both = Operation::Alter.bit() | Operation::Describe.bit();
    assert_eq!(bob.ask(1, &cluster).await.cluster_authorized_operations, both);
    assert_eq!(bob.ask(9, &metadata).await.cluster_authorized_operations, both);
}

#[tokio::test(start_paused = true)]
async fn auto_creation_needs_the_permission_to_create_the_topic() {
    testkit::simulate();
    for kind in [ResourceType::Topic, ResourceType::Cluster] {
        let broker = TestBroker::secured_with(&[("auto.create.topics.enable", "true")]).await;
        let mut bob = Client::login(broker.sasl_address(), "bob").await;
        let topic = Topic { name: Some("new".into()), ..Topic::default() };
        let request = MetadataRequest { topics: Some(vec![topic]), ..MetadataRequest::default() };
        for (operation, on, expected) in [
            (None, ResourceType::Topic, ErrorCode::TopicAuthorizationFailed),
            (Some(Operation::Describe), ResourceType::Topic, ErrorCode::TopicAuthorizationFailed),
            (Some(Operation::Create), kind, ErrorCode::None),
        ] {
            if let Some(operation) = operation {
                let name = if on == ResourceType::Cluster { security::CLUSTER_NAME } else { "new" };
                broker.allow("bob", operation, on, name).await;
            }
            let told = bob.ask(9, &request).await.topics.remove(0).error_code;
            assert_eq!(ErrorCode::from_code(told), expected, "{operation:?} on {on:?}");
        }
    }
}
