//! Warnings about what an attacker can do by connecting to a listener or by reading its traffic.

use config::{Listener, SecurityProtocol, Settings};

/// The risk of a listener and its remedy, as the text of a warning. Returns `None` if the listener has TLS, and either
/// authenticates its clients or leaves the rights of anonymous ones to explicit ACLs.
pub(super) fn of(settings: &Settings, listener: &Listener) -> Option<&'static str> {
    let has_authorizer = !settings.get_str("authorizer.class.name").is_empty();
    // `None` stands for no SASL mechanism: the key has at most the listener's prefix.
    let value = |key: &str| settings.listener_value(&listener.name, None, key);
    let has_mechanism = |mechanism: &str| value("sasl.enabled.mechanisms").items().iter().any(|item| item == mechanism);
    let is_anonymous_super_user =
        settings.get_str("super.users").split(';').any(|user| user.trim() == "User:ANONYMOUS");
    // A client that does not authenticate is `User:ANONYMOUS`. This is true if that principal needs no ACL.
    let allows_anonymous =
        !has_authorizer || is_anonymous_super_user || settings.get_bool("allow.everyone.if.no.acl.found");

    match listener.security_protocol {
        SecurityProtocol::Plaintext if has_authorizer => {
            Some("traffic is not encrypted and clients cannot authenticate: use SASL_SSL")
        }
        SecurityProtocol::Plaintext => Some(
            "any client that can connect can consume and produce without authentication, and traffic is not \
             encrypted: use SASL_SSL",
        ),
        SecurityProtocol::Ssl if allows_anonymous && value("ssl.client.auth").text() != Some("required") => Some(
            "any client that can connect can consume and produce without authentication: set \
             ssl.client.auth=required, or use SASL_SSL",
        ),
        SecurityProtocol::SaslPlaintext if has_mechanism("PLAIN") => {
            Some("passwords and records are sent unencrypted: use SASL_SSL")
        }
        SecurityProtocol::SaslPlaintext if has_mechanism("OAUTHBEARER") => Some(
            "tokens and records are sent unencrypted, and a captured token can be used to authenticate: use SASL_SSL",
        ),
        SecurityProtocol::SaslPlaintext => Some("records are sent unencrypted: use SASL_SSL"),
        SecurityProtocol::Ssl | SecurityProtocol::SaslSsl => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning_for(protocol: &str, set: &[(&str, &str)]) -> &'static str {
        let mut pairs = Settings::zero_configuration_properties();
        let map = format!("OUTSIDE:{protocol},CONTROLLER:PLAINTEXT");
        let own = [
            ("listeners", "OUTSIDE://localhost:0,CONTROLLER://localhost:0"),
            ("listener.security.protocol.map", map.as_str()),
            ("inter.broker.listener.name", "OUTSIDE"),
        ];
        pairs.extend(own.iter().chain(set).map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        let (settings, _) = Settings::from_properties(&pairs).unwrap();
        of(&settings, &settings.listeners().all[0]).unwrap_or_default()
    }

    #[test]
    fn every_insecure_listener_gets_a_warning_with_a_remedy() {
        let authorizer = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
        let certificates = ("listener.name.outside.ssl.client.auth", "required");
        assert!(
            warning_for("PLAINTEXT", &[])
                .starts_with("any client that can connect can consume and produce without authentication, and")
        );
        assert!(warning_for("PLAINTEXT", &[authorizer]).starts_with("traffic is not encrypted"));
        assert!(warning_for("SSL", &[]).contains("ssl.client.auth=required"));
        assert!(warning_for("SSL", &[authorizer]).is_empty() && warning_for("SSL", &[certificates]).is_empty());
        for open in [("allow.everyone.if.no.acl.found", "true"), ("super.users", "User:a; User:ANONYMOUS")] {
            assert!(warning_for("SSL", &[authorizer, open]).contains("ssl.client.auth=required"), "{open:?}");
        }
        assert!(warning_for("SASL_PLAINTEXT", &[("sasl.enabled.mechanisms", "PLAIN")]).starts_with("passwords"));
        assert!(warning_for("SASL_PLAINTEXT", &[("sasl.enabled.mechanisms", "OAUTHBEARER")]).starts_with("tokens"));
        assert!(warning_for("SASL_PLAINTEXT", &[("sasl.enabled.mechanisms", "SCRAM-SHA-512")]).starts_with("records"));
        assert!(warning_for("SASL_SSL", &[]).is_empty());
    }
}
