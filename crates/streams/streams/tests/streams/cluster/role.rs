//! The ACLs of the roles `streams` and `producer` are enough for an application.

use terminal::roles::{self, Role, Scope};
use vltava_client::{AclResourceType, ClientConfig, OffsetSpec};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_exactly_once_application_runs_with_its_role() {
    for protocol in [GroupProtocol::Streams, GroupProtocol::Classic] {
        let super_users = [("super.users", "User:ANONYMOUS")];
        let broker = TestBroker::secured_with(&[&BROKER_SETTINGS[..], &super_users].concat()).await;
        let app = App::on(broker.address().to_string());
        app.create(&[("lines", 1), ("totals", 1)]).await;
        let input = Scope { topics: vec![app.topic("lines")], groups: vec!["counter".to_owned()], ..Scope::default() };
        let output = Scope { topics: vec![app.topic("totals")], ..Scope::default() };
        for (role, scope) in [(Role::Streams, input), (Role::Producer, output)] {
            let created = app.admin().create_acls(roles::acls(&[role], "User:alice", &scope).unwrap()).await;
            created.into_values().for_each(Result::unwrap);
        }

        let topology = Topology::new("counter");
        topology
            .stream(app.topic("lines").as_str(), Ignore, Str)
            .flat_map(|_, line, words| line.split(' ').for_each(|word| words.emit_ref(word, word)))
            .group_by_key(Str, Str)
            .count(Materialized::new("counts"))
            .to(&app.topic("totals"), Str, I64);
        let mut config = app.config("a").exactly_once();
        config.group_protocol = protocol;
        config.purge_interval = Duration::from_millis(50);
        config.consumer.client = alice(&broker);
        config.producer.client = alice(&broker);
        let streams = Streams::start(topology, config).await.unwrap();

        let lines = lines(1, 20);
        app.produce_lines(&lines).await;
        app.expect_totals(&lines).await;
        let admin = app.admin();
        let mut topics = admin.list_topics().await.unwrap().into_iter().map(|topic| topic.name);
        let repartition = TopicPartition::new(topics.find(|name| name.ends_with("-repartition")).unwrap().as_str(), 0);
        eventually("the repartition topic is purged", async || {
            let earliest = [(repartition.clone(), OffsetSpec::Earliest)];
            let starts = admin.list_offsets(earliest, IsolationLevel::ReadUncommitted).await;
            starts[&repartition].as_ref().is_ok_and(|start| start.offset > Some(0))
        })
        .await;
        streams.close().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn application_without_a_transactional_acl_is_given_both_remedies() {
    let super_users = [("super.users", "User:ANONYMOUS")];
    let broker = TestBroker::secured_with(&[&BROKER_SETTINGS[..], &super_users].concat()).await;
    let app = App::on(broker.address().to_string());
    app.create(&[("lines", 1), ("totals", 1)]).await;
    let scope = Scope { topics: vec![app.topic("lines")], groups: vec![app.id.clone()], ..Scope::default() };
    let mut acls = roles::acls(&[Role::Streams], "User:alice", &scope).unwrap();
    acls.retain(|acl| acl.kind != AclResourceType::TransactionalId);
    app.admin().create_acls(acls).await.into_values().for_each(Result::unwrap);

    let mut config = app.default_config("a");
    config.consumer.client = alice(&broker);
    config.producer.client = alice(&broker);
    let streams = Streams::start(app.word_count("counts".into()), config.clone()).await.unwrap();
    let error = failure(&streams).await.to_string();
    assert!(error.contains("the role `streams`") && error.contains("=at_least_once"), "{error}");

    let streams = Streams::start(app.word_count("counts".into()), config.at_least_once()).await.unwrap();
    app.produce_lines(&["x"]).await;
    app.expect_totals(&["x"]).await;
    streams.close().await.unwrap();
}

fn alice(broker: &TestBroker) -> ClientConfig {
    let keys = [
        ("bootstrap.servers", &*broker.sasl_address().to_string()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", "alice"),
        ("sasl.password", "alice-secret"),
    ];
    AdminConfig::from_properties(keys).expect("the keys are valid").0.client
}
