//! Log directories that cannot be used when a node starts: it goes on without them, as Kafka does, unless one of them holds the cluster's
//! metadata or none is left for topics.

use std::path::{Path, PathBuf};

use config::Settings;
use storage::DirectoryError;

/// Directories that have failed so far.
pub(super) struct Failures {
    metadata: PathBuf,
    /// Those of `log.dirs` that are well.
    left: Vec<PathBuf>,
}

impl Failures {
    /// None of these settings' directories has failed.
    pub(super) fn none(settings: &Settings) -> Failures {
        Failures {
            metadata: PathBuf::from(settings.metadata_log_dir()),
            left: settings.log_dirs().iter().map(PathBuf::from).collect(),
        }
    }

    /// This directory has failed, for the reason that is given back. An error: the node cannot go on without it, or what is wrong is no
    /// failure of the directory and wants to be set right.
    pub(super) fn take(&mut self, path: &Path, error: DirectoryError) -> Result<DirectoryError, DirectoryError> {
        self.left.retain(|other| other != path);
        if error.is_failure() && path != self.metadata && !self.left.is_empty() { Ok(error) } else { Err(error) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_goes_on_without_what_it_can_spare() {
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
        assert!(failures.take(Path::new("/b"), DirectoryError::Locked("/b".into())).is_err(), "somebody has it");
        let mut failures = Failures::none(&settings);
        assert!(
            failures.take(Path::new("/a"), broken("/a")).is_ok()
                && failures.take(Path::new("/b"), broken("/b")).is_ok()
        );
        assert!(failures.take(Path::new("/c"), broken("/c")).is_err(), "the last one");
    }
}
