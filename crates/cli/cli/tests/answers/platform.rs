//! Three nodes with a bucket, a registry, a Connect worker, a table service and a console, and the faults that hit them.
//!
//! The caller is the user `ann`, who may do everything and reaches every server through a relay. The services and the
//! set-up use the brokers' other listener, so that only the caller suffers from a relay's fault or a missing right.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use console::{Console, ConsoleConfig};
use reqwest::header;
use tempfile::TempDir;
use testkit::{DEADLINE, TestBroker, TestCluster, TransactionalProducer, Versions, free_port, wait_until};
use vltava_client::{AclOperation, AclResourceType};

use super::answer::Answer;
use super::relay::{self, Server, Switches};

pub(super) const VLTAVA: &str = env!("CARGO_BIN_EXE_vltava");
/// The broker that stops, or that the caller cannot reach.
const FAULTY_BROKER: i32 = 3;
/// Some cases wait this long. A stall that exceeds it only adds a statement to an answer, which the rule allows.
const CALLER_TIMEOUT_MS: &str = "1500";

/// One reason why the caller cannot ask. They run in this order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// A Kafka API fails on all brokers, or one route of a service fails.
    Request(String),
    /// An ACL denies this operation on the resource with this name.
    Denied(AclOperation, AclResourceType, &'static str),
    /// A broker runs, and the caller cannot connect to it.
    Unreachable,
    /// Every operation on the nodes' bucket and on that of the tables fails. The nodes' conditions can outlast that.
    Bucket,
    StoppedBroker,
}

impl Fault {
    /// The faults that can end again, and that do not depend on a probe's requests.
    pub(super) fn general() -> Vec<Fault> {
        use AclOperation::{Describe, DescribeConfigs, Read};
        use AclResourceType::{Cluster, Group, Topic, TransactionalId};
        vec![
            Fault::Denied(Describe, Cluster, "kafka-cluster"),
            Fault::Denied(DescribeConfigs, Cluster, "kafka-cluster"),
            Fault::Denied(Describe, Topic, "orders"),
            Fault::Denied(DescribeConfigs, Topic, "*"),
            Fault::Denied(Read, Topic, "*"),
            Fault::Denied(Describe, Group, "billing"),
            Fault::Denied(DescribeConfigs, Group, "*"),
            Fault::Denied(Read, Group, "*"),
            Fault::Denied(Describe, TransactionalId, "payments"),
            Fault::Unreachable,
            Fault::Bucket,
        ]
    }

    /// Whether the client retries until its timeout.
    pub(super) fn causes_waiting(&self) -> bool {
        match self {
            Fault::Request(request) => ["Metadata", "FindCoordinator"].contains(&request.as_str()),
            Fault::Unreachable | Fault::Bucket => true,
            Fault::Denied(..) | Fault::StoppedBroker => false,
        }
    }

    /// The object whose existence this fault hides.
    pub(super) fn hidden_name(&self) -> Option<&'static str> {
        match self {
            Fault::Denied(AclOperation::Describe, kind, name) if *kind != AclResourceType::Cluster => Some(*name),
            _ => None,
        }
    }
}

/// What a command has printed, and its exit code.
#[derive(Debug)]
pub(super) struct Printed {
    pub(super) code: i32,
    pub(super) out: String,
    pub(super) err: String,
}

/// A process that is killed when this is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

type Variables = BTreeMap<&'static str, String>;

pub(super) struct Platform {
    services: Vec<Running>,
    console: Console,
    cluster: TestCluster,
    _mirrored: TestBroker,
    directory: TempDir,
    switches: Arc<Mutex<Switches>>,
    /// The environment of the caller's commands, and that of the set-up.
    caller: Variables,
    operator: Variables,
    http: reqwest::Client,
    cookie: String,
}

/// The lines of a file beside this one, without comments.
pub(super) fn lines_of(name: &str) -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/answers").join(name);
    let text = std::fs::read_to_string(path).unwrap().replace("\\\n", "");
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}

/// Returns the cluster, and the address of the first broker's relay.
async fn start_cluster(bucket: &Path, switches: &Arc<Mutex<Switches>>) -> (TestCluster, SocketAddr) {
    let login = r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="secret";"#;
    let mut cluster = TestCluster::combined(3)
        .set("listener.security.protocol.map", "CLIENT:SASL_PLAINTEXT,REPLICATION:PLAINTEXT,CONTROLLER:PLAINTEXT")
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("listener.name.client.plain.sasl.jaas.config", login)
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("super.users", "User:ANONYMOUS")
        .set("delegation.token.secret.key", "only for this test")
        .set("min.insync.replicas", "2")
        .set("auto.create.topics.enable", "false")
        .set("vltava.history.enable", "true")
        .set("vltava.store.url", &format!("file://{}", bucket.display()))
        .set("remote.log.manager.task.interval.ms", "100")
        .set("rlmm.config.remote.log.metadata.topic.num.partitions", "1")
        .format()
        .await;

    let mut relays = Vec::new();
    for id in 1..=3 {
        let relay = relay::start(Server::Broker(id), cluster.address(id), switches).await;
        let advertised = format!("CLIENT://{relay},REPLICATION://{}", cluster.replication_address(id));
        cluster.set(id, "advertised.listeners", &advertised);
        relays.push(relay);
    }
    cluster.start(&[1, 2, 3]).await;
    (cluster, relays[0])
}

async fn start_console(caller: &Variables) -> Console {
    let keys = [
        ("listeners", "http://127.0.0.1:0"),
        ("bootstrap.servers", caller["VLTAVA_BROKERS"].as_str()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("page.timeout.ms", CALLER_TIMEOUT_MS),
        ("registry.url", caller["VLTAVA_SCHEMA_REGISTRY_URL"].as_str()),
        ("connect.url", caller["VLTAVA_CONNECT_URL"].as_str()),
        ("tables.url", caller["TABLES_URL"].as_str()),
    ];
    Console::start(ConsoleConfig::from_properties(keys).unwrap().0).await.unwrap()
}

impl Platform {
    pub(super) async fn start() -> Platform {
        let directory = tempfile::tempdir().unwrap();
        // The bucket fails while this link points to a file.
        let bucket = directory.path().join("bucket");
        std::fs::create_dir(directory.path().join("objects")).unwrap();
        std::fs::write(directory.path().join("file"), "").unwrap();
        std::os::unix::fs::symlink("objects", &bucket).unwrap();

        let switches: Arc<Mutex<Switches>> = Arc::default();
        let (cluster, first_relay) = start_cluster(&bucket, &switches).await;
        let mirrored = TestBroker::in_memory().await;

        let mut operator = Variables::from([
            ("VLTAVA_BROKERS", cluster.replication_address(1).to_string()),
            ("VLTAVA_TIMEOUT_MS", DEADLINE.as_millis().to_string()),
            ("MIRRORED_BROKER", mirrored.address().to_string()),
        ]);
        let mut caller = Variables::from([
            ("VLTAVA_BROKERS", first_relay.to_string()),
            ("VLTAVA_TIMEOUT_MS", CALLER_TIMEOUT_MS.to_owned()),
            ("VLTAVA_SECURITY_PROTOCOL", "SASL_PLAINTEXT".to_owned()),
            ("VLTAVA_SASL_MECHANISM", "PLAIN".to_owned()),
            ("VLTAVA_SASL_USERNAME", "ann".to_owned()),
            ("VLTAVA_SASL_PASSWORD", "secret".to_owned()),
        ]);
        let services =
            [("registry", "VLTAVA_SCHEMA_REGISTRY_URL"), ("connect", "VLTAVA_CONNECT_URL"), ("tables", "TABLES_URL")];
        for (name, variable) in services {
            let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
            let relay = relay::start(Server::Service(name), address, &switches).await;
            operator.insert(variable, format!("http://{address}"));
            caller.insert(variable, format!("http://{relay}"));
        }

        let mut platform = Platform {
            services: Vec::new(),
            console: start_console(&caller).await,
            cluster,
            _mirrored: mirrored,
            directory,
            switches,
            caller,
            operator,
            http: http_client::Builder::new(None).build().unwrap(),
            cookie: String::new(),
        };
        platform.fill().await;
        platform.log_in().await;
        platform
    }

    async fn fill(&mut self) {
        for line in lines_of("setup.txt") {
            match line.strip_prefix("& ") {
                Some(service) => {
                    let mut command = self.shell(&format!("exec {service}"), &self.operator);
                    self.services.push(Running(command.stdout(Stdio::null()).spawn().unwrap()));
                }
                None => self.change(&line).await,
            }
        }

        let init = async || {
            // Only one of the brokers is the coordinator.
            for id in 1..=3 {
                let address = self.cluster.replication_address(id);
                let mut producer = TransactionalProducer::connect(address, "payments", Versions::TWO).await;
                if producer.find().await.is_ok() && producer.init().await.is_ok() {
                    return true;
                }
            }
            false
        };
        testkit::eventually("the transactional id exists", init).await;
    }

    async fn log_in(&mut self) {
        let attempt = async || self.request("/login", Some("user=ann&password=secret")).send().await.unwrap();
        let response = wait_until("the console accepts the login", attempt, |it| it.status() == 303).await;
        let cookies = response.headers().get_all(header::SET_COOKIE).into_iter();
        let pairs: Vec<&str> = cookies.filter_map(|cookie| cookie.to_str().unwrap().split(';').next()).collect();
        self.cookie = pairs.join("; ");
    }

    /// Repeats a line as a super user until it succeeds, and waits until all brokers know its effect.
    async fn change(&self, line: &str) {
        wait_until(line, async || self.run_with(line, &self.operator).await, |printed| printed.code == 0).await;
        self.cluster.await_metadata().await;
    }

    fn shell(&self, line: &str, variables: &Variables) -> Command {
        let programs = Path::new(VLTAVA).parent().unwrap().display();
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir(self.directory.path()).envs(variables).stdin(Stdio::null());
        shell.env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap_or_default()));
        shell.env("VLTAVA_CONFIG_DIR", self.directory.path().join("profiles")).env("NO_COLOR", "1");
        shell
    }

    /// Runs a command line as the caller.
    pub(super) async fn run(&self, line: &str) -> Printed {
        self.run_with(&format!("exec {line}"), &self.caller).await
    }

    async fn run_with(&self, line: &str, variables: &Variables) -> Printed {
        let streams = tempfile::tempdir_in(self.directory.path()).unwrap();
        let [out, err] = ["out", "err"].map(|name| streams.path().join(name));
        let mut command = self.shell(line, variables);
        command.stdout(File::create(&out).unwrap()).stderr(File::create(&err).unwrap());

        // A command that never ends says nothing either, and fails the test here.
        let mut process = Running(command.spawn().unwrap());
        let status =
            wait_until(&format!("`{line}` ends"), async || process.0.try_wait().unwrap(), Option::is_some).await;
        let [out, err] = [out, err].map(|path| String::from_utf8_lossy(&std::fs::read(path).unwrap()).into_owned());
        Printed { code: status.unwrap().code().unwrap(), out, err }
    }

    /// Runs a command line as the caller, and returns what a terminal shows.
    pub(super) fn run_on_terminal(&self, line: &str) -> String {
        tokio::task::block_in_place(|| testkit::on_terminal(self.shell(line, &self.caller), 200))
    }

    fn request(&self, path: &str, form: Option<&str>) -> reqwest::RequestBuilder {
        let url = format!("{}{path}", self.console.urls()[0]);
        let request = match form {
            Some(form) => {
                let request = self.http.post(url).body(form.to_owned());
                request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            }
            None => self.http.get(url).header(header::ACCEPT, "application/json"),
        };
        request.header(header::COOKIE, self.cookie.as_str())
    }

    /// Gets a page of the console as JSON, or posts a form.
    pub(super) async fn browse(&self, path: &str, form: Option<&str>) -> Answer {
        let mut request = self.request(path, form);
        if form.is_some() {
            request = request.header(header::ACCEPT, "application/json");
        }
        let response = testkit::in_time(path, request.send()).await.unwrap();
        let status = response.status().as_u16().into();
        let body = testkit::in_time(path, response.text()).await;
        Answer::new(status, &body.unwrap_or_else(|_| "the download has failed".to_owned()), "")
    }

    /// A client of the caller that does not record its failed reads.
    pub(super) fn admin(&self) -> vltava_client::Admin {
        let keys = [
            ("bootstrap.servers", "VLTAVA_BROKERS"),
            ("security.protocol", "VLTAVA_SECURITY_PROTOCOL"),
            ("sasl.mechanism", "VLTAVA_SASL_MECHANISM"),
            ("sasl.username", "VLTAVA_SASL_USERNAME"),
            ("sasl.password", "VLTAVA_SASL_PASSWORD"),
        ];
        let properties = keys.map(|(key, variable)| (key, self.caller[variable].as_str()));
        let (config, _) = vltava_client::AdminConfig::from_properties(properties).unwrap();
        vltava_client::Admin::new(config).unwrap()
    }

    /// The isolation levels with which the caller has listed earliest offsets since the last call.
    pub(super) fn take_isolations_of_starts(&self) -> BTreeSet<u8> {
        std::mem::take(&mut self.switches.lock().unwrap().isolations_of_starts)
    }

    /// The kinds of requests that the caller has sent since the last call.
    pub(super) fn take_requests(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.switches.lock().unwrap().seen)
    }

    pub(super) async fn begin(&self, fault: &Fault) {
        match fault {
            Fault::Request(request) => self.switches.lock().unwrap().failing = Some(request.clone()),
            Fault::Denied(operation, kind, name) => self.change(&denial("add", *operation, *kind, name)).await,
            Fault::Unreachable => self.switches.lock().unwrap().unreachable = Some(FAULTY_BROKER),
            Fault::Bucket => self.change("ln -sfn file bucket && ln -sfn file lake").await,
            Fault::StoppedBroker => unreachable!("see `stop_broker`"),
        }
    }

    pub(super) async fn end(&self, fault: &Fault) {
        match fault {
            Fault::Request(_) => self.switches.lock().unwrap().failing = None,
            Fault::Denied(operation, kind, name) => self.change(&denial("remove", *operation, *kind, name)).await,
            Fault::Unreachable => self.switches.lock().unwrap().unreachable = None,
            Fault::Bucket => self.change("ln -sfn objects bucket && ln -sfn tables lake").await,
            Fault::StoppedBroker => unreachable!("the broker stays stopped"),
        }
    }

    /// Stops a broker, and waits until the others have fenced it.
    pub(super) async fn stop_broker(&mut self) {
        self.cluster.stop(FAULTY_BROKER).await;
        self.change("vltava cluster describe --fenced | grep fenced").await;
    }
}

/// The command that adds or removes an ACL which denies something to the caller.
fn denial(verb: &str, operation: AclOperation, kind: AclResourceType, name: &str) -> String {
    let resource = match kind {
        AclResourceType::Cluster => "--cluster".to_owned(),
        AclResourceType::Group => format!("--group '{name}'"),
        AclResourceType::TransactionalId => format!("--transactional-id '{name}'"),
        _ => format!("--topic '{name}'"),
    };
    format!("vltava acls {verb} --deny --principal User:ann --operation {} {resource}", operation.name())
}
