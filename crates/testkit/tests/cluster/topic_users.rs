//! The writers and readers of topics, and the list of clients.

use std::time::Duration;

use activity::topics::{Cause, Doubt, TopicUsage, Use};
use security::{Operation, ResourceType};
use testkit::{Client, TestBroker, TestCluster, eventually_eq, now_ms, produce_request, wait_until};
use vltava_client::{
    CommittedOffset, Consumer, Execution, NewDelegationToken, NewTopic, Producer, ProducerConfig, ProducerRecord,
    QuotaEntity, QuotaEntityKind,
};
use wire::{FindCoordinatorRequest, JoinGroupRequest, join_group_request};

use crate::cluster::changes::admin_of;
use crate::cluster::support::*;

async fn usage(cluster: &TestCluster, topic: &str) -> TopicUsage {
    let read = async || activity::topics::with_users(&admin(cluster), &[topic.to_owned()]).await.ok();
    let usage =
        wait_until("all active brokers report", read, |it| it.as_ref().is_some_and(|it| it.notes.is_empty())).await;
    usage.and_then(|mut it| it.topics.remove(topic)).expect("the topic exists")
}

/// The client ids of the writers and of the readers.
fn users(topic: &TopicUsage) -> (usize, Vec<&str>) {
    let writers = topic.users.iter().filter(|it| it.last.written_ms.is_some()).count();
    let readers = topic.users.iter().filter(|it| it.last.read_ms.is_some());
    (writers, readers.map(|it| it.client_id.as_str()).collect())
}

fn reader(cluster: &TestCluster, client_id: &str, topic: &str) -> Consumer {
    let mut config = consumer_config(cluster);
    config.client.client_id = client_id.to_owned();
    let mut consumer = Consumer::new(config).expect("a valid configuration");
    consumer.assign([partition(topic)]).expect("no group");
    consumer
}

#[tokio::test(start_paused = true)]
async fn users_outlast_a_change_of_leader_a_restart_and_a_crash() {
    testkit::simulate();
    let mut cluster = brokers(2).start().await;
    create(&cluster, "orders", &[1, 2], &[]).await;
    write(&cluster, 1, "orders", &["a"]).await;
    poll(&mut reader(&cluster, "spark", "orders"), 1).await;
    tokio::time::sleep(Duration::from_millis(5)).await;
    poll(&mut reader(&cluster, "vltava-console", "orders"), 1).await;
    let before = usage(&cluster, "orders").await;
    assert_eq!(users(&before), (1, vec!["vltava-console", "spark"]));

    cluster.stop(1).await;
    wait_for_successor(&cluster, "orders", 1).await;
    poll(&mut reader(&cluster, "flink", "orders"), 1).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    cluster.kill(2).await;
    cluster.start(&[1, 2]).await;

    let orders = usage(&cluster, "orders").await;
    assert_eq!(users(&orders), (1, vec!["flink", "vltava-console", "spark"]));
}

#[tokio::test(start_paused = true)]
async fn a_write_just_before_a_crash_does_not_leave_its_topic_unused() {
    testkit::simulate();
    let mut cluster = combined(1).start().await;
    create(&cluster, "t", &[1], &[]).await;
    tokio::time::sleep(Duration::from_secs(100)).await;
    let minute_ago = now_ms() - 60_000;
    write(&cluster, 1, "t", &["a"]).await;
    cluster.kill(1).await;
    cluster.start(&[1]).await;

    let used = usage(&cluster, "t").await.use_since(minute_ago);
    assert!(matches!(used, Use::Used | Use::Unknown(_)), "{used:?}");
}

#[tokio::test(start_paused = true)]
async fn a_topic_is_unused_only_while_no_consumer_polls_it_and_no_history_is_missing() {
    testkit::simulate();
    let mut cluster = brokers(2).start().await;
    for topic in ["polled", "forgotten"] {
        create(&cluster, topic, &[1], &[]).await;
    }
    create(&cluster, "followed", &[1, 2], &[]).await;
    let mut waiting = reader(&cluster, "patient", "polled");
    for _ in 0..100 {
        assert!(waiting.poll(Duration::from_secs(1)).await.unwrap().is_empty());
    }

    let [minute_ago, hour_ago] = [60_000, 3_600_000].map(|age_ms| now_ms() - age_ms);
    assert_eq!(usage(&cluster, "polled").await.use_since(minute_ago), Use::Used);
    assert_eq!(usage(&cluster, "forgotten").await.use_since(minute_ago), Use::Unused);
    assert_eq!(usage(&cluster, "forgotten").await.use_since(hour_ago), Use::New);

    let known_since_ms = usage(&cluster, "forgotten").await.known_since_ms;
    cluster.restart(2).await;
    assert_eq!(usage(&cluster, "forgotten").await.known_since_ms, known_since_ms);

    cluster.kill(2).await;
    assert_eq!(usage(&cluster, "forgotten").await.use_since(minute_ago), Use::Unknown(Doubt::ShortHistory));
    assert!(
        activity::deletion::preview(&admin(&cluster), &["forgotten".to_owned()]).await.topics["forgotten"].is_uncertain
    );
    let (disk, path) = (cluster.disk(2).clone(), cluster.data(2).join("vltava-usage"));
    let earlier = disk.read(&path).unwrap();
    cluster.start(&[2]).await;
    // The crash can have lost only the uses of a topic with a replica on that broker.
    let verdict = async || usage(&cluster, "forgotten").await.use_since(minute_ago);
    eventually_eq("the other topics are known", verdict, Use::Unused).await;
    let followed = usage(&cluster, "followed").await;
    assert_eq!((followed.use_since(minute_ago), followed.cause), (Use::Unknown(Doubt::ShortHistory), Cause::Crash(2)));
    tokio::time::sleep(Duration::from_secs(100)).await;
    let minute_ago = now_ms() - 60_000;
    assert_eq!(usage(&cluster, "followed").await.use_since(minute_ago), Use::Unused);

    // The file is now as a run of Apache Kafka would have left it.
    cluster.stop(2).await;
    disk.write_durably(&path, &earlier).unwrap();
    cluster.start(&[2]).await;
    assert_eq!(usage(&cluster, "forgotten").await.use_since(minute_ago), Use::Unknown(Doubt::ShortHistory));
}

#[tokio::test(start_paused = true)]
async fn a_caller_sees_only_its_topics_and_its_own_clients() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let (root, bob) = (admin_of(&broker, "admin"), admin_of(&broker, "bob"));
    root.create_topics(["open", "secret"].map(|name| NewTopic::new(name, 1, 1)), Execution::Apply).await;
    broker.allow("bob", Operation::Write, ResourceType::Topic, "open").await;

    let mut connections = Vec::new();
    for (user, version, topic) in
        [("admin", 12, "open"), ("admin", 12, "secret"), ("bob", 9, "open"), ("bob", 7, "open")]
    {
        let mut client = Client::login(broker.sasl_address(), user).await;
        client.ask(version, &produce_request(topic, 0, &["x"])).await;
        connections.push(client);
    }

    let names = ["open", "secret"].map(str::to_owned);
    let all = activity::topics::with_users(&root, &names).await.unwrap();
    assert_eq!((all.topics["open"].users.len(), all.topics.len(), all.notes.len()), (2, 2, 0));
    let seen = activity::topics::with_users(&bob, &names).await.unwrap();
    assert_eq!((seen.topics["open"].users.len(), seen.notes.len()), (1, 1));
    let clients = activity::clients::read(&bob).await.unwrap();
    let everything = format!("{seen:?} {clients:?}");
    assert!(!everything.contains("secret") && !everything.contains("User:admin"), "{everything}");

    let clients = activity::clients::read(&root).await.unwrap().all;
    let writer = clients.iter().find(|it| it.principal == "User:bob" && it.writes.contains("open")).unwrap();
    let produce = activity::clients::oldest_versions(writer).into_iter().find(|it| it.api == "Produce").unwrap();
    assert_eq!((produce.version, activity::clients::software(writer).as_str()), (7, "unknown"));
    assert!(writer.rates[0] > 0.0, "{writer:?}");

    let bytes = async |user: &str| broker.metric(&format!("vltava_user_produced_bytes_total{{user=\"{user}\"}}"));
    let of_bob = wait_until("the metric has bob", async || bytes("bob").await, Option::is_some).await;
    assert!(of_bob > Some(0.0) && of_bob == bytes("admin").await);
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_was_stopped_and_removed_leaves_its_uses_with_the_others() {
    testkit::simulate();
    let mut cluster = brokers(2).start().await;
    create(&cluster, "moved", &[2], &[]).await;
    create(&cluster, "forgotten", &[1], &[]).await;
    tokio::time::sleep(Duration::from_secs(100)).await;
    write(&cluster, 2, "moved", &["a"]).await;
    reassign(&cluster, "moved", &[1]).await;

    cluster.stop(2).await;
    admin(&cluster).unregister_broker(2).await.unwrap();
    let minute_ago = now_ms() - 60_000;
    assert_eq!(usage(&cluster, "moved").await.use_since(minute_ago), Use::Used);
    assert_eq!(usage(&cluster, "forgotten").await.use_since(minute_ago), Use::Unused);
}

#[tokio::test(start_paused = true)]
async fn whatever_depends_on_a_quiet_topic_keeps_it_from_being_unused() {
    testkit::simulate();
    let quick = [("group.initial.rebalance.delay.ms", "0"), ("offsets.topic.num.partitions", "1")];
    let broker = TestBroker::secured_with(&quick).await;
    let (root, bob) = (admin_of(&broker, "admin"), admin_of(&broker, "bob"));
    let names = ["paused", "sourced", "rejected", "of-deleted-connector", "with-old-offsets", "app-changelog"];
    let others = [
        NewTopic::new("table", 1, 1).config("vltava.table.enable", "true"),
        NewTopic::new("cdc-state", 1, 1).config("cleanup.policy", "compact"),
        NewTopic::new("cdc-setup", 1, 1).config("cleanup.policy", "compact"),
        NewTopic::new("dead-letters", 1, 1),
    ];
    root.create_topics(names.map(|name| NewTopic::new(name, 1, 1)).into_iter().chain(others), Execution::Apply).await;
    broker.allow("bob", Operation::Describe, ResourceType::Topic, "*").await;
    root.alter_group_offsets("old", [(partition("with-old-offsets"), CommittedOffset::new(0))]).await.unwrap();
    // This group will run, and read another topic.
    root.alter_group_offsets("archiver", [(partition("with-old-offsets"), CommittedOffset::new(0))]).await.unwrap();

    let client = crate::cluster::changes::client_of(&broker, "admin");
    let producer = Producer::new(ProducerConfig::new(client.clone())).unwrap();
    for (topic, exists) in [("sourced", true), ("of-deleted-connector", true), ("of-deleted-connector", false)] {
        let key = format!("status-topic-{topic}:connector-cdc");
        let record = ProducerRecord::to("cdc-state").key(&key);
        producer.send(if exists { record.value("{}") } else { record }).await.unwrap().await.unwrap();
    }
    let sink = r#"{"properties":{"topics":"sourced","errors.deadletterqueue.topic.name":"dead-letters"}}"#;
    producer.send(ProducerRecord::to("cdc-setup").key("connector-sink").value(sink)).await.unwrap().await.unwrap();
    let mut config = vltava_client::ConsumerConfig::new(client);
    config.group_id = Some("archiver".to_owned());
    let mut member = Consumer::new(config).unwrap();
    member.subscribe(["paused"]).unwrap();
    for _ in 0..100 {
        member.poll(Duration::from_secs(1)).await.unwrap();
        member.pause(&Vec::from_iter(member.assignment())).unwrap();
    }
    let mut empty = produce_request("rejected", 0, &["x"]);
    empty.topic_data[0].partition_data[0].records = None;
    let response = Client::login(broker.sasl_address(), "admin").await.ask(PRODUCE, &empty).await;
    assert_ne!(response.responses[0].partition_responses[0].error_code, 0);

    let (of_root, of_bob) =
        (activity::topics::of_all(&root).await.unwrap(), activity::topics::of_all(&bob).await.unwrap());
    for (topic, expected) in [
        ("paused", [Use::Used, Use::Unknown(Doubt::HiddenDependent)]),
        ("sourced", [Use::Used, Use::Unknown(Doubt::HiddenDependent)]),
        ("dead-letters", [Use::Used, Use::Unknown(Doubt::HiddenDependent)]),
        ("rejected", [Use::Used; 2]),
        ("table", [Use::Used; 2]),
        ("app-changelog", [Use::Used; 2]),
        ("of-deleted-connector", [Use::Unused; 2]),
        ("with-old-offsets", [Use::Unused; 2]),
    ] {
        assert_eq!([&of_root, &of_bob].map(|it| it.topics[topic].use_since(now_ms() - 60_000)), expected, "{topic}");
    }
    let seen = format!("{of_bob:?}");
    assert!(["\"archiver\"", "\"cdc\"", "\"sink\""].iter().all(|name| !seen.contains(name)), "{seen}");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_still_waits_for_its_assignment_needs_its_topic() {
    testkit::simulate();
    let cluster = combined(1).set("group.initial.rebalance.delay.ms", "60000").start().await;
    create(&cluster, "t", &[1], &[]).await;
    let mut client = Client::connect(cluster.address(1)).await;
    let find = FindCoordinatorRequest { key: "g".into(), ..Default::default() };
    eventually_eq("there is a coordinator", async || client.ask(3, &find).await.error_code, 0).await;
    tokio::time::sleep(Duration::from_secs(100)).await;

    let metadata = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff".to_vec().into();
    let protocols = vec![join_group_request::Protocol { name: "range".into(), metadata, ..Default::default() }];
    let join = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols,
        ..Default::default()
    };
    let joining = tokio::spawn(async move { client.try_ask(3, &join).await.is_ok() });
    tokio::time::sleep(Duration::from_secs(1)).await;

    assert_eq!(usage(&cluster, "t").await.use_since(now_ms() - 60_000), Use::Used);
    assert!(!joining.is_finished());
}

#[tokio::test(start_paused = true)]
async fn the_topic_of_a_paused_member_is_never_unused_while_its_coordinator_moves() {
    testkit::simulate();
    let builder = brokers(2).set("offsets.topic.num.partitions", "1").set("offsets.topic.replication.factor", "2");
    let cluster = builder.start().await;
    create(&cluster, "t", &[1], &[]).await;
    let mut config = consumer_config(&cluster);
    config.group_id = Some("archiver".to_owned());
    let mut member = Consumer::new(config).unwrap();
    member.subscribe(["t"]).unwrap();
    for _ in 0..100 {
        member.poll(Duration::from_secs(1)).await.unwrap();
        member.pause(&Vec::from_iter(member.assignment())).unwrap();
    }

    let moves = async {
        for replicas in [[1, 2], [2, 1]].repeat(5) {
            move_leader(&cluster, types::CONSUMER_OFFSETS, &replicas).await;
        }
    };
    let admin = admin(&cluster);
    let checks = async {
        loop {
            let usage = activity::topics::of_all(&admin).await.unwrap();
            let used = usage.topics["t"].use_since(now_ms() - 30_000);
            assert!(matches!(used, Use::Used | Use::Unknown(Doubt::MissingDependents)), "{used:?}");
        }
    };
    tokio::select! {
        biased;
        () = moves => {}
        () = checks => {}
    }
}

#[tokio::test(start_paused = true)]
async fn the_leftovers_of_a_user_count_hidden_tokens_and_omit_topics_that_it_only_reads() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[("delegation.token.secret.key", "hunter2")]).await;
    let [root, alice, bob] = ["admin", "alice", "bob"].map(|user| admin_of(&broker, user));
    root.create_topics(["own", "other"].map(|name| NewTopic::new(name, 1, 1)), Execution::Apply).await;
    let token = bob.create_delegation_token(NewDelegationToken::default()).await.unwrap();
    broker.allow("bob", Operation::Write, ResourceType::Topic, "own").await;
    broker.allow("bob", Operation::Read, ResourceType::Topic, "other").await;
    broker.allow("alice", Operation::Describe, ResourceType::Cluster, "kafka-cluster").await;
    broker.allow("alice", Operation::Describe, ResourceType::Topic, "*").await;

    let quotas = ["etl", "web"].map(|id| {
        let entity = [(QuotaEntityKind::User, "bob"), (QuotaEntityKind::ClientId, id)];
        let entity = QuotaEntity(entity.map(|(kind, name)| (kind, Some(name.to_owned()))).into());
        (entity, vec![("producer_byte_rate".to_owned(), Some(1e6))])
    });
    root.alter_client_quotas(quotas, Execution::Apply).await;
    let found = activity::leftovers::of_user(&root, "bob").await.found;
    assert_eq!(
        found.iter().find(|it| it.kind == "quotas").unwrap().names,
        ["etl", "web"].map(|id| format!("producer_byte_rate=1000000 for client id '{id}'"))
    );

    let leftovers = activity::leftovers::of_user(&alice, "bob").await;
    assert!(leftovers.notes.iter().any(|it| it.starts_with("1 of the user's tokens")), "{leftovers:?}");
    assert_eq!(leftovers.found.iter().find(|it| it.kind == "topics").unwrap().names, ["own"]);

    root.alter_group_offsets("g", [(partition("own"), CommittedOffset::new(0))]).await.unwrap();
    let without_acls = activity::leftovers::of_user(&root, "carol").await.notes;
    assert!(without_acls.iter().any(|it| it.starts_with("the user's groups")), "{without_acls:?}");

    assert!(alice.expire_delegation_token(&token.hmac, None).await.is_err());
    root.expire_delegation_token(&token.hmac, None).await.unwrap();
}
