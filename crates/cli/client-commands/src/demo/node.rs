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

/// Where `vltava serve` keeps its data if it has no configuration file.
const DATA: &str = "./vltava-data";
const EXIT_CHECK: Duration = Duration::from_millis(500);

/// The process, and the temporary directory of the demo's table, which is removed when this value is dropped.
pub(super) struct OwnNode(Child, #[expect(dead_code, reason = "it is kept for its drop")] Lake);

impl OwnNode {
    /// Starts a node if `servers` is one port of localhost, and nothing listens there. `needs_data` is true for
    /// `--remove`, which deletes the demo's topics. There are none without a data directory, so no node starts then.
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
        // This names a temporary directory for the files of the demo's Iceberg table.
        let lake = Lake::new();
        // `node_keys` gives the settings that turn on the Connect worker and the service that writes the table. A node
        // that is started only for `--remove` needs neither.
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
