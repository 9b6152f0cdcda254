//! What producers, consumers and admins share: where the cluster is, timeouts, backoff.

use std::time::Duration;

use super::setting::{Secret, Setting};
use super::{ConfigError, LoginConfig, Security, settings};

/// What to do when no known broker can be reached any more (KIP-899).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum RecoveryStrategy {
    /// Begin again with `bootstrap.servers`.
    #[default]
    Rebootstrap,
    /// Keep trying the brokers of the last metadata.
    None,
}

impl Setting for RecoveryStrategy {
    const EXPECTED: &str = "rebootstrap or none";
    fn parse(text: &str) -> Option<RecoveryStrategy> {
        match text.to_ascii_lowercase().as_str() {
            "rebootstrap" => Some(RecoveryStrategy::Rebootstrap),
            "none" => Some(RecoveryStrategy::None),
            _ => None,
        }
    }
}

/// How connections are secured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum SecurityProtocol {
    /// Neither encrypted nor authenticated.
    #[default]
    Plaintext,
    /// TLS.
    Ssl,
    /// Authenticated, not encrypted.
    SaslPlaintext,
    /// Authenticated, over TLS.
    SaslSsl,
}

impl SecurityProtocol {
    pub(crate) fn has_tls(self) -> bool {
        matches!(self, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
    }

    pub(crate) fn has_sasl(self) -> bool {
        matches!(self, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
    }
}

impl Setting for SecurityProtocol {
    const EXPECTED: &str = "PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";
    fn parse(text: &str) -> Option<SecurityProtocol> {
        match text.to_ascii_uppercase().as_str() {
            "PLAINTEXT" => Some(SecurityProtocol::Plaintext),
            "SSL" => Some(SecurityProtocol::Ssl),
            "SASL_PLAINTEXT" => Some(SecurityProtocol::SaslPlaintext),
            "SASL_SSL" => Some(SecurityProtocol::SaslSsl),
            _ => None,
        }
    }
}

settings! {
    /// What all clients share. Times are durations; their keys count milliseconds.
    pub struct ClientConfig {
        further LoginConfig;
        /// Addresses `host:port` of some brokers; the others are learnt from them.
        "bootstrap.servers" bootstrap_servers: Vec<String> = Vec::new();
        /// A name for this client in the broker's logs, metrics and quotas.
        "client.id" client_id: String = String::new();
        /// How long an answer may take before the connection is given up.
        "request.timeout.ms" request_timeout: Duration = Duration::from_secs(30);
        /// Pause before the first retry of a request; it doubles with each further one.
        "retry.backoff.ms" retry_backoff: Duration = Duration::from_millis(100);
        /// Longest pause between retries.
        "retry.backoff.max.ms" retry_backoff_max: Duration = Duration::from_secs(1);
        /// Pause before the first reconnection to a broker; it doubles with each failure.
        "reconnect.backoff.ms" reconnect_backoff: Duration = Duration::from_millis(50);
        /// Longest pause between reconnections.
        "reconnect.backoff.max.ms" reconnect_backoff_max: Duration = Duration::from_secs(1);
        /// How long one address may take to connect at first; doubles with each failure.
        "socket.connection.setup.timeout.ms" connection_setup_timeout: Duration = Duration::from_secs(10);
        /// The longest that one address may take to connect.
        "socket.connection.setup.timeout.max.ms" connection_setup_timeout_max: Duration = Duration::from_secs(30);
        /// After so long without a request a connection is closed.
        "connections.max.idle.ms" connections_max_idle: Duration = Duration::from_mins(9);
        /// After so long metadata is fetched again even if nothing seems to have changed.
        "metadata.max.age.ms" metadata_max_age: Duration = Duration::from_mins(5);
        /// What to do when no known broker can be reached.
        "metadata.recovery.strategy" metadata_recovery_strategy: RecoveryStrategy = RecoveryStrategy::Rebootstrap;
        /// After so long without an answer to a metadata request, bootstrap again (KIP-1102).
        "metadata.recovery.rebootstrap.trigger.ms" metadata_rebootstrap_trigger: Duration = Duration::from_mins(5);
        /// The socket's send buffer; `None` leaves it to the system, which sizes it by the line.
        "send.buffer.bytes" send_buffer: Option<usize> = None;
        /// If every bootstrap address still refuses or closes connections or does not resolve after this time, calls
        /// fail without waiting for their own timeout. 0 turns this off. Only this client has the key.
        "bootstrap.connect.timeout.ms" bootstrap_connect_timeout: Duration = Duration::ZERO;
        /// The socket's receive buffer; `None` leaves it to the system, which sizes it by the line.
        "receive.buffer.bytes" receive_buffer: Option<usize> = None;
        /// How connections are secured.
        "security.protocol" security_protocol: SecurityProtocol = SecurityProtocol::Plaintext;
        /// The SASL mechanism: GSSAPI, PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or AWS_MSK_IAM.
        "sasl.mechanism" sasl_mechanism: String = "GSSAPI".to_owned();
        /// A login module as Java writes it: with `username` and `password`, or for OAUTHBEARER with `clientId` and `clientSecret`.
        "sasl.jaas.config" sasl_jaas_config: Option<Secret> = None;
        /// The user for PLAIN and SCRAM, unless `sasl.jaas.config` is set. The key is librdkafka's.
        "sasl.username" sasl_username: Option<String> = None;
        /// The password of that user. The key is librdkafka's.
        "sasl.password" sasl_password: Option<Secret> = None;
        /// The class that OAUTHBEARER follows, such as Kafka's for identity providers or for unsigned tokens, or Strimzi's.
        "sasl.login.callback.handler.class" sasl_login_callback_handler_class: Option<String> = None;
        /// Where tokens are fetched: `https://…`, or a file that somebody keeps up to date, `file:///…`.
        "sasl.oauthbearer.token.endpoint.url" sasl_token_endpoint: Option<String> = None;
        /// A token for OAUTHBEARER that is used as it is and never renewed. Only this client has the key.
        "sasl.oauthbearer.token" sasl_token: Option<Secret> = None;
        /// The client's id at the identity provider.
        "sasl.oauthbearer.client.credentials.client.id" sasl_client_id: Option<String> = None;
        /// The client's secret at the identity provider. The field also stores the keys of [`ClientConfig::login`].
        "sasl.oauthbearer.client.credentials.client.secret" sasl_client_secret: Option<Secret> = None;
        /// What the tokens shall be good for.
        "sasl.oauthbearer.scope" sasl_scope: Option<String> = None;
        /// Id and secret are encoded as in a form before they are sent (RFC 6749 §2.3.1).
        "sasl.oauthbearer.header.urlencode" sasl_header_urlencode: bool = false;
        /// How long a connection to the identity provider may take.
        "sasl.login.connect.timeout.ms" sasl_login_connect_timeout: Duration = Duration::from_secs(10);
        /// How long its answer may take.
        "sasl.login.read.timeout.ms" sasl_login_read_timeout: Duration = Duration::from_secs(10);
        /// Pause before it is asked again after a failure; it doubles with each further one.
        "sasl.login.retry.backoff.ms" sasl_login_retry_backoff: Duration = Duration::from_millis(100);
        /// How long it is asked again and again.
        "sasl.login.retry.backoff.max.ms" sasl_login_retry_backoff_max: Duration = Duration::from_secs(10);
        /// After which part of its life a token is renewed.
        "sasl.login.refresh.window.factor" sasl_login_refresh_window_factor: f64 = 0.8;
        /// The random part on top of that.
        "sasl.login.refresh.window.jitter" sasl_login_refresh_window_jitter: f64 = 0.05;
        /// How many seconds a token is used at least.
        "sasl.login.refresh.min.period.seconds" sasl_login_refresh_min_period_seconds: usize = 60;
        /// How many seconds before its end a token is renewed at the latest.
        "sasl.login.refresh.buffer.seconds" sasl_login_refresh_buffer_seconds: usize = 300;
        /// The file with the certificates that are trusted.
        "ssl.truststore.location" ssl_truststore_location: Option<String> = None;
        /// The password of that file.
        "ssl.truststore.password" ssl_truststore_password: Option<Secret> = None;
        /// The format of that file: PEM, PKCS12 or JKS.
        "ssl.truststore.type" ssl_truststore_type: String = "JKS".to_owned();
        /// The trusted certificates themselves, in PEM.
        "ssl.truststore.certificates" ssl_truststore_certificates: Option<Secret> = None;
        /// The file with the client's own private key and certificates.
        "ssl.keystore.location" ssl_keystore_location: Option<String> = None;
        /// The password of that file.
        "ssl.keystore.password" ssl_keystore_password: Option<Secret> = None;
        /// The format of that file: PEM, PKCS12 or JKS.
        "ssl.keystore.type" ssl_keystore_type: String = "JKS".to_owned();
        /// The private key itself, in PEM.
        "ssl.keystore.key" ssl_keystore_key: Option<Secret> = None;
        /// The certificate chain itself, in PEM.
        "ssl.keystore.certificate.chain" ssl_keystore_certificate_chain: Option<Secret> = None;
        /// The password of the private key.
        "ssl.key.password" ssl_key_password: Option<Secret> = None;
        /// A PEM file with the client's certificate chain, unless a key store is set. The key is librdkafka's.
        "ssl.certificate.location" ssl_certificate_location: Option<String> = None;
        /// A PEM file with the private key of that certificate. The key is librdkafka's.
        "ssl.key.location" ssl_key_location: Option<String> = None;
        /// `https`: the server's certificate must have the name that was connected to. Empty: any name will do.
        "ssl.endpoint.identification.algorithm" ssl_endpoint_identification: String = "https".to_owned();
        /// The TLS versions that may be used.
        "ssl.enabled.protocols" ssl_enabled_protocols: Vec<String> = vec!["TLSv1.2".to_owned(), "TLSv1.3".to_owned()];
        /// The cipher suites that may be used; none means all that are safe.
        "ssl.cipher.suites" ssl_cipher_suites: Vec<String> = Vec::new();
        /// How names become addresses: `use_all_dns_ips` tries each address of a name.
        "client.dns.lookup" dns_lookup: String = "use_all_dns_ips".to_owned();
    }
}

impl ClientConfig {
    /// The defaults, with these addresses, separated by commas.
    pub fn new(bootstrap_servers: &str) -> ClientConfig {
        let bootstrap_servers = Vec::parse(bootstrap_servers).unwrap_or_default();
        ClientConfig { bootstrap_servers, ..ClientConfig::default() }
    }

    /// Refuses what cannot work.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if self.bootstrap_servers.is_empty() {
            return Err(ConfigError::Missing("bootstrap.servers"));
        }
        check_addresses("bootstrap.servers", &self.bootstrap_servers)?;
        self.check_words()
    }

    pub(crate) fn check_words(&self) -> Result<(), ConfigError> {
        Security::of(self).map_err(ConfigError::Conflict)?;
        if self.dns_lookup != "use_all_dns_ips" {
            return Err(ConfigError::Unsupported { key: "client.dns.lookup", value: self.dns_lookup.clone() });
        }
        Ok(())
    }
}

impl From<&str> for ClientConfig {
    fn from(bootstrap_servers: &str) -> ClientConfig {
        ClientConfig::new(bootstrap_servers)
    }
}

impl From<String> for ClientConfig {
    fn from(bootstrap_servers: String) -> ClientConfig {
        ClientConfig::new(&bootstrap_servers)
    }
}

/// The address without a listener name or protocol in front, such as `PLAINTEXT://`. Kafka's client ignores it too.
pub(crate) fn without_scheme(address: &str) -> &str {
    address.split_once("://").map_or(address, |(_, address)| address)
}

/// Every address must be `host:port`.
pub(super) fn check_addresses(key: &str, addresses: &[String]) -> Result<(), ConfigError> {
    for address in addresses {
        let valid = without_scheme(address)
            .rsplit_once(':')
            .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port != 0));
        if !valid {
            return Err(ConfigError::Invalid {
                key: key.to_owned(),
                value: address.clone(),
                expected: "host:port".to_owned(),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_need_a_host_and_a_port() {
        assert!(ClientConfig::new("localhost:9092,[::1]:9093").check().is_ok());
        for wrong in ["localhost", "localhost:", ":9092", "localhost:0", "localhost:kafka", "localhost:70000"] {
            assert!(matches!(ClientConfig::new(wrong).check(), Err(ConfigError::Invalid { .. })), "{wrong}");
        }
    }
}
