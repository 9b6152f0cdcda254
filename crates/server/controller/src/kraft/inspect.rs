//! Checks that a node can use a metadata log, without writing anything. A start does this before log recovery.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use batch::BatchView;
use internal_records::{FeatureLevelRecord, MetadataRecord};
use metadata::ClusterImage;
use metadata::controller::Bootstrap;
use metadata::features::{METADATA_VERSION, supported_levels};
use metadata::image::ConfigResourceType;
use quorum::{CheckpointName, Stage};
use runtime::Disk;
use storage::inspect::{BatchFile, Corruption, FileKind, Found, SmallFile, base_offset, read_small, trusted_end};
use types::{CLUSTER_METADATA, Offset, TopicPartition};

use super::log::{check_start, corruption_message, decode_batch, read_quorum_state, stream_checkpoint};
use super::{bootstrap, foreign, identity};

/// What the check keeps of the records.
#[derive(Default)]
struct Inspected {
    snapshot_end: Offset,
    features: Vec<FeatureLevelRecord>,
    /// Has only the stored configuration of brokers.
    configs: ClusterImage,
}

impl Inspected {
    /// Keeps a record if it is a broker config or a feature level.
    fn take(&mut self, record: MetadataRecord) -> Result<(), String> {
        if matches!(&record, MetadataRecord::Config(config) if config.resource_type == ConfigResourceType::BROKER.0) {
            return self.configs.apply(&record).map_err(|error| error.to_string());
        }
        if let MetadataRecord::FeatureLevel(feature) = record {
            self.features.push(feature);
        }
        Ok(())
    }
}

/// Checks the metadata in a log directory, and returns its bootstrap records.
pub fn inspect(disk: &Disk, directory: &Path) -> Result<Bootstrap, String> {
    inspect_configs(disk, directory).map(|(bootstrap, _)| bootstrap)
}

/// Like [`inspect`]. Also returns an image that has only the stored configuration of brokers.
pub fn inspect_configs(disk: &Disk, directory: &Path) -> Result<(Bootstrap, ClusterImage), String> {
    let bootstrap = bootstrap::read(disk, directory)?;
    let mut found = Inspected::default();
    let read = read_metadata(disk, directory, &mut found);
    // An unsupported level is reported first, because it explains a record that cannot be decoded.
    let mut levels = BTreeMap::new();
    for feature in &found.features {
        // Replay needs every metadata version of the log, but only the last level of other features.
        if feature.name == METADATA_VERSION {
            check_level(directory, METADATA_VERSION, feature.feature_level)?;
        }
        levels.insert(feature.name.as_str(), feature.feature_level);
    }
    levels.into_iter().try_for_each(|(name, level)| check_level(directory, name, level))?;
    read.map(|()| (bootstrap, found.configs))
}

/// Fails if this version of Vltava does not support this level of a feature.
pub(super) fn check_level(directory: &Path, name: &str, level: i16) -> Result<(), String> {
    let supported = supported_levels(name);
    if supported.contains(&level) {
        return Ok(());
    }
    Err(format!(
        "{} has {name} {level}, which this version of Vltava does not support: the supported levels are {} to {}; use \
         a newer Vltava, or start the previous broker again and change the level",
        directory.display(),
        supported.start(),
        supported.end()
    ))
}

/// Reads the quorum's files, the latest snapshot and the log after it, and collects the records in `found`.
fn read_metadata(disk: &Disk, directory: &Path, found: &mut Inspected) -> Result<(), String> {
    let partition = TopicPartition::new(CLUSTER_METADATA, 0);
    let path = directory.join(partition.to_string());
    // A node that has never run may have no metadata log yet.
    if !disk.exists(&path) {
        return Ok(());
    }

    // These files are read only to find errors that would stop the start. The first is a marker left by a sole voter
    // when the leader of another quorum with the same cluster id has contacted it. The second has the checksum of the
    // log's first batch, and says whether the log has all records that this node has acknowledged.
    foreign::check_no_foreign_quorum(disk, &path)?;
    identity::read_identity_file(disk, &path)?;
    read_quorum_state(disk, &path)?;

    let entries = disk.list(&path).map_err(|error| unreadable(&path, &error))?;
    // A checkpoint is a snapshot's file. Its name has the snapshot's id, and shows whether the file is complete.
    let names = entries.iter().filter_map(|entry| CheckpointName::parse(&entry.name));
    if let Some(latest) = names.filter(|name| name.stage == Stage::Complete).map(|name| name.id).max() {
        stream_checkpoint(disk, &path.join(latest.file_name()), &mut |record| found.take(record))?;
        found.snapshot_end = latest.end_offset;
    }

    let files = entries.iter().filter(|entry| entry.name.ends_with(".log")).map(|entry| path.join(&entry.name));
    let segments: BTreeMap<_, _> = files.filter_map(|file| Some((base_offset(&file)?, file))).collect();
    // The snapshot must reach the start of the log, or records would be missing.
    check_start(&path, segments.keys().next().copied().unwrap_or(0), found.snapshot_end)?;

    // `flushed` is the log's recovery point, below which recovery trusts the log and repairs nothing. A clean shutdown
    // can make it `Offset::MAX`. If it cannot be read, recovery trusts nothing.
    let flushed = trusted_end(disk, directory, &partition).unwrap_or(0);
    // The read starts in the segment in which the snapshot ends.
    let first = segments.range(..=found.snapshot_end).next_back().map_or(0, |(base, _)| *base);
    for (&base, segment) in segments.range(first..) {
        if !read_segment(disk, segment, base, flushed, found)? {
            break;
        }
    }
    Ok(())
}

/// Decodes the records after the snapshot. Returns false at corruption that log recovery may repair.
/// Corruption between the snapshot's end and `flushed` is an error, because recovery trusts that part.
fn read_segment(
    disk: &Disk,
    path: &Path,
    base: Offset,
    flushed: Offset,
    found: &mut Inspected,
) -> Result<bool, String> {
    let from = found.snapshot_end;
    let mut next = base;
    let mut file = open_near(disk, path, from).map_err(|error| unreadable(path, &error))?;
    while let Some(item) = file.next_found().map_err(|error| unreadable(path, &error))? {
        let damage = match item {
            // After a clean shutdown, recovery truncates an incomplete last batch.
            Found::Corruption(_) if flushed == Offset::MAX && file.position() >= file.len() => return Ok(false),
            Found::Corruption(damage) => damage,
            Found::Batch { position, bytes } => {
                match BatchView::parse_stored(&bytes).and_then(|batch| batch.check_crc().map(|()| batch.next_offset()))
                {
                    Ok(end) => {
                        let decoded = decode_batch(&bytes, &(from..Offset::MAX), &mut |_, record| found.take(record));
                        decoded.map_err(|reason| format!("{}: {reason}", path.display()))?;
                        next = end;
                        continue;
                    }
                    Err(error) => Corruption { position, reason: error.to_string() },
                }
            }
        };
        // `next` is the offset at which the corruption begins.
        return if (from..flushed).contains(&next) { Err(corruption_message(path, &damage)) } else { Ok(false) };
    }
    Ok(true)
}

/// Opens a segment shortly before `offset`, or at its start if the offset index is missing or wrong.
fn open_near(disk: &Disk, path: &Path, offset: Offset) -> io::Result<BatchFile> {
    let mut file = BatchFile::open(disk, path)?;
    if let Ok((SmallFile::OffsetIndex(entries), _)) =
        read_small(disk, &path.with_extension("index"), FileKind::OffsetIndex)
        && let Some(&(_, position)) = entries.iter().filter(|entry| entry.0 < offset).max()
    {
        file.seek(position.into());
        // The index entry is right only if it points to a batch that ends at or before `offset`.
        let is_before = |bytes: &[u8]| BatchView::parse_stored(bytes).is_ok_and(|batch| batch.next_offset() <= offset);
        let is_valid = matches!(file.next_found()?, Some(Found::Batch { bytes, .. }) if is_before(&bytes));
        file.seek(if is_valid { position.into() } else { 0 });
    }
    Ok(file)
}

fn unreadable(path: &Path, error: &io::Error) -> String {
    format!("cannot read {}: {error}", path.display())
}
