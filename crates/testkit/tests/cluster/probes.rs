//! What Kubernetes relies on: `/live`, `/ready`, controllers that lose their volumes, and replaced certificates.

use std::time::Duration;

use testkit::{Authority, FIRST_CONTROLLER, free_port, wait_until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::cluster::support::*;

const OK: &str = "HTTP/1.0 200";

/// The whole response; empty if the port is closed.
async fn get(port: u16, path: &str) -> String {
    let Ok(mut stream) = tokio::net::TcpStream::connect(("127.0.0.1", port)).await else { return String::new() };
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.expect("a request");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("a response");
    response
}

async fn is_ok(port: u16, path: &str) -> bool {
    get(port, path).await.starts_with(OK)
}

#[tokio::test]
async fn broker_is_ready_when_it_is_back_in_every_isr() {
    let port = free_port();
    let listener = format!("127.0.0.1:{port}");
    let mut cluster = brokers(2).proxied().set_for(2, "vltava.metrics.listener", &listener).start().await;
    create(&cluster, "t", &[1, 2], &[]).await;
    cluster.stop(2).await;
    wait_for_isr(&cluster, "t", &[1]).await;
    write(&cluster, 1, "t", &["a"]).await;
    cluster.replication_proxy(1).pause();
    cluster.start(&[2]).await;
    assert!(is_ok(port, "/live").await && is_ok(port, "/health").await);
    let response = get(port, "/ready").await;
    assert!(response.starts_with("HTTP/1.0 503") && response.ends_with("outside the ISR: 1\n"), "{response}");

    cluster.replication_proxy(1).resume();
    wait_until("the broker is ready", async || get(port, "/ready").await, |it| it.starts_with(OK)).await;
    assert_eq!(stored(&cluster, 2, "t"), ["a"]);
}

#[tokio::test]
async fn only_broker_with_a_full_disk_names_the_cause_and_stays_in_service() {
    let (port, disk) = (free_port(), runtime::SimulatedDisk::new(1));
    let listener = format!("127.0.0.1:{port}");
    let _broker = testkit::TestBroker::on(disk.disk(), &[("vltava.metrics.listener", &listener)]).await;
    assert!(is_ok(port, "/health").await && is_ok(port, "/ready").await);
    disk.set_full(true);
    wait_until("the broker is unhealthy", async || get(port, "/health").await, |it| !it.starts_with(OK)).await;
    for (path, status) in [("/health", "HTTP/1.0 503"), ("/ready?in-sync", "HTTP/1.0 200")] {
        let response = get(port, path).await;
        assert!(response.starts_with(status) && response.contains("full-disk: a disk is full"), "{response}");
    }
    assert!(get(port, "/metrics").await.contains("vltava_node_unfit{cause=\"full-disk\"} 1"));
}

#[tokio::test]
async fn controller_is_live_without_a_quorum_and_stays_ready_when_it_loses_one() {
    let (port, [first, second]) = (free_port(), [FIRST_CONTROLLER, FIRST_CONTROLLER + 1]);
    let mut cluster = separate(3, 0)
        .set(UNANIMOUS_BOOTSTRAP, "false")
        .set_for(first, "vltava.metrics.listener", &format!("127.0.0.1:{port}"))
        .format()
        .await;
    cluster.begin_start(first);
    wait_until("the controller is live", async || get(port, "/live").await, |it| it.starts_with(OK)).await;
    assert!(!is_ok(port, "/ready").await);
    cluster.start(&[second]).await;
    cluster.finish_start(first).await.expect("it starts");
    wait_until("the controller is ready", async || get(port, "/ready").await, |it| it.starts_with(OK)).await;
    cluster.kill(second).await;
    wait_until("the controller is unhealthy", async || get(port, "/health").await, |it| !it.starts_with(OK)).await;
    assert!(is_ok(port, "/ready").await && is_ok(port, "/live").await);
}

#[tokio::test(start_paused = true)]
async fn two_voters_with_empty_disks_wait_for_the_one_that_has_the_log() {
    testkit::simulate();
    let mut cluster = combined(3).start().await;
    create(&cluster, "t", &[1], &[]).await;
    write(&cluster, 1, "t", &["a"]).await;
    let cluster_id = cluster.cluster_id().to_owned();
    for id in [3, 2, 1] {
        cluster.kill(id).await;
    }
    for id in [2, 3] {
        cluster.replace_disk(id, &cluster_id);
        cluster.begin_start(id);
    }
    // Virtual time for several elections, in which a plain majority would start a new log.
    tokio::time::sleep(Duration::from_secs(10)).await;
    cluster.start(&[1]).await;
    for id in [2, 3] {
        cluster.finish_start(id).await.expect("it joins");
    }
    wait_for_isr(&cluster, "t", &[1]).await;
    assert_eq!(read(&cluster, "t", 1).await, ["a"]);
}

#[tokio::test]
#[ignore = "may wait ten seconds for the check of the key stores"]
async fn broker_presents_its_replaced_certificate_to_other_nodes() {
    let (old, new, files) = (Authority::default(), Authority::default(), tempfile::tempdir().expect("a directory"));
    let path = files.path().join("broker.pem");
    let issue = |authority: &Authority| {
        let (key, chain) = authority.issue("localhost");
        runtime::Disk::os().write_replacing(&path, (key + &chain).as_bytes()).expect("a file");
    };
    issue(&old);
    let (key, chain) = old.issue("localhost");
    let mut cluster = brokers(1)
        .on_disk()
        .set("listener.security.protocol.map", "CLIENT:PLAINTEXT,REPLICATION:SSL,CONTROLLER:SSL")
        .set("ssl.client.auth", "required")
        .set("ssl.keystore.type", "PEM")
        .set("ssl.truststore.type", "PEM")
        .set("ssl.truststore.certificates", &old.certificate())
        .set_for(1, "ssl.keystore.location", &path.display().to_string())
        .set_for(FIRST_CONTROLLER, "ssl.keystore.key", &key)
        .set_for(FIRST_CONTROLLER, "ssl.keystore.certificate.chain", &chain)
        .start()
        .await;
    issue(&new);
    cluster.set(FIRST_CONTROLLER, "ssl.truststore.certificates", &new.certificate());
    cluster.restart(FIRST_CONTROLLER).await;
    create(&cluster, "t", &[1], &[]).await;
}
