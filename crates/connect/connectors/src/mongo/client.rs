//! The connection to MongoDB. Everything is sent as a raw command, which instantiates little of the driver.

use std::fs::File;
use std::io::{Seek, Write};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use connect_api::{Config, ConfigError, ConnectorContext, Error, ErrorKind, Key, KeyType, Result};
use connector_support::net::{self, ConfiguredFile, TlsFiles};
use futures_util::future::BoxFuture;
use mongodb::bson::{Document, RawDocument, RawDocumentBuf, doc};
use mongodb::error::ErrorKind as Cause;
use mongodb::options::{
    AuthMechanism, ClientOptions, ConnectionString, RunCursorCommandOptions, ServerAddress, ServerApi,
    ServerApiVersion, Tls, TlsOptions,
};
use mongodb::raw_batch_cursor::RawBatchCursor;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{flag, text};

pub(super) const URI: &str = "connection.uri";
const TRUST_STORE: &str = "connection.ssl.truststore";
const KEY_STORE: &str = "connection.ssl.keystore";
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Options of the Java driver that only tune it.
const IGNORED_OPTIONS: [&str; 6] =
    ["maxlifetimems", "waitqueuemultiple", "streamtype", "safe", "compressors", "zlibcompressionlevel"];
/// The codes of elections, shutdowns, timeouts, lost cursors and moved chunks.
const TRANSIENT_CODES: [i32; 27] = [
    6, 7, 24, 43, 50, 63, 64, 89, 91, 112, 133, 134, 136, 150, 175, 189, 234, 237, 262, 9001, 10107, 11600, 11601,
    11602, 13388, 13435, 13436,
];

pub(super) type DriverResult<T> = mongodb::error::Result<T>;

pub(super) fn keys(default_uri: &str) -> Vec<Key> {
    let password = |name, doc| Key::new(name, KeyType::Password, doc);
    vec![
        password(URI, "The connection string, with credentials and options.")
            .default(default_uri)
            .importance(connect_api::Importance::High),
        text(TRUST_STORE, "The trusted certificates as JKS, PKCS#12 or PEM. The URI must have `tls=true`."),
        password("connection.ssl.truststorePassword", "The trust store's password."),
        text(KEY_STORE, "The client's certificate and key as JKS, PKCS#12 or PEM."),
        password("connection.ssl.keystorePassword", "The key store's password."),
        text("server.api.version", "The version of the Stable API.").one_of(&["", "1"]),
        flag("server.api.strict", "Whether the server rejects commands outside the Stable API."),
        flag("server.api.deprecation.errors", "Whether the server rejects deprecated commands."),
        text("mongo.custom.auth.mechanism.enable", "Java credential providers are not supported.").one_of(&["false"]),
    ]
}

/// The URI without the options that have no effect, and those options.
fn split_options(config: &Config) -> (String, Vec<&str>) {
    let uri = config.text(URI).trim();
    let Some((start, options)) = uri.split_once('?') else { return (uri.to_owned(), Vec::new()) };
    let is_ignored = |option: &&str| {
        option.split_once('=').is_some_and(|(name, _)| IGNORED_OPTIONS.contains(&&*name.to_lowercase()))
    };
    let (ignored, kept): (Vec<_>, Vec<_>) =
        options.split(['&', ';']).filter(|option| !option.is_empty()).partition(is_ignored);
    (if kept.is_empty() { start.to_owned() } else { format!("{start}?{}", kept.join("&")) }, ignored)
}

pub(super) fn ineffective_keys(config: &Config) -> Vec<ConfigError> {
    let ignored = split_options(config).1.join(", ");
    let warning = ConfigError::new(URI, format!("these options have no effect: {ignored}"));
    Vec::from_iter((!ignored.is_empty()).then_some(warning))
}

#[derive(PartialEq)]
pub(super) enum Topology {
    Standalone,
    ReplicaSet,
    Sharded,
}

pub(super) struct Client {
    pub driver: mongodb::Client,
    /// The URI's `socketTimeoutMS`, which the driver lacks.
    timeout: Duration,
}

impl Client {
    /// The first command connects.
    pub(super) async fn new(context: &ConnectorContext) -> Result<Client> {
        Client::with_selection_timeout(context, None).await
    }

    /// Builds a client from the connector's configuration. `default` limits the wait for a usable server, unless the
    /// URI has `serverSelectionTimeoutMS`.
    async fn with_selection_timeout(context: &ConnectorContext, default: Option<Duration>) -> Result<Client> {
        let config = &context.config;
        let mut uri = ConnectionString::parse(split_options(config).0).map_err(failure)?;
        #[allow(deprecated, reason = "the driver parses this option only to reject it")]
        // `take` hides the option from the driver, and `within` applies it instead. A timeout of 0 means no limit.
        let timeout = uri.socket_timeout.take().filter(|timeout| !timeout.is_zero()).unwrap_or(Duration::MAX);
        let mut options = ClientOptions::parse(uri).await.map_err(failure)?;
        options.server_selection_timeout = options.server_selection_timeout.or(default);

        // A connector may use only the files that the worker allows (`vltava.allowed.directories`). The driver would
        // open a Unix socket or an OIDC token file without that check.
        let mechanism = options.credential.as_ref().and_then(|credential| credential.mechanism.as_ref());
        if mechanism == Some(&AuthMechanism::MongoDbOidc) {
            return Err(Error::fatal("MONGODB-OIDC is not supported; use SCRAM, PLAIN or MONGODB-X509"));
        } else if !options.hosts.iter().all(|host| matches!(host, ServerAddress::Tcp { .. })) {
            return Err(Error::fatal("Unix sockets are not supported; name a host and a port"));
        }

        options.app_name.get_or_insert_with(|| "vltava-connect".to_owned());
        if config.get("server.api.version").is_some() {
            let api = options.server_api.insert(ServerApi::builder().version(ServerApiVersion::V1).build());
            api.strict = Some(config.flag("server.api.strict"));
            api.deprecation_errors = Some(config.flag("server.api.deprecation.errors"));
        }

        // The driver reads these temporary files when it builds the client, so they stay open until then.
        let _open_files = match &mut options.tls {
            Some(Tls::Enabled(tls)) => prepare_tls(context, tls).await?,
            _ if config.get(TRUST_STORE).or(config.get(KEY_STORE)).is_some() => {
                return Err(Error::fatal("a trust store or a key store needs `tls=true` in the URI"));
            }
            _ => Vec::new(),
        };
        Ok(Client { driver: mongodb::Client::with_options(options).map_err(failure)?, timeout })
    }

    /// Connects and authenticates.
    pub(super) async fn check(context: &ConnectorContext) -> Result<Topology, ConfigError> {
        let hello = async { Client::with_selection_timeout(context, Some(VALIDATION_TIMEOUT)).await?.topology().await };
        // The outer limit is longer, so that the driver's more specific error comes first.
        let hello = tokio::time::timeout(2 * VALIDATION_TIMEOUT, hello).await;
        hello
            .unwrap_or_else(|_| Err(Error::failed("MongoDB does not respond")))
            .map_err(|error| ConfigError::new(URI, error))
    }

    /// Limits the wait for a response.
    pub(super) async fn within<T>(&self, request: impl Future<Output = DriverResult<T>>) -> DriverResult<T> {
        tokio::time::timeout(self.timeout, request).await.map_err(std::io::Error::from)?
    }

    pub(super) async fn topology(&self) -> Result<Topology> {
        let hello = self.command("admin", super::encode(&doc! {"hello": 1})?, None).await.map_err(failure)?;
        // A member of a replica set reports the set's name, and only `mongos` has `msg`.
        Ok(match (hello.get_str("setName"), hello.get_str("msg")) {
            (Ok(_), _) => Topology::ReplicaSet,
            (_, Ok(_)) => Topology::Sharded,
            _ => Topology::Standalone,
        })
    }

    /// Runs a command on the primary.
    /// `session` is needed only for a retryable write.
    pub(super) fn command<'a>(
        &'a self,
        database: &str,
        body: RawDocumentBuf,
        session: Option<&'a mut mongodb::ClientSession>,
    ) -> BoxFuture<'a, DriverResult<RawDocumentBuf>> {
        let database = self.driver.database(database);
        Box::pin(async move {
            let mut command = database.run_raw_command(body);
            if let Some(session) = session {
                command = command.session(session);
            }
            self.within(command.as_raw()).await
        })
    }

    /// The response, or `None` if the server does not allow the command.
    /// Every error but a transient one counts as that.
    pub(super) async fn if_allowed(&self, database: &str, command: Document) -> Result<Option<RawDocumentBuf>> {
        match self.command(database, super::encode(&command)?, None).await.map_err(failure) {
            Err(error) if error.kind == ErrorKind::Retriable => Err(error),
            outcome => Ok(outcome.ok()),
        }
    }

    /// Only aggregations follow the read preference. `batch_size` and `wait` apply to the batches after the first.
    /// `wait` is how long the server waits for new data before it responds.
    pub(super) fn cursor(
        &self,
        database: &str,
        body: Document,
        batch_size: u32,
        wait: Option<Duration>,
    ) -> BoxFuture<'_, DriverResult<RawBatchCursor>> {
        let database = self.driver.database(database);
        let mut options = RunCursorCommandOptions::default();
        options.selection_criteria =
            self.driver.selection_criteria().filter(|_| body.contains_key("aggregate")).cloned();
        options.batch_size = Some(batch_size);
        options.max_time = wait;
        Box::pin(async move { self.within(database.run_cursor_command(body).with_options(options).batch()).await })
    }
}

/// Checks the URI's files, and converts Java's stores. The returned files must stay open until the client exists.
async fn prepare_tls(context: &ConnectorContext, tls: &mut TlsOptions) -> Result<Vec<File>> {
    for path in tls.ca_file_path.iter_mut().chain(&mut tls.cert_key_file_path) {
        // The worker allows certificates and keys only for settings of TLS, which it recognizes by their names.
        *path = context.files.resolve("connection.uri (ssl)", &path.to_string_lossy())?;
    }
    let config = &context.config;
    let mut files = Vec::new();
    let file = |key| config.get(key).map(|path| ConfiguredFile { key, path });
    if let Some(store) = file(TRUST_STORE) {
        let roots = net::roots(store, config.get("connection.ssl.truststorePassword"), &*context.files).await?;
        files.push(pem_file(&roots, None, &mut tls.ca_file_path)?);
    }
    let key_password = config.get("connection.ssl.keystorePassword");
    let store = TlsFiles { private_key: file(KEY_STORE), key_password, ..TlsFiles::default() };
    if let Some(identity) = net::identity(store, &*context.files).await? {
        files.push(pem_file(&identity.chain, Some(&identity.key), &mut tls.cert_key_file_path)?);
    }
    Ok(files)
}

/// The driver reads only PEM, and only from a path. This file has no name, so no key stays behind.
fn pem_file(chain: &[CertificateDer<'_>], key: Option<&PrivateKeyDer<'_>>, path: &mut Option<PathBuf>) -> Result<File> {
    let key = key.map(|key| match key {
        PrivateKeyDer::Pkcs1(_) => ("RSA PRIVATE KEY", key.secret_der()),
        PrivateKeyDer::Sec1(_) => ("EC PRIVATE KEY", key.secret_der()),
        _ => ("PRIVATE KEY", key.secret_der()),
    });
    let written = tempfile::tempfile().and_then(|mut file| {
        for (label, der) in chain.iter().map(|certificate| ("CERTIFICATE", &**certificate)).chain(key) {
            let text = base64::engine::general_purpose::STANDARD.encode(der);
            writeln!(file, "-----BEGIN {label}-----\n{text}\n-----END {label}-----")?;
        }
        // The driver opens the unnamed file through this process's descriptor.
        *path = Some(format!("/dev/fd/{}", file.as_raw_fd()).into());
        file.rewind().map(|()| file)
    });
    written
        .map_err(|error| Error::failed(format!("cannot convert a store: {error}; set TMPDIR to a writable directory")))
}

/// The first document of a response with a cursor.
pub(super) fn first_document(response: &RawDocument) -> Option<&RawDocument> {
    response.get_document("cursor").and_then(|cursor| cursor.get_array("firstBatch")?.get_document(0)).ok()
}

/// The server's error code, or 0.
pub(super) fn code(error: &mongodb::error::Error) -> i32 {
    if let Cause::Command(failure) = &*error.kind { failure.code } else { 0 }
}

pub(super) fn kind_of(code: i32) -> ErrorKind {
    if TRANSIENT_CODES.contains(&code) { ErrorKind::Retriable } else { ErrorKind::Failed }
}

/// Classifies a driver's error. The worker repeats a `Retriable` call, and restarts the task after a `Failed` one.
pub(super) fn failure(error: mongodb::error::Error) -> Error {
    let (kind, remedy) = match &*error.kind {
        Cause::Io(_) | Cause::ConnectionPoolCleared { .. } | Cause::ServerSelection { .. } => {
            (ErrorKind::Retriable, "")
        }
        _ if error.contains_label(mongodb::error::RESUMABLE_CHANGE_STREAM_ERROR) => (ErrorKind::Retriable, ""),
        Cause::Authentication { .. } => (ErrorKind::Failed, "; check the user, the password and `authSource`"),
        // The code 13 is `Unauthorized`.
        _ if code(&error) == 13 => (ErrorKind::Failed, "; grant the role `read` to a source, or `readWrite` to a sink"),
        _ => (kind_of(code(&error)), ""),
    };
    Error { kind, message: format!("MongoDB: {:.600}{remedy}", error.kind.to_string()) }
}
