//! A subscribed connection to an MQTT server.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use connect_api::{ConfigError, ConnectorContext, Error, Result};
use connector_support::net::{self, ConfiguredFile, TlsFiles, Verify};
use reqwest::Url;
use rumqttc::{
    Connect, ConnectReturnCode, Login, Packet, PubAck, Publish, QoS, Subscribe, SubscribeFilter, SubscribeReasonCode,
    Unsubscribe,
};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;
use vltava_client::raw::Stream;

const URI: &str = "mqtt.server.uri";
/// The largest packet. A larger one fails the task.
const MAX_PACKET_BYTES: usize = 16 << 20;
const READ_BYTES: usize = 64 << 10;

/// The address of a server.
pub(super) struct Server {
    host: String,
    port: u16,
    tls: Option<Arc<rustls::ClientConfig>>,
}

impl Server {
    /// The servers of a configuration.
    pub(super) async fn all(context: &ConnectorContext) -> Result<Vec<Server>, ConfigError> {
        let config = &context.config;
        // `certificate` stays `None`, because the key store holds the client's certificate chain as well as its key.
        let file = |key| config.get(key).map(|path| ConfiguredFile { key, path });
        let files = TlsFiles {
            roots: file("mqtt.ssl.trust.store.path"),
            roots_password: config.get("mqtt.ssl.trust.store.password"),
            certificate: None,
            private_key: file("mqtt.ssl.key.store.path"),
            key_password: config.get("mqtt.ssl.key.store.password"),
        };
        let invalid = || ConfigError::new(URI, "use addresses such as `tcp://host:1883` or `ssl://host:8883`");
        let mut servers = Vec::new();
        for uri in config.list(URI) {
            let url = Url::parse(uri).map_err(|_| invalid())?;
            let (tls, default_port) = match url.scheme() {
                "tcp" | "mqtt" => (None, 1883),
                "ssl" | "tls" | "mqtts" => {
                    // `Verify::Full` checks both the server's certificate chain and its host name.
                    (Some(net::client_config(URI, Verify::Full, files, &*context.files).await?), 8883)
                }
                _ => return Err(invalid()),
            };
            // A URL has brackets around an IPv6 address, which a socket address must not have.
            let host = url.host_str().ok_or_else(invalid)?.trim_matches(['[', ']']).to_owned();
            servers.push(Server { host, port: url.port().unwrap_or(default_port), tls });
        }
        Ok(servers)
    }

    async fn dial(&self) -> std::io::Result<Box<dyn Stream>> {
        let socket = TcpStream::connect((self.host.as_str(), self.port)).await?;
        socket.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok(Box::new(socket)) };
        let name = ServerName::try_from(self.host.clone()).map_err(std::io::Error::other)?;
        Ok(Box::new(tokio_rustls::TlsConnector::from(tls.clone()).connect(name, socket).await?))
    }
}

pub(super) struct Connection {
    stream: Box<dyn Stream>,
    input: BytesMut,
    keep_alive: Duration,
    next_ping: Instant,
    /// Nothing has arrived since the last ping.
    is_silent: bool,
    /// The server had a session for the client id.
    pub is_resumed: bool,
}

impl Connection {
    /// Connects to the first server that accepts. A trial is a task that only shows sample records. It has a session of
    /// its own, which ends with it, so that it takes no messages from the real task.
    pub(super) async fn open(context: &ConnectorContext, is_trial: bool) -> Result<Connection> {
        let timeout = Duration::from_secs(context.config.count("mqtt.connect.timeout.seconds") as u64);
        let mut failures = Vec::new();
        for server in Server::all(context).await? {
            let opened = tokio::time::timeout(timeout, Connection::subscribe(&server, context, is_trial)).await;
            match opened.unwrap_or_else(|_| Err(Error::failed("it does not respond"))) {
                Ok(connection) => return Ok(connection),
                Err(error) => failures.push(format!("{}:{}: {error}", server.host, server.port)),
            }
        }
        Err(Error::failed(format!("cannot connect to an MQTT server: {}", failures.join("; "))))
    }

    /// Connects to one server, waits for its CONNACK, and sends the subscription.
    /// It does not wait for the SUBACK, which `receive` checks.
    async fn subscribe(server: &Server, context: &ConnectorContext, is_trial: bool) -> Result<Connection> {
        let config = &context.config;
        let id = client_id(context);
        let mut connect = Connect::new(if is_trial { format!("{id}-trial") } else { id });
        // The key's range is 1 to 65535, so the cast loses nothing.
        connect.keep_alive = config.count("mqtt.keepalive.time.interval.seconds") as u16;
        connect.clean_session = is_trial || config.flag("mqtt.clean.session.enabled");
        connect.login = config.get("mqtt.username").map(|user| Login::new(user, config.text("mqtt.password")));

        let keep_alive = Duration::from_secs(connect.keep_alive.into());
        let stream = server.dial().await.map_err(Error::failed)?;
        let next_ping = Instant::now() + keep_alive;
        let mut connection =
            Connection { stream, input: BytesMut::new(), keep_alive, next_ping, is_silent: false, is_resumed: false };

        connection.send([Packet::Connect(connect)]).await?;
        loop {
            match connection.buffered()? {
                Some(Packet::ConnAck(response)) if response.code == ConnectReturnCode::Success => {
                    connection.is_resumed = response.session_present;
                    break;
                }
                Some(Packet::ConnAck(response)) => {
                    return Err(Error::failed(format!(
                        "it rejects the client ({:?}); check `mqtt.username` and `mqtt.password`",
                        response.code
                    )));
                }
                Some(_) => return Err(Error::failed("it does not speak MQTT 3.1.1")),
                None => connection.read().await?,
            }
        }

        // Kafka can get a message twice after a failure anyway, so QoS 2 would add only round trips.
        let qos = if config.integer("mqtt.qos") == Some(0) { QoS::AtMostOnce } else { QoS::AtLeastOnce };
        let paths = config.list("mqtt.topics").into_iter().map(|path| if is_trial { unshared(path) } else { path });
        let filters = paths.map(|path| SubscribeFilter::new(path.to_owned(), qos));
        // This client chooses ids only for one SUBSCRIBE and one UNSUBSCRIBE, so the packet id `pkid` is constant.
        connection.send([Packet::Subscribe(Subscribe { pkid: 1, filters: filters.collect() })]).await?;
        Ok(connection)
    }

    /// Removes these filters from the session. It does not wait for the UNSUBACK.
    pub(super) async fn unsubscribe(&mut self, topics: Vec<String>) -> Result<()> {
        if topics.is_empty() {
            return Ok(());
        }
        self.send([Packet::Unsubscribe(Unsubscribe { pkid: 2, topics })]).await
    }

    /// Waits for messages, and sends the keep-alive pings meanwhile. It returns no messages once `interrupted`
    /// completes, which happens when the worker wants the poll to return.
    pub(super) async fn receive(&mut self, interrupted: impl Future<Output = ()>) -> Result<Vec<Publish>> {
        let mut messages = Vec::new();
        let mut interrupted = std::pin::pin!(interrupted);
        loop {
            if Instant::now() >= self.next_ping {
                self.ping().await?;
            }
            while let Some(packet) = self.buffered()? {
                match packet {
                    Packet::Publish(message) => messages.push(message),
                    Packet::SubAck(response) if response.return_codes.contains(&SubscribeReasonCode::Failure) => {
                        return Err(Error::failed(
                            "the MQTT server rejects a filter of `mqtt.topics`; check the user's rights",
                        ));
                    }
                    // A ping response or a successful SUBACK needs no action.
                    _ => {}
                }
            }
            if !messages.is_empty() {
                return Ok(messages);
            }

            let next_ping = self.next_ping;
            tokio::select! {
                read = self.read() => read?,
                () = tokio::time::sleep_until(next_ping) => {}
                () = &mut interrupted => return Ok(messages),
            }
        }
    }

    pub(super) async fn acknowledge(&mut self, ids: Vec<u16>) -> Result<()> {
        self.send(ids.into_iter().map(|id| Packet::PubAck(PubAck::new(id)))).await
    }

    pub(super) async fn close(&mut self) {
        // A failure is ignored, because the server also notices that the socket is closed.
        let _ = self.send([Packet::Disconnect]).await;
    }

    /// Sends a keep-alive ping. It fails if the server has sent nothing since the previous one.
    async fn ping(&mut self) -> Result<()> {
        if std::mem::replace(&mut self.is_silent, true) {
            return Err(Error::failed("the MQTT server does not respond to pings"));
        }
        self.next_ping = Instant::now() + self.keep_alive;
        self.send([Packet::PingReq]).await
    }

    /// Takes the next packet from the bytes that have been read. Returns `None` if they hold no complete packet.
    fn buffered(&mut self) -> Result<Option<Packet>> {
        match Packet::read(&mut self.input, MAX_PACKET_BYTES) {
            Ok(packet) => Ok(Some(packet)),
            Err(rumqttc::Error::InsufficientBytes(_)) => Ok(None),
            // A fatal error stops the task without a restart. Each new subscription would get this message again, and
            // the retained messages before it.
            Err(rumqttc::Error::PayloadSizeLimitExceeded(bytes)) => Err(Error::fatal(format!(
                "an MQTT packet has {bytes} bytes, and the limit is {MAX_PACKET_BYTES}; remove the message from the server"
            ))),
            Err(error) => Err(Error::failed(format!("an MQTT packet is invalid: {error}"))),
        }
    }

    /// Appends the next bytes from the socket to `input`. Any bytes count as the response to a ping.
    async fn read(&mut self) -> Result<()> {
        self.input.reserve(READ_BYTES);
        match self.stream.read_buf(&mut self.input).await.map_err(lost)? {
            0 => return Err(lost("the server has closed it")),
            _ => self.is_silent = false,
        }
        Ok(())
    }

    async fn send(&mut self, packets: impl IntoIterator<Item = Packet>) -> Result<()> {
        let mut output = BytesMut::new();
        for packet in packets {
            packet.write(&mut output, MAX_PACKET_BYTES).map_err(Error::failed)?;
        }
        self.stream.write_all(&output).await.map_err(lost)?;
        self.stream.flush().await.map_err(lost)
    }
}

pub(super) fn client_id(context: &ConnectorContext) -> String {
    context.config.get("mqtt.client.id").map_or_else(|| format!("vltava-{}", context.name), str::to_owned)
}

/// The filter of a shared subscription. A trial that joined the group would take messages from its other members.
fn unshared(path: &str) -> &str {
    // A shared subscription is `$share/GROUP/FILTER` or `$queue/FILTER`.
    let shared = path.strip_prefix("$share/").and_then(|rest| Some(rest.split_once('/')?.1));
    shared.or(path.strip_prefix("$queue/")).unwrap_or(path)
}

fn lost(cause: impl std::fmt::Display) -> Error {
    Error::failed(format!("the connection to the MQTT server has failed: {cause}"))
}
