//! `meta.properties`: the cluster and the node that a log directory belongs to.

use std::path::Path;

use config::Properties;
use runtime::Disk;

use crate::exit::Failure;

/// The file's name.
pub const NAME: &str = "meta.properties";

/// The settings of a `meta.properties`.
#[derive(Clone, Debug)]
pub struct MetaProperties(Vec<(String, String)>);

impl MetaProperties {
    /// Reads the file of a log directory, sorted by key for `text`. `None` if it is missing: the directory is not
    /// formatted.
    pub fn read(directory: &Path) -> Result<Option<MetaProperties>, Failure> {
        let path = directory.join(NAME);
        if !Disk::os().exists(&path) {
            return Ok(None);
        }
        let bytes = crate::pairs::read(&path)?;
        // `effective` keeps the last value of a duplicate key. Its warnings about those are dropped.
        let (mut pairs, _) = Properties::parse(&path.display().to_string(), &bytes)?.effective();
        pairs.sort();
        Ok(Some(MetaProperties(pairs)))
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// As Kafka's tools print it: `{cluster.id=…, directory.id=…, node.id=1, version=1}`.
    pub fn text(&self) -> String {
        let pairs: Vec<String> = self.0.iter().map(|(key, value)| format!("{key}={value}")).collect();
        format!("{{{}}}", pairs.join(", "))
    }
}
