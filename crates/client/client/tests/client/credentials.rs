//! SCRAM credentials, quotas and delegation tokens.

use std::collections::BTreeMap;
use std::time::Duration;

use testkit::TestBroker;
use vltava_client::{
    Acl, AclFilter, AclOperation, AclPermission, AclResourceType, Admin, AdminConfig, ErrorCode, Execution, Granted,
    NewDelegationToken, PatternType, ProducerConfig, ProducerRecord, QuotaEntity, QuotaEntityKind, QuotaFilter,
    QuotaMatch, ScramChange, ScramMechanism,
};

use crate::fixture::{Fixture, eventually_eq, unique};

#[tokio::test(start_paused = true)]
async fn scram_credentials_are_created_and_deleted() {
    let fixture = Fixture::start().await;
    let admin = fixture.admin();
    let user = unique("user");
    let set = |mechanism, password: &str| {
        (user.clone(), ScramChange::Set { mechanism, password: password.into(), iterations: Some(4_096) })
    };
    let both = [set(ScramMechanism::Sha256, "one"), set(ScramMechanism::Sha512, "two")];
    admin.alter_scram_credentials(both).await[&user].as_ref().expect("created");
    let mechanisms = async || {
        let described = admin.describe_scram_credentials([user.as_str()]).await.expect("described");
        described[&user].as_ref().map(BTreeMap::len).map_err(|error| error.code())
    };
    eventually_eq("both credentials exist", async || mechanisms().await, Ok(2)).await;
    let deletions = ScramMechanism::ALL.map(|mechanism| (user.clone(), ScramChange::Delete(mechanism)));
    admin.alter_scram_credentials(deletions).await[&user].as_ref().expect("deleted");
    eventually_eq("no credential exists", async || mechanisms().await, Err(Some(ErrorCode::ResourceNotFound))).await;
}

#[tokio::test(start_paused = true)]
async fn scram_changes_of_one_user_are_applied_in_order() {
    let fixture = Fixture::start().await;
    let admin = fixture.admin();
    let user = unique("user");
    let mechanism = ScramMechanism::Sha256;
    let set = |iterations| (user.clone(), ScramChange::Set { mechanism, password: "secret".into(), iterations });
    admin.alter_scram_credentials([set(None)]).await[&user].as_ref().expect("created");

    let replace = [(user.clone(), ScramChange::Delete(mechanism)), set(Some(4_097))];
    admin.alter_scram_credentials(replace).await[&user].as_ref().expect("replaced");

    let iterations = async || {
        let described = admin.describe_scram_credentials([user.as_str()]).await.expect("described");
        described[&user].as_ref().ok().and_then(|credentials| credentials.get(&mechanism).copied())
    };
    eventually_eq("the new credential exists", async || iterations().await, Some(4_097)).await;
}

#[tokio::test(start_paused = true)]
async fn throttled_producer_eventually_delivers_all_records() {
    let fixture = Fixture::start().await;
    let admin = fixture.admin();
    let topic = fixture.topic(1).await;
    let id = unique("client");
    let entity = QuotaEntity(BTreeMap::from([(QuotaEntityKind::ClientId, Some(id.clone()))]));
    let key = "producer_byte_rate".to_owned();
    let changes = [(entity.clone(), vec![(key.clone(), Some(2_000.0))])];
    admin.alter_client_quotas(changes, Execution::Apply).await[&entity].as_ref().expect("set");
    let filter = QuotaFilter {
        parts: BTreeMap::from([(QuotaEntityKind::ClientId, QuotaMatch::Exactly(id.clone()))]),
        is_strict: true,
    };
    eventually_eq(
        "the quota is visible",
        async || {
            let described = admin.describe_client_quotas(&filter).await.expect("described");
            described.get(&entity).and_then(|quotas| quotas.get(&key)).copied()
        },
        Some(2_000.0),
    )
    .await;
    let mut config = ProducerConfig::new(
        vltava_client::ClientConfig::new(fixture.servers.as_str())
            .client_id(&id)
            .request_timeout(Duration::from_secs(1)),
    );
    config.batch_size = 1;
    let producer = vltava_client::Producer::new(config).expect("valid");
    // About 25,000 bytes exceed the burst of 20,000, so the throttle times are longer than the request timeout.
    let value = "x".repeat(2_000);
    for number in 0..12 {
        let record = ProducerRecord::to(&topic).value(&value);
        let delivered = producer.send(record).await.expect("accepted").await.expect("delivered");
        assert_eq!(delivered.offset, Some(number), "each record is written once and in order");
    }
}

#[tokio::test(start_paused = true)]
async fn delegation_token_authenticates_as_its_owner() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[("delegation.token.secret.key", "the-key-of-the-nodes")]).await;
    let connect = |mechanism: &str, module: &str, options: &str| {
        let jaas = format!("org.apache.kafka.common.security.{module} required {options};");
        let servers = broker.sasl_address().to_string();
        let pairs = [
            ("bootstrap.servers", servers.as_str()),
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", mechanism),
            ("sasl.jaas.config", &jaas),
        ];
        Admin::new(AdminConfig::from_properties(pairs).expect("a valid configuration").0).expect("valid")
    };
    let admin = connect("PLAIN", "plain.PlainLoginModule", "username=\"admin\" password=\"admin-secret\"");
    let token = admin.create_delegation_token(NewDelegationToken::default()).await.expect("created");
    assert!(!format!("{token:?}").contains(&token.password()));

    let options = format!("username=\"{}\" password=\"{}\" tokenauth=\"true\"", token.id, token.password());
    let token_admin = connect("SCRAM-SHA-512", "scram.ScramLoginModule", &options);
    let acl = Acl {
        kind: AclResourceType::Topic,
        pattern: PatternType::Literal,
        name: "t".into(),
        principal: "User:alice".into(),
        host: "*".into(),
        operation: Granted::One(AclOperation::Read),
        permission: AclPermission::Allow,
    };
    token_admin.create_acls([acl.clone()]).await[&acl].as_ref().expect("a super user is authorized");
    assert_eq!(token_admin.describe_acls(&AclFilter::default()).await.expect("described"), [acl]);

    let rejection = token_admin
        .create_delegation_token(NewDelegationToken::default())
        .await
        .expect_err("a token cannot create tokens");
    assert_eq!(rejection.code(), Some(ErrorCode::DelegationTokenRequestNotAllowed));
}
