//! Sends generated changes through all brokers and a service, while nodes are killed and controllers lose their quorum.
//!
//! The rule: replaying the history gives the cluster's state. An unconfirmed entry may or may not apply, concurrent
//! requests apply in either order, and only the gap of the node that received a request excuses its missing entry.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use activity::history::{Change, kind, outcome};
use activity::reporter::Reporter;
use runtime::Random;
use testkit::{Client, TestCluster, now_ms, wait_until};
use types::{NodeId, TimestampMs};
use vltava_client::{
    AclFilter, Admin, ClientConfig, ConfigResource, ConfigSource, DescribeConfigs, QuotaEntityKind, QuotaFilter,
};
use wire::*;

use crate::cluster::changes::history;
use crate::cluster::support::*;

const NODES: [NodeId; 3] = [1, 2, 3];
const KEYS: [&str; 2] = ["retention.ms", "segment.ms"];
const QUOTA: &str = "producer_byte_rate";
const PARTITIONS: &str = "partitions";
const OFFSET: &str = "partition 0";
const SCRAM: &str = "SCRAM-SHA-512";
/// The topic of the groups' offsets.
const FIXED: &str = "t";

/// The keys of one resource. `None` if it does not exist.
type Values = Option<BTreeMap<String, String>>;
/// By kind and name.
type Resources = BTreeMap<(String, String), BTreeMap<String, String>>;

#[derive(Clone, Copy, Debug)]
enum Action {
    Create,
    Delete,
    Grow,
    Set,
    Unset,
    Replace,
    Allow,
    Revoke,
    SetQuota,
    RemoveQuota,
    SetPassword,
    DeleteUser,
    Commit,
    DeleteOffset,
}

/// The names and values are few, so that many requests change nothing, or change a value back.
#[derive(Clone, Debug)]
struct Sent {
    broker: NodeId,
    action: Action,
    name: String,
    key: &'static str,
    number: i32,
    at_ms: TimestampMs,
    /// See [`Sent::send`].
    response: Option<bool>,
}

impl Sent {
    fn generate(random: &Random, model: &Resources) -> Sent {
        use Action::*;
        let name = format!("r{}", random.next_u64() % 2);
        let actions: &[Action] = match model.contains_key(&(kind::TOPIC.to_owned(), name.clone())) {
            true => &[Create, Delete, Delete, Grow, Set, Set, Unset, Replace, Allow, Revoke, SetQuota, RemoveQuota],
            false => &[Create, Create, Create, Delete, Set, Allow, Revoke, SetQuota],
        };
        let actions = [actions, &[SetPassword, DeleteUser, Commit, Commit, DeleteOffset]].concat();
        let (broker, action) = (pick(random, &NODES), pick(random, &actions));
        let (key, number) = (pick(random, &KEYS), pick(random, &[2, 3]));
        Sent { broker, action, name, key, number, at_ms: now_ms(), response: None }
    }

    fn resource(&self) -> (String, String) {
        match self.action {
            Action::Allow | Action::Revoke => (kind::ACL.to_owned(), format!("User:{}", self.name)),
            Action::SetQuota | Action::RemoveQuota => (kind::QUOTA.to_owned(), format!("User:{}", self.name)),
            Action::SetPassword | Action::DeleteUser => (kind::USER.to_owned(), format!("User:{}", self.name)),
            Action::Commit | Action::DeleteOffset => (kind::GROUP.to_owned(), self.name.clone()),
            _ => (kind::TOPIC.to_owned(), self.name.clone()),
        }
    }

    /// Whether the broker reports that it has made the change. `None` without a response.
    async fn send(self, address: SocketAddr) -> Option<bool> {
        let mut client = Client::try_connect(address).await?;
        let name = types::Str::from(self.name.as_str());
        let principal = types::Str::from(format!("User:{name}"));
        let value = Some(types::Str::from((self.number * 1_000_000).to_string()));
        let timeout_ms = 30_000;

        let code = match self.action {
            Action::Create => {
                let topic =
                    create_topics_request::Topic { name, num_partitions: -1, replication_factor: 1, ..default() };
                let request = CreateTopicsRequest { topics: vec![topic], timeout_ms, ..default() };
                client.try_ask(7, &request).await.ok()?.topics[0].error_code
            }
            Action::Delete => {
                let request = DeleteTopicsRequest { topic_names: vec![name], timeout_ms, ..default() };
                client.try_ask(5, &request).await.ok()?.responses[0].error_code
            }
            Action::Grow => {
                let topic =
                    create_partitions_request::Topic { name, count: self.number, assignments: None, ..default() };
                let request = CreatePartitionsRequest { topics: vec![topic], timeout_ms, ..default() };
                client.try_ask(3, &request).await.ok()?.results[0].error_code
            }
            Action::Set | Action::Unset => {
                use incremental_alter_configs_request::{Config, Resource};
                let config_operation = i8::from(matches!(self.action, Action::Unset));
                let configs = vec![Config { name: self.key.into(), config_operation, value, ..default() }];
                let resources = vec![Resource { resource_type: 2, resource_name: name, configs, ..default() }];
                let request = IncrementalAlterConfigsRequest { resources, ..default() };
                client.try_ask(1, &request).await.ok()?.responses[0].error_code
            }
            Action::Replace => {
                use alter_configs_request::{Config, Resource};
                let configs = vec![Config { name: self.key.into(), value, ..default() }];
                let resources = vec![Resource { resource_type: 2, resource_name: name, configs, ..default() }];
                client.try_ask(2, &AlterConfigsRequest { resources, ..default() }).await.ok()?.responses[0].error_code
            }
            Action::Allow => {
                let creation = create_acls_request::Creation {
                    resource_type: 2,
                    resource_name: "t".into(),
                    principal,
                    host: "*".into(),
                    operation: 3,
                    permission_type: 3,
                    ..default()
                };
                let request = CreateAclsRequest { creations: vec![creation], ..default() };
                client.try_ask(3, &request).await.ok()?.results[0].error_code
            }
            Action::Revoke => {
                let filter = delete_acls_request::Filter {
                    resource_type_filter: 1,
                    resource_name_filter: None,
                    pattern_type_filter: 1,
                    principal_filter: Some(principal),
                    host_filter: None,
                    operation: 1,
                    permission_type: 1,
                    ..default()
                };
                let request = DeleteAclsRequest { filters: vec![filter], ..default() };
                return Some(!client.try_ask(3, &request).await.ok()?.filter_results[0].matching_acls.is_empty());
            }
            Action::SetQuota | Action::RemoveQuota => {
                use alter_client_quotas_request::{Entity, Entry, Op};
                let entity = vec![Entity { entity_type: "user".into(), entity_name: Some(name), ..default() }];
                let remove = matches!(self.action, Action::RemoveQuota);
                let ops = vec![Op { key: QUOTA.into(), value: self.number.into(), remove, ..default() }];
                let request =
                    AlterClientQuotasRequest { entries: vec![Entry { entity, ops, ..default() }], ..default() };
                client.try_ask(1, &request).await.ok()?.entries[0].error_code
            }
            Action::SetPassword | Action::DeleteUser => {
                use alter_user_scram_credentials_request::{Deletion, Upsertion};
                let mut request = AlterUserScramCredentialsRequest::default();
                if matches!(self.action, Action::DeleteUser) {
                    request.deletions.push(Deletion { name, mechanism: 2, ..default() });
                } else {
                    let (iterations, salted_password) = (4_096 + self.number, vec![7; 64].into());
                    let salt = "salt".into();
                    request.upsertions.push(Upsertion {
                        name,
                        mechanism: 2,
                        iterations,
                        salt,
                        salted_password,
                        ..default()
                    });
                }
                client.try_ask(0, &request).await.ok()?.results[0].error_code
            }
            // Two of the three brokers are not the coordinator, which leaves unconfirmed entries.
            Action::Commit => {
                use offset_commit_request::{Partition, Topic};
                let partitions = vec![Partition { committed_offset: self.number.into(), ..default() }];
                let topics = vec![Topic { name: FIXED.into(), partitions, ..default() }];
                let request = OffsetCommitRequest { group_id: name, topics, ..default() };
                client.try_ask(8, &request).await.ok()?.topics[0].partitions[0].error_code
            }
            Action::DeleteOffset => {
                use offset_delete_request::{Partition, Topic};
                let topics = vec![Topic { name: FIXED.into(), partitions: vec![Partition::default()] }];
                client.try_ask(0, &OffsetDeleteRequest { group_id: name, topics }).await.ok()?.error_code
            }
        };
        Some(code == 0)
    }
}

fn default<T: Default>() -> T {
    T::default()
}

fn pick<T: Copy>(random: &Random, choices: &[T]) -> T {
    choices[random.next_u64() as usize % choices.len()]
}

/// The values after an entry. `None` if the entry cannot apply to them.
fn apply(entry: &Change, values: &Values) -> Option<Values> {
    match (entry.kind.as_str(), entry.action.as_str(), values) {
        (kind::ACL, action, _) => Some((action == "create").then(BTreeMap::new)),
        (kind::TOPIC, "create", None) => {
            // An unconfirmed creation cannot know what the controller has chosen.
            let is_default = entry.outcome == outcome::UNCONFIRMED;
            let partitions = if is_default { "1" } else { &entry.after[PARTITIONS] };
            Some(Some([(PARTITIONS.to_owned(), partitions.to_owned())].into()))
        }
        (kind::TOPIC, "create", Some(_)) | (kind::TOPIC, _, None) => None,
        (kind::TOPIC, "delete", Some(_)) => Some(None),
        _ => {
            let mut values = values.clone().unwrap_or_default();
            values.retain(|key, _| key == PARTITIONS || !(entry.replaces_all || entry.before.contains_key(key)));
            values.extend(entry.after.clone());
            Some(Some(values).filter(|it| !it.is_empty()))
        }
    }
}

/// What a resource can be after these entries, which are in the order of their times.
fn replay(before: Values, entries: &[&Change]) -> BTreeSet<Values> {
    let mut possible = BTreeSet::from([before]);
    for entry in entries {
        let applied: BTreeSet<Values> = possible.iter().filter_map(|values| apply(entry, values)).collect();
        match entry.outcome.as_str() {
            outcome::DONE => possible = applied,
            outcome::UNCONFIRMED => possible.extend(applied),
            _ => {}
        }
    }
    possible
}

async fn actual_state(admin: &Admin) -> Option<Resources> {
    let mut state = Resources::new();
    for topic in admin.describe_all_topics().await.ok()?.into_iter().filter(|it| !it.is_internal) {
        let resource = ConfigResource::topic(topic.name.as_str());
        let configs =
            admin.describe_configs([resource], DescribeConfigs::default()).await.into_values().next()?.ok()?;
        let own = configs.into_iter().filter(|it| it.source == ConfigSource::DynamicTopic);

        let mut values: BTreeMap<String, String> = own.filter_map(|it| Some((it.name, it.value?))).collect();
        values.insert(PARTITIONS.to_owned(), topic.partitions.len().to_string());
        state.insert((kind::TOPIC.to_owned(), topic.name), values);
    }
    for acl in admin.describe_acls(&AclFilter::default()).await.ok()? {
        state.insert((kind::ACL.to_owned(), acl.principal.to_string()), BTreeMap::new());
    }
    for (entity, quotas) in admin.describe_client_quotas(&QuotaFilter::default()).await.ok()? {
        let name = format!("User:{}", entity.0[&QuotaEntityKind::User].as_deref()?);
        state.insert((kind::QUOTA.to_owned(), name), [(QUOTA.to_owned(), quotas[QUOTA].to_string())].into());
    }
    for name in ["r0", "r1"] {
        let offsets = admin.list_group_offsets(name, None).await.ok()?;
        for committed in offsets.into_values().flatten().flatten() {
            let values = [(OFFSET.to_owned(), committed.offset.to_string())].into();
            state.insert((kind::GROUP.to_owned(), name.to_owned()), values);
        }
    }
    for (name, credentials) in admin.describe_scram_credentials([""; 0]).await.ok()? {
        let values = [(SCRAM.to_owned(), format!("{} iterations", credentials.ok()?.into_values().next()?))].into();
        state.insert((kind::USER.to_owned(), format!("User:{name}")), values);
    }
    Some(state)
}

/// The requests of one round, and what happened meanwhile.
#[derive(Debug)]
struct Round {
    start_ms: TimestampMs,
    sent: Vec<Sent>,
    killed: Vec<NodeId>,
    /// The requests before this time were concurrent.
    concurrent_until_ms: TimestampMs,
}

impl Round {
    /// Checks that the round's entries lead from one state to the other.
    fn explain(&self, before: &Resources, after: &Resources, history: &[Change]) -> Result<(), String> {
        let mut entries: Vec<&Change> = history.iter().filter(|it| it.at_ms >= self.start_ms).collect();
        entries.sort_by_key(|it| it.at_ms);
        let has_gap = |node: NodeId| entries.iter().any(|it| it.is_gap() && it.node == node);
        if let Some(node) = self.killed.iter().find(|node| !has_gap(**node)) {
            return Err(format!("the crash of node {node} has left no gap"));
        }

        for resource in BTreeSet::from_iter(self.sent.iter().map(Sent::resource)) {
            let own: Vec<&Change> =
                entries.iter().copied().filter(|it| (&it.kind, &it.name) == (&resource.0, &resource.1)).collect();
            let has_entry = |sent: &Sent| {
                let next_ms = self.sent.iter().map(|it| it.at_ms).find(|at_ms| *at_ms > sent.at_ms);
                let times = sent.at_ms..next_ms.unwrap_or(TimestampMs::MAX);
                own.iter().any(|it| it.node == sent.broker && times.contains(&it.at_ms))
            };
            let missing: Vec<&Sent> =
                self.sent.iter().filter(|it| it.resource() == resource && !has_entry(it)).collect();

            if let Some(lost) = missing.iter().find(|it| it.response == Some(true) && !self.killed.contains(&it.broker))
            {
                return Err(format!("{lost:?} has no entry: {own:#?}"));
            }
            let mut possible = replay(before.get(&resource).cloned(), &own);
            let mut swapped = own.clone();
            swapped[..own.partition_point(|it| it.at_ms < self.concurrent_until_ms)].reverse();
            possible.extend(replay(before.get(&resource).cloned(), &swapped));

            let lies_in_gap = missing.iter().any(|it| it.response != Some(false) && self.killed.contains(&it.broker));
            if !lies_in_gap && !possible.contains(&after.get(&resource).cloned()) {
                return Err(format!(
                    "{resource:?} is {:?}, and not one of {possible:?}: {own:#?}",
                    after.get(&resource)
                ));
            }
        }
        Ok(())
    }
}

/// Sends two requests at once through different brokers, a few more one at a time, and the last one during a fault. All
/// nodes run again afterwards.
async fn run_round(cluster: &mut TestCluster, random: &Random, model: &Resources) -> Round {
    tokio::time::sleep(Duration::from_millis(5)).await;
    let start_ms = now_ms();
    let mut first = Sent::generate(random, model);
    let mut others = std::iter::repeat_with(|| Sent::generate(random, model));
    let mut second = others.find(|it| it.resource() == first.resource() && it.broker != first.broker).expect("no end");
    let send = |sent: &Sent| sent.clone().send(cluster.address(sent.broker));
    (first.response, second.response) = tokio::join!(biased; send(&first), send(&second));

    tokio::time::sleep(Duration::from_millis(5)).await;
    let mut round = Round { start_ms, sent: vec![first, second], killed: Vec::new(), concurrent_until_ms: now_ms() };
    for _ in 0..random.next_u64() % 3 {
        let sent = Sent::generate(random, model);
        let response = sent.clone().send(cluster.address(sent.broker)).await;
        round.sent.push(Sent { response, ..sent });
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    let controller = active_controller(cluster).await;
    let mut sent = Sent::generate(random, model);
    let followers: Vec<NodeId> = cluster.controllers().into_iter().filter(|it| *it != controller).collect();
    let fault = random.next_u64() % 5;
    if fault == 0 {
        // The controller appends the change, resigns, and commits it after the next election.
        for follower in &followers {
            cluster.kill(*follower).await;
        }
    }

    sent.at_ms = now_ms();
    let response = tokio::spawn(sent.clone().send(cluster.address(sent.broker)));
    // Virtual time stands still during a request, so the number of polls decides how far it gets.
    for _ in 0..random.next_u64() % 60 {
        tokio::task::yield_now().await;
    }
    match fault {
        0 => {
            tokio::time::sleep(Duration::from_secs(5)).await;
            cluster.start(&followers).await;
        }
        1 | 2 => {
            cluster.kill(controller).await;
            cluster.start(&[controller]).await;
        }
        3 => {
            let broker = pick(random, &[sent.broker, sent.broker, 1]);
            cluster.kill(broker).await;
            cluster.start(&[broker]).await;
            round.killed.push(broker);
        }
        _ => cluster.restart(pick(random, &NODES)).await,
    }

    sent.response = response.await.expect("no panic");
    round.sent.push(sent);
    round
}

#[tokio::test(start_paused = true)]
async fn replaying_the_history_gives_the_state_of_the_cluster() {
    testkit::simulate();
    let mut outcomes: BTreeMap<String, usize> = BTreeMap::new();
    for seed in 1..=if types::test_size::is_short() { 2 } else { 20 } {
        let random = Random::seeded(seed);
        let mut cluster = separate(3, 3)
            .set("vltava.history.enable", "true")
            .set("offsets.topic.replication.factor", "3")
            .set("offsets.topic.num.partitions", "1")
            .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .set("super.users", "User:ANONYMOUS")
            .start()
            .await;
        let admin = admin(&cluster);
        create(&cluster, FIXED, &NODES, &[]).await;
        let mut model = actual_state(&admin).await.expect("all nodes run");

        for number in 0..25 {
            let round = run_round(&mut cluster, &random, &model).await;
            active_controller(&cluster).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            cluster.await_metadata().await;

            let actual = wait_until("the state is known", async || actual_state(&admin).await, Option::is_some).await;
            let actual = actual.unwrap_or_default();
            let explain = async || round.explain(&model, &actual, &history(&admin).await);
            wait_until(&format!("seed {seed}, round {number}: {round:?}"), explain, Result::is_ok).await.ok();
            model = actual;
        }
        for entry in history(&admin).await.into_iter().filter(|it| NODES.contains(&it.node)) {
            *outcomes.entry(if entry.is_gap() { entry.kind } else { entry.outcome }).or_default() += 1;
        }
    }

    // A history of gaps and doubts alone would also pass.
    let [done, unconfirmed, gaps] =
        [outcome::DONE, outcome::UNCONFIRMED, kind::GAP].map(|it| outcomes.get(it).copied());
    assert!(unconfirmed.is_some() && done > unconfirmed && done > gaps, "{outcomes:?}");
}

#[tokio::test(start_paused = true)]
async fn replaying_the_reports_of_a_service_gives_its_state_up_to_a_gap() {
    testkit::simulate();
    let random = Random::seeded(96);
    let builder = brokers(3).set("vltava.history.enable", "true").set("offsets.topic.replication.factor", "3");
    let mut cluster = builder.start().await;
    let admin = admin(&cluster);
    let mut losses = 0;

    for run in 0..6 {
        let start_ms = now_ms();
        let reporter = Reporter::start("Connect", ClientConfig::new(&cluster.bootstrap_servers()));
        tokio::time::sleep(Duration::from_secs(1)).await;
        let names: Vec<String> = (0..5).map(|number| format!("c{run}-{number}")).collect();
        for name in &names {
            if random.next_u64().is_multiple_of(4) {
                cluster.restart(pick(&random, &NODES)).await;
            }
            reporter.begin(Change::new("create", kind::CONNECTOR, name)).done();
        }

        let crashes = run % 2 == 0;
        if !crashes {
            tokio::time::sleep(Duration::from_secs(10)).await;
            reporter.flush().await;
        }
        drop(reporter);
        tokio::time::sleep(Duration::from_secs(120)).await;

        let entries = Vec::from_iter(history(&admin).await.into_iter().filter(|it| it.at_ms >= start_ms));
        let missing = names.iter().filter(|name| entries.iter().all(|it| it.name != **name)).count();
        assert_eq!(entries.iter().filter(|it| it.is_gap()).count(), usize::from(crashes), "run {run}: {entries:#?}");
        assert!(crashes || missing == 0, "run {run}: {entries:#?}");
        losses += missing;
    }
    assert!(losses > 0, "a crash loses the reports that wait");
}
