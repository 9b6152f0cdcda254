//! The web console inside a node.

use std::io::Read;
use std::net::{TcpListener, TcpStream};

use super::*;

fn listeners() -> String {
    format!("listeners=PLAINTEXT://localhost:{},CONTROLLER://localhost:0", free_port())
}

#[test]
fn the_start_page_names_a_console_that_reaches_the_node_and_its_registry() {
    let directory = tempfile::tempdir().expect("a directory");
    let services = ["--set", "vltava.console.listener=localhost:0", "--set", "vltava.registry.listener=localhost:0"];
    let timeout = format!("vltava.console.page.timeout.ms={}", testkit::DEADLINE.as_millis());
    let node = Node::start(directory.path(), &[&["--set", &listeners(), "--set", &timeout], &services[..]].concat());
    let line = node.page.lines().find(|line| line.starts_with("  console"));
    let (_, address) = line.and_then(|line| line.split_once("http://")).expect("the page has the URL");
    for (path, text) in [("/topics", "No topics yet"), ("/schemas?as=json", r#""subjects":[]"#)] {
        let (mut stream, mut response) = (TcpStream::connect(address).expect("the console listens"), String::new());
        write!(stream, "GET {path} HTTP/1.1\r\nConnection: close\r\n\r\n").expect("sent");
        stream.read_to_string(&mut response).expect("a response");
        assert!(response.starts_with("HTTP/1.1 200") && response.contains(text), "{response}");
    }
    node.stop("-TERM");
}

#[test]
fn a_node_runs_without_a_console_whose_port_is_taken() {
    let (directory, taken) =
        (tempfile::tempdir().expect("a directory"), TcpListener::bind("127.0.0.1:0").expect("a port"));
    let console = format!("vltava.console.listener={}", taken.local_addr().expect("an address"));
    Node::start(directory.path(), &["--set", &listeners(), "--set", &console]).stop("-TERM");
    let log = log_of(directory.path());
    assert_eq!(log.matches("runs without its console").count(), 1, "{log}");
}

#[test]
fn a_console_with_a_login_does_not_use_an_open_registry() {
    let directory = tempfile::tempdir().expect("a directory");
    let keys =
        ["console.listener=localhost:0", "registry.listener=localhost:0", "console.http.authentication=required"];
    let keys: Vec<String> = keys.map(|key| format!("vltava.{key}")).into_iter().chain([listeners()]).collect();
    Node::start(directory.path(), &keys.iter().flat_map(|key| ["--set", key]).collect::<Vec<_>>()).stop("-TERM");
    let log = log_of(directory.path());
    assert!(log.contains("does not use the registry service"), "{log}");
}
