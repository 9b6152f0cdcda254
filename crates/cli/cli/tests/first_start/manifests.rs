//! `vltava apply` against a node without a file. `interop/manifests` tests it in depth.

use super::*;

const TOPIC: &str = "\
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata:
  name: invoices
spec:
  partitions: 3
  config:
    retention.ms: 2592000000
";

#[test]
fn apply_creates_a_topic_and_then_finds_it_unchanged() {
    let directory = tempfile::tempdir().expect("a directory");
    let port = free_port();
    let listeners = format!("listeners=PLAINTEXT://localhost:{port},CONTROLLER://localhost:0");
    let node = Node::start(directory.path(), &["--set", &listeners]);
    let file = directory.path().join("topic.yaml");
    std::fs::write(&file, TOPIC).expect("written");
    let apply = ["apply", "-f", file.to_str().expect("the path is text")];

    let first = ask(port, &apply, "");
    assert!(first.contains("created 1, changed 0, removed 0; 0 unchanged"), "{first}");
    // The write also waits until the broker knows the topic.
    ask(port, &["produce", "invoices", "--partition", "2"], "first\n");
    let second = ask(port, &apply, "");
    assert!(second.contains("no differences in 1 object"), "{second}");
    node.stop("-TERM");
}
