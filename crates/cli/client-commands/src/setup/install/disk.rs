//! A node's log directories: whether they are formatted for this cluster, and formatting them.

use std::ffi::OsStr;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use terminal::exit::Failure;
use terminal::meta_properties::{self, MetaProperties};
use terminal::pairs::{self, Pairs};

use super::system;
use crate::setup::files;
use crate::setup::host::{self, Part};
use crate::setup::properties::{STORE_URL, VOTERS};

/// The state of all log directories of a node. The worst one counts, and the worst comes last.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(in crate::setup) enum DiskState {
    #[default]
    Formatted,
    /// This directory is empty or missing.
    Empty(String),
    /// A directory can neither be used nor formatted, for this reason.
    Unusable(String),
    /// A directory belongs to another cluster or node, as this message says.
    Foreign(String),
}

pub(super) struct LogDirectories {
    paths: Vec<PathBuf>,
    /// The directory of a `file:` store.
    store: Option<PathBuf>,
    cluster_id: String,
    node_id: String,
    has_static_quorum: bool,
}

impl LogDirectories {
    /// The data directories and the metadata directory in a node's properties. Their paths must be absolute and have no
    /// `${…}` variable.
    pub(super) fn of(properties: &Pairs, cluster_id: &str) -> Result<LogDirectories, Failure> {
        let mut paths = host::list(properties, "log.dirs");
        if paths.is_empty() {
            paths = host::list(properties, "log.dir");
        }
        let has_data_directory = !paths.is_empty();
        paths.extend(pairs::value(properties, "metadata.log.dir").filter(|path| !path.is_empty()));
        let is_plain = |path: &&str| path.starts_with('/') && !config::has_variable(path);
        if !has_data_directory || !paths.iter().all(is_plain) {
            return Err(Failure::new(
                "server.properties must have log.dirs, with absolute paths and without variables",
            ));
        }

        let store = pairs::value(properties, STORE_URL).and_then(|url| url.strip_prefix("file://"));
        Ok(LogDirectories {
            paths: paths.into_iter().map(PathBuf::from).collect(),
            store: store.filter(is_plain).map(PathBuf::from),
            cluster_id: cluster_id.trim().to_owned(),
            node_id: pairs::value(properties, "node.id").unwrap_or_default().trim().to_owned(),
            has_static_quorum: !host::list(properties, VOTERS).is_empty(),
        })
    }

    /// All directories that the node writes.
    pub(super) fn written_paths(&self) -> Vec<&Path> {
        self.paths.iter().chain(&self.store).map(PathBuf::as_path).collect()
    }

    pub(super) fn is_any_formatted(&self) -> bool {
        self.paths.iter().any(|path| path.join(meta_properties::NAME).exists())
    }

    /// The worst state among the directories. With `is_formatting`, the files in an unformatted directory are those of
    /// a format that was killed, so the directory still counts as empty.
    pub(super) fn state(&self, is_formatting: bool) -> DiskState {
        let state_of = |path: &PathBuf| {
            self.state_of(path, is_formatting).unwrap_or_else(|failure| DiskState::Unusable(failure.to_string()))
        };
        self.paths.iter().map(state_of).max().unwrap_or_default()
    }

    /// The state of one log directory, by its `meta.properties`. Without that file, the directory is not formatted.
    /// `is_formatting` has the same meaning as in `state`.
    fn state_of(&self, path: &Path, is_formatting: bool) -> Result<DiskState, Failure> {
        let shown = path.display();
        let Some(meta) = MetaProperties::read(path)? else {
            // These entries do not keep the directory from counting as empty: the `lost+found` of a new file system,
            // and the path to another log directory inside this one.
            let is_harmless = |name: &String| {
                name == "lost+found" || self.paths.iter().any(|other| other.starts_with(path.join(name)))
            };
            if is_formatting || files::names(path)?.iter().all(is_harmless) {
                return Ok(DiskState::Empty(shown.to_string()));
            }
            return Ok(DiskState::Unusable(format!(
                "{shown} has files, but no {}; mount the node's disk there, or move the files away",
                meta_properties::NAME
            )));
        };

        let cluster = meta.get("cluster.id").unwrap_or_default();
        let node = meta.get("node.id").unwrap_or_default();
        if cluster == self.cluster_id && node == self.node_id {
            return Ok(DiskState::Formatted);
        }
        // A restore from a backup creates a cluster with a new id. `vltava setup deploy` takes the expected id from
        // `private/cluster-id`, on the workstation from which it is run.
        Ok(DiskState::Foreign(format!(
            "{shown} belongs to node {node} of cluster {cluster}, not to node {} of cluster {}; mount the right disk, or, \
             after a restore, write the new id to private/cluster-id on the workstation",
            self.node_id, self.cluster_id
        )))
    }

    /// Formats the directories that are empty, as the node's user.
    /// `properties` is the installed `server.properties`, and `group` is that user's Unix group.
    pub(super) fn format(&self, properties: &Path, group: u32) -> Result<(), Failure> {
        // A new mount belongs to root, and everybody can read it. The worker's user must not read the topics.
        let user = system::user_of(Part::Node)?;
        for path in self.paths.iter().filter(|path| !path.join(meta_properties::NAME).exists()) {
            runtime::Disk::os()
                .create_dir_all(path)
                .and_then(|()| std::os::unix::fs::chown(path, Some(user), Some(group)))
                .and_then(|()| std::fs::set_permissions(path, Permissions::from_mode(0o750)))
                .map_err(|error| files::cannot("prepare", path, &error))?;
        }

        let cluster = format!("--cluster-id={}", self.cluster_id);
        let mut arguments = ["format", &cluster, "--ignore-formatted", "--config"].map(OsStr::new).to_vec();
        arguments.push(properties.as_os_str());
        // Without a static list of voters, `format` must be told that this node joins an existing quorum.
        if !self.has_static_quorum {
            arguments.push(OsStr::new("--no-initial-controllers"));
        }
        // The outer error means that the command could not run, and the inner one has the output of a failed run.
        system::run_as(Part::Node, &arguments)?.map_err(|printed| Failure::new(printed).about("`vltava format` failed"))
    }
}
