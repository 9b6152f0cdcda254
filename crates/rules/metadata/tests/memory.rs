//! The memory limit for entries: a request that exceeds it is rejected, and a removal frees memory.

use metadata::controller::*;
use metadata::image::quota::USER;
use metadata::image::{ConfigResource, QuotaEntity, ScramKey};
use security::sasl::ScramCredential;
use security::{Acl, AclFilter, Granted, PatternType, Permission, ResourceType};
use types::{ErrorCode, Str, Uuid};

use crate::support::*;

const LIMIT: usize = 100_000;

fn limited() -> Cluster {
    let mut cluster = Cluster::with_options(version("4.3"), |options| options.max_entry_bytes = LIMIT);
    cluster.start(1);
    cluster.create_assigned("t", &[&[1]]);
    cluster
}

/// The names are long, so that a few entries reach the limit.
fn name(number: usize) -> Str {
    Str::from(format!("{number}-{}", "n".repeat(1_000)))
}

fn add_acls(cluster: &mut Cluster, numbers: std::ops::Range<usize>) -> Vec<Result<(), metadata::Refusal>> {
    let entry = |number| Acl {
        kind: ResourceType::Group,
        pattern: PatternType::Literal,
        name: name(number),
        principal: Str::from("User:alice"),
        host: Str::from("*"),
        operation: Granted::All,
        permission: Permission::Allow,
    };
    let seed = cluster.seed();
    match cluster.ask(Command::CreateAcls(CreateAcls { acls: numbers.map(entry).collect(), seed })) {
        Answer::CreateAcls(results) => results,
        other => panic!("{other:?}"),
    }
}

fn remove_acls(cluster: &mut Cluster) {
    cluster.ask(Command::DeleteAcls(DeleteAcls { filters: vec![AclFilter::default()] }));
    assert!(cluster.image().acls().is_empty());
}

fn limit_user(cluster: &mut Cluster, user: &Str, value: Option<f64>) -> Result<(), ErrorCode> {
    let entity = QuotaEntity([(Str::from(USER), Some(user.clone()))].into());
    let changes = vec![(Str::from("producer_byte_rate"), value)];
    let entries = vec![QuotaChanges { entity, changes }];
    match cluster.ask(Command::AlterClientQuotas(AlterClientQuotas { entries, validate_only: false })) {
        Answer::AlterClientQuotas(mut results) => results.remove(0).result.map_err(|refusal| refusal.code),
        other => panic!("{other:?}"),
    }
}

fn add_user(cluster: &mut Cluster, user: &Str) -> Result<(), ErrorCode> {
    add_salted_user(cluster, user, b"salt")
}

fn add_salted_user(cluster: &mut Cluster, user: &Str, salt: &[u8]) -> Result<(), ErrorCode> {
    let credential = ScramCredential {
        salt: salt.to_vec(),
        stored_key: b"stored".to_vec(),
        server_key: b"server".to_vec(),
        iterations: 4096,
    };
    let key = ScramKey { user: user.clone(), mechanism: 1 };
    let upsertions =
        vec![NewScramCredential { key, iterations: 4096, credential: Some(credential), keep_old_ms: None }];
    alter_users(cluster, AlterScramCredentials { deletions: Vec::new(), upsertions })
}

fn alter_users(cluster: &mut Cluster, command: AlterScramCredentials) -> Result<(), ErrorCode> {
    match cluster.ask(Command::AlterScramCredentials(command)) {
        Answer::AlterScramCredentials(mut results) => results.remove(0).result.map_err(|refusal| refusal.code),
        other => panic!("{other:?}"),
    }
}

fn add_token(cluster: &mut Cluster, owner: &Str) -> Result<TokenTimes, ErrorCode> {
    add_token_of(cluster, "token", owner, 1)
}

fn add_token_of(cluster: &mut Cluster, id: &str, owner: &Str, renewers: usize) -> Result<TokenTimes, ErrorCode> {
    let command = CreateDelegationToken {
        token_id: Str::from(id),
        owner: owner.clone(),
        requester: owner.clone(),
        renewers: vec![owner.clone(); renewers],
        max_lifetime_ms: -1,
    };
    match cluster.ask(Command::CreateDelegationToken(command)) {
        Answer::CreateDelegationToken(result) => result.map_err(|refusal| refusal.code),
        other => panic!("{other:?}"),
    }
}

#[test]
fn entries_of_all_kinds_have_a_byte_limit() {
    let mut cluster = limited();
    let added = add_acls(&mut cluster, 0..48);
    assert!(added.iter().all(Result::is_ok), "{added:?}");
    let held = cluster.image().entry_bytes();
    assert!((60_000..=LIMIT).contains(&held), "{held}");

    let refused = add_acls(&mut cluster, 60..100);
    assert_eq!(refused.len(), 40);
    for result in refused {
        let refusal = result.expect_err("there is no room");
        assert_eq!(refusal.code, ErrorCode::PolicyViolation);
        assert!(refusal.message.contains("vltava.metadata.memory.bytes"), "{refusal}");
    }
    assert_eq!(cluster.image().acls().len(), 48, "nothing of the request was written");

    let long = Str::from("n".repeat(15_000));
    assert_eq!(limit_user(&mut cluster, &long, Some(1.0)), Err(ErrorCode::PolicyViolation));
    assert_eq!(add_user(&mut cluster, &long), Err(ErrorCode::PolicyViolation));
    assert_eq!(add_token(&mut cluster, &Str::from("n".repeat(3_500))), Err(ErrorCode::PolicyViolation));
    let configured = cluster.set_config(ConfigResource::topic("t"), "any", Some(&long));
    assert_eq!(code(configured), ErrorCode::PolicyViolation);

    remove_acls(&mut cluster);
    assert!(add_acls(&mut cluster, 60..100).iter().all(Result::is_ok), "there is room again");
    cluster.fail_over();
}

#[test]
fn removed_entries_free_their_memory() {
    let mut cluster = limited();
    let empty = cluster.image().entry_bytes();
    let user = Str::from("alice");
    add_acls(&mut cluster, 0..3);
    for value in [Some(1.0), Some(2.0), None] {
        assert_eq!(limit_user(&mut cluster, &user, value), Ok(()));
    }
    assert_eq!((add_user(&mut cluster, &user), add_user(&mut cluster, &user)), (Ok(()), Ok(())));
    let key = ScramKey { user: user.clone(), mechanism: 1 };
    let gone = AlterScramCredentials { deletions: vec![key], upsertions: Vec::new() };
    assert_eq!(alter_users(&mut cluster, gone), Ok(()));
    add_token(&mut cluster, &user).expect("it is made");
    let ends = ChangeDelegationToken { token_id: Str::from("token"), requester: user, period_ms: -1 };
    cluster.ask(Command::ExpireDelegationToken(ends));
    for value in [Some("1"), Some("22"), None, Some("333")] {
        cluster.set_config(ConfigResource::topic("t"), "any", value).expect("it is set");
    }
    assert!(cluster.image().entry_bytes() > empty);
    remove_acls(&mut cluster);
    let topics = vec![TopicSelector { name: Some(Str::from("t")), topic_id: Uuid::ZERO }];
    cluster.ask(Command::DeleteTopics(DeleteTopics { topics }));
    assert_eq!(cluster.image().entry_bytes(), empty);
}

#[test]
fn name_is_charged_for_each_snapshot_record() {
    let mut cluster = limited();
    let group = ConfigResource::group("n".repeat(30_000));
    for key in ["a", "b", "c"] {
        cluster.set_config(group.clone(), key, Some("1")).expect("there is room");
    }
    assert_eq!(code(cluster.set_config(group, "d", Some("1"))), ErrorCode::PolicyViolation);
}

#[test]
fn broker_has_one_resource_name_and_a_limit_on_configs() {
    let mut cluster = Cluster::of(version("4.3"), 1);
    for name in ["01", "+1"] {
        let other = ConfigResource { name: Str::from(name), ..ConfigResource::broker(1) };
        assert_eq!(code(cluster.set_config(other, "any", Some("1"))), ErrorCode::InvalidRequest, "{name}");
    }
    let long = "v".repeat(32_000);
    for (resource, value, most) in [(ConfigResource::broker(1), "1", 1_000), (ConfigResource::cluster(), &long[..], 32)]
    {
        let mut set = |number, value| cluster.set_config(resource.clone(), &format!("key-{number}"), value);
        assert!((0..most).all(|number| set(number, Some(value)).is_ok()));
        assert_eq!(code(set(most, Some(value))), ErrorCode::PolicyViolation);
        set(0, None).expect("less is always possible");
    }
}

#[test]
fn tokens_have_a_memory_limit_in_total_and_per_owner() {
    let mut cluster = limited();
    let mut fill = |owner: &str| {
        let made =
            |number: &usize| add_token_of(&mut cluster, &format!("{owner}{number}"), &Str::from(owner), 10).is_ok();
        (0..).take_while(made).count()
    };
    assert_eq!([fill("a"), fill("b"), fill("c"), fill("d")], [6, 6, 1, 0]);
    assert!(add_acls(&mut cluster, 0..36).iter().all(Result::is_ok));
    assert_eq!(add_token_of(&mut limited(), "t", &Str::from("a"), 101), Err(ErrorCode::InvalidRequest));
}

#[test]
fn salt_length_is_limited() {
    let (mut cluster, user) = (limited(), Str::from("alice"));
    assert_eq!(add_salted_user(&mut cluster, &user, &[7; 1_024]), Ok(()));
    assert_eq!(add_salted_user(&mut cluster, &user, &[7; 1_025]), Err(ErrorCode::UnacceptableCredential));
}
