//! `meta.properties`: which cluster and node a log directory belongs to, and its own id.

use config::Properties;
use types::{NodeId, Uuid};

/// The identity of a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MetaProperties {
    pub cluster_id: String,
    pub node_id: NodeId,
    /// `None` if an older version formatted the directory.
    pub directory_id: Option<Uuid>,
    /// The first id of a directory whose controller has taken a new one. The replicas stay assigned to it, because
    /// only the metadata log was lost.
    pub replicas_id: Option<Uuid>,
}

const VERSION: &str = "1";
const REPLICAS_ID: &str = "vltava.replicas.directory.id";

pub(crate) fn encode(meta: &MetaProperties) -> Vec<u8> {
    let mut pairs = vec![("cluster.id", meta.cluster_id.clone())];
    pairs.extend(meta.directory_id.map(|id| ("directory.id", id.to_string())));
    pairs.extend([("node.id", meta.node_id.to_string()), ("version", VERSION.to_owned())]);
    pairs.extend(meta.replicas_id.map(|id| (REPLICAS_ID, id.to_string())));
    let pairs: Vec<(String, String)> = pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    // Java starts a properties file with a comment line.
    format!("#\n{}", Properties::write(&pairs)).into_bytes()
}

/// Parses the file. Only version 1, that of KRaft, is accepted. The error is a clause for the caller's message.
pub(crate) fn decode(content: &[u8]) -> Result<MetaProperties, String> {
    // The last value of a duplicate key counts, and the warnings about duplicates are ignored.
    let (pairs, _) = Properties::parse("the file", content).map_err(|error| error.to_string())?.effective();
    let field = |name: &str| pairs.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str());
    match field("version").map(str::trim) {
        Some(VERSION) => {}
        version => return Err(format!("found version {:?}, expected {VERSION}", version.unwrap_or(""))),
    }
    let cluster_id = field("cluster.id").filter(|id| !id.is_empty()).ok_or("it has no cluster.id")?;
    let node_id = field("node.id").ok_or("it has no node.id")?.trim();
    let id = |name: &str| {
        let id = field(name).map(|id| id.trim().parse::<Uuid>()).transpose().map_err(|error| error.to_string())?;
        // The ids below 100 have special meanings in the metadata, such as that a replica's directory is lost.
        if id.is_some_and(Uuid::is_reserved) { Err(format!("its {name} is reserved")) } else { Ok(id) }
    };
    Ok(MetaProperties {
        cluster_id: cluster_id.to_owned(),
        node_id: node_id.parse().map_err(|_| format!("node.id {node_id:?} is not a number"))?,
        directory_id: id("directory.id")?,
        replicas_id: id(REPLICAS_ID)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn kafka_file_is_read_and_round_trips() {
        let kafka_file = b"#\n#Tue Nov 24 10:00:00 UTC 2026\nnode.id=7\ndirectory.id=Vkbsb4DlTH2kqCCuGCKZ-w\nversion=1\ncluster.id=abc\n";
        let meta = decode(kafka_file).unwrap();
        assert_eq!((meta.cluster_id.as_str(), meta.node_id), ("abc", 7));
        assert_eq!(meta.directory_id.unwrap().to_string(), "Vkbsb4DlTH2kqCCuGCKZ-w");
        assert_eq!(decode(&encode(&meta)), Ok(meta));
    }

    #[test]
    fn ids_that_java_has_escaped_are_read_and_escaped_again() {
        let kafka_file =
            b"#\n#Tue Nov 24 10:00:00 UTC 2026\nnode.id=1\nversion=1\ncluster.id=ciWo7IWazngRchmPES6q5A\\=\\=\n";
        let meta = decode(kafka_file).unwrap();
        assert_eq!(meta.cluster_id, "ciWo7IWazngRchmPES6q5A==");
        let written = encode(&meta);
        assert!(String::from_utf8_lossy(&written).contains("cluster.id=ciWo7IWazngRchmPES6q5A\\=\\=\n"));
        assert_eq!(decode(&written), Ok(meta));
    }

    #[test]
    fn invalid_files_are_rejected() {
        for broken in [
            "",
            "version=0\ncluster.id=a\nnode.id=1\n",
            "version=1\ncluster.id=a\n",
            "version=1\nnode.id=1\n",
            "version=1\ncluster.id=\nnode.id=1\n",
            "version=1\ncluster.id=a\nnode.id=x\n",
            "version=1\ncluster.id=a\nnode.id=1\ndirectory.id=nope\n",
            "version=1\ncluster.id=a\nnode.id=1\ndirectory.id=AAAAAAAAAAAAAAAAAAAAAQ\n",
        ] {
            assert!(decode(broken.as_bytes()).is_err(), "{broken:?}");
        }
    }

    proptest! {
        #[test]
        fn any_bytes_decode_without_a_panic(content in prop::collection::vec(any::<u8>(), 0..100)) {
            let _ = decode(&content);
        }
    }
}
