//! `vltava store orphans`: the objects that no broker and no restore would read.

use std::collections::BTreeSet;

use bucket_client::Store;
use metadata::ClusterImage;
use tiering::{INDEXES_SUFFIX, LOG_SUFFIX, MANIFEST_SUFFIX};

use super::diverged::ABANDONED_SUFFIX;
use super::objects::{self, ABANDONED};
use super::restore::{RestoreError, newest_image};
use super::{is_tiered, takeover};

/// An object that nothing refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Orphan {
    /// The name, relative to the store's URL.
    pub name: String,
    /// The size in bytes.
    pub size: u64,
    /// Why nothing refers to it.
    pub reason: &'static str,
}

/// Compares the objects with the newest backup of the metadata. Beside a running cluster, the result can include an
/// upload in progress, and the objects of a topic that is newer than that backup.
pub async fn orphans(store: &Store) -> Result<Vec<Orphan>, RestoreError> {
    // Listed first, so that the image is not older than necessary.
    let listed = store.list("").await?;
    let owners = takeover::Owners::read(store).await?.ok_or_else(|| RestoreError::NoBackup(store.url().to_owned()))?;
    // The incarnation is a number that rises with each restore or claim of the store.
    let (incarnation, image) = newest_image(store, owners.last.incarnation).await?;
    let names: BTreeSet<&str> = listed.iter().map(|object| object.name.as_str()).collect();

    let orphan = |object: &bucket_client::Object| {
        let reason = match object.name.strip_prefix("vltava/") {
            Some(_) if object.name.starts_with(ABANDONED) => "of an abandoned restore",
            Some(rest) => earlier_backup(rest, incarnation)?,
            None => unused_segment(&object.name, &names, &image)?,
        };
        Some(Orphan { name: object.name.clone(), size: object.size, reason })
    };
    Ok(listed.iter().filter_map(orphan).collect())
}

/// The reason if this name below `vltava/` is a backup of an earlier incarnation. That incarnation's WAL objects can
/// still have needed records.
fn earlier_backup(name: &str, incarnation: u64) -> Option<&'static str> {
    let (number, rest) = name.split_once('/')?;
    let (directory, _) = rest.split_once('/')?;
    (number.parse::<u64>().ok()? < incarnation && directory != "wal").then_some("backup of an earlier cluster")
}

/// The reason if no readable segment needs this object. `None` if one does, or if the object is no part of a segment.
/// `names` are all objects in the store.
fn unused_segment(name: &str, names: &BTreeSet<&str>, image: &ClusterImage) -> Option<&'static str> {
    // The checks of a store write their test objects under this prefix, and normally delete them.
    if name.starts_with("vltava-check-") {
        return Some("left by store check");
    }
    // A segment's name starts with `<topic>-<topic id>/<partition>/`, which gives the key of its partition. Other
    // objects, such as those of tables, are not the brokers'.
    let mut parts = name.split('/');
    let key = (objects::topic_id_in(parts.next()?)?, parts.next()?.parse().ok()?);
    if !is_tiered(image, key) {
        return Some("its topic is deleted or not tiered");
    }
    // The brokers find a segment by its manifest, so renaming that hides the segment. This is done for the segments of
    // an abandoned restore, and for corrupt ones.
    if name.ends_with(ABANDONED_SUFFIX) || name.ends_with(".corrupt") {
        return Some("manifest that was set aside");
    }

    // A readable segment has all three objects.
    let suffixes = [LOG_SUFFIX, INDEXES_SUFFIX, MANIFEST_SUFFIX];
    let path = suffixes.into_iter().find_map(|suffix| name.strip_suffix(suffix))?;
    suffixes.iter().any(|suffix| !names.contains(format!("{path}{suffix}").as_str())).then_some("incomplete segment")
}
