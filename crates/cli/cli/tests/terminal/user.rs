//! A user with a directory of their own, who runs commands against a broker in this process.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use testkit::TestBroker;

pub(crate) struct User {
    pub(crate) broker: TestBroker,
    directory: tempfile::TempDir,
}

/// What a command has printed, and its exit code.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) out: String,
    pub(crate) err: String,
    pub(crate) code: i32,
}

impl Outcome {
    pub(crate) fn of(mut command: Command) -> Outcome {
        let output = command.output().expect("the program runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Outcome { out: text(&output.stdout), err: text(&output.stderr), code: output.status.code().expect("it exits") }
    }

    #[track_caller]
    pub(crate) fn succeeded(self) -> Outcome {
        assert_eq!(self.code, 0, "{self:?}");
        self
    }

    #[track_caller]
    pub(crate) fn failed_with(self, cause: &str) -> Outcome {
        assert!(self.code == 1 && self.err.contains(cause), "expected '{cause}': {self:?}");
        self
    }
}

impl User {
    pub(crate) fn of(broker: TestBroker) -> User {
        User { broker, directory: tempfile::tempdir().expect("a directory") }
    }

    /// A user whose broker has the topic `orders` with two partitions.
    pub(crate) async fn with_orders(set: &[(&str, &str)]) -> User {
        let set = [&[("group.initial.rebalance.delay.ms", "0"), ("log.retention.ms", "-1")], set].concat();
        let user = User::of(TestBroker::in_memory_with(&set).await);
        user.run("topics create orders --partitions 2").succeeded();
        user
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), content).expect("a file can be written");
    }

    /// A command without the broker's address. Its words are separated by single spaces.
    pub(crate) fn bare(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
        command.args(line.split(' ')).current_dir(self.directory.path()).stdin(Stdio::null());
        command.env("VLTAVA_CONFIG_DIR", self.path("config")).env("NO_COLOR", "1");
        command
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        self.bare(&format!("{line} --bootstrap-server {}", self.broker.address()))
    }

    pub(crate) fn run(&self, line: &str) -> Outcome {
        Outcome::of(self.command(line))
    }

    pub(crate) fn run_bare(&self, line: &str) -> Outcome {
        Outcome::of(self.bare(line))
    }
}
