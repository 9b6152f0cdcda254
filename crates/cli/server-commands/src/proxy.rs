//! `vltava proxy serve`, `kafka-rest-start`, and the REST proxy inside a node.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use http_server::access::{HttpSettings, Service};
use rest_proxy::ProxyConfig;
use terminal::exit::Failure;

use crate::service::{Configured, HttpService, OwnProcess, Setup, read_properties};

const MAX_THREADS: usize = 8;
const VARIABLE_PREFIX: &str = "KAFKA_REST_";
/// The starts of the variables for the JVM, for log4j, and for the scripts of Confluent's image, after the prefix.
const NOT_KEYS: [&str; 6] = ["CUB_", "HEAP_OPTS", "JMX_", "JVM_", "LOG4J_", "OPTS"];

/// Run a REST proxy.
#[derive(Debug, Args)]
pub struct Proxy {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Serve(Serve),
}

/// Start a REST proxy as its own process, for a Vltava or Apache Kafka cluster.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava proxy serve                          a proxy on localhost:8082 for localhost:9092
  vltava proxy serve kafka-rest.properties    a proxy with Confluent's configuration file
  vltava proxy serve --set listeners=http://localhost:8084 --set bootstrap.servers=kafka:9092")]
pub struct Serve {
    /// An unmodified kafka-rest.properties file.
    file: Option<PathBuf>,
    /// Read the KAFKA_REST_* variables of Confluent's image, overriding the file.
    #[arg(long)]
    from_env: bool,
    /// Set a configuration key, overriding the file and the variables.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Log level: error, warn, info, debug, trace, or a filter such as `info,proxy=debug`.
    #[arg(long, default_value = "info", value_name = "FILTER")]
    log: String,
    /// Check the configuration, try its login to the cluster, and exit. Nothing is changed.
    #[arg(long)]
    check: bool,
}

impl Proxy {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Verb::Serve(serve) = self.verb;
        serve.run()
    }
}

impl Serve {
    /// The command with only this file.
    pub fn of(file: Option<PathBuf>) -> Serve {
        Serve { file, from_env: false, set: Vec::new(), log: "info".to_owned(), check: false }
    }

    /// Runs a proxy until it gets a signal. With `--check`, it only checks the configuration and returns.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let variables = if self.from_env { keys_of_environment()? } else { Vec::new() };
        // `vltava.identity.dir` names a directory of certificates, from which the proxy inherits TLS keys. `pairs`
        // already has those keys. `expansion` lists them, with the logins whose permissions the process checks.
        let (pairs, expansion) = read_properties(Service::Proxy, self.file.as_deref(), variables, &self.set)?;
        let (config, warnings) = configure(pairs)?;
        let process = OwnProcess {
            thread_name: "proxy",
            max_threads: MAX_THREADS,
            log: &self.log,
            only_checks: self.check,
            expansion,
        };
        process.run::<rest_proxy::Proxy>(config, &warnings)
    }
}

/// Parses the proxy's keys. The warnings include one if it would not work beside a second proxy.
fn configure(pairs: Vec<(String, String)>) -> Result<(ProxyConfig, Vec<String>), Failure> {
    let (config, mut warnings) = ProxyConfig::from_properties(pairs).map_err(Failure::new)?;
    warnings.extend(config.peer_warning());
    Ok((config, warnings))
}

/// The configuration keys and values that the `KAFKA_REST_*` variables set.
fn keys_of_environment() -> Result<Vec<(String, String)>, Failure> {
    let mut keys = Vec::new();
    for (name, value) in std::env::vars_os() {
        let Some(name) = name.to_str().filter(|name| name.starts_with(VARIABLE_PREFIX)) else { continue };
        let not_text = |_| Failure::new(format!("the environment variable {name} is not UTF-8 text"));
        let value = value.into_string().map_err(not_text)?;
        keys.extend(key_of(name, &value).map(|key| (key, value)));
    }
    Ok(keys)
}

/// The key that a variable stands for, or `None` if it configures something else. One underscore is a dot, two are an
/// underscore, and three are a hyphen.
fn key_of(variable: &str, value: &str) -> Option<String> {
    let name = variable.strip_prefix(VARIABLE_PREFIX)?;
    // Kubernetes adds variables such as `KAFKA_REST_PORT=tcp://…` for a Service with that name.
    // Kerberos is exempt, because `sasl.kerberos.service.name` is a key.
    let is_service_link = value.starts_with("tcp://")
        || ["_TCP_", "SERVICE_"].iter().any(|part| name.contains(part) && !name.contains("KERBEROS"));
    let is_key = !is_service_link && !NOT_KEYS.iter().any(|start| name.starts_with(start));
    is_key.then(|| name.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_"))
}

impl HttpService for rest_proxy::Proxy {
    type Config = ProxyConfig;
    const TITLE: &str = "REST proxy";

    fn http(config: &ProxyConfig) -> &HttpSettings {
        config.http()
    }

    async fn start(config: ProxyConfig) -> Result<Self, Failure> {
        rest_proxy::Proxy::start(config).await.map_err(Failure::new)
    }

    fn urls(&self) -> Vec<String> {
        rest_proxy::Proxy::urls(self)
    }

    async fn stop(self) {
        rest_proxy::Proxy::stop(self).await;
    }
}

/// Configures the proxy inside a node. It connects to the node when it gets its first request.
pub(crate) fn in_node(setup: Setup) -> Result<Configured, Failure> {
    // This is the key `schema.registry.url` with its value, if the node runs a Schema Registry.
    let registry = setup.registry_url();
    // The proxy reads the protocol of its Kafka clients under the prefix `client.`.
    let own = setup.properties.into_iter().map(|(key, value)| match key.as_str() {
        "security.protocol" => (format!("client.{key}"), value),
        _ => (key, value),
    });
    // The node's own Schema Registry comes first, so that a URL among the proxy's keys overrides it.
    let (config, warnings) = configure(registry.into_iter().chain(own).collect())?;
    Ok(Configured::of::<rest_proxy::Proxy>(config, &warnings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_of_confluents_image_become_keys() {
        for (variable, value, key) in [
            ("KAFKA_REST_HOST_NAME", "a", Some("host.name")),
            ("KAFKA_REST_CLIENT_SASL_KERBEROS_SERVICE_NAME", "kafka", Some("client.sasl.kerberos.service.name")),
            ("KAFKA_REST_LOG4J_ROOT_LOGLEVEL", "WARN", None),
            ("KAFKA_REST_PORT", "tcp://10.0.0.1:8082", None),
            ("KAFKA_REST_SERVICE_HOST", "10.0.0.1", None),
        ] {
            assert_eq!(key_of(variable, value).as_deref(), key);
        }
    }
}
