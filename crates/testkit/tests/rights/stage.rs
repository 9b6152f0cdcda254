//! `Stage`: the broker that the table runs against, and the clients that send the requests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use security::{PatternType, Permission, ResourceType};
use testkit::{Client, TestBroker, eventually_eq, wait_until};
use types::{ErrorCode, Str, Uuid};
use wire::create_topics_request::Topic as NewTopic;
use wire::{
    AddPartitionsToTxnRequest, CreateAclsRequest, CreateDelegationTokenRequest, CreateTopicsRequest, DeleteAclsRequest,
    DescribeAclsRequest, FindCoordinatorRequest, InitProducerIdRequest, MetadataRequest, OffsetCommitRequest,
    add_partitions_to_txn_request, create_acls_request, delete_acls_request, metadata_request, offset_commit_request,
};

use super::checks::{ALLOWED, Check, LEFT_OUT, refused};
use super::question::Heard;
use super::requests::PARTITIONS;
use super::table::{Denied, Right, Row};
use super::things::Things;

/// The principal whose permissions are tested.
const PRINCIPAL: &str = "User:bob";
/// Kafka's number for "any" in filters.
const ANY: i8 = 1;
/// Long enough for the whole table.
const TRANSACTION_TIMEOUT_MS: i32 = 900_000;
/// The key type of a group's coordinator.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// The codes that deny a request, or hide that a resource exists.
const DENIALS: [ErrorCode; 6] = [
    ErrorCode::TopicAuthorizationFailed,
    ErrorCode::GroupAuthorizationFailed,
    ErrorCode::ClusterAuthorizationFailed,
    ErrorCode::TransactionalIdAuthorizationFailed,
    ErrorCode::DelegationTokenAuthorizationFailed,
    ErrorCode::UnknownTopicId,
];

/// A broker with one resource of each type.
pub struct Stage {
    broker: Option<TestBroker>,
    address: SocketAddr,
    admin: Client,
    bob: Client,
    things: Things,
    producer: (i64, i16),
}

impl Stage {
    /// Starts a broker, or connects to the one that the environment names.
    pub async fn open() -> Stage {
        let (broker, address) = match std::env::var("RIGHTS") {
            Ok(address) => (None, address.parse().expect("an address")),
            Err(_) => {
                let set = [("auto.create.topics.enable", "false"), ("delegation.token.secret.key", "key-of-the-nodes")];
                let broker = TestBroker::secured_with(&set).await;
                let address = broker.sasl_address();
                (Some(broker), address)
            }
        };
        let mut admin = Client::login(address, "admin").await;
        let request = CreateDelegationTokenRequest {
            owner_principal_type: None,
            owner_principal_name: None,
            max_lifetime_ms: -1,
            ..CreateDelegationTokenRequest::default()
        };
        let things = Things {
            topic: "rights-topic".into(),
            topic_id: Uuid::ZERO,
            group: "rights-group".into(),
            transactional_id: "rights-id".into(),
            token_id: admin.ask(3, &request).await.token_id,
        };
        let bob = Client::login(address, "bob").await;
        let mut stage = Stage { broker, address, admin, bob, things, producer: (-1, -1) };
        stage.begin_transaction().await;
        stage
    }

    /// Whether this test has started the broker.
    pub fn is_own(&self) -> bool {
        self.broker.is_some()
    }

    /// The result for a user with exactly these permissions.
    pub async fn play(&mut self, row: &Row, check: &Check) -> String {
        self.make_whole().await;
        let things = match check.missing {
            Some(kind) => self.things.clone().without(kind),
            None => self.things.clone(),
        };
        self.let_bob(&check.rights, &things).await;
        match (row.request)(&things).ask(&mut self.bob).await {
            Ok(heard) => seen(row, check, &things, &heard),
            Err(error) => {
                self.bob = Client::login(self.address, "bob").await;
                format!("{error:?}")
            }
        }
    }

    async fn begin_transaction(&mut self) {
        for (key_type, key) in [(GROUP, &self.things.group), (TRANSACTION, &self.things.transactional_id)] {
            let request = FindCoordinatorRequest { key: key.clone(), key_type, ..FindCoordinatorRequest::default() };
            eventually_eq("there is a coordinator", async || self.admin.ask(3, &request).await.error_code, 0).await;
        }
        let request = InitProducerIdRequest {
            transactional_id: Some(self.things.transactional_id.clone()),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            ..InitProducerIdRequest::default()
        };
        eventually_eq(
            "there is a producer",
            async || {
                let answer = self.admin.ask(4, &request).await;
                self.producer = (answer.producer_id, answer.producer_epoch);
                answer.error_code
            },
            0,
        )
        .await;
    }

    /// Some requests delete their resource. This restores the topic, the group with its offsets, and the topic's
    /// membership in the transaction.
    async fn make_whole(&mut self) {
        let topic = NewTopic {
            name: self.things.topic.clone(),
            num_partitions: PARTITIONS.len() as i32,
            replication_factor: 1,
            ..NewTopic::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..CreateTopicsRequest::default() };
        let created = self.admin.ask(7, &request).await.topics.remove(0);
        if created.error_code == 0 {
            self.things.topic_id = created.topic_id;
            self.wait_for_topic().await;
        }
        let partitions = PARTITIONS.iter().map(|&partition_index| offset_commit_request::Partition {
            partition_index,
            committed_metadata: Some(Str::EMPTY),
            ..Default::default()
        });
        let topic = offset_commit_request::Topic {
            name: self.things.topic.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: self.things.group.clone(),
            topics: vec![topic],
            ..OffsetCommitRequest::default()
        };
        let commit = async || self.admin.ask(8, &request).await;
        wait_until("offsets are committed", commit, |it| {
            it.topics[0].partitions.iter().all(|partition| partition.error_code == 0)
        })
        .await;
        let topic = add_partitions_to_txn_request::V3AndBelowTopic {
            name: self.things.topic.clone(),
            partitions: PARTITIONS.to_vec(),
            ..Default::default()
        };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.things.transactional_id.clone(),
            v3_and_below_producer_id: self.producer.0,
            v3_and_below_producer_epoch: self.producer.1,
            v3_and_below_topics: vec![topic],
            ..AddPartitionsToTxnRequest::default()
        };
        let add = async || self.admin.ask(3, &request).await.results_by_topic_v3_and_below;
        wait_until("the topic is part of the transaction", add, |topics| {
            topics.iter().flat_map(|topic| &topic.results_by_partition).all(|it| it.partition_error_code == 0)
        })
        .await;
    }

    async fn wait_for_topic(&mut self) {
        let topic = metadata_request::Topic { name: Some(self.things.topic.clone()), ..Default::default() };
        let request = MetadataRequest { topics: Some(vec![topic]), ..MetadataRequest::default() };
        let topic_id = self.things.topic_id;
        let describe = async || self.admin.ask(12, &request).await.topics.remove(0);
        wait_until("the topic has leaders", describe, |topic| {
            let has_leaders = topic.partitions.iter().all(|partition| partition.error_code == 0);
            topic.error_code == 0 && topic.topic_id == topic_id && has_leaders
        })
        .await;
    }

    /// Replaces bob's ACLs with these, and waits until the broker has applied them.
    async fn let_bob(&mut self, rights: &[Right], things: &Things) {
        let filter = delete_acls_request::Filter {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: Some(PRINCIPAL.into()),
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        };
        let told = self.admin.ask(3, &DeleteAclsRequest { filters: vec![filter], ..Default::default() }).await;
        assert_eq!(told.filter_results[0].error_code, 0, "{told:?}");
        let creations = rights.iter().map(|&(operation, kind)| create_acls_request::Creation {
            resource_type: kind.code(),
            resource_name: things.name_of(kind).into(),
            resource_pattern_type: PatternType::Literal.code(),
            principal: PRINCIPAL.into(),
            host: "*".into(),
            operation: operation.code(),
            permission_type: Permission::Allow.code(),
            ..Default::default()
        });
        if !rights.is_empty() {
            let request = CreateAclsRequest { creations: creations.collect(), ..CreateAclsRequest::default() };
            let told = self.admin.ask(3, &request).await;
            assert!(told.results.iter().all(|result| result.error_code == 0), "{told:?}");
        }
        let wanted: BTreeSet<(i8, i8)> =
            rights.iter().map(|(operation, kind)| (kind.code(), operation.code())).collect();
        let request = DescribeAclsRequest {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: Some(PRINCIPAL.into()),
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
            ..DescribeAclsRequest::default()
        };
        eventually_eq(
            "the rules hold",
            async || {
                let answer = self.admin.ask(3, &request).await;
                let known =
                    answer.resources.iter().flat_map(|it| it.acls.iter().map(|acl| (it.resource_type, acl.operation)));
                known.collect::<BTreeSet<_>>()
            },
            wanted,
        )
        .await;
    }
}

/// Summarizes a response in a form that is the same for every broker.
fn seen(row: &Row, check: &Check, things: &Things, heard: &Heard) -> String {
    let is_failure = check.missing.is_some() && heard.codes.contains(&ErrorCode::UnknownServerError);
    if is_failure || heard.codes.iter().any(|code| DENIALS.contains(code)) {
        let mut places: BTreeMap<ErrorCode, usize> = BTreeMap::new();
        heard.codes.iter().for_each(|&code| *places.entry(code).or_default() += 1);
        let mut words: Vec<String> = places.into_iter().map(|(code, places)| refused(places, code)).collect();
        if check.hides_topic && heard.text.contains(things.name_of(ResourceType::Topic)) {
            words.push("the topic's name".to_owned());
        }
        return words.join(", ");
    }
    let listed = row.needs.iter().filter(|need| matches!(need.denied, Denied::LeftOut));
    let is_told = listed.map(|need| need.right.1).all(|kind| heard.text.contains(things.name_of(kind)));
    if is_told { ALLOWED.to_owned() } else { LEFT_OUT.to_owned() }
}
