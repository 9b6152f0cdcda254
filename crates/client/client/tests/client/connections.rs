//! Connection errors, bootstrapping, and addresses that do not belong to a broker.

use std::time::Duration;

use testkit::{TestBroker, TestCluster};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use types::TopicPartition;
use vltava_client::{
    Admin, AdminConfig, AdminError, ClientConfig, ConnectFailure, IsolationLevel, OffsetSpec, RequestError,
};

use crate::fixture::Fixture;
use crate::scripted::ScriptedBroker;

const SHORT_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the error of `list_topics`.
async fn failure(config: AdminConfig) -> AdminError {
    Admin::new(config).expect("valid").list_topics().await.expect_err("no broker is reachable")
}

fn reason(error: &AdminError) -> &ConnectFailure {
    match error {
        AdminError::Request(RequestError::Connect(error)) => &error.reason,
        other => panic!("not a connection error: {other}"),
    }
}

/// Starts a server that responds to every connection with these bytes, and returns its address.
async fn server_responding_with(bytes: &'static [u8]) -> String {
    let mut listener = testkit::Listener::bind().await;
    let address = listener.address().to_string();
    tokio::spawn(async move {
        while let Ok(mut stream) = listener.accept().await {
            let mut request = [0; 64];
            // The request and any I/O error do not matter.
            let _ = stream.read(&mut request).await;
            let _ = stream.write_all(bytes).await;
        }
    });
    address
}

#[tokio::test(start_paused = true)]
async fn timeout_error_names_the_closed_address() {
    testkit::simulate();
    let address = format!("127.0.0.1:{}", testkit::free_port());
    let error = failure(AdminConfig::new(address.as_str())).await;
    assert_eq!(reason(&error), &ConnectFailure::Refused);
    assert!(error.to_string().contains(&address), "{error}");
}

#[tokio::test]
async fn http_and_tls_ports_are_detected_immediately() {
    // The API timeout is longer than the test's deadline, so only an immediate failure passes.
    let config = |address: &str| AdminConfig::new(address).api_timeout(Duration::from_hours(1));
    let http = server_responding_with(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
    let error = testkit::in_time("HTTP is recognized", failure(config(&http))).await;
    assert!(matches!(reason(&error), ConnectFailure::NotKafka(_)), "{error}");

    let tls = server_responding_with(&[21, 3, 3, 0, 2, 2, 80]).await;
    let error = testkit::in_time("TLS is recognized", failure(config(&tls))).await;
    assert_eq!(reason(&error), &ConnectFailure::Tls);
}

#[tokio::test(start_paused = true)]
async fn unresponsive_port_is_reported() {
    testkit::simulate();
    let listener = testkit::Listener::bind().await;
    let address = listener.address().to_string();
    let client = ClientConfig::new(&address).request_timeout(SHORT_TIMEOUT);
    let error = failure(AdminConfig::new(client)).await;
    assert_eq!(reason(&error), &ConnectFailure::Silent(SHORT_TIMEOUT));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn controller_and_broker_ports_are_distinguished() {
    // Controllers advertise their quorum address, so the port must be chosen before the node starts.
    let controller = format!("127.0.0.1:{}", testkit::free_port());
    let listeners = format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://{controller}");
    let broker = TestBroker::in_memory_with(&[("listeners", listeners.as_str())]).await;
    let error = failure(AdminConfig::new(controller.as_str())).await;
    assert_eq!(reason(&error), &ConnectFailure::ControllerPort);

    let error = failure(AdminConfig::for_controllers(&broker.address().to_string())).await;
    assert_eq!(reason(&error), &ConnectFailure::BrokerPort);

    let admin = Admin::new(AdminConfig::for_controllers(&controller)).expect("valid");
    let quorum = admin.describe_quorum().await.expect("the controller responds");
    assert_eq!(quorum.voters.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn one_good_address_among_bad_ones_is_enough() {
    let fixture = Fixture::start().await;
    let http = server_responding_with(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
    let servers = format!("127.0.0.1:1,{http},{}", fixture.servers);
    let admin = Admin::new(AdminConfig::new(servers.as_str())).expect("valid");
    admin.list_topics().await.expect("the third address is a broker's");
}

#[tokio::test(start_paused = true)]
async fn failure_that_is_not_retried_still_refreshes_the_leader() {
    testkit::simulate();
    let broker = ScriptedBroker::start(&[]).await;
    broker.advertise(&server_responding_with(b"HTTP/1.1 400 Bad Request\r\n\r\n").await);
    let admin = Admin::new(AdminConfig::new(broker.address.as_str())).expect("valid");
    let partition = TopicPartition::new("t", 0);
    let end = async || {
        let wanted = [(partition.clone(), OffsetSpec::Latest)];
        admin.list_offsets(wanted, IsolationLevel::default()).await.remove(&partition).expect("a result")
    };
    let error = end().await.expect_err("the leader is no broker");
    assert!(matches!(reason(&error), ConnectFailure::NotKafka(_)), "{error}");

    // All attempts together take far less than `metadata.max.age.ms`.
    broker.advertise(&broker.address);
    for _ in 0..10 {
        let _ = end().await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    end().await.expect("the client has found the new address");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_rebootstraps_when_its_broker_stops() {
    let first = TestBroker::in_memory().await;
    let second = TestBroker::in_memory().await;
    let servers = format!("{},{}", first.address(), second.address());
    let admin = Admin::new(AdminConfig::new(servers.as_str())).expect("valid");
    let port = async || admin.nodes().await.expect("one broker responds")[0].port;
    let before = port().await;
    let (stopped, survivor) =
        if before == i32::from(first.address().port()) { (first, second) } else { (second, first) };
    stopped.stop().await;
    assert_eq!(port().await, i32::from(survivor.address().port()));
}

#[tokio::test]
async fn closed_ports_are_reported_before_the_api_timeout() {
    let ports = [testkit::ClosedPort::bind(), testkit::ClosedPort::bind()];
    let closed = format!("{},PLAINTEXT://{}", ports[0], ports[1]);
    let mut config = AdminConfig::new(closed.as_str()).api_timeout(Duration::from_hours(1));
    let waiting_admin = Admin::new(config.clone()).expect("a valid configuration");
    tokio::select! {
        listed = waiting_admin.list_topics() => panic!("the call ended: {listed:?}"),
        cause = waiting_admin.bootstrap_failure() => assert_eq!(reason(&cause.expect("a cause").into()), &ConnectFailure::Refused),
    }
    config.client.bootstrap_connect_timeout = Duration::from_millis(1);
    assert_eq!(reason(&failure(config).await), &ConnectFailure::Refused);
}

#[tokio::test(start_paused = true)]
async fn timeout_keeps_its_cause_when_the_last_lookup_is_interrupted() {
    testkit::simulate();
    let network = testkit::Proxy::start().await;
    let address = network.address().to_string();
    let advertised = format!("PLAINTEXT://{address}");
    let settings = [("offsets.topic.replication.factor", "3"), ("advertised.listeners", &advertised)];
    let broker = TestBroker::in_memory_with(&settings).await;
    network.pass_to(broker.address());

    for pause_at_ms in (7_000..10_000).step_by(250) {
        let admin = Admin::new(AdminConfig::new(address.as_str())).expect("valid").within(Duration::from_secs(10));
        let (listed, ()) = tokio::join!(admin.list_group_offsets("g", None), async {
            tokio::time::sleep(Duration::from_millis(pause_at_ms)).await;
            network.pause();
        });
        network.resume();

        let Err(AdminError::TimedOut { last: Some(last), .. }) = listed else { panic!("{pause_at_ms}: {listed:?}") };
        assert_eq!(last.code(), Some(types::ErrorCode::CoordinatorNotAvailable), "{pause_at_ms}: {last}");
    }
}

#[tokio::test(start_paused = true)]
async fn admin_reaches_a_broker_that_started_after_its_last_metadata() {
    testkit::simulate();
    let mut cluster = TestCluster::separate(1, 2).start().await;
    cluster.stop(2).await;
    cluster.await_metadata().await;
    let admin = Admin::new(AdminConfig::new(cluster.address(1).to_string().as_str())).expect("valid");
    let describe = async || admin.describe_log_dirs([2]).await.remove(&2).expect("each broker has a result");
    assert_eq!(describe().await.err(), Some(AdminError::Request(RequestError::UnknownNode(2))));

    cluster.start(&[2]).await;

    assert_eq!(describe().await.map(|directories| directories.len()), Ok(1));
}
