//! Keeps the worker's OAuth credentials from a connector that changes where they would be sent.

use connect_api::Properties;
use security::jaas::LoginModule;
use vltava_client::config::with_java_names;

const ASSERTION_PREFIX: &str = "sasl.oauthbearer.assertion.";
const TOKEN_ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
const JAAS: &str = "sasl.jaas.config";
const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";

/// Removes from a client's `inherited` keys the credentials that these overrides could send elsewhere, or could use
/// to claim another identity. Such a connector must bring its own.
///
/// `inherited` is what a connector's Kafka client takes from the worker's configuration. `overrides` is what the
/// connector sets for it, such as `producer.override.*`, without the prefix.
pub(super) fn withhold(inherited: &mut Properties, overrides: &Properties) {
    // `with_java_names` translates librdkafka's keys, so that both spellings count.
    let worker: Properties = with_java_names(inherited.iter()).into_iter().collect();
    let overrides = with_java_names(overrides).into_iter();
    // An override that repeats the worker's value is no change.
    let changed: Vec<String> =
        overrides.filter(|(key, value)| worker.get(key) != Some(value)).map(|(key, _)| key).collect();
    let changes = |wanted: &str| changed.iter().any(|key| key == wanted);
    // The token request goes to the identity provider. It carries a client secret, or an assertion, which is a signed
    // JWT that the keys with `ASSERTION_PREFIX` name or build.
    let changes_token_request = changes(TOKEN_ENDPOINT) || changed.iter().any(|key| key.starts_with(ASSERTION_PREFIX));
    // A login module can name a proxy, or Strimzi's token endpoint. Other bootstrap servers would get the token.
    let changes_any = changes_token_request || changes(JAAS) || changes("bootstrap.servers");
    // Each arm returns whether the connector keeps the key.
    inherited.retain(|key, value| match key.as_str() {
        // A `file:` URL names the worker's token itself.
        TOKEN_ENDPOINT => {
            !(changes_any && value.trim().get(..5).is_some_and(|scheme| scheme.eq_ignore_ascii_case("file:")))
        }
        // Strimzi's options hold that client's credentials, or its token.
        JAAS if has_strimzi_options(value) => !changes_any,
        // As with a password, a connector may use a client secret for another cluster, but not for another provider.
        JAAS => !(changes_token_request && value.contains("OAuthBearerLoginModule")),
        // The connector's own login module could send this secret to a proxy or to another endpoint.
        _ if key.starts_with("sasl.oauthbearer.client.") && key.ends_with(".secret") => {
            !(changes_token_request || changes(JAAS))
        }
        // Of the other keys, only the assertion's are removed. That includes a change of the client id, because a
        // provider may accept one assertion for several ids.
        _ => !((changes_any || changes(CLIENT_ID)) && key.starts_with(ASSERTION_PREFIX)),
    });
}

/// Whether a login module has the `oauth.*` options of Strimzi's OAuth client.
fn has_strimzi_options(jaas: &str) -> bool {
    let mut options = LoginModule::parse(jaas.trim()).into_iter().flatten().flat_map(|module| module.options);
    options.any(|(name, _)| name.starts_with("oauth."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_not_inherited_by_a_connector_that_redirects_them() {
        let is_inherited = |(key, value): (&str, &str), changed: &str, to: &str| {
            let pairs = [("bootstrap.servers", "own:1"), (key, value)];
            let mut inherited: Properties = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            withhold(&mut inherited, &[(changed.to_owned(), to.to_owned())].into());
            inherited.contains_key(key)
        };
        let files = [
            ("sasl.oauthbearer.assertion.file", "/f"),
            ("sasl.oauthbearer.assertion.private.key.file", "/f"),
            (TOKEN_ENDPOINT, "file:/f"),
            (JAAS, r#"OAuthBearerLoginModule required oauth.access.token.location="/f";"#),
        ];
        let secrets = [
            ("sasl.oauthbearer.client.credentials.client.secret", "s"),
            (JAAS, "OAuthBearerLoginModule required clientSecret=s;"),
        ];
        for credential in files.into_iter().chain(secrets) {
            assert!(
                is_inherited(credential, "linger.ms", "1") && is_inherited(credential, "bootstrap.servers", "own:1")
            );
            for key in [TOKEN_ENDPOINT, "sasl.oauthbearer.assertion.claim.sub"] {
                assert!(!is_inherited(credential, key, "other"), "{credential:?} {key}");
            }
        }
        assert!(!is_inherited(files[0], CLIENT_ID, "other") && !is_inherited(files[1], CLIENT_ID, "other"));
        let password = (JAAS, r#"PlainLoginModule required username="a@oauth.example.com" password=p;"#);
        assert!(is_inherited(password, "bootstrap.servers", "other:1"));
        for credential in files {
            for key in ["bootstrap.servers", "metadata.broker.list", JAAS] {
                assert!(!is_inherited(credential, key, "other:1"), "{credential:?} {key}");
            }
        }
    }
}
