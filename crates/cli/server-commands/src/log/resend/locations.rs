//! Finds, reads, marks and deletes copies: in directories of this machine, or through the brokers.
//!
//! A copy is a directory with records that a broker saved before it truncated its log. The broker's note in it says
//! when that was, and which offsets it has. Its *progress* says how far it has been sent to each topic.
//!
//! A copy is *unconfirmed* if the cluster may still have its records, and *split* if it starts with a transaction that
//! a failover has split.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use runtime::Disk;
use storage::inspect::FileKind;
use storage::{CopyPosition, SavedCopy};
use terminal::exit::Failure;
use terminal::output::explain;
use types::{NodeId, Offset, TopicPartition};
use vltava_client::Admin;
use wire::{CopyReport, CopyRequest, DescribeActivityRequest};

use super::saved::{Listed, Source, corrupt};
use crate::log::files;

/// The copies that were found, and the brokers that may have further ones.
#[derive(Default)]
pub(super) struct Listing {
    pub(super) copies: Vec<Listed>,
    /// Each broker whose list is missing or incomplete, with the reason.
    pub(super) missing: Vec<(NodeId, String)>,
}

/// The copies at or below these paths, and their neighbours. A neighbour is another copy of the same partition whose
/// offsets directly precede or follow those of the copy. It may have the other part of a transaction.
pub(super) fn in_directories(paths: &[PathBuf]) -> Result<Listing, Failure> {
    // The directories that contain a segment. Their paths are canonical, so that each copy is listed only once.
    let mut named = BTreeSet::new();
    for (file, _) in files::find(paths)?.into_iter().filter(|(_, kind)| *kind == FileKind::Log) {
        named.extend(file.canonicalize()?.parent().map(Path::to_owned));
    }

    let mut copies: BTreeMap<PathBuf, Listed> = BTreeMap::new();
    for path in &named {
        // Other directories with segments, such as those of live partitions, are no copies.
        let Some(copy) = listed(path, false)? else { continue };
        for path in siblings(path)?.into_iter().filter(|sibling| !named.contains(sibling)) {
            let neighbour = listed(&path, true)?.filter(|other| other.precedes(&copy) || copy.precedes(other));
            copies.extend(neighbour.map(|other| (path, other)));
        }
        copies.insert(path.clone(), copy);
    }
    Ok(Listing { copies: copies.into_values().collect(), missing: Vec::new() })
}

/// The copies of the same partition in the same log directory.
/// Their directory names are equal up to the last dot.
fn siblings(path: &Path) -> Result<Vec<PathBuf>, Failure> {
    let partition = path.file_name().and_then(|name| name.to_str()?.rsplit_once('.')).map(|(stem, _)| stem);
    let Some(parent) = path.parent() else { return Ok(Vec::new()) };
    let mut entries = Disk::os().list(parent)?;
    entries.retain(|entry| entry.is_dir && entry.name.rsplit_once('.').map(|(stem, _)| stem) == partition);
    Ok(entries.into_iter().map(|entry| parent.join(entry.name)).collect())
}

/// Describes the copy in a local directory, or returns `None` if it is no copy. `is_neighbour` means that the operator
/// has not named it.
fn listed(path: &Path, is_neighbour: bool) -> Result<Option<Listed>, Failure> {
    let copy = SavedCopy::open(&Disk::os(), path).map_err(|error| Failure::new(error).about(path.display()))?;
    Ok(copy.map(|saved| Listed {
        broker: None,
        path: saved.path,
        partition: saved.partition,
        is_unconfirmed: saved.is_unconfirmed,
        is_split: saved.is_split,
        note: saved.note,
        progress: saved.progress,
        is_neighbour,
    }))
}

fn open(copy: &Listed) -> Result<SavedCopy, Failure> {
    SavedCopy::open(&Disk::os(), &copy.path)?.ok_or_else(|| Failure::new("the copy has been deleted"))
}

/// Reaches each copy where it is.
pub(super) struct Locations<'a>(pub(super) &'a Admin);

impl Locations<'_> {
    /// The copies of all registered brokers. A former replica keeps its copy, so the assignment does not limit them.
    pub(super) async fn on_brokers(&self) -> Result<Listing, Failure> {
        let include_fenced = true;
        let cluster = self.0.describe_cluster(include_fenced).await.map_err(|error| Failure::new(explain(&error)))?;
        let mut listing = Listing::default();
        for node in cluster.nodes {
            let id = node.node.id;
            let request = CopyRequest { action: "list".into(), ..CopyRequest::default() };
            let report = if node.is_fenced { Err(Failure::new("it is down")) } else { self.request(id, request).await };
            match report {
                Ok(report) => add(&mut listing, id, &report),
                Err(error) => listing.missing.push((id, error.to_string())),
            }
        }
        Ok(listing)
    }

    /// Stores in the copy that its records before `next` were sent to the topic.
    pub(super) async fn mark(&self, copy: &Listed, topic: &str, next: Offset) -> Result<(), Failure> {
        // A copy without a broker is a directory of this machine.
        let Some(broker) = copy.broker else { return Ok(open(copy)?.mark_sent(topic, next)?) };
        let request = CopyRequest { topic: topic.into(), offset: next, ..about(copy, "mark") };
        self.request(broker, request).await.map(drop)
    }

    pub(super) async fn delete(&self, copy: &Listed) -> Result<(), Failure> {
        let broker = copy.broker.ok_or_else(|| Failure::new("only a broker deletes a copy"))?;
        self.request(broker, about(copy, "delete")).await.map(drop)
    }

    /// Sends a request about copies to a broker, inside Vltava's own DescribeActivity request.
    async fn request(&self, broker: NodeId, copy: CopyRequest) -> Result<CopyReport, Failure> {
        let mut request = DescribeActivityRequest::default();
        request.set_copy_request(&copy);
        let response = self.0.describe_activity(&[broker], &request).await.remove(&broker);
        let response = response.transpose().map_err(|error| Failure::new(explain(&error)))?;
        // A broker that does not know such requests responds without a report.
        let Some(response) = response.filter(|response| response.has_copy_report()) else {
            return Err(Failure::new(
                "it runs an earlier version; upgrade it, or run this command on its machine with its log directory",
            ));
        };
        response.copy_report().map_err(Failure::new)
    }
}

impl Source for Locations<'_> {
    async fn read(&self, copy: &Listed, from: CopyPosition) -> Result<(Bytes, CopyPosition), Failure> {
        let Some(broker) = copy.broker else { return open(copy)?.read(from).map_err(corrupt) };
        let request = CopyRequest { segment: from.segment as i32, position: from.byte as i64, ..about(copy, "read") };
        let report = self.request(broker, request).await?;
        Ok((report.records, CopyPosition { segment: report.segment as usize, byte: report.position as u64 }))
    }
}

/// A request to apply `action` to this copy, which it identifies by its path and its note.
fn about(copy: &Listed, action: &str) -> CopyRequest {
    let path = copy.path.display().to_string();
    CopyRequest { action: action.into(), path: path.into(), note: copy.note.as_str().into(), ..CopyRequest::default() }
}

/// Adds the copies in a broker's report to the listing. An offline log directory may hide further ones.
fn add(listing: &mut Listing, broker: NodeId, report: &CopyReport) {
    let offline = report
        .offline_directories
        .iter()
        .map(|directory| format!("its log directory {} is offline", directory.as_str()));
    listing.missing.extend(offline.map(|reason| (broker, reason)));
    listing.copies.extend(report.items.iter().map(|item| Listed {
        broker: Some(broker),
        path: PathBuf::from(item.path.as_str()),
        partition: TopicPartition::new(item.topic.as_str(), item.partition),
        is_unconfirmed: item.is_unconfirmed,
        is_split: item.is_split,
        note: item.note.as_str().to_owned(),
        progress: item.progress.as_str().to_owned(),
        is_neighbour: false,
    }));
}
