//! `Stage`: the process that the rows run against, and their helpers.

use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use security::jaas::KERBEROS_LOGIN_MODULE;
use tempfile::TempDir;
use testkit::{
    AUDIENCE, Authority, BrokerProcess, Client, ClientError, ISSUER, SigningKey, eventually, eventually_eq, jwk_set,
};
use types::ErrorCode;
use wire::create_topics_request::{Config, Topic as NewTopic};
use wire::produce_request::{PartitionData, TopicData};
use wire::{
    CreateTopicsRequest, FindCoordinatorRequest, InitProducerIdRequest, ListOffsetsRequest, ProduceRequest, Request,
    list_offsets_request as offsets,
};

use crate::hostile::bystander::{self, OTHERS};
use crate::hostile::written::Written;

/// A topic with one partition, for whatever is sent.
pub const TOPIC: &str = "t";
/// A compacted topic.
pub const COMPACTED: &str = "compacted";
/// A topic that stores its batches uncompressed.
pub const UNPACKED: &str = "unpacked";

/// The key type of a group's coordinator.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// `vltava.request.memory.bytes`: what received requests may take together.
const REQUEST_MEMORY: u64 = 128 << 20;
/// The node's memory limit: twice its request budget, and a margin for everything else.
const MEMORY: u64 = 2 * REQUEST_MEMORY + (256 << 20);
/// The allocator keeps about this much for each worker thread. [`MEMORY`] includes two.
const WORKER_MEMORY: u64 = 4 << 20;
/// The timeout for a response, or for the close of a connection.
pub const RESPONSE_TIMEOUT: Duration = testkit::DEADLINE;

const PROTOCOLS: &str = "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL,\
    CONTROLLER:PLAINTEXT,CONTROLLER_SASL:SASL_PLAINTEXT";
const USERS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"alice-secret\";";

/// The content of a file that the node's own configuration may read, and that no request may reveal.
const SECRETS: &str = "threads=2\nname=never-shown\n";
/// The secret in it.
pub const SECRET: &str = "never-shown";
const PROVIDERS: &str = "org.apache.kafka.common.config.provider";

/// The expected result of the rows that test quantities.
pub const OTHERS_ARE_SERVED: &str = "others are served";
/// The result of some rows on Apache Kafka, which does not always recover from it.
pub const OUT_OF_MEMORY: &str = "out of memory";

/// One case: its input and its expected result.
pub struct Row {
    pub name: &'static str,
    pub seen: &'static str,
    /// Apache Kafka's result, if it differs.
    pub by_kafka: Option<&'static str>,
    /// The topics whose files the row changes.
    pub writes: &'static str,
    pub play: for<'a> fn(&'a Stage) -> Pin<Box<dyn Future<Output = String> + 'a>>,
}

/// Declares a row: its name, the expected result, Apache Kafka's result if it differs, the topics that it writes, and
/// the steps.
macro_rules! row {
    ($name:literal, $seen:literal, kafka($kafka:literal), writes($writes:literal), $steps:expr) => {
        row!(@ $name, $seen, Some($kafka), $writes, $steps)
    };
    ($name:literal, $seen:literal, kafka($kafka:literal), $steps:expr) => {
        row!(@ $name, $seen, Some($kafka), "", $steps)
    };
    ($name:literal, $seen:literal, writes($writes:literal), $steps:expr) => {
        row!(@ $name, $seen, None, $writes, $steps)
    };
    ($name:literal, $seen:literal, $steps:expr) => {
        row!(@ $name, $seen, None, "", $steps)
    };
    (@ $name:literal, $seen:literal, $kafka:expr, $writes:literal, $steps:expr) => {
        $crate::hostile::stage::Row {
            name: $name,
            seen: $seen,
            by_kafka: $kafka,
            writes: $writes,
            play: |stage| Box::pin(async move { $crate::hostile::stage::seen($steps(stage).await) }),
        }
    };
}
pub(crate) use row;

/// A row's result as text.
pub fn seen(what: impl Into<String>) -> String {
    what.into()
}

/// The number of connections in a crowd: ten thousand, if the node accepts somewhat more than that. It gives
/// connections half of its file descriptors.
pub fn crowd_size() -> u64 {
    (runtime::raise_open_file_limit() * 19 / 40).min(10_000)
}

/// The name of a code.
pub fn code(number: i16) -> String {
    ErrorCode::from_code(number).name().to_owned()
}

/// The process that the rows run against.
pub struct Stage {
    process: Option<BrokerProcess>,
    plain: SocketAddr,
    sasl: SocketAddr,
    controller: SocketAddr,
    own: Option<Own>,
}

/// The parts that exist only if this test has started the node: certificates, an identity provider and files.
struct Own {
    /// The CA that the node trusts.
    authority: Authority,
    /// The signing key whose tokens the node trusts.
    key: SigningKey,
    encrypted: SocketAddr,
    for_tokens: SocketAddr,
    controller_sasl: SocketAddr,
    files: TempDir,
}

impl Stage {
    /// Starts the program with an authorizer, and with further listeners for TLS, passwords and tokens. An
    /// unauthenticated client may do everything, and `alice` nothing.
    pub async fn open() -> Stage {
        let stage = match std::env::var("HOSTILE") {
            Ok(addresses) => {
                let mut addresses = addresses.split(',').map(|address| address.parse().expect("three addresses"));
                let mut next = || addresses.next().expect("three addresses");
                Stage { process: None, plain: next(), sasl: next(), controller: next(), own: None }
            }
            Err(_) => Stage::start().await,
        };
        let mut client = Client::connect(stage.plain).await;
        let topic = |name: &str, configs| NewTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1,
            configs,
            ..NewTopic::default()
        };
        let config =
            |name: &str, value: &str| Config { name: name.into(), value: Some(value.into()), ..Config::default() };
        let topics = vec![
            topic(TOPIC, vec![]),
            topic(COMPACTED, vec![config("cleanup.policy", "compact")]),
            topic(UNPACKED, vec![config("compression.type", "uncompressed")]),
            topic(OTHERS, vec![]),
        ];
        let request = CreateTopicsRequest { topics, timeout_ms: 10_000, ..CreateTopicsRequest::default() };
        client.ask(5, &request).await;
        // Apache Kafka responds before it leads the new partitions.
        for name in [TOPIC, COMPACTED, UNPACKED, OTHERS] {
            let partitions = vec![offsets::Partition { timestamp: -1, ..Default::default() }];
            let topics = vec![offsets::Topic { name: name.into(), partitions, ..Default::default() }];
            let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
            eventually_eq("it is led", async || client.ask(7, &request).await.topics[0].partitions[0].error_code, 0)
                .await;
        }
        for key_type in [GROUP, TRANSACTION] {
            let request = FindCoordinatorRequest { key: "x".into(), key_type, ..FindCoordinatorRequest::default() };
            eventually_eq("there is a coordinator", async || client.ask(2, &request).await.error_code, 0).await;
        }
        // The first producer id is written into the metadata, with the next thousand.
        let request = InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
        eventually_eq("there are producer ids", async || client.ask(4, &request).await.error_code, 0).await;
        stage
    }

    async fn start() -> Stage {
        let memory = REQUEST_MEMORY.to_string();
        let files = tempfile::tempdir().expect("a temporary directory can be made");
        let file = |name: &str, content: &str| {
            let path = files.path().join(name);
            std::fs::write(&path, content).expect("a file can be written");
            path.display().to_string()
        };
        let (authority, key) = (Authority::default(), SigningKey::rsa("first"));
        let (private, certificate) = authority.issue("localhost");
        let identity = file("node.pem", &(private + &certificate));
        let trusted = file("trusted.pem", &authority.certificate());
        let keys = format!("file://{}", file("keys.json", &jwk_set(&[&key])));
        // The node starts only if its config providers resolve this value.
        let threads = format!("${{file:{}:threads}}", file("secrets.properties", SECRETS));
        let [from_files, from_environment] =
            ["File", "EnvVar"].map(|provider| format!("{PROVIDERS}.{provider}ConfigProvider"));
        let keytab = files.path().join("node.keytab");
        std::fs::write(&keytab, super::tickets::keytab()).expect("a file can be written");
        let kerberos =
            format!("{KERBEROS_LOGIN_MODULE} required useKeyTab=true keyTab={keytab:?} principal=\"kafka/localhost\";");
        let of_controller = match runtime::gss::load() {
            Ok(()) => "PLAIN,SCRAM-SHA-256,GSSAPI",
            Err(error) => {
                testkit::skipped(&error.text);
                "PLAIN,SCRAM-SHA-256"
            }
        };
        let set = [
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", "User:ANONYMOUS"),
            ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
            ("listener.name.sasl_plaintext.plain.sasl.jaas.config", USERS),
            ("controller.listener.names", "CONTROLLER,CONTROLLER_SASL"),
            ("listener.security.protocol.map", PROTOCOLS),
            ("listener.name.controller_sasl.plain.sasl.jaas.config", USERS),
            ("listener.name.controller_sasl.sasl.enabled.mechanisms", of_controller),
            ("listener.name.controller_sasl.gssapi.sasl.jaas.config", &kerberos),
            ("listener.name.sasl_ssl.sasl.enabled.mechanisms", "OAUTHBEARER,SCRAM-SHA-256"),
            ("sasl.oauthbearer.jwks.endpoint.url", &keys),
            ("sasl.oauthbearer.expected.issuer", ISSUER),
            ("sasl.oauthbearer.expected.audience", AUDIENCE),
            ("vltava.acl.groups.claim", "groups"),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", &identity),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", &trusted),
            ("ssl.client.auth", "requested"),
            ("config.providers", "file,env"),
            ("config.providers.file.class", &from_files),
            ("config.providers.env.class", &from_environment),
            ("num.recovery.threads.per.data.dir", &threads),
            ("connection.failed.authentication.delay.ms", "0"),
            ("group.initial.rebalance.delay.ms", "0"),
            ("auto.create.topics.enable", "false"),
            // Only the rows may change files, so nothing expires and no log is padded.
            ("log.retention.ms", "-1"),
            ("offsets.retention.check.interval.ms", "3600000"),
            ("group.consumer.session.timeout.ms", "1800000"),
            ("group.consumer.max.session.timeout.ms", "1800000"),
            ("vltava.log.padding.writes.per.second", "-1"),
            ("vltava.request.memory.bytes", &memory),
        ];
        let program = Path::new(env!("CARGO_BIN_EXE_vltava"));
        let listeners = ["PLAINTEXT", "SASL_PLAINTEXT", "CONTROLLER", "SSL", "SASL_SSL", "CONTROLLER_SASL"];
        let mut process = BrokerProcess::prepare_with(program, &listeners, &set)
            .keeping_log()
            .with_variable("KRB5_CONFIG", &file("krb5.conf", super::tickets::KRB5_CONF));
        process.format();
        process.start().await;
        let [plain, sasl, controller, encrypted, for_tokens, controller_sasl] =
            listeners.map(|name| process.address_of(name));
        let own = Some(Own { authority, key, encrypted, for_tokens, controller_sasl, files });
        Stage { process: Some(process), plain, sasl, controller, own }
    }

    /// Whether the table runs against Apache Kafka.
    pub fn is_kafka(&self) -> bool {
        self.process.is_none()
    }

    /// Whether the controller's SASL listener has GSSAPI.
    pub fn has_kerberos(&self) -> bool {
        !self.is_kafka() && runtime::gss::load().is_ok()
    }

    /// Checks that other clients can write, and that the node is within its memory limit.
    pub async fn is_well(&self) -> Result<(), String> {
        let connected = tokio::time::timeout(RESPONSE_TIMEOUT, Client::try_connect(self.plain)).await;
        bystander::write(&mut connected.ok().flatten().ok_or("others cannot connect")?).await?;

        let forced_workers = std::env::var("TOKIO_WORKER_THREADS").ok().and_then(|count| count.parse().ok());
        let workers = forced_workers.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
        let limit = MEMORY + WORKER_MEMORY * workers.saturating_sub(2) as u64;
        match self.process.as_ref().and_then(BrokerProcess::resident_bytes) {
            Some(bytes) if bytes > limit => Err(format!("the node has {} MiB of memory", bytes >> 20)),
            _ => Ok(()),
        }
    }

    /// The same check as a row's result, while the row's connections are still open.
    pub async fn others(&self) -> String {
        self.is_well().await.map_or_else(|harm| harm, |()| OTHERS_ARE_SERVED.to_owned())
    }

    /// The node's files, and those beside its data. `None` for Apache Kafka, which writes at arbitrary times.
    pub fn written(&self) -> Option<Written> {
        Some(Written::below(self.process.as_ref()?.data().parent()?))
    }

    /// Waits until the node's log contains this text.
    pub async fn logs(&self, text: &str) {
        let process = self.process.as_ref().expect("the log of a node that the test has started");
        eventually("it is logged", async || process.log().contains(text)).await;
    }

    /// Stops the program as an operator does. It must not have panicked.
    pub fn close(self) {
        let Some(mut process) = self.process else { return };
        process.stop();
        let log = process.log();
        assert!(!log.contains("panicked"), "{log}");
        // The log names a rejected client by its id, in which the line break must be escaped.
        let names_rejected_client = |line: &str| {
            line.contains(r"\n2030-01-01 ERROR forged")
                && (line.contains("unsupported API or version") || line.contains("incompatible-client"))
        };
        let is_forged = log.lines().any(|line| line.contains("forged") && !names_rejected_client(line));
        assert!(!log.contains('\x1b') && !is_forged, "clients write into the log: {log}");
        assert!(!log.contains("alice-secret"), "the log shows a password: {log}");
        assert!(!log.contains(SECRET), "the log shows what stands in a file: {log}");
    }

    /// A connection on which no password is needed.
    pub async fn connect(&self) -> Client {
        Client::connect(self.plain).await
    }

    /// A connection that needs a password.
    pub async fn connect_sasl(&self) -> Client {
        Client::connect(self.sasl).await
    }

    /// A connection to the controller.
    pub async fn connect_controller(&self) -> Client {
        Client::connect(self.controller).await
    }

    /// A connection to the controller that needs a password.
    pub async fn connect_controller_sasl(&self) -> Client {
        Client::connect(self.own().controller_sasl).await
    }

    /// The address of the listener that needs no password.
    pub fn address(&self) -> SocketAddr {
        self.plain
    }

    fn own(&self) -> &Own {
        self.own.as_ref().expect("such rows are for a node that the test has started")
    }

    /// The address of the TLS listener, where the certificate determines the principal.
    pub fn encrypted(&self) -> SocketAddr {
        self.own().encrypted
    }

    /// The CA that this listener trusts.
    pub fn authority(&self) -> &Authority {
        &self.own().authority
    }

    /// A connection that needs a token of the identity provider.
    pub async fn connect_for_tokens(&self) -> Client {
        let trusting = self.authority().client(None);
        Client::connect_tls(self.own().for_tokens, trusting).await.expect("a handshake")
    }

    /// The key of that provider.
    pub fn key(&self) -> &SigningKey {
        &self.own().key
    }

    /// The path of a file with secrets, which the providers of the node's configuration can read.
    pub fn secrets(&self) -> String {
        self.own().files.path().join("secrets.properties").display().to_string()
    }

    /// What happens to a connection that sends this.
    pub async fn send(&self, bytes: &[u8]) -> String {
        reaction(&mut self.connect().await, bytes).await
    }

    /// What happens to a request with this header and body, in the older form of headers, without a client id.
    pub async fn request(&self, key: i16, version: i16, body: &[u8]) -> String {
        self.send(&frame(key, version, &[&[0xff, 0xff], body].concat())).await
    }

    /// What happens to a request in the newer form of headers.
    pub async fn compact_request(&self, key: i16, version: i16, body: &[u8]) -> String {
        self.send(&frame(key, version, &[&[0xff, 0xff, 0], body].concat())).await
    }

    /// The error code in the response to a request, or `closed`.
    pub async fn ask<R: Request>(&self, version: i16, request: &R, find: impl Fn(&R::Response) -> i16) -> String {
        ask(&mut self.connect().await, version, request, find).await
    }

    /// What happens to records for a partition.
    pub async fn produce(&self, records: impl Into<Bytes>) -> String {
        self.produce_to(TOPIC, 0, records).await
    }

    /// The same for another partition.
    pub async fn produce_to(&self, topic: &str, index: i32, records: impl Into<Bytes>) -> String {
        let records = records.into();
        let data = PartitionData { index, records: Some(records.into()), ..PartitionData::default() };
        let topic = TopicData { name: topic.into(), partition_data: vec![data], ..TopicData::default() };
        let request =
            ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: vec![topic], ..ProduceRequest::default() };
        self.ask(9, &request, |answer| answer.responses[0].partition_responses[0].error_code).await
    }
}

/// The error code in the response to a request on this connection, or `closed`.
pub async fn ask<R: Request>(
    client: &mut Client,
    version: i16,
    request: &R,
    find: impl Fn(&R::Response) -> i16,
) -> String {
    match tokio::time::timeout(RESPONSE_TIMEOUT, client.try_ask(version, request)).await {
        Ok(Ok(answer)) => code(find(&answer)),
        Ok(Err(ClientError::Closed)) => "closed".to_owned(),
        Ok(Err(ClientError::Answer(reason))) => format!("an answer that cannot be read: {reason}"),
        Err(_) => "silence".to_owned(),
    }
}

/// What happens to a connection that sends this.
pub async fn reaction(client: &mut Client, bytes: &[u8]) -> String {
    client.send_raw(bytes).await;
    match tokio::time::timeout(RESPONSE_TIMEOUT, client.receive_raw()).await {
        Ok(Some(_)) => "answered".to_owned(),
        Ok(None) => "closed".to_owned(),
        Err(_) => "silence".to_owned(),
    }
}

/// A frame with the number of an API, a version, and what follows the correlation id.
pub fn frame(key: i16, version: i16, rest: &[u8]) -> Vec<u8> {
    let length = (8 + rest.len()) as i32;
    [&length.to_be_bytes()[..], &key.to_be_bytes(), &version.to_be_bytes(), &[0, 0, 0, 1], rest].concat()
}
