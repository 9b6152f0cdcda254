//! `vltava/owner`: the cluster that may write and delete below a store's URL.

use bytes::Bytes;
use types::Uuid;

use crate::FormatError;

/// The content of `vltava/owner`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The id of the cluster.
    pub cluster_id: String,
    /// Rises with every restore and every `vltava store claim`.
    pub incarnation: u64,
    /// An existing cluster has claimed the store. Its brokers upload again what they had uploaded before.
    pub is_claimed: bool,
    /// With that claim, the cluster gives up the remote segments that the store lacks.
    pub accepts_loss: bool,
}

impl Owner {
    /// The name of the object.
    pub const NAME: &'static str = "vltava/owner";
    /// The size limit of the object.
    pub const MAX_BYTES: u64 = 4096;

    /// An owner that has not claimed the store with `vltava store claim`.
    pub fn new(cluster_id: &str, incarnation: u64) -> Owner {
        Owner { cluster_id: cluster_id.to_owned(), incarnation, is_claimed: false, accepts_loss: false }
    }

    /// The object's content.
    pub fn encode(&self) -> Bytes {
        let claim = if self.is_claimed { format!("claim.accepts.loss={}\n", self.accepts_loss) } else { String::new() };
        seal(&format!("cluster.id={}\nincarnation={}\n{claim}", self.cluster_id, self.incarnation))
    }

    /// Reads the object.
    pub fn decode(content: &[u8]) -> Result<Owner, FormatError> {
        let lines = unseal(content)?;
        let owner = values::<String>(lines, "cluster.id=").zip(values(lines, "incarnation=")).next();
        let (cluster_id, incarnation) = owner.ok_or("it names no cluster")?;
        // The line is present only after a claim.
        let claim = values::<bool>(lines, "claim.accepts.loss=").next();
        Ok(Owner { cluster_id, incarnation, is_claimed: claim.is_some(), accepts_loss: claim == Some(true) })
    }
}

/// `vltava/<incarnation>/lineage`: identifies the owner's metadata log. Nodes that lose all their disks are often
/// formatted with the same cluster id again, and that empty cluster must not pass as the owner.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lineage {
    /// The checksum of the log's first batch. It is unknown if Apache Kafka has deleted that batch, and before a
    /// restored cluster starts.
    pub origin: Option<u64>,
    /// Some of its topics.
    pub topics: Vec<Uuid>,
    /// The cluster's id, for the case that `vltava/owner` is lost. Earlier releases wrote none.
    pub cluster_id: Option<String>,
}

impl Lineage {
    const MAX_TOPICS: usize = 32;

    /// The name of the object.
    pub fn name(incarnation: u64) -> String {
        format!("vltava/{incarnation}/lineage")
    }

    /// Keeps the ids of up to `MAX_TOPICS` topics. It prefers the internal topics, which are seldom deleted.
    pub fn new<'t>(origin: Option<u64>, topics: impl Iterator<Item = (&'t str, Uuid)>) -> Lineage {
        // `false` sorts first.
        let mut topics: Vec<_> = topics.map(|(name, id)| (!name.starts_with("__"), id)).collect();
        topics.sort_unstable();
        let topics = topics.into_iter().take(Lineage::MAX_TOPICS).map(|(_, id)| id).collect();
        Lineage { origin, topics, cluster_id: None }
    }

    /// Adds the cluster's id, by which [`Lineage::names_other_than`] recognizes another cluster's lineage.
    pub fn of_cluster(self, cluster_id: &str) -> Lineage {
        Lineage { cluster_id: Some(cluster_id.to_owned()), ..self }
    }

    /// Does it name a cluster other than this one?
    pub fn names_other_than(&self, cluster_id: &str) -> bool {
        self.cluster_id.as_ref().is_some_and(|named| named != cluster_id)
    }

    /// Can it describe a cluster with this origin and these topics? A newly formatted cluster knows its origin.
    pub fn admits(&self, origin: Option<u64>, has_topic: impl Fn(Uuid) -> bool) -> bool {
        // The cluster is rejected only on evidence: it knows its origin, that origin is not this one, it has none of
        // the topics, and this lineage has something to compare.
        origin.is_none()
            || origin == self.origin
            || self.topics.iter().copied().any(has_topic)
            || (self.origin.is_none() && self.topics.is_empty())
    }

    /// The object's content.
    pub fn encode(&self) -> Bytes {
        let mut lines = String::new();
        if let Some(origin) = self.origin {
            lines += &format!("origin={origin}\n");
        }
        if let Some(id) = &self.cluster_id {
            lines += &format!("cluster.id={id}\n");
        }
        for id in &self.topics {
            lines += &format!("topic={id}\n");
        }
        seal(&lines)
    }

    /// Reads the object.
    pub fn decode(content: &[u8]) -> Result<Lineage, FormatError> {
        let lines = unseal(content)?;
        Ok(Lineage {
            origin: values(lines, "origin=").next(),
            topics: values(lines, "topic=").collect(),
            cluster_id: values(lines, "cluster.id=").next(),
        })
    }
}

/// Ends lines of `key=value` with one that has their CRC-32C.
fn seal(lines: &str) -> Bytes {
    format!("{lines}crc={:08x}\n", crc_fast::crc32_iscsi(lines.as_bytes())).into()
}

/// Returns the lines before the checksum, if it matches them.
fn unseal(content: &[u8]) -> Result<&str, FormatError> {
    if let Ok(text) = std::str::from_utf8(content)
        && let Some((lines, _)) = text.rsplit_once("crc=")
        && seal(lines) == content
    {
        return Ok(lines);
    }
    Err("wrong checksum".into())
}

/// The values of the lines that start with `key`, without those that are not a valid `T`.
fn values<T: std::str::FromStr>(lines: &str, key: &str) -> impl Iterator<Item = T> {
    lines.lines().filter_map(move |line| line.strip_prefix(key)?.parse().ok())
}
