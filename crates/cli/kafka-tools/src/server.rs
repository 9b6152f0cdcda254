//! `kafka-server-start` and `kafka-server-stop`.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command as Process, ExitCode, Stdio};

use clap::{Parser, ValueEnum};
use config::Properties;
use runtime::Disk;
use server_commands::serve::Serve;
use terminal::exit::Failure;

use super::{Tool, arguments};

/// The tools that do not talk to a cluster.
pub(crate) const TOOLS: &[Tool] = &[
    Tool {
        name: "kafka-server-start",
        command: || arguments::command::<ServerStart>("kafka-server-start"),
        run: |words| match arguments::read::<ServerStart>("kafka-server-start", words) {
            Ok(tool) => tool.run().unwrap_or_else(Failure::report),
            Err(code) => code,
        },
    },
    Tool {
        name: "kafka-server-stop",
        command: || arguments::command::<ServerStop>("kafka-server-stop"),
        run: |words| match arguments::read::<ServerStop>("kafka-server-stop", words) {
            Ok(tool) => tool.run().map_or_else(Failure::report, |()| ExitCode::SUCCESS),
            Err(code) => code,
        },
    },
];

/// Kafka's variable and file for the output of a node in the background.
const LOG_DIR: &str = "LOG_DIR";
const CONSOLE_FILE: &str = "kafkaServer.out";

/// Start a node.
#[derive(Debug, Parser)]
pub(crate) struct ServerStart {
    /// Run in the background and write the output to $LOG_DIR/kafkaServer.out.
    #[arg(long)]
    daemon: bool,
    /// With --daemon: the name of the output file, instead of kafkaServer.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Apache Kafka's server.properties.
    file: PathBuf,
    /// Set a configuration key, overriding the file; may be repeated.
    #[arg(long = "override", value_name = "KEY=VALUE", action = clap::ArgAction::Append)]
    overrides: Vec<String>,
}

impl ServerStart {
    fn run(self) -> Result<ExitCode, Failure> {
        match self.daemon {
            true => self.in_background().map(|()| ExitCode::SUCCESS),
            // `Serve` is the command `vltava serve`, which runs the node in this process.
            false => Serve::of(self.file, self.overrides).run(),
        }
    }

    fn in_background(&self) -> Result<(), Failure> {
        let name = self.name.as_ref().map_or_else(|| CONSOLE_FILE.to_owned(), |name| format!("{name}.out"));
        let mut arguments = vec![OsStr::new("serve"), self.file.as_os_str()];
        arguments.extend(self.overrides.iter().flat_map(|pair| ["--set", pair]).map(OsStr::new));
        in_background(&name, &arguments)
    }
}

/// Starts this program again with these arguments, and with its output in the file `name` of the log directory.
#[expect(clippy::disallowed_methods, reason = "the command line may read the environment")]
pub(super) fn in_background(name: &str, arguments: &[&OsStr]) -> Result<(), Failure> {
    use std::os::unix::process::CommandExt;
    let directory = std::env::var(LOG_DIR).unwrap_or_else(|_| "logs".to_owned());
    let path = Path::new(&directory).join(name);
    Disk::os().create_dir_all(Path::new(&directory))?;
    let output = std::fs::OpenOptions::new().create(true).append(true).open(&path).map_err(|error| {
        Failure::new(format!("cannot write {}: {error}; set ${LOG_DIR} to a writable directory", path.display()))
    })?;
    let mut process = Process::new(std::env::current_exe()?);
    // The program may have been called by this tool's name, which would select the tool again.
    process.arg0("vltava").args(arguments);
    // In its own process group, the node does not get this terminal's Ctrl-C.
    process.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).process_group(0).spawn()?;
    Ok(())
}

/// Send SIGTERM to the nodes on this machine, without waiting for them to exit.
#[derive(Debug, Parser)]
pub(crate) struct ServerStop {
    /// Only nodes with this role.
    #[arg(long, value_name = "ROLE", ignore_case = true)]
    process_role: Option<Role>,
    /// Only the node with this id.
    #[arg(long, value_name = "ID")]
    node_id: Option<i32>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Role {
    Broker,
    Controller,
}

impl ServerStop {
    /// Finds the nodes in the output of `ps`, and sends SIGTERM to those that the flags select.
    fn run(self) -> Result<(), Failure> {
        let listed = Process::new("ps").args(["-A", "-o", "pid=,args="]).output();
        let listed = listed.map_err(|error| Failure::new(format!("cannot list processes with `ps`: {error}")))?;
        let text = String::from_utf8_lossy(&listed.stdout).into_owned();
        let found: Vec<Node> = text.lines().filter_map(node).filter(|node| self.is_meant(node)).collect();
        if found.is_empty() {
            return Err(Failure::new("No kafka server to stop"));
        }
        for node in found {
            let ended = Process::new("kill").args(["-s", "TERM", &node.pid]).status();
            if !ended.is_ok_and(|status| status.success()) {
                return Err(Failure::new(format!(
                    "cannot signal process {} to stop: check that it belongs to your user",
                    node.pid
                )));
            }
        }
        Ok(())
    }

    /// Whether the flags select this node. With a flag, a node whose settings cannot be read is left running.
    fn is_meant(&self, node: &Node) -> bool {
        if self.node_id.is_none() && self.process_role.is_none() {
            return true;
        }
        let Some(settings) = node.settings() else { return false };
        let value = |key: &str| settings.iter().rfind(|(name, _)| name == key).map(|(_, value)| value.as_str());
        // These are the defaults of a node without a file.
        let id = value("node.id").unwrap_or("1").parse().ok();
        let roles = value("process.roles").unwrap_or("broker,controller");
        let role = self.process_role.map(|role| match role {
            Role::Broker => "broker",
            Role::Controller => "controller",
        });
        self.node_id.is_none_or(|wanted| id == Some(wanted)) && role.is_none_or(|role| roles.contains(role))
    }
}

/// A node among the processes.
#[derive(Debug, PartialEq)]
struct Node {
    pid: String,
    file: Option<PathBuf>,
    /// What its command line sets.
    set: Vec<(String, String)>,
}

impl Node {
    /// The last value of a key wins. `None` if the node's file cannot be read, so that the node cannot be identified.
    fn settings(&self) -> Option<Vec<(String, String)>> {
        let Some(file) = &self.file else { return Some(self.set.clone()) };
        // A relative path is relative to the node's working directory, which `/proc` shows where it exists.
        let directory = Path::new("/proc").join(&self.pid).join("cwd");
        let bytes =
            terminal::pairs::read(&if directory.exists() { directory.join(file) } else { file.clone() }).ok()?;
        // The second result of `effective` has warnings about duplicate keys, which do not matter here.
        Some([Properties::parse("server.properties", &bytes).ok()?.effective().0, self.set.clone()].concat())
    }
}

/// The node that a line of `ps` is about: `vltava serve …`, or the program under the name `kafka-server-start`.
fn node(line: &str) -> Option<Node> {
    let mut words = line.split_whitespace();
    let pid = words.next()?.to_owned();
    let program = Path::new(words.next()?).file_name()?.to_str()?;
    let program = program.strip_suffix(".sh").unwrap_or(program);
    let starts = |word: &str| matches!(word, "serve" | "kafka-server-start" | "kafka-server-start.sh");
    let is_node = program == "kafka-server-start" || (program == "vltava" && words.next().is_some_and(starts));

    // The configuration file is the first further word that is neither a flag nor a flag's value.
    let mut next_is_value = false;
    let file = words.find(|word| {
        let is_value = std::mem::replace(&mut next_is_value, matches!(*word, "--set" | "--override" | "--log"));
        !is_value && !word.starts_with('-')
    });
    // Every word of the form `KEY=VALUE` counts as a setting.
    let pairs = line.split_whitespace().map(|word| word.trim_start_matches("--set=").trim_start_matches("--override="));
    let set = pairs.filter_map(|word| terminal::parse::pair(word).ok()).collect();
    is_node.then(|| Node { pid, file: file.map(PathBuf::from), set })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_node_that_is_named_is_meant() {
        let meant =
            |id, line| ServerStop { process_role: None, node_id: Some(id) }.is_meant(&node(line).expect("a node"));
        assert!(meant(1, "12 vltava serve"));
        assert!(!meant(1, "12 vltava serve no/such.properties"));
        assert!(!meant(1, "12 vltava serve --set node.id=2"));
        assert!(meant(2, "12 vltava serve --set node.id=2"));
    }

    #[test]
    fn nodes_are_found_among_processes() {
        let found = |line| node(line).map(|node| (node.pid, node.file.map(|file| file.display().to_string())));
        let with_file = Some(("12".to_owned(), Some("/etc/server.properties".to_owned())));
        assert_eq!(found("   12 /usr/bin/vltava serve --set a=b /etc/server.properties"), with_file);
        assert_eq!(found("12 kafka-server-start.sh /etc/server.properties"), with_file);
        assert_eq!(found("12 vltava serve"), Some(("12".to_owned(), None)));
        assert_eq!(found("12 vltava topics list"), None);
        assert_eq!(found("12 grep vltava serve"), None);
    }
}
