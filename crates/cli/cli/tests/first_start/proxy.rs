//! The REST proxy inside a node and as its own process.

use std::io::Read;
use std::net::{TcpListener, TcpStream};

use super::*;

/// The response to writing one record through the proxy whose URL is on the page.
fn produce(page: &str) -> String {
    let line = page.lines().find(|line| line.starts_with("  proxy") || line.starts_with("  listener"));
    let (_, address) = line.and_then(|line| line.split_once("http://")).expect("the page has the URL");
    let mut stream = TcpStream::connect(address).expect("the proxy listens");
    let body = r#"{"records":[{"value":{"page":"/"}}]}"#;
    let headers = format!("Connection: close\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    write!(stream, "POST /topics/clicks HTTP/1.1\r\n{headers}\r\n\r\n{body}").expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    response
}

#[test]
fn proxy_runs_in_a_node_from_a_file_and_from_variables() {
    let directory = tempfile::tempdir().expect("a directory");
    let servers = format!("localhost:{}", free_port());
    let listeners = format!("listeners=PLAINTEXT://{servers},CONTROLLER://localhost:0");
    let node = Node::start(directory.path(), &["--set", &listeners, "--set", "vltava.proxy.listener=localhost:0"]);
    let response = produce(&node.page);
    assert!(response.contains(r#""offset":0,"#), "{response}");

    let file = directory.path().join("kafka-rest.properties");
    std::fs::write(&file, format!("listeners=http://localhost:0\nbootstrap.servers=PLAINTEXT://{servers}\n"))
        .expect("written");
    let mut from_file = Command::new(VLTAVA);
    from_file.arg("kafka-rest-start").arg(file);
    let mut from_variables = Command::new(VLTAVA);
    from_variables.args(["proxy", "serve", "--from-env"]);
    from_variables.env("KAFKA_REST_LISTENERS", "http://localhost:0").env("KAFKA_REST_BOOTSTRAP_SERVERS", &servers);
    for (offset, mut command) in [(1, from_file), (2, from_variables)] {
        let alone = Node::run(&mut command, directory.path());
        let response = produce(&alone.page);
        assert!(response.contains(&format!(r#""offset":{offset},"#)), "{response}");
        alone.stop("-TERM");
    }
    node.stop("-TERM");
}

#[test]
fn node_runs_without_a_proxy_whose_port_is_taken() {
    let directory = tempfile::tempdir().expect("a directory");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let listeners = format!("listeners=PLAINTEXT://localhost:{},CONTROLLER://localhost:0", free_port());
    let proxy = format!("vltava.proxy.listener={}", taken.local_addr().expect("an address"));
    Node::start(directory.path(), &["--set", &listeners, "--set", &proxy]).stop("-TERM");
    let log = log_of(directory.path());
    assert_eq!(log.matches("runs without its proxy").count(), 1, "{log}");
}
