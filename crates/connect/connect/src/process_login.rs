//! Limits where a connector's clients may authenticate with the worker's AWS role or with a keytab on the worker.
//!
//! A broker receives a token that it can present elsewhere, so the operator must have listed it.

use connect_api::{ConfigError, Properties};
use vltava_client::config::{ProcessLogin, with_java_names};

/// The worker's key that lists further brokers.
pub(crate) const SERVERS_KEY: &str = "vltava.allowed.login.servers";
/// The prefixes of the worker's own clients.
const CLIENTS: [&str; 4] = ["", "producer.", "consumer.", "admin."];

#[derive(Debug)]
pub(crate) struct AllowedLogins {
    /// The listed servers, and those that the worker itself connects to.
    servers: Vec<String>,
    allows_default_file: bool,
}

impl AllowedLogins {
    pub(crate) fn new(worker: &Properties) -> AllowedLogins {
        let clients = CLIENTS.map(|prefix| {
            with_java_names(worker.iter().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?, value))))
        });
        let own = clients.iter().flatten().filter(|(key, _)| key == "bootstrap.servers").map(|(_, list)| list);
        let servers = own.chain(worker.get(SERVERS_KEY)).flat_map(|list| list.split(','));
        let servers = servers.map(|server| server.split_once("://").map_or(server, |it| it.1).trim().to_owned());
        AllowedLogins {
            servers: servers.collect(),
            allows_default_file: clients.into_iter().filter_map(ProcessLogin::of).any(|it| it.uses_default_file),
        }
    }

    /// Checks all keys of a client, including those that it inherits. An error names its key with `prefix`.
    pub(crate) fn check(&self, prefix: &str, client: &Properties) -> Result<(), ConfigError> {
        let Some(login) = ProcessLogin::of(client) else { return Ok(()) };
        if login.uses_default_file && !self.allows_default_file {
            let problem =
                "a connector cannot use the worker's default keytab or ticket cache; set keyTab or ticketCache";
            return Err(ConfigError::new(format!("{prefix}sasl.jaas.config"), problem));
        }
        let Some(server) = login.unlisted_server(&self.servers) else { return Ok(()) };
        Err(ConfigError::new(
            format!("{prefix}bootstrap.servers"),
            format!(
                "the connector would send credentials of the worker to {server}; add that address to `{SERVERS_KEY}` in \
                 the worker's properties"
            ),
        ))
    }
}
