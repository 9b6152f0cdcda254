//! The history of changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use activity::deletion::PROTECTION_KEY;
use activity::history::{Caller, Change, ChangeQuery, action, kind, outcome};
use runtime::Random;
use security::{Operation, ResourceType};
use testkit::{Client, TestBroker, TestCluster, eventually_eq, produce_request, wait_until};
use types::{CHANGE_HISTORY, ErrorCode};
use vltava_client::{
    AbortTransaction, AclFilter, Admin, AdminConfig, ClientConfig, CommittedOffset, ConfigChange, ConfigResource,
    DescribeConfigs, Execution, NewDelegationToken, NewPartitions, NewTopic, Producer, ProducerConfig, ProducerRecord,
    QuotaEntity, QuotaEntityKind, SecurityProtocol,
};
use wire::{
    AlterConfigsRequest, AlterUserScramCredentialsRequest, ApiVersionsRequest, CreateTopicsRequest,
    DescribeActivityRequest, FindCoordinatorRequest, IncrementalAlterConfigsRequest, MirrorRequest,
    OffsetCommitRequest, alter_configs_request, alter_user_scram_credentials_request, create_topics_request,
    incremental_alter_configs_request, mirror_request, offset_commit_request,
};

use crate::cluster::support::*;

pub(crate) const ON: (&str, &str) = ("vltava.history.enable", "true");

pub(crate) fn admin_of(broker: &TestBroker, user: &str) -> Admin {
    Admin::new(AdminConfig::new(client_of(broker, user))).expect("a valid configuration")
}

pub(crate) fn client_of(broker: &TestBroker, user: &str) -> ClientConfig {
    let mut client = ClientConfig::new(&broker.sasl_address().to_string());
    client.security_protocol = SecurityProtocol::SaslPlaintext;
    client.sasl_mechanism = "PLAIN".to_owned();
    client.sasl_username = Some(user.to_owned());
    client.sasl_password = Some(format!("{user}-secret").into());
    client
}

/// The whole history in pages of 7, the oldest change first.
pub(crate) async fn history(admin: &Admin) -> Vec<Change> {
    let mut query = ChangeQuery { limit: 7, ..ChangeQuery::default() };
    let (mut changes, mut ids) = (Vec::new(), BTreeSet::new());
    while let Ok(page) = activity::history::read(admin, &query, &|_| {}).await {
        changes.extend(page.changes.into_iter().filter(|it| ids.insert(it.id.clone())));
        query.before_offset = page.next_offset;
        if page.next_offset.is_none() {
            break;
        }
    }
    changes.reverse();
    changes
}

fn line(change: &Change) -> String {
    let Change { user, outcome, action, kind, name, before, after, .. } = change;
    format!("{user} {outcome} {action} {kind} {name} {before:?} {after:?}").replace('"', "")
}

/// The lines of the history, as soon as the last one has this text.
pub(crate) async fn lines_until(admin: &Admin, last: &str) -> Vec<String> {
    let read = async || history(admin).await.iter().map(line).collect::<Vec<_>>();
    wait_until(last, read, |lines| lines.last().is_some_and(|line| line.contains(last))).await
}

/// The numbers of routine requests, which are written after an hour.
async fn routine_counts(admin: &Admin) -> BTreeMap<String, String> {
    tokio::time::sleep(Duration::from_secs(3_610)).await;
    let query = ChangeQuery { with_routine: true, limit: 100, ..ChangeQuery::default() };
    let entries = activity::history::read(admin, &query, &|_| {}).await.expect("a broker responds").changes;
    entries.into_iter().filter(|it| it.action == action::ROUTINE).flat_map(|it| it.after).collect()
}

pub(crate) async fn set_retention(cluster: &TestCluster, broker: i32, value: u64) -> bool {
    let config = incremental_alter_configs_request::Config {
        name: "retention.ms".into(),
        value: Some(value.to_string().into()),
        ..Default::default()
    };
    let resource = incremental_alter_configs_request::Resource {
        resource_type: 2,
        resource_name: "t".into(),
        configs: vec![config],
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    Client::connect(cluster.address(broker)).await.ask(1, &request).await.responses[0].error_code == 0
}

/// The rule: an acknowledged change is in the history once, unless its node has crashed and left a later gap.
#[tokio::test(start_paused = true)]
async fn every_change_is_recorded_once_or_a_gap_follows() {
    testkit::simulate();
    for seed in 1..=3 {
        let random = Random::seeded(seed);
        let builder =
            brokers(3).set(ON.0, ON.1).set("offsets.topic.replication.factor", "3").set("min.insync.replicas", "2");
        let mut cluster = builder.start().await;
        create(&cluster, "t", &[1], &[]).await;

        let (mut acknowledged, mut crashes) = (Vec::new(), [0; 4]);
        for value in 1_000_000..1_000_040 {
            let broker = 1 + (random.next_u64() % 3) as i32;
            if set_retention(&cluster, broker, value).await {
                acknowledged.push((broker, value.to_string(), crashes[broker as usize]));
            }
            match random.next_u64() % 10 {
                0 => cluster.restart(broker).await,
                1 => {
                    cluster.kill(broker).await;
                    cluster.start(&[broker]).await;
                    crashes[broker as usize] += 1;
                }
                _ => {}
            }
        }

        let is_complete = |changes: &Vec<Change>| {
            let has_gaps = (1..=3)
                .all(|id| changes.iter().filter(|it| it.is_gap() && it.node == id).count() == crashes[id as usize]);
            has_gaps
                && acknowledged.iter().all(|(broker, value, earlier_crashes)| {
                    let recorded = changes.iter().filter(|it| it.after.get("retention.ms") == Some(value)).count();
                    recorded == 1 || (recorded == 0 && crashes[*broker as usize] > *earlier_crashes)
                })
        };
        assert!(acknowledged.len() > 30, "seed {seed}");
        let admin = admin(&cluster);
        wait_until(&format!("the history is complete with seed {seed}"), async || history(&admin).await, is_complete)
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_does_not_wait_for_the_history_and_a_clean_stop_keeps_it() {
    testkit::simulate();
    let mut cluster = brokers(2).set(ON.0, ON.1).start().await;
    create(&cluster, CHANGE_HISTORY, &[2], &[]).await;
    create(&cluster, "t", &[1], &[]).await;
    cluster.stop(2).await;

    assert!(set_retention(&cluster, 1, 7_000).await);
    let stalled = async || cluster.metric(1, "vltava_condition{name=\"history-stalled\",severity=\"warning\"}");
    tokio::time::sleep(Duration::from_secs(60)).await;
    eventually_eq("the condition is raised", stalled, Some(1.0)).await;
    let unreadable = activity::history::read(&admin(&cluster), &ChangeQuery::default(), &|_| {}).await.unwrap();
    assert!(unreadable.failure.is_some());

    cluster.restart(1).await;
    cluster.start(&[2]).await;
    let lines = lines_until(&admin(&cluster), "retention.ms: 7000").await;
    assert!(!lines.iter().any(|line| line.contains(" gap ")), "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn changes_and_denials_have_their_users_and_values_and_no_secret() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let (root, bob) = (admin_of(&broker, "admin"), admin_of(&broker, "bob"));
    let set = async |admin: &Admin, resource: ConfigResource, key: &str, value: &str| {
        admin.alter_configs([(resource, vec![ConfigChange::set(key, value)])], Execution::Apply).await
    };
    root.create_topics([NewTopic::new("before", 1, 1)], Execution::Apply).await;
    set(&root, ConfigResource::brokers(), ON.0, ON.1).await;

    root.create_topics([NewTopic::new("dry", 1, 1)], Execution::ValidateOnly).await;
    root.create_topics([NewTopic::new("before", 1, 1)], Execution::Apply).await;
    root.create_topics([NewTopic::new("open", 1, 1).config("retention.ms", "5000000")], Execution::Apply).await;
    set(&root, ConfigResource::topic("open"), "retention.ms", "6000000").await;
    broker.allow("bob", Operation::Describe, ResourceType::Topic, "open").await;
    bob.delete_topics(["open"]).await;
    set(&bob, ConfigResource::brokers(), "listener.name.a.ssl.key.password", "hunter2").await;

    let upsertion = alter_user_scram_credentials_request::Upsertion {
        name: "carol".into(),
        mechanism: 2,
        iterations: 4_096,
        salt: "hunter2".into(),
        salted_password: vec![7; 64].into(),
        ..Default::default()
    };
    let mut connection = Client::login(broker.sasl_address(), "admin").await;
    connection.ask(0, &AlterUserScramCredentialsRequest { upsertions: vec![upsertion], ..Default::default() }).await;
    let carol = QuotaEntity([(QuotaEntityKind::User, Some("carol".to_owned()))].into());
    root.alter_client_quotas([(carol, vec![("producer_byte_rate".to_owned(), Some(1e6))])], Execution::Apply).await;
    root.alter_group_offsets("g", [(partition("open"), CommittedOffset::new(3))]).await.unwrap();
    root.delete_groups(["g"]).await;
    root.delete_topics(["before"]).await;

    let expected = [
        "User:admin done alter cluster broker defaults {} {vltava.history.enable: true}",
        "  the history may have been off before this time gap  {} {}",
        "User:admin done create topic open {} {partitions: 1, replication factor: 1, retention.ms: 5000000}",
        "User:admin done alter topic open {retention.ms: 5000000} {retention.ms: 6000000}",
        "User:admin done create acl User:bob {} {acl: ALLOW DESCRIBE on Topic open from host *}",
        "User:bob denied delete topic open {partitions: 1, replication factor: 1, retention.ms: 6000000} {}",
        "User:bob denied alter cluster broker defaults {} {listener.name.a.ssl.key.password: [hidden]}",
        "User:admin done set-password user User:carol {} {SCRAM-SHA-512: 4096 iterations}",
        "User:admin done alter quota User:carol {} {producer_byte_rate: 1000000}",
        "User:admin done set-offsets group g {} {partition 0: 3}",
        "User:admin done delete group g {open:0: 3} {}",
        "User:admin done delete topic before {partitions: 1, replication factor: 1} {}",
    ];
    assert_eq!(lines_until(&root, "delete topic before").await, expected);
    let of_bob = [
        "  the history may have been off before this time gap  {} {}",
        "[hidden] done create topic open {} {}",
        "[hidden] done alter topic open {} {}",
        "User:bob denied delete topic open {} {}",
    ];
    assert_eq!(lines_until(&bob, "denied").await, of_bob);

    let denied =
        ChangeQuery { user: Some("bob".into()), name: Some("open".into()), limit: 9, ..ChangeQuery::default() };
    let found = activity::history::read(&root, &denied, &|_| {}).await.unwrap().changes;
    assert!(
        found.len() == 2 && found[1].is_gap() && found[0].outcome == outcome::DENIED && found[0].address == "127.0.0.1",
        "{found:?}"
    );
    let by_admin = ChangeQuery { user: Some("admin".into()), limit: 9, ..ChangeQuery::default() };
    assert!(activity::history::read(&bob, &by_admin, &|_| {}).await.unwrap().changes.iter().all(Change::is_gap));

    let forged = connection.ask(PRODUCE, &produce_request(CHANGE_HISTORY, 0, &["{}"])).await;
    assert_eq!(forged.responses[0].partition_responses[0].error_code, ErrorCode::InvalidTopicException.code());
    root.delete_acls([AclFilter::default()]).await;
    lines_until(&root, "delete acl User:bob {acl: ALLOW DESCRIBE on Topic open from host *} {}").await;
}

#[tokio::test(start_paused = true)]
async fn the_steady_commits_of_a_consumer_without_a_group_are_only_counted() {
    testkit::simulate();
    let cluster = combined(1).set(ON.0, ON.1).start().await;
    create(&cluster, "t", &[1], &[]).await;
    let mut client = Client::connect(cluster.address(1)).await;
    let find = FindCoordinatorRequest { key: "g".into(), ..Default::default() };
    eventually_eq("there is a coordinator", async || client.ask(3, &find).await.error_code, 0).await;

    for offset in [1, 2, 3, 4, 0] {
        let partitions = vec![offset_commit_request::Partition { committed_offset: offset, ..Default::default() }];
        let topics = vec![offset_commit_request::Topic { name: "t".into(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest { group_id: "g".into(), topics, ..Default::default() };
        assert_eq!(client.ask(8, &request).await.topics[0].partitions[0].error_code, 0);
    }

    let admin = admin(&cluster);
    lines_until(&admin, "{partition 0: 4} {partition 0: 0}").await;
    let offsets: Vec<BTreeMap<_, _>> = history(&admin).await.into_iter().skip(1).map(|it| it.after).collect();
    assert_eq!(offsets.iter().map(|it| it["partition 0"].as_str()).collect::<Vec<_>>(), ["1", "0"]);
    assert_eq!(routine_counts(&admin).await, [("set-offsets group g".to_owned(), "3".to_owned())].into());
}

#[tokio::test(start_paused = true)]
async fn a_time_without_the_history_and_its_deletion_leave_gaps() {
    testkit::simulate();
    let mut cluster = combined(1).set(ON.0, ON.1).start().await;
    create(&cluster, "recorded", &[1], &[]).await;
    for value in ["false", "true"] {
        cluster.set(1, ON.0, value);
        cluster.restart(1).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let admin = admin(&cluster);
    assert_eq!(lines_until(&admin, "ran without the history").await.len(), 2);

    let protected = admin.delete_topics([CHANGE_HISTORY]).await[CHANGE_HISTORY].clone();
    assert_eq!(protected.unwrap_err().code(), Some(ErrorCode::PolicyViolation));
    let unprotect = vec![ConfigChange::delete(PROTECTION_KEY)];
    admin.alter_configs([(ConfigResource::topic(CHANGE_HISTORY), unprotect)], Execution::Apply).await;
    lines_until(&admin, "done alter topic __vltava_history").await;
    admin.delete_topics([CHANGE_HISTORY]).await;
    assert_eq!(lines_until(&admin, "the earlier history was deleted").await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_client_with_the_software_name_of_a_node_is_recorded() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[ON]).await;
    let mut client = Client::connect(broker.sasl_address()).await;
    let (client_software_name, client_software_version) = ("vltava-node".into(), "1".into());
    client.ask(3, &ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() }).await;
    let mut client = client.authenticated("admin").await;

    let topic = create_topics_request::Topic {
        name: "t".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    client.ask(7, &CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() }).await;
    lines_until(&admin_of(&broker, "admin"), "create topic t").await;
    let forged = client.ask(PRODUCE, &produce_request(CHANGE_HISTORY, 0, &["{}"])).await;
    assert_eq!(forged.responses[0].partition_responses[0].error_code, ErrorCode::InvalidTopicException.code());
}

#[tokio::test(start_paused = true)]
async fn permissions_on_all_topics_neither_erase_nor_forge_the_history() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[ON]).await;
    let (root, alice, bob) = (admin_of(&broker, "admin"), admin_of(&broker, "alice"), admin_of(&broker, "bob"));
    for operation in [Operation::Read, Operation::Write, Operation::Delete, Operation::Alter, Operation::AlterConfigs] {
        broker.allow("alice", operation, ResourceType::Topic, "*").await;
    }
    broker.allow("bob", Operation::Write, ResourceType::Topic, "*").await;
    lines_until(&root, "create acl User:bob").await;

    let resource = ConfigResource::topic(CHANGE_HISTORY);
    let more = BTreeMap::from([(CHANGE_HISTORY.to_owned(), NewPartitions { total: 2, assignments: None })]);
    let shorter = vec![ConfigChange::set("retention.ms", "1")];
    let errors = [
        alice.alter_configs([(resource.clone(), shorter)], Execution::Apply).await[&resource].clone().err(),
        alice.create_partitions(more, Execution::Apply).await[CHANGE_HISTORY].clone().err(),
        alice.delete_topics([CHANGE_HISTORY]).await[CHANGE_HISTORY].clone().err(),
    ];
    let (denied, internal) = (ErrorCode::TopicAuthorizationFailed, ErrorCode::InvalidTopicException);
    assert_eq!(errors.map(|it| it?.code()), [denied, internal, denied].map(Some));

    let report = async |admin: &Admin, action: &str, name: &str| {
        let change = Change::new(action, kind::CONNECTOR, name);
        let change = Change { user: "User:ceo".into(), outcome: outcome::DONE.into(), at_ms: 1, ..change };
        let mut request = DescribeActivityRequest::default();
        request.set_changes_report(serde_json::to_vec(&[change]).unwrap());
        admin.describe_activity(&[1], &request).await[&1].is_ok()
    };
    assert!(!report(&bob, "delete", "by-producer").await);
    assert!(!report(&bob, action::LOG_IN, &"x".repeat(3_000)).await);
    assert!(!history(&root).await.iter().any(Change::is_gap));
    broker.allow("bob", Operation::Describe, ResourceType::Cluster, "kafka-cluster").await;
    assert!(!report(&bob, "delete", "by-service-without-the-acl").await);
    lines_until(&root, "a service may not report its changes").await;
    assert!(report(&alice, "delete", "by-wildcard").await && report(&bob, action::LOG_IN, "User:ceo").await);
    broker.allow("bob", Operation::Write, ResourceType::Topic, CHANGE_HISTORY).await;
    assert!(report(&bob, "delete", "by-service").await);

    lines_until(&root, "by-service").await;
    let mut reported = history(&root).await;
    reported.retain(|it| it.kind == kind::CONNECTOR || it.action == action::LOG_IN);
    let found =
        Vec::from_iter(reported.iter().map(|it| (&*it.name, &*it.user, it.claimed_user.as_deref(), it.at_ms == 1)));
    let expected = [
        ("by-wildcard", "User:alice", Some("User:ceo"), false),
        ("User:bob", "User:bob", None, false),
        ("by-service", "User:ceo", None, true),
    ];
    assert_eq!(found, expected);
}

#[tokio::test(start_paused = true)]
async fn only_a_service_is_trusted_when_it_names_its_caller() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[ON]).await;
    let (root, bob) = (admin_of(&broker, "admin"), admin_of(&broker, "bob"));
    let caller = Caller { user: "User:carol".into(), address: "10.0.0.9".into() }.to_json();
    root.for_caller(&caller).create_topics([NewTopic::with_defaults("t")], Execution::Apply).await;
    bob.for_caller(&caller).delete_topics(["t"]).await;

    let lines = lines_until(&root, "denied").await;
    assert_eq!(lines[0], "User:carol done create topic t {} {partitions: 1, replication factor: 1}");
    let [created, denied] = &history(&root).await[..] else { panic!("{lines:?}") };
    assert_eq!((created.reported_by.as_deref(), &*created.address), (Some("User:admin"), "10.0.0.9 via 127.0.0.1"));
    assert_eq!((&*denied.user, denied.claimed_user.as_deref()), ("User:bob", Some("User:carol")));
}

#[tokio::test(start_paused = true)]
async fn appending_to_an_inherited_list_records_only_the_operand() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[ON]).await;
    let root = admin_of(&broker, "admin");
    root.create_topics([NewTopic::new("t", 1, 1)], Execution::Apply).await;
    let append = vec![ConfigChange::append("cleanup.policy", "compact")];
    root.alter_configs([(ConfigResource::topic("t"), append)], Execution::Apply).await;

    let lines = lines_until(&root, "alter topic").await;
    assert_eq!(lines.last().unwrap(), "User:admin done alter topic t {} {cleanup.policy (append): compact}");
}

#[tokio::test(start_paused = true)]
async fn tokens_and_mirrors_are_recorded_without_their_secrets() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[ON, ("delegation.token.secret.key", "hunter2")]).await;
    let (root, bob) = (admin_of(&broker, "admin"), admin_of(&broker, "bob"));
    let token = bob.create_delegation_token(NewDelegationToken::default()).await.unwrap();
    bob.expire_delegation_token(&token.hmac, None).await.unwrap();

    let password =
        mirror_request::Setting { name: "sasl.password".into(), value: "hunter2".into(), ..Default::default() };
    let mut request = DescribeActivityRequest::default();
    for (action, dry_run) in [("describe", false), ("delete", true), ("create", false)] {
        let (action, name, settings) = (action.into(), "dr".into(), vec![password.clone()]);
        request.set_mirror_request(&MirrorRequest { action, name, settings, dry_run, ..Default::default() });
        bob.describe_activity(&[1], &request).await;
    }

    let lines = lines_until(&root, "mirror").await;
    assert!(lines[0].starts_with("User:bob done create token User:bob") && lines[0].contains(&token.id), "{lines:?}");
    assert!(lines[1].starts_with("User:bob done expire token User:bob") && lines[1].contains(&token.id), "{lines:?}");
    assert_eq!(lines[2..], ["User:bob denied create mirror dr {} {sasl.password: [hidden]}"]);
}

#[tokio::test(start_paused = true)]
async fn only_a_request_that_names_the_key_ends_the_deletion_protection() {
    testkit::simulate();
    let cluster = brokers(1).start().await;
    create(&cluster, "t", &[1], &[(PROTECTION_KEY, "true")]).await;

    for (key, value, is_deleted) in [("retention.ms", "5000000", false), (PROTECTION_KEY, "false", true)] {
        let config =
            alter_configs_request::Config { name: key.into(), value: Some(value.into()), ..Default::default() };
        let (resource_name, configs) = ("t".into(), vec![config]);
        let resource =
            alter_configs_request::Resource { resource_type: 2, resource_name, configs, ..Default::default() };
        let request = AlterConfigsRequest { resources: vec![resource], ..Default::default() };
        assert_eq!(Client::connect(cluster.address(1)).await.ask(2, &request).await.responses[0].error_code, 0);
        assert_eq!(admin(&cluster).delete_topics(["t"]).await["t"].is_ok(), is_deleted, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_repeated_purges_of_a_repartition_topic_are_counted_without_an_entry() {
    testkit::simulate();
    let cluster = combined(1).set(ON.0, ON.1).start().await;
    create(&cluster, "app-repartition", &[1], &[]).await;
    write(&cluster, 1, "app-repartition", &["a", "b", "c", "d"]).await;
    let admin = admin(&cluster);
    for offset in [1, 2, 3, -1] {
        admin.delete_records([(partition("app-repartition"), offset)]).await;
    }

    let lines = lines_until(&admin, "{partition 0: 3} {partition 0: 4}").await;
    assert!(lines.len() == 3 && lines[1].ends_with("{partition 0: 0} {partition 0: 1}"), "{lines:?}");
    assert_eq!(routine_counts(&admin).await["delete-records topic app-repartition"], "2");
}

#[tokio::test(start_paused = true)]
async fn a_transaction_is_recorded_if_it_rewinds_a_group_or_another_client_ends_it() {
    testkit::simulate();
    let builder = combined(1).set(ON.0, ON.1).set("transaction.state.log.replication.factor", "1");
    let cluster = builder.set("transaction.state.log.min.isr", "1").start().await;
    create(&cluster, "t", &[1], &[]).await;
    let admin = admin(&cluster);
    admin.alter_group_offsets("g", [(partition("t"), CommittedOffset::new(3))]).await.unwrap();

    let mut config = ProducerConfig::new(ClientConfig::new(&cluster.bootstrap_servers()));
    config.transactional_id = Some("job".to_owned());
    let producer = Producer::new(config).unwrap();
    producer.init_transactions().await.unwrap();
    producer.begin_transaction().unwrap();
    producer.send(ProducerRecord::to("t").value("a")).await.unwrap().await.unwrap();

    let partitions = vec![wire::txn_offset_commit_request::Partition::default()];
    let topics = vec![wire::txn_offset_commit_request::Topic { name: "t".into(), partitions, ..Default::default() }];
    let open = admin.describe_transactions(["job"]).await.remove("job").unwrap().unwrap();
    let (producer_id, producer_epoch) = (open.producer_id, open.producer_epoch);
    let rewind = wire::TxnOffsetCommitRequest {
        transactional_id: "job".into(),
        group_id: "g".into(),
        producer_id,
        producer_epoch,
        topics,
        ..Default::default()
    };
    assert_eq!(Client::connect(cluster.address(1)).await.ask(5, &rewind).await.topics[0].partitions[0].error_code, 0);
    lines_until(&admin, "unconfirmed set-offsets group g {partition 0: 3} {partition 0: 0}").await;

    let abort = AbortTransaction { partition: partition("t"), producer_id, producer_epoch, coordinator_epoch: -1 };
    admin.abort_transaction(&abort).await.unwrap();
    lines_until(&admin, "done abort-transaction topic t {} {partition 0: producer").await;
    admin.fence_producers(["job"]).await["job"].as_ref().unwrap();
    let lines = lines_until(&admin, "abort transaction job").await;
    assert_eq!(lines.iter().filter(|line| line.contains("abort")).count(), 2, "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn the_topic_of_an_earlier_version_loses_its_size_limit_and_is_protected() {
    testkit::simulate();
    for builder in [combined(1), separate(1, 1)] {
        let cluster = builder.set(ON.0, ON.1).start().await;
        create(&cluster, CHANGE_HISTORY, &[1], &[("retention.bytes", "268435456")]).await;

        let admin = admin(&cluster);
        let configs = async || {
            let described = admin.describe_configs([ConfigResource::topic(CHANGE_HISTORY)], DescribeConfigs::default());
            let entries = described.await.into_values().flatten().flatten();
            let wanted = entries.filter(|it| ["retention.bytes", PROTECTION_KEY].contains(&it.name.as_str()));
            BTreeSet::from_iter(wanted.filter_map(|it| it.value))
        };
        eventually_eq("it is repaired", configs, BTreeSet::from(["-1", "true"].map(str::to_owned))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_period_has_its_changes_one_later_gap_and_a_note_if_the_history_is_younger() {
    testkit::simulate();
    let mut cluster = combined(1).set(ON.0, ON.1).start().await;
    create(&cluster, "t", &[1], &[]).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let until_ms = Some(testkit::now_ms());
    for _ in 0..3 {
        cluster.kill(1).await;
        cluster.start(&[1]).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    let admin = admin(&cluster);
    let all = wait_until("all gaps are written", async || history(&admin).await, |it| it.len() == 4).await;
    let query = ChangeQuery { since_ms: Some(0), until_ms, limit: 2, ..ChangeQuery::default() };
    let period = activity::history::read(&admin, &query, &|_| {}).await.unwrap();
    assert_eq!(period.changes, [all[1].clone(), all[0].clone()]);
    assert!(period.notes.len() == 1 && period.notes[0].starts_with("the history began"), "{period:?}");
}

#[tokio::test(start_paused = true)]
async fn an_override_has_its_own_remedy_and_its_removal_leaves_a_gap() {
    testkit::simulate();
    let cluster = combined(1).set(ON.0, ON.1).start().await;
    let admin = admin(&cluster);
    let alter = async |change| admin.alter_configs([(ConfigResource::broker(1), vec![change])], Execution::Apply).await;
    alter(ConfigChange::set(ON.0, "false")).await;
    lines_until(&admin, "the history was turned off").await;

    let notes = activity::history::read(&admin, &ChangeQuery::default(), &|_| {}).await.unwrap().notes;
    assert!(notes[0].contains("configs alter --broker 1 --set"), "{notes:?}");
    alter(ConfigChange::delete(ON.0)).await;
    lines_until(&admin, "may have been off before this time").await;
}

#[tokio::test(start_paused = true)]
async fn true_in_upper_case_turns_the_history_on() {
    testkit::simulate();
    let cluster = combined(1).set(ON.0, ON.1).start().await;
    let admin = admin(&cluster);
    admin.alter_configs([(ConfigResource::brokers(), vec![ConfigChange::set(ON.0, "TRUE")])], Execution::Apply).await;

    let lines = lines_until(&admin, " gap ").await;
    assert!(lines.last().unwrap().contains("may have been off before this time"), "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_moves_several_groups_forward_has_an_entry_for_each() {
    testkit::simulate();
    let cluster = combined(1).set(ON.0, ON.1).set("offsets.topic.num.partitions", "1").start().await;
    create(&cluster, "t", &[1], &[]).await;
    let mut client = Client::connect(cluster.address(1)).await;
    let find = FindCoordinatorRequest { key: "a".into(), ..Default::default() };
    eventually_eq("there is a coordinator", async || client.ask(3, &find).await.error_code, 0).await;

    for group in ["a", "b", "a", "c"] {
        let partitions = vec![offset_commit_request::Partition { committed_offset: 5, ..Default::default() }];
        let topics = vec![offset_commit_request::Topic { name: "t".into(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest { group_id: group.into(), topics, ..Default::default() };
        assert_eq!(client.ask(8, &request).await.topics[0].partitions[0].error_code, 0);
    }

    let admin = admin(&cluster);
    lines_until(&admin, "set-offsets group c").await;
    let names = Vec::from_iter(history(&admin).await.into_iter().map(|it| it.name));
    assert_eq!(names, ["t", "a", "b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn a_limit_does_not_cut_an_operation_and_the_next_page_starts_before_it() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[ON]).await;
    let root = admin_of(&broker, "admin");
    root.create_topics([NewTopic::new("earlier", 1, 1)], Execution::Apply).await;
    for topic in ["a", "b", "c"] {
        broker.allow("bob", Operation::Read, ResourceType::Topic, topic).await;
    }
    lines_until(&root, "on Topic c").await;

    let query = ChangeQuery { limit: 1, ..ChangeQuery::default() };
    let newest = activity::history::read_operations(&root, &query, &|_| {}).await.unwrap();
    assert_eq!(Vec::from_iter(newest.changes.iter().map(|it| it.kind.as_str())), [kind::ACL; 3]);

    let query = ChangeQuery { before_offset: newest.next_offset, ..query };
    let older = activity::history::read_operations(&root, &query, &|_| {}).await.unwrap();
    assert_eq!(Vec::from_iter(older.changes.iter().map(|it| it.name.as_str())), ["earlier"]);
}
