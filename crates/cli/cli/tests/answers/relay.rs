//! Relays between the caller and a server. They note each kind of request, and fail the one that the test chooses.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use vltava_client::NodeApiVersions;

/// A connection needs these before any other request, so their failure equals an unreachable broker.
const HANDSHAKE: [&str; 3] = ["ApiVersions", "SaslHandshake", "SaslAuthenticate"];
const HTTP_FAILURE: &[u8] = b"HTTP/1.1 500 Internal Server Error\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";

/// What all relays share.
#[derive(Debug, Default)]
pub(super) struct Switches {
    /// The requests so far: the name of a Kafka API, or a service with a method and a path.
    pub(super) seen: BTreeSet<String>,
    /// The request that fails, on every server.
    pub(super) failing: Option<String>,
    /// The broker whose relay closes each connection at its next request.
    pub(super) unreachable: Option<i32>,
    /// The isolation levels of the ListOffsets requests for an earliest offset.
    pub(super) isolations_of_starts: BTreeSet<u8>,
}

/// What is behind a relay.
#[derive(Clone, Copy, Debug)]
pub(super) enum Server {
    Broker(i32),
    Service(&'static str),
}

impl Switches {
    /// Notes a request, and returns whether it must fail.
    fn fails(&mut self, request: String) -> bool {
        let fails = self.failing.as_ref() == Some(&request);
        self.seen.insert(request);
        fails
    }
}

/// Starts a relay that runs until the test ends, and returns its address.
pub(super) async fn start(server: Server, target: SocketAddr, switches: &Arc<Mutex<Switches>>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let switches = switches.clone();
    tokio::spawn(async move {
        while let Ok((caller, _)) = listener.accept().await {
            // Either side may disconnect at any time, so the result does not matter.
            tokio::spawn(relay(caller, server, target, switches.clone()));
        }
    });
    address
}

async fn relay(
    caller: TcpStream,
    server: Server,
    target: SocketAddr,
    switches: Arc<Mutex<Switches>>,
) -> io::Result<()> {
    let upstream = TcpStream::connect(target).await?;
    caller.set_nodelay(true)?;
    upstream.set_nodelay(true)?;
    match server {
        Server::Broker(id) => relay_kafka(caller, upstream, id, &switches).await,
        Server::Service(name) => relay_http(caller, upstream, name, &switches).await,
    }
}

/// A failing request gets a response without a body. The client does not retry that, so no case waits for a timeout.
async fn relay_kafka(
    mut caller: TcpStream,
    mut broker: TcpStream,
    id: i32,
    switches: &Mutex<Switches>,
) -> io::Result<()> {
    let (mut from_caller, mut to_caller) = caller.split();
    let (mut from_broker, mut to_broker) = broker.split();
    let failing_correlation_ids: Mutex<BTreeSet<Vec<u8>>> = Mutex::default();

    let requests = async {
        while let Ok(request) = read_frame(&mut from_caller).await {
            if switches.lock().unwrap().unreachable == Some(id) {
                break;
            }
            let api = NodeApiVersions::api_name(i16::from_be_bytes([request[0], request[1]])).unwrap();
            if !HANDSHAKE.contains(&api) && switches.lock().unwrap().fails(api.to_owned()) {
                failing_correlation_ids.lock().unwrap().insert(request[4..8].to_vec());
            }
            if api == "ListOffsets" {
                switches.lock().unwrap().isolations_of_starts.extend(isolation_of_start(&request));
            }
            write_frame(&mut to_broker, &request).await?;
        }
        Ok::<(), io::Error>(())
    };
    let responses = async {
        while let Ok(mut response) = read_frame(&mut from_broker).await {
            if failing_correlation_ids.lock().unwrap().remove(&response[..4]) {
                response.truncate(4);
            }
            write_frame(&mut to_caller, &response).await?;
        }
        Ok::<(), io::Error>(())
    };
    tokio::select! {
        result = requests => result,
        result = responses => result,
    }
}

/// The isolation level of a ListOffsets request in a flexible version, if it has the timestamp for the earliest offset.
fn isolation_of_start(request: &[u8]) -> Option<u8> {
    const EARLIEST: [u8; 8] = (-2_i64).to_be_bytes();
    let client_id_length = usize::from(u16::from_be_bytes([request[8], request[9]]));
    // The client id is followed by the header's empty tagged fields, and by the replica id.
    let (isolation, topics) = request.get(10 + client_id_length + 1 + 4..)?.split_first()?;
    topics.windows(EARLIEST.len()).any(|bytes| bytes == EARLIEST).then_some(*isolation)
}

async fn read_frame(source: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; source.read_u32().await? as usize];
    source.read_exact(&mut frame).await?;
    Ok(frame)
}

async fn write_frame(sink: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> io::Result<()> {
    let length = u32::try_from(frame.len()).unwrap().to_be_bytes();
    sink.write_all(&[&length[..], frame].concat()).await
}

/// The clients send one request at a time, and its first line in one piece.
async fn relay_http(
    mut caller: TcpStream,
    mut service: TcpStream,
    name: &str,
    switches: &Mutex<Switches>,
) -> io::Result<()> {
    let mut request = vec![0; 16 << 10];
    let mut response = vec![0; 16 << 10];
    loop {
        tokio::select! {
            length = caller.read(&mut request) => {
                let bytes = &request[..length?];
                if bytes.is_empty() {
                    return Ok(());
                }
                let route = method_and_path(bytes);
                if route.is_some_and(|route| switches.lock().unwrap().fails(format!("{name} {route}"))) {
                    return caller.write_all(HTTP_FAILURE).await;
                }
                service.write_all(bytes).await?;
            }
            length = service.read(&mut response) => {
                let bytes = &response[..length?];
                if bytes.is_empty() {
                    return Ok(());
                }
                caller.write_all(bytes).await?;
            }
        }
    }
}

fn method_and_path(bytes: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(bytes);
    text.lines().next()?.strip_suffix(" HTTP/1.1").map(str::to_owned)
}
