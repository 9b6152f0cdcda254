//! The configuration of an [`Admin`](crate::Admin).

use std::time::Duration;

use super::client::check_addresses;
use super::{ClientConfig, ConfigError, KeyWarning, fill, settings};

settings! {
    /// The settings of an [`Admin`](crate::Admin) client.
    pub struct AdminConfig {
        nested client: ClientConfig = ClientConfig::default().connections_max_idle(Duration::from_mins(5));
        /// Controller addresses, to connect to the controllers instead of the brokers (KIP-919).
        "bootstrap.controllers" bootstrap_controllers: Vec<String> = Vec::new();
        /// How long a call may take, retries included.
        "default.api.timeout.ms" api_timeout: Duration = Duration::from_secs(60);
        /// The maximum number of retries of a call. `default.api.timeout.ms` also limits them.
        "retries" retries: usize = i32::MAX as usize;
    }
}

impl AdminConfig {
    /// Creates the default configuration from bootstrap servers or a [`ClientConfig`].
    pub fn new(client: impl Into<ClientConfig>) -> AdminConfig {
        AdminConfig { client: client.into(), ..AdminConfig::default() }
    }

    /// Creates a configuration that sends calls directly to the active controller (KIP-919). `controllers` is a
    /// comma-separated list of addresses.
    pub fn for_controllers(controllers: &str) -> AdminConfig {
        // The `ClientConfig` serves only to parse the list.
        let servers = ClientConfig::new(controllers).bootstrap_servers;
        AdminConfig { bootstrap_controllers: servers, ..AdminConfig::default() }
    }

    /// Parses Kafka properties on top of the defaults and validates the result. Also returns a warning for each ignored
    /// key.
    pub fn from_properties<K: AsRef<str>, V: AsRef<str>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(AdminConfig, Vec<KeyWarning>), ConfigError> {
        let mut config = AdminConfig::default();
        let warnings = fill(&mut config, pairs)?;
        config.check()?;
        Ok((config, warnings))
    }

    /// Validates the configuration. Exactly one of `bootstrap.servers` and `bootstrap.controllers` must be set.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if self.bootstrap_controllers.is_empty() {
            return self.client.check();
        }
        if !self.client.bootstrap_servers.is_empty() {
            let both = "`bootstrap.servers` and `bootstrap.controllers` cannot both be set";
            return Err(ConfigError::Conflict(both.to_owned()));
        }
        check_addresses("bootstrap.controllers", &self.bootstrap_controllers)?;
        // The full `check` would require `bootstrap.servers`.
        self.client.check_security_and_dns()
    }
}
