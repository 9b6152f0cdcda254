//! A flood of unauthenticated connections: silent ones, slow ones, unfinished TLS handshakes, and oversized or endless
//! frames. Authenticated clients are still served, and the node keeps its memory limit for unauthenticated connections.

use std::net::SocketAddr;

use testkit::{Authority, Client, TestBroker, committed_values, produce_request, wait_until};
use tls::rustls::ClientConnection;
use tls::rustls::pki_types::ServerName;
use tokio::task::JoinSet;

const LISTENERS: &str =
    "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,CONTROLLER://127.0.0.1:0";

/// The number of connections that send an endless frame, and the number of each other kind.
const ENDLESS: usize = 100;
const OTHERS: usize = 50;
/// `sasl.server.max.receive.size`, far more than is usual.
const LONGEST_FRAME: usize = 8 << 20;
/// `vltava.unauthenticated.memory.bytes`.
const UNAUTHENTICATED_MEMORY: usize = 4 << 20;
/// The allowed growth of the process, mostly a margin for the rest of the node. It would grow twice as much if each
/// connection that waits for memory kept the bytes received so far.
const GROWTH: u64 = 128 << 20;

const ROUNDS: usize = 50;

static PIECE: [u8; 64 * 1024] = [0; 64 * 1024];

/// Sends all of the longest frame but its end.
async fn never_ends(address: SocketAddr) {
    let mut unauthenticated = Client::connect(address).await;
    unauthenticated.send_raw(&(LONGEST_FRAME as i32).to_be_bytes()).await;
    for _ in 1..LONGEST_FRAME / PIECE.len() {
        unauthenticated.send_raw(&PIECE).await;
    }
    std::future::pending().await
}

/// The first message of a handshake.
fn hello(authority: &Authority) -> Vec<u8> {
    let name = ServerName::try_from("localhost").expect("a name");
    let mut handshake = ClientConnection::new(authority.client(None), name).expect("settings that fit");
    let mut hello = Vec::new();
    handshake.write_tls(&mut hello).expect("a message");
    hello
}

/// Opens many connections and sends these bytes on each.
async fn crowd(address: SocketAddr, first: &[u8]) -> Vec<Client> {
    let mut crowd = Vec::new();
    for _ in 0..OTHERS {
        let mut unauthenticated = Client::connect(address).await;
        unauthenticated.send_raw(first).await;
        crowd.push(unauthenticated);
    }
    crowd
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn authenticated_client_is_served_during_a_flood_within_the_memory_limit() {
    if testkit::ran_in_own_process() {
        return;
    }
    let authority = Authority::default();
    let (key, chain) = authority.issue("localhost");
    let broker = TestBroker::secured_with(&[
        ("listeners", LISTENERS),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.key", &key),
        ("ssl.keystore.certificate.chain", &chain),
        ("sasl.server.max.receive.size", &LONGEST_FRAME.to_string()),
        ("vltava.unauthenticated.memory.bytes", &UNAUTHENTICATED_MEMORY.to_string()),
    ])
    .await;
    let sasl_listener = broker.sasl_address();
    let topic = wire::create_topics_request::Topic {
        name: "t".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let request = wire::CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    assert_eq!(Client::login(sasl_listener, "admin").await.ask(5, &request).await.topics[0].error_code, 0);
    let before = runtime::resident_bytes().unwrap_or(0);

    let _silent = crowd(sasl_listener, &[]).await;
    let _half_known = crowd(broker.address_of("SSL"), &hello(&authority)).await;
    let mut dawdlers = crowd(sasl_listener, &(2 * ROUNDS as i32).to_be_bytes()).await;
    let mut endless = JoinSet::new();
    for _ in 0..ENDLESS {
        endless.spawn(never_ends(sasl_listener));
    }
    let held = || broker.metric("vltava_memory_used_bytes{for=\"unauthenticated\"}").expect("it is printed");
    wait_until("unauthenticated clients use memory", async || held(), |it| *it > UNAUTHENTICATED_MEMORY as f64 / 4.0)
        .await;

    let mut client = Client::login(sasl_listener, "admin").await;
    let mut written = Vec::new();
    for round in 0..ROUNDS {
        for dawdler in &mut dawdlers {
            dawdler.send_raw(&[0]).await;
        }
        let mut liar = Client::connect(sasl_listener).await;
        liar.send_raw(&i32::MAX.to_be_bytes()).await;
        assert!(liar.receive_raw().await.is_none(), "a frame size of 2 GiB closes the connection");
        written.push(round.to_string());
        let answer = client.ask(9, &produce_request("t", 0, &[&written[round]])).await;
        assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
        // One frame at a time may go beyond the limit, or none could be finished.
        assert!(held() <= (UNAUTHENTICATED_MEMORY + LONGEST_FRAME) as f64, "unauthenticated: {} bytes", held());
        let grown = runtime::resident_bytes().unwrap_or(0).saturating_sub(before);
        assert!(grown <= GROWTH, "round {round}: the process has grown by {} MiB", grown >> 20);
    }
    assert_eq!(committed_values(&mut client, "t", 0).await, written);
}
