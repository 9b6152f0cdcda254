//! Limits where a connector's clients may authenticate with the worker's AWS role or with a keytab on the worker.
//!
//! A broker receives a token that it can present elsewhere, so the operator must have listed it.

use connect_api::{ConfigError, Properties};
use vltava_client::config::{ProcessLogin, is_listed_server, with_java_names};

/// The worker's key that lists further brokers.
pub(crate) const SERVERS_KEY: &str = "vltava.allowed.login.servers";
/// The prefixes of the worker's own clients.
const CLIENTS: [&str; 4] = ["", "producer.", "consumer.", "admin."];
const JAAS: &str = "sasl.jaas.config";

#[derive(Debug)]
pub(crate) struct AllowedLogins {
    /// The listed servers, and those that the worker itself connects to.
    servers: Vec<String>,
    /// The operator's values of `sasl.jaas.config`. Only these may use the default keytab or ticket cache, because
    /// another value could select the system's keytab, or another principal in it. `None` is a client without that key.
    logins: Vec<Option<String>>,
}

impl AllowedLogins {
    pub(crate) fn new(worker: &Properties) -> AllowedLogins {
        // `with_java_names` translates librdkafka's keys, so that both spellings count.
        let clients = CLIENTS.map(|prefix| {
            with_java_names(worker.iter().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?, value))))
        });
        let own = clients.iter().flatten().filter(|(key, _)| key == "bootstrap.servers").map(|(_, list)| list);
        let servers = own.chain(worker.get(SERVERS_KEY)).flat_map(|list| addresses(list)).map(str::to_owned).collect();
        // A client without `sasl.jaas.config` counts only if it uses the default keytab or ticket cache.
        let logins = clients.into_iter().filter_map(|client| {
            let login = client.iter().find(|(key, _)| key == JAAS).map(|(_, text)| text.trim().to_owned());
            (login.is_some() || ProcessLogin::of(client).is_some_and(|inherited| inherited.uses_default_file))
                .then_some(login)
        });
        AllowedLogins { servers, logins: logins.collect() }
    }

    /// Adds values of `sasl.jaas.config` that the operator has written.
    pub(crate) fn allow(&mut self, logins: &[String]) {
        self.logins.extend(logins.iter().map(|text| Some(text.trim().to_owned())));
    }

    /// The first address of a comma-separated list that is neither listed nor the worker's own.
    pub(crate) fn unlisted_server<'a>(&self, list: &'a str) -> Option<&'a str> {
        addresses(list).find(|server| !is_listed_server(server, &self.servers))
    }

    /// Checks all keys of a client, including those that it inherits. An error names its key with `prefix`.
    pub(crate) fn check(&self, prefix: &str, client: &Properties) -> Result<(), ConfigError> {
        // Without the process's AWS role, keytab or ticket cache, there is nothing to limit.
        let Some(login) = ProcessLogin::of(client) else { return Ok(()) };
        if login.uses_default_file && !self.logins.contains(&client.get(JAAS).map(|text| text.trim().to_owned())) {
            let problem = "a connector can use the default keytab or ticket cache only with the worker's own value of \
                           this key; copy that value, or set keyTab or ticketCache";
            return Err(ConfigError::new(format!("{prefix}{JAAS}"), problem));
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

/// The `host:port` of each entry.
fn addresses(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(|server| server.split_once("://").map_or(server, |(_, address)| address).trim())
        .filter(|server| !server.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(options: &str) -> Properties {
        let login = format!("com.sun.security.auth.module.Krb5LoginModule required serviceName=k {options};");
        let pairs = [("bootstrap.servers", "own:1"), ("security.protocol", "SASL_SSL"), (JAAS, &login)];
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
    }

    #[test]
    fn default_files_need_the_operators_own_login() {
        let cache = client("useTicketCache=true");
        let keytab = client("useKeyTab=true principal=worker");
        let other_principal = client("useKeyTab=true principal=kafka");
        let all = [&cache, &keytab, &other_principal];
        let allowed = |logins: &AllowedLogins| all.map(|it| logins.check("", it).is_ok());
        assert_eq!(allowed(&AllowedLogins::new(&cache)), [true, false, false]);
        let mut logins = AllowedLogins::new(&keytab);
        assert_eq!(allowed(&logins), [false, true, false]);
        logins.allow(std::slice::from_ref(&cache[JAAS]));
        assert_eq!(allowed(&logins), [true, true, false]);
    }
}
