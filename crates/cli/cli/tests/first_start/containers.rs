//! `vltava serve --from-env`: environments in the style of public compose files start the node that they describe.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use tempfile::TempDir;
use testkit::{Authority, free_port};

use super::{LAST_LINE, Node, VLTAVA, ask, log_of};

const APACHE: &str = "
CLUSTER_ID=q1Sh-9_ISia_zwGINzRvyQ
KAFKA_NODE_ID=7
KAFKA_PROCESS_ROLES=broker,controller
KAFKA_CONTROLLER_QUORUM_VOTERS=7@localhost:{controller}
KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
KAFKA_LISTENERS=PLAINTEXT://localhost:{client},CONTROLLER://localhost:{controller}
KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1
KAFKA_AUTO_CREATE_TOPICS_ENABLE=false
KAFKA_LOG_DIRS=data";

const CONFLUENT: &str = "
CLUSTER_ID=MkU3OEVBNTcwNTJENDM2Qk
KAFKA_NODE_ID=1
KAFKA_PROCESS_ROLES=broker,controller
KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
KAFKA_LISTENERS=PLAINTEXT://localhost:{internal},CONTROLLER://localhost:{controller},PLAINTEXT_HOST://0.0.0.0:{client}
KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:{internal},PLAINTEXT_HOST://localhost:{client}
KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:{controller}
KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
KAFKA_INTER_BROKER_LISTENER_NAME=PLAINTEXT
KAFKA_NUM_PARTITIONS=4
KAFKA_JMX_PORT=9101
KAFKA_SECURITY_PROTOCOL=PLAINTEXT
KAFKA_JMX_HOSTNAME=localhost
KAFKA_CONFLUENT_LICENSE_TOPIC_REPLICATION_FACTOR=1";

const BITNAMI: &str = "
KAFKA_KRAFT_CLUSTER_ID=abcdefghijklmnopqrstuv
KAFKA_CFG_NODE_ID=0
KAFKA_CFG_PROCESS_ROLES=controller,broker
KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@localhost:{controller}
KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER
KAFKA_CFG_LISTENERS=PLAINTEXT://localhost:{client},CONTROLLER://localhost:{controller}
KAFKA_CFG_GROUP_INITIAL_REBALANCE_DELAY_MS=0";

const BITNAMI_SASL: &str = "
KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN
KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN
KAFKA_CLIENT_USERS=alice,bob
KAFKA_CLIENT_PASSWORDS=alice-secret,bob-secret
KAFKA_INTER_BROKER_PASSWORD=broker-secret
KAFKA_CONTROLLER_PASSWORD=controller-secret";

const TESTCONTAINERS: &str = "
CLUSTER_ID=4L6g3nShT-eMCtK--X86sw
KAFKA_NODE_ID=1
KAFKA_PROCESS_ROLES=broker,controller
KAFKA_LISTENERS=PLAINTEXT://:{client},BROKER://:{internal},CONTROLLER://:{controller}
KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:{client},BROKER://localhost:{internal}
KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
KAFKA_INTER_BROKER_LISTENER_NAME=BROKER
KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS=1
KAFKA_LOG_FLUSH_INTERVAL_MESSAGES=9223372036854775807
KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0";

/// `{newline}` stands for a line break inside a value.
const APACHE_SASL_SSL: &str = r#"
KAFKA_LISTENERS=SASL_SSL://localhost:{client},CONTROLLER://localhost:{controller}
KAFKA_INTER_BROKER_LISTENER_NAME=SASL_SSL
KAFKA_SASL_ENABLED_MECHANISMS=PLAIN
KAFKA_LISTENER_NAME_SASL__SSL_PLAIN_SASL_JAAS_CONFIG=org.apache.kafka.common.security.plain.PlainLoginModule required \{newline}  user_alice="alice-secret" \{newline}  user_bob="bob-secret";{newline}
KAFKA_SSL_KEYSTORE_TYPE=PEM
KAFKA_SSL_KEYSTORE_FILENAME={directory}/node.pem
KAFKA_AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer
KAFKA_SUPER_USERS=User:alice;User:ANONYMOUS"#;

/// A working directory and an environment, as a container has them.
struct Container {
    directory: TempDir,
    port: u16,
    variables: Vec<(String, String)>,
}

impl Container {
    fn new(blocks: &[&str]) -> Container {
        let (directory, port) = (tempfile::tempdir().expect("a directory"), free_port());
        let text = blocks
            .join("\n")
            .replace("{client}", &port.to_string())
            .replace("{controller}", &free_port().to_string())
            .replace("{internal}", &free_port().to_string())
            .replace("{directory}", &directory.path().display().to_string());
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        let variables = pairs.map(|(name, value)| (name.to_owned(), value.replace("{newline}", "\n"))).collect();
        Container { directory, port, variables }
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    fn serve(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(VLTAVA);
        command.arg("serve").args(arguments).args(["--set", "vltava.metrics.listener="]);
        command.env_clear().envs(self.variables.iter().cloned()).current_dir(self.path()).stdin(Stdio::null());
        command
    }

    fn start(&self) -> Node {
        let log = File::create(self.path().join("log")).expect("a file");
        let mut child = self.serve(&["--from-env"]).stdout(Stdio::piped()).stderr(log).spawn().expect("it runs");
        let output = BufReader::new(child.stdout.take().expect("a pipe"));
        let mut node = Node { child, page: String::new(), _output: output };
        while !node.page.contains(LAST_LINE) {
            assert_ne!(node._output.read_line(&mut node.page).expect("text"), 0, "{}", log_of(self.path()));
        }
        node
    }

    /// The success and the standard error of `--check`.
    fn check(&self) -> (bool, String) {
        outcome(&self.serve(&["--from-env", "--check", "--offline"]).output().expect("it runs"))
    }

    /// Creates a topic as a SASL user, and returns the success and the standard error.
    fn create_as(&self, protocol: &str, mechanism: &str, user: &str, password: &str) -> (bool, String) {
        let module = if mechanism == "PLAIN" { "plain.Plain" } else { "scram.Scram" };
        let properties = format!(
            "security.protocol={protocol}\nsasl.mechanism={mechanism}\nssl.truststore.type=PEM\n\
             ssl.truststore.location=ca.pem\nsasl.jaas.config=org.apache.kafka.common.security.{module}LoginModule \
             required username=\"{user}\" password=\"{password}\";"
        );
        std::fs::write(self.path().join("client.properties"), properties).expect("a file");
        let mut command = Command::new(VLTAVA);
        command.args(["topics", "create", user, "--command-config", "client.properties", "--bootstrap-server"]);
        outcome(&command.arg(format!("localhost:{}", self.port)).current_dir(self.path()).output().expect("it runs"))
    }
}

fn outcome(output: &Output) -> (bool, String) {
    (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn apache_environment_formats_once_and_keeps_its_records() {
    let mut container = Container::new(&[APACHE]);
    assert!(container.check().0 && !container.path().join("data").exists(), "a check formats nothing");
    let node = container.start();
    assert!(node.page.contains("q1Sh-9_ISia_zwGINzRvyQ (node 7)"), "{}", node.page);
    let configs = ask(container.port, &["configs", "describe", "--broker", "7", "--all"], "");
    assert!(configs.lines().any(|it| it.contains("auto.create.topics.enable") && it.contains("false")), "{configs}");
    ask(container.port, &["topics", "create", "orders"], "");
    ask(container.port, &["produce", "orders"], "hello\n");
    node.stop("-TERM");
    let node = container.start();
    assert_eq!(ask(container.port, &["consume", "orders"], ""), "hello\n");
    node.stop("-TERM");

    container.variables.push(("CLUSTER_ID".to_owned(), "another".to_owned()));
    let (is_fine, errors) = container.check();
    assert!(!is_fine && errors.contains("CLUSTER_ID is another"), "{errors}");
}

#[test]
fn confluent_environment_serves_both_listeners_and_names_what_it_skips() {
    let container = Container::new(&[CONFLUENT]);
    let node = container.start();
    assert!(node.page.contains("plaintext_host") && node.page.contains("MkU3OEVBNTcwNTJENDM2Qk"), "{}", node.page);
    ask(container.port, &["topics", "create", "orders"], "");
    ask(container.port, &["produce", "orders", "--partition", "3"], "hello\n");
    let log = log_of(container.path());
    assert!(log.contains("confluent.license.topic.replication.factor") && !log.contains("jmx"), "{log}");
}

#[test]
fn bitnami_environment_supports_groups_without_replication_factors() {
    let container = Container::new(&[BITNAMI, "KAFKA_CFG_OFFSETS_TOPIC_NUM_PARTITIONS=1"]);
    let node = container.start();
    assert!(node.page.contains("abcdefghijklmnopqrstuv (node 0)"), "{}", node.page);
    ask(container.port, &["produce", "orders"], "hello\n");
    assert_eq!(ask(container.port, &["consume", "orders", "--group", "billing"], ""), "hello\n");
}

#[test]
fn testcontainers_environment_prints_the_awaited_line() {
    let container = Container::new(&[TESTCONTAINERS]);
    let node = container.start();
    assert!(node.page.contains("Transitioning from RECOVERY to RUNNING"), "{}", node.page);
    ask(container.port, &["produce", "orders"], "hello\n");
    assert_eq!(ask(container.port, &["consume", "orders", "--group", "billing"], ""), "hello\n");
}

#[test]
fn apache_sasl_environment_authenticates_and_authorizes() {
    let (container, authority) = (Container::new(&[APACHE, APACHE_SASL_SSL]), Authority::default());
    let (key, chain) = authority.issue("localhost");
    std::fs::write(container.path().join("node.pem"), key + &chain).expect("a file");
    std::fs::write(container.path().join("ca.pem"), authority.certificate()).expect("a file");
    let _node = container.start();
    assert!(!container.create_as("SASL_SSL", "PLAIN", "alice", "wrong").0);
    assert_eq!(container.create_as("SASL_SSL", "PLAIN", "alice", "alice-secret"), (true, String::new()));
    let (_, errors) = container.create_as("SASL_SSL", "PLAIN", "bob", "bob-secret");
    assert!(errors.contains("AUTHORIZATION_FAILED"), "{errors}");
}

#[test]
fn bitnami_sasl_environment_creates_plain_and_scram_users() {
    let container = Container::new(&[BITNAMI, BITNAMI_SASL]);
    let _node = container.start();
    for (mechanism, user) in [("PLAIN", "alice"), ("SCRAM-SHA-512", "bob")] {
        assert!(!container.create_as("SASL_PLAINTEXT", mechanism, user, "wrong").0, "{mechanism}");
        let (is_created, errors) = container.create_as("SASL_PLAINTEXT", mechanism, user, &format!("{user}-secret"));
        assert!(is_created, "{mechanism}: {errors}");
    }
}

#[test]
fn security_variable_that_is_not_understood_stops_the_start() {
    for (variable, cause) in [
        ("KAFKA_AUTHORISER_CLASS_NAME=a-secret", "did you mean authorizer.class.name?"),
        ("KAFKA_TLS_TYPE=JKS", "tls.type is not a configuration key"),
        ("KAFKA_CLIENT_PASSWORDS_FILE=/run/a-secret", "client.passwords.file"),
        ("KAFKA_LISTNERS=SASL_SSL://:9092", "listners"),
        ("KAFKA_LISTENER_NAME_PLAINTEXT_HOST_SSL_CLIENT_AUTH=required", "written as PLAINTEXT__HOST"),
        ("KAFKA_LISTENER_NAME_OUTSIDE_SSL_CLIENT_AUTH=required", "there is no listener OUTSIDE"),
    ] {
        let (is_fine, errors) = Container::new(&[CONFLUENT, variable]).check();
        let name = variable.split('=').next().expect("a name");
        assert!(!is_fine && errors.contains(name) && errors.contains(cause), "{variable}: {errors}");
        assert!(!errors.contains("a-secret"), "{errors}");
    }
    for variable in ["KAFKA_SASL_ENABLED_MECHANISMS=PLAIN", "KAFKA_INTER_BROKER_PASSWORD=a-secret"] {
        let (is_fine, warnings) = Container::new(&[CONFLUENT, variable]).check();
        assert!(is_fine && warnings.contains("no listener uses SASL"), "{variable}: {warnings}");
    }
}

#[test]
fn zookeeper_environment_gets_the_lines_to_change() {
    let (is_fine, errors) = Container::new(&["KAFKA_BROKER_ID=3\nKAFKA_ZOOKEEPER_CONNECT=zookeeper:2181"]).check();
    assert!(!is_fine && errors.contains("ZooKeeper mode") && errors.contains("node.id=3"), "{errors}");
}

#[test]
fn variables_are_named_as_ignored_without_the_flag() {
    let container =
        Container::new(&[APACHE, BITNAMI_SASL, "KAFKA_BOOTSTRAP_SERVERS=localhost:1\nKAFKA_HEAP_OPTS=-Xmx1g"]);
    let arguments = ["--check", "--set", "listeners=PLAINTEXT://localhost:0,CONTROLLER://localhost:0"];
    let (is_fine, warnings) = outcome(&container.serve(&arguments).output().expect("it runs"));
    for part in ["CLUSTER_ID", "KAFKA_NODE_ID", "KAFKA_CFG_SASL_MECHANISM", "KAFKA_CLIENT_USERS", "--from-env"] {
        assert!(is_fine && warnings.contains(part), "{part}: {warnings}");
    }
    assert!(["BOOTSTRAP", "HEAP", "secret"].iter().all(|part| !warnings.contains(part)), "{warnings}");
}
