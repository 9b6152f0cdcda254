//! Finds the tables that a connector without an offset has written earlier. A restore can keep its topics and lose its
//! offset, and it then looks like a new connector.

use std::collections::BTreeSet;

use connect_api::{Config, TopicPartition};
use vltava_client::{Admin, ErrorCode, IsolationLevel, OffsetSpec};

use super::routes::{Route, route};

/// The `tables` whose topics have had records. A table also counts if that cannot be checked.
pub(crate) async fn written_tables(admin: &Admin, config: &Config, mut tables: Vec<String>) -> Vec<String> {
    // `route` follows a table's topic through the connector's transforms. An outbox, whose rows are events for
    // applications, and a table with an unpredictable route get no topic here, so they count as written.
    let topic_of = |table: &String| match route(config, table) {
        Route::Topic(topic) => Some(topic),
        Route::Outbox | Route::Unknown => None,
    };
    let unused = unused_topics(admin, tables.iter().filter_map(topic_of).collect()).await;
    tables.retain(|table| topic_of(table).is_none_or(|topic| !unused.contains(&topic)));
    tables
}

/// The `topics` that do not exist, or whose partitions all end at offset 0.
async fn unused_topics(admin: &Admin, topics: Vec<String>) -> BTreeSet<String> {
    let mut unused = BTreeSet::new();
    for (topic, described) in admin.describe_topics(topics).await {
        let is_unused = match described {
            Ok(description) => {
                let partitions = description.partitions.iter();
                let latest =
                    partitions.map(|partition| (TopicPartition::new(&*topic, partition.partition), OffsetSpec::Latest));
                let latest = Vec::from_iter(latest);
                // Uncommitted records count too. A partition whose end cannot be read counts as used.
                let ends = admin.list_offsets(latest, IsolationLevel::ReadUncommitted).await;
                ends.into_values().all(|end| end.is_ok_and(|end| end.offset == Some(0)))
            }
            Err(error) => error.code() == Some(ErrorCode::UnknownTopicOrPartition),
        };
        if is_unused {
            unused.insert(topic);
        }
    }
    unused
}

#[cfg(test)]
mod tests {
    use testkit::{Client, TestBroker, produce_request};
    use vltava_client::{AdminConfig, Execution, NewTopic};

    use super::*;

    async fn written_in(broker: &TestBroker, keys: &[(&str, &str)]) -> Vec<String> {
        let naming = [("topic.prefix", "p"), ("topic.delimiter", ".")];
        let properties = naming.iter().chain(keys).map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let config = Config::parse(&crate::incremental::keys(), &properties.collect()).expect("a valid config");
        let tables = ["s.absent", "s.empty", "s.used"].map(str::to_owned);
        written_tables(&admin_of(broker), &config, tables.into()).await
    }

    fn admin_of(broker: &TestBroker) -> Admin {
        Admin::new(AdminConfig::new(broker.address().to_string().as_str())).expect("a valid config")
    }

    #[tokio::test(start_paused = true)]
    async fn table_counts_as_written_unless_its_topic_is_known_to_be_unused() {
        testkit::simulate();
        let broker = TestBroker::in_memory().await;
        let topics = ["p.s.empty", "p.s.used"].map(|name| NewTopic::new(name, 2, 1));
        assert!(admin_of(&broker).create_topics(topics, Execution::Apply).await.values().all(Result::is_ok));
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        Client::connect(broker.address()).await.ask(9, &produce_request("p.s.used", 1, &["row"])).await;
        assert_eq!(written_in(&broker, &[]).await, ["s.used"]);

        let unknown_route = [("transforms", "t"), ("transforms.t.type", "TimestampRouter")];
        assert_eq!(written_in(&broker, &unknown_route).await.len(), 3);
        let without_permission = TestBroker::secured_with(&[]).await;
        assert_eq!(written_in(&without_permission, &[]).await.len(), 3);
    }
}
