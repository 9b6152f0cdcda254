//! From a subscription to a pushed metric on the Clients page.

use testkit::{Client, TestBroker};
use vltava_client::{Admin, AdminConfig, ConfigChange, ConfigResource, ConfigResourceKind, Execution};
use wire::{GetTelemetrySubscriptionsRequest, PushTelemetryRequest};

use crate::support::{self, MARKUP};

/// A Protobuf field with a length of two bytes.
fn field(number: u8, body: &[u8]) -> Vec<u8> {
    let mut bytes = vec![(number << 3) | 2, body.len() as u8 | 0x80, (body.len() >> 7) as u8];
    bytes.extend_from_slice(body);
    bytes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushed_metrics_are_shown_as_text_and_only_with_describe_on_the_cluster() {
    let broker = TestBroker::secured_with(&[]).await;
    let console = support::secured(&broker, &[]).await;
    let admin = Admin::new(AdminConfig::new(support::client_of(&broker, "admin"))).expect("valid settings");
    let change =
        (ConfigResource::new(ConfigResourceKind::ClientMetrics, "all"), vec![ConfigChange::set("metrics", "*")]);
    assert!(admin.alter_configs([change], Execution::Apply).await.values().all(Result::is_ok));

    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    let subscription = alice.ask(0, &GetTelemetrySubscriptionsRequest::default()).await;
    let label = field(7, &[field(1, b"topic"), field(2, &field(1, MARKUP.as_bytes()))].concat());
    let point = [label, vec![0x21], 1.5_f64.to_le_bytes().to_vec()].concat();
    let gauge = [field(1, b"lag"), field(5, &field(1, &point))].concat();
    let push = PushTelemetryRequest {
        client_instance_id: subscription.client_instance_id,
        subscription_id: subscription.subscription_id,
        metrics: field(1, &field(2, &field(2, &gauge))).into(),
        ..Default::default()
    };
    assert_eq!(alice.ask(0, &push).await.error_code, 0);

    let (admin, bob) = (console.login("admin").await, console.login("bob").await);
    assert_eq!(admin.json("/clients/metrics?q=alice+lag").await["series"][0]["value"], 1.5);
    assert!(admin.json("/clients/metrics?q=alice+latency").await["series"][0].is_null());
    let page = admin.html("/clients/metrics").await;
    assert!(page.contains("kafka_client_lag") && !page.contains("<img"), "{page}");
    assert_eq!(bob.get("/clients/metrics").await.status, 403);
}
