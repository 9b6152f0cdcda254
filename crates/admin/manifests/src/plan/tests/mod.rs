//! Tests of the rules that need a special state. `interop/manifests` tests generated states on real clusters.

mod connectors;
mod handovers;
mod rotations;

use serde_json::{Value, json};
use vltava_client::{ConfigValueKind, ScramMechanism};

use super::*;
use crate::snapshot::{ConnectorStatus, Setting, TopicState, UserState};
use crate::{Credential, Password, Transfer};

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
    let pairs = || overrides.split(' ').filter_map(|it| it.split_once('='));
    let settings = pairs().map(setting).collect();
    let applied = pairs().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let id: Uuid = "MkU3OEVBNTcwNTJENDM2Qg".parse().expect("a valid id");
    let mut snapshot = Snapshot::default();
    snapshot
        .topics
        .insert("a".to_owned(), TopicState { id, partitions: 2, replicas: (1, 1), settings, ..TopicState::default() });
    let claim = Claim { owner: "shop".to_owned(), identity: id.to_string(), applied, ..Claim::default() };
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
        ("vltava.deletion.protection.enable=true", json!({ "vltava.deletion.protection.enable": false }), true),
        ("message.timestamp.type=LogAppendTime", json!({}), true),
        ("confluent.key.schema.validation=true", json!({ "confluent.key.schema.validation": false }), true),
        ("", json!({ "confluent.value.schema.validation": true }), true),
        ("", json!({ "confluent.value.schema.validation": false }), false),
        ("cleanup.policy=compact", json!({ "cleanup.policy": "compact,delete" }), true),
        ("cleanup.policy=compact,delete", json!({ "cleanup.policy": "compact" }), false),
    ] {
        let step = only_step(&as_shop(vec![document(Kind::Topic, json!({ "config": config }))]), &with_topic(old));
        assert_eq!(step.lines()[0].risk.is_some(), is_marked, "{old} {config}");
    }
}

#[test]
fn change_by_hand_is_not_undone_if_that_deletes_records() {
    let id = ObjectId::new(Kind::Topic, "a");
    for (applied, present, config, remedy) in [
        ("retention.ms=10", "retention.ms=99", json!({ "retention.ms": 10 }), Some("--set retention.ms=10")),
        ("retention.ms=10", "retention.ms=99", json!({ "retention.ms": 50 }), Some("--set retention.ms=50")),
        ("", "retention.bytes=-1", json!({}), Some("--delete retention.bytes")),
        ("", "cleanup.policy=compact", json!({ "cleanup.policy": "delete" }), Some("--set cleanup.policy=delete")),
        ("retention.ms=10", "retention.ms=99", json!({ "retention.ms": 99 }), None),
        ("retention.ms=10", "retention.ms=5", json!({ "retention.ms": 10 }), None),
        ("retention.ms=10", "retention.ms=10", json!({ "retention.ms": 5 }), None),
        ("", "max.message.bytes=99", json!({}), None),
    ] {
        let mut snapshot = with_topic(present);
        snapshot.claims = with_topic(applied).claims;
        let request = as_shop(vec![document(Kind::Topic, json!({ "config": config }))]);
        let problem = only_step(&request, &snapshot).problem.map(|problem| problem.message);
        assert_eq!(problem.is_some(), remedy.is_some(), "{present} {config}: {problem:?}");
        assert!(problem.unwrap_or_default().contains(remedy.unwrap_or_default()), "{present} {config}");

        snapshot.claims.get_mut(&id).unwrap().transfer = Some(Transfer::Forced);
        assert!(only_step(&request, &snapshot).problem.is_none());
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
    let quota = |field| format!("+ {field}: 1   ! throttles the user earlier");
    assert_eq!(all, ["+ flush.ms: 1".to_owned(), quota("producerByteRate"), quota("consumerByteRate")]);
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
    snapshot.connectors.insert("a".to_owned(), ConnectorStatus::default());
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
fn schema_validation_stays_unless_the_document_names_it() {
    let snapshot = with_topic("confluent.value.schema.validation=true confluent.value.subject.name.strategy=a.B");
    let differs = |spec| only_step(&as_shop(vec![document(Kind::Topic, spec)]), &snapshot).differs();
    assert!(!differs(json!({})));
    assert!(differs(json!({ "config": { "confluent.value.schema.validation": false } })));
}

#[test]
fn subject_name_strategy_follows_a_document_that_has_the_switch() {
    let switch = "confluent.value.schema.validation";
    let key = "confluent.value.subject.name.strategy";
    let by_topic = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
    let by_record = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
    let step = |old: &str, config| {
        only_step(&as_shop(vec![document(Kind::Topic, json!({ "config": config }))]), &with_topic(old))
    };

    let plain = format!("{switch}=true");
    assert!(step(&plain, json!({ switch: true, key: by_record })).is_risky());
    assert!(!step(&plain, json!({ switch: true, key: by_topic })).is_risky());

    let changed = format!("{plain} {key}={by_record}");
    let revert = step(&changed, json!({ switch: true }));
    assert!(revert.is_risky() && revert.change.topic.config.len() == 1);
    assert!(lines(&revert)[0].starts_with(&format!("- {key}")));
    assert!(step(&changed, json!({})).notes[0].starts_with("its schema validation stays on"));
}

#[test]
fn adoption_that_takes_something_from_a_user_must_be_forced() {
    let mut snapshot = Snapshot::default();
    let state = UserState { mechanisms: vec![ScramMechanism::Sha512], ..UserState::default() };
    snapshot.users.insert("User:a".to_owned(), state);

    let mut request = as_shop(vec![document(Kind::User, json!({ "quotas": { "producerByteRate": 5000 } }))]);
    assert!(only_step(&request, &snapshot).problem.unwrap().message.contains("and remove `password"));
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

/// One user in a cluster whose brokers may compare passwords, and the runs of its owner.
#[derive(Default)]
struct UserWorld {
    snapshot: Snapshot,
    stored: Option<&'static str>,
    is_set_by_hand: bool,
    can_compare: bool,
}

impl UserWorld {
    fn plan(&mut self, password: &str) -> Step {
        let has_same_password = self.can_compare.then_some(self.stored == Some(password));
        let iterations = vec![if self.is_set_by_hand { 4096 } else { 4097 }];
        let mechanisms = vec![ScramMechanism::Sha512];
        let state = UserState { mechanisms, iterations, has_same_password, ..UserState::default() };
        self.snapshot.users = self.stored.map(|_| ("User:a".to_owned(), state)).into_iter().collect();
        only_step(&as_shop(vec![with_password(password)]), &self.snapshot)
    }

    /// Executes this many of the three phases: the claim, the password, and its record.
    fn run(&mut self, password: &'static str, phases: u64) {
        let step = self.plan(password);
        assert_eq!(step.problem, None);
        if phases >= 2 && step.sets_secrets() {
            self.stored = Some(password);
            self.is_set_by_hand = false;
        }
        if let Ownership::Claim(mut claim) = step.ownership {
            claim.credential = step.change.user.credential.filter(|_| phases == 3).or(claim.credential);
            self.snapshot.claims.insert(ObjectId::new(Kind::User, "User:a"), claim);
        }
    }
}

/// The rule: after a whole run the user has the document's password, the next run sets none that it can compare, and
/// no run restores one that was deleted or replaced by hand. Runs are also killed between their phases.
#[test]
fn password_is_set_exactly_when_it_may_differ() {
    let random = runtime::Random::seeded(1);
    for can_compare in [true, false] {
        let mut world = UserWorld { can_compare, ..UserWorld::default() };
        for _ in 0..200 {
            let password = ["first", "second"][(random.next_u64() % 2) as usize];
            let phases = (1 + random.next_u64() % 5).min(3);
            world.run(password, phases);
            if phases < 3 {
                continue;
            }

            assert_eq!(world.stored, Some(password));
            let again = world.plan(password);
            assert!(!again.differs() && again.ownership == Ownership::Keep);
            assert_eq!(again.sets_secrets(), !can_compare);
            assert_eq!(lines(&world.plan("third")), ["~ password"][..usize::from(can_compare)]);

            world.stored = None;
            assert!(world.plan(password).problem.unwrap().message.contains("deleted by hand"));
            world.is_set_by_hand = random.next_u64().is_multiple_of(3);
            world.stored = Some(if world.is_set_by_hand { "by hand" } else { password });
            assert_eq!(world.plan(password).problem.is_some(), world.is_set_by_hand);
            if world.is_set_by_hand {
                // As the command in the message does.
                world.snapshot.claims.values_mut().for_each(|claim| claim.credential = None);
            }
        }
    }
}

#[test]
fn name_of_a_removed_certificate_is_reserved() {
    let id = ObjectId::new(Kind::User, "User:CN=a");
    let user = |authentication| document(Kind::User, json!({ "authentication": { "type": authentication } }));
    let request = |documents| Request { issues_certificates: true, allow_empty: true, ..as_shop(documents) };
    for (authentication, is_reserved) in [("tls", true), ("tls-external", false)] {
        let mut snapshot = Snapshot::default();
        let Ownership::Claim(claim) = only_step(&request(vec![user(authentication)]), &snapshot).ownership else {
            panic!("a claim")
        };
        snapshot.claims.insert(id.clone(), claim);
        let removal = only_step(&request(Vec::new()), &snapshot);
        assert_eq!(removal.ownership != Ownership::Release, is_reserved);
        let Some(credential) = removal.change.user.credential else { continue };

        snapshot.claims.get_mut(&id).unwrap().credential = Some(credential);
        assert_eq!(credential, Credential::RemovedCertificate);
        assert_eq!(only_step(&request(Vec::new()), &snapshot).ownership, Ownership::Keep);
        for owner in [Some("shop"), Some("other"), None] {
            let request = Request { owner: owner.map(str::to_owned), ..request(vec![user("tls-external")]) };
            assert!(only_step(&request, &snapshot).problem.unwrap().message.contains("certificate would work again"));
        }
    }
}

#[test]
fn transfer_leaves_the_checks_of_an_adoption_unless_it_is_forced() {
    for transfer in [None, Some(Transfer::Checked), Some(Transfer::Forced)] {
        let mut snapshot = with_topic("retention.ms=-1");
        snapshot.claims.values_mut().for_each(|claim| claim.transfer = transfer);
        let step = only_step(&as_shop(vec![document(Kind::Topic, json!({}))]), &snapshot);
        assert_eq!(step.problem.is_some(), transfer == Some(Transfer::Checked));
        assert_eq!(only_step(&as_shop(Vec::new()), &snapshot).change.topic.delete.is_some(), transfer.is_none());

        let mut snapshot = Snapshot::default();
        let state = UserState { mechanisms: vec![ScramMechanism::Sha512], ..UserState::default() };
        snapshot.users.insert("User:a".to_owned(), state);
        let claim = Claim { owner: "shop".to_owned(), transfer, ..Claim::default() };
        snapshot.claims.insert(ObjectId::new(Kind::User, "User:a"), claim);
        let mut user = with_password("");
        if let Spec::User(spec) = &mut user.spec {
            spec.password = Some(Password::generated("new".to_owned(), "a"));
        }
        assert_eq!(only_step(&as_shop(vec![user]), &snapshot).problem.is_some(), transfer.is_some());
    }
}

#[test]
fn adoption_lowers_an_inherited_limit_only_of_an_unused_topic() {
    let mut snapshot = with_topic("retention.ms=10");
    snapshot.claims.clear();
    for is_unused in [false, true] {
        let state = snapshot.topics.get_mut("a").unwrap();
        state.settings[0].is_override = false;
        state.is_unused = is_unused;
        let request = as_shop(vec![document(Kind::Topic, json!({ "config": { "retention.ms": 5 } }))]);
        assert_eq!(only_step(&request, &snapshot).problem.is_none(), is_unused);
    }
}

#[test]
fn run_without_an_owner_may_lower_but_not_drop_a_limit_of_a_mirrored_copy() {
    let mut snapshot = with_topic("retention.ms=10 vltava.former.topic.ids=x");
    snapshot.topics.get_mut("a").unwrap().settings[1].is_override = false;
    snapshot.claims.clear();
    let is_rejected = |config: Value| {
        let request = Request { owner: None, ..as_shop(vec![document(Kind::Topic, json!({ "config": config }))]) };
        only_step(&request, &snapshot).problem.is_some()
    };
    assert_eq!([is_rejected(json!({ "retention.ms": 5 })), is_rejected(json!({}))], [false, true]);
}

#[test]
fn adoption_removes_only_overrides_that_are_known_to_be_harmless() {
    for (old, is_harmless) in [("segment.ms=5", true), ("vltava.table.enable=false", false), ("unheard.of=1", false)] {
        let mut snapshot = with_topic(old);
        let request = as_shop(vec![document(Kind::Topic, json!({}))]);
        assert!(!only_step(&request, &snapshot).is_risky());
        snapshot.claims.clear();
        assert_eq!(only_step(&request, &snapshot).problem.is_none(), is_harmless, "{old}");
    }
}

#[test]
fn returning_document_of_an_orphaned_topic_is_an_adoption_even_after_a_pause() {
    let mut snapshot = with_topic("retention.ms=-1");
    snapshot.claims.values_mut().for_each(|claim| claim.presence = Presence::Orphaned);
    let document = document(Kind::Topic, json!({}));
    assert!(only_step(&as_shop(vec![document.clone()]), &snapshot).problem.is_some());

    let paused = only_step(&as_shop(vec![Document { mode: Mode::Paused, ..document.clone() }]), &snapshot);
    let Ownership::Claim(claim) = paused.ownership else { panic!("a claim") };
    snapshot.claims.insert(document.id.clone(), claim);
    assert!(only_step(&as_shop(vec![document]), &snapshot).problem.is_some());
}

#[test]
fn copy_of_an_orphaned_topic_keeps_its_owner() {
    let mut snapshot = with_topic("vltava.former.topic.ids=former");
    snapshot.claims.values_mut().for_each(|claim| claim.identity = "former".to_owned());
    let step = only_step(&as_shop(Vec::new()), &snapshot);
    assert!(step.change.topic.delete.is_none());
    assert!(matches!(step.ownership, Ownership::Claim(Claim { presence: Presence::Orphaned, .. })));
}

#[test]
fn password_that_the_owner_has_set_is_revoked_for_both_mechanisms() {
    for (count, revoked) in [(4097, 2), (4096, 1)] {
        let mut snapshot = Snapshot::default();
        let state =
            UserState { mechanisms: ScramMechanism::ALL.into(), iterations: vec![count; 2], ..UserState::default() };
        snapshot.users.insert("User:a".to_owned(), state);
        let step = only_step(&as_shop(vec![document(Kind::User, json!({}))]), &snapshot);
        assert_eq!((step.change.user.revoked.len(), step.notes.len()), (revoked, 2 - revoked));
    }
}

#[test]
fn line_break_in_a_password_gets_a_note() {
    assert!(only_step(&as_shop(vec![with_password("a\n")]), &Snapshot::default()).notes[0].contains("line break"));
}

/// A user with one ACL on the cluster.
fn with_cluster_acl(permission: &str, operation: &str) -> Document {
    let rule = json!({ "resource": { "type": "cluster" }, "operations": [operation], "type": permission });
    document(Kind::User, json!({ "authorization": { "type": "simple", "acls": [rule] } }))
}

fn state_of(document: &Document) -> UserState {
    let Spec::User(user) = &document.spec else { panic!("a user") };
    UserState { acls: user.acls.clone(), ..UserState::default() }
}

#[test]
fn adoption_adds_no_limit_and_drops_no_replica() {
    let mut snapshot = with_topic("");
    snapshot.claims.clear();
    snapshot.topics.get_mut("a").unwrap().replicas = (3, 3);
    let state = UserState { mechanisms: vec![ScramMechanism::Sha256], ..UserState::default() };
    snapshot.users.insert("User:a".to_owned(), state);
    for (document, loss) in [
        (document(Kind::Topic, json!({ "replicas": 2 })), "keeps fewer copies"),
        (document(Kind::User, json!({ "quotas": { "producerByteRate": 1 } })), "add the limit"),
        (with_cluster_acl("deny", "Describe"), "add `deny"),
    ] {
        assert!(only_step(&as_shop(vec![document]), &snapshot).problem.unwrap().message.contains(loss));
    }
}

#[test]
fn lower_quota_and_loss_of_all_access_are_marked() {
    let mut snapshot = Snapshot::default();
    let mut state = state_of(&with_cluster_acl("allow", "Describe"));
    state.quotas.insert("producer_byte_rate".to_owned(), 10.0);
    snapshot.users.insert("User:a".to_owned(), state);
    for (rate, operation, is_marked) in [(20, Some("Alter"), false), (5, Some("Describe"), true), (10, None, true)] {
        let mut user = operation.map_or(document(Kind::User, json!({})), |it| with_cluster_acl("allow", it));
        if let Spec::User(spec) = &mut user.spec {
            spec.quotas.insert("producer_byte_rate".to_owned(), rate.into());
        }
        assert_eq!(only_step(&Request { owner: None, ..as_shop(vec![user]) }, &snapshot).is_risky(), is_marked);
    }
}

#[test]
fn nodes_user_is_neither_taken_over_nor_removed_with_a_copied_claim() {
    for operation in ["ClusterAction", "All"] {
        let document = with_cluster_acl("allow", operation);
        let mut snapshot = Snapshot { cluster_id: "new".to_owned(), ..Snapshot::default() };
        snapshot.users.insert("User:a".to_owned(), state_of(&document));
        let claim = Claim { owner: "shop".to_owned(), identity: "old".to_owned(), ..Claim::default() };
        snapshot.claims.insert(document.id.clone(), claim);

        assert!(only_step(&as_shop(vec![document]), &snapshot).problem.unwrap().message.contains("ClusterAction"));
        let removal = only_step(&as_shop(Vec::new()), &snapshot);
        assert!(removal.change.user.removed.is_empty() && removal.ownership == Ownership::Release);
    }
}

#[test]
fn no_certificate_is_issued_that_maps_to_another_user() {
    let mut snapshot = Snapshot::default();
    snapshot.users.insert("User:a".to_owned(), state_of(&with_cluster_acl("allow", "Describe")));
    let user = document(Kind::User, json!({ "authentication": { "type": "tls" } }));
    let request = Request { issues_certificates: true, ..as_shop(vec![user]) };
    for maps_certificates in [false, true] {
        snapshot.maps_certificates = maps_certificates;
        assert_eq!(only_step(&request, &snapshot).problem.is_some(), maps_certificates);
    }
}

#[test]
fn provided_password_is_not_replaced_by_a_generated_one() {
    let user = |password| {
        let authentication = Some(crate::Authentication::Scram);
        let spec = Spec::User(crate::User { authentication, password: Some(password), ..crate::User::default() });
        as_shop(vec![Document { spec, ..with_password("") }])
    };
    for (first, is_rejected) in [(Password::provided("theirs".to_owned()), true), ("own".into(), false)] {
        let mut snapshot = Snapshot { cluster_id: "id".to_owned(), ..Snapshot::default() };
        let Ownership::Claim(claim) = only_step(&user(first), &snapshot).ownership else { panic!("a claim") };
        let id = ObjectId::new(Kind::User, "User:a");
        snapshot.claims.insert(id.clone(), claim);
        assert!(!snapshot.is_adoption(&id));

        let generated = user(Password::generated("new".to_owned(), "a"));
        assert_eq!(only_step(&generated, &snapshot).problem, None);
        snapshot.users.insert(id.name, UserState { mechanisms: vec![ScramMechanism::Sha512], ..UserState::default() });
        assert_eq!(only_step(&generated, &snapshot).problem.is_some(), is_rejected);
    }
}

#[test]
fn annotation_for_a_restart_gets_a_note() {
    let metadata = json!({ "name": "a", "annotations": { "strimzi.io/restart": "true" } });
    let mut resource = json!({ "apiVersion": "kafka.strimzi.io/v1", "kind": "KafkaConnector", "metadata": metadata });
    resource["spec"] = json!({ "class": "C" });
    assert!(Document::from_json(&resource).unwrap().notes[0].contains("has no effect"));
}

#[test]
fn topic_that_stays_in_the_object_store_gets_a_note() {
    for (old, config, note) in [
        ("diskless.enable=true", json!({}), Some("it stays diskless")),
        ("diskless.enable=true vltava.diskless.direct=always", json!({}), None),
        (
            "diskless.enable=false remote.storage.enable=true",
            json!({ "diskless.enable": false }),
            Some("it stays tiered"),
        ),
    ] {
        let step = only_step(&as_shop(vec![document(Kind::Topic, json!({ "config": config }))]), &with_topic(old));
        assert!(!step.differs());
        assert_eq!(step.notes.first().and_then(|it| it.split([';', ',']).next()), note);
    }
}
