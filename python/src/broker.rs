//! A broker inside the Python process, with its files in memory. `_broker.py` has the public class.
//!
//! The broker has its own runtime, whose threads never take the GIL. So a client may block while it holds the GIL.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use ::broker::{Server, ServerOptions};
use ::config::{Settings, Warning};
use ::runtime::Disk;
use parking_lot::Mutex;
use pyo3::exceptions::{PyRuntimeError, PyTimeoutError, PyValueError};
use pyo3::prelude::*;
use schema_registry::{Registry, RegistryConfig};
use tokio::runtime::{Builder, Runtime};
use vltava_client::{
    Admin, AdminConfig, Consumer, ConsumerConfig, ConsumerRecord, ErrorCode, Execution, IsolationLevel, NewTopic,
    OffsetReset, Producer, ProducerConfig, ProducerRecord, TopicPartition,
};

/// The time limit of one call.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_TIMEOUT: Duration = Duration::from_millis(5);

type Properties = Vec<(String, String)>;
type Data = Option<Vec<u8>>;
/// Key, value, timestamp, headers, partition and offset.
type Row = (Data, Data, i64, Vec<(String, Data)>, i32, i64);

/// A broker that runs until `stop`.
#[pyclass(frozen, module = "vltava_streams._native")]
struct Broker {
    #[pyo3(get)]
    bootstrap_servers: String,
    process: u32,
    running: Mutex<Option<(Node, Runtime)>>,
}

struct Node {
    properties: Properties,
    disk: Disk,
    server: Option<Server>,
    registry: Option<Registry>,
    producer: Option<Producer>,
}

impl Node {
    /// Returns the address for clients.
    async fn start(&mut self) -> PyResult<String> {
        let options = ServerOptions::new(settings(&self.properties)?);
        let options = ServerOptions { disk: self.disk.clone(), formats_itself: true, ..options };
        let server = self.server.insert(Server::start(options).await.map_err(failure)?);
        // A restart uses the same ports.
        let listeners: Vec<_> =
            server.addresses().iter().map(|(name, address)| format!("{name}://{address}")).collect();
        self.properties.retain(|(key, _)| key != "listeners");
        self.properties.push(("listeners".to_owned(), listeners.join(",")));
        server.advertised_address().ok_or_else(|| PyValueError::new_err("no listener for clients is advertised"))
    }

    async fn stop(&mut self) -> PyResult<()> {
        self.producer = None;
        let Some(server) = self.server.take() else { return Ok(()) };
        server.stop().await.map_err(failure)
    }
}

impl Broker {
    /// Runs a call on the broker's runtime, without the GIL.
    fn run<T: Send>(&self, py: Python<'_>, call: impl AsyncFnOnce(&mut Node) -> PyResult<T> + Send) -> PyResult<T> {
        if self.process != std::process::id() {
            return Err(failure("the broker cannot be used after fork; connect a client to its bootstrap_servers"));
        }
        py.detach(|| {
            let mut running = self.running.lock();
            let (node, runtime) = running.as_mut().ok_or_else(|| failure("the broker has stopped"))?;
            // The caller may be a stream thread, which is inside another runtime and cannot enter this one.
            let result = on_new_thread(|| runtime.block_on(async { tokio::time::timeout(TIMEOUT, call(node)).await }))?;
            result
                .map_err(|_| PyTimeoutError::new_err(format!("the broker did not complete the call in {TIMEOUT:?}")))?
        })
    }
}

#[pymethods]
impl Broker {
    #[new]
    fn new(py: Python<'_>, config: Properties) -> PyResult<Broker> {
        let runtime = Builder::new_multi_thread().worker_threads(2).thread_name("kafka-broker").enable_all().build()?;
        let properties = [Settings::zero_configuration_properties(), config].concat();
        let node = Node { properties, disk: Disk::memory(), server: None, registry: None, producer: None };
        let running = Mutex::new(Some((node, runtime)));
        let mut broker = Broker { bootstrap_servers: String::new(), process: std::process::id(), running };
        broker.bootstrap_servers = broker.run(py, async |node| node.start().await)?;
        Ok(broker)
    }

    fn restart(&self, py: Python<'_>) -> PyResult<()> {
        self.run(py, async |node| {
            node.stop().await?;
            node.start().await.map(drop)
        })
    }

    fn stop(&self, py: Python<'_>) -> PyResult<()> {
        if self.process != std::process::id() {
            return Ok(());
        }
        py.detach(|| {
            let Some((mut node, runtime)) = self.running.lock().take() else { return Ok(()) };
            on_new_thread(move || {
                runtime.block_on(async move {
                    node.registry = None;
                    node.stop().await
                })
            })?
        })
    }

    fn registry_url(&self, py: Python<'_>) -> PyResult<String> {
        self.run(py, async |node| {
            let registry = match node.registry.take() {
                Some(registry) => registry,
                None => {
                    let servers = ("kafkastore.bootstrap.servers", self.bootstrap_servers.as_str());
                    let config = RegistryConfig::from_properties([("listeners", "http://127.0.0.1:0"), servers]);
                    Registry::start(config.map_err(failure)?.0).await.map_err(failure)?
                }
            };
            Ok(format!("http://{}", node.registry.insert(registry).address()))
        })
    }

    fn create_topic(&self, py: Python<'_>, name: &str, partitions: i32, config: Properties) -> PyResult<()> {
        self.run(py, async |_| {
            let admin = Admin::new(AdminConfig::new(self.bootstrap_servers.as_str())).map_err(failure)?;
            let topic = NewTopic { configs: BTreeMap::from_iter(config), ..NewTopic::new(name, partitions, 1) };
            let mut results = admin.create_topics([topic], Execution::Apply).await.into_values();
            results.try_for_each(|result| result.map(drop).map_err(failure))
        })
    }

    fn produce(
        &self,
        py: Python<'_>,
        topic: &str,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        timestamp_ms: Option<i64>,
        headers: Vec<(String, Data)>,
        partition: Option<i32>,
    ) -> PyResult<()> {
        let headers: Vec<_> = headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
        let record = ProducerRecord { topic, partition, timestamp_ms, key, value, headers: &headers };
        self.run(py, async |node| {
            let mut config = ProducerConfig::new(self.bootstrap_servers.as_str());
            (config.linger, config.max_block) = (Duration::ZERO, TIMEOUT / 2);
            let producer = node.producer.take().map_or_else(|| Producer::new(config), Ok).map_err(failure)?;
            node.producer.insert(producer).send(record).await.map_err(failure)?.await.map(drop).map_err(failure)
        })
    }

    /// The committed records of a topic, or `None` if it does not exist.
    fn read(&self, py: Python<'_>, topic: &str) -> PyResult<Option<Vec<Row>>> {
        self.run(py, async |_| {
            let mut config = ConsumerConfig::new(self.bootstrap_servers.as_str()).offset_reset(OffsetReset::Earliest);
            config.fetch_max_wait = POLL_TIMEOUT;
            let mut consumer = Consumer::new(config.isolation_level(IsolationLevel::ReadCommitted)).map_err(failure)?;
            let count = match consumer.admin().describe_topics([topic]).await.into_values().next() {
                Some(Ok(description)) => description.partitions.len() as i32,
                Some(Err(error)) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
                    return Err(failure(error));
                }
                _ => return Ok(None),
            };
            consumer.assign((0..count).map(|index| TopicPartition::new(topic, index))).map_err(failure)?;
            let (ends, mut rows) = (consumer.end_offsets(consumer.assignment()).await.map_err(failure)?, Vec::new());
            loop {
                let positions = consumer.positions();
                if ends.iter().all(|(partition, end)| positions.get(partition).map_or(0, |it| it.offset) >= *end) {
                    return Ok(Some(rows));
                }
                rows.extend(consumer.poll(POLL_TIMEOUT).await.map_err(failure)?.into_iter().map(row));
            }
        })
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        match self.running.get_mut().take() {
            Some((_, runtime)) if self.process == std::process::id() => runtime.shutdown_background(),
            // After a fork, the threads are gone, and the sockets are still those of the parent.
            inherited => std::mem::forget(inherited),
        }
    }
}

fn on_new_thread<T: Send>(call: impl FnOnce() -> T + Send) -> PyResult<T> {
    std::thread::scope(|scope| {
        std::thread::Builder::new().spawn_scoped(scope, call)?.join().map_err(|_| failure("the broker has panicked"))
    })
}

/// An unknown key is an error here, because a test would not show the warning.
fn settings(properties: &[(String, String)]) -> PyResult<Settings> {
    let (settings, warnings) = Settings::from_properties(properties).map_err(|errors| {
        PyValueError::new_err(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
    })?;
    match warnings.iter().find(|warning| matches!(warning, Warning::Unknown { .. })) {
        Some(unknown) => Err(PyValueError::new_err(unknown.to_string())),
        None => Ok(settings),
    }
}

fn row(record: ConsumerRecord) -> Row {
    let headers = record.headers.into_iter();
    let headers = headers.map(|it| (String::from_utf8_lossy(&it.key).into_owned(), it.value.map(Vec::from))).collect();
    let (key, value) = (record.key.map(Vec::from), record.value.map(Vec::from));
    (key, value, record.timestamp_ms, headers, record.partition.partition, record.offset)
}

fn failure(error: impl Display) -> PyErr {
    PyRuntimeError::new_err(error.to_string())
}

/// Adds the class to the module.
pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<Broker>()
}
