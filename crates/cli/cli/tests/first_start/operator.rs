//! `vltava operator` against a node and a mock of the Kubernetes API server. `deploy/checks/operator` uses a real one.

use std::io::Read;
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{self, Sender};

use serde_json::{Value, json};

use super::*;

fn topic() -> Value {
    json!({
        "apiVersion": "kafka.strimzi.io/v1",
        "kind": "KafkaTopic",
        "metadata": {
            "name": "invoices",
            "namespace": "shop",
            "uid": "topic-1",
            "resourceVersion": "1",
            "generation": 1,
            "creationTimestamp": "2026-01-01T00:00:00Z",
            "labels": { "strimzi.io/cluster": "shop" },
        },
        "spec": { "partitions": 3, "config": { "retention.ms": 2_592_000_000_u64 } },
    })
}

/// Serves one request. The namespace has one `KafkaTopic`, and each new status of it goes to `statuses`.
fn respond(stream: TcpStream, statuses: &Sender<Value>) -> std::io::Result<()> {
    let mut reader = BufReader::new(&stream);
    let mut head = String::new();
    while reader.read_line(&mut head)? > "\r\n".len() {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let mut body: Value = serde_json::from_slice(&body).unwrap_or_default();

    let mut words = head.split(' ');
    let method = words.next().unwrap_or_default();
    let url = words.next().unwrap_or_default();
    let list = |items: &[Value]| json!({ "metadata": { "resourceVersion": "1" }, "items": items });
    let (status, response) = match method {
        // Nothing changes, so a watch stays silent until the operator closes it.
        "GET" if url.contains("watch=true") => {
            (&stream).write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n")?;
            return reader.read_to_end(&mut Vec::new()).map(drop);
        }
        "GET" if url.contains("/kafkatopics?") => (200, list(&[topic()])),
        "GET" if url.contains("/kafkausers?") => (200, list(&[])),
        "GET" => (404, json!({})),
        "PATCH" if url.ends_with("/kafkatopics/invoices/status") => {
            let _ = statuses.send(body[1]["value"].take());
            (200, topic())
        }
        // The Lease and the Events.
        _ => {
            body["metadata"]["uid"] = json!("stored");
            (200, body)
        }
    };
    write!(&stream, "HTTP/1.1 {status} Status\r\nconnection: close\r\n\r\n{response}")
}

/// Kills the process when the test ends.
struct Operator(Child);

impl Drop for Operator {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn operator_creates_the_topic_of_a_resource_and_reports_it_ready() {
    let directory = tempfile::tempdir().expect("a directory");
    let port = free_port();
    let listeners = format!("listeners=PLAINTEXT://localhost:{port},CONTROLLER://localhost:0");
    let node = Node::start(directory.path(), &["--set", &listeners]);

    let api_server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", api_server.local_addr().expect("an address"));
    let (sender, statuses) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in api_server.incoming().flatten() {
            let sender = sender.clone();
            std::thread::spawn(move || respond(stream, &sender));
        }
    });

    let mut command = Command::new(VLTAVA);
    command.args(["operator", "--cluster", "shop", "--namespace", "shop", "--kubernetes-url", &url]);
    command.args(["--bootstrap-server", &format!("localhost:{port}")]);
    let _operator = Operator(command.spawn().expect("the program runs"));

    let status = statuses.recv_timeout(testkit::DEADLINE).expect("the operator writes a status");
    assert_eq!(status["conditions"][0]["type"], "Ready", "{status}");
    assert_eq!(status["conditions"][0]["status"], "True", "{status}");
    // The write also waits until the broker knows the topic. One that it created itself would have one partition.
    ask(port, &["produce", "invoices", "--partition", "2"], "first\n");
    let described = ask(port, &["topics", "describe", "invoices", "--json"], "");
    assert!(described.contains("2592000000"), "{described}");
    node.stop("-TERM");
}
