//! `ListenerSecurity`: the TLS and SASL settings of one listener.
//!
//! A node has an *identity* if `vltava.identity.dir` gives it a certificate from the cluster's own CA. Names with
//! `O=vltava-system` are then *reserved* for the certificates of that CA.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use config::{Listener, SecurityProtocol, Settings};
use observe::escape::shortened;
use runtime::Disk;
use security::Principal;
use security::jaas::LoginModule;
use security::jwt::{Accepted, TokenError};
use security::sasl::{Mechanism, PlainServer, PlainUsers, SaslServer, ScramServer};
use tls::MappingRules;
use types::Str;

use super::bearer::{self, Bearer};
use super::encryption::{self, Encryption};
use super::gssapi::Gssapi;
use super::reserved_names::ReservedNames;

/// The TLS and SASL settings of one listener.
#[derive(Debug)]
pub struct ListenerSecurity {
    listener: String,
    pub protocol: SecurityProtocol,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay: Duration,
    mechanisms: Vec<Enabled>,
    /// The users who may authenticate with PLAIN.
    plain_users: ArcSwap<PlainUsers>,
    /// Present if OAUTHBEARER is enabled.
    bearer: Option<Bearer>,
    /// Present if GSSAPI is enabled.
    gssapi: Option<Gssapi>,
    /// Present if the listener uses TLS.
    encryption: Option<Encryption>,
    /// The process enforces these revocation lists for as long as the listener exists. A listener without TLS has them
    /// too, because the node's clients and services may use TLS.
    _revocations: Option<tls::RevocationFile>,
    mapping: MappingRules,
    /// The secret from which SCRAM derives a salt for an unknown user, so that it looks like an existing one.
    decoy_secret: [u8; 16],
    /// Present if the node has an identity.
    reserved_names: Option<ReservedNames>,
}

#[derive(Debug)]
struct Enabled {
    mechanism: Mechanism,
    /// The session lifetime; `None` if it is unlimited.
    lifetime: Option<Duration>,
}

impl ListenerSecurity {
    /// The name of the listener.
    pub fn listener(&self) -> &str {
        &self.listener
    }

    /// Reads the security settings of a listener, and the files that they name from `disk`. The error names the invalid
    /// key.
    pub fn of(settings: &Arc<Settings>, listener: &Listener, disk: &Disk) -> Result<ListenerSecurity, String> {
        let protocol = listener.security_protocol;
        check_principal_builder(settings, &listener.name)?;
        // TLS needs to know about SASL, because `ssl.client.auth` then applies only with the listener's prefix
        // (KIP-684).
        let encryption = if protocol.has_tls() {
            Some(Encryption::load(settings, &listener.name, protocol.has_sasl(), disk)?)
        } else {
            None
        };

        // `None` stands for no SASL mechanism: the key has at most the listener's prefix.
        let rules = settings.listener_value(&listener.name, None, "ssl.principal.mapping.rules");
        let mapping = MappingRules::parse(rules.text().unwrap_or_default())
            .map_err(|error| format!("ssl.principal.mapping.rules: {error}"))?;

        // The SASL fields start empty. `enable_mechanisms` fills in those of the enabled mechanisms.
        let mut security = ListenerSecurity {
            listener: listener.name.clone(),
            protocol,
            encryption,
            _revocations: encryption::revocation_file(settings, &listener.name, disk)?,
            mapping,
            failure_delay: Duration::from_millis(
                settings.get_int("connection.failed.authentication.delay.ms").max(0) as u64
            ),
            mechanisms: Vec::new(),
            plain_users: ArcSwap::default(),
            bearer: None,
            gssapi: None,
            decoy_secret: runtime::random_bytes(),
            reserved_names: ReservedNames::of(settings, listener, disk)?,
        };
        if protocol.has_sasl() {
            security.enable_mechanisms(settings, &listener.name, disk)?;
        }
        Ok(security)
    }

    /// Reads `sasl.enabled.mechanisms`, and the settings of each mechanism in it.
    fn enable_mechanisms(&mut self, settings: &Settings, listener: &str, disk: &Disk) -> Result<(), String> {
        let names = settings.listener_value(listener, None, "sasl.enabled.mechanisms");
        if names.items().is_empty() {
            return Err(format!("sasl.enabled.mechanisms is empty for listener {listener}"));
        }

        for name in names.items() {
            let mechanism = Mechanism::parse(name).ok_or_else(|| unserved(name, listener))?;
            let lifetime = settings.listener_value(listener, Some(name), "connections.max.reauth.ms").int();
            // As in Kafka, 0 means that a session never needs a re-authentication.
            let lifetime = u64::try_from(lifetime).ok().filter(|&ms| ms > 0).map(Duration::from_millis);
            // These two calls also validate the settings, so they run for mechanisms that do not use their results too.
            let module = login_module(settings, listener, mechanism)?;
            let handler = callback_handler(settings, listener, mechanism)?;

            if mechanism == Mechanism::OAuthBearer {
                self.bearer = Some(Bearer::of(settings, listener, handler, module.as_ref(), disk)?);
            }
            if mechanism == Mechanism::Plain {
                self.plain_users.store(Arc::new(plain_users(settings, listener)?));
            }
            if mechanism == Mechanism::Gssapi {
                self.gssapi = Some(Gssapi::of(settings, listener, module.as_ref())?);
            }

            self.mechanisms.push(Enabled { mechanism, lifetime });
        }
        Ok(())
    }

    /// Applies the settings that can change at run time: TLS, Kerberos and the PLAIN users. Blocks on disk I/O.
    pub fn take_up(&self, settings: &Arc<Settings>) {
        // This precedes the reload of TLS. Otherwise a certificate that only the new trust store accepts could be taken
        // for one from the cluster's CA.
        if let Some(reserved_names) = &self.reserved_names {
            reserved_names.take_up(settings);
        }
        if let Some(encryption) = &self.encryption {
            encryption.take_up(settings.clone());
        }

        let listener = self.listener.as_str();
        if let Some(gssapi) = &self.gssapi {
            let module = login_module(settings, listener, Mechanism::Gssapi);
            match module.and_then(|module| gssapi.reload(settings, listener, module.as_ref())) {
                // The settings have not changed.
                Ok(false) => {}
                Ok(true) => tracing::info!(listener, "reloaded the Kerberos settings"),
                Err(error) => {
                    tracing::warn!(listener, %error, "cannot reload the Kerberos settings; keeping the current ones")
                }
            }
        }

        if !self.mechanisms.iter().any(|enabled| enabled.mechanism == Mechanism::Plain) {
            return;
        }
        match plain_users(settings, listener) {
            Ok(users) if users == **self.plain_users.load() => {}
            Ok(users) => {
                self.plain_users.store(Arc::new(users));
                tracing::info!(listener, "reloaded the PLAIN users");
            }
            Err(error) => tracing::warn!(listener, %error, "cannot reload the PLAIN users; keeping the current users"),
        }
    }

    /// Returns true if the listener requires SASL.
    pub fn has_sasl(&self) -> bool {
        self.protocol.has_sasl()
    }

    /// The listener's TLS configuration, if it uses TLS.
    pub fn encryption(&self) -> Option<&Encryption> {
        self.encryption.as_ref()
    }

    /// The principal of a client on a listener without SASL: the one that its certificate names, or the anonymous one.
    /// The error is the reason why the certificate is rejected.
    pub(super) fn principal_of(&self, certificate: Option<&[u8]>) -> Result<Principal, String> {
        let Some(certificate) = certificate else { return Ok(Principal::anonymous()) };
        let subject = tls::subject(certificate).ok_or("its subject cannot be read")?;
        let Some(name) = self.mapping.apply(&subject) else {
            return Err(format!("no rule of ssl.principal.mapping.rules matches {}", shortened(&subject)));
        };

        // A mapping rule can remove the reserved organization from a name, or add it. So both forms are checked.
        if let Some(reserved_names) = &self.reserved_names
            && (security::is_reserved_name(&subject) || security::is_reserved_name(&name))
            && !reserved_names.is_from_own_ca(certificate)
        {
            return Err(format!("{} has a reserved name, but the cluster's CA has not signed it", shortened(&subject)));
        }
        Ok(Principal::user(&name))
    }

    /// The rule for reserved names, if the node has an identity.
    pub fn reserved_names(&self) -> Option<&ReservedNames> {
        self.reserved_names.as_ref()
    }

    /// The names of the enabled mechanisms, for the SaslHandshake response.
    pub fn mechanism_names(&self) -> Vec<Str> {
        self.mechanisms.iter().map(|enabled| Str::from_static(enabled.mechanism.name())).collect()
    }

    /// The mechanism of this name, if it is enabled here.
    pub(super) fn mechanism(&self, name: &str) -> Option<Mechanism> {
        Mechanism::parse(name).filter(|mechanism| self.mechanisms.iter().any(|enabled| enabled.mechanism == *mechanism))
    }

    pub(super) fn has_plain_user(&self, user: &str) -> bool {
        self.plain_users.load().contains(user)
    }

    /// The session lifetime for this mechanism; `None` if it is unlimited.
    pub(super) fn lifetime(&self, mechanism: Mechanism) -> Option<Duration> {
        self.mechanisms.iter().find(|enabled| enabled.mechanism == mechanism).and_then(|enabled| enabled.lifetime)
    }

    /// A server for one exchange. `None` for GSSAPI, which uses the acceptor.
    pub(super) fn server(&self, mechanism: Mechanism) -> Option<SaslServer> {
        Some(match mechanism {
            Mechanism::Plain => SaslServer::Plain(PlainServer::new(self.plain_users.load_full())),
            Mechanism::Scram(hash) => SaslServer::Scram(Box::new(ScramServer::new(hash, nonce(), self.decoy_secret))),
            Mechanism::OAuthBearer => SaslServer::OAuthBearer,
            // AWS_MSK_IAM is only for clients, and a listener never enables it.
            Mechanism::Gssapi | Mechanism::AwsMskIam => return None,
        })
    }

    pub fn has_gssapi(&self) -> bool {
        self.gssapi.is_some()
    }

    /// Verifies Kerberos tickets, if GSSAPI is enabled.
    pub fn acceptor(&self) -> Option<Arc<kerberos::Acceptor>> {
        self.gssapi.as_ref().map(Gssapi::acceptor)
    }

    /// Which tokens of identity providers are accepted, if OAUTHBEARER is enabled.
    pub fn bearer(&self) -> Option<&Bearer> {
        self.bearer.as_ref()
    }

    /// Validates an identity provider's token, and returns the identity that it proves.
    pub fn judge(&self, token: &str, now_ms: i64) -> Result<Accepted, TokenError> {
        // A listener without OAUTHBEARER accepts no algorithm at all.
        self.bearer.as_ref().ok_or(TokenError::Algorithm)?.judge(token, now_ms)
    }

    /// If this SASL message has an OAUTHBEARER token with an unknown signing key, waits for one refresh of the identity
    /// provider's keys.
    pub async fn prepare_for(&self, message: &[u8]) {
        if let Some(bearer) = &self.bearer {
            bearer.prepare_for(message).await;
        }
    }
}

/// 192 bits from the operating system, as hexadecimal digits.
fn nonce() -> String {
    data_encoding::HEXLOWER.encode(&runtime::random_bytes::<24>())
}

/// The error message for a mechanism that Vltava does not support.
fn unserved(name: &str, listener: &str) -> String {
    match name {
        "AWS_MSK_IAM" => format!(
            "sasl.enabled.mechanisms contains AWS_MSK_IAM for listener {listener}, and only AWS can verify it: give \
             the clients SCRAM-SHA-512 or OAUTHBEARER"
        ),
        name => format!(
            "sasl.enabled.mechanisms contains {name} for listener {listener}; the supported mechanisms are GSSAPI, PLAIN, \
             SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER"
        ),
    }
}

/// The login module that `sasl.jaas.config` names for a mechanism. As in Kafka, the key must have the listener and
/// mechanism prefix.
fn login_module(settings: &Settings, listener: &str, mechanism: Mechanism) -> Result<Option<LoginModule>, String> {
    let key = format!("listener.name.{}.{}.sasl.jaas.config", listener.to_lowercase(), mechanism.name().to_lowercase());
    let Some(text) = settings.explicit(&key) else { return Ok(None) };
    let modules = LoginModule::parse(text).map_err(|error| format!("{key}: {error}"))?;
    let expected = mechanism.login_module();
    let [module] = modules.as_slice() else { return Err(format!("{key}: expected exactly one login module")) };
    if module.class != expected {
        return Err(format!("{key}: the login module for {mechanism} must be {expected}, not {}", module.class));
    }
    Ok(Some(module.clone()))
}

/// The users who may authenticate with PLAIN on a listener.
fn plain_users(settings: &Settings, listener: &str) -> Result<PlainUsers, String> {
    let module = login_module(settings, listener, Mechanism::Plain)?;
    module.as_ref().map(PlainUsers::of).ok_or_else(|| {
        let of_listener = listener.to_lowercase();
        format!(
            "PLAIN is enabled for listener {listener}, but it has no users: set listener.name.{of_listener}.plain.sasl.jaas.config"
        )
    })
}

/// The configured callback handler class of a mechanism. As in Kafka, the key must have the listener and mechanism
/// prefix. A custom class is an error, because it would admit other clients than Vltava does.
fn callback_handler<'a>(settings: &'a Settings, listener: &str, mechanism: Mechanism) -> Result<&'a str, String> {
    let listener = listener.to_lowercase();
    let name = mechanism.name().to_lowercase();
    let key = format!("listener.name.{listener}.{name}.sasl.server.callback.handler.class");
    let usual = match mechanism {
        Mechanism::Plain => "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler",
        Mechanism::Scram(_) => "org.apache.kafka.common.security.scram.internals.ScramServerCallbackHandler",
        Mechanism::Gssapi | Mechanism::AwsMskIam => {
            "org.apache.kafka.common.security.authenticator.SaslServerCallbackHandler"
        }
        Mechanism::OAuthBearer => "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
    };
    let class = settings.explicit(&key).map_or(usual, str::trim);
    if class == usual
        || (mechanism == Mechanism::OAuthBearer && [bearer::UNSECURED, security::strimzi::VALIDATOR].contains(&class))
    {
        Ok(class)
    } else {
        Err(format!("{key} is {class}: Vltava cannot load Java classes; remove the setting, or set it to {usual}"))
    }
}

/// Rejects a custom principal builder. It would name users differently than Vltava does, so DENY ACLs would not match
/// them.
fn check_principal_builder(settings: &Settings, listener: &str) -> Result<(), String> {
    const KEY: &str = "principal.builder.class";
    let default_class = config::find(config::Scope::Broker, KEY).and_then(config::Key::default_text);
    // Strimzi's builder is accepted, because it gives the same names as Kafka's default.
    match settings.listener_value(listener, None, KEY).text() {
        Some(class) if !["", security::strimzi::PRINCIPAL_BUILDER].contains(&class) && Some(class) != default_class => {
            Err(format!(
                "{KEY} is {class} for listener {listener}: Vltava cannot load Java classes; remove the setting, and \
             check whether ssl.principal.mapping.rules can produce the principals that your ACLs use"
            ))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn security(pairs: &[(&str, &str)]) -> Result<ListenerSecurity, String> {
        let mut all = Settings::zero_configuration_properties();
        let own = [
            ("listeners", "SASL_PLAINTEXT://localhost:0,CONTROLLER://localhost:0"),
            ("listener.security.protocol.map", "SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"),
            ("inter.broker.listener.name", "SASL_PLAINTEXT"),
        ];
        all.extend(own.iter().chain(pairs).map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        let (settings, _) = Settings::from_properties(&all).unwrap();
        let settings = Arc::new(settings);
        ListenerSecurity::of(&settings, &settings.listeners().all[0], &Disk::memory())
    }

    const USERS: (&str, &str) = (
        "listener.name.sasl_plaintext.plain.sasl.jaas.config",
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"a-secret\";",
    );

    #[test]
    fn mechanisms_come_from_the_listener_key_or_the_global_one() {
        let of_all = security(&[("sasl.enabled.mechanisms", "SCRAM-SHA-256,PLAIN"), USERS]).unwrap();
        assert_eq!(of_all.mechanism_names(), ["SCRAM-SHA-256", "PLAIN"]);
        let key = "listener.name.sasl_plaintext.sasl.enabled.mechanisms";
        let own = security(&[("sasl.enabled.mechanisms", "PLAIN"), (key, "SCRAM-SHA-512")]).unwrap();
        assert_eq!(own.mechanism_names(), ["SCRAM-SHA-512"]);
        assert_eq!(own.mechanism("PLAIN"), None);
    }

    #[test]
    fn most_specific_key_sets_the_session_lifetime() {
        let scram = Mechanism::parse("SCRAM-SHA-256").unwrap();
        let mut pairs = vec![("sasl.enabled.mechanisms", "SCRAM-SHA-256"), ("connections.max.reauth.ms", "3000")];
        assert_eq!(security(&pairs).unwrap().lifetime(scram), Some(Duration::from_secs(3)));
        pairs.push(("listener.name.sasl_plaintext.connections.max.reauth.ms", "2000"));
        assert_eq!(security(&pairs).unwrap().lifetime(scram), Some(Duration::from_secs(2)));
        pairs.push(("listener.name.sasl_plaintext.scram-sha-256.connections.max.reauth.ms", "0"));
        assert_eq!(security(&pairs).unwrap().lifetime(scram), None);
    }

    #[test]
    fn unsupported_settings_are_rejected_with_a_remedy() {
        assert!(security(&[]).unwrap_err().contains("SCRAM-SHA-512"), "GSSAPI is Kafka's default");
        let builder = [("sasl.enabled.mechanisms", "SCRAM-SHA-256"), ("principal.builder.class", "com.example.Mine")];
        assert!(security(&builder).unwrap_err().contains("principal.builder.class is com.example.Mine"));
        assert!(security(&[("sasl.enabled.mechanisms", "X")]).unwrap_err().contains("contains X"));
        assert!(security(&[("sasl.enabled.mechanisms", "PLAIN")]).unwrap_err().contains("plain.sasl.jaas.config"));
        let broken =
            (USERS.0, "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"a-secret\"");
        let rejected = security(&[("sasl.enabled.mechanisms", "PLAIN"), broken]).unwrap_err();
        assert!(rejected.contains("semicolon") && !rejected.contains("a-secret"), "{rejected}");
        assert!(!format!("{:?}", security(&[("sasl.enabled.mechanisms", "PLAIN"), USERS])).contains("a-secret"));
    }

    #[test]
    fn tokens_of_providers_need_an_issuer_an_audience_and_keys() {
        let mut pairs = vec![("sasl.enabled.mechanisms", "OAUTHBEARER")];
        let keys = "listener.name.sasl_plaintext.oauthbearer.sasl.oauthbearer.jwks.endpoint.url";
        for (key, value) in [
            ("sasl.oauthbearer.expected.issuer", "https://id.test"),
            ("sasl.oauthbearer.expected.audience", "kafka"),
            ("sasl.oauthbearer.jwks.endpoint.url", "id.test/keys"),
        ] {
            let rejected = security(&pairs).unwrap_err();
            assert!(rejected.contains(key) && rejected.contains("SASL_PLAINTEXT"), "{rejected}");
            pairs.push((key, value));
        }
        assert!(security(&pairs).unwrap_err().contains("id.test/keys"));
        let rejected = security(&[&pairs[..], &[(keys, "file:///keys.json")]].concat()).unwrap_err();
        assert!(rejected.contains("file:///keys.json"), "{rejected}");
        pairs.push((keys, "http://localhost/keys"));
        assert!(matches!(security(&pairs).unwrap().bearer(), Some(Bearer::Signed(..))));
    }

    #[test]
    fn custom_classes_are_rejected_and_the_unsecured_one_must_be_named() {
        let of_listener = "listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class";
        let enabled = ("sasl.enabled.mechanisms", "OAUTHBEARER");
        assert!(matches!(
            security(&[enabled, (of_listener, bearer::UNSECURED)]).unwrap().bearer(),
            Some(Bearer::Unsecured(_))
        ));
        let for_all = ("sasl.server.callback.handler.class", bearer::UNSECURED);
        assert!(
            security(&[enabled, for_all]).unwrap_err().contains("expected.issuer"),
            "only with listener and mechanism"
        );
        assert!(security(&[enabled, (of_listener, "com.example.Mine")]).unwrap_err().contains("com.example.Mine"));
        let of_plain = "listener.name.sasl_plaintext.plain.sasl.server.callback.handler.class";
        let rejected = security(&[("sasl.enabled.mechanisms", "PLAIN"), USERS, (of_plain, "com.example.Mine")]);
        assert!(rejected.unwrap_err().contains("com.example.Mine"));
    }
}
