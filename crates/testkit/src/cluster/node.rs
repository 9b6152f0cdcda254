//! One node of a test cluster. It has its own tokio runtime, so that a kill ends all its tasks and sockets at once.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use broker::{Format, Server, ServerOptions, StartError};
use config::Settings;
use runtime::{Clock, Disk};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use types::NodeId;

use crate::{Proxy, eventually, free_port};

/// A start or stop that takes longer fails the test.
const TIMEOUT: Duration = Duration::from_secs(90);

/// A value of `process.roles`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// `broker`.
    Broker,
    /// `controller`.
    Controller,
    /// `broker,controller`.
    Combined,
}

impl Role {
    pub(super) fn is_broker(self) -> bool {
        self != Role::Controller
    }

    pub(super) fn is_controller(self) -> bool {
        self != Role::Broker
    }
}

#[derive(Debug)]
pub(super) struct Node {
    id: NodeId,
    pub(super) role: Role,
    pub(super) client: SocketAddr,
    pub(super) controller: SocketAddr,
    pub(super) proxy: Option<Proxy>,
    pub(super) disk: Disk,
    pub(super) data: PathBuf,
    properties: BTreeMap<String, String>,
    starting: Option<JoinHandle<Result<Server, StartError>>>,
    server: Option<Server>,
    runtime: Option<Runtime>,
    _directory: Option<TempDir>,
}

impl Node {
    pub(super) fn new(id: NodeId, role: Role, is_on_disk: bool, proxy: Option<Proxy>) -> Node {
        let [client, replication, controller] = [(); 3].map(|()| SocketAddr::from(([127, 0, 0, 1], free_port())));
        let directory = is_on_disk.then(|| tempfile::tempdir().expect("a temporary directory"));
        let (disk, data) = match &directory {
            Some(directory) => (Disk::os(), directory.path().join("data")),
            None => (Disk::memory(), PathBuf::from("/vltava-data")),
        };
        let (roles, listeners) = match role {
            Role::Broker => ("broker", format!("CLIENT://{client},REPLICATION://{replication}")),
            Role::Controller => ("controller", format!("CONTROLLER://{controller}")),
            Role::Combined => (
                "broker,controller",
                format!("CLIENT://{client},REPLICATION://{replication},CONTROLLER://{controller}"),
            ),
        };
        let mut properties = vec![
            ("process.roles", roles.to_owned()),
            ("node.id", id.to_string()),
            ("listeners", listeners),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            (
                "listener.security.protocol.map",
                "CLIENT:PLAINTEXT,REPLICATION:PLAINTEXT,CONTROLLER:PLAINTEXT".to_owned(),
            ),
            ("log.dirs", data.display().to_string()),
            ("vltava.metrics.listener", String::new()),
        ];
        if role.is_broker() {
            properties.push(("inter.broker.listener.name", "REPLICATION".to_owned()));
        }
        if let Some(proxy) = &proxy {
            proxy.pass_to(replication);
            properties.push(("advertised.listeners", format!("CLIENT://{client},REPLICATION://{}", proxy.address())));
        }
        let properties = properties.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        let (starting, server, runtime) = (None, None, None);
        Node {
            id,
            role,
            client,
            controller,
            proxy,
            disk,
            data,
            properties,
            starting,
            server,
            runtime,
            _directory: directory,
        }
    }

    pub(super) fn set(&mut self, key: &str, value: &str) {
        self.properties.insert(key.to_owned(), value.to_owned());
    }

    fn settings(&self) -> Settings {
        let pairs: Vec<(String, String)> = self.properties.clone().into_iter().collect();
        Settings::from_properties(&pairs).expect("the test's settings are valid").0
    }

    pub(super) fn is_formatted(&self) -> bool {
        self.disk.exists(&self.data)
    }

    /// Deletes the node's files and formats its directory.
    pub(super) fn format(&mut self, format: &Format) {
        assert!(self.runtime.is_none(), "node {} is running", self.id);
        if self.is_formatted() {
            self.disk.remove_dir_all(&self.data).expect("the old files are deleted");
        }
        format.run(&self.disk, &self.settings(), &Clock::system()).expect("the directory is formatted");
    }

    pub(super) fn thread_name(&self) -> String {
        format!("node{}-{}", self.id, self.client.port())
    }

    pub(super) fn server(&self) -> Option<&Server> {
        self.server.as_ref()
    }

    pub(super) fn begin_start(&mut self) {
        assert!(self.runtime.is_none(), "node {} is running", self.id);
        let options = ServerOptions { disk: self.disk.clone(), ..ServerOptions::new(self.settings()) };
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        // The step `threads` of ./test sets the variable.
        if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
            builder.worker_threads(2);
        }
        let runtime = builder.thread_name(self.thread_name()).enable_all().build().expect("a runtime");
        self.starting = Some(runtime.spawn(Server::start(options)));
        self.runtime = Some(runtime);
    }

    pub(super) async fn finish_start(&mut self) -> Result<(), StartError> {
        let starting = self.starting.take().expect("the start has begun");
        match self.join("start", starting).await {
            Ok(server) => self.server = Some(server),
            Err(error) => {
                self.kill().await;
                return Err(error);
            }
        }
        Ok(())
    }

    pub(super) async fn stop(&mut self) {
        let (server, runtime) = self.server.take().zip(self.runtime.as_ref()).expect("the node is running");
        self.join("stop", runtime.spawn(server.stop())).await.expect("a clean stop");
        self.kill().await;
    }

    /// Ends the runtime and waits until the node's other threads have released the directory.
    pub(super) async fn kill(&mut self) {
        let runtime = self.runtime.take().expect("the node is running");
        let server = self.server.take();
        self.starting = None;
        let ending = tokio::task::spawn_blocking(move || {
            drop(server);
            runtime.shutdown_timeout(TIMEOUT);
        });
        ending.await.expect("the runtime shuts down");
        let lock = self.data.join(".lock");
        let is_free = async || matches!(self.disk.lock(&lock), Ok(Some(_)));
        eventually("the node releases its directory", is_free).await;
    }

    async fn join<T>(&self, what: &str, task: JoinHandle<T>) -> T {
        match tokio::time::timeout(TIMEOUT, task).await {
            Ok(joined) => joined.unwrap_or_else(|error| panic!("the {what} of node {} failed: {error}", self.id)),
            Err(_) => panic!("node {} did not {what} within {TIMEOUT:?}", self.id),
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.server = None;
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
