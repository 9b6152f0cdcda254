//! One node of a test cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use broker::{Format, SchemaRegistry, Server, ServerOptions, StartError};
use config::Settings;
use runtime::Disk;
use tempfile::TempDir;
use tokio::sync::oneshot;
use types::NodeId;
use vltava_client::environment;

use super::runner::Runner;
use crate::{Proxy, eventually, free_port, in_time};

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
    pub(super) replication: SocketAddr,
    pub(super) controller: SocketAddr,
    pub(super) proxy: Option<Proxy>,
    pub(super) disk: Disk,
    pub(super) data: PathBuf,
    pub(super) schema_registry: Option<Arc<dyn SchemaRegistry>>,
    properties: BTreeMap<String, String>,
    starting: Option<oneshot::Receiver<Result<Server, StartError>>>,
    server: Option<Server>,
    runner: Option<Runner>,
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
        let (starting, server, runner) = (None, None, None);
        Node {
            id,
            role,
            client,
            replication,
            controller,
            proxy,
            disk,
            data,
            schema_registry: None,
            properties,
            starting,
            server,
            runner,
            _directory: directory,
        }
    }

    pub(super) fn set(&mut self, key: &str, value: &str) {
        self.properties.insert(key.to_owned(), value.to_owned());
    }

    pub(super) fn settings(&self) -> Settings {
        let pairs: Vec<(String, String)> = self.properties.clone().into_iter().collect();
        Settings::from_properties(&pairs).expect("the test's settings are valid").0
    }

    pub(super) fn is_formatted(&self) -> bool {
        self.disk.exists(&self.data)
    }

    /// Deletes the node's files and formats its directory.
    pub(super) fn format(&mut self, format: &Format) {
        assert!(self.runner.is_none(), "node {} is running", self.id);
        if self.is_formatted() {
            self.disk.remove_dir_all(&self.data).expect("the old files are deleted");
        }
        format.run(&self.disk, &self.settings(), &environment::clock()).expect("the directory is formatted");
    }

    pub(super) fn thread_name(&self) -> String {
        format!("node{}-{}", self.id, self.client.port())
    }

    pub(super) fn server(&self) -> Option<&Server> {
        self.server.as_ref()
    }

    pub(super) fn begin_start(&mut self) {
        assert!(self.runner.is_none(), "node {} is running", self.id);
        let schema_registry = self.schema_registry.clone();
        let options = ServerOptions { disk: self.disk.clone(), schema_registry, ..ServerOptions::new(self.settings()) };
        let runner = Runner::new(self.thread_name());
        self.starting = Some(runner.start(options));
        self.runner = Some(runner);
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
        let (server, runner) = self.server.take().zip(self.runner.as_ref()).expect("the node is running");
        self.join("stop", runner.spawn(server.stop())).await.expect("a clean stop");
        self.kill().await;
    }

    /// Ends the node's tasks and waits until its other threads have released the directory.
    pub(super) async fn kill(&mut self) {
        self.starting = None;
        self.runner.take().expect("the node is running").kill(self.server.take()).await;
        let lock = self.data.join(".lock");
        let is_free = async || matches!(self.disk.lock(&lock), Ok(Some(_)));
        eventually("the node releases its directory", is_free).await;
    }

    async fn join<T>(&self, action: &str, task: oneshot::Receiver<T>) -> T {
        let what = format!("the {action} of node {}", self.id);
        in_time(&what, task).await.unwrap_or_else(|_| panic!("{what} has panicked"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(runner) = self.runner.take() {
            runner.abandon(self.server.take());
        }
    }
}
