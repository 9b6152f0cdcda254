//! How far a table is behind, and a table that no service writes.

use std::sync::atomic::Ordering::Relaxed;

use conditions::Subject;
use testkit::TestBroker;
use vltava_client::{Admin, AdminConfig, Execution, NewTopic, Producer, ProducerConfig, ProducerRecord};

use super::*;
use crate::topics::describe_logs;

#[tokio::test]
async fn metric_has_the_lag_of_the_description_also_after_a_loss_or_a_new_topic() {
    let mut world = World::new(1, &[], None);
    let state = TableState::new(&world.lake);
    let mut committed = Progress::initial(&world.topic, START_MS);
    committed.positions.iter_mut().for_each(|position| position.0 = 100);
    state.set_committed(&committed, START_MS);
    let log = |start, end| Some(Log { start, end, leader_epoch: None });

    // A partition that has lost records does not hide the lag of another.
    world.topic.logs = vec![log(0, 60), log(0, 130), log(0, 100)];
    state.measure_lag(&world.topic);
    assert_eq!(state.lag.load(Relaxed), 30);

    world.topic.id = Uuid::from_bytes([8; 16]);
    world.topic.logs = vec![log(0, 5), log(2, 4), log(0, 0)];
    state.measure_lag(&world.topic);
    assert_eq!(state.lag.load(Relaxed), 7);
    assert_eq!(world.topic.table_lag(Some(&committed)), Some(7));
}

#[tokio::test(start_paused = true)]
async fn broker_reports_a_table_while_no_service_polls_its_topic() {
    testkit::simulate();
    let broker = TestBroker::in_memory().await;
    let admin = Admin::new(AdminConfig::new(broker.address().to_string())).unwrap();
    let topics = [(TOPIC, "true"), ("unseen", "true"), ("plain", "false")];
    let topics = topics.map(|(name, flag)| NewTopic::new(name, 3, 1).config("vltava.table.enable", flag));
    admin.create_topics(topics, Execution::Apply).await;
    let unserved = async || {
        let all = health::conditions::read(&admin, &Subject::default()).await;
        let own = all.into_iter().filter(|active| active.name == "table-unserved");
        let mut names = Vec::from_iter(own.filter_map(|active| active.subject.topic));
        names.sort();
        names
    };

    tokio::time::sleep(Duration::from_secs(50)).await;
    assert_eq!(unserved().await, [""; 0]);
    tokio::time::sleep(Duration::from_secs(25)).await;
    assert_eq!(unserved().await, [TOPIC, "unseen"]);

    // The service has its longest pause, and may describe only one of the topics.
    let mut seen = [World::new(1, &[], None).topic];
    for _ in 0..3 {
        describe_logs(&admin, &mut seen).await;
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert_eq!(unserved().await, ["unseen"]);
    }
}

#[tokio::test(start_paused = true)]
async fn records_behind_an_open_transaction_count_as_lag_but_not_as_readable() {
    testkit::simulate();
    let broker = TestBroker::in_memory().await;
    let admin = Admin::new(AdminConfig::new(broker.address().to_string())).unwrap();
    admin.create_topics([NewTopic::new(TOPIC, 3, 1)], Execution::Apply).await;
    let mut config = ProducerConfig::new(broker.address().to_string());
    config.transactional_id = Some("open".to_owned());
    let producer = Producer::new(config).unwrap();
    producer.init_transactions().await.unwrap();
    producer.begin_transaction().unwrap();
    for _ in 0..5 {
        producer.send(ProducerRecord::to(TOPIC).value("{}")).await.unwrap().await.unwrap();
    }

    let mut topics = [World::new(1, &[], None).topic];
    describe_logs(&admin, &mut topics).await;
    let progress = Progress::initial(&topics[0], START_MS);
    assert_eq!((topics[0].lag(&progress), topics[0].table_lag(Some(&progress))), (Some(0), Some(5)));
}
