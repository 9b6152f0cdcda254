//! Clients that use up a broker's connections or memory do not stop its followers.

use std::collections::BTreeMap;

use testkit::{Client, eventually_eq, produce_request};
use vltava_client::{Execution, NewTopic};
use wire::ApiVersionsRequest;

use crate::cluster::support::*;

#[tokio::test]
async fn follower_connects_while_clients_have_all_connections() {
    let mut cluster = brokers(2).set_for(1, "max.connections", "16").start().await;
    create(&cluster, "t", &[1, 2], &[("min.insync.replicas", "2")]).await;
    cluster.stop(2).await;
    let mut clients = Vec::new();
    eventually_eq(
        "the clients have all connections",
        async || {
            let mut client = Client::connect(cluster.address(1)).await;
            clients.extend(client.try_ask(0, &ApiVersionsRequest::default()).await.is_ok().then_some(client));
            clients.len()
        },
        16,
    )
    .await;
    cluster.start(&[2]).await;
    eventually_eq(
        "the follower acknowledges a record",
        async || {
            let response = clients[0].ask(PRODUCE, &produce_request("t", 0, &["a"])).await;
            response.responses[0].partition_responses[0].error_code
        },
        0,
    )
    .await;
}

#[tokio::test]
async fn follower_fetches_while_clients_wait_for_request_memory() {
    let small = brokers(2).set_for(1, "socket.request.max.bytes", "1048576");
    let mut cluster = small.set_for(1, "vltava.request.memory.bytes", "1048576").start().await;
    // A fetch of this many partitions is large enough to need the budget.
    let topic = NewTopic::assigned("t", (0..64).map(|number| (number, vec![1, 2])).collect::<BTreeMap<_, _>>());
    admin(&cluster).create_topics([topic], Execution::Apply).await["t"].as_ref().expect("the topic is created");
    cluster.stop(2).await;
    wait_for_isr(&cluster, "t", &[1]).await;
    let unfinished = [&1_000_000_i32.to_be_bytes()[..], &[0; 70_000]].concat();
    let mut clients = Vec::new();
    // Each takes 128 KiB for the start of its request, or waits for the whole.
    for _ in 0..30 {
        let mut client = Client::connect(cluster.address(1)).await;
        client.send_raw(&unfinished).await;
        clients.push(client);
    }
    cluster.start(&[2]).await;
    wait_for_isr(&cluster, "t", &[1, 2]).await;
}
