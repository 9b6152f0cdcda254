//! The conditions of the REST proxy.

use testkit::{eventually, free_port, wait_until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{Operator, start_node};

/// Sends a request without a body, and returns whether the response has this status.
async fn has_status(address: &str, request: &str, status: u16) -> bool {
    let Ok(mut socket) = TcpStream::connect(address).await else { return false };
    socket.write_all(format!("{request} HTTP/1.1\r\nConnection: close\r\n\r\n").as_bytes()).await.expect("sent");
    let mut response = String::new();
    socket.read_to_string(&mut response).await.is_ok() && response.starts_with(&format!("HTTP/1.1 {status}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxy_reports_a_limit_and_a_group_that_it_cannot_join() {
    let node = start_node(&[("offsets.topic.num.partitions", "1")]).await;
    let operator = Operator::of(node.address());
    let address = format!("127.0.0.1:{}", free_port());
    let serve = format!(
        "vltava proxy serve --set listeners=http://{address} --set bootstrap.servers={} --log off",
        node.address()
    );
    let proxy = operator.spawn(&format!("{serve} --set instances.max=1 --set consumer.session.timeout.ms=4000"));
    eventually("an instance is created", async || has_status(&address, "POST /consumers/g", 200).await).await;
    assert!(has_status(&address, "POST /consumers/g", 429).await);
    let at_limit = operator.wait_for("proxy-at-limit").await;
    assert_eq!(at_limit["subject"]["key"], "instances.max");
    operator.run_command(&at_limit);
    let failing = operator.wait_for("proxy-failing").await;
    assert!(failing["cause"].as_str().expect("a cause").contains("session.timeout.ms"), "{failing}");
    // The broker drops the conditions of a proxy that has not reported for 8 s.
    let check = async || operator.try_run(failing["command"].as_str().expect("a command"));
    wait_until("the command shows the condition", check, |health| {
        String::from_utf8_lossy(&health.stdout).contains("cannot find other proxies")
    })
    .await;

    drop(proxy);
    let _proxy = operator.spawn(&serve);
    for _ in 0..2 {
        eventually("an instance is created", async || has_status(&address, "POST /consumers/g", 200).await).await;
    }
    operator.wait_until_cleared("proxy-at-limit").await;
    operator.wait_until_cleared("proxy-failing").await;
}
