//! The child processes of a development cluster.
//!
//! Each node runs `vltava serve --stop-on-eof` with a pipe as its standard input. Closing the pipe stops the node
//! cleanly. The kernel also closes it when this process is killed, so no node is left behind.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::time::Duration;

use runtime::Disk;
use terminal::exit::Failure;
use tokio::sync::mpsc;
use types::NodeId;

use super::layout::Layout;
use crate::service::READY_LINE;

/// A node that has not stopped after this time is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// A slower start prints a hint about the logs.
const SLOW_START: Duration = Duration::from_secs(15);

/// What a node has done.
#[derive(Debug)]
pub(super) enum Event {
    /// It serves clients.
    Ready,
    /// Its process has ended.
    Exited(NodeId, ExitStatus),
}

/// What the reader of a node's standard output has seen.
enum Output {
    ReadyLine,
    End(NodeId),
}

/// The nodes that are running.
pub(super) struct Nodes<'a> {
    /// The ids of the nodes, and the paths of their files.
    layout: &'a Layout,
    children: BTreeMap<NodeId, Child>,
    /// Gets at most two messages per node.
    output: (mpsc::UnboundedSender<Output>, mpsc::UnboundedReceiver<Output>),
}

impl<'a> Nodes<'a> {
    pub(super) fn new(layout: &'a Layout) -> Nodes<'a> {
        Nodes { layout, children: BTreeMap::new(), output: mpsc::unbounded_channel() }
    }

    /// Starts every node and returns when all serve clients.
    pub(super) async fn start(&mut self) -> Result<(), Failure> {
        for id in self.layout.ids() {
            self.spawn(id).map_err(|error| Failure::new(format!("cannot start node {id}: {error}")))?;
        }
        let mut starting = self.children.len();
        while starting > 0 {
            match tokio::time::timeout(SLOW_START, self.next()).await {
                Ok(Some(Event::Exited(id, status))) => return Err(self.start_failure(id, status)),
                // The only other event is `Ready`.
                Ok(_) => starting -= 1,
                Err(_) => terminal::note(&format!(
                    "{starting} of the nodes are still starting; see their logs, such as {}",
                    self.layout.log(1).display()
                )),
            }
        }
        Ok(())
    }

    /// Starts one node's process with a thread that reads its standard output. Its standard error is its log file.
    /// The node's pid file lets the user send it a signal, for example to try a failover.
    #[expect(
        clippy::disallowed_methods,
        reason = "a child process needs a descriptor, which runtime::Disk does not give"
    )]
    fn spawn(&mut self, id: NodeId) -> io::Result<()> {
        let disk = Disk::os();
        let log = self.layout.log(id);
        // The log of the previous run is kept under another name.
        if disk.exists(&log) {
            disk.rename(&log, &log.with_extension("log.1"))?;
        }

        let mut command = Command::new(std::env::current_exe()?);
        command.arg("serve").arg(std::path::absolute(self.layout.configuration(id))?).arg("--stop-on-eof");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(&log)?);
        // In its own process group a node gets no Ctrl-C from the terminal, so it is stopped only once.
        let mut child = command.process_group(0).spawn()?;

        let stdout = child.stdout.take();
        let pid = child.id();
        let sender = self.output.0.clone();
        let reader = runtime::spawn_thread("node-output", move || read_output(id, stdout, &sender));
        // `next` waits for the reader to report each child's end, so a child without a reader must not be listed.
        // Dropping that child closes its standard input, which stops it.
        if reader.is_ok() {
            self.children.insert(id, child);
        }
        reader?;
        disk.write_replacing(&self.layout.pid_file(id), format!("{pid}\n").as_bytes())
    }

    /// The node's own error message, from its log.
    fn start_failure(&self, id: NodeId, status: ExitStatus) -> Failure {
        let log = self.layout.log(id);
        let text = Disk::os().read(&log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        // A failed command prints its cause with this prefix. Without such a line, only the exit status is known.
        let cause = text.lines().rev().find_map(|line| line.strip_prefix("error: "));
        let cause = cause.map_or_else(|| status.to_string(), str::to_owned);
        Failure::new(format!("node {id} did not start: {cause}\nIts log is {}", log.display()))
    }

    /// The ids of the running nodes and of their processes.
    pub(super) fn pids(&self) -> impl Iterator<Item = (NodeId, u32)> {
        self.children.iter().map(|(id, child)| (*id, child.id()))
    }

    /// The next event, or `None` when no node is running. Cancelling the wait loses no event.
    pub(super) async fn next(&mut self) -> Option<Event> {
        while !self.children.is_empty() {
            let Output::End(id) = self.output.1.recv().await? else { return Some(Event::Ready) };
            // A node closes its standard output only by exiting, so this wait is short.
            let status = self.children.remove(&id).map(|mut child| child.wait());
            // The pid may be reused from now on. The file is missing if the start failed early.
            let _ = Disk::os().remove_file(&self.layout.pid_file(id));
            if let Some(Ok(status)) = status {
                return Some(Event::Exited(id, status));
            }
        }
        None
    }

    /// Stops all nodes, and kills those still running at the timeout or when `abort` completes. Returns true if all
    /// stopped cleanly.
    pub(super) async fn stop(&mut self, abort: impl Future<Output = ()>) -> bool {
        // The end of its standard input makes a node stop cleanly.
        for child in self.children.values_mut() {
            drop(child.stdin.take());
        }

        let mut is_clean = true;
        tokio::select! {
            () = self.wait_for_all(&mut is_clean) => {}
            () = abort => {}
            () = tokio::time::sleep(STOP_TIMEOUT) => {}
        }

        for child in self.children.values_mut() {
            // The kill fails only if the process has exited already.
            let _ = child.kill();
        }
        self.wait_for_all(&mut is_clean).await;
        is_clean
    }

    /// Waits until no node runs. Sets `is_clean` to false, with a warning, if a node exits with a failure.
    async fn wait_for_all(&mut self, is_clean: &mut bool) {
        while let Some(event) = self.next().await {
            if let Event::Exited(id, status) = event
                && !status.success()
            {
                let log = self.layout.log(id);
                terminal::warn(&format!("node {id} did not stop cleanly ({status}); its log is {}", log.display()));
                *is_clean = false;
            }
        }
    }
}

/// Reads a node's standard output until it closes. Reports `READY_LINE`, which a node prints once it serves clients,
/// and the end.
fn read_output(id: NodeId, stdout: Option<ChildStdout>, sender: &mpsc::UnboundedSender<Output>) {
    let lines = stdout.into_iter().flat_map(|stdout| BufReader::new(stdout).split(b'\n').map_while(Result::ok));
    // A send fails only when the command is about to exit.
    for _ in lines.filter(|line| line == READY_LINE.as_bytes()) {
        let _ = sender.send(Output::ReadyLine);
    }
    let _ = sender.send(Output::End(id));
}
