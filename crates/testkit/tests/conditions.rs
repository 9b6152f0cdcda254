//! Who sees a condition, and who may report one.
#![allow(clippy::unwrap_used, reason = "the helpers are test code")]

use conditions::table::{self, logs, store};
use conditions::{Listing, Owner, Report, Source, Subject, Unlisted};
use security::{Operation, ResourceType};
use testkit::{Client, TestBroker};
use types::ErrorCode;
use wire::DescribeActivityRequest;

async fn list(client: &mut Client, filter: &Subject) -> Listing {
    let mut request = DescribeActivityRequest::default();
    request.set_conditions_filter(serde_json::to_vec(filter).unwrap());
    let response = client.ask(0, &request).await;
    serde_json::from_str(response.conditions().unwrap()).unwrap()
}

async fn names(client: &mut Client) -> Vec<String> {
    list(client, &Subject::default()).await.conditions.into_iter().map(|it| it.name).collect()
}

async fn report(client: &mut Client, json: Vec<u8>) -> ErrorCode {
    let mut request = DescribeActivityRequest::default();
    request.set_conditions_report(json);
    ErrorCode::from_code(client.ask(0, &request).await.error_code)
}

#[tokio::test(start_paused = true)]
async fn caller_sees_only_the_subjects_that_it_may_describe() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let raiser = broker.server().conditions().raiser();
    raiser.raise_now(logs::REPLICA_STUCK.because("a cause").partition("t", 0));
    raiser.raise_now(logs::CORRUPT_LOG.because("a cause").partition("t", 0).path("/data/t-0"));
    raiser.raise_now(store::STORE_FAILING.because("s3://private"));
    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    assert_eq!(list(&mut alice, &Subject::default()).await, Listing::default());
    broker.allow("alice", Operation::Describe, ResourceType::Topic, "t").await;
    assert_eq!(names(&mut alice).await, ["replica-stuck"]);

    broker.allow("bob", Operation::Describe, ResourceType::Cluster, "kafka-cluster").await;
    let mut bob = Client::login(broker.sasl_address(), "bob").await;
    let listing = list(&mut bob, &Subject::default()).await;
    assert_eq!(listing.conditions.iter().map(|it| it.name.as_str()).collect::<Vec<_>>(), ["store-failing"]);
    assert!(!listing.conditions[0].cause.contains("private"));
    assert_eq!(listing.unlisted.iter().map(|it| it.count).sum::<usize>(), 2);
    let of_topic = Subject { topic: Some("t".to_owned()), ..Subject::default() };
    assert_eq!(list(&mut bob, &of_topic).await, Listing::default());

    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    assert_eq!(list(&mut admin, &of_topic).await.conditions.len(), 2);
    assert!(list(&mut admin, &Subject::default()).await.conditions.iter().any(|it| it.cause == "s3://private"));
}

#[tokio::test(start_paused = true)]
async fn report_needs_the_owner_and_is_shown_to_those_who_may_describe_it() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let kind = table::all().find(|it| it.source == Source::Service).unwrap();
    let conditions = vec![kind.because("a cause").describe("worker", None, 1)];
    let json = serde_json::to_vec(&Report { owner: Owner::Group("g".into()), reporter: "worker".into(), conditions });
    let json = json.unwrap();
    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    let mut bob = Client::login(broker.sasl_address(), "bob").await;
    assert_eq!(report(&mut alice, json.clone()).await, ErrorCode::GroupAuthorizationFailed);
    broker.allow("alice", Operation::Read, ResourceType::Group, "g").await;
    for invalid in [b"{".to_vec(), b"[".repeat(100_000), vec![b' '; 300_000]] {
        assert_eq!(report(&mut alice, invalid).await, ErrorCode::InvalidRequest);
    }
    assert_eq!(report(&mut alice, json).await, ErrorCode::None);
    assert_eq!(names(&mut alice).await, [kind.name]);
    assert_eq!(names(&mut bob).await, [""; 0]);

    // Whoever may ask for the cluster's health must not take it for healthy.
    broker.allow("bob", Operation::Describe, ResourceType::Cluster, "kafka-cluster").await;
    let listing = list(&mut bob, &Subject::default()).await;
    assert_eq!(listing.conditions, []);
    assert_eq!(listing.unlisted, [Unlisted { name: kind.name.to_owned(), count: 1 }]);
}

#[tokio::test(start_paused = true)]
async fn condition_of_a_connector_needs_describe_on_that_connector() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let kind = &table::services::COPY_UNVERIFIED;
    let conditions = ["a", "b"].map(|name| kind.because("a cause").connector(name).describe("worker", None, 1)).into();
    let json = serde_json::to_vec(&Report { owner: Owner::Group("g".into()), reporter: "worker".into(), conditions });
    broker.allow("alice", Operation::Read, ResourceType::Group, "g").await;
    broker.allow("alice", Operation::Describe, ResourceType::Group, "connect-b").await;
    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    assert_eq!(report(&mut alice, json.unwrap()).await, ErrorCode::None);
    let listed = list(&mut alice, &Subject::default()).await.conditions;
    assert_eq!(Vec::from_iter(listed.iter().map(|it| it.subject.connector.as_deref())), [Some("b")]);
}

#[tokio::test(start_paused = true)]
async fn one_request_gets_both_fitness_and_client_metrics() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    let mut request = DescribeActivityRequest::default();
    request.set_wants_fitness(true);
    request.set_wants_client_metrics(true);

    let response = admin.ask(0, &request).await;
    assert!(response.fitness().is_ok() && response.client_metrics().is_some());
}
