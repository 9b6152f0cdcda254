//! The README's first command, and Kafka's own configuration file: the node's start page, its shutdown, and its data
//! afterwards.
#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

mod cluster;
mod console;
mod containers;
mod demo;
mod directories;
mod fixture;
mod local;
mod manifests;
mod operator;
mod proxy;
mod registry;
mod samples;
mod schemas;
mod typed_files;

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use testkit::free_port;

const VLTAVA: &str = env!("CARGO_BIN_EXE_vltava");
/// The last line of the start page.
const LAST_LINE: &str = "Stop with Ctrl-C.";

/// The content of Apache Kafka 4.3's sample file for a combined node.
const KAFKAS_FILE: &str = "\
process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
num.network.threads=3
num.io.threads=8
socket.send.buffer.bytes=102400
socket.receive.buffer.bytes=102400
socket.request.max.bytes=104857600
log.dirs=/tmp/kraft-combined-logs
num.partitions=1
num.recovery.threads.per.data.dir=1
offsets.topic.replication.factor=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.retention.hours=168
log.segment.bytes=1073741824
log.retention.check.interval.ms=300000
";

/// A node that has printed its start page.
struct Node {
    child: Child,
    page: String,
    /// Open, as a terminal is.
    _output: BufReader<ChildStdout>,
}

impl Node {
    /// Runs `vltava serve` with these arguments. Its warnings and its log go into the file `log` of the directory.
    fn start(directory: &Path, arguments: &[&str]) -> Node {
        let mut command = Command::new(VLTAVA);
        command
            .args(["serve", "--set", "vltava.registry.listener=", "--set", "vltava.console.listener="])
            .args(["--set", "vltava.proxy.listener="])
            .args(arguments);
        Node::run(command.args(["--set", "vltava.metrics.listener=localhost:0"]), directory)
    }

    /// Runs a command that prints a start page.
    fn run(command: &mut Command, directory: &Path) -> Node {
        let log = File::create(directory.join("log")).expect("a file can be made");
        command.current_dir(directory).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log);
        let mut child = command.spawn().expect("the program runs");
        let mut output = BufReader::new(child.stdout.take().expect("it is a pipe"));
        let mut page = String::new();
        while !page.contains(LAST_LINE) {
            if output.read_line(&mut page).expect("text") == 0 {
                let _ = child.wait();
                panic!("it has ended: {page}{}", log_of(directory));
            }
        }
        Node { child, page, _output: output }
    }

    /// Ends it by a signal that asks for a clean stop.
    fn stop(mut self, signal: &str) {
        assert!(testkit::send_signal(signal, self.child.id()));
        assert!(self.child.wait().expect("it ends").success(), "{signal}");
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn log_of(directory: &Path) -> String {
    std::fs::read_to_string(directory.join("log")).expect("a start writes it")
}

/// Runs a subcommand against the node at this port, with `input` as its standard input. Returns its output.
fn ask(port: u16, verb: &[&str], input: &str) -> String {
    let server = format!("localhost:{port}");
    let mut command = Command::new(VLTAVA);
    command.args(verb).args(["--bootstrap-server", &server]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("the program runs");
    child.stdin.take().expect("it is a pipe").write_all(input.as_bytes()).expect("it is read");
    let output = child.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{verb:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn a_node_without_a_file_prints_its_address_and_keeps_its_records() {
    let directory = tempfile::tempdir().expect("a directory");
    let port = free_port();
    let listeners = format!("listeners=PLAINTEXT://localhost:{port},CONTROLLER://localhost:0");
    let serve = || Node::start(directory.path(), &["--set", &listeners]);

    let node = serve();
    let data = directory.path().join("vltava-data");
    let meta = std::fs::read_to_string(data.join("meta.properties")).expect("it has formatted its directory");
    let cluster = meta.lines().find_map(|line| line.strip_prefix("cluster.id=")).expect("the cluster has an id");
    for part in [
        concat!("Vltava ", env!("CARGO_PKG_VERSION")),
        &format!("127.0.0.1:{port}"),
        "./vltava-data",
        &cluster.replace('\\', ""),
        &format!("vltava produce first -b localhost:{port}"),
    ] {
        assert!(node.page.contains(part), "'{part}' is not in:\n{}", node.page);
    }
    assert!(!log_of(directory.path()).contains("any client that can connect"), "nobody else reaches localhost");
    ask(port, &["produce", "first"], "hello\n");
    // As by kill -9.
    drop(node);
    assert!(!data.join(".kafka_cleanshutdown").exists());

    let node = serve();
    assert!(node.page.contains(&cluster.replace('\\', "")), "another cluster:\n{}", node.page);
    assert_eq!(ask(port, &["consume", "first"], ""), "hello\n");
    node.stop("-INT");
    assert!(data.join(".kafka_cleanshutdown").exists(), "Ctrl-C stops cleanly");

    let node = serve();
    assert_eq!(ask(port, &["consume", "first"], ""), "hello\n");
    node.stop("-TERM");
}

#[test]
fn kafkas_own_file_starts_a_node_which_names_the_unsupported_keys() {
    let directory = tempfile::tempdir().expect("a directory");
    let (port, controller) = (free_port(), free_port());
    let file = KAFKAS_FILE.replace(":9092", &format!(":{port}")).replace(":9093", &format!(":{controller}"));
    let file = file.replace("/tmp/kraft-combined-logs", "data");
    std::fs::write(directory.path().join("server.properties"), file).expect("a file can be written");
    let format = ["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", "server.properties", "--standalone"];
    let features = ["--feature", "share.version=1", "--feature", "group.version=1"];
    let formatted = Command::new(VLTAVA).args(format).args(features).current_dir(directory.path()).status();
    assert!(formatted.expect("the program runs").success());

    let node = Node::start(directory.path(), &["server.properties"]);
    assert!(node.page.contains("MkU3OEVBNTcwNTJENDM2Qg (node 1)"), "{}", node.page);
    assert!(node.page.contains(&format!("vltava produce first -b localhost:{port}")), "{}", node.page);
    let told = log_of(directory.path());
    let warnings: Vec<&str> = told.lines().filter_map(|line| line.strip_prefix("warning: ")).collect();
    let named = |part: &str| warnings.iter().filter(|line| line.contains(part)).count();
    assert_eq!(named("share.version"), 0, "{warnings:?}");
    assert_eq!(named("num.network.threads is set but has no effect in Vltava"), 1, "{warnings:?}");
    assert_eq!(named("group.version"), 0, "{warnings:?}");
    assert_eq!(
        told.matches("any client that can connect can consume and produce without authentication, and").count(),
        2,
        "one a listener: {told}"
    );
    ask(port, &["produce", "first"], "hello\n");
    assert_eq!(ask(port, &["consume", "first"], ""), "hello\n");
    node.stop("-TERM");
}

#[test]
fn format_standalone_warns_if_the_bootstrap_servers_name_other_nodes() {
    for (servers, warns) in [("localhost:9093", false), ("localhost:9093,localhost:9193", true)] {
        let directory = tempfile::tempdir().expect("a directory");
        let file = KAFKAS_FILE.replace("servers=localhost:9093", &format!("servers={servers}"));
        let file = file.replace("/tmp/kraft-combined-logs", "data");
        std::fs::write(directory.path().join("server.properties"), file).expect("a file can be written");
        let format = ["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", "server.properties", "--standalone"];
        let output = Command::new(VLTAVA).args(format).current_dir(directory.path()).output().expect("it runs");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{errors}");
        assert_eq!(errors.contains("--no-initial-controllers"), warns, "{errors}");
    }
}
