//! Reads what the bucket holds of some partitions: the receipts, the WAL directories, the marks and the manifests.
//!
//! It reads in that order. An object that a sweeper deletes meanwhile is then covered by what is read later.
//!
//! A *receipt* lists what one broker has uploaded. A WAL object's *directory* lists its *sections*, each with batches
//! of one partition. A *mark* has the offsets that a leader has reported, and a *manifest* describes a remote segment.
//! The *sweeper* deletes the WAL objects whose records are in segments. The *incarnation* rises with each restore or
//! claim of the bucket.

use std::collections::BTreeMap;
use std::sync::Arc;

use bucket_client::{ErrorKind, Store, StoreError};
use replica_manager::fetchers::Downloads;
use tiering::rebuild::{self, Plan, Span};
use tiering::wal::{Key, Mark, Section, StoredLog};
use tiering::{Cut, INDEXES_SUFFIX, LOG_SUFFIX, MANIFEST_SUFFIX, Manifest, PartitionId, RemoteSegment};
use types::{NO_EPOCH, Offset, SharedSort};

use super::objects::{self, MAX_REQUESTS_IN_FLIGHT};
use super::receipts::Receipts;
use super::segments::{self, read_indexes, read_manifest};

const MAX_DIRECTORIES_IN_FLIGHT: usize = 128;
/// The manifests of one partition that are read at once.
const MAX_MANIFESTS_IN_FLIGHT: usize = 4;

/// The objects of one partition.
pub(super) struct Inventory {
    pub(super) id: PartitionId,
    pub(super) segments: Vec<Arc<RemoteSegment>>,
    pub(super) sections: Vec<Section>,
    pub(super) mark: Mark,
    /// What the latest receipt lists as uploaded.
    stored: Option<StoredLog>,
}

impl Inventory {
    /// The log that these objects describe, with its gaps. Records that a receipt lists and the objects lack are a gap
    /// too.
    pub(super) fn plan(&self) -> Plan {
        let spans: Vec<_> = self.segments.iter().map(|segment| span(segment)).collect();
        let mut plan = rebuild::plan(&spans, &self.sections, self.mark);
        if let Some(stored) = self.stored {
            plan.compare_with(stored, self.mark);
        }
        plan
    }
}

pub(super) fn span(segment: &RemoteSegment) -> Span {
    Span {
        offsets: segment.start..segment.end,
        last_epoch: segment.epochs.last().map_or(NO_EPOCH, |(epoch, _)| *epoch),
    }
}

#[derive(Default)]
pub(super) struct Survey {
    pub(super) partitions: Vec<Inventory>,
    /// The names of objects that are corrupt.
    pub(super) unreadable: Vec<String>,
    /// For every partition in the WAL objects, the latest incarnation and metadata offset at which it existed.
    pub(super) last_seen: BTreeMap<Key, (u64, Offset)>,
}

impl Survey {
    /// Downloads the newest segments that fit into `bytes`, and drops the corrupt ones. Returns how many did not fit.
    /// It subtracts their size from `bytes`.
    pub(super) async fn verify_segments(&mut self, store: &Store, bytes: &mut u64) -> Result<usize, StoreError> {
        let mut all = Vec::new();
        for (index, inventory) in self.partitions.iter().enumerate() {
            let start = inventory.plan().offsets.start;
            all.extend(
                inventory.segments.iter().filter(|segment| segment.end > start).map(|segment| (index, segment.clone())),
            );
        }

        all.shared_sort_by_key(|(_, segment)| std::cmp::Reverse(segment.max_timestamp));
        let count = all.len();
        // This keeps each segment that still fits, and subtracts its size.
        all.retain(|(_, segment)| bytes.checked_sub(segment.size.into()).map(|left| *bytes = left).is_some());

        for some in all.chunks(MAX_REQUESTS_IN_FLIGHT) {
            let paths = some.iter().map(|(index, segment)| segment.path(&self.partitions[*index].id));
            let checks: Vec<_> = paths.map(|path| segments::verify(store, path)).collect();
            let results = tasks::join_all(checks).await;
            for ((index, segment), result) in some.iter().zip(results) {
                // The result is the name of the segment's corrupt object, if it has one.
                let Some(name) = result? else { continue };
                let inventory = &mut self.partitions[*index];
                inventory.segments.retain(|other| other.id != segment.id);
                self.unreadable.push(name);
                // Without this segment, the log depends on the indexes of other ones.
                self.unreadable.extend(check_indexes(store, inventory).await?);
            }
        }
        Ok(count - all.len())
    }

    /// Downloads the sections of every partition's log, and drops the corrupt ones.
    pub(super) async fn verify(&mut self, downloads: &Downloads) -> Result<(), StoreError> {
        let mut planned: Vec<_> = self
            .partitions
            .iter()
            .flat_map(|partition| partition.plan().pieces)
            .map(|piece| piece.section.reference)
            .collect();
        // Sections of one object can share a download.
        planned.shared_sort_by_key(|reference| (reference.object, reference.position));

        let mut rest = &planned[..];
        while !rest.is_empty() {
            // Take as many sections as the memory for downloads allows. The last may exceed it.
            let mut count = 0;
            let mut left = downloads.budget.limit();
            while count < rest.len() && left > 0 {
                left = left.saturating_sub(rest[count].length as usize);
                count += 1;
            }

            let bodies = downloads.sections(&rest[..count]).await.0;
            for (reference, body) in rest.iter().zip(bodies) {
                // A failed section is read again on its own, with retries.
                match if body.is_ok() { body } else { objects::read_section(downloads, *reference).await } {
                    Err(error) if error.kind() == ErrorKind::Corrupt => {
                        self.unreadable.push(reference.object.to_string());
                        // The section is emptied instead of removed, because it still records the high watermark.
                        let all = self.partitions.iter_mut().flat_map(|partition| &mut partition.sections);
                        for section in all.filter(|section| section.reference == *reference) {
                            section.next = section.first;
                        }
                    }
                    // A cluster that still runs has tiered the records of a missing object.
                    result => drop(objects::if_readable(result)?),
                }
            }
            rest = &rest[count..];
        }
        Ok(())
    }
}

/// Surveys as many of the first partitions of `wanted` as fit, and at least one. `max_bytes` limits the memory of their
/// lists of sections. It reads the objects of all incarnations up to `incarnation`.
pub(super) async fn survey(
    store: &Store,
    incarnation: u64,
    mut wanted: &[PartitionId],
    max_bytes: usize,
) -> Result<Survey, StoreError> {
    let mut sections: BTreeMap<Key, Vec<Section>> = wanted.iter().map(|id| (id.key(), Vec::new())).collect();
    let mut survey = Survey::default();
    let mut count = 0;

    let receipts = Receipts::read(store, incarnation).await?;
    // The WAL (write-ahead log) has the records that are not tiered yet, which means not in a remote segment.
    // `objects::wal` is the path of one incarnation's WAL objects.
    let listed = objects::list_wal(store, (0..=incarnation).map(objects::wal).collect()).await?;
    // These marks only decide which sections to drop for lack of memory, which `is_tight` records. The result uses
    // those that are read after the directories, and that read also reports the corrupt ones.
    let earlier_marks = objects::read_all_marks(store, incarnation).await?.0;
    let mut is_tight = false;
    // A mark supersedes a section whose records are tiered, deleted or truncated.
    let is_untiered = |section: &Section| {
        !earlier_marks.get(&section.key).is_some_and(|mark| mark.supersedes(section.leader_epoch, section.next))
    };

    for some in listed.chunks(MAX_DIRECTORIES_IN_FLIGHT) {
        let directories = objects::read_directories(store, some).await;
        for ((id, _), directory) in some.iter().zip(directories) {
            if directory.as_ref().is_err_and(|error| error.kind() == ErrorKind::Corrupt) {
                survey.unreadable.push(id.to_string());
            }
            // A corrupt object is skipped, and so is one that a sweeper has deleted since the listing.
            let Some(directory) = objects::if_readable(directory)? else { continue };
            for section in directory.sections {
                let seen = survey.last_seen.entry(section.key).or_default();
                *seen = (id.incarnation, directory.metadata_offset).max(*seen);
                if let Some(found) = sections.get_mut(&section.key).filter(|_| !is_tight || is_untiered(&section)) {
                    found.push(section);
                    count += 1;
                }
            }
        }

        // When the memory first runs out, the tiered sections are dropped: they only stand in for a missing segment.
        if count * size_of::<Section>() > max_bytes && !std::mem::replace(&mut is_tight, true) {
            for found in sections.values_mut() {
                found.retain(is_untiered);
            }
            count = sections.values().map(Vec::len).sum();
        }
        // If that is not enough, leave the last partitions to a later survey.
        while let Some((last, others @ [_, ..])) =
            wanted.split_last().filter(|_| count * size_of::<Section>() > max_bytes)
        {
            count -= sections.remove(&last.key()).map_or(0, |dropped| dropped.len());
            wanted = others;
        }
    }

    let (marks, corrupt) = objects::read_all_marks(store, incarnation).await?;
    survey.unreadable.extend(corrupt);
    // A partition may have no mark and no entry in a receipt. Its segments are added below.
    survey.partitions.extend(wanted.iter().map(|id| Inventory {
        id: id.clone(),
        segments: Vec::new(),
        sections: sections.remove(&id.key()).unwrap_or_default(),
        mark: marks.get(&id.key()).copied().unwrap_or_default(),
        stored: receipts.log(id.key()),
    }));

    for some in survey.partitions.chunks_mut(MAX_REQUESTS_IN_FLIGHT) {
        let reads: Vec<_> = some.iter_mut().map(|inventory| read_segments(store, inventory)).collect();
        for corrupt in tasks::join_all(reads).await {
            survey.unreadable.extend(corrupt?);
        }
    }
    Ok(survey)
}

/// Adds the segments that have all three objects, and applies the truncations. Returns the names of corrupt objects.
async fn read_segments(store: &Store, inventory: &mut Inventory) -> Result<Vec<String>, StoreError> {
    let directory = inventory.id.directory();
    let mut corrupt = Vec::new();
    let listed = objects::retried(|| store.list(&directory)).await?;
    // A `Cut` records a mirror's truncation, and voids what earlier leaders have stored beyond its offset.
    for cut in listed.iter().filter_map(|object| Cut::parse(&object.name)) {
        cut.apply(&mut inventory.sections, &mut inventory.mark, inventory.stored.as_mut());
    }

    let size =
        |name: String| listed.binary_search_by(|object| object.name.cmp(&name)).ok().map(|index| listed[index].size);
    let mut paths: Vec<&str> = listed.iter().filter_map(|object| object.name.strip_suffix(MANIFEST_SUFFIX)).collect();
    paths.retain(|path| [LOG_SUFFIX, INDEXES_SUFFIX].iter().all(|suffix| size(format!("{path}{suffix}")).is_some()));
    for some in paths.chunks(MAX_MANIFESTS_IN_FLIGHT) {
        let reads: Vec<_> = some.iter().map(|path| read_manifest(store, path)).collect();
        let results = tasks::join_all(reads).await;
        for (path, result) in some.iter().zip(results) {
            let log = format!("{path}{LOG_SUFFIX}");
            // The `.log` object must reach the end of its last chunk.
            let expected = |manifest: &Manifest| manifest.chunks.stored(manifest.chunks.count().saturating_sub(1)).end;
            match result {
                Ok(manifest) if size(log.clone()) < Some(expected(&manifest)) => corrupt.push(log),
                Ok(manifest) => inventory.segments.push(Arc::new(manifest.segment)),
                // The segment was deleted after the listing.
                Err(error) if error.is_not_found() => {}
                Err(error) if error.kind() == ErrorKind::Corrupt => corrupt.push(format!("{path}{MANIFEST_SUFFIX}")),
                Err(error) => return Err(error),
            }
        }
    }

    corrupt.extend(check_indexes(store, inventory).await?);
    Ok(corrupt)
}

/// Drops the segments whose indexes are needed and corrupt, and returns those objects' names. The log starts with the
/// epochs and producers of the last segment, and a gap is filled from those on both sides.
async fn check_indexes(store: &Store, inventory: &mut Inventory) -> Result<Vec<String>, StoreError> {
    let mut corrupt = Vec::new();
    let mut intact = Vec::new();
    // Dropping a segment changes the plan, and so which indexes are needed.
    loop {
        let plan = inventory.plan();
        let segments = &inventory.segments;
        // A gap at the start of the log is not filled.
        let borders = |segment: &RemoteSegment| {
            plan.gaps
                .iter()
                .any(|gap| gap.start > plan.offsets.start && (segment.end == gap.start || segment.start == gap.end))
        };
        // `last_segment` is an index into `segments`.
        let needed: Vec<_> = plan
            .last_segment
            .into_iter()
            .chain((0..segments.len()).filter(|index| borders(&segments[*index])))
            .collect();
        let Some(index) = needed.into_iter().find(|index| !intact.contains(&segments[*index].id)) else {
            return Ok(corrupt);
        };
        let id = segments[index].id;
        let path = segments[index].path(&inventory.id);
        if objects::if_readable(read_indexes(store, &path).await)?.is_some() {
            intact.push(id);
        } else {
            corrupt.push(format!("{path}{INDEXES_SUFFIX}"));
            inventory.segments.remove(index);
        }
    }
}
