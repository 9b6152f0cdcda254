//! Reads what the bucket holds of some partitions: the directories of the WAL objects, the marks and the manifests.
//!
//! It reads in that order. An object that a sweeper deletes meanwhile is then covered by what is read later.

use std::collections::BTreeMap;
use std::sync::Arc;

use store::{ErrorKind, Store, StoreError};
use tiering::rebuild::{self, Plan, Span};
use tiering::wal::{Key, Mark, Section};
use tiering::{INDEXES_SUFFIX, LOG_SUFFIX, MANIFEST_SUFFIX, MAX_MANIFEST_BYTES, Manifest, PartitionId, Segment};
use types::NO_EPOCH;

use super::objects::{self, MAX_REQUESTS_IN_FLIGHT};
use crate::tasks;

/// The manifests of one partition that are read at once.
const MAX_MANIFESTS_IN_FLIGHT: usize = 4;

/// The objects of one partition.
pub(super) struct Inventory {
    pub(super) id: PartitionId,
    pub(super) segments: Vec<Arc<Segment>>,
    pub(super) sections: Vec<Section>,
    pub(super) mark: Mark,
}

impl Inventory {
    pub(super) fn plan(&self) -> Plan {
        rebuild::plan(&self.segments.iter().map(|it| span(it)).collect::<Vec<_>>(), &self.sections, self.mark)
    }
}

pub(super) fn span(segment: &Segment) -> Span {
    Span { offsets: segment.start..segment.end, last_epoch: segment.epochs.last().map_or(NO_EPOCH, |it| it.0) }
}

#[derive(Default)]
pub(super) struct Survey {
    pub(super) partitions: Vec<Inventory>,
    /// The names of objects that are corrupt, or that a manifest needs and that are missing.
    pub(super) unreadable: Vec<String>,
}

/// Surveys as many of the first partitions as fit into `max_bytes`, and at least one.
pub(super) async fn survey(store: &Store, incarnation: u64, mut wanted: &[PartitionId], max_bytes: usize) -> Result<Survey, StoreError> {
    let mut sections: BTreeMap<Key, Vec<Section>> = wanted.iter().map(|it| (it.key(), Vec::new())).collect();
    let (mut survey, mut count) = (Survey::default(), 0);
    let listed = objects::list_wal(store, (0..=incarnation).map(objects::wal).collect()).await?;
    for some in listed.chunks(MAX_REQUESTS_IN_FLIGHT) {
        let directories = objects::read_directories(store, some).await;
        for ((id, _), directory) in some.iter().zip(directories) {
            if directory.as_ref().is_err_and(|it| it.kind() == ErrorKind::Corrupt) {
                survey.unreadable.push(id.to_string());
            }
            for section in objects::if_readable(directory)?.map(|it| it.sections).unwrap_or_default() {
                if let Some(found) = sections.get_mut(&section.key) {
                    found.push(section);
                    count += 1;
                }
            }
        }
        while let Some((last, others @ [_, ..])) = wanted.split_last().filter(|_| count * size_of::<Section>() > max_bytes) {
            count -= sections.remove(&last.key()).map_or(0, |it| it.len());
            wanted = others;
        }
    }
    let marks = objects::read_all_marks(store).await?;
    for some in wanted.chunks(MAX_REQUESTS_IN_FLIGHT) {
        let reads: Vec<_> = some.iter().map(|id| read_segments(store, id)).collect();
        let results = tasks::join_all(reads).await;
        for (id, result) in some.iter().zip(results) {
            let ((segments, unreadable), key) = (result?, id.key());
            let (sections, mark) = (sections.remove(&key).unwrap_or_default(), marks.get(&key).copied().unwrap_or_default());
            survey.partitions.push(Inventory { id: id.clone(), segments, sections, mark });
            survey.unreadable.extend(unreadable);
        }
    }
    Ok(survey)
}

/// The segments that have all three objects, and the names that keep others from being used.
async fn read_segments(store: &Store, id: &PartitionId) -> Result<(Vec<Arc<Segment>>, Vec<String>), StoreError> {
    let (directory, mut segments, mut unreadable) = (id.directory(), Vec::new(), Vec::new());
    let listed = objects::retried(|| store.list(&directory)).await?;
    let manifests: Vec<&str> = listed.iter().map(|it| it.name.as_str()).filter(|it| it.ends_with(MANIFEST_SUFFIX)).collect();
    for some in manifests.chunks(MAX_MANIFESTS_IN_FLIGHT) {
        let reads: Vec<_> = some.iter().map(|name| objects::read(store, name, MAX_MANIFEST_BYTES, |it| Manifest::decode(it))).collect();
        let results = tasks::join_all(reads).await;
        for (name, result) in some.iter().zip(results) {
            let others = [LOG_SUFFIX, INDEXES_SUFFIX].map(|suffix| format!("{}{suffix}", name.trim_end_matches(MANIFEST_SUFFIX)));
            let missing = others.into_iter().find(|other| listed.binary_search_by(|it| it.name.cmp(other)).is_err());
            match (result, missing) {
                (Ok(manifest), None) => segments.push(Arc::new(manifest.segment)),
                (Ok(_), Some(missing)) => unreadable.push(missing),
                (Err(error), _) if error.is_not_found() => {}
                (Err(error), _) if error.kind() == ErrorKind::Corrupt => unreadable.push((*name).to_owned()),
                (Err(error), _) => return Err(error),
            }
        }
    }
    Ok((segments, unreadable))
}
