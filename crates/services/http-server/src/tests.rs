//! The server's limits and guards, over plain sockets.

use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::{get, post};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use runtime::Random;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::Notify;

use crate::{Body, Delivery, HttpError, OpenAccess, Outcome, Properties, Server, ServerConfig};

/// The same as `testkit::DEADLINE`; this crate does not depend on `testkit`.
const DEADLINE: Duration = Duration::from_secs(120);

async fn serve(router: Router, set: &[(&str, &str)]) -> Server {
    let properties: Properties = set.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    let config = ServerConfig::from_properties(&properties, "127.0.0.1:0").unwrap();
    let router = router
        .route("/", get(async || "ok"))
        .route("/panic", get(async || -> &str { panic!("a handler fails") }))
        .route("/json", post(async |body: Body| Ok::<_, HttpError>(body.json()?.to_string())));
    Server::bind(config).await.unwrap().serve(router, Arc::new(OpenAccess::default()))
}

async fn send(server: &Server, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(server.address()).await.unwrap();
    stream.write_all(text.as_bytes()).await.unwrap();
    stream
}

/// What arrives until the server closes or resets the connection.
async fn rest(mut stream: TcpStream) -> String {
    let mut bytes = Vec::new();
    let _ = tokio::time::timeout(DEADLINE, stream.read_to_end(&mut bytes)).await.unwrap();
    String::from_utf8(bytes).unwrap()
}

async fn call(server: &Server, target: &str, headers: &str, body: &str) -> String {
    rest(send(server, &format!("{target} HTTP/1.1\r\nConnection: close\r\n{headers}\r\n{body}")).await).await
}

#[tokio::test]
async fn errors_are_json_and_a_panic_costs_one_request() {
    let server = serve(Router::new(), &[("http.max.request.bytes", "200")]).await;
    let (deep, chunked) = ("[".repeat(65) + &"]".repeat(65), format!("c9\r\n{}\r\n0\r\n\r\n", " ".repeat(201)));
    for (target, headers, body, code) in [
        ("GET /nothing", "", "", 404),
        ("PUT /", "", "", 405),
        ("GET /panic", "", "", 500),
        ("POST /json", "Content-Length: 1\r\n", "{", 400),
        ("POST /json", "Content-Length: 130\r\n", &deep, 400),
        ("POST /json", "Content-Length: 201\r\n", "", 413),
        ("POST /json", "Transfer-Encoding: chunked\r\n", &chunked, 413),
    ] {
        let response = call(&server, target, headers, body).await;
        assert!(response.contains(&format!(r#"{{"error_code":{code},"#)), "{target}: {response}");
    }
    let both =
        rest(send(&server, "GET /panic HTTP/1.1\r\n\r\nGET / HTTP/1.1\r\nConnection: close\r\n\r\n").await).await;
    assert!(both.starts_with("HTTP/1.1 500") && both.ends_with("ok"), "{both}");
}

#[tokio::test]
async fn pages_of_other_sites_are_rejected() {
    let set = [("http.allowed.hosts", "proxy.test"), ("access.control.allow.origin", "https://ui.test")];
    let server = serve(Router::new(), &set).await;
    for (headers, expected) in [
        ("Host: localhost:1\r\nOrigin: http://localhost:1\r\n", "200 OK"),
        ("Host: [::1]:1\r\n", "200 OK"),
        ("Host: proxy.test\r\n", "200 OK"),
        ("Host: other.test:1\r\n", "403"),
        ("Host: localhost:1\r\nOrigin: http://localhost:2\r\n", "403"),
        ("Host: localhost:1\r\nOrigin: null\r\n", "403"),
        ("Host: localhost:1\r\nOrigin: https://ui.test\r\n", "access-control-allow-origin: https://ui.test"),
    ] {
        let response = call(&server, "GET /", headers, "").await;
        assert!(response.contains(expected), "{headers}: {response}");
    }
}

/// Requests a tracked response of this size, and waits for its first byte. The client's kernel takes only a few KiB.
async fn tracked(bytes: usize, headers: &str) -> (Server, TcpStream, Delivery) {
    let delivery = Delivery::default();
    let tracked = delivery.clone();
    let handler = async move || (axum::Extension(tracked.tracker()), "x".repeat(bytes));
    let server = serve(Router::new().route("/tracked", get(handler)), &[]).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(2048).unwrap();
    let mut stream = socket.connect(server.address()).await.unwrap();
    stream.write_all(format!("GET /tracked HTTP/1.1\r\n{headers}\r\n").as_bytes()).await.unwrap();
    stream.peek(&mut [0]).await.unwrap();
    (server, stream, delivery)
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn written_response_that_the_client_never_acknowledges_is_lost() {
    for headers in ["", "Connection: close\r\n"] {
        let (_server, _stream, delivery) = tracked(10_000, headers).await;
        assert_eq!(delivery.settle(Duration::from_millis(50)).await, Outcome::Lost, "{headers}");
    }
}

#[tokio::test]
async fn reset_is_seen_after_the_server_has_closed_the_connection() {
    let timeout = Duration::from_secs(60);
    let (_server, stream, delivery) = tracked(10_000, "Connection: close\r\n").await;
    drop(stream);
    assert!(matches!(delivery.settle(timeout).await, Outcome::Reset | Outcome::Lost));
    let (_server, stream, delivery) = tracked(10_000, "Connection: close\r\n").await;
    assert!(rest(stream).await.len() > 10_000);
    assert_eq!(delivery.settle(timeout).await, Outcome::Received);
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn reset_proves_a_loss_only_without_the_acknowledgement() {
    let timeout = Duration::from_secs(60);
    let (_server, stream, delivery) = tracked(100_000, "").await;
    drop(stream);
    assert_eq!(delivery.settle(timeout).await, Outcome::Lost);

    // This is how HAProxy ends a connection that it no longer needs.
    let (_server, mut stream, delivery) = tracked(1, "").await;
    while stream.read_u8().await.unwrap() != b'\r' {}
    assert!(stream.read(&mut [0; 1000]).await.unwrap() > 0);
    stream.set_zero_linger().unwrap();
    drop(stream);
    assert_ne!(delivery.settle(timeout).await, Outcome::Lost);
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Sends a body in chunks of this size. Returns the head and the body of the response.
async fn echo(server: &Server, headers: &str, body: &[u8], chunk_bytes: usize) -> (String, Vec<u8>) {
    let head = format!("POST /echo HTTP/1.1\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n{headers}\r\n");
    let mut request = head.into_bytes();
    for chunk in body.chunks(chunk_bytes).chain([&[][..]]) {
        request.extend([format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat());
    }
    let mut stream = send(server, "").await;
    stream.write_all(&request).await.unwrap();
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response).await;
    let body = response.split_off(response.windows(4).position(|it| it == b"\r\n\r\n").unwrap() + 4);
    (String::from_utf8(response).unwrap(), body)
}

async fn serve_echo() -> Server {
    let router = Router::new().route("/echo", post(async |body: Body| body.bytes().clone()));
    serve(router, &[("http.max.request.bytes", "300000")]).await
}

#[tokio::test]
async fn any_body_survives_gzip_in_both_directions() {
    let server = serve_echo().await;
    for seed in 0..20 {
        let random = Random::seeded(seed);
        let below = |limit: u64| random.next_u64() % limit;
        let alphabet = 1 + below(255);
        let plain = Vec::from_iter((0..below(1 << (seed % 18))).map(|_| below(alphabet) as u8));
        // A gzip file may consist of several members.
        let (first, second) = plain.split_at(below(plain.len() as u64 + 1) as usize);
        let sent = [gzip(first), gzip(second)].concat();

        let headers = "Content-Encoding: gzip\r\nAccept-Encoding: br, gzip;q=0.5\r\n";
        let (head, mut body) = echo(&server, headers, &sent, 1 + below(sent.len() as u64) as usize).await;
        assert_eq!(head.contains("content-encoding: gzip"), plain.len() >= 1024, "seed {seed}: {head}");
        if plain.len() >= 1024 {
            GzDecoder::new(&std::mem::take(&mut body)[..]).read_to_end(&mut body).unwrap();
        }
        assert!(body == plain, "seed {seed}: {head}");
    }
}

#[tokio::test]
async fn compressed_body_is_limited_and_checked() {
    let server = serve_echo().await;
    let valid = gzip(&[b'x'; 2000]);
    for (headers, body, expected) in [
        ("Content-Encoding: gzip\r\n", &gzip(&vec![0; 1 << 20])[..], "413"),
        ("Content-Encoding: gzip\r\n", &valid[..valid.len() - 1], "400"),
        ("Content-Encoding: gzip\r\n", b"this is not compressed", "400"),
        ("Content-Encoding: br\r\n", &valid, "415"),
        ("Content-Encoding: UTF-8\r\n", b"text", "200"),
        ("Content-Encoding: gzip\r\nAccept-Encoding: gzip;q=0\r\n", &valid, "content-length: 2000"),
    ] {
        let (head, _) = echo(&server, headers, body, usize::MAX).await;
        assert!(head.contains(expected), "{headers}: {head}");
    }
}

#[tokio::test]
async fn slow_clients_are_disconnected() {
    let server = serve(Router::new(), &[("http.idle.timeout.ms", "50")]).await;
    assert_eq!(rest(send(&server, "GET / HT").await).await, "");
    let response = call(&server, "POST /json", "Content-Length: 9\r\n", "{").await;
    // On a busy machine the head can time out first.
    assert!(response.is_empty() || response.starts_with("HTTP/1.1 408"), "{response}");
}

#[tokio::test]
async fn idle_connection_is_closed_for_a_new_one() {
    let server = serve(Router::new(), &[("http.max.connections", "1")]).await;
    let idle = send(&server, "").await;
    assert!(call(&server, "GET /", "", "").await.ends_with("ok"));
    assert_eq!(rest(idle).await, "");
}

#[tokio::test]
async fn a_stop_lets_running_requests_complete() {
    let (started, released) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let (start, release) = (started.clone(), released.clone());
    let handler = async move || {
        start.notify_one();
        release.notified().await;
        "done"
    };
    let server = serve(Router::new().route("/slow", get(handler)), &[]).await;
    let (idle, running) = (send(&server, "").await, send(&server, "GET /slow HTTP/1.1\r\n\r\n").await);
    started.notified().await;
    let stopped = tokio::spawn(server.stop());
    assert_eq!(rest(idle).await, "");
    released.notify_one();
    assert!(rest(running).await.ends_with("done"));
    stopped.await.unwrap();
}

#[tokio::test]
async fn a_streamed_response_outlives_the_idle_timeout() {
    // The parts take 150 s, and the idle timeout is 60 s. Time is virtual only while nothing waits for a socket.
    let parts = || {
        tokio::time::pause();
        futures_util::stream::unfold(0, async |sent| {
            tokio::time::sleep(Duration::from_secs(2)).await;
            if sent == 75 {
                tokio::time::resume();
                return None;
            }
            Some((Ok::<_, HttpError>(format!("part {sent};")), sent + 1))
        })
    };
    let router = Router::new().route("/stream", get(move || async move { axum::body::Body::from_stream(parts()) }));
    let server = serve(router, &[]).await;

    let mut stream = send(&server, "GET /stream HTTP/1.1\r\nConnection: close\r\n\r\n").await;
    let mut response = String::new();
    let deadline = DEADLINE + Duration::from_secs(152);
    tokio::time::timeout(deadline, stream.read_to_string(&mut response)).await.unwrap().unwrap();
    assert!(response.contains("part 74;"), "{response}");
}
