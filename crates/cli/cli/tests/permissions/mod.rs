//! A secured node and one profile: each role suffices for its job, each printed grant works when it is pasted, and
//! the profile's login reaches the services that it lists, and no others.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests run the program and touch real files")]

mod applications;
mod connectors;
mod services;

use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use testkit::{BrokerProcess, wait_until};

const VLTAVA: &str = env!("CARGO_BIN_EXE_vltava");
const USERS: [&str; 8] = ["admin", "shop", "watcher", "connect", "connectors", "registry", "tables", "proxy"];
/// Each look starts a process.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// A node with TLS, passwords and ACLs, and a shell whose current profile is that of `admin`.
struct Site {
    node: BrokerProcess,
    directory: TempDir,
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

impl Site {
    async fn start() -> Site {
        let directory = tempfile::tempdir().unwrap();
        assert!(Command::new(VLTAVA).args(["certs", "dev"]).current_dir(&directory).output().unwrap().status.success());
        let passwords = USERS.map(|user| format!("user_{user}=\"{user}-secret\"")).join(" ");
        let login = format!("org.apache.kafka.common.security.plain.PlainLoginModule required {passwords};");
        let store = directory.path().join("certs/server.pem").display().to_string();
        let set = [
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("listener.name.sasl_ssl.plain.sasl.jaas.config", &login),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", &store),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", "User:admin;User:ANONYMOUS"),
            ("auto.create.topics.enable", "false"),
            ("group.initial.rebalance.delay.ms", "0"),
        ];
        let listeners = ["PLAINTEXT", "SASL_SSL", "CONTROLLER"];
        let mut node = BrokerProcess::prepare_with(Path::new(VLTAVA), &listeners, &set).keeping_log();
        node.format();
        node.start().await;

        let site = Site { node, directory };
        site.write("admin.properties", &site.login("admin", ""));
        site.run("vltava profile create site --command-config admin.properties");
        site
    }

    /// The keys of a client, each with this prefix.
    fn login(&self, user: &str, prefix: &str) -> String {
        let keys = [
            format!("bootstrap.servers={}", self.node.address_of("SASL_SSL")),
            "security.protocol=SASL_SSL".to_owned(),
            "ssl.truststore.type=PEM".to_owned(),
            format!("ssl.truststore.location={}/certs/ca.pem", self.directory.path().display()),
            "sasl.mechanism=PLAIN".to_owned(),
            format!("sasl.username={user}"),
            format!("sasl.password={user}-secret"),
        ];
        keys.map(|key| format!("{prefix}{key}\n")).concat()
    }

    fn write(&self, name: &str, content: &str) {
        std::fs::write(self.directory.path().join(name), content).unwrap();
    }

    /// In the line, `as USER COMMAND` runs a command with another user's login in its variables.
    fn shell(&self, line: &str) -> Command {
        const AS: &str =
            r#"as() { user=$1; shift; VLTAVA_SASL_USERNAME=$user VLTAVA_SASL_PASSWORD=$user-secret "$@"; }"#;
        let programs = Path::new(VLTAVA).parent().unwrap().display();
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{AS}; {line}")]).current_dir(&self.directory).stdin(Stdio::null());
        shell.env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap_or_default()));
        shell.env("VLTAVA_CONFIG_DIR", self.directory.path().join("config"));
        shell
    }

    fn try_run(&self, line: &str) -> Output {
        tokio::task::block_in_place(|| self.shell(line).output()).unwrap()
    }

    /// Returns the standard output of a line that must succeed.
    #[track_caller]
    fn run(&self, line: &str) -> String {
        let output = self.try_run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the standard error of a line that must fail.
    #[track_caller]
    fn fail(&self, line: &str) -> String {
        let output = self.try_run(line);
        assert!(!output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Repeats a line until its standard output has this text, and returns that output.
    async fn wait_for(&self, line: &str, text: &str) -> String {
        let look = async || {
            tokio::time::sleep(LOOK_INTERVAL).await;
            self.try_run(line)
        };
        let has_text = |output: &Output| String::from_utf8_lossy(&output.stdout).contains(text);
        String::from_utf8(wait_until(&format!("`{line}` prints {text}"), look, has_text).await.stdout).unwrap()
    }

    fn spawn(&self, line: &str) -> Background {
        Background(self.shell(&format!("exec {line}")).stdout(Stdio::null()).spawn().unwrap())
    }

    /// Runs a line as `shop`, and pastes the grants that it prints until it succeeds. Returns what they have granted.
    #[track_caller]
    fn grant_until_allowed(&self, line: &str) -> Vec<String> {
        let mut granted = Vec::new();
        loop {
            let output = self.try_run(line);
            if output.status.success() {
                return granted;
            }
            let errors = String::from_utf8(output.stderr).unwrap();
            assert!(!errors.contains("--skip"), "{line}: {errors}");
            let commands: Vec<&str> = errors.split('`').filter(|it| it.starts_with("vltava acls add ")).collect();
            assert!(!commands.is_empty(), "{line}: {errors}");
            for command in commands {
                let grant = command.strip_prefix("vltava acls add --principal User:shop --operation ").unwrap();
                assert!(!granted.iter().any(|it| it == grant), "{line}: {grant} has not helped: {errors}");
                self.run(command);
                granted.push(grant.to_owned());
            }
        }
    }
}
