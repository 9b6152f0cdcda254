//! The MQTT source: subscribes to topics of an MQTT 3.1.1 server, and acknowledges a message when Kafka has it.

mod connection;

use std::collections::VecDeque;
use std::sync::Arc;

use connect_api::{
    ConfigError, Connector, ConnectorContext, ConnectorType, Data, Delivered, Description, Header, Key, KeyType,
    Record, Result, Schema, SourceBatch, SourceOffset, SourcePartition, SourceTask, Task, TaskContext, TaskHost, Text,
    Type, async_trait,
};
use rumqttc::{Publish, QoS};

use connection::{Connection, Server};

const CLASS: &str = "io.confluent.connect.mqtt.MqttSourceConnector";
/// The field of the session's offset that has its filters, separated by commas.
const FILTERS: &str = "filters";

pub(crate) struct MqttSource;

#[async_trait]
impl Connector for MqttSource {
    fn description(&self) -> Description {
        let text = |name, doc| Key::new(name, KeyType::String, doc);
        let secret = |name, doc| Key::new(name, KeyType::Password, doc);
        let number = |name, doc, range, default| Key::new(name, KeyType::Int, doc).within(range).default(default);
        // Under Confluent's class name, the two keys with `default_under` have no default, so that `start` can warn if
        // they are unset.
        let keys = vec![
            Key::new("mqtt.server.uri", KeyType::List, "Servers such as `tcp://host:1883` or `ssl://host:8883`.")
                .required(),
            Key::new("mqtt.topics", KeyType::List, "The MQTT topic filters to subscribe to.").required(),
            text("kafka.topic", "The Kafka topic to write to.").default("mqtt"),
            number("mqtt.qos", "0 is at most once. 1 and 2 are at least once.", 0..=2, "1").default_under(CLASS, ""),
            text("mqtt.client.id", "The id of the session. By default it is made from the connector's name."),
            Key::new(
                "mqtt.clean.session.enabled",
                KeyType::Boolean,
                "Whether the server drops messages while the task is down.",
            )
            .default("false")
            .default_under(CLASS, ""),
            text("mqtt.username", "The user."),
            secret("mqtt.password", "The user's password."),
            number("mqtt.connect.timeout.seconds", "The time to connect.", 1..=3600, "30"),
            number("mqtt.keepalive.time.interval.seconds", "The time between pings.", 1..=65535, "60")
                .alias("mqtt.keepalive.interval.seconds"),
            text("mqtt.ssl.trust.store.path", "The trusted certificates. By default the system's are used."),
            secret("mqtt.ssl.trust.store.password", "The password of the trust store."),
            text("mqtt.ssl.key.store.path", "The client's key and certificate."),
            secret("mqtt.ssl.key.store.password", "The password of the key store.").alias("mqtt.ssl.key.password"),
        ];
        Description::new(CLASS, &["mqtt-source"], keys)
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Source
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        let filters = context.config.list("mqtt.topics").into_iter().filter(|filter| !rumqttc::valid_filter(filter));
        let invalid =
            |filter| format!("`{filter}` is not a topic filter: `+` and `#` must be whole levels, and `#` the last");
        let mut errors: Vec<ConfigError> =
            filters.map(|filter| ConfigError::new("mqtt.topics", invalid(filter))).collect();
        errors.extend(Server::all(context).await.err());
        errors
    }

    fn leaves_behind(&self, config: &connect_api::Config) -> Option<String> {
        let remedy = "the MQTT server keeps the session and queues its messages; connect with its id and a clean session to end it";
        (!config.flag("mqtt.clean.session.enabled")).then(|| remedy.to_owned())
    }

    /// Connects to the MQTT server, and warns if that has lost the session in which it queues messages while no task
    /// runs.
    async fn start(&self, context: TaskContext) -> Result<Task> {
        let config = &context.connector.config;
        // Only under Confluent's class name can these keys be unset, and the first value then applies. Confluent's
        // defaults would discard what the server has queued for an existing session.
        for (key, own, original) in [("mqtt.qos", "1", "0"), ("mqtt.clean.session.enabled", "false", "true")] {
            if config.get(key).is_none() {
                let message =
                    format!("{own} is used, because Confluent's default {original} loses messages; set the key");
                config.warnings().warn(key, message);
            }
        }

        // The MQTT server keeps the position, so the source offset of this partition only records that a session
        // exists, and its filters.
        let session =
            SourcePartition::from_iter([("client.id".to_owned(), connection::client_id(&context.connector).into())]);
        // A trial only shows sample records, and uses a temporary session.
        let is_persistent = !context.is_trial && !config.flag("mqtt.clean.session.enabled");
        // Read before the connection, which creates the session.
        let stored = if is_persistent { context.host.offset(&session).await? } else { None };
        let had_session = stored.is_some();
        let mut connection = Connection::open(&context.connector, context.is_trial).await?;
        let filters = config.list("mqtt.topics");
        let old_filters = stored.as_ref().and_then(|stored| stored.get(FILTERS)?.as_str()).unwrap_or_default();
        // The session keeps a subscription until the client ends it.
        let removed = old_filters.split(',').filter(|filter| !filter.is_empty() && !filters.contains(filter));
        connection.unsubscribe(removed.map(str::to_owned).collect()).await?;
        let offset = SourceOffset::from_iter([
            ("session".to_owned(), true.into()),
            (FILTERS.to_owned(), filters.join(",").into()),
        ]);
        // `is_resumed` is the server's report that it has a session for this client id.
        if had_session && !connection.is_resumed {
            let message = "the MQTT server has lost the session, so messages from while the task was down are missing; \
                make the server keep its sessions across restarts";
            // The worker shows this warning until a user dismisses it. `None` means that no snapshot can repair the
            // loss.
            config.warnings().copy_differs("mqtt.client.id (session)", None, message);
        }

        Ok(Task::Source(Box::new(Subscription {
            connection,
            new_session: (is_persistent && stored.as_ref() != Some(&offset)).then_some((session, offset)),
            topic: context.connector.config.text("kafka.topic").into(),
            host: context.host,
            schemas: [Type::String, Type::Bytes, Type::Int32, Type::Boolean].map(Schema::of),
            unacknowledged: VecDeque::new(),
        })))
    }
}

/// When the connection fails, so does the task. The server then sends the unacknowledged messages to the next one.
struct Subscription {
    host: Arc<dyn TaskHost>,
    connection: Connection,
    /// The first batch stores this offset, from which later tasks know that the server must have the session.
    new_session: Option<(SourcePartition, SourceOffset)>,
    topic: Text,
    /// The schemas for text, bytes, a number and a flag, in this order.
    schemas: [Schema; 4],
    /// The packet ids of each batch that is not delivered yet.
    unacknowledged: VecDeque<Vec<u16>>,
}

impl Subscription {
    fn record(&self, message: Publish) -> Record {
        let [text, bytes, number, flag] = &self.schemas;
        let header = |key, data| Header { key: Text::from_static(key), data };
        Record {
            key: Data::new(text.clone(), message.topic),
            headers: vec![
                header("mqtt.message.id", Data::new(number.clone(), i32::from(message.pkid))),
                header("mqtt.qos", Data::new(number.clone(), message.qos as i32)),
                header("mqtt.retained", Data::new(flag.clone(), message.retain)),
                header("mqtt.duplicate", Data::new(flag.clone(), message.dup)),
            ],
            ..Record::new(self.topic.clone(), Data::new(bytes.clone(), message.payload))
        }
    }
}

#[async_trait]
impl SourceTask for Subscription {
    async fn poll(&mut self) -> Result<SourceBatch> {
        if let Some((session, offset)) = self.new_session.take() {
            return Ok(SourceBatch { offsets: vec![(session, Some(offset))], ..SourceBatch::default() });
        }

        // `interrupted` completes when the worker wants this poll to return.
        let messages = self.connection.receive(self.host.interrupted()).await?;
        // A message with QoS 0 needs no acknowledgement.
        let ids: Vec<u16> =
            messages.iter().filter(|message| message.qos != QoS::AtMostOnce).map(|message| message.pkid).collect();
        // A ticket makes the worker call `delivered` when Kafka has the batch. Batches are delivered in order, so its
        // number does not matter.
        let ticket = (!ids.is_empty()).then_some(0);
        self.unacknowledged.extend(ticket.map(|_| ids));
        let records = messages.into_iter().map(|message| self.record(message)).collect();
        Ok(SourceBatch { records, ticket, ..SourceBatch::default() })
    }

    async fn delivered(&mut self, _ticket: u64, _records: &[Option<Delivered>]) -> Result<()> {
        self.connection.acknowledge(self.unacknowledged.pop_front().unwrap_or_default()).await
    }

    async fn stop(&mut self) {
        self.connection.close().await;
    }
}
