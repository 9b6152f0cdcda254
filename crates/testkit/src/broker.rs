//! A broker inside the test's own process.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use broker::{Server, ServerOptions};
use config::Settings;
use runtime::Disk;
use security::{Operation, PatternType, Permission, ResourceType};
use simulation::{Host, Simulation};
use tempfile::TempDir;

use crate::{Client, in_time, virtual_time};

/// A running broker. Dropping it ends it without a clean stop, as `kill -9` does.
#[derive(Debug)]
pub struct TestBroker {
    /// The process of a simulated broker. It is dropped before the server, whose tasks it ends.
    host: Option<Host>,
    server: Option<Server>,
    files: Files,
    set: Vec<(String, String)>,
}

#[derive(Clone, Debug)]
struct Files {
    disk: Disk,
    path: PathBuf,
    _directory: Option<Arc<TempDir>>,
}

impl TestBroker {
    /// A broker with its files in memory.
    pub async fn in_memory() -> TestBroker {
        TestBroker::in_memory_with(&[]).await
    }

    /// A broker with its files in memory and keys set on top of the defaults.
    pub async fn in_memory_with(set: &[(&str, &str)]) -> TestBroker {
        let files = Files { disk: Disk::memory(), path: PathBuf::from("/vltava-data"), _directory: None };
        TestBroker::start(files, owned(set)).await
    }

    /// A broker on a disk that the test provides and can make fail.
    pub async fn on(disk: Disk, set: &[(&str, &str)]) -> TestBroker {
        let files = Files { disk, path: PathBuf::from("/vltava-data"), _directory: None };
        TestBroker::start(files, owned(set)).await
    }

    /// A broker in memory with an authorizer, and a SASL listener beside the plaintext one. The PLAIN users are the
    /// super user `admin` (password `admin-secret`), `alice` (`alice-secret`) and `bob` (`bob-secret`).
    pub async fn secured_with(set: &[(&str, &str)]) -> TestBroker {
        let mut all = owned(&[
            ("listeners", "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
            ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"),
            (
                "listener.name.sasl_plaintext.plain.sasl.jaas.config",
                "org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"admin-secret\" \
                 user_alice=\"alice-secret\" user_bob=\"bob-secret\";",
            ),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", "User:admin"),
        ]);
        all.extend(owned(set));
        let files = Files { disk: Disk::memory(), path: PathBuf::from("/vltava-data"), _directory: None };
        TestBroker::start(files, all).await
    }

    /// A broker with its files in a directory that removes itself.
    pub async fn on_disk_with(set: &[(&str, &str)]) -> TestBroker {
        let directory = Arc::new(tempfile::tempdir().expect("a temporary directory can be made"));
        let path = directory.path().join("data");
        let files = Files { disk: Disk::os(), path, _directory: Some(directory) };
        TestBroker::start(files, owned(set)).await
    }

    async fn start(files: Files, set: Vec<(String, String)>) -> TestBroker {
        let mut pairs = Settings::zero_configuration_properties();
        let mut put = |key: &str, value: &str| {
            pairs.retain(|(name, _)| name != key);
            pairs.push((key.to_owned(), value.to_owned()));
        };
        put("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0");
        put("log.dirs", &files.path.display().to_string());
        put("vltava.metrics.listener", "");
        put("offsets.topic.num.partitions", "3");
        put("transaction.abort.timed.out.transaction.cleanup.interval.ms", "1");
        put("transaction.state.log.num.partitions", "3");
        let host = Simulation::current().map(|simulation| simulation.new_host());
        if host.is_some() {
            virtual_time::SETTINGS.iter().for_each(|(key, value)| put(key, value));
        }
        set.iter().for_each(|(key, value)| put(key, value));
        let (settings, _) = Settings::from_properties(&pairs).expect("the test's settings are valid");
        let options = ServerOptions { disk: files.disk.clone(), formats_itself: true, ..ServerOptions::new(settings) };
        let started = match &host {
            Some(host) => in_time("the broker's start", host.start(options)).await.expect("the host runs"),
            None => Server::start(options).await,
        };
        TestBroker { host, server: Some(started.expect("the broker starts")), files, set }
    }

    /// The server itself.
    pub fn server(&self) -> &Server {
        self.server.as_ref().expect("running")
    }

    /// The address of the client listener.
    pub fn address(&self) -> SocketAddr {
        self.server().address().expect("a broker listens")
    }

    /// The address of the controller listener.
    pub fn controller_address(&self) -> SocketAddr {
        let addresses = self.server().addresses();
        addresses
            .iter()
            .find(|(name, _)| name == "CONTROLLER")
            .map(|(_, address)| *address)
            .expect("a controller listens")
    }

    /// The address of the SASL listener.
    pub fn sasl_address(&self) -> SocketAddr {
        self.address_of("SASL_PLAINTEXT")
    }

    /// The address of the listener with this name.
    pub fn address_of(&self, listener: &str) -> SocketAddr {
        let mut addresses = self.server().addresses().iter();
        addresses.find(|(name, _)| name == listener).map(|(_, address)| *address).expect("such a listener")
    }

    /// Creates an ACL that allows a user this operation. The broker must be [secured](TestBroker::secured_with).
    pub async fn allow(&self, user: &str, operation: Operation, kind: ResourceType, name: &str) {
        let entry = wire::create_acls_request::Creation {
            resource_type: kind.code(),
            resource_name: name.into(),
            resource_pattern_type: PatternType::Literal.code(),
            principal: format!("User:{user}").into(),
            host: "*".into(),
            operation: operation.code(),
            permission_type: Permission::Allow.code(),
            ..Default::default()
        };
        let request = wire::CreateAclsRequest { creations: vec![entry], ..Default::default() };
        let mut admin = Client::login(self.sasl_address(), "admin").await;
        assert_eq!(admin.ask(3, &request).await.results[0].error_code, 0);
    }

    /// The value of a metric, its labels written as they are printed.
    pub fn metric(&self, name: &str) -> Option<f64> {
        let metrics = self.server().metrics();
        metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    /// The data directory.
    pub fn data(&self) -> &Path {
        &self.files.path
    }

    /// The disk that the data is on.
    pub fn disk(&self) -> &Disk {
        &self.files.disk
    }

    /// Stops cleanly.
    pub async fn stop(mut self) {
        let stopping = self.server.take().expect("running").stop();
        let stopped = match &self.host {
            Some(host) => in_time("the broker's stop", host.spawn(stopping)).await.expect("the host runs"),
            None => stopping.await,
        };
        stopped.expect("a clean stop");
    }

    /// Stops cleanly and starts again on the same files.
    pub async fn restart(self) -> TestBroker {
        let (files, set) = (self.files.clone(), self.set.clone());
        self.stop().await;
        TestBroker::start(files, set).await
    }
}

fn owned(set: &[(&str, &str)]) -> Vec<(String, String)> {
    set.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}
