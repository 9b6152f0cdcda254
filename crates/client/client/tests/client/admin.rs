//! Tests of the admin client's calls.

use std::collections::BTreeMap;

use testkit::wait_until;
use vltava_client::{
    CommittedOffset, ConfigChange, ConfigResource, ConfigResourceKind, ConfigSource, DescribeConfigs, ElectionType,
    ErrorCode, Execution, FeatureUpdate, GroupFilter, IsolationLevel, NewPartitions, NewTopic, OffsetSpec,
    TopicPartition, TransactionFilter, UpgradeType,
};

use crate::fixture::{Fixture, unique};

#[tokio::test(start_paused = true)]
async fn topics_are_created_described_expanded_and_deleted() {
    let fixture = Fixture::start().await;
    let admin = fixture.admin();
    let one = unique("one");
    let two = unique("two");
    let new = || [NewTopic::new(&one, 2, 1).config("retention.ms", "86400000"), NewTopic::with_defaults(&two)];
    let validated = admin.create_topics(new(), Execution::ValidateOnly).await;
    assert!(validated.values().all(Result::is_ok), "{validated:?}");

    let created = admin.create_topics(new(), Execution::Apply).await;
    let created = created[&one].as_ref().expect("created");
    assert_eq!((created.partitions, created.replication_factor), (Some(2), Some(1)));
    assert_eq!(
        created.configs.as_ref().expect("the caller may describe the configuration")["retention.ms"].as_deref(),
        Some("86400000")
    );

    let again = admin.create_topics(new(), Execution::Apply).await;
    assert_eq!(again[&two].as_ref().expect_err("exists").code(), Some(ErrorCode::TopicAlreadyExists));

    let list = async || admin.list_topics().await.expect("listed");
    wait_until("both are listed", &list, |listed| {
        [&one, &two].into_iter().all(|name| listed.iter().any(|topic| topic.name == *name))
    })
    .await;
    let described = admin.describe_topics([&one, &unique("missing")]).await;
    let topic = described[&one].as_ref().expect("described");
    assert_eq!((topic.id, topic.partitions.len()), (created.id, 2));

    let missing = described.values().find_map(|outcome| outcome.as_ref().err()).expect("one is missing");
    assert_eq!(missing.code(), Some(ErrorCode::UnknownTopicOrPartition));

    let by_id = admin.describe_topics_by_id([created.id]).await;
    assert_eq!(by_id[&created.id].as_ref().expect("described").name, one);

    let grow = |total| BTreeMap::from([(one.clone(), NewPartitions { total, assignments: None })]);
    admin.create_partitions(grow(5), Execution::Apply).await[&one].as_ref().expect("expanded");
    let shrunk = admin.create_partitions(grow(1), Execution::Apply).await;
    assert_eq!(
        shrunk[&one].as_ref().expect_err("the partition count cannot decrease").code(),
        Some(ErrorCode::InvalidPartitions)
    );

    admin.delete_topics([&two]).await[&two].as_ref().expect("deleted");
    admin.delete_topics_by_id([created.id]).await[&created.id].as_ref().expect("deleted");
    wait_until("deleted topics are gone", &list, |listed| !listed.iter().any(|it| it.name == one || it.name == two))
        .await;
    let again = admin.delete_topics([&two]).await;
    assert_eq!(again[&two].as_ref().expect_err("gone").code(), Some(ErrorCode::UnknownTopicOrPartition));
}

#[tokio::test(start_paused = true)]
async fn describe_topics_returns_all_partitions_of_a_large_topic() {
    let fixture = Fixture::start().await;
    let wide = fixture.topic(120).await;
    let narrow = fixture.topic(1).await;
    let described = fixture.admin().describe_topics([&wide, &narrow]).await;
    let numbers: Vec<i32> =
        described[&wide].as_ref().expect("described").partitions.iter().map(|it| it.partition).collect();
    assert_eq!(numbers, (0..120).collect::<Vec<_>>());
    assert_eq!(described[&narrow].as_ref().expect("described").partitions.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn list_offsets_and_delete_records_handle_empty_partitions() {
    let fixture = Fixture::start().await;
    let admin = fixture.admin();
    let topic = fixture.topic(2).await;
    let partition = |number| TopicPartition::new(topic.as_str(), number);
    for (spec, offset) in [
        (OffsetSpec::Earliest, Some(0)),
        (OffsetSpec::Latest, Some(0)),
        (OffsetSpec::EarliestLocal, Some(0)),
        (OffsetSpec::Timestamp(0), None),
        (OffsetSpec::MaxTimestamp, None),
        (OffsetSpec::LatestTiered, None),
    ] {
        let requested = [(partition(0), spec), (partition(1), spec)];
        let listed = admin.list_offsets(requested, IsolationLevel::ReadCommitted).await;
        for outcome in listed.values() {
            assert_eq!(outcome.as_ref().expect("listed").offset, offset, "{spec:?}");
        }
        assert_eq!(listed.len(), 2);
    }
    let missing = TopicPartition::new(unique("missing"), 0);
    let listed = admin.list_offsets([(missing.clone(), OffsetSpec::Latest)], IsolationLevel::default()).await;
    let rejection = listed[&missing].as_ref().expect_err("no such topic");
    assert_eq!(rejection.code(), Some(ErrorCode::UnknownTopicOrPartition), "{rejection}");

    let deleted = admin.delete_records([(partition(0), -1), (partition(1), 7)]).await;
    assert_eq!(deleted[&partition(0)], Ok(0));

    let beyond = deleted[&partition(1)].as_ref().expect_err("beyond the end");
    assert_eq!(beyond.code(), Some(ErrorCode::OffsetOutOfRange));
}

#[tokio::test(start_paused = true)]
async fn configurations_are_described_and_changed() {
    let fixture = Fixture::start().await;
    let admin = fixture.admin();
    let topic = ConfigResource::topic(fixture.topic(1).await);
    let value = async |key: &str| {
        let options = DescribeConfigs { synonyms: true, documentation: true };
        let described = admin.describe_configs([topic.clone()], options).await;
        let entries = described[&topic].as_ref().expect("described").clone();
        entries.into_iter().find(|entry| entry.name == key).expect("a topic configuration key")
    };
    let before = value("cleanup.policy").await;
    assert_eq!((before.value.as_deref(), before.source), (Some("delete"), ConfigSource::Default));
    assert!(before.documentation.is_some_and(|text| !text.is_empty()));

    let change = |changes| [(topic.clone(), changes)];
    let set = || vec![ConfigChange::append("cleanup.policy", "compact"), ConfigChange::set("retention.ms", "5000")];
    admin.alter_configs(change(set()), Execution::ValidateOnly).await[&topic].as_ref().expect("valid");
    assert_eq!(value("cleanup.policy").await.value.as_deref(), Some("delete"));
    admin.alter_configs(change(set()), Execution::Apply).await[&topic].as_ref().expect("set");
    let both = async || (value("cleanup.policy").await, value("retention.ms").await);
    wait_until("the change is visible", both, |(policy, retention)| {
        policy.value.as_deref() == Some("delete,compact") && retention.source == ConfigSource::DynamicTopic
    })
    .await;
    let revert = vec![ConfigChange::subtract("cleanup.policy", "compact"), ConfigChange::delete("retention.ms")];
    admin.alter_configs(change(revert), Execution::Apply).await[&topic].as_ref().expect("reverted");
    let wrong = vec![ConfigChange::set("retention.ms", "soon")];
    let rejection = admin.alter_configs(change(wrong), Execution::Apply).await;
    assert_eq!(rejection[&topic].as_ref().expect_err("not a number").code(), Some(ErrorCode::InvalidConfig));

    let node = admin.nodes().await.expect("nodes")[0].id;
    let broker = ConfigResource::broker(node);
    let described = admin.describe_configs([broker.clone()], DescribeConfigs::default()).await;
    assert!(described[&broker].as_ref().expect("described").iter().any(|entry| entry.name == "log.dirs"));

    let listed = admin.list_config_resources([ConfigResourceKind::Topic]).await.expect("listed");
    assert!(listed.contains(&topic), "{listed:?}");
}

#[tokio::test(start_paused = true)]
async fn offsets_of_a_group_without_members_are_set_listed_and_deleted() {
    let fixture = Fixture::start().await;
    let admin = fixture.admin();
    let topic = fixture.topic(3).await;
    let group = unique("group");
    let partition = |number| TopicPartition::new(topic.as_str(), number);
    let offset = |offset, text: &str| CommittedOffset { metadata: text.to_owned(), ..CommittedOffset::new(offset) };
    let offsets = [(partition(0), offset(5, "five")), (partition(1), offset(0, ""))];
    let set = admin.alter_group_offsets(&group, offsets).await.expect("set");
    assert!(set.values().all(Result::is_ok), "{set:?}");

    let listed = admin.list_group_offsets(&group, None).await.expect("listed");
    assert_eq!(listed.len(), 2);
    assert_eq!(listed[&partition(0)], Ok(Some(offset(5, "five"))));

    let requested = [partition(1), partition(2)];
    let listed = admin.list_group_offsets(&group, Some(&requested)).await.expect("listed");
    assert_eq!((&listed[&partition(1)], &listed[&partition(2)]), (&Ok(Some(offset(0, ""))), &Ok(None)));

    let groups = admin.list_groups(&GroupFilter::default()).await.expect("listed");
    assert!(groups.failed.is_empty());

    let listing = groups.found.iter().find(|it| it.group_id == group).expect("listed");
    assert_eq!(listing.state, "Empty");

    let stable = GroupFilter { states: vec!["Stable".to_owned()], ..GroupFilter::default() };
    let groups = admin.list_groups(&stable).await.expect("listed");
    assert!(!groups.found.iter().any(|it| it.group_id == group));

    let described = admin.describe_groups([group.clone(), unique("missing")]).await;
    let description = described[&group].as_ref().expect("described");
    assert_eq!((description.state.as_str(), description.members.len()), ("Empty", 0));
    assert!(description.coordinator.is_some());

    let missing = described.values().find_map(|outcome| outcome.as_ref().err()).expect("one is missing");
    assert_eq!(missing.code(), Some(ErrorCode::GroupIdNotFound));

    let deleted = admin.delete_group_offsets(&group, [partition(0)]).await.expect("deleted");
    assert_eq!(deleted[&partition(0)], Ok(()));
    assert_eq!(admin.list_group_offsets(&group, None).await.expect("listed").len(), 1);
    admin.delete_groups([&group]).await[&group].as_ref().expect("deleted");
    let again = admin.delete_groups([&group]).await;
    assert_eq!(again[&group].as_ref().expect_err("gone").code(), Some(ErrorCode::GroupIdNotFound));
}

#[tokio::test(start_paused = true)]
async fn cluster_quorum_and_features_are_described() {
    let fixture = Fixture::start().await;
    let admin = fixture.admin();
    let cluster = admin.describe_cluster(false).await.expect("described");
    assert_eq!(cluster.nodes.len(), 1);
    assert!(cluster.controller.is_some() && !cluster.cluster_id.is_empty() && !cluster.nodes[0].is_fenced);

    let with_fenced = admin.describe_cluster(true).await.expect("described");
    assert_eq!(with_fenced.nodes, cluster.nodes);

    let node = cluster.nodes[0].node.id;

    let versions = admin.api_versions().await.expect("nodes are known");
    let versions = versions[&node].as_ref().expect("described");
    assert!(versions.usable(3).is_some() && versions.usable(9_999).is_none());

    let quorum = admin.describe_quorum().await.expect("described");
    assert_eq!((quorum.leader, quorum.voters.len()), (node, 1));
    assert!(quorum.high_watermark > 0);

    let features = admin.describe_features(None).await.expect("described");
    let level = features.finalized["metadata.version"];
    assert!(features.supported["metadata.version"].contains(&level));

    let update = FeatureUpdate { level: level + 1_000, upgrade_type: UpgradeType::Upgrade };
    let updates = BTreeMap::from([("metadata.version".to_owned(), update)]);
    let rejection = admin.update_features(updates, Execution::ValidateOnly).await;
    assert!(rejection["metadata.version"].as_ref().expect_err("no such level").code().is_some());

    let rejection = admin.unregister_broker(node + 1_000).await.expect_err("no such broker");
    assert_eq!(rejection.code(), Some(ErrorCode::BrokerIdNotRegistered));
}

#[tokio::test(start_paused = true)]
async fn replicas_directories_and_leaders_are_described() {
    let fixture = Fixture::start().await;
    let admin = fixture.admin();
    let topic = fixture.topic(1).await;
    let partition = TopicPartition::new(topic.as_str(), 0);
    let node = admin.nodes().await.expect("nodes")[0].id;
    let reassignments = admin.list_partition_reassignments(None).await.expect("listed");
    assert!(reassignments.is_empty());

    let cancel = [(partition.clone(), None)];
    let rejection = admin.alter_partition_reassignments(cancel).await;
    let rejection = rejection[&partition].as_ref().expect_err("no reassignment is in progress");
    assert_eq!(rejection.code(), Some(ErrorCode::NoReassignmentInProgress));

    let elected = admin.elect_leaders(ElectionType::Preferred, Some(std::slice::from_ref(&partition))).await;
    let elected = elected.expect("a response");
    let not_needed = elected[&partition].as_ref().expect_err("the preferred replica is already the leader");
    assert_eq!(not_needed.code(), Some(ErrorCode::ElectionNotNeeded));

    let directories = admin.describe_log_dirs([node]).await;
    let directories = directories[&node].as_ref().expect("described");
    assert_eq!(directories.len(), 1);
    assert!(directories.values().all(Result::is_ok));

    let producers = admin.describe_producers([partition.clone()]).await;
    assert_eq!(producers[&partition], Ok(Vec::new()));

    let missing = admin.describe_log_dirs([node + 1_000]).await;
    assert!(missing[&(node + 1_000)].as_ref().expect_err("no such node").to_string().contains("not in the cluster"));
}

#[tokio::test(start_paused = true)]
async fn unsupported_or_unknown_transactions_return_errors() {
    let fixture = Fixture::start().await;
    let admin = fixture.admin();
    // A broker without transaction support rejects both requests. Any other broker has no transactions yet.
    let listed = admin.list_transactions(&TransactionFilter::default()).await.expect("nodes are known");
    for error in listed.failed.values() {
        assert_eq!(error.code(), Some(ErrorCode::UnsupportedVersion));
    }
    let id = unique("transaction");
    let described = admin.describe_transactions([&id]).await;
    let rejection = described[&id].as_ref().expect_err("no such transaction");
    assert!(rejection.code().is_some(), "{rejection}");
}

#[tokio::test(start_paused = true)]
async fn voter_changes_are_retried_after_an_election() {
    testkit::simulate();
    let broker = crate::scripted::ScriptedBroker::start(&[]).await;
    let admin = vltava_client::Admin::new(vltava_client::AdminConfig::new(broker.address.as_str())).unwrap();
    let directory = types::Uuid::from_random([1; 16]);

    broker.fail_voter_changes(&[ErrorCode::NotLeaderOrFollower, ErrorCode::NotController]);
    admin.add_raft_voter(2, directory, &[]).await.unwrap();

    broker.fail_voter_changes(&[ErrorCode::NotLeaderOrFollower, ErrorCode::VoterNotFound]);
    let error = admin.remove_raft_voter(2, directory).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::VoterNotFound));
}
