//! The configuration of an [`Admin`](crate::Admin).

use std::time::Duration;

use super::client::check_addresses;
use super::{ClientConfig, ConfigError, KeyWarning, fill, settings};

settings! {
    /// How an [`Admin`](crate::Admin) works.
    pub struct AdminConfig {
        nested client: ClientConfig = ClientConfig::default().connections_max_idle(Duration::from_mins(5));
        /// Addresses of controllers, to talk to them instead of brokers (KIP-919).
        "bootstrap.controllers" bootstrap_controllers: Vec<String> = Vec::new();
        /// How long a call may take, retries included.
        "default.api.timeout.ms" api_timeout: Duration = Duration::from_secs(60);
        /// How often a call is tried again; the timeout ends it before.
        "retries" retries: usize = i32::MAX as usize;
    }
}

impl AdminConfig {
    /// The defaults, for this cluster.
    pub fn new(client: impl Into<ClientConfig>) -> AdminConfig {
        AdminConfig { client: client.into(), ..AdminConfig::default() }
    }

    /// For the controllers at these addresses, separated by commas: calls go to the active one, without a broker (KIP-919).
    pub fn for_controllers(controllers: &str) -> AdminConfig {
        let servers = ClientConfig::new(controllers).bootstrap_servers;
        AdminConfig { bootstrap_controllers: servers, ..AdminConfig::default() }
    }

    /// From Kafka's keys and their texts, on top of the defaults; keys that are passed over are named.
    pub fn from_properties<K: AsRef<str>, V: AsRef<str>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(AdminConfig, Vec<KeyWarning>), ConfigError> {
        let mut config = AdminConfig::default();
        let warnings = fill(&mut config, pairs)?;
        config.check()?;
        Ok((config, warnings))
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if self.bootstrap_controllers.is_empty() {
            return self.client.check();
        }
        if !self.client.bootstrap_servers.is_empty() {
            let both = "`bootstrap.servers` and `bootstrap.controllers` cannot both be set";
            return Err(ConfigError::Conflict(both.to_owned()));
        }
        check_addresses("bootstrap.controllers", &self.bootstrap_controllers)?;
        self.client.check_words()
    }
}
