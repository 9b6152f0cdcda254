//! Who can log in, and how much he may take: credentials, quotas, delegation tokens.

use std::collections::BTreeMap;
use std::time::Duration;

use testkit::TestBroker;
use vltava_client::{
    Acl, AclFilter, AclOperation, AclPermission, AclResourceType, Admin, AdminConfig, ErrorCode, Execution, Granted,
    NewDelegationToken, PatternType, ProducerConfig, ProducerRecord, QuotaEntity, QuotaEntityKind, QuotaFilter,
    QuotaMatch, ScramChange, ScramMechanism,
};

use crate::subject::{Subject, eventually_eq, unique};

#[tokio::test(start_paused = true)]
async fn credentials_come_change_and_go() {
    let subject = Subject::start().await;
    let admin = subject.admin();
    let user = unique("user");
    let set = |mechanism, password: &str| {
        (user.clone(), ScramChange::Set { mechanism, password: password.into(), iterations: Some(4_096) })
    };
    let both = [set(ScramMechanism::Sha256, "one"), set(ScramMechanism::Sha512, "two")];
    admin.alter_scram_credentials(both).await[&user].as_ref().expect("made");
    let mechanisms = async || {
        let described = admin.describe_scram_credentials([user.as_str()]).await.expect("described");
        described[&user].as_ref().map(BTreeMap::len).map_err(|error| error.code())
    };
    eventually_eq("both are there", async || mechanisms().await, Ok(2)).await;
    let gone = ScramMechanism::ALL.map(|mechanism| (user.clone(), ScramChange::Delete(mechanism)));
    admin.alter_scram_credentials(gone).await[&user].as_ref().expect("gone");
    eventually_eq("none is there", async || mechanisms().await, Err(Some(ErrorCode::ResourceNotFound))).await;
}

#[tokio::test(start_paused = true)]
async fn a_producer_over_its_quota_delivers_everything_in_the_end() {
    let subject = Subject::start().await;
    let (admin, topic, id) = (subject.admin(), subject.topic(1).await, unique("client"));
    let entity = QuotaEntity(BTreeMap::from([(QuotaEntityKind::ClientId, Some(id.clone()))]));
    let key = "producer_byte_rate".to_owned();
    let changes = [(entity.clone(), vec![(key.clone(), Some(2_000.0))])];
    admin.alter_client_quotas(changes, Execution::Apply).await[&entity].as_ref().expect("set");
    let filter = QuotaFilter {
        parts: BTreeMap::from([(QuotaEntityKind::ClientId, QuotaMatch::Exactly(id.clone()))]),
        is_strict: true,
    };
    eventually_eq(
        "the quota is there",
        async || {
            let known = admin.describe_client_quotas(&filter).await.expect("described");
            known.get(&entity).and_then(|quotas| quotas.get(&key)).copied()
        },
        Some(2_000.0),
    )
    .await;
    let mut config = ProducerConfig::new(
        vltava_client::ClientConfig::new(subject.servers.as_str())
            .client_id(&id)
            .request_timeout(Duration::from_secs(1)),
    );
    config.batch_size = 1;
    let producer = vltava_client::Producer::new(config).expect("valid");
    // Some 25,000 bytes, of which 20,000 may come at once: the pauses are longer than an answer may take.
    let value = "x".repeat(2_000);
    for number in 0..12 {
        let record = ProducerRecord::to(&topic).value(&value);
        let delivered = producer.send(record).await.expect("taken").await.expect("delivered");
        assert_eq!(delivered.offset, Some(number), "once, and in order");
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_logs_in_for_its_owner() {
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
        Admin::new(AdminConfig::from_properties(pairs).expect("it fits").0).expect("valid")
    };
    let admin = connect("PLAIN", "plain.PlainLoginModule", "username=\"admin\" password=\"admin-secret\"");
    let token = admin.create_delegation_token(NewDelegationToken::default()).await.expect("made");
    assert!(!format!("{token:?}").contains(&token.password()));
    let options = format!("username=\"{}\" password=\"{}\" tokenauth=\"true\"", token.id, token.password());
    let by_token = connect("SCRAM-SHA-512", "scram.ScramLoginModule", &options);
    let acl = Acl {
        kind: AclResourceType::Topic,
        pattern: PatternType::Literal,
        name: "t".into(),
        principal: "User:alice".into(),
        host: "*".into(),
        operation: Granted::One(AclOperation::Read),
        permission: AclPermission::Allow,
    };
    by_token.create_acls([acl.clone()]).await[&acl].as_ref().expect("a super user may");
    assert_eq!(by_token.describe_acls(&AclFilter::default()).await.expect("described"), [acl]);
    let refused = by_token.create_delegation_token(NewDelegationToken::default()).await.expect_err("not by a token");
    assert_eq!(refused.code(), Some(ErrorCode::DelegationTokenRequestNotAllowed));
}
