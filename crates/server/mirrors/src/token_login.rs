//! The files and hosts that a mirror's OAUTHBEARER login may use.
//!
//! A file of the broker proves the broker's identity. The token that it yields is sent to the source, so a mirror that
//! uses such a file may connect only to hosts that the operator has listed.

use std::collections::BTreeMap;

use metadata::image::Configs;
use security::jaas::LoginModule;
use security::strimzi;
use vltava_client::ClientConfig;

use super::settings::ALLOWED_LOCATIONS;
use super::{Result, invalid};

/// Checks the locations of assertions and of Strimzi's login class, whenever a mirror's settings are read.
/// `allowed` has the files and hosts that the operator has listed.
pub(super) fn check(client: &ClientConfig, stored: &Configs, allowed: &[String]) -> Result<()> {
    let options = login_options(stored);
    let login = client.login_config();
    let named = [
        ("sasl.oauthbearer.assertion.file", login.assertion_file.as_ref()),
        ("sasl.oauthbearer.assertion.private.key.file", login.assertion_key_file.as_ref()),
        ("sasl.oauthbearer.assertion.template.file", login.assertion_template_file.as_ref()),
        (strimzi::TOKEN_ENDPOINT, options.get(strimzi::TOKEN_ENDPOINT)),
    ];
    if let Some((key, _)) = named.iter().find(|(_, value)| value.is_some_and(|value| !allowed.contains(value))) {
        return Err(invalid(format!("{key} is not allowed: add its value to {ALLOWED_LOCATIONS} on every broker")));
    }
    // Only a file that proves the broker's identity restricts the hosts. Strimzi's options start with `oauth.`.
    let uses_file = login.assertion_file.is_some()
        || login.assertion_key_file.is_some()
        || options.keys().any(|name| name.starts_with("oauth.") && is_identity_file(name));
    if uses_file { check_hosts(client, &options, allowed) } else { Ok(()) }
}

/// Checks a token file, or a client certificate for the provider, when a request sets a mirror's connection. Earlier
/// versions allowed any host for these, and their mirrors continue.
pub(super) fn check_new(client: &ClientConfig, stored: &Configs, allowed: &[String]) -> Result<()> {
    let options = login_options(stored);
    let scheme = client.sasl_token_endpoint.as_deref().and_then(|url| url.get(..5));
    let uses_file = scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case("file:"))
        || options.keys().any(|name| is_identity_file(name));
    if uses_file { check_hosts(client, &options, allowed) } else { Ok(()) }
}

/// Whether an option of a login module names a token or a key. A file of trusted certificates proves no identity.
fn is_identity_file(option: &str) -> bool {
    option.strip_suffix(".location").is_some_and(|name| !name.ends_with("ssl.truststore") && !name.ends_with("ssl.ca"))
}

/// The options of the login modules in `sasl.jaas.config`.
fn login_options(stored: &Configs) -> BTreeMap<String, String> {
    let modules = stored.get("sasl.jaas.config").and_then(|text| LoginModule::parse(text.trim()).ok());
    modules.into_iter().flatten().flat_map(|module| module.options).collect()
}

/// Fails unless every bootstrap server and every proxy is listed in `allowed`, the value of
/// `vltava.mirror.allowed.locations`. `options` are those of the login module, and can name an HTTP proxy for the
/// requests to the identity provider.
fn check_hosts(client: &ClientConfig, options: &BTreeMap<String, String>, allowed: &[String]) -> Result<()> {
    let is_listed = |name: &str| allowed.iter().any(|location| location.eq_ignore_ascii_case(name));
    // A bootstrap server may have a prefix such as `SASL_SSL://`, which is not part of its address.
    let addresses = client
        .bootstrap_servers
        .iter()
        .map(|server| server.split_once("://").map_or(server.as_str(), |(_, rest)| rest));
    // A server may be listed by its host, which this checks, or as `host:port`, which the search below checks.
    let mut servers = addresses.filter(|address| !address.rsplit_once(':').is_some_and(|(host, _)| is_listed(host)));
    let mut proxies = ["http.proxyHost", "https.proxyHost"].into_iter().filter_map(|name| options.get(name));
    match servers
        .find(|server| !is_listed(server))
        .or_else(|| proxies.find(|proxy| !is_listed(proxy)).map(String::as_str))
    {
        Some(host) => Err(invalid(format!(
            "the login uses a file of this broker, so {host} is not allowed: add it to {ALLOWED_LOCATIONS} on every broker"
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use vltava_client::AdminConfig;

    use super::*;

    /// The error for a mirror of `source:9092` with these keys, on a broker that lists `allowed`.
    fn error(pairs: &[(&str, &str)], allowed: &[&str]) -> String {
        let pairs = [pairs, &[("bootstrap.servers", "source:9092")]].concat();
        let client = AdminConfig::from_properties(pairs.clone()).unwrap().0.client;
        let stored = pairs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
        let allowed: Vec<String> = allowed.iter().map(|it| (*it).to_owned()).collect();
        let checked = check(&client, &stored, &allowed).and_then(|()| check_new(&client, &stored, &allowed));
        checked.err().map(|error| error.message.to_string()).unwrap_or_default()
    }

    #[test]
    fn login_with_a_file_of_the_broker_needs_listed_hosts() {
        for pair in [
            ("sasl.oauthbearer.assertion.file", "/f"),
            ("sasl.oauthbearer.assertion.private.key.file", "/f"),
            ("sasl.oauthbearer.token.endpoint.url", "FILE:/f"),
            ("sasl.jaas.config", r#"M required oauth.access.token.location="/f";"#),
            ("sasl.jaas.config", r#"M required oauth.client.assertion.location="/f";"#),
            ("sasl.jaas.config", r#"M required oauth.ssl.keystore.location="/f";"#),
            ("sasl.jaas.config", r#"M required ssl.key.location="/f";"#),
        ] {
            assert!(error(&[pair], &["/f", "source:9093"]).contains("source:9092 is not allowed"), "{pair:?}");
            assert_eq!(error(&[pair], &["/f", "source:9092"]) + &error(&[pair], &["/f", "source"]), "");
        }
        assert_eq!(error(&[("sasl.jaas.config", r#"M required oauth.ssl.truststore.location="/f";"#)], &["/f"]), "");
        let proxy = [("sasl.oauthbearer.assertion.file", "/f"), ("sasl.jaas.config", "M required https.proxyHost=p;")];
        assert!(error(&proxy, &["/f", "source"]).contains("p is not allowed"));
    }

    #[test]
    fn files_and_strimzis_endpoint_must_be_listed() {
        for key in ["file", "private.key.file", "template.file"].map(|it| format!("sasl.oauthbearer.assertion.{it}")) {
            assert!(error(&[(&key, "/f")], &["source"]).starts_with(&key));
        }
        let login =
            [("sasl.jaas.config", r#"M required oauth.token.endpoint.uri="https://id/t" oauth.client.secret=s;"#)];
        assert!(error(&login, &[]).starts_with(strimzi::TOKEN_ENDPOINT));
        assert_eq!(error(&login, &["https://id/t"]), "");
    }
}
