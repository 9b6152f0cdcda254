//! Formats empty log directories, for `vltava format` and `kafka-storage format`.
//!
//! Every directory gets `meta.properties`. The directory of the metadata log also gets `bootstrap.checkpoint`, with the
//! features that the first active controller finalizes. With `--standalone` or initial controllers, it gets the
//! snapshot `0-0`, which lists the voters. If a directory is already formatted, nothing is changed unless
//! `ignore_formatted` is set.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::Settings;
use internal_records::MetadataRecord;
use metadata::MetadataVersion;
use metadata::controller::Bootstrap;
use metadata::features::{FEATURES, KRAFT_VERSION, METADATA_VERSION};
use metadata::image::feature_record;
use quorum::{
    ControlRecord, Endpoints, LOG_IDENTITY_FILE, LogIdentity, ReplicaKey, SnapshotId, VersionRange, Voter, VoterSet,
};
use runtime::{Clock, Disk};
use storage::{DirectoryError, LogDirectory};
use types::{CLUSTER_METADATA, Str, TimestampMs, Uuid};

use crate::checkpoint::{BOOTSTRAP, MetadataSnapshot};

/// How directories are to be formatted.
#[derive(Clone, Default)]
pub struct Format {
    /// The cluster's id.
    pub cluster_id: String,
    /// Skips directories that are already formatted.
    pub ignore_formatted: bool,
    /// This node is the only voter of a dynamic quorum.
    pub standalone: bool,
    /// The voters of a dynamic quorum: `id@host:port:directory-id`, separated by commas.
    pub initial_controllers: Option<String>,
    /// The voters are not known here.
    pub no_initial_controllers: bool,
    /// The metadata version, by name; the latest when not given.
    pub release_version: Option<String>,
    /// Levels of features, `name=level`.
    pub features: Vec<String>,
    /// The initial SCRAM credentials, as `scram_user` returns them.
    pub scram: Vec<MetadataRecord>,
}

/// The result of formatting.
#[derive(Clone, PartialEq)]
pub struct Formatted {
    /// Directories that were formatted now, and what each is for.
    pub directories: Vec<(PathBuf, DirectoryUse)>,
    /// The cluster's bootstrap metadata, including the SCRAM credentials.
    pub bootstrap: Bootstrap,
}

/// The use of a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryUse {
    /// Logs of topics.
    Data,
    /// Also the metadata log. The voters are in the configuration, or are not known yet.
    Metadata,
    /// The metadata log of a voter, which knows the others from its log.
    Voter,
}

/// Why formatting has failed. Directories that came before the failure may be formatted already.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// A directory cannot be formatted.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The arguments are invalid or inconsistent.
    #[error("{0}")]
    Argument(String),
    /// The bootstrap records cannot be encoded.
    #[error("{0}")]
    Write(String),
}

fn argument(message: impl Into<String>) -> FormatError {
    FormatError::Argument(message.into())
}

impl Format {
    /// Formats the directories of these settings.
    pub fn run(&self, disk: &Disk, settings: &Settings, clock: &Clock) -> Result<Formatted, FormatError> {
        let bootstrap = self.bootstrap()?;
        // As in Apache Kafka, any text is accepted. `kafka-storage random-uuid` generates a unique id.
        if self.cluster_id.trim().is_empty() {
            return Err(argument("the cluster id is empty: use the same non-empty id on every node of the cluster"));
        }
        if !settings.quorum_voters().is_empty() && (self.standalone || self.initial_controllers.is_some()) {
            return Err(argument(
                "controller.quorum.voters defines a static quorum: remove it from the configuration to use \
                 --standalone or --initial-controllers",
            ));
        }

        let has_quorum_option = self.standalone || self.initial_controllers.is_some() || self.no_initial_controllers;
        if settings.quorum_voters().is_empty() && settings.is_controller() && !has_quorum_option {
            return Err(argument(
                "controller.quorum.voters is not set, so the initial voters must be specified: add --standalone for \
                 a single node, --initial-controllers, or --no-initial-controllers",
            ));
        }

        let paths: Vec<PathBuf> = directories(settings);
        let (formatted, fresh): (Vec<_>, Vec<_>) =
            paths.into_iter().partition(|path| disk.exists(&path.join("meta.properties")));
        if let (Some(path), false) = (formatted.first(), self.ignore_formatted) {
            return Err(DirectoryError::AlreadyFormatted(path.clone()).into());
        }
        // The new directories must belong to the same cluster and node as the formatted ones.
        for path in &formatted {
            LogDirectory::check_owner(disk, path, &self.cluster_id, settings.node_id())?;
        }

        let metadata_dir = PathBuf::from(settings.metadata_log_dir());
        // A voter is identified by its node id and its directory id. This one is used unless the list of initial
        // controllers has one for this node.
        let own_id = Uuid::from_random(runtime::random_bytes());
        let voters = self.voters(settings, own_id)?;
        // This fails if `--initial-controllers` lacks this node, so it comes before the first directory is written.
        // Otherwise a corrected command would be rejected with "already formatted".
        let formats_voter = voters.is_some() && fresh.contains(&metadata_dir);
        let listed_id = if formats_voter { self.initial_directory_id(settings)? } else { None };

        let mut directories = Vec::new();
        for path in fresh {
            let purpose = match (path == metadata_dir, &voters) {
                (false, _) => DirectoryUse::Data,
                (true, None) => DirectoryUse::Metadata,
                (true, Some(_)) => DirectoryUse::Voter,
            };
            let voter_id = match purpose {
                DirectoryUse::Voter => Some(listed_id.unwrap_or(own_id)),
                DirectoryUse::Data | DirectoryUse::Metadata => None,
            };
            // Written first, so that a directory that counts as formatted has its bootstrap metadata after any power
            // failure.
            if purpose != DirectoryUse::Data {
                write_bootstrap(disk, &path, &bootstrap, voters.as_ref(), clock.now_ms())?;
            }
            if purpose == DirectoryUse::Metadata && settings.is_controller() && settings.quorum_voters().len() != 1 {
                mark_log_as_new(disk, &path)?;
            }
            // Both write `meta.properties`. A voter's directory must have the id from the voter set, and any other gets
            // a random one.
            match voter_id {
                Some(id) => LogDirectory::format_with_id(disk, &path, &self.cluster_id, settings.node_id(), id)?,
                None => {
                    LogDirectory::format(disk, &path, &self.cluster_id, settings.node_id())?;
                }
            }
            directories.push((path, purpose));
        }

        Ok(Formatted { directories, bootstrap })
    }

    /// The cluster's initial features: the defaults of its metadata version, unless the arguments override them.
    pub fn bootstrap(&self) -> Result<Bootstrap, FormatError> {
        let mut version = match self.release_version.as_deref() {
            None => MetadataVersion::LATEST,
            Some(name) => metadata_version(name).ok_or_else(|| {
                argument(format!("{name} is not a metadata version; the latest is {}", MetadataVersion::LATEST.name()))
            })?,
        };

        let mut overrides = Vec::new();
        for text in &self.features {
            let (name, level) =
                text.split_once('=').ok_or_else(|| argument(format!("'{text}' is not FEATURE=LEVEL")))?;
            let level: i16 =
                level.trim().parse().map_err(|_| argument(format!("'{level}' is not a valid feature level")))?;
            match name.trim() {
                METADATA_VERSION => {
                    version = MetadataVersion::from_level(level)
                        .ok_or_else(|| argument(format!("metadata.version has no level {level}")))?;
                }
                // The quorum options determine `kraft.version`, so the argument is accepted only if it agrees with
                // them.
                KRAFT_VERSION if level == i16::from(self.standalone || self.initial_controllers.is_some()) => {}
                KRAFT_VERSION if level == 1 && self.no_initial_controllers => {}
                KRAFT_VERSION => {
                    return Err(argument(
                        "kraft.version cannot be set directly: it is 1 with --standalone, --initial-controllers or \
                         --no-initial-controllers, and 0 with controller.quorum.voters",
                    ));
                }
                name => {
                    let known = FEATURES.iter().find(|feature| feature.name == name);
                    let feature = known.ok_or_else(|| argument(format!("unknown feature {name}")))?;
                    if !(0..=feature.maximum).contains(&level) {
                        return Err(argument(format!("{name} supports levels 0 to {}", feature.maximum)));
                    }
                    overrides.push((name, level));
                }
            }
        }

        let mut bootstrap = Bootstrap::of_version(version);
        for (name, level) in overrides {
            bootstrap.features.retain(|(other, _)| *other != name);
            // Level 0 turns a feature off, and needs no record.
            if level > 0 {
                bootstrap.features.push((Str::from(name), level));
            }
        }

        bootstrap.records.extend(self.scram.iter().cloned());
        if !self.scram.is_empty() && !bootstrap.metadata_version.has_scram() {
            return Err(argument(format!(
                "--add-scram needs a metadata version of 3.5 or later, not {}",
                bootstrap.metadata_version
            )));
        }
        Ok(bootstrap)
    }

    /// The initial voters of a dynamic quorum; `None` if the arguments name none. `own_id` is the directory id of a
    /// standalone voter.
    fn voters(&self, settings: &Settings, own_id: Uuid) -> Result<Option<VoterSet>, FormatError> {
        if let Some(list) = &self.initial_controllers {
            let voters =
                list.split(',').map(|entry| initial_controller(entry, settings)).collect::<Result<Vec<_>, _>>()?;
            return VoterSet::new(voters).map(Some).map_err(|error| argument(error.to_string()));
        }
        if !self.standalone {
            return Ok(None);
        }
        let voter = Voter {
            key: ReplicaKey::new(settings.node_id(), own_id),
            endpoints: controller_endpoints(settings),
            kraft_version: VersionRange::SUPPORTED,
        };
        VoterSet::new([voter]).map(Some).map_err(|error| argument(error.to_string()))
    }

    /// The directory id that the list of initial controllers gives to this node.
    fn initial_directory_id(&self, settings: &Settings) -> Result<Option<Uuid>, FormatError> {
        let Some(list) = &self.initial_controllers else { return Ok(None) };
        for entry in list.split(',') {
            let voter = initial_controller(entry, settings)?;
            if voter.key.id == settings.node_id() {
                return Ok(voter.key.directory_id);
            }
        }
        Err(argument(format!("--initial-controllers does not include this node (node.id {})", settings.node_id())))
    }
}

/// A metadata version by its name, or the latest of a release: "4.3-IV0", "4.3".
fn metadata_version(name: &str) -> Option<MetadataVersion> {
    MetadataVersion::from_name(name)
        .or_else(|| MetadataVersion::all().filter(|version| version.name().starts_with(&format!("{name}-"))).last())
}

/// Does `controller.quorum.bootstrap.servers` name a controller other than this node?
pub fn names_other_controllers(settings: &Settings) -> bool {
    let listeners = settings.listeners();
    let own = || listeners.all.iter().chain(&listeners.advertised).chain(&listeners.advertised_controllers);
    // A server is this node if it has one of its host names and the port of one of its controller listeners.
    let is_own = |server: &String| {
        let Some((host, port)) = server.rsplit_once(':') else { return false };
        let host = host.trim_matches(['[', ']']);
        let is_own_host = ["localhost", "127.0.0.1", "::1"].contains(&host)
            || runtime::host_name().as_deref() == Some(host)
            || own().any(|listener| listener.host == host);
        is_own_host
            && own().any(|listener| listeners.is_controller(&listener.name) && listener.port.to_string() == port)
    };
    !settings.get_list("controller.quorum.bootstrap.servers").iter().all(is_own)
}

/// Where this node's controller listens, as others reach it.
pub fn controller_endpoints(settings: &Settings) -> Endpoints {
    let listeners = settings.listeners();
    let candidates =
        if listeners.advertised_controllers.is_empty() { &listeners.all } else { &listeners.advertised_controllers };
    let own = candidates.iter().filter(|listener| listeners.is_controller(&listener.name));
    Endpoints::new(own.map(|listener| {
        quorum::Endpoint::new(listener.name.as_str(), controller_host(settings, &listener.host), listener.port)
    }))
}

/// The name under which other controllers reach this node's listener on `host`. It differs from `host` only if the
/// listener binds all interfaces.
pub fn controller_host(settings: &Settings, host: &str) -> String {
    settings.controller_host(host, runtime::host_name)
}

/// `id@host:port:directory-id`.
fn initial_controller(entry: &str, settings: &Settings) -> Result<Voter, FormatError> {
    let wrong = || argument(format!("'{entry}' is not id@host:port:directory-id"));
    let (id, rest) = entry.trim().split_once('@').ok_or_else(wrong)?;
    let (address, directory) = rest.rsplit_once(':').ok_or_else(wrong)?;
    let (host, port) = address.rsplit_once(':').ok_or_else(wrong)?;
    let id = id.parse().map_err(|_| wrong())?;
    let directory: Uuid = directory.parse().map_err(|_| wrong())?;
    let listener = settings.listeners().controller_names.first().cloned().unwrap_or_default();
    Ok(Voter {
        key: ReplicaKey::new(id, directory),
        endpoints: Endpoints::single(
            listener.as_str(),
            host.trim_matches(['[', ']']),
            port.parse().map_err(|_| wrong())?,
        ),
        kraft_version: VersionRange::SUPPORTED,
    })
}

/// Every log directory once, that of the metadata log among them.
pub fn directories(settings: &Settings) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = Vec::new();
    let metadata = std::iter::once(settings.metadata_log_dir());
    // A node that is only a controller does not use `log.dirs`.
    let all = settings.log_dirs().iter().map(String::as_str).filter(|_| settings.is_broker()).chain(metadata);
    for path in all.map(PathBuf::from) {
        if !paths.contains(&path) {
            paths.push(path);
        }
    }
    paths
}

/// Shows that this directory id has never had a metadata log. A controller that finds neither this nor initial voters
/// beside an empty log takes a new id.
fn mark_log_as_new(disk: &Disk, directory: &Path) -> Result<(), DirectoryError> {
    let log = directory.join(format!("{CLUSTER_METADATA}-0"));
    let path = log.join(LOG_IDENTITY_FILE);
    // A directory that has lost only its `meta.properties` keeps what is known about its log.
    if disk.exists(&log) {
        return Ok(());
    }
    let content = LogIdentity::default().to_line();
    let written = disk.create_dir_all_durably(&log).and_then(|()| disk.write_durably(&path, content.as_bytes()));
    written.map_err(|error| DirectoryError::Io { operation: "write", path, source: Arc::new(error) })
}

/// Writes `bootstrap.checkpoint` and, if there are initial voters, the snapshot at offset 0 that lists them.
fn write_bootstrap(
    disk: &Disk,
    directory: &Path,
    bootstrap: &Bootstrap,
    voters: Option<&VoterSet>,
    now_ms: TimestampMs,
) -> Result<(), FormatError> {
    let level = bootstrap.metadata_version.level();
    let mut records = vec![feature_record(&Str::from_static(METADATA_VERSION), level)];
    records.extend(bootstrap.features.iter().map(|(name, level)| feature_record(name, *level)));
    records.extend(bootstrap.records.iter().cloned());
    let checkpoint = MetadataSnapshot { quorum: Vec::new(), records, last_contained_ms: now_ms };

    let failed = |operation, path: &Path, error| {
        FormatError::from(DirectoryError::Io { operation, path: path.to_owned(), source: Arc::new(error) })
    };
    let write = |path: &Path, checkpoint: &MetadataSnapshot| {
        let content = checkpoint.encode(SnapshotId::BOOTSTRAP.epoch, level, now_ms).map_err(FormatError::Write)?;
        disk.write_durably(path, &content).map_err(|error| failed("write", path, error))
    };
    let create = |path: &Path| disk.create_dir_all_durably(path).map_err(|error| failed("create", path, error));

    create(directory)?;
    write(&directory.join(BOOTSTRAP), &checkpoint)?;
    if let Some(voters) = voters {
        let log = directory.join(format!("{CLUSTER_METADATA}-0"));
        create(&log)?;
        // Level 1 of `kraft.version` is the dynamic quorum.
        let quorum = vec![ControlRecord::KRaftVersion(1), ControlRecord::Voters(voters.clone())];
        let checkpoint = MetadataSnapshot { quorum, records: Vec::new(), last_contained_ms: now_ms };
        write(&log.join(SnapshotId::BOOTSTRAP.file_name()), &checkpoint)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use runtime::{Fault, SimulatedDisk};

    use super::*;

    #[test]
    fn features_follow_the_metadata_version_however_it_is_named() {
        let by_level = Format { features: vec!["metadata.version=21".to_owned()], ..Format::default() };
        let by_name = Format { release_version: Some("3.9".to_owned()), ..Format::default() };
        assert_eq!(by_level.bootstrap().unwrap().features, by_name.bootstrap().unwrap().features);
    }

    #[test]
    fn node_that_joins_a_dynamic_quorum_may_set_kraft_version() {
        let features = vec!["kraft.version=1".to_owned()];
        assert!(Format { no_initial_controllers: true, features, ..Format::default() }.bootstrap().is_ok());
    }

    #[test]
    fn full_disk_is_not_blamed_on_permissions() {
        let simulated = SimulatedDisk::new(1);
        simulated.fail_next_on(BOOTSTRAP, Fault::Full);
        let format = Format { cluster_id: "c".to_owned(), standalone: true, ..Format::default() };
        let mut pairs = Settings::zero_configuration_properties();
        pairs.push(("log.dirs".to_owned(), "/d".to_owned()));
        let (settings, _) = Settings::from_properties(&pairs).unwrap();

        let error = format.run(&simulated.disk(), &settings, &Clock::manual(0)).err().unwrap().to_string();
        assert!(error.contains(BOOTSTRAP) && error.contains("free some space"), "{error}");
    }

    #[test]
    fn nothing_is_formatted_if_the_initial_controllers_lack_this_node() {
        let mut pairs = Settings::zero_configuration_properties();
        pairs.push(("log.dirs".to_owned(), "/a,/z".to_owned()));
        pairs.push(("metadata.log.dir".to_owned(), "/z".to_owned()));
        let (settings, _) = Settings::from_properties(&pairs).unwrap();
        let initial_controllers = Some("77@localhost:9093:AAAAAAAAAAEAAAAAAAAAAQ".to_owned());
        let format = Format { cluster_id: "c".to_owned(), initial_controllers, ..Format::default() };

        let disk = SimulatedDisk::new(1).disk();
        let error = format.run(&disk, &settings, &Clock::manual(0)).err().unwrap().to_string();
        assert!(error.contains("does not include this node"), "{error}");
        assert!(!disk.exists(Path::new("/a/meta.properties")));
    }

    #[test]
    fn formatted_directory_has_its_bootstrap_metadata_after_any_power_cut() {
        let mut pairs = Settings::zero_configuration_properties();
        pairs.push(("log.dirs".to_owned(), "/d".to_owned()));
        let (settings, _) = Settings::from_properties(&pairs).unwrap();
        let format = Format { cluster_id: "c".to_owned(), standalone: true, ..Format::default() };
        let path = Path::new("/d");
        let voters = path.join(format!("{CLUSTER_METADATA}-0")).join(SnapshotId::BOOTSTRAP.file_name());
        for cut in 0.. {
            let simulated = SimulatedDisk::new(cut);
            let disk = simulated.disk();
            simulated.fail_after(cut, Fault::PowerCut);
            let formatted = format.run(&disk, &settings, &Clock::manual(0));
            let is_done = simulated.is_powered();
            simulated.restore_power();
            if LogDirectory::identity(&disk, path).unwrap().is_some() {
                assert!(disk.exists(&path.join(BOOTSTRAP)) && disk.exists(&voters), "cut at operation {cut}");
            }
            if is_done {
                assert!(formatted.is_ok() && cut > 5);
                return;
            }
        }
    }
}
