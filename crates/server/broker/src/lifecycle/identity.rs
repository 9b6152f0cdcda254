//! Which cluster and node the directories belong to.

use std::path::{Path, PathBuf};

use config::Settings;
use metadata_files::format::{Format, directories};
use quorum::{CheckpointName, Stage};
use runtime::Disk;
use storage::{DirectoryError, LogDirectory};
use types::{CLUSTER_METADATA, TopicPartition, Uuid};

use super::failures::Failures;
use super::{ServerOptions, StartError};

/// The identity that is stored in the directories.
pub(super) struct Identity {
    pub(super) cluster_id: String,
    pub(super) paths: Vec<PathBuf>,
    /// This controller has partitions and no metadata log, which it must fetch from other voters.
    pub(super) has_lost_metadata: bool,
}

/// Reads the directories' identity. Where all are empty and the settings allow it, they are formatted for a new cluster
/// of one.
pub(super) fn establish(options: &ServerOptions, settings: &Settings) -> Result<Identity, StartError> {
    let ServerOptions { disk, clock, formats_itself, initial_format, .. } = options;
    let paths = directories(settings);
    let survey = survey(disk, settings, |path| LogDirectory::identity(disk, path))?;
    if survey.would_be_formatted(*formats_itself)? {
        // `initial_format` can give the cluster id or the voters. By default, this node is the only voter of a new
        // cluster.
        let format = initial_format.clone().unwrap_or_else(|| {
            let cluster_id = Uuid::from_random(options.random.next_16()).to_string();
            Format { cluster_id, standalone: true, ..Format::default() }
        });
        format.run(disk, settings, clock)?;
        let cluster_id = format.cluster_id;
        tracing::info!(cluster_id, "formatted the empty log directories");
        return Ok(Identity { cluster_id, paths, has_lost_metadata: false });
    }

    let no_directories = || StartError::Configuration("log.dirs is empty".to_owned());
    let has_lost_metadata = survey.has_lost_metadata;
    if has_lost_metadata {
        tracing::warn!(
            directory = settings.metadata_log_dir(),
            "this node has partitions but no metadata log, and waits for a voter that has one; if none has, correct \
             metadata.log.dir or restore the log"
        );
    }
    Ok(Identity { cluster_id: survey.cluster_id.ok_or_else(no_directories)?, paths, has_lost_metadata })
}

/// The state of a node's directories before the start.
pub(super) struct Survey {
    /// The cluster that they belong to; `None`: none of them is formatted.
    pub(super) cluster_id: Option<String>,
    /// An unformatted directory, if there is one.
    unformatted: Option<PathBuf>,
    has_lost_metadata: bool,
    /// Those that the node would start without, and why.
    pub(super) failed: Vec<(PathBuf, DirectoryError)>,
}

/// Reads each directory's cluster id with `look`. Fails if a node cannot start with these directories.
/// `look` returns `None` for a directory that is not formatted.
pub(super) fn survey(
    disk: &Disk,
    settings: &Settings,
    look: impl Fn(&Path) -> Result<Option<String>, DirectoryError>,
) -> Result<Survey, StartError> {
    let paths = directories(settings);
    let mut failures = Failures::none(settings);
    let mut survey = Survey { cluster_id: None, unformatted: None, has_lost_metadata: false, failed: Vec::new() };

    for path in &paths {
        let found = match look(path) {
            Ok(Some(found)) => found,
            Ok(None) => {
                survey.unformatted = Some(path.clone());
                continue;
            }
            Err(error) => {
                // `take` hands the error back if the node can start without this directory: its disk has failed, it
                // does not have the metadata log, and another directory remains. Otherwise `take` fails.
                survey.failed.push((path.clone(), failures.take(path, error)?));
                continue;
            }
        };

        match &survey.cluster_id {
            Some(expected) if *expected != found => {
                let path = path.clone();
                let expected = expected.clone();
                return Err(DirectoryError::Foreign { path, what: "cluster", found, expected }.into());
            }
            _ => survey.cluster_id = Some(found),
        }
    }

    // Only a controller is checked for a lost metadata log, because a node that is only a broker can always fetch it
    // again.
    if settings.is_controller()
        && let Err(error) = check_metadata(disk, Path::new(settings.metadata_log_dir()), &paths)
    {
        if !can_fetch_metadata(disk, settings, &paths) {
            return Err(error);
        }
        survey.has_lost_metadata = true;
    }

    Ok(survey)
}

impl Survey {
    /// Returns true if a start would format the directories for a new cluster. An error names a directory that the
    /// operator must format.
    pub(super) fn would_be_formatted(&self, formats_itself: bool) -> Result<bool, StartError> {
        match &self.unformatted {
            None => Ok(false),
            Some(_) if formats_itself && self.cluster_id.is_none() && self.failed.is_empty() => Ok(true),
            Some(path) => Err(DirectoryError::Unformatted(path.clone()).into()),
        }
    }
}

/// Can this controller replace a missing metadata log with a copy from other voters? Not if its formatting lists
/// voters, because it could then start a second cluster, and not if the log is only in another directory than the
/// settings say.
fn can_fetch_metadata(disk: &Disk, settings: &Settings, paths: &[PathBuf]) -> bool {
    let metadata = Path::new(settings.metadata_log_dir());
    let name = TopicPartition::new(CLUSTER_METADATA, 0).to_string();
    // Without a static list the quorum is dynamic, and bootstrap servers show that it has other voters.
    let has_other_voters = match settings.quorum_voters().len() {
        0 => !settings.get_list("controller.quorum.bootstrap.servers").is_empty(),
        voters => voters > 1,
    };
    let lists_voters = controller::kraft::bootstrap::may_list_voters(disk, metadata);
    let is_elsewhere = paths.iter().any(|path| path != metadata && disk.exists(&path.join(&name)));
    has_other_voters && !lists_voters && !is_elsewhere
}

/// Fails if the directories have partitions but no metadata log. Every topic would then count as deleted, and its
/// records would be removed. The same applies to a freshly formatted metadata log that replaces a lost disk.
fn check_metadata(disk: &Disk, metadata: &Path, paths: &[PathBuf]) -> Result<(), StartError> {
    let log = metadata.join(TopicPartition::new(CLUSTER_METADATA, 0).to_string());
    // While a voter replaces its log with the leader's snapshot, it has no segment for a moment. So a snapshot counts
    // too, except for the one at offset 0, which formatting writes.
    let is_snapshot = |name: &str| {
        CheckpointName::parse(name).is_some_and(|file| file.stage == Stage::Complete && file.id.end_offset > 0)
    };
    if disk
        .list(&log)
        .is_ok_and(|files| files.iter().any(|file| file.name.ends_with(".log") || is_snapshot(&file.name)))
    {
        return Ok(());
    }

    match paths.iter().find(|path| LogDirectory::has_partitions_besides(disk, path, &log)) {
        None => Ok(()),
        Some(path) => Err(StartError::Metadata(format!(
            "{} holds partitions, but the cluster metadata, {}, is missing or empty: set metadata.log.dir to the \
             directory that contains it (the default is the first of log.dirs). If it is lost, restore it from a \
             backup, or start again with empty directories",
            path.display(),
            log.display()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use runtime::Clock;

    use super::*;

    #[test]
    fn partitions_without_their_metadata_log_are_rejected() {
        let mut pairs = Settings::zero_configuration_properties();
        pairs.push(("log.dirs".to_owned(), "/a,/b".to_owned()));
        let (settings, _) = Settings::from_properties(&pairs).unwrap();
        let disk = Disk::memory();
        let refusal = || {
            let surveyed = survey(&disk, &settings, |path| LogDirectory::identity(&disk, path));
            surveyed.err().map(|error| error.to_string())
        };
        assert_eq!(refusal(), None);
        let format = Format { cluster_id: "c".to_owned(), standalone: true, ..Format::default() };
        format.run(&disk, &settings, &Clock::manual(0)).unwrap();
        assert_eq!(refusal(), None);
        disk.create_dir_all(Path::new("/b/t-0")).unwrap();
        assert!(
            refusal().is_some_and(|message| message.contains("/b holds partitions")),
            "the disk at /a is a new one"
        );
        let snapshot = Path::new("/a/__cluster_metadata-0/00000000000000000040-0000000002.checkpoint");
        disk.write_durably(snapshot, b"").unwrap();
        assert_eq!(refusal(), None, "the install of a snapshot was interrupted");
        disk.remove_file(snapshot).unwrap();
        disk.write_durably(Path::new("/a/__cluster_metadata-0/00000000000000000000.log"), b"").unwrap();
        assert_eq!(refusal(), None);
    }
}
