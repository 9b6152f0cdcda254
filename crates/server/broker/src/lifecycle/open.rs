//! Opens the log directories at startup: locks them, loads their logs, and finds the logs that stay offline.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::{Settings, key};
use controller::kraft;
use storage::{LoadedLogs, Log, LogDirectory, LogOptions, StorageError, load_all, resolve_duplicates};
use types::{CLUSTER_METADATA, TopicPartition, Uuid};

use super::failures::Failures;
use super::identity::Identity;
use super::start::{ServerOptions, StartError};
use super::topic_ids;

/// The directories of a starting node, and the logs that were found in them.
pub(super) struct Opened {
    /// Those of `log.dirs`, in their order; some may be offline.
    pub(super) for_topics: Vec<Arc<LogDirectory>>,
    pub(super) metadata_directory: Arc<LogDirectory>,
    pub(super) metadata_log: Arc<Log>,
    /// The logs of topics, each with the index of its directory. Logs of different topics can have the same name.
    pub(super) logs: Vec<(Arc<Log>, usize)>,
    /// The corrupt logs, each with the index of its directory.
    pub(super) damaged: HashMap<TopicPartition, usize>,
    /// The broker epoch of the last clean shutdown; -1 if the last shutdown was not clean, or if that is unknown.
    pub(super) clean_broker_epoch: i64,
}

/// The online directories, each with the logs that were loaded from it.
pub(super) type Found = Vec<(Arc<LogDirectory>, LoadedLogs)>;

/// Opens the directories and loads their logs.
pub(super) fn open(options: &ServerOptions, settings: &Settings, identity: &Identity) -> Result<Opened, StartError> {
    let mut failures = Failures::none(settings);
    let mut all = Vec::with_capacity(identity.paths.len());
    for path in &identity.paths {
        let disk = &options.disk;
        let clock = options.clock.clone();
        let opened = LogDirectory::open(disk, path, &identity.cluster_id, settings.node_id(), clock.clone());
        all.push(Arc::new(match opened {
            Ok(directory) => directory,
            // `take` lets the node start with this directory offline. It fails if the directory has the metadata log or
            // is the last one for topics, or if the error is no disk failure.
            Err(error) => LogDirectory::offline(disk, path, clock, &failures.take(path, error)?),
        }));
    }

    let is_topic_path =
        |path: &Path| settings.is_broker() && settings.log_dirs().iter().any(|dir| Path::new(dir) == path);
    let for_topics: Vec<_> = all.iter().filter(|directory| is_topic_path(directory.path())).cloned().collect();
    // This fails if two directories have the same id, so that one is a copy of the other. It must come before the
    // copy's logs are treated as duplicates below.
    storage::LogDirectories::new(for_topics.clone())?;

    let metadata_options = Arc::new(metadata_log_options(settings));
    let mut found = load(&all, settings, &metadata_options, &mut failures)?;
    let damaged = damaged_logs(&found, &for_topics)?;

    let metadata_path = PathBuf::from(settings.metadata_log_dir());
    let metadata_directory = all
        .iter()
        .find(|directory| directory.path() == metadata_path)
        .cloned()
        .ok_or_else(|| StartError::Configuration("metadata.log.dir is not among the log directories".to_owned()))?;
    // An interrupted move can leave a partition in two directories. The most recent log is used, and the other renamed.
    let resolve =
        |found: &mut Found| resolve_duplicates(found).map_err(|error| StartError::Metadata(error.to_string()));
    resolve(&mut found)?;
    let metadata_log = metadata_log(&found, &metadata_directory, metadata_options);

    // A clean shutdown leaves a marker file with the broker epoch. Only the directories of topics count, because Apache
    // Kafka writes none into a separate metadata directory.
    found.retain(|(directory, _)| is_topic_path(directory.path()));
    let marks: Vec<Option<i64>> = found.iter().map(|(_, loaded)| loaded.clean_broker_epoch).collect();
    let clean_broker_epoch = common_epoch(&marks, for_topics.len());

    // A log without a topic id gets the one that its name has in the local metadata log. It can then turn out to be the
    // duplicate of a log without records. The result is true if any log lacked its id.
    if topic_ids::restore(&mut found, &metadata_directory, &metadata_log, settings.node_id())? {
        resolve(&mut found)?;
    }

    let mut logs = Vec::new();
    for (directory, loaded) in found {
        let Some(index) = index_of(&directory, &for_topics) else { continue };
        let of_topics = loaded.logs.into_iter().filter(|log| !is_metadata(log.partition()));
        logs.extend(of_topics.map(|log| (log, index)));
    }
    Ok(Opened { for_topics, metadata_directory, metadata_log, logs, damaged, clean_broker_epoch })
}

fn is_metadata(partition: &TopicPartition) -> bool {
    *partition.topic == *CLUSTER_METADATA && partition.partition == 0
}

fn index_of(directory: &Arc<LogDirectory>, directories: &[Arc<LogDirectory>]) -> Option<usize> {
    directories.iter().position(|other| Arc::ptr_eq(other, directory))
}

/// The metadata log that was loaded from its directory, or a new one.
fn metadata_log(found: &Found, directory: &Arc<LogDirectory>, options: Arc<LogOptions>) -> Arc<Log> {
    let in_directory = found.iter().filter(|(other, _)| Arc::ptr_eq(other, directory));
    let loaded = in_directory.flat_map(|(_, loaded)| &loaded.logs).find(|log| is_metadata(log.partition()));
    let create = || directory.create_log(TopicPartition::new(CLUSTER_METADATA, 0), Uuid::METADATA_TOPIC, options);
    loaded.cloned().unwrap_or_else(create)
}

/// The corrupt logs, each with the index of its directory. Fails if the node cannot start without one of them.
fn damaged_logs(found: &Found, for_topics: &[Arc<LogDirectory>]) -> Result<HashMap<TopicPartition, usize>, StartError> {
    let mut damaged = HashMap::new();
    for (directory, loaded) in found {
        for failed in &loaded.failed {
            // Such a log is not corrupt. Its recovery only lacked disk space.
            if let StorageError::DiskFull { path } = &failed.error {
                return Err(StartError::NoSpace(path.clone()));
            }
            if is_metadata(&failed.partition) {
                return Err(StartError::Metadata(kraft::damaged(failed.error.clone())));
            }

            tracing::error!(partition = %failed.partition, error = %failed.error, "a corrupt log stays offline");
            if let Some(index) = index_of(directory, for_topics) {
                damaged.insert(failed.partition.clone(), index);
            }
        }
    }
    Ok(damaged)
}

/// Loads the logs of the online directories. A directory that fails now goes offline.
fn load(
    all: &[Arc<LogDirectory>],
    settings: &Settings,
    metadata_options: &Arc<LogOptions>,
    failures: &mut Failures,
) -> Result<Found, StartError> {
    // These options are only for the load, because the topics' configs are not known before the metadata is.
    let topic_options = Arc::new(LogOptions::default());
    let options_of = |name: &TopicPartition| {
        if &*name.topic == CLUSTER_METADATA { metadata_options.clone() } else { topic_options.clone() }
    };
    let threads = settings.get_int(key!("num.recovery.threads.per.data.dir")).max(1) as usize;
    let online: Vec<_> = all.iter().filter(|directory| directory.failure().is_none()).cloned().collect();
    let mut found = Vec::with_capacity(online.len());

    // The copies are the records that a truncation has saved instead of deleting them.
    for directory in online.iter() {
        directory.limit_copies(settings.get_long(key!("vltava.log.truncated.max.bytes")) as u64);
    }

    // The load keeps log start offsets that precede the first local segment. That applies also without a store: a start
    // with a missing URL must not move the log start offsets past the remote records.
    for directory in online.iter() {
        directory.expect_tiered_logs();
    }

    for (directory, loaded) in online.iter().zip(load_all(&online, &options_of, threads)) {
        match loaded {
            Ok(loaded) => {
                // The journal lets one fsync make the appends to many logs of the directory durable.
                directory.enable_journal(settings.get_long(key!("vltava.log.journal.bytes")) as u64);
                found.push((directory.clone(), loaded));
            }
            Err(error) => directory.fail(&failures.take(directory.path(), error)?),
        }
    }
    Ok(found)
}

/// Returns the broker epoch in which all directories were closed, or -1. There is none if a directory is unreadable or
/// was missing at the last shutdown, because it may lack records.
fn common_epoch(marks: &[Option<i64>], directories: usize) -> i64 {
    let first = marks.first().copied().flatten().unwrap_or(-1);
    let is_common = marks.len() == directories && marks.iter().all(|mark| *mark == Some(first));
    if is_common { first } else { -1 }
}

/// The metadata log keeps everything until a snapshot makes it superfluous.
fn metadata_log_options(settings: &Settings) -> LogOptions {
    let of_tests = settings.get_optional_long(key!("internal.metadata.log.segment.bytes"));
    let segment_bytes = of_tests.unwrap_or_else(|| settings.get_long(key!("metadata.log.segment.bytes")));
    LogOptions {
        segment_bytes: segment_bytes.max(1024) as u32,
        segment_ms: settings.get_long(key!("metadata.log.segment.ms")),
        delete: false,
        transaction_verification: false,
        ..LogOptions::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shutdown_was_clean_if_all_directories_have_the_same_epoch() {
        assert_eq!(common_epoch(&[Some(7), Some(7)], 2), 7);
        assert_eq!(common_epoch(&[Some(7)], 2), -1, "one has failed");
        assert_eq!(common_epoch(&[Some(7), None], 2), -1, "one was not closed");
        assert_eq!(common_epoch(&[Some(7), Some(5)], 2), -1, "one was away at the last stop");
    }

    #[test]
    fn segments_of_the_metadata_log_may_be_small_in_tests() {
        let segment_bytes = |set: &[(&str, &str)]| {
            let mut pairs = Settings::zero_configuration_properties();
            pairs.extend(set.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
            metadata_log_options(&Settings::from_properties(&pairs).unwrap().0).segment_bytes
        };
        assert_eq!(segment_bytes(&[]), 1 << 30);
        assert_eq!(segment_bytes(&[("internal.metadata.log.segment.bytes", "20000")]), 20_000);
    }
}
