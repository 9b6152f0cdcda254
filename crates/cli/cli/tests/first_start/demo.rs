//! `vltava dev demo`.

use serde_json::{Value, json};
use testkit::wait_until;

use super::local::{Started, free_ports, rejected};
use super::*;

/// A demo that has printed its page.
fn demo(directory: &Path, arguments: &[&str]) -> Node {
    let log = File::create(directory.join("log")).expect("a file can be made");
    let mut command = Command::new(VLTAVA);
    command.args(["dev", "demo"]).args(arguments).current_dir(directory).stdout(Stdio::piped()).stderr(log);
    let mut child = command.stdin(Stdio::null()).spawn().expect("the program runs");

    let mut output = BufReader::new(child.stdout.take().expect("it is a pipe"));
    let mut page = String::new();
    while !page.contains("Ctrl-C stops") {
        assert_ne!(output.read_line(&mut page).expect("text"), 0, "it has ended: {page}{}", log_of(directory));
    }
    Node { child, page, _output: output }
}

fn json_of(port: u16, arguments: &[&str]) -> Value {
    serde_json::from_str(&ask(port, &[arguments, &["--json"]].concat(), "")).expect("JSON")
}

#[tokio::test]
async fn demo_starts_a_node_fills_it_and_removes_only_its_own_topics() {
    let (directory, port) = (tempfile::tempdir().expect("a directory"), free_ports());
    let server = format!("localhost:{port}");
    let registry = format!("http://localhost:{}", port - 1011);
    let running = demo(directory.path(), &["-b", &server]);
    assert!(running.page.contains(&format!("http://localhost:{}", port - 12)), "{}", running.page);

    for (topic, field) in [("iot-readings", "celsius"), ("sessions-searches", "query"), ("analytics-refunds", "cents")]
    {
        let value = ask(port, &["consume", topic, "-n", "1", "--registry", &registry], "");
        assert!(serde_json::from_str::<Value>(&value).expect("JSON").get(field).is_some(), "{value}");
    }
    assert!(ask(port, &["topics", "describe", "fraud-holders"], "").contains("compact"));
    assert!(!ask(port, &["consume", "logs-backend", "--follow", "-n", "1"], "").is_empty());
    let dead_letter = ["consume", "dlq.fraud-reviews", "--from", "earliest", "--follow", "-n", "1", "--format", "%k"];
    assert_eq!(ask(port, &dead_letter, ""), "9999");
    let indexer = async || ask(port, &["groups", "describe", "vltava-demo-indexer"], "");
    let has_both = |text: &String| text.contains("vltava-demo-indexer-1") && text.contains("vltava-demo-indexer-2");
    wait_until("two members share the logs", indexer, has_both).await;

    // The results of the last minute have the planted events.
    let result = |topic: &str, columns: &str| {
        ask(port, &["consume", topic, "--from", "earliest", "--follow", "-n", "1"], "");
        let query = format!("SELECT DISTINCT {columns} FROM \"{topic}\"");
        ask(port, &["sql", &query, "--csv"], "").replace('"', "").lines().skip(1).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(result("iot-too-warm", "_key, shop"), "fridge-3,brno");
    assert_eq!(result("fraud-alerts", "paid_in <> withdrew_in AND holder NOT NULL"), "1");
    assert_eq!(result("sessions-funnel", "visitors >= carts AND carts >= checkouts"), "1");
    assert_eq!(result("logs-error-counts", "errors > 0") + &result("analytics-revenue", "revenue > sales"), "11");
    let alerts = async || result("alerts-cpu", "_key, state");
    wait_until("the alert fires and ends", alerts, |it| it == "db-1,firing db-1,ended").await;

    let busy = rejected(directory.path(), &["dev", "demo", "--remove", "-b", &server]);
    assert!(busy.contains("stop the running demo first"), "{busy}");
    ask(port, &["produce", "logs-mine"], "kept\n");
    running.stop("-INT");
    assert!(directory.path().join("vltava-data/.kafka_cleanshutdown").exists(), "{}", log_of(directory.path()));

    // A second run continues in the same topics, now on a node that was already running.
    let node = Started::serve(directory.path(), &["--port", &port.to_string(), "--json"]);
    demo(tempfile::tempdir().expect("a directory").path(), &["-b", &server, "--registry", &registry]).stop("-TERM");
    ask(port, &["topics", "delete", "iot-devices"], "");
    ask(port, &["produce", "iot-devices"], "mine\n");

    let user_connector = ["produce", "vltava-demo-connect-config", "--key", "connector-mine", "--null", "NULL"];
    ask(port, &user_connector, "{\"properties\":{}}\n");
    let removed = json_of(port, &["dev", "demo", "--remove", "--registry", &registry]);
    let counts = ["topics", "subjects", "groups"].map(|it| removed[it].as_array().map(Vec::len));
    assert_eq!((counts, &removed["kept"]), ([Some(20), Some(3), Some(3)], &json!(["iot-devices"])), "{removed}");
    assert_eq!(removed["kept_connectors"], json!(["mine"]));
    ask(port, &user_connector, "NULL\n");
    assert!(ask(port, &["dev", "demo", "--remove", "--registry", &registry], "").contains("deleted the topics of"));
    let refused = rejected(directory.path(), &["dev", "demo", "-b", &server]);
    assert!(refused.contains("topics that it did not create: iot-devices; nothing was changed"), "{refused}");
    assert_eq!(ask(port, &["consume", "logs-mine"], "") + &ask(port, &["consume", "iot-devices"], ""), "kept\nmine\n");
    assert!(!ask(port, &["topics", "list"], "").contains("fraud"));
    node.stop();
}

#[test]
fn demo_does_not_write_to_another_machine_unless_a_flag_names_it() {
    let output = Command::new(VLTAVA).args(["dev", "demo"]).env("VLTAVA_BROKERS", "prod.invalid:9092").output();
    let errors = String::from_utf8(output.expect("it runs").stderr).expect("text");
    assert!(errors.contains("prod.invalid:9092, is not on this machine"), "{errors}");
}
