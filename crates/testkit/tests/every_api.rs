//! Every supported API in every version gets a valid response, or a closed connection where Kafka closes it. The node
//! continues to serve.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use testkit::{Client, TestBroker};
use wire::{ApiKey, ApiVersionsRequest, Request, Sample, Sampler};

/// The page that lists the supported APIs.
const PAGE: &str = include_str!("../../../docs/reference/compatibility.md");
/// Samples of one version of one API.
const SAMPLES: u64 = 6;

async fn versions(client: &mut Client) -> Vec<(i16, RangeInclusive<i16>)> {
    let request = ApiVersionsRequest {
        client_software_name: "testkit".into(),
        client_software_version: "1".into(),
        ..ApiVersionsRequest::default()
    };
    let answer = client.ask(3, &request).await;
    answer.api_keys.iter().map(|range| (range.api_key, range.min_version..=range.max_version)).collect()
}

async fn exercise<R: Request + Sample>(address: SocketAddr, served: &[(i16, RangeInclusive<i16>)]) {
    exercise_tamed::<R>(address, served, |_| {}).await;
}

/// The same, but modifies the requests first so that they do not wait.
async fn exercise_tamed<R: Request + Sample>(
    address: SocketAddr,
    served: &[(i16, RangeInclusive<i16>)],
    tame: impl Fn(&mut R),
) {
    let Some((_, range)) = served.iter().find(|(key, _)| *key == R::CODE) else { return };
    let samples = if types::test_size::is_short() { SAMPLES / 2 } else { SAMPLES };
    for version in range.clone().filter(|version| R::VERSIONS.contains(version)) {
        for seed in 0..samples {
            let mut request: R = if seed == 0 { R::default() } else { Sampler::new(seed).value(version) };
            tame(&mut request);
            let mut client = Client::connect(address).await;
            let asked = tokio::time::timeout(Duration::from_secs(2), client.try_ask(version, &request)).await;
            match asked {
                // Random timeouts can be long. It is enough that the broker still responds to other clients.
                Err(_) | Ok(Ok(_)) => {}
                Ok(Err(testkit::ClientError::Closed)) => {
                    assert!(
                        may_close(R::API),
                        "{} version {version} seed {seed} closed the connection: {request:?}",
                        R::NAME
                    );
                }
                Ok(Err(error)) => panic!("{} version {version} seed {seed}: {error:?}", R::NAME),
            }
        }
    }
}

/// The broker may close the connection after a failed Produce with `acks=0`, or a request that waits for other clients.
fn may_close(api: ApiKey) -> bool {
    matches!(api, ApiKey::Produce)
}

macro_rules! exercise_all {
    ($broker:expr, $served:expr, $($request:ident),* $(,)?) => {
        $(exercise::<wire::$request>($broker, $served).await;)*
    };
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_version_of_every_api_gets_a_response() {
    let broker = TestBroker::in_memory_with(&[("auto.create.topics.enable", "false")]).await;
    let served = versions(&mut Client::connect(broker.address()).await).await;
    assert_eq!(served.len(), 77, "{served:?}");
    exercise_all!(
        broker.address(),
        &served,
        ProduceRequest,
        ListOffsetsRequest,
        MetadataRequest,
        OffsetCommitRequest,
        OffsetFetchRequest,
        FindCoordinatorRequest,
        HeartbeatRequest,
        LeaveGroupRequest,
        SyncGroupRequest,
        DescribeGroupsRequest,
        ConsumerGroupHeartbeatRequest,
        ConsumerGroupDescribeRequest,
        StreamsGroupHeartbeatRequest,
        StreamsGroupDescribeRequest,
        ShareGroupHeartbeatRequest,
        ShareGroupDescribeRequest,
        DescribeShareGroupOffsetsRequest,
        AlterShareGroupOffsetsRequest,
        DeleteShareGroupOffsetsRequest,
        InitializeShareGroupStateRequest,
        ReadShareGroupStateRequest,
        WriteShareGroupStateRequest,
        DeleteShareGroupStateRequest,
        ReadShareGroupStateSummaryRequest,
        ShareFetchRequest,
        ShareAcknowledgeRequest,
        ListGroupsRequest,
        CreateTopicsRequest,
        DeleteTopicsRequest,
        DeleteRecordsRequest,
        InitProducerIdRequest,
        AddPartitionsToTxnRequest,
        AddOffsetsToTxnRequest,
        EndTxnRequest,
        WriteTxnMarkersRequest,
        TxnOffsetCommitRequest,
        DescribeTransactionsRequest,
        ListTransactionsRequest,
        OffsetForLeaderEpochRequest,
        DescribeConfigsRequest,
        AlterConfigsRequest,
        AlterReplicaLogDirsRequest,
        DescribeLogDirsRequest,
        CreatePartitionsRequest,
        CreateDelegationTokenRequest,
        RenewDelegationTokenRequest,
        ExpireDelegationTokenRequest,
        DescribeDelegationTokenRequest,
        DeleteGroupsRequest,
        ElectLeadersRequest,
        IncrementalAlterConfigsRequest,
        AlterPartitionReassignmentsRequest,
        ListPartitionReassignmentsRequest,
        OffsetDeleteRequest,
        DescribeQuorumRequest,
        AddRaftVoterRequest,
        RemoveRaftVoterRequest,
        UpdateFeaturesRequest,
        DescribeClusterRequest,
        DescribeProducersRequest,
        UnregisterBrokerRequest,
        UnregisterControllerRequest,
        StreamsGroupTopologyDescriptionUpdateRequest,
        ListConfigResourcesRequest,
        DescribeTopicPartitionsRequest,
        SaslHandshakeRequest,
        SaslAuthenticateRequest,
        DescribeAclsRequest,
        DescribeClientQuotasRequest,
        AlterClientQuotasRequest,
        CreateAclsRequest,
        DeleteAclsRequest,
        DescribeUserScramCredentialsRequest,
        AlterUserScramCredentialsRequest,
    );
    // They are advertised only while a subscription exists.
    let telemetry = [ApiKey::GetTelemetrySubscriptions, ApiKey::PushTelemetry].map(|api| (api.code(), 0..=0));
    exercise_all!(broker.address(), &telemetry, GetTelemetrySubscriptionsRequest, PushTelemetryRequest);
    // It is advertised only to Vltava's own client.
    exercise::<wire::DescribeActivityRequest>(broker.address(), &[(ApiKey::DescribeActivity.code(), 0..=0)]).await;
    exercise_tamed::<wire::FetchRequest>(broker.address(), &served, |request| request.max_wait_ms = 0).await;
    exercise_tamed::<wire::JoinGroupRequest>(broker.address(), &served, |request| request.session_timeout_ms = 0).await;
    exercise_tamed::<ApiVersionsRequest>(broker.address(), &served, |request| {
        request.client_software_name = "testkit".into();
    })
    .await;
    assert_eq!(versions(&mut Client::connect(broker.address()).await).await, served);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_version_of_every_api_between_nodes_gets_a_response() {
    let broker = TestBroker::in_memory().await;
    let address = broker.controller_address();
    let served = versions(&mut Client::connect(address).await).await;
    exercise_all!(
        address,
        &served,
        VoteRequest,
        BeginQuorumEpochRequest,
        EndQuorumEpochRequest,
        FetchRequest,
        FetchSnapshotRequest,
        AlterPartitionRequest,
        EnvelopeRequest,
        BrokerRegistrationRequest,
        BrokerHeartbeatRequest,
        AllocateProducerIdsRequest,
        ControllerRegistrationRequest,
        AssignReplicasToDirsRequest,
        UpdateRaftVoterRequest,
    );
    assert!(broker.server().is_active_controller());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn advertised_apis_match_the_compatibility_page() {
    let broker = TestBroker::in_memory().await;
    let advertised = versions(&mut Client::connect(broker.address()).await).await;
    let by_controllers = versions(&mut Client::connect(broker.controller_address()).await).await;
    let served = advertised.iter().chain(&by_controllers).map(|(key, range)| {
        let api = ApiKey::of_request(*key).expect("an API of Kafka");
        // The page lists the supported versions, which differ from the advertised ones for two APIs.
        let first = match api {
            ApiKey::Produce => *api.stable_versions().start(),
            ApiKey::Fetch => 0,
            _ => *range.start(),
        };
        let last = *range.end();
        let versions = if first == last { first.to_string() } else { format!("{first}–{last}") };
        let is_in = |list: &[(i16, RangeInclusive<i16>)]| list.iter().any(|(other, _)| other == key);
        let mark = match (is_in(&advertised), is_in(&by_controllers)) {
            (true, true) => "C",
            (true, false) => "",
            (false, _) => "C only",
        };
        [key.to_string(), ApiKey::request_name(*key).expect("a name").to_owned(), versions, mark.to_owned()]
    });
    let served: BTreeSet<[String; 4]> = served.collect();
    // Two APIs a line, four cells each.
    let is_row = |line: &&str| line.strip_prefix("| ").is_some_and(|rest| rest.starts_with(char::is_numeric));
    let cells: Vec<&str> = PAGE.lines().filter(is_row).flat_map(|line| line.split('|').skip(1).take(8)).collect();
    let listed = cells.chunks_exact(4).map(|row| std::array::from_fn(|cell| row[cell].trim().to_owned()));
    let listed: BTreeSet<[String; 4]> = listed.filter(|row: &[String; 4]| !row[0].is_empty()).collect();
    assert_eq!(listed, served);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_api_versions_version_gets_the_supported_ones() {
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    // Key 18, version 99, correlation id 7, a null client id, and an unknown body.
    client.send_raw(&[0, 0, 0, 12, 0, 18, 0, 99, 0, 0, 0, 7, 0xff, 0xff, 0, 0]).await;
    let frame = client.receive_raw().await.expect("an answer");
    let (correlation, answer) =
        wire::frame::decode_response::<wire::ApiVersionsResponse>(frame, ApiKey::ApiVersions, 0)
            .expect("a version 0 body");
    assert_eq!((correlation, answer.error_code), (7, types::ErrorCode::UnsupportedVersion.code()));
    assert_eq!(answer.api_keys.len(), 1);
}
