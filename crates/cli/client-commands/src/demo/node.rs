//! The node that the demo starts if none is running. It is a child process that stops when its standard input ends.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use runtime::Disk;
use serde_json::Value;
use terminal::exit::Failure;

use super::services::{self, Lake};

/// Where a node without a file keeps its data.
const DATA: &str = "./vltava-data";
const EXIT_CHECK: Duration = Duration::from_millis(500);

/// The process, and the files of its table, which are removed after it has stopped.
pub(super) struct OwnNode(Child, #[expect(dead_code, reason = "it is kept for its drop")] Lake);

impl OwnNode {
    /// Starts a node if `servers` is one port of localhost, and nothing listens there. With `needs_data`, a new and
    /// empty node is of no use.
    pub(super) async fn start_if_missing(servers: &str, needs_data: bool) -> Result<Option<OwnNode>, Failure> {
        let Some(port) = servers.strip_prefix("localhost:").filter(|port| port.parse::<u16>().is_ok()) else {
            return Ok(None);
        };
        let lacks_data = needs_data && !Disk::os().exists(Path::new(DATA));
        if lacks_data || tokio::net::TcpStream::connect(servers).await.is_ok() {
            return Ok(None);
        }

        terminal::note(&format!("no node is running on {servers}; starting one with its data in {DATA}"));
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["serve", "--port", port, "--json", "--log", "warn", "--stop-on-eof"]);
        let lake = Lake::new();
        // A node that is started only for `--remove` needs no Connect worker and no table service.
        if !needs_data {
            let keys = services::node_keys(port.parse().unwrap_or_default(), &lake);
            command.args(keys.iter().flat_map(|key| ["--set", key]));
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        // In its own process group the node gets no Ctrl-C, so it outlives the demo's clients.
        let child = command.process_group(0).spawn();
        child
            .map(|child| Some(OwnNode(child, lake)))
            .map_err(|error| Failure::new(format!("cannot start a node: {error}")))
    }

    /// Waits for the node's addresses.
    /// They are the JSON document that `vltava serve --json` prints as its first line when it is ready.
    pub(super) async fn ready(&mut self) -> Result<Value, Failure> {
        let output = self.0.stdout.take();
        let read = move || BufReader::new(output?).lines().next()?.ok();
        let line = tokio::task::spawn_blocking(read).await?.unwrap_or_default();

        let addresses =
            serde_json::from_str::<Value>(&line).ok().filter(|document| document.get("bootstrap_servers").is_some());
        addresses.ok_or_else(|| Failure::new("the node did not start"))
    }

    /// Completes when the node has ended by itself, or never without a node.
    pub(super) async fn ended(mut node: Option<&mut OwnNode>) {
        while node.as_mut().is_none_or(|node| matches!(node.0.try_wait(), Ok(None))) {
            tokio::time::sleep(EXIT_CHECK).await;
        }
    }

    fn wait(mut self) -> std::io::Result<std::process::ExitStatus> {
        self.0.wait()
    }

    /// Stops the node cleanly.
    pub(super) async fn stop(mut self) -> Result<(), Failure> {
        // The node runs with `--stop-on-eof`, so closing its standard input stops it.
        drop(self.0.stdin.take());
        let status = tokio::task::spawn_blocking(move || self.wait()).await??;
        if status.success() { Ok(()) } else { Err(Failure::new(format!("the node has failed ({status}); see above"))) }
    }
}
