//! Each test causes a condition, runs the commands of its remedy as an operator would paste them, and sees work continue.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests run the program and touch real files")]

mod certificates;
mod clients;
mod logins;
mod logs;
mod mirrors;
mod nodes;
mod passwords;
mod proxy;
mod queues;
mod quorum;
mod services;
mod state;
mod store;
mod table;
mod tables;

use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;
use testkit::{BrokerProcess, TestCluster, wait_until};

const VLTAVA: &str = env!("CARGO_BIN_EXE_vltava");
/// Each look starts a process.
const LOOK_INTERVAL: Duration = Duration::from_millis(300);

/// Starts a single node with these keys. It keeps its log.
async fn start_node(set: &[(&str, &str)]) -> BrokerProcess {
    let mut process = BrokerProcess::prepare(Path::new(VLTAVA), set).keeping_log();
    process.format();
    process.start().await;
    process
}

/// A shell in which `vltava` reaches one cluster. It needs a runtime with several threads.
struct Operator {
    bootstrap: String,
}

/// A command that keeps running until this is dropped.
struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Operator {
    fn of(bootstrap: impl ToString) -> Operator {
        Operator { bootstrap: bootstrap.to_string() }
    }

    fn shell(&self, line: &str) -> Command {
        let directory = Path::new(VLTAVA).parent().unwrap().display();
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).env("VLTAVA_BROKERS", &self.bootstrap).stdin(Stdio::null());
        shell.env("PATH", format!("{directory}:{}", std::env::var("PATH").unwrap_or_default()));
        shell
    }

    /// Runs a command line, which may fail.
    fn try_run(&self, line: &str) -> Output {
        tokio::task::block_in_place(|| self.shell(line).output()).unwrap()
    }

    /// Runs a command line that must succeed, and returns its standard output.
    fn run(&self, line: &str) -> String {
        let output = self.try_run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command line that changes the metadata, and returns when every broker of the cluster serves the change.
    async fn change(&self, cluster: &TestCluster, line: &str) {
        self.run(line);
        cluster.await_metadata().await;
    }

    /// Repeats a read-only command line until its output has this text. For example, a description omits the
    /// conditions of a broker that does not respond within 2 s.
    async fn wait_for_output(&self, line: &str, text: &str) {
        wait_until(&format!("`{line}` prints {text}"), async || self.run(line), |it| it.contains(text)).await;
    }

    /// Repeats a command line until it fails with this text.
    async fn wait_for_error(&self, line: &str, text: &str) {
        let run = async || self.try_run(line);
        wait_until(&format!("`{line}` fails with {text}"), run, |it| {
            !it.status.success() && String::from_utf8_lossy(&it.stderr).contains(text)
        })
        .await;
    }

    /// Waits until `cluster health` fails. A broker drops the conditions of a service that has not reported for 8 s.
    async fn wait_until_unhealthy(&self) {
        let check = async || self.try_run("vltava cluster health");
        wait_until("the cluster is not healthy", check, |it| it.status.code() == Some(3)).await;
    }

    /// Starts a command line that does not end by itself.
    fn spawn(&self, line: &str) -> Background {
        Background(self.shell(&format!("exec {line}")).stdout(Stdio::null()).spawn().unwrap())
    }

    /// The conditions with this name. `None` if a broker did not respond.
    fn conditions(&self, name: &str) -> Option<Vec<Value>> {
        let output = self.try_run(&format!("vltava cluster conditions --name {name} --json"));
        let document: Value = serde_json::from_slice(&output.stdout).ok()?;
        let found = document["conditions"].as_array()?.clone();
        (output.status.success() || !found.is_empty()).then_some(found)
    }

    /// Waits until exactly `count` conditions have this name, and returns them.
    async fn wait_for_count(&self, name: &str, count: usize) -> Vec<Value> {
        let look = async || {
            tokio::time::sleep(LOOK_INTERVAL).await;
            self.conditions(name).unwrap_or_default()
        };
        wait_until(&format!("{name} is raised {count} times"), look, |all| all.len() == count).await
    }

    /// Waits for a condition, and returns its JSON.
    async fn wait_for(&self, name: &str) -> Value {
        let look = async || {
            tokio::time::sleep(LOOK_INTERVAL).await;
            self.conditions(name)
        };
        let is_raised = |found: &Option<Vec<Value>>| found.as_ref().is_some_and(|all| !all.is_empty());
        wait_until(&format!("{name} is raised"), look, is_raised).await.unwrap().remove(0)
    }

    async fn wait_until_cleared(&self, name: &str) {
        let look = async || {
            tokio::time::sleep(LOOK_INTERVAL).await;
            self.conditions(name)
        };
        let is_cleared = |found: &Option<Vec<Value>>| found.as_ref().is_some_and(Vec::is_empty);
        wait_until(&format!("{name} is cleared"), look, is_cleared).await;
    }

    /// Runs the remedy's first command, and returns its output.
    fn run_command(&self, condition: &Value) -> String {
        self.run(condition["command"].as_str().unwrap())
    }

    /// Repeats a remedy's read-only command until it succeeds. `cluster conditions` fails if a broker does not respond
    /// within 2 s, and `cluster health` after 5 s.
    async fn wait_until_check_passes(&self, condition: &Value) {
        let line = condition["command"].as_str().unwrap();
        wait_until(&format!("`{line}` succeeds"), async || self.try_run(line), |it| it.status.success()).await;
    }

    /// Runs all commands of the remedy in their order, and returns their output.
    fn run_all_commands(&self, condition: &Value) -> String {
        condition["remedy"].as_str().unwrap().split('`').skip(1).step_by(2).map(|line| self.run(line)).collect()
    }
}
