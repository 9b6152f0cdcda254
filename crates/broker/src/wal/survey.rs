//! Reads what the bucket holds of some partitions: the directories of the WAL objects, the marks and the manifests.
//!
//! It reads in that order. An object that a sweeper deletes meanwhile is then covered by what is read later.

use std::collections::BTreeMap;
use std::sync::Arc;

use store::{ErrorKind, Store, StoreError};
use tiering::rebuild::{self, Plan, Span};
use tiering::wal::{Key, Mark, Section};
use tiering::{INDEXES_SUFFIX, LOG_SUFFIX, MANIFEST_SUFFIX, MAX_MANIFEST_BYTES, Manifest, PartitionId, Segment};
use types::{NO_EPOCH, Offset};

use super::objects::{self, MAX_REQUESTS_IN_FLIGHT};
use crate::fetchers::Downloads;
use crate::tasks;

const MAX_DIRECTORIES_IN_FLIGHT: usize = 128;
/// The manifests of one partition that are read at once.
const MAX_MANIFESTS_IN_FLIGHT: usize = 4;

/// The objects of one partition.
pub(super) struct Inventory {
    pub(super) id: PartitionId,
    pub(super) segments: Vec<Arc<Segment>>,
    pub(super) sections: Vec<Section>,
    pub(super) mark: Mark,
    /// The lowest start offset of the segments that lack one of their objects.
    first_incomplete: Option<Offset>,
}

impl Inventory {
    pub(super) fn plan(&self) -> Plan {
        let mut plan =
            rebuild::plan(&self.segments.iter().map(|it| span(it)).collect::<Vec<_>>(), &self.sections, self.mark);
        if !plan.unaccounted.is_empty() && self.first_incomplete.is_some_and(|start| start < plan.unaccounted.end) {
            plan.gaps.insert(0, std::mem::take(&mut plan.unaccounted));
        }
        plan
    }
}

pub(super) fn span(segment: &Segment) -> Span {
    Span { offsets: segment.start..segment.end, last_epoch: segment.epochs.last().map_or(NO_EPOCH, |it| it.0) }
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
    /// Downloads the sections of every partition's log, and drops the corrupt ones.
    pub(super) async fn verify(&mut self, downloads: &Downloads) -> Result<(), StoreError> {
        let mut planned: Vec<_> =
            self.partitions.iter().flat_map(|it| it.plan().pieces).map(|it| it.section.reference).collect();
        planned.sort_by_key(|it| (it.object, it.position));
        let mut rest = &planned[..];
        while !rest.is_empty() {
            let (mut count, mut left) = (0, downloads.budget.limit());
            while count < rest.len() && left > 0 {
                (count, left) = (count + 1, left.saturating_sub(rest[count].length as usize));
            }
            let bodies = downloads.sections(&rest[..count]).await.0;
            for (reference, body) in rest.iter().zip(bodies) {
                match if body.is_ok() { body } else { objects::read_section(downloads, *reference).await } {
                    Err(error) if error.kind() == ErrorKind::Corrupt => {
                        self.unreadable.push(reference.object.to_string());
                        // The emptied section still tells the high watermark.
                        let all = self.partitions.iter_mut().flat_map(|it| &mut it.sections);
                        all.filter(|it| it.reference == *reference).for_each(|it| it.next = it.first);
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

/// Surveys as many of the first partitions as fit into `max_bytes`, and at least one.
pub(super) async fn survey(
    store: &Store,
    incarnation: u64,
    mut wanted: &[PartitionId],
    max_bytes: usize,
) -> Result<Survey, StoreError> {
    let mut sections: BTreeMap<Key, Vec<Section>> = wanted.iter().map(|it| (it.key(), Vec::new())).collect();
    let (mut survey, mut count) = (Survey::default(), 0);
    let listed = objects::list_wal(store, (0..=incarnation).map(objects::wal).collect()).await?;
    let (earlier_marks, mut is_tight) = (objects::read_all_marks(store).await?, false);
    let is_untiered =
        |it: &Section| !earlier_marks.get(&it.key).is_some_and(|mark| mark.supersedes(it.leader_epoch, it.next));
    for some in listed.chunks(MAX_DIRECTORIES_IN_FLIGHT) {
        let directories = objects::read_directories(store, some).await;
        for ((id, _), directory) in some.iter().zip(directories) {
            if directory.as_ref().is_err_and(|it| it.kind() == ErrorKind::Corrupt) {
                survey.unreadable.push(id.to_string());
            }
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
        // Tiered sections only stand in for a missing segment, so they go first.
        if count * size_of::<Section>() > max_bytes && !std::mem::replace(&mut is_tight, true) {
            sections.values_mut().for_each(|found| found.retain(is_untiered));
            count = sections.values().map(Vec::len).sum();
        }
        while let Some((last, others @ [_, ..])) =
            wanted.split_last().filter(|_| count * size_of::<Section>() > max_bytes)
        {
            count -= sections.remove(&last.key()).map_or(0, |it| it.len());
            wanted = others;
        }
    }
    let marks = objects::read_all_marks(store).await?;
    for some in wanted.chunks(MAX_REQUESTS_IN_FLIGHT) {
        let reads: Vec<_> = some.iter().map(|id| read_segments(store, id)).collect();
        let results = tasks::join_all(reads).await;
        for (id, result) in some.iter().zip(results) {
            let ((inventory, unreadable), key) = (result?, id.key());
            let (sections, mark) =
                (sections.remove(&key).unwrap_or_default(), marks.get(&key).copied().unwrap_or_default());
            survey.partitions.push(Inventory { sections, mark, ..inventory });
            survey.unreadable.extend(unreadable);
        }
    }
    Ok(survey)
}

/// The segments that have all three objects, and the names of corrupt manifests.
async fn read_segments(store: &Store, id: &PartitionId) -> Result<(Inventory, Vec<String>), StoreError> {
    let (directory, mut segments, mut unreadable) = (id.directory(), Vec::new(), Vec::new());
    let listed = objects::retried(|| store.list(&directory)).await?;
    let is_complete = |name: &&str| {
        let stem = name.rsplit_once('.').map_or(*name, |it| it.0);
        let names = [LOG_SUFFIX, INDEXES_SUFFIX, MANIFEST_SUFFIX].map(|suffix| format!("{stem}{suffix}"));
        names.iter().all(|name| listed.binary_search_by(|it| it.name.cmp(name)).is_ok())
    };
    let (mut manifests, incomplete): (Vec<&str>, Vec<&str>) =
        listed.iter().map(|it| it.name.as_str()).partition(is_complete);
    manifests.retain(|it| it.ends_with(MANIFEST_SUFFIX));
    let first_incomplete = incomplete.iter().find_map(|name| name.rsplit('/').next()?.split('-').next()?.parse().ok());
    for some in manifests.chunks(MAX_MANIFESTS_IN_FLIGHT) {
        let reads: Vec<_> =
            some.iter().map(|name| objects::read(store, name, MAX_MANIFEST_BYTES, |it| Manifest::decode(it))).collect();
        let results = tasks::join_all(reads).await;
        for (name, result) in some.iter().zip(results) {
            match result {
                Ok(manifest) => segments.push(Arc::new(manifest.segment)),
                Err(error) if error.is_not_found() => {}
                Err(error) if error.kind() == ErrorKind::Corrupt => unreadable.push((*name).to_owned()),
                Err(error) => return Err(error),
            }
        }
    }
    Ok((
        Inventory { id: id.clone(), segments, sections: Vec::new(), mark: Mark::default(), first_incomplete },
        unreadable,
    ))
}
