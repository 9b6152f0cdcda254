//! Rejects a connector's client that would take the worker's password, client secret or token to other brokers.
//!
//! Apache Kafka allows that. For a second cluster that has the same users, the operator lists its servers.

use connect_api::{ConfigError, Properties};
use vltava_client::config::{ProcessLogin, with_java_names};

use super::settings::{Client, TaskSettings};
use crate::process_login::{AllowedLogins, SERVERS_KEY};

const JAAS: &str = "sasl.jaas.config";
/// The keys with a secret, in the order in which a client prefers them.
const PASSWORD_KEYS: &[&str] = &[JAAS, "sasl.password"];
const BEARER_KEYS: &[&str] = &["sasl.oauthbearer.token", "sasl.oauthbearer.client.credentials.client.secret", JAAS];

impl TaskSettings {
    /// Fails if an override would take a secret of the worker to an unlisted server: one that is neither the worker's
    /// own nor listed under `SERVERS_KEY`. `client` is the connector's producer, consumer or admin client.
    pub fn check_inherited_secret(&self, client: Client, connector: &Properties) -> Result<(), ConfigError> {
        // `effective` is what the client inherits from the worker, with the connector's `overrides` on top.
        // `with_java_names` translates librdkafka's keys, so that both spellings count.
        let overrides: Properties = with_java_names(self.overrides(client, connector)).into_iter().collect();
        let effective: Properties = with_java_names(self.client_properties(client, connector)).into_iter().collect();
        // This is also true for a key that neither has, but the results below matter only for keys in `effective`.
        let is_overridden = |key: &str| overrides.get(key) == effective.get(key);
        // A connector that brings its own secret may send it anywhere.
        let Some(secret) = secret_key(&effective).filter(|key| !is_overridden(key)) else { return Ok(()) };
        let allowed = AllowedLogins::new(&self.worker);
        // Only servers that the connector has overridden are checked. The others are the worker's own.
        for key in ["bootstrap.servers", "bootstrap.controllers"].into_iter().filter(|key| is_overridden(key)) {
            if let Some(server) = effective.get(key).and_then(|list| allowed.unlisted_server(list)) {
                let prefix = format!("{}override.", client.prefix());
                let problem = format!(
                    "the connector authenticates to {server} with the worker's `{secret}`; set `{prefix}{secret}`, or \
                     add that address to `{SERVERS_KEY}` in the worker's properties"
                );
                return Err(ConfigError::new(format!("{prefix}{key}"), problem));
            }
        }
        Ok(())
    }
}

/// The key of the secret that a client authenticates with. `None` without SASL, and for a `ProcessLogin`, which uses
/// the process's own role or keytab. `AllowedLogins` checks those.
fn secret_key(client: &Properties) -> Option<&'static str> {
    let value = |key: &str| client.get(key).map_or(String::new(), |text| text.trim().to_ascii_lowercase());
    if !value("security.protocol").starts_with("sasl_") || ProcessLogin::of(client).is_some() {
        return None;
    }
    let keys = if value("sasl.mechanism") == "oauthbearer" { BEARER_KEYS } else { PASSWORD_KEYS };
    let key = *keys.iter().find(|key| !value(key).is_empty())?;
    // A login module without an option for a password or a secret has nothing to leak.
    (key != JAAS || ["password", "secret"].iter().any(|option| value(JAAS).contains(option))).then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Pairs<'a> = &'a [(&'a str, &'a str)];

    const PLAIN: (&str, &str) = ("sasl.mechanism", "PLAIN");
    const BEARER: (&str, &str) = ("sasl.mechanism", "OAUTHBEARER");
    const ENDPOINT: (&str, &str) = ("sasl.oauthbearer.token.endpoint.url", "https://127.0.0.1:1/token");
    const MODULE: (&str, &str) = (JAAS, "PlainLoginModule required username=u password=p;");
    const OTHER: (&str, &str) = ("bootstrap.servers", "own:1, SASL_SSL://other:1");

    fn is_reported(login: Pairs, overrides: Pairs) -> bool {
        let base = [("bootstrap.servers", "own:1"), ("security.protocol", "SASL_PLAINTEXT"), (SERVERS_KEY, "listed")];
        let worker = base.iter().chain(login).map(|(key, value)| (key.to_string(), value.to_string())).collect();
        let connector = overrides.iter().map(|(key, value)| (format!("admin.override.{key}"), value.to_string()));
        TaskSettings::parse(&worker).unwrap().check_inherited_secret(Client::Admin, &connector.collect()).is_err()
    }

    #[test]
    fn each_kind_of_inherited_secret_is_reported_for_an_unlisted_server() {
        let logins: [Pairs; 5] = [
            &[PLAIN, MODULE],
            &[PLAIN, ("sasl.username", "u"), ("sasl.password", "p")],
            &[BEARER, ("sasl.oauthbearer.token", "t")],
            &[BEARER, ENDPOINT, ("sasl.oauthbearer.client.id", "i"), ("sasl.oauthbearer.client.secret", "s")],
            &[BEARER, ENDPOINT, (JAAS, "OAuthBearerLoginModule required clientId=i clientSecret=s;")],
        ];
        for login in logins {
            assert!(is_reported(login, &[OTHER]), "{login:?}");
            assert!(is_reported(login, &[("bootstrap.servers", ""), ("bootstrap.controllers", "other:1")]));
            assert!(!is_reported(login, &[("bootstrap.servers", "own:1,listed:2")]));
            assert!(!is_reported(login, &[OTHER, ("security.protocol", "SSL")]));
            assert!(!is_reported(login, &[("retries", "1")]));
        }
    }

    #[test]
    fn only_the_secret_that_the_client_uses_counts() {
        let password = [PLAIN, ("sasl.username", "u"), ("sasl.password", "p")];
        assert!(!is_reported(&password, &[OTHER, MODULE]));
        assert!(!is_reported(&[PLAIN, MODULE], &[OTHER, MODULE]));
        assert!(is_reported(&[PLAIN, MODULE], &[OTHER, ("sasl.username", "a"), ("sasl.password", "b")]));
    }
}
