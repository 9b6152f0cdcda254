//! Requests that name a node: ApiVersions 5 and UnregisterController.

use security::{CLUSTER_NAME, Operation, ResourceType};
use testkit::{Client, TestBroker};
use types::ErrorCode;
use wire::{ApiVersionsRequest, UnregisterControllerRequest, UnregisterControllerResponse};

#[tokio::test(start_paused = true)]
async fn misrouted_client_must_bootstrap_again() {
    testkit::simulate();
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    let own = Some(broker.server().cluster_id());
    for (cluster_id, node_id, expected) in [
        (None, -1, ErrorCode::None),
        (own, 1, ErrorCode::None),
        (own, 2, ErrorCode::RebootstrapRequired),
        (Some("other"), 1, ErrorCode::RebootstrapRequired),
        (own, -1, ErrorCode::InvalidRequest),
        (None, 1, ErrorCode::InvalidRequest),
    ] {
        let request = ApiVersionsRequest {
            client_software_name: "testkit".into(),
            client_software_version: "1".into(),
            cluster_id: cluster_id.map(Into::into),
            node_id,
            ..Default::default()
        };
        assert_eq!(client.ask(5, &request).await.error_code, expected.code(), "{request:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn unregistering_a_controller_needs_alter_and_an_inactive_registration() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let mut bob = Client::login(broker.sasl_address(), "bob").await;
    let request = |controller_id| UnregisterControllerRequest { controller_id, ..Default::default() };
    assert_eq!(bob.ask(0, &request(9)).await.error_code, ErrorCode::ClusterAuthorizationFailed.code());
    broker.allow("bob", Operation::Alter, ResourceType::Cluster, CLUSTER_NAME).await;
    assert_eq!(bob.ask(0, &request(9)).await.error_code, UnregisterControllerResponse::CONTROLLER_ID_NOT_REGISTERED);
    assert_eq!(bob.ask(0, &request(1)).await.error_code, ErrorCode::InvalidRequest.code());
}
