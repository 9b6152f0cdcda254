//! Transactions: all of it or nothing of it.

use interop::{PATIENCE, config, consumer, eventually, fresh, limited, poll, produce, texts, topic};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};

fn transactional(id: &str) -> BaseProducer {
    let producer: BaseProducer = config().set("transactional.id", id).create().unwrap();
    producer.init_transactions(*PATIENCE).unwrap();
    producer
}

/// The values that a reader of committed records sees, so many as there shall be.
fn committed(topic: &str, count: usize) -> Vec<String> {
    let reader: BaseConsumer = config()
        .set("group.id", fresh("no-group"))
        .set("isolation.level", "read_committed")
        .create()
        .unwrap();
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_offset(topic, 0, Offset::Beginning).unwrap();
    reader.assign(&assignment).unwrap();
    poll(&reader, count).iter().map(|message| texts(message).1.unwrap_or_default().to_owned()).collect()
}

#[test]
fn transactions_commit_and_abort() {
    limited(|| {
        let topic = topic(1);
        let producer = transactional(&fresh("id"));
        let mut wanted = Vec::new();
        for round in 0..6 {
            let value = format!("round-{round}");
            producer.begin_transaction().unwrap();
            producer.send(BaseRecord::<str, str>::to(&topic).partition(0).payload(&value)).unwrap();
            producer.flush(*PATIENCE).unwrap();
            if round % 3 == 1 {
                producer.abort_transaction(*PATIENCE).unwrap();
            } else {
                producer.commit_transaction(*PATIENCE).unwrap();
                wanted.push(value);
            }
        }
        assert_eq!(committed(&topic, wanted.len()), wanted);
    });
}

#[test]
fn offsets_and_records_of_a_transaction_take_effect_together() {
    limited(|| {
        let (input, output, group) = (topic(1), topic(1), fresh("group"));
        produce(&input, 0, 20, &[]);
        let member = consumer(&group);
        member.subscribe(&[&input]).unwrap();
        let producer = transactional(&fresh("id"));
        let mut copied = 0;
        for round in 0.. {
            if copied == 20 {
                break;
            }
            let messages = poll(&member, 5);
            producer.begin_transaction().unwrap();
            for message in &messages {
                let value = texts(message).1.unwrap();
                producer.send(BaseRecord::<str, str>::to(&output).partition(0).payload(value)).unwrap();
            }
            let mut offsets = TopicPartitionList::new();
            offsets.add_partition_offset(&input, 0, Offset::Offset(copied + 5)).unwrap();
            let metadata = member.group_metadata().unwrap();
            producer.flush(*PATIENCE).unwrap();
            producer.send_offsets_to_transaction(&offsets, &metadata, *PATIENCE).unwrap();
            if round % 3 == 1 {
                producer.abort_transaction(*PATIENCE).unwrap();
                member.seek(&input, 0, Offset::Offset(copied), *PATIENCE).unwrap();
            } else {
                producer.commit_transaction(*PATIENCE).unwrap();
                copied += 5;
            }
        }
        let wanted: Vec<String> = (0..20).map(|i| format!("value-{i}")).collect();
        assert_eq!(committed(&output, 20), wanted);
        let standing = || member.committed(*PATIENCE).unwrap().find_partition(&input, 0).map(|it| it.offset());
        eventually("the group stands at the end", standing, |offset| *offset == Some(Offset::Offset(20)));
    });
}
