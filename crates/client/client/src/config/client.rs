//! The settings common to all clients: bootstrap servers, timeouts, backoff and security.

use std::time::Duration;

use super::setting::{Secret, Setting};
use super::{ConfigError, LoginConfig, Security, settings};

/// What to do when no known broker can be reached any more (KIP-899).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum RecoveryStrategy {
    /// Bootstrap again from `bootstrap.servers`.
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
    /// The settings common to all clients. Times are `Duration`s; in properties they are in milliseconds.
    pub struct ClientConfig {
        further LoginConfig;
        /// The `host:port` addresses of the brokers from which the client discovers the cluster.
        "bootstrap.servers" bootstrap_servers: Vec<String> = Vec::new();
        /// A name for this client in the broker's logs, metrics and quotas.
        "client.id" client_id: String = String::new();
        /// How long the client waits for a response before it closes the connection.
        "request.timeout.ms" request_timeout: Duration = Duration::from_secs(30);
        /// The backoff before the first retry of a request. It doubles with each retry.
        "retry.backoff.ms" retry_backoff: Duration = Duration::from_millis(100);
        /// The maximum backoff between retries.
        "retry.backoff.max.ms" retry_backoff_max: Duration = Duration::from_secs(1);
        /// The backoff before the first reconnection to a broker. It doubles with each failure.
        "reconnect.backoff.ms" reconnect_backoff: Duration = Duration::from_millis(50);
        /// The maximum backoff between reconnections.
        "reconnect.backoff.max.ms" reconnect_backoff_max: Duration = Duration::from_secs(1);
        /// The initial timeout for connecting to one address. It doubles with each failure.
        "socket.connection.setup.timeout.ms" connection_setup_timeout: Duration = Duration::from_secs(10);
        /// The maximum timeout for connecting to one address.
        "socket.connection.setup.timeout.max.ms" connection_setup_timeout_max: Duration = Duration::from_secs(30);
        /// A connection that is idle for this long is closed.
        "connections.max.idle.ms" connections_max_idle: Duration = Duration::from_mins(9);
        /// The age at which metadata is refreshed even without a sign of change.
        "metadata.max.age.ms" metadata_max_age: Duration = Duration::from_mins(5);
        /// What to do when no known broker can be reached.
        "metadata.recovery.strategy" metadata_recovery_strategy: RecoveryStrategy = RecoveryStrategy::Rebootstrap;
        /// The client bootstraps again if it gets no metadata response for this long (KIP-1102).
        "metadata.recovery.rebootstrap.trigger.ms" metadata_rebootstrap_trigger: Duration = Duration::from_mins(5);
        /// The socket's send buffer size (`SO_SNDBUF`). `None` lets the operating system tune it.
        "send.buffer.bytes" send_buffer: Option<usize> = None;
        /// If every bootstrap address still refuses or closes connections or does not resolve after this time, calls
        /// fail without waiting for their own timeout. 0 disables the check. The key is specific to this client.
        "bootstrap.connect.timeout.ms" bootstrap_connect_timeout: Duration = Duration::ZERO;
        /// The socket's receive buffer size (`SO_RCVBUF`). `None` lets the operating system tune it.
        "receive.buffer.bytes" receive_buffer: Option<usize> = None;
        /// How connections are secured.
        "security.protocol" security_protocol: SecurityProtocol = SecurityProtocol::Plaintext;
        /// The SASL mechanism: GSSAPI, PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or AWS_MSK_IAM.
        "sasl.mechanism" sasl_mechanism: String = "GSSAPI".to_owned();
        /// A login module in JAAS syntax, with `username` and `password`, or for OAUTHBEARER with `clientId` and
        /// `clientSecret`.
        "sasl.jaas.config" sasl_jaas_config: Option<Secret> = None;
        /// The user for PLAIN and SCRAM, unless `sasl.jaas.config` is set. This is a librdkafka key.
        "sasl.username" sasl_username: Option<String> = None;
        /// The password for `sasl.username`. This is a librdkafka key.
        "sasl.password" sasl_password: Option<Secret> = None;
        /// The Java callback handler to emulate for OAUTHBEARER: Kafka's handler for identity providers or for unsigned
        /// tokens, Strimzi's handler, or the AWS MSK IAM handler. No class is loaded.
        "sasl.login.callback.handler.class" sasl_login_callback_handler_class: Option<String> = None;
        /// The token endpoint (`https://…`), or a token file that another process keeps up to date (`file:///…`).
        "sasl.oauthbearer.token.endpoint.url" sasl_token_endpoint: Option<String> = None;
        /// A token for OAUTHBEARER that is used unchanged and never renewed. The key is specific to this client.
        "sasl.oauthbearer.token" sasl_token: Option<Secret> = None;
        /// The client's id at the identity provider.
        "sasl.oauthbearer.client.credentials.client.id" sasl_client_id: Option<String> = None;
        /// The client's secret at the identity provider. The field also stores the keys of [`ClientConfig::login`].
        "sasl.oauthbearer.client.credentials.client.secret" sasl_client_secret: Option<Secret> = None;
        /// The OAuth scope to request.
        "sasl.oauthbearer.scope" sasl_scope: Option<String> = None;
        /// Whether the client id and secret are URL-encoded in the authorization header (RFC 6749 §2.3.1).
        "sasl.oauthbearer.header.urlencode" sasl_header_urlencode: bool = false;
        /// The timeout for connecting to the identity provider.
        "sasl.login.connect.timeout.ms" sasl_login_connect_timeout: Duration = Duration::from_secs(10);
        /// The timeout for the identity provider's response.
        "sasl.login.read.timeout.ms" sasl_login_read_timeout: Duration = Duration::from_secs(10);
        /// The backoff before the first retry of a token request. It doubles with each retry.
        "sasl.login.retry.backoff.ms" sasl_login_retry_backoff: Duration = Duration::from_millis(100);
        /// How long a failed token request is retried.
        "sasl.login.retry.backoff.max.ms" sasl_login_retry_backoff_max: Duration = Duration::from_secs(10);
        /// The fraction of a token's lifetime after which it is refreshed.
        "sasl.login.refresh.window.factor" sasl_login_refresh_window_factor: f64 = 0.8;
        /// The maximum random jitter that is added to `sasl.login.refresh.window.factor`.
        "sasl.login.refresh.window.jitter" sasl_login_refresh_window_jitter: f64 = 0.05;
        /// The minimum time before a token is refreshed, in seconds.
        "sasl.login.refresh.min.period.seconds" sasl_login_refresh_min_period_seconds: usize = 60;
        /// A token is refreshed at least this many seconds before it expires.
        "sasl.login.refresh.buffer.seconds" sasl_login_refresh_buffer_seconds: usize = 300;
        /// The path of the trust store. Without a trust store, the system's CAs are trusted.
        "ssl.truststore.location" ssl_truststore_location: Option<String> = None;
        /// The password of the store.
        "ssl.truststore.password" ssl_truststore_password: Option<Secret> = None;
        /// The format of the store: PEM, PKCS12 or JKS.
        "ssl.truststore.type" ssl_truststore_type: String = "JKS".to_owned();
        /// The trusted certificates themselves, in PEM.
        "ssl.truststore.certificates" ssl_truststore_certificates: Option<Secret> = None;
        /// The path of the key store, which has the client's private key and certificate chain.
        "ssl.keystore.location" ssl_keystore_location: Option<String> = None;
        /// The password of the store.
        "ssl.keystore.password" ssl_keystore_password: Option<Secret> = None;
        /// The format of the store: PEM, PKCS12 or JKS.
        "ssl.keystore.type" ssl_keystore_type: String = "JKS".to_owned();
        /// The private key itself, in PEM.
        "ssl.keystore.key" ssl_keystore_key: Option<Secret> = None;
        /// The certificate chain itself, in PEM.
        "ssl.keystore.certificate.chain" ssl_keystore_certificate_chain: Option<Secret> = None;
        /// The password of the private key.
        "ssl.key.password" ssl_key_password: Option<Secret> = None;
        /// A PEM file with the client's certificate chain, unless a key store is set. This is a librdkafka key.
        "ssl.certificate.location" ssl_certificate_location: Option<String> = None;
        /// A PEM file with the private key of that certificate. This is a librdkafka key.
        "ssl.key.location" ssl_key_location: Option<String> = None;
        /// `https` verifies the server's host name against its certificate. An empty value disables that check.
        "ssl.endpoint.identification.algorithm" ssl_endpoint_identification: String = "https".to_owned();
        /// The TLS versions that may be used.
        "ssl.enabled.protocols" ssl_enabled_protocols: Vec<String> = vec!["TLSv1.2".to_owned(), "TLSv1.3".to_owned()];
        /// The allowed cipher suites. An empty list allows all that are safe.
        "ssl.cipher.suites" ssl_cipher_suites: Vec<String> = Vec::new();
        /// How host names are resolved. Only `use_all_dns_ips` is supported, which tries each address of a name.
        "client.dns.lookup" dns_lookup: String = "use_all_dns_ips".to_owned();
    }
}

impl ClientConfig {
    /// Creates the default configuration with a comma-separated list of bootstrap servers.
    pub fn new(bootstrap_servers: &str) -> ClientConfig {
        // Parsing a list of strings cannot fail.
        let bootstrap_servers = Vec::parse(bootstrap_servers).unwrap_or_default();
        ClientConfig { bootstrap_servers, ..ClientConfig::default() }
    }

    /// Validates the configuration.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if self.bootstrap_servers.is_empty() {
            return Err(ConfigError::Missing("bootstrap.servers"));
        }
        check_addresses("bootstrap.servers", &self.bootstrap_servers)?;
        self.check_security_and_dns()
    }

    /// Validates everything except the bootstrap addresses.
    pub(crate) fn check_security_and_dns(&self) -> Result<(), ConfigError> {
        // Loading the TLS stores and the SASL credentials validates them. The result is discarded, because each client
        // loads its own when it first connects.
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

/// Strips a listener name or protocol prefix, such as `PLAINTEXT://`. Kafka's client ignores it too.
pub(crate) fn without_scheme(address: &str) -> &str {
    address.split_once("://").map_or(address, |(_, address)| address)
}

/// Checks that every address is `host:port`, after an optional prefix such as `PLAINTEXT://`. `key` is the
/// configuration key that the error names.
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
        for invalid in ["localhost", "localhost:", ":9092", "localhost:0", "localhost:kafka", "localhost:70000"] {
            assert!(matches!(ClientConfig::new(invalid).check(), Err(ConfigError::Invalid { .. })), "{invalid}");
        }
    }
}
