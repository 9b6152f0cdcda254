//! The object store that the cluster uses. It is stored as one ConfigRecord with the resource type UNKNOWN
//! (`RESOURCE_TYPE`), which also holds the state of mirrors.

use internal_records::{ConfigRecord, MetadataRecord};

use super::mirror::RESOURCE_TYPE;
use super::{ClusterImage, ConfigResource};

/// The record's resource name. It cannot collide with a topic name, which has no colon.
const RESOURCE: &str = "store:claim";
const KEY: &str = "claim";

/// Which object store the cluster uses, and under which incarnation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreClaim {
    /// The claiming cluster. After a restore by an earlier release, it can be the one from which the backup came.
    pub cluster_id: String,
    /// Rises with every restore and every `vltava store claim`. Brokers compare it with that in the store's object
    /// `vltava/owner`, to detect that the store was taken over.
    pub incarnation: u64,
    /// `vltava.store.url`.
    pub url: String,
    /// The same URL, with the path of a local directory made absolute.
    pub location: String,
    /// `vltava.store.endpoint` of the node that made the claim. Other nodes may reach the store by another one.
    pub endpoint: String,
    /// The cluster rehearses a restore, and never changes the store.
    pub is_read_only: bool,
}

impl StoreClaim {
    /// The stored text: lines of `key=value`.
    pub fn encode(&self) -> String {
        let StoreClaim { cluster_id, incarnation, url, location, endpoint, is_read_only } = self;
        format!(
            "cluster.id={cluster_id}\nincarnation={incarnation}\nurl={url}\nlocation={location}\nendpoint={endpoint}\n\
             read.only={is_read_only}"
        )
    }

    /// Parses that text; `None` if a key is missing or the incarnation is no number. Unknown lines are ignored.
    pub fn decode(text: &str) -> Option<StoreClaim> {
        let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        Some(StoreClaim {
            cluster_id: value("cluster.id")?.to_owned(),
            incarnation: value("incarnation")?.parse().ok()?,
            url: value("url")?.to_owned(),
            location: value("location")?.to_owned(),
            endpoint: value("endpoint")?.to_owned(),
            is_read_only: value("read.only")? == "true",
        })
    }

    /// The record that stores it.
    pub fn to_record(&self) -> MetadataRecord {
        MetadataRecord::Config(ConfigRecord {
            resource_type: RESOURCE_TYPE.0,
            resource_name: RESOURCE.into(),
            name: KEY.into(),
            value: Some(self.encode().into()),
            ..Default::default()
        })
    }
}

impl ClusterImage {
    /// The store that the cluster uses. There is none until a broker has used one under a controller that knows this
    /// record.
    pub fn store_claim(&self) -> Option<StoreClaim> {
        StoreClaim::decode(self.config(&ConfigResource { kind: RESOURCE_TYPE, name: RESOURCE.into() }, KEY)?)
    }
}
