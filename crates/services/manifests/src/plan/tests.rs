//! Tests of the rules that need a special state. `interop/manifests` tests generated states on real clusters.

use serde_json::{Value, json};
use vltava_client::{ConfigValueKind, ScramMechanism};

use super::*;
use crate::snapshot::{ConnectorStatus, Setting, TopicState, UserState};

fn document(kind: Kind, spec: Value) -> Document {
    let mut resource = json!({ "apiVersion": "kafka.strimzi.io/v1", "kind": kind.resource_kind(), "spec": spec });
    resource["metadata"]["name"] = "a".into();
    Document::from_json(&resource).expect("a valid document")
}

/// A snapshot with the topic `a`, which has these overrides and belongs to `shop`.
fn with_topic(overrides: &str) -> Snapshot {
    let setting = |(key, value): (&str, &str)| Setting {
        key: key.to_owned(),
        value: value.to_owned(),
        kind: ConfigValueKind::String,
        is_override: true,
    };
    let settings = overrides.split(' ').filter_map(|it| it.split_once('=')).map(setting).collect();
    let id: Uuid = "MkU3OEVBNTcwNTJENDM2Qg".parse().expect("a valid id");
    let mut snapshot = Snapshot::default();
    snapshot
        .topics
        .insert("a".to_owned(), TopicState { id, partitions: 2, replicas: (1, 1), settings, ..TopicState::default() });
    let claim = Claim { owner: "shop".to_owned(), identity: id.to_string(), ..Claim::default() };
    snapshot.claims.insert(ObjectId::new(Kind::Topic, "a"), claim);
    snapshot
}

fn as_shop(documents: Vec<Document>) -> Request {
    Request {
        documents,
        owner: Some("shop".to_owned()),
        removal: Removal::Unnamed,
        delete_topics: true,
        ..Request::default()
    }
}

fn only_step(request: &Request, snapshot: &Snapshot) -> Step {
    let mut steps = plan(request, snapshot).steps;
    assert_eq!(steps.len(), 1);
    steps.pop_first().expect("one step").1
}

fn lines(step: &Step) -> Vec<String> {
    step.lines().iter().map(Line::to_string).collect()
}

#[test]
fn keys_that_the_cluster_sets_stay() {
    let backup = "diskless.enable=true remote.storage.enable=true vltava.diskless.direct=always local.retention.ms=-2";
    let snapshot = with_topic(&format!("{backup} leader.replication.throttled.replicas=0:1 segment.ms=5"));
    let step = only_step(&as_shop(vec![document(Kind::Topic, json!({}))]), &snapshot);
    assert_eq!(lines(&step), ["- segment.ms: 5"]);

    let step = only_step(&as_shop(vec![document(Kind::Topic, json!({}))]), &with_topic("remote.storage.enable=true"));
    assert_eq!(lines(&step), ["- remote.storage.enable: true   ! deletes the records in the object store"]);
}

#[test]
fn only_changes_that_delete_records_or_lower_a_limit_are_marked() {
    for (old, config, is_marked) in [
        ("retention.ms=10", json!({ "retention.ms": 9 }), true),
        ("retention.ms=-1", json!({ "retention.ms": 9 }), true),
        ("retention.ms=10", json!({ "retention.ms": -1 }), false),
        ("retention.bytes=10", json!({ "retention.bytes": 11 }), false),
        ("retention.ms=10", json!({}), true),
        ("vltava.table.retention.ms=-1", json!({}), true),
        ("delete.retention.ms=10", json!({}), true),
        ("delete.retention.ms=10", json!({ "delete.retention.ms": 9 }), true),
        ("delete.retention.ms=10", json!({ "delete.retention.ms": 11 }), false),
        ("min.compaction.lag.ms=10", json!({}), true),
        ("min.compaction.lag.ms=10", json!({ "min.compaction.lag.ms": 9 }), true),
        ("max.message.bytes=10", json!({}), true),
        ("max.message.bytes=10", json!({ "max.message.bytes": 11 }), false),
        ("min.insync.replicas=2", json!({ "min.insync.replicas": 1 }), true),
        ("message.timestamp.type=LogAppendTime", json!({}), true),
        ("cleanup.policy=compact", json!({ "cleanup.policy": "compact,delete" }), true),
        ("cleanup.policy=compact,delete", json!({ "cleanup.policy": "compact" }), false),
    ] {
        let step = only_step(&as_shop(vec![document(Kind::Topic, json!({ "config": config }))]), &with_topic(old));
        assert_eq!(step.lines()[0].risk.is_some(), is_marked, "{old} {config}");
    }
}

#[test]
fn fewer_partitions_and_second_documents_are_rejected() {
    let fewer = || document(Kind::Topic, json!({ "partitions": 1 }));
    let problem = |documents| only_step(&as_shop(documents), &with_topic("")).problem.unwrap().message;
    assert!(problem(vec![fewer()]).contains("cannot decrease from 2 to 1"));
    assert!(problem(vec![fewer(), fewer()]).contains("also defined"));
}

#[test]
fn protected_mirrored_and_unreadable_topics_are_not_deleted() {
    let request = as_shop(Vec::new());
    assert!(only_step(&request, &with_topic("")).change.topic.delete.is_some());

    let step = only_step(&request, &with_topic("vltava.deletion.protection.enable=true"));
    assert!(step.problem.is_some() && step.change.topic.config.is_empty());

    let mut snapshot = with_topic("segment.ms=5");
    snapshot.topics.get_mut("a").unwrap().mirror = Some("old".to_owned());
    assert!(!only_step(&request, &snapshot).differs());
    assert!(!only_step(&as_shop(vec![document(Kind::Topic, json!({}))]), &snapshot).differs());

    snapshot.topics.clear();
    snapshot.failures.insert(ObjectId::new(Kind::Topic, "a"), Problem::new("timed out"));
    let step = only_step(&request, &snapshot);
    assert!(step.problem.is_some() && step.ownership == Ownership::Keep);
}

#[test]
fn paused_document_keeps_its_object_and_its_owner() {
    let paused = Document { mode: Mode::Paused, ..document(Kind::Topic, json!({ "partitions": 9 })) };
    let step = only_step(&as_shop(vec![paused]), &with_topic(""));
    assert!(!step.differs() && step.ownership == Ownership::Keep);
}

#[test]
fn add_only_removes_nothing() {
    let mut snapshot = with_topic("segment.ms=5");
    snapshot.claims.clear();
    let state = UserState { mechanisms: vec![ScramMechanism::Sha512], ..UserState::default() };
    snapshot.users.insert("User:a".to_owned(), state);

    let topic = document(Kind::Topic, json!({ "partitions": 1, "replicas": 3, "config": { "flush.ms": 1 } }));
    let [first, second] =
        ["producerByteRate", "consumerByteRate"].map(|it| document(Kind::User, json!({ "quotas": { it: 1 } })));
    let request = Request { documents: vec![topic, first, second], add_only: true, ..Request::default() };
    let all: Vec<String> = plan(&request, &snapshot).steps.values().flat_map(lines).collect();
    assert_eq!(all, ["+ flush.ms: 1", "+ producerByteRate: 1", "+ consumerByteRate: 1"]);
}

#[test]
fn new_password_replaces_the_old_one_in_both_mechanisms() {
    let mut snapshot = Snapshot::default();
    let state = UserState { mechanisms: vec![ScramMechanism::Sha256], ..UserState::default() };
    snapshot.users.insert("User:a".to_owned(), state);
    let mut user = document(Kind::User, json!({ "authentication": { "type": "scram-sha-512" } }));
    if let Spec::User(spec) = &mut user.spec {
        spec.password = Some("new".into());
    }
    assert_eq!(only_step(&as_shop(vec![user]), &snapshot).change.user.password.unwrap().1, ScramMechanism::ALL);
}

#[test]
fn connector_is_deleted_only_through_its_own_worker() {
    let mut snapshot = Snapshot::default();
    let claim = Claim { owner: "shop".to_owned(), identity: "http://first".to_owned(), ..Claim::default() };
    snapshot.claims.insert(ObjectId::new(Kind::Connector, "a"), claim);
    snapshot
        .connectors
        .insert("a".to_owned(), ConnectorStatus { config: BTreeMap::new(), state: None, has_failed: false });
    for (url, is_deleted) in [(None, false), (Some("http://second"), false), (Some("http://first"), true)] {
        snapshot.connect_url = url.map(str::to_owned);
        let step = only_step(&as_shop(Vec::new()), &snapshot);
        assert_eq!([step.change.connector.is_deleted, step.ownership == Ownership::Release], [is_deleted; 2]);
    }
}

#[test]
fn deletion_protection_stays_unless_the_document_names_it() {
    let key = "vltava.deletion.protection.enable";
    let snapshot = with_topic(&format!("{key}=true"));
    let differs = |spec| only_step(&as_shop(vec![document(Kind::Topic, spec)]), &snapshot).differs();
    assert!(!differs(json!({})));
    assert!(differs(json!({ "config": { key: false } })));
}

#[test]
fn adoption_that_takes_something_from_a_user_must_be_forced() {
    let mut snapshot = Snapshot::default();
    let state = UserState { mechanisms: vec![ScramMechanism::Sha512], ..UserState::default() };
    snapshot.users.insert("User:a".to_owned(), state);

    let mut request = as_shop(vec![document(Kind::User, json!({ "quotas": { "producerByteRate": 5000 } }))]);
    assert!(only_step(&request, &snapshot).problem.unwrap().message.contains("would remove `password"));
    request.force_adoption = true;
    let step = only_step(&request, &snapshot);
    assert!(step.problem.is_none() && step.lines()[0].risk.is_some());

    let mut user = document(Kind::User, json!({ "authentication": { "type": "scram-sha-512" } }));
    assert_eq!(lines(&only_step(&as_shop(vec![user.clone()]), &snapshot)), ["+ owner: shop"]);
    if let Spec::User(spec) = &mut user.spec {
        spec.password = Some("new".into());
    }
    let step = only_step(&as_shop(vec![user]), &snapshot);
    assert!(step.problem.is_none() && step.replaces_password() && step.lines()[0].risk.is_some());
}

#[test]
fn doubtful_values_get_advice_that_a_document_can_follow() {
    let notes = |kind, spec| only_step(&as_shop(vec![document(kind, spec)]), &Snapshot::default()).notes.join("\n");
    let topic = notes(Kind::Topic, json!({ "replicas": 1, "config": { "retention.ms": 7, "min.insync.replicas": 2 } }));
    assert!(topic.contains("604800000 for 7 days") && !topic.contains("7d"), "{topic}");
    assert!(topic.contains("exceeds the replication factor"), "{topic}");
    assert!(notes(Kind::User, json!({ "quotas": { "producerByteRate": 10 } })).contains("10485760 for 10 MiB"));
}

fn with_password(password: &str) -> Document {
    let mut user = document(Kind::User, json!({ "authentication": { "type": "scram-sha-512" } }));
    if let Spec::User(spec) = &mut user.spec {
        spec.password = Some(password.into());
    }
    user
}

/// The rule: without a flag, no adoption makes a limit that a user has set lower than it was.
#[test]
fn adoption_never_lowers_an_override() {
    let limits = [None, Some(5), Some(10), Some(20)];
    for key in ["retention.ms", "retention.bytes", "delete.retention.ms", "max.message.bytes", "min.insync.replicas"] {
        for case in 0..limits.len().pow(2) * 8 {
            let [new, default] = [case % 4, case / 4 % 4].map(|index| limits[index]);
            let [is_adopted, is_forced, is_mirrored] = [16, 32, 64].map(|bit| case & bit != 0);
            let mut snapshot = with_topic(&format!("{key}=10"));
            snapshot.topic_defaults.extend(default.map(|it| (key.to_owned(), it.to_string())));
            snapshot.topics.get_mut("a").unwrap().mirror = is_mirrored.then(|| "old".to_owned());
            if is_adopted {
                // As after a mirror has copied the owners too.
                snapshot.claims.values_mut().for_each(|claim| claim.identity = "another id".to_owned());
            }
            let spec = json!({ "config": new.map_or(json!({}), |it| json!({ key: it })) });
            let request = Request { force_adoption: is_forced, ..as_shop(vec![document(Kind::Topic, spec)]) };

            let may_be_lower = new.or(default).is_none_or(|it| it < 10);
            let is_rejected = is_adopted && !is_forced && may_be_lower;
            let step = only_step(&request, &snapshot);
            let expected = [is_rejected && !is_mirrored, is_rejected && is_mirrored];
            assert_eq!([step.problem.is_some(), step.is_rejected_later], expected, "{key}, case {case}");

            let step = only_step(&Request { reject_risky: true, ..request }, &snapshot);
            assert_eq!(step.problem.is_some(), may_be_lower && !is_mirrored, "{key}, case {case}");
        }
    }
}

#[test]
fn super_user_is_taken_over_only_by_force_and_a_reserved_one_never() {
    let snapshot = Snapshot { super_users: vec!["User:a".to_owned()], ..Snapshot::default() };
    let problem = |request: &Request| only_step(request, &snapshot).problem.map(|it| it.message).unwrap_or_default();
    let without_password = document(Kind::User, json!({}));
    let as_nobody = |document| Request { owner: None, ..as_shop(vec![document]) };

    assert!(problem(&as_shop(vec![without_password.clone()])).contains("owners transfer --user=a --to=shop"));
    assert!(problem(&as_nobody(with_password("new"))).contains("super user"));
    assert_eq!(problem(&as_nobody(without_password)), "");
    let forced = Request { force_adoption: true, ..as_shop(vec![with_password("new")]) };
    assert_eq!(problem(&forced), "");
    assert!(problem(&Request { reserved_users: vec!["a".to_owned()], ..forced }).contains("reserved"));
}

#[test]
fn input_without_users_removes_none_unless_that_is_allowed() {
    let mut snapshot = with_topic("");
    let id = ObjectId::new(Kind::User, "User:b");
    snapshot
        .users
        .insert(id.name.clone(), UserState { mechanisms: vec![ScramMechanism::Sha512], ..UserState::default() });
    snapshot.claims.insert(id.clone(), Claim { owner: "shop".to_owned(), ..Claim::default() });
    let is_rejected = |request: Request| plan(&request, &snapshot).steps[&id].problem.is_some();

    let only_topic = || as_shop(vec![document(Kind::Topic, json!({}))]);
    assert!(is_rejected(only_topic()));
    assert!(!is_rejected(Request { allow_empty: true, ..only_topic() }));
    assert!(!is_rejected(Request { removal: Removal::Only(vec![id.clone()]), ..only_topic() }));
    assert!(!is_rejected(as_shop(vec![document(Kind::User, json!({}))])));
}

/// The rule: after a whole run the user has the document's password, unless that password was deleted by hand. The
/// run after it sets nothing. Runs are also killed between their phases, and passwords are set by hand.
#[test]
fn password_is_set_exactly_when_it_may_differ() {
    let id = ObjectId::new(Kind::User, "User:a");
    let random = runtime::Random::seeded(1);
    let mut snapshot = Snapshot::default();
    let mut stored = None;
    let store = |snapshot: &mut Snapshot, iterations| {
        let mechanisms = vec![ScramMechanism::Sha512];
        snapshot
            .users
            .insert(id.name.clone(), UserState { mechanisms, iterations: vec![iterations], ..UserState::default() });
    };

    for _ in 0..120 {
        let password = ["first", "second"][(random.next_u64() % 2) as usize];
        let request = as_shop(vec![with_password(password)]);
        snapshot.salt = random.next_16();
        let step = only_step(&request, &snapshot);
        assert!(step.problem.is_none());

        let phases = (1 + random.next_u64() % 5).min(3);
        if let Ownership::Claim(mut claim) = step.ownership {
            if phases >= 2 && step.change.user.password.is_some() {
                store(&mut snapshot, step.change.user.iterations.unwrap());
                stored = Some(password);
            }
            claim.secrets = claim.secrets.or(step.change.fingerprint.filter(|_| phases == 3));
            snapshot.claims.insert(id.clone(), claim);
        }
        if phases < 3 {
            continue;
        }

        assert_eq!(stored, Some(password));
        let again = only_step(&request, &snapshot);
        assert!(!again.sets_secrets() && again.ownership == Ownership::Keep);
        let users = std::mem::take(&mut snapshot.users);
        assert!(only_step(&request, &snapshot).problem.unwrap().message.contains("deleted by hand"));
        snapshot.users = users;
        if random.next_u64().is_multiple_of(3) {
            store(&mut snapshot, 4096);
            stored = Some("by hand");
        }
    }
}

#[test]
fn connector_is_resent_only_for_another_secret_or_in_another_cluster() {
    let connector = |password| {
        let spec = json!({ "class": "C", "state": "stopped", "config": { "password": password } });
        as_shop(vec![document(Kind::Connector, spec)])
    };
    let mut snapshot = Snapshot { connect_url: Some("http://first".to_owned()), ..Snapshot::default() };
    let created = only_step(&connector("first"), &snapshot);
    let Ownership::Claim(claim) = created.ownership else { panic!("a claim") };
    snapshot.claims.insert(ObjectId::new(Kind::Connector, "a"), Claim { secrets: created.change.fingerprint, ..claim });
    let config = snapshot.masker.mask_all(&created.change.connector.config.unwrap());
    snapshot.connectors.insert("a".to_owned(), ConnectorStatus { config, state: None, has_failed: true });

    let stop = only_step(&connector("first"), &snapshot).change.connector;
    assert!(stop.config.is_none() && stop.state.is_some());
    assert!(only_step(&connector("second"), &snapshot).change.connector.config.is_some());
    snapshot.cluster_id = "standby".to_owned();
    assert!(only_step(&connector("first"), &snapshot).change.connector.config.is_some());
}
