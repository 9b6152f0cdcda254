//! `vltava dev cluster`, the README's demonstration, and nodes with one role.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Output, Stdio};

use serde_json::Value;
use testkit::{TestCluster, eventually, free_port, stall_allowance_ms, wait_until};

use super::{LAST_LINE, Node, VLTAVA, ask, log_of};

const README: &str = include_str!("../../../../../README.md");
/// Client, controller and metrics ports, relative to `--port`.
const PORT_OFFSETS: [u16; 3] = [0, 100, 552];

/// A first port whose whole range is free. It lies above the ports of `free_port`, which other tests take.
fn free_range() -> u16 {
    let free = (30_000..30_090).step_by(3).find(|&first| {
        // The UDP socket reserves the range among test processes, until this one exits.
        let Ok(lock) = std::net::UdpSocket::bind(("127.0.0.1", first)) else { return false };
        std::mem::forget(lock);
        let mut ports = PORT_OFFSETS.iter().flat_map(|offset| (0..3).map(move |node| first + offset + node));
        ports.all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok())
    });
    free.expect("a free range of ports")
}

/// A running `vltava dev cluster`. Its standard error goes to the file `log`.
struct Cluster {
    child: Child,
    page: String,
    _output: BufReader<ChildStdout>,
}

impl Cluster {
    fn start(directory: &Path, arguments: &[&str], port: u16) -> Cluster {
        let log = File::create(directory.join("log")).expect("a file can be made");
        let mut command = Command::new(VLTAVA);
        command
            .args(arguments)
            .args([
                "--port",
                &port.to_string(),
                "--set",
                "vltava.registry.listener=",
                "--set",
                "vltava.console.listener=",
                "--set",
                "vltava.proxy.listener=",
            ])
            .current_dir(directory);
        // The defaults, unless threads are stalled on purpose.
        for (key, ms) in [("vltava.failure.detection.timeout.ms", 800), ("vltava.fitness.timeout.ms", 2_500)] {
            command.arg("--set").arg(format!("{key}={}", ms + stall_allowance_ms()));
        }
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log).spawn().expect("it runs");
        let mut output = BufReader::new(child.stdout.take().expect("a pipe"));
        let mut page = String::new();
        while !page.contains(LAST_LINE) && !page.ends_with("\n}\n") {
            assert_ne!(output.read_line(&mut page).expect("text"), 0, "it has exited: {page}{}", log_of(directory));
        }
        Cluster { child, page, _output: output }
    }

    /// Sends a signal and returns true if the exit code is 0.
    fn stop(&mut self, name: &str) -> bool {
        assert!(testkit::send_signal(name, self.child.id()));
        self.child.wait().expect("it exits").success()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Both fail only if it has exited already.
        let _ = (self.child.kill(), self.child.wait());
    }
}

fn is_listening(port: u16) -> bool {
    TcpStream::connect(("127.0.0.1", port)).is_ok()
}

/// Runs a command that must fail, and returns its standard error.
fn rejected(directory: &Path, arguments: &[&str]) -> String {
    let output = Command::new(VLTAVA).args(arguments).current_dir(directory).output().expect("it runs");
    assert!(!output.status.success(), "{arguments:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[tokio::test]
async fn the_readme_kills_a_leader_and_reads_everything_back() {
    let section = README.split_once("## A cluster\n").expect("the section").1;
    let block = section.split_once("```sh\n").and_then(|(_, rest)| rest.split_once("```")).expect("commands").0;
    assert_eq!(block.lines().count(), 5);
    let (first, rest) = block.split_once('\n').expect("several lines");
    let first: Vec<&str> = first.split_whitespace().skip(1).take_while(|word| *word != "#").collect();
    let (temporary, port) = (tempfile::tempdir().expect("a directory"), free_range());
    let directory = temporary.path();
    let mut cluster = Cluster::start(directory, &first, port);
    let servers = format!("localhost:{port},localhost:{},localhost:{}", port + 1, port + 2);
    assert!(cluster.page.contains(&format!("bootstrap.servers={servers}")), "{}", cluster.page);

    let script = format!("set -e\nvltava() {{ \"$VLTAVA\" \"$@\" --bootstrap-server localhost:{port}; }}\n{rest}");
    let variables = [("VLTAVA", VLTAVA), ("VLTAVA_TIMEOUT_MS", "120000")];
    let shell = Command::new("sh").args(["-c", &script]).envs(variables).current_dir(directory).output();
    let shell = shell.expect("a shell runs");
    let output = String::from_utf8_lossy(&shell.stdout);
    assert_eq!(
        output.lines().last().map(str::trim),
        Some("1000"),
        "{output}{}",
        String::from_utf8_lossy(&shell.stderr)
    );

    // The printed command restarts the node.
    wait_until("the exit is reported", async || log_of(directory), |it| it.contains("node 2 has exited (signal: 9"))
        .await;
    wait_until("the command is printed", async || log_of(directory), |it| it.ends_with("server.properties\n")).await;
    let file = log_of(directory).rsplit_once("vltava serve ").expect("a command").1.trim().to_owned();
    let under_replicated = async || ask(port, &["topics", "describe", "numbers", "--under-replicated"], "");
    wait_until("node 2 has left the ISR", under_replicated, |text: &String| text.matches("2,3,1").count() == 1).await;
    let second = directory.join("second-terminal");
    std::fs::create_dir(&second).expect("a directory");
    let restarted = Node::start(&second, &[&format!("../{file}")]);
    let under_replicated = async || ask(port + 1, &["topics", "describe", "numbers", "--under-replicated"], "");
    wait_until("the restarted node is in the ISR", under_replicated, |text| !text.contains("2,3,1")).await;
    restarted.stop("-TERM");
    assert!(cluster.stop("-INT"), "{}", log_of(directory));
    assert!(!(port..port + 3).any(is_listening));
}

#[tokio::test]
async fn a_second_run_reuses_the_data_and_no_node_outlives_the_command() {
    let (temporary, port) = (tempfile::tempdir().expect("a directory"), free_range());
    let directory = temporary.path();
    let arguments = ["dev", "cluster", "--dir", "my data", "--set", "num.partitions=2", "--json"];
    let mut cluster = Cluster::start(directory, &arguments, port);
    let first: Value = serde_json::from_str(&cluster.page).expect("one document");
    let nodes = first["nodes"].as_array().expect("a list");
    assert_eq!(nodes.len(), 3);
    ask(port + 2, &["produce", "t"], "kept\n");
    // The broker that responds may not have applied the topic's creation yet.
    let describe = async || {
        let mut command = Command::new(VLTAVA);
        command.args(["topics", "describe", "t", "--json", "-b", &format!("localhost:{port}")]);
        command.output().expect("it runs")
    };
    let described = wait_until("the topic is described", describe, |output: &Output| output.status.success()).await;
    let topic: Value = serde_json::from_slice(&described.stdout).expect("JSON");
    let partitions = topic["topics"][0]["partitions"].as_array().expect("partitions");
    assert_eq!((partitions.len(), partitions[0]["replicas"].as_array().map(Vec::len)), (2, Some(3)), "{topic}");
    for verb in [&["cluster", "describe"][..], &["api-versions"], &["logdirs", "describe"], &["quorum", "describe"]] {
        let json = ask(port + 1, &[verb, &["--json"]].concat(), "");
        assert_eq!(serde_json::from_str::<Value>(&json).expect("JSON")["errors"], Value::Array(Vec::new()), "{json}");
    }
    assert_eq!(
        ask(port, &["cluster", "describe"], "").matches("alive").count(),
        3,
        "no broker is called the controller"
    );
    let mut metrics = TcpStream::connect(("127.0.0.1", port + 552 + 2)).expect("the metrics port of node 3");
    std::io::Write::write_all(&mut metrics, b"GET /metrics HTTP/1.1\r\nConnection: close\r\n\r\n").expect("sent");
    let mut status = [0; 12];
    metrics.read_exact(&mut status).expect("a response");
    assert_eq!(&status, b"HTTP/1.1 200");

    let other_port = free_range();
    let busy = rejected(directory, &["dev", "cluster", "--dir", "my data", "--port", &other_port.to_string()]);
    assert!(busy.contains("another `vltava dev cluster` uses my data"), "{busy}");
    assert!(cluster.stop("-TERM"), "{}", log_of(directory));
    assert!(nodes.iter().all(|node| !testkit::send_signal("-0", &node["pid"])), "a node is still running");
    let resized = rejected(directory, &["dev", "cluster", "5", "--dir", "my data"]);
    assert!(resized.contains("holds a cluster of 3 nodes, not 5") && resized.contains("--dir"), "{resized}");

    let mut cluster = Cluster::start(directory, &arguments, other_port);
    assert_eq!(serde_json::from_str::<Value>(&cluster.page).expect("one document")["cluster_id"], first["cluster_id"]);
    assert_eq!(ask(other_port, &["consume", "t", "--group", "g", "--from", "earliest"], ""), "kept\n");
    assert!(!cluster.stop("-KILL"));
    let ports = || (other_port..other_port + 3).flat_map(|port| PORT_OFFSETS.map(|offset| port + offset));
    eventually("the nodes stop after their parent was killed", async || !ports().any(is_listening)).await;
}

#[test]
fn bad_arguments_are_rejected_before_anything_is_written() {
    let (directory, port) = (tempfile::tempdir().expect("a directory"), free_range());
    let _taken = TcpListener::bind(("127.0.0.1", port + 1)).expect("a free port");
    let (first, taken) = (port.to_string(), format!("port {}, the client port of node 2", port + 1));
    for (arguments, parts) in [
        (&["--port", &first][..], [taken.as_str(), "--port"]),
        (&["0"], ["0", "1..=9"]),
        (&["--port", "65535"], ["65535", "--port"]),
        (&["--set", "node.id=7"], ["--set node.id", "vltava serve"]),
        (&["--set", "num.partitions=many"], ["num.partitions", "many"]),
    ] {
        let message = rejected(directory.path(), &[&["dev", "cluster"], arguments].concat());
        assert!(parts.iter().all(|part| message.contains(part)), "{arguments:?}: {message}");
    }
    assert_eq!(std::fs::read_dir(directory.path()).expect("a directory").count(), 0);
}

#[test]
fn the_start_page_and_the_check_show_what_each_role_has() {
    let (controller, client) = (free_port(), free_port());
    let common = format!(
        "controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@localhost:{controller}\nlog.dirs=data\n\
         vltava.metrics.listener=\n"
    );
    let roles = [
        ("controller", format!("node.id=1\nlisteners=CONTROLLER://localhost:{controller}\nmetadata.log.dir=meta\n")),
        ("broker", format!("node.id=2\nlisteners=PLAINTEXT://localhost:{client}\n")),
    ];
    let [controller_node, broker_node] = roles.map(|(role, own)| {
        let directory = tempfile::tempdir().expect("a directory");
        let file = format!("process.roles={role}\n{own}{common}");
        std::fs::write(directory.path().join("server.properties"), file).expect("a file can be written");
        let run = |arguments: &[&str]| {
            let output = Command::new(VLTAVA).args(arguments).current_dir(directory.path()).output().expect("it runs");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            String::from_utf8(output.stdout).expect("text")
        };
        run(&["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", "server.properties"]);
        let check = run(&["serve", "server.properties", "--check"]);
        let json: Value =
            serde_json::from_str(&run(&["serve", "server.properties", "--check", "--json"])).expect("JSON");
        assert_eq!(json["roles"], serde_json::json!([role]));
        let node = Node::start(directory.path(), &["server.properties"]);
        for page in [&check, &node.page] {
            let row = |name: &str| page.lines().find_map(|line| Some(line.trim().strip_prefix(name)?.trim()));
            assert_eq!(row("roles"), Some(role), "{page}");
            assert!(row("quorum").is_some_and(|it| it.starts_with(&format!("1@localhost:{controller}"))), "{page}");
            assert_eq!(row("durability").is_some(), role == "broker", "{page}");
            assert!(
                row("data").is_some_and(|it| it.starts_with(if role == "broker" { "data" } else { "meta" })),
                "{page}"
            );
        }
        (node, directory)
    });
    assert!(
        broker_node.0.page.contains(&format!("vltava produce first -b localhost:{client}")),
        "{}",
        broker_node.0.page
    );
    let hint = controller_node.0.page.lines().find_map(|line| line.strip_prefix("  vltava ")).expect("a command");
    assert!(Command::new(VLTAVA).args(hint.split(' ')).output().expect("it runs").status.success(), "{hint}");
    broker_node.0.stop("-TERM");
    controller_node.0.stop("-TERM");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_is_removed_and_added_again() {
    let cluster = TestCluster::combined(3).dynamic().on_disk().start().await;
    let (directory, port) = (tempfile::tempdir().expect("a directory"), cluster.address(1).port());
    let describe = || serde_json::from_str::<Value>(&ask(port, &["quorum", "describe", "--json"], "")).expect("JSON");
    let voters = || describe()["voters"].as_array().expect("voters").len();
    let id = if describe()["leader"] == 3 { 2 } else { 3 };
    let server = cluster.address(1).to_string();

    assert!(ask(port, &["quorum", "remove", &id.to_string()], "").starts_with(&format!("removed voter {id}")));
    assert_eq!(voters(), 2);
    let again = rejected(directory.path(), &["quorum", "remove", &id.to_string(), "-b", &server]);
    assert!(again.contains("is not a voter"), "{again}");

    let (file, address) = (directory.path().join("controller.properties"), cluster.controller_address(id));
    let settings = format!(
        "process.roles=controller\nnode.id={id}\nlisteners=CONTROLLER://{address}\ncontroller.listener.names=CONTROLLER\n\
         controller.quorum.bootstrap.servers={address}\nlog.dirs={}\n",
        cluster.data(id).display()
    );
    // Kafka's tool takes its credentials from the same file.
    std::fs::write(&file, format!("{settings}security.protocol=SASL_PLAINTEXT\nsasl.mechanism=NONE\n"))
        .expect("a file");
    let path = file.to_str().expect("UTF-8");
    let tool = ["kafka-metadata-quorum", "--bootstrap-server", &server, "--command-config", path, "add-controller"];
    let error = rejected(directory.path(), &tool);
    assert!(error.contains("sasl.mechanism"), "{error}");

    std::fs::write(&file, settings).expect("a file");
    assert!(ask(port, &["quorum", "add", path], "").starts_with(&format!("added voter {id}")));
    assert_eq!(voters(), 3);
}
