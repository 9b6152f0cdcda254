//! The Schema Registry inside a node and as its own process.

use std::io::Read;
use std::net::{TcpListener, TcpStream};

use super::*;

/// The response to a request to the registry whose URL is on the page.
fn call(page: &str, request: &str, body: &str) -> String {
    let line = page.lines().find(|line| line.starts_with("  registry") || line.starts_with("  listener"));
    let (_, address) = line.and_then(|line| line.split_once("http://")).expect("the page has the URL");
    let mut stream = TcpStream::connect(address).expect("the registry listens");
    let length = body.len();
    write!(stream, "{request} HTTP/1.1\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}").expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    response
}

#[test]
fn a_registry_in_a_node_and_one_alone_share_their_schemas() {
    let (directory, port) = (tempfile::tempdir().expect("a directory"), free_port());
    let listeners = format!("listeners=PLAINTEXT://localhost:{port},CONTROLLER://localhost:0");
    let node = Node::start(directory.path(), &["--set", &listeners, "--set", "vltava.registry.listener=localhost:0"]);
    let response = call(&node.page, "POST /subjects/s/versions", r#"{"schema": "\"int\""}"#);
    assert!(response.contains(r#""id":1,"#), "{response}");

    let mut command = Command::new(VLTAVA);
    command.args(["registry", "serve", "--set", "listeners=http://localhost:0", "--set"]);
    let alone = Node::run(command.arg(format!("kafkastore.bootstrap.servers=localhost:{port}")), directory.path());
    let response = call(&alone.page, "POST /subjects/s/versions", r#"{"schema": "\"long\""}"#);
    assert!(response.contains(r#""id":2,"#), "{response}");
    alone.stop("-TERM");
    assert!(call(&node.page, "GET /subjects/s/versions", "").ends_with("[1,2]"));
    node.stop("-TERM");
}

#[test]
fn a_node_runs_without_a_registry_whose_port_is_taken() {
    let (directory, taken) =
        (tempfile::tempdir().expect("a directory"), TcpListener::bind("127.0.0.1:0").expect("a port"));
    let listeners = format!("listeners=PLAINTEXT://localhost:{},CONTROLLER://localhost:0", free_port());
    let registry = format!("vltava.registry.listener={}", taken.local_addr().expect("an address"));
    Node::start(directory.path(), &["--set", &listeners, "--set", &registry]).stop("-TERM");
    let log = log_of(directory.path());
    assert_eq!(log.matches("runs without its registry").count(), 1, "{log}");
}
