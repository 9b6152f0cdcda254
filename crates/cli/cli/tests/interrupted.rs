//! Ctrl-C, SIGTERM and closed pipes: the program exits cleanly, a consumer commits exactly what it has printed, and a
//! producer writes the input that it has read. `operations.rs` runs and interrupts the `cluster` subcommands.
#![allow(clippy::disallowed_methods, reason = "tests touch real processes")]

mod operations;

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, TryRecvError, channel};

use testkit::{Client, TestBroker, eventually, eventually_eq, produce_request};
use tokio::net::TcpListener;

const VLTAVA: &str = env!("CARGO_BIN_EXE_vltava");

/// A broker with an empty topic `orders`, which keeps old records.
async fn broker() -> (TestBroker, Client) {
    let set = [("group.initial.rebalance.delay.ms", "0"), ("log.retention.ms", "-1")];
    let broker = TestBroker::in_memory_with(&set).await;
    let client = Client::connect(broker.address()).await;
    run(&broker, &["topics", "create", "orders"]);
    (broker, client)
}

/// Runs a subcommand to its end, and returns its output.
fn run(broker: &TestBroker, words: &[&str]) -> String {
    let output = command(broker, words).output().expect("the program runs");
    assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

fn command(broker: &TestBroker, words: &[&str]) -> Command {
    let mut command = Command::new(VLTAVA);
    command.args(words).args(["--bootstrap-server", &broker.address().to_string()]).stdin(Stdio::null());
    command
}

async fn write(client: &mut Client, values: &[&str]) {
    let answer = client.ask(9, &produce_request("orders", 0, values)).await;
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
}

fn committed(broker: &TestBroker, group: &str) -> Option<i64> {
    let told = run(broker, &["groups", "describe", group, "--json"]);
    let document: serde_json::Value = serde_json::from_str(&told).expect("one document");
    document["groups"][0]["offsets"][0]["offset"].as_i64()
}

/// After a signal, the program waits only 3 s for a commit. With injected stalls, the signal must follow the commit.
async fn await_commit_if_stalling(broker: &TestBroker, group: &str, offset: i64) {
    if testkit::stall_allowance_ms() > 0 {
        eventually_eq("the offset is committed", async || committed(broker, group), Some(offset)).await;
    }
}

/// A program that prints lines, and the reader of its output.
struct Printing {
    child: Child,
    told: Receiver<String>,
    lines: Vec<String>,
}

impl Printing {
    /// Starts the program. Its reader closes the pipe after this many lines.
    fn start(mut command: Command, lines: usize) -> Printing {
        let mut child = command.stdout(Stdio::piped()).spawn().expect("the program runs");
        let output = BufReader::new(child.stdout.take().expect("a pipe"));
        let (tell, told) = channel();
        // The pipe is closed before `told` says that no more will come.
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).take(lines).for_each(|line| drop(tell.send(line)))
        });
        Printing { child, told, lines: Vec::new() }
    }

    async fn has_printed(&mut self, lines: &[&str]) {
        eventually("the lines are printed", async || {
            self.lines.extend(self.told.try_iter());
            self.lines.len() >= lines.len()
        })
        .await;
        assert_eq!(self.lines, lines);
    }

    /// Waits until the reader has closed the pipe.
    async fn is_unread(&mut self) {
        eventually("the reader goes away", async || matches!(self.told.try_recv(), Err(TryRecvError::Disconnected)))
            .await;
    }

    fn signal(&self, name: &str) {
        assert!(testkit::send_signal(name, self.child.id()));
    }

    /// The exit code; `None` if a signal has killed the program.
    async fn ended(&mut self) -> Option<i32> {
        let mut status = None;
        eventually("the program ends", async || {
            status = self.child.try_wait().expect("it can be waited for");
            status.is_some()
        })
        .await;
        status.and_then(|status| status.code())
    }
}

impl Drop for Printing {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

const FOLLOW: [&str; 7] = ["consume", "orders", "--group", "billing", "--from", "earliest", "--follow"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_consumer_has_committed_what_it_printed() {
    let (broker, mut client) = broker().await;
    write(&mut client, &["a", "b", "c"]).await;
    let mut first = Printing::start(command(&broker, &FOLLOW), usize::MAX);
    first.has_printed(&["a", "b", "c"]).await;
    await_commit_if_stalling(&broker, "billing", 3).await;
    first.signal("-INT");
    assert_eq!(first.ended().await, Some(0));
    assert_eq!(committed(&broker, "billing"), Some(3));

    write(&mut client, &["d"]).await;
    let mut second = Printing::start(command(&broker, &FOLLOW), usize::MAX);
    second.has_printed(&["d"]).await;
    write(&mut client, &["e"]).await;
    second.has_printed(&["d", "e"]).await;
    await_commit_if_stalling(&broker, "billing", 5).await;
    second.signal("-TERM");
    assert_eq!(second.ended().await, Some(0));
    assert_eq!(committed(&broker, "billing"), Some(5));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_a_closed_pipe_did_not_take_are_not_committed() {
    let (broker, mut client) = broker().await;
    let kafkas = ["kafka-console-consumer", "--topic", "orders", "--group", "audit", "--from-beginning"];
    for (group, words) in [("billing", &FOLLOW[..]), ("audit", &kafkas[..])] {
        let before = run(&broker, &["consume", "orders"]);
        write(&mut client, &["a", "b", "c"]).await;
        let all: Vec<&str> = before.lines().chain(["a", "b", "c"]).collect();
        let mut reader = Printing::start(command(&broker, words), all.len());
        reader.has_printed(&all).await;
        reader.is_unread().await;
        write(&mut client, &["nobody has seen this"]).await;
        assert_eq!(reader.ended().await, Some(0), "{words:?}");
        assert_eq!(committed(&broker, group), Some(all.len() as i64));
        assert_eq!(run(&broker, &["consume", "orders", "--group", group]), "nobody has seen this\n");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafkas_consumer_fills_a_pipe_that_is_read_only_after_its_end() {
    let (broker, mut client) = broker().await;
    write(&mut client, &["a", "b", "c"]).await;
    // This creates the group, so that it can be described.
    assert_eq!(run(&broker, &["consume", "orders", "--group", "audit", "--count", "1"]), "a\n");
    let words = ["kafka-console-consumer", "--topic", "orders", "--group", "audit"];
    let child = command(&broker, &words).stdout(Stdio::piped()).spawn().expect("it runs");
    eventually_eq("all are written", async || committed(&broker, "audit"), Some(3)).await;
    assert!(testkit::send_signal("-TERM", child.id()));
    assert_eq!(child.wait_with_output().expect("it ends").stdout, b"b\nc\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closed_standard_output_is_no_failure() {
    let (broker, mut client) = broker().await;
    write(&mut client, &["a"]).await;
    let verbs: [&[&str]; 4] =
        [&["topics", "list"], &["api-versions", "--json"], &["consume", "orders"], &["kafka-topics", "--describe"]];
    for words in verbs {
        let mut child = command(&broker, words).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs");
        drop(child.stdout.take());
        let output = child.wait_with_output().expect("it ends");
        assert_eq!((output.status.code(), output.stderr), (Some(0), Vec::new()), "{words:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_producer_exits_successfully() {
    let (broker, _client) = broker().await;
    let tools: [(&[&str], &[&str]); 2] = [
        (&["produce", "orders"], &["orders: 2 records written"]),
        (&["kafka-console-producer", "--topic", "orders"], &[]),
    ];
    for (turn, (words, said)) in (1..).zip(tools) {
        let mut command = command(&broker, words);
        command.stdin(Stdio::piped());
        let mut writer = Printing::start(command, usize::MAX);
        // The pipe stays open: only the signal ends it.
        let mut input = writer.child.stdin.take().expect("a pipe");
        input.write_all(b"x\ny\n").expect("it reads");
        eventually_eq("both are written", async || run(&broker, &["consume", "orders"]).lines().count(), 2 * turn)
            .await;
        writer.signal("-INT");
        assert_eq!(writer.ended().await, Some(0), "{words:?}");
        writer.has_printed(said).await;
    }
}

#[tokio::test]
async fn a_writer_whose_cluster_is_silent_can_be_stopped() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let server = listener.local_addr().expect("bound").to_string();
    // Without idempotence the first connection is made for the first record.
    let patient = ["--set", "enable.idempotence=false", "--timeout-ms", "3600000", "--bootstrap-server", &server];
    let mut command = Command::new(VLTAVA);
    command.args(["produce", "orders"]).args(patient).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut writer = Printing::start(command, usize::MAX);
    writer.child.stdin.take().expect("a pipe").write_all(b"x\n").expect("it reads");
    let accepted = tokio::time::timeout(testkit::DEADLINE, listener.accept()).await;
    let _silent = accepted.expect("the writer connects").expect("a connection");
    writer.signal("-INT");
    assert_eq!(writer.ended().await, Some(1));
    let mut errors = String::new();
    writer.child.stderr.take().expect("a pipe").read_to_string(&mut errors).expect("text");
    assert!(errors.contains("interrupted"), "{errors}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_whose_pipe_is_full_can_be_stopped() {
    let (broker, mut client) = broker().await;
    write(&mut client, &[&"x".repeat(500_000)]).await;
    let mut child = command(&broker, &FOLLOW).stdout(Stdio::piped()).spawn().expect("the program runs");
    child.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("it begins to print");
    let mut reader = Printing { child, told: channel().1, lines: Vec::new() };
    reader.signal("-INT");
    assert_eq!(reader.ended().await, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_is_waited_for_and_lost_is_a_failure() {
    let (broker, _client) = broker().await;
    let mut command = command(&broker, &["kafka-console-producer", "--topic", "orders", "--sync"]);
    // The producer accepts the record, and the broker rejects it.
    command.args(["--command-property", "max.request.size=3000000"]);
    command.stdin(Stdio::piped());
    let mut writer = Printing::start(command, usize::MAX);
    writer.child.stdin.take().expect("a pipe").write_all(&vec![b'x'; 2_000_000]).expect("it reads");
    assert_eq!(writer.ended().await, Some(1));
}
