//! Each JMX metric of Apache Kafka's brokers and controllers is served under its Prometheus name, or has a reason for
//! its absence.
//!
//! The table is `kafka_beans/beans.txt`.

use std::collections::BTreeSet;

use testkit::{Client, TestBroker, committed_values, produce_request};
use wire::alter_client_quotas_request::{Entity, Entry, Op};
use wire::create_topics_request::{Config, Topic};
use wire::{AlterClientQuotasRequest, ApiVersionsRequest, CreateTopicsRequest};

const TABLE: &str = include_str!("kafka_beans/beans.txt");

/// A line of the table.
struct Number {
    bean: String,
    /// The Prometheus name. A name that ends in `*` stands for several, and never matches a line of the page exactly.
    name: String,
    /// The labels as they are printed. If any value is accepted, the text ends at the opening quotation mark.
    labels: Vec<String>,
    /// Why it is not served.
    absent: Option<&'static str>,
}

impl Number {
    fn new((kind, beginning): (&str, &str), (name, end): (&str, &str), absent: Option<&'static str>) -> Number {
        let (end, labels) = end.trim_end_matches('}').split_once('{').unwrap_or((end, ""));
        let labels = labels.split(',').filter(|label| !label.is_empty()).map(|label| match label.split_once('=') {
            Some((label, value)) => format!("{label}=\"{value}\""),
            None => format!("{label}=\""),
        });
        let labels = labels.collect();
        Number { bean: format!("{kind} {name}"), name: format!("{beginning}_{end}"), labels, absent }
    }

    fn is_on(&self, page: &str) -> bool {
        let has_labels = |rest: &str| self.labels.iter().all(|label| rest.contains(label.as_str()));
        let mut after_name = page.lines().filter_map(|line| line.strip_prefix(self.name.as_str()));
        after_name.any(|rest| rest.starts_with([' ', '{']) && has_labels(rest))
    }
}

fn table() -> Vec<Number> {
    let (mut kind, mut numbers) = (("", ""), Vec::new());
    for line in TABLE.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (columns, absent) = line.split_once(" - ").map_or((line, None), |(columns, why)| (columns, Some(why)));
        let columns: Vec<&str> = columns.split_whitespace().collect();
        let &[first, second] = columns.as_slice() else { panic!("not two columns: {line}") };
        if line.starts_with(' ') {
            numbers.push(Number::new(kind, (first, second), absent));
        } else {
            kind = (first, second);
            numbers.extend(absent.map(|_| Number::new(kind, ("*", "*"), absent)));
        }
    }
    numbers
}

/// A broker that has handled the requests which create further metrics, and its connected client.
async fn busy_broker() -> (TestBroker, Client) {
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    let hello = ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    client.ask(3, &hello).await;
    // Client usage is reported only for clients with a quota.
    let keys = ["producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate"];
    let ops = keys.map(|key| Op { key: key.into(), value: 1_000_000.0, ..Default::default() });
    let entity = Entity { entity_type: "user".into(), entity_name: Some("ANONYMOUS".into()), ..Default::default() };
    let entry = Entry { entity: vec![entity], ops: ops.into(), ..Default::default() };
    let answer = client.ask(1, &AlterClientQuotasRequest { entries: vec![entry], ..Default::default() }).await;
    assert_eq!(answer.entries[0].error_code, 0);
    // A partition's fill level is reported only if it has a size limit.
    let limit = Config { name: "retention.bytes".into(), value: Some("1000000".into()), ..Default::default() };
    let topic = Topic {
        name: "t".into(),
        num_partitions: 1,
        replication_factor: 1,
        configs: vec![limit],
        ..Default::default()
    };
    let create = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    assert_eq!(client.ask(7, &create).await.topics[0].error_code, 0);
    let answer = client.ask(9, &produce_request("t", 0, &["a"])).await;
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
    assert_eq!(committed_values(&mut client, "t", 0).await, ["a"]);
    (broker, client)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_bean_is_served_or_has_a_reason_not_to_be() {
    let (broker, _client) = busy_broker().await;
    let (page, mut numbers) = (broker.server().metrics(), table());
    // Other systems do not report a process's I/O.
    numbers.retain(|number| cfg!(target_os = "linux") || !number.name.contains("linux_disk"));
    let mut wrong = Vec::new();
    for Number { bean, name, absent, .. } in numbers.iter().filter(|it| it.is_on(&page) == it.absent.is_some()) {
        wrong.push(match absent {
            None => format!("{bean}: {name} is not served"),
            Some(why) => format!("{bean}: {name} is served, though it is said not to be: {why}"),
        });
    }
    assert!(wrong.is_empty(), "{}\nin\n{page}", wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_name_of_kafka_stands_for_something_else() {
    let (broker, _client) = busy_broker().await;
    let (page, numbers) = (broker.server().metrics(), table());
    let known: BTreeSet<&str> =
        numbers.iter().filter(|number| number.absent.is_none()).map(|number| number.name.as_str()).collect();
    let served = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let unknown: Vec<&str> = served.filter(|name| name.starts_with("kafka_") && !known.contains(name)).collect();
    assert!(unknown.is_empty(), "served, and not served by kafka_beans/beans.txt: {unknown:#?}");
}
