//! Which Schema Registry a command uses: `--registry`, or `schema.registry.url` from any source of settings.

use std::time::Duration;

use clap::Args;
use formats::client::{Client, ClientOptions, Credentials};
use terminal::connect::settings::{Settings, URL_KEY};
use terminal::connect::{Connect, DEFAULT_TIMEOUT_MS};
use terminal::exit::Failure;
use terminal::http::{self, HttpCredential, Inherited};
use terminal::pairs;

/// The registry of a node without a configuration file.
pub(crate) const LOCAL_URL: &str = "http://localhost:8081";
/// What a command says when its requests to the registry take long.
pub(crate) const WAITING: &str = "waiting for the Schema Registry";
/// How long a registry that the user has not named may delay a command.
const UNNAMED_TIMEOUT: Duration = Duration::from_secs(2);

/// The flag that names a registry.
#[derive(Debug, Args)]
pub(crate) struct Registry {
    /// The URLs of the Schema Registry, separated by commas [default: http://localhost:8081 for a local cluster,
    /// except when `consume` writes to a pipe or a file].
    #[arg(long, global = true, value_name = "URL")]
    registry: Option<String>,
}

impl Registry {
    /// Whether the command line has the flag.
    #[cfg(feature = "sql")]
    pub(crate) fn is_given(&self) -> bool {
        self.registry.is_some()
    }

    /// The command's settings, with `more` on top.
    pub(crate) fn settings(&self, connect: &Connect, more: &[(String, String)]) -> Result<Settings, Failure> {
        let url = self.registry.iter().map(|url| (URL_KEY.to_owned(), url.clone()));
        connect.settings(&url.chain(more.iter().cloned()).collect::<Vec<_>>())
    }
}

/// The registry that the settings name. `settings.registry` has the keys of the registry's client, and `settings.pairs`
/// those of the Kafka client.
pub(crate) fn named(settings: &Settings) -> Result<Option<Client>, Failure> {
    pairs::value(&settings.registry, URL_KEY).map(|urls| client(settings, urls)).transpose()
}

/// The named registry, or else the local one if the cluster is the local one.
pub(crate) fn required(settings: &Settings) -> Result<Client, Failure> {
    match named(settings)? {
        Some(client) => Ok(client),
        None if is_local(settings) => client(settings, LOCAL_URL),
        None => Err(Failure::usage(format!(
            "the Schema Registry of this cluster is not known; give --registry, or set `{URL_KEY}`"
        ))),
    }
}

/// The local cluster's registry, which may not exist. It gets no credentials.
pub(crate) fn unnamed(settings: &Settings) -> Option<Client> {
    let mut options = is_local(settings).then(|| ClientOptions::new(LOCAL_URL))?;
    options.timeout = UNNAMED_TIMEOUT;
    options.retries = 0;
    Client::new(options).ok()
}

/// True if the brokers are those of a node without a configuration file.
pub(crate) fn is_local(settings: &Settings) -> bool {
    let first = pairs::value(&settings.pairs, "bootstrap.servers").and_then(|servers| servers.split(',').next());
    matches!(first, Some("localhost:9092" | "127.0.0.1:9092"))
}

/// A URL without a scheme gets `http://`.
pub(crate) fn with_schemes(urls: &str) -> String {
    let with_scheme = |url: &str| format!("{}{url}", if url.contains("://") { "" } else { "http://" });
    urls.split(',').map(str::trim).map(with_scheme).collect::<Vec<_>>().join(",")
}

/// A client for these URLs, which are separated by commas. The registry's settings override the defaults, and
/// `--timeout-ms` overrides both.
fn client(settings: &Settings, urls: &str) -> Result<Client, Failure> {
    let urls = with_schemes(urls);
    let default_timeout = DEFAULT_TIMEOUT_MS.to_string();
    let defaults = [("http.read.timeout.ms", default_timeout.as_str()), ("max.retries", "1")];
    let given = settings.registry.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let keys = defaults.into_iter().chain(given).chain([(URL_KEY, urls.as_str())]);
    let mut options = ClientOptions::from_properties(keys).map_err(Failure::usage)?;
    options.timeout = settings.timeout_ms.map_or(options.timeout, Duration::from_millis);
    // The HTTP client reads only Java's `ssl.*` keys, so those of librdkafka are translated.
    options.ssl = http::with_java_stores(std::mem::take(&mut options.ssl))?;
    if let Some(inherited) = inherited(settings, &urls) {
        inherit(&mut options, &inherited)?;
    }
    Client::new(options).map_err(Failure::usage)
}

/// Whether the named registry may get the Kafka login.
#[cfg(feature = "sql")]
pub(crate) fn inherits_login(settings: &Settings) -> bool {
    pairs::value(&settings.registry, URL_KEY).is_some_and(|urls| inherited(settings, urls).is_some())
}

/// The settings of the Kafka connection, if this registry may get them. It may only if the profile or the file with the
/// Kafka login also lists the origins of all `urls`.
fn inherited<'a>(settings: &'a Settings, urls: &str) -> Option<Inherited<'a>> {
    let urls: Vec<&str> = urls.split(',').map(str::trim).collect();
    Inherited::of(settings, URL_KEY, &urls)
}

/// Adds the CA and the login of the Kafka connection, unless the registry has its own. A login is a client certificate,
/// a password or a token. Fails if the certificate cannot be loaded or no credential can be obtained.
fn inherit(options: &mut ClientOptions, inherited: &Inherited<'_>) -> Result<(), Failure> {
    let has_store = |prefix: &str| options.ssl.keys().any(|key| key.starts_with(prefix));
    let has_trust = has_store("ssl.truststore.");
    // A URL with `@` has a user and a password in it.
    let has_login =
        has_store("ssl.keystore.") || options.credentials.is_some() || options.urls.iter().any(|url| url.contains('@'));

    if !has_trust {
        // These keys include `ssl.endpoint.identification.algorithm`, which the registry may have without a trust
        // store.
        for (key, value) in inherited.trust() {
            options.ssl.entry(key).or_insert(value);
        }
    }
    if !has_login {
        options.ssl.extend(inherited.certificate()?);
        options.credentials = inherited.credential()?.map(|credential| match credential {
            HttpCredential::Password { user, password } => Credentials::Basic { user, password },
            HttpCredential::Token(token) => Credentials::Bearer(token),
        });
    }
    Ok(())
}
