//! The rotation of a SCRAM password, with brokers that lag, restart, or would ignore it.

use std::time::Duration;

use activity::features::{self, OLD_PASSWORDS, REVOCATION_LISTS};
use activity::passwords::{self, PasswordError};
use conditions::{Active, Listing};
use security::sasl::ScramHash;
use simulation::Simulation;
use testkit::{Client, ClusterBuilder, FIRST_CONTROLLER, TestCluster, wait_until};
use tokio::time::{Instant, sleep};
use types::{ErrorCode, NodeId, Uuid};
use vltava_client::{Admin, AdminConfig, ScramChange, ScramMechanism};
use wire::{AlterUserScramCredentialsRequest, BrokerRegistrationRequest, DescribeActivityRequest};

use crate::authentication::{scram, upsertion};
use crate::cluster::secured::node_login;
use crate::cluster::support::brokers;

const KEEP_OLD: Duration = Duration::from_secs(30);
const LAG: Duration = Duration::from_secs(1);
const SHA_512: &str = "SCRAM-SHA-512";

fn two_brokers() -> ClusterBuilder {
    brokers(2)
        .set("listener.security.protocol.map", "CLIENT:SASL_PLAINTEXT,REPLICATION:PLAINTEXT,CONTROLLER:PLAINTEXT")
        .set("listener.name.client.plain.sasl.jaas.config", &node_login("node-secret"))
        .set("connection.failed.authentication.delay.ms", "0")
        .set("listener.name.client.sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512")
        .set("vltava.failure.detection.timeout.ms", "0")
}

/// Gives `shop` the password `first` for both mechanisms, and returns an admin client.
async fn create_user(cluster: &TestCluster) -> Admin {
    let (config, _) = AdminConfig::from_properties([
        ("bootstrap.servers", cluster.bootstrap_servers()),
        ("security.protocol", "SASL_PLAINTEXT".to_owned()),
        ("sasl.mechanism", "PLAIN".to_owned()),
        ("sasl.jaas.config", node_login("node-secret")),
    ])
    .expect("valid keys");
    let admin = Admin::new(config).expect("valid");
    let changes = ScramMechanism::ALL.map(|mechanism| {
        ("shop".to_owned(), ScramChange::Set { mechanism, password: "first".into(), iterations: None })
    });
    assert_eq!(admin.alter_scram_credentials(changes).await["shop"], Ok(()));
    cluster.await_metadata().await;
    admin
}

async fn rotate(admin: &Admin, password: &str) -> Result<Option<i64>, PasswordError> {
    let stored = passwords::check(admin, "shop", password).await?;
    passwords::rotate(admin, "shop", password, &stored, KEEP_OLD).await
}

async fn login(cluster: &TestCluster, broker: NodeId, mechanism: &str, password: &str) -> Option<Client> {
    let mut client = Client::connect(cluster.address(broker)).await;
    (scram(&mut client, mechanism, "shop", password).await.error_code == 0).then_some(client)
}

/// Checks that exactly these passwords work, on each broker and with each mechanism.
async fn assert_valid(cluster: &TestCluster, valid: &[&str]) {
    for broker in [1, 2] {
        for mechanism in ["SCRAM-SHA-256", SHA_512] {
            for password in ["first", "second", "third"] {
                let works = login(cluster, broker, mechanism, password).await.is_some();
                assert_eq!(works, valid.contains(&password), "{password} with {mechanism} on broker {broker}");
            }
        }
    }
}

/// Waits until broker 1 reports this many users whose old password is in use.
async fn wait_for_conditions(cluster: &TestCluster, count: usize) -> Vec<Active> {
    let mut client = Client::login(cluster.address(1), "admin").await;
    let mut request = DescribeActivityRequest::default();
    request.set_conditions_filter("{}");
    let list = async || {
        let response = client.ask(0, &request).await;
        let listing: Listing = serde_json::from_str(response.conditions().expect("a listing")).expect("JSON");
        Vec::from_iter(listing.conditions.into_iter().filter(|condition| condition.name == "old-password-in-use"))
    };
    wait_until("the survey has run", list, |found| found.len() == count).await
}

#[tokio::test(start_paused = true)]
async fn rotation_ends_only_when_a_lagging_broker_has_the_new_password() {
    testkit::simulate();
    let mut cluster = two_brokers().format().await;
    // The simulation numbers its hosts in this order, from 1.
    cluster.start(&[FIRST_CONTROLLER, 1, 2]).await;
    let admin = create_user(&cluster).await;
    let simulation = Simulation::current().unwrap();

    // The broker that forwards the request delays the response too, so each one takes a turn.
    for (host, [old, new]) in [(2, ["first", "second"]), (3, ["second", "third"])] {
        let started = Instant::now();
        simulation.network.cut(1, host, LAG);
        assert!(rotate(&admin, new).await.unwrap().is_some());
        assert!(started.elapsed() > LAG / 2, "the rotation has not waited for host {host}, in virtual time");
        assert_valid(&cluster, &[old, new]).await;

        sleep(KEEP_OLD).await;
        assert_valid(&cluster, &[new]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn old_password_survives_restarts_and_repetition_until_a_password_is_set() {
    testkit::simulate();
    let mut cluster = two_brokers().start().await;
    let admin = create_user(&cluster).await;
    let end_ms = rotate(&admin, "second").await.unwrap();

    cluster.restart(FIRST_CONTROLLER).await;
    cluster.restart(2).await;
    assert_eq!(rotate(&admin, "second").await.unwrap(), end_ms);
    let third = rotate(&admin, "third").await;
    // Each mechanism has its own end. A rotation reports the first, and its rejection the last.
    assert!(matches!(third, Err(PasswordError::InProgress(last)) if Some(last) >= end_ms), "{third:?}");
    assert_valid(&cluster, &["first", "second"]).await;

    create_user(&cluster).await;
    assert_valid(&cluster, &["first"]).await;
}

#[tokio::test(start_paused = true)]
async fn clients_with_the_old_password_are_reported_until_they_have_the_new_one() {
    testkit::simulate();
    let cluster = two_brokers().start().await;
    let admin = create_user(&cluster).await;

    let from_before = login(&cluster, 1, SHA_512, "first").await.unwrap();
    rotate(&admin, "second").await.unwrap();
    let condition = wait_for_conditions(&cluster, 1).await.remove(0);
    assert!(condition.problem.starts_with("clients of user shop still use its old password, which ends on "));
    assert!(condition.cause.starts_with("client "), "{condition:?}");
    drop(from_before);
    wait_for_conditions(&cluster, 0).await;

    // A job that has disconnected will need its password again.
    drop(login(&cluster, 1, SHA_512, "first").await.unwrap());
    wait_for_conditions(&cluster, 1).await;
    let _restarted = login(&cluster, 1, SHA_512, "second").await.unwrap();
    wait_for_conditions(&cluster, 0).await;
}

#[tokio::test(start_paused = true)]
async fn no_password_changes_while_a_registered_broker_would_ignore_the_old_one() {
    testkit::simulate();
    let cluster = two_brokers().start().await;
    let admin = create_user(&cluster).await;
    assert_eq!(features::require(&admin, OLD_PASSWORDS).await, Ok(()));
    let without_list = features::require(&admin, REVOCATION_LISTS).await.unwrap_err().to_string();
    assert!(without_list.starts_with(&format!("broker 1, broker 2, controller {FIRST_CONTROLLER} would ignore")));

    // Like Apache Kafka, this broker supports the public features only.
    let supported = admin.describe_features(None).await.unwrap().supported;
    let features = supported.into_iter().map(|(name, levels)| wire::broker_registration_request::Feature {
        name: name.into(),
        min_supported_version: *levels.start(),
        max_supported_version: *levels.end(),
        ..Default::default()
    });
    let registration = BrokerRegistrationRequest {
        broker_id: 3,
        cluster_id: cluster.cluster_id().into(),
        incarnation_id: Uuid::from_bytes([3; 16]),
        features: features.collect(),
        log_dirs: vec![Uuid::from_bytes([4; 16])],
        ..Default::default()
    };
    let mut controller = Client::connect(cluster.controller_address(FIRST_CONTROLLER)).await;
    assert_eq!(controller.ask(4, &registration).await.error_code, 0);
    cluster.await_metadata().await;

    let error = rotate(&admin, "second").await.unwrap_err().to_string();
    assert!(error.starts_with("broker 3 would ignore the old password"), "{error}");
    let mut rotation = upsertion("shop", ScramHash::Sha512, "second");
    rotation.set_keep_old_ms(60_000);
    let request = AlterUserScramCredentialsRequest { upsertions: vec![rotation], ..Default::default() };
    for client in [&mut controller, &mut Client::login(cluster.address(1), "admin").await] {
        assert_eq!(client.ask(0, &request).await.results[0].error_code, ErrorCode::InvalidRequest.code());
    }
    assert_valid(&cluster, &["first"]).await;

    admin.unregister_broker(3).await.unwrap();
    cluster.await_metadata().await;
    rotate(&admin, "second").await.unwrap();
}
