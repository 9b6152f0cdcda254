//! A node knows its own directories: it notices their deletion, and never puts two topics into one.

use testkit::eventually;

use super::*;

fn serve(directory: &Path, port: u16) -> Node {
    Node::start(directory, &["--set", &format!("listeners=PLAINTEXT://localhost:{port}")])
}

#[tokio::test]
async fn idle_node_stops_when_its_data_is_deleted_and_starts_afresh() {
    let (directory, port) = (tempfile::tempdir().expect("a directory"), free_port());
    let mut node = serve(directory.path(), port);
    // In one step, as the node's own writes could make a deletion fail.
    std::fs::rename(directory.path().join("vltava-data"), directory.path().join("trash")).expect("it is moved");

    eventually("the node stops", async || node.child.try_wait().expect("a status").is_some()).await;
    assert!(!node.child.wait().expect("it has ended").success());
    let log = log_of(directory.path());
    assert!(log.contains("fatal error") && log.contains("vltava-data has been deleted"), "{log}");

    let node = serve(directory.path(), port);
    ask(port, &["produce", "new"], "x\n");
    node.stop("-TERM");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn topic_that_differs_only_in_case_is_rejected_or_stays_offline() {
    let (directory, port) = (tempfile::tempdir().expect("a directory"), free_port());
    let node = serve(directory.path(), port);
    ask(port, &["produce", "orders"], "1\n");
    ask(port, &["topics", "create", "Orders"], "");
    node.stop("-TERM");

    // With this name, the node takes the directory for one that ignores case.
    let data = directory.path().join("vltava-data");
    std::fs::hard_link(data.join("meta.properties"), data.join("META.PROPERTIES")).expect("a link");
    let node = serve(directory.path(), port);
    let log = async || log_of(directory.path());
    testkit::wait_until("the older topic is offline", log, |it| it.contains("orders-0 has the same name there")).await;
    let message =
        local::rejected(directory.path(), &["topics", "create", "ORDERS", "-b", &format!("localhost:{port}")]);
    assert!(message.contains("the log directory ignores case"), "{message}");

    ask(port, &["topics", "delete", "Orders"], "");
    assert_eq!(ask(port, &["consume", "orders"], ""), "1\n");
    ask(port, &["topics", "delete", "orders"], "");
    ask(port, &["produce", "ORDERS"], "2\n");
    assert_eq!(ask(port, &["consume", "ORDERS"], ""), "2\n");
    node.stop("-TERM");
}
