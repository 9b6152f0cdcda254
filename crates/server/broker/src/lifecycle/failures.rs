//! Log directories that are unusable at startup. As in Kafka, the node continues without them, unless one holds the
//! metadata log or none remains for topics.

use std::path::{Path, PathBuf};

use config::Settings;
use storage::DirectoryError;

/// Directories that have failed so far.
pub(super) struct Failures {
    metadata: PathBuf,
    /// The directories of `log.dirs` that have not failed.
    left: Vec<PathBuf>,
}

impl Failures {
    /// Starts without any failed directory.
    pub(super) fn none(settings: &Settings) -> Failures {
        Failures {
            metadata: PathBuf::from(settings.metadata_log_dir()),
            left: settings.log_dirs().iter().map(PathBuf::from).collect(),
        }
    }

    /// Records a directory's failure and returns its reason. Fails if the node cannot continue without the directory,
    /// or if the error is not a disk failure and an operator must correct it.
    pub(super) fn take(&mut self, path: &Path, error: DirectoryError) -> Result<DirectoryError, DirectoryError> {
        self.left.retain(|other| other != path);
        if error.is_failure() && path != self.metadata && !self.left.is_empty() { Ok(error) } else { Err(error) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_starts_without_failed_directories_that_it_does_not_need() {
        let mut pairs = Settings::zero_configuration_properties();
        pairs.retain(|(key, _)| key != "log.dirs");
        pairs.push(("log.dirs".to_owned(), "/a,/b,/c".to_owned()));
        pairs.push(("metadata.log.dir".to_owned(), "/m".to_owned()));
        let (settings, _) = Settings::from_properties(&pairs).unwrap();
        let broken = |path: &str| DirectoryError::Unreadable { path: path.into(), reason: "it is garbage".to_owned() };
        let mut failures = Failures::none(&settings);
        assert!(failures.take(Path::new("/m"), broken("/m")).is_err(), "the metadata");
        assert!(failures.take(Path::new("/a"), broken("/a")).is_ok());
        assert!(failures.take(Path::new("/a"), broken("/a")).is_ok(), "the same again");
        assert!(
            failures.take(Path::new("/b"), DirectoryError::Locked("/b".into())).is_err(),
            "another process holds the lock"
        );
        let mut failures = Failures::none(&settings);
        assert!(
            failures.take(Path::new("/a"), broken("/a")).is_ok()
                && failures.take(Path::new("/b"), broken("/b")).is_ok()
        );
        assert!(failures.take(Path::new("/c"), broken("/c")).is_err(), "the last one");
    }
}
