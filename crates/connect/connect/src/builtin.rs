//! Fills the table of plug-ins with the built-in converters, transforms and predicates, and with subprocess connectors.

use std::path::Path;
use std::sync::Arc;

use connect_api::{ConfigError, Connector};

use crate::plugins::Plugins;
use crate::{converters, subprocess, transforms};

impl Plugins {
    /// These connectors, and all built-in converters, transforms and predicates.
    pub fn new(connectors: Vec<Arc<dyn Connector>>) -> Plugins {
        let mut plugins = Plugins::empty();
        for connector in connectors {
            plugins.add_connector(connector);
        }
        converters::register(&mut plugins);
        transforms::register(&mut plugins);
        plugins
    }

    /// Adds a subprocess connector for each `*.json` manifest in `directory`, which is the value of the worker's key
    /// `vltava.connector.manifests`. The directory must never come from a request: manifests name commands.
    pub async fn add_subprocess_connectors(&mut self, directory: &Path) -> Result<(), ConfigError> {
        // Connectors are denied access to `code_paths`, because one that could write to them could run any command.
        self.code_paths.push(directory.to_owned());
        for connector in subprocess::load(directory).await? {
            self.code_paths.extend(connector.code_paths().await);
            self.add_connector(Arc::new(connector));
        }
        Ok(())
    }
}
