//! `vltava/owner`: the cluster that may write and delete below a store's URL.

use bytes::Bytes;

use crate::FormatError;

/// The content of `vltava/owner`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The number of restores so far.
    pub incarnation: u64,
}

impl Owner {
    /// The name of the object.
    pub const NAME: &'static str = "vltava/owner";
    /// The size limit of the object.
    pub const MAX_BYTES: u64 = 4096;

    /// Names an owner.
    pub fn new(cluster_id: &str, incarnation: u64) -> Owner {
        Owner { cluster_id: cluster_id.to_owned(), incarnation }
    }

    /// Lines of `key=value`. The last one has the CRC-32C of the others.
    pub fn encode(&self) -> Bytes {
        let lines = format!("cluster.id={}\nincarnation={}\n", self.cluster_id, self.incarnation);
        format!("{lines}crc={:08x}\n", crc_fast::crc32_iscsi(lines.as_bytes())).into()
    }

    /// Reads the object. Unknown keys are ignored.
    pub fn decode(content: &[u8]) -> Result<Owner, FormatError> {
        let parse = || {
            let (lines, crc) = std::str::from_utf8(content).ok()?.rsplit_once("crc=")?;
            let value = |key: &str| lines.lines().find_map(|line| line.strip_prefix(key));
            let owner = Owner::new(value("cluster.id=")?, value("incarnation=")?.parse().ok()?);
            (u32::from_str_radix(crc.trim_end(), 16) == Ok(crc_fast::crc32_iscsi(lines.as_bytes()))).then_some(owner)
        };
        parse().ok_or_else(|| "expected cluster.id, incarnation and a matching crc".into())
    }
}
