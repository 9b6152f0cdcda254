//! TLS: invalid, unfinished and repeated handshakes, and invalid certificates.

use std::net::SocketAddr;

use testkit::{Authority, Client};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

use crate::hostile::logins::metadata;
use crate::hostile::stage::{Row, Stage, frame, reaction, row};

/// 2020, in seconds since 1970.
const PAST: u64 = 1_577_836_800;
const METADATA: i16 = 3;
/// The beginning of a ClientHello: a record of 165 bytes.
const HELLO: &[u8] = &[0x16, 3, 1, 0, 0xa5, 1, 0, 0, 0xa1, 3, 3];
/// A complete record with an empty ClientHello.
const EMPTY_HELLO: &[u8] = &[0x16, 3, 1, 0, 4, 1, 0, 0, 0];

pub const ROWS: &[Row] = &[
    row!("a request in the clear where TLS is spoken", "closed", async |it: &Stage| {
        let mut client = Client::connect(it.encrypted()).await;
        reaction(&mut client, &frame(METADATA, 1, &[0xff; 6])).await
    }),
    row!("five hundred handshakes that nobody ends", "others are served", async |it: &Stage| {
        let mut crowd = Vec::new();
        for _ in 0..500 {
            let mut client = Client::connect(it.encrypted()).await;
            client.send_raw(HELLO).await;
            crowd.push(client);
        }
        it.others().await
    }),
    row!("a certificate that is believed", "NONE", async |it: &Stage| show(it, it.authority().issue("alice")).await),
    row!("a certificate that has expired", "closed", async |it: &Stage| {
        show(it, it.authority().issue_until("alice", PAST)).await
    }),
    row!("a certificate of an authority of one's own", "closed", async |it: &Stage| {
        show(it, Authority::default().issue("alice")).await
    }),
    row!("a handshake in the middle of a conversation", "NONE, then closed", async |it: &Stage| {
        let (address, interject) = carrier(it).await;
        let mut client = Client::connect_tls(address, it.authority().client(None)).await.expect("a handshake");
        let before = metadata(&mut client).await;
        interject.send(EMPTY_HELLO.to_vec()).expect("the carrier is there");
        // The next request arrives after those bytes, or finds the connection closed.
        let after = metadata(&mut client).await;
        format!("{before}, then {after}")
    }),
];

/// The result for a client that presents this private key and certificate.
async fn show(it: &Stage, pair: (String, String)) -> String {
    // In TLS 1.3, the server rejects a certificate after the client has finished its handshake.
    match Client::connect_tls(it.encrypted(), it.authority().client_with(Some(pair))).await {
        Ok(mut client) => metadata(&mut client).await,
        Err(_) => "closed".to_owned(),
    }
}

/// A proxy between a client and the node, which injects bytes once into the stream to the node.
async fn carrier(it: &Stage) -> (SocketAddr, oneshot::Sender<Vec<u8>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let (address, node) = (listener.local_addr().expect("it has an address"), it.encrypted());
    let (interject, interjection) = oneshot::channel::<Vec<u8>>();
    tokio::spawn(async move {
        let (client, _) = listener.accept().await.expect("the client comes");
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_node, mut to_node) = TcpStream::connect(node).await.expect("the node listens").into_split();
        let forth = async {
            let said = tokio::select! {
                // The injection has priority, so that the client's later bytes follow it.
                biased;
                said = interjection => said.unwrap_or_default(),
                _ = tokio::io::copy(&mut from_client, &mut to_node) => return,
            };
            // The node may close the connection at any time from here on.
            if to_node.write_all(&said).await.is_ok() {
                let _ = tokio::io::copy(&mut from_client, &mut to_node).await;
            }
        };
        tokio::select! {
            _ = tokio::io::copy(&mut from_node, &mut to_client) => {}
            () = forth => {}
        }
    });
    (address, interject)
}
