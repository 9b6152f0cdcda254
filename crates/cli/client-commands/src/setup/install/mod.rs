//! `vltava setup install`: runs on a host as root, installs its files, and formats and starts what it is told to.
//!
//! `record.rs` knows which files were edited on the host, `disk.rs` examines and formats the log directories, and
//! `system.rs` calls systemd and changes the user. `requirements.rs` rejects properties that are unsafe, and
//! `keys.rs` certificates that are unusable. `difference.rs` compares the properties.
//!
//! A *part* is the node or the Connect worker of a host, and a *bundle* has the wanted files of each part.

mod difference;
mod disk;
mod keys;
mod record;
mod requirements;
mod system;

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;
use config::Properties;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use terminal::exit::Failure;
use terminal::output::Report;

use self::difference::Difference;
pub(super) use self::disk::DiskState;
use self::disk::LogDirectories;
pub(super) use self::keys::{check_key, require_usable_keys};
use self::record::Installation;
pub(super) use self::requirements::require_authorization;
use self::system::Warnings;
pub(super) use self::system::warnings_in;
use super::files::{self, Files};
use super::history;
use super::host::{Bundle, Host, Part};
use super::site::{CLUSTER_ID, CRL};

const MAX_INPUT_BYTES: u64 = 64 * 1024 * 1024;
/// A killed `deploy` leaves its `install` running, and the next one must wait for it.
const LOCK: &str = "/run/vltava-setup.lock";
/// It belongs to the whole host, also to one that has only a worker.
const STAMP: &str = "/etc/vltava/.deployment";
/// The configurations for one node that the Debian package and the archive bring. Nobody has edited those.
const SAMPLES: [&str; 2] =
    ["/usr/share/vltava/single-node/server.properties", "/usr/local/share/vltava/single-node/server.properties"];

/// On a host: install its files, and start its node and its worker.
#[derive(Debug, Args)]
#[command(
    after_help = "Run it as root. `vltava setup deploy` runs it through ssh. It stops at a file that was edited here.

Examples:
  vltava setup install node-1.example --format       on a new host
  vltava setup install node-1.example
  vltava setup install node-1.example --restart       after `vltava cluster safe-to-stop`"
)]
pub(super) struct Install {
    /// A copy of this host's directory, with node/, connect/ or both. `-` reads what `vltava setup deploy` sends.
    directory: PathBuf,
    /// Only report what would change.
    #[arg(long, conflicts_with_all = ["format", "replace", "no_start", "restart"])]
    check: bool,
    /// Format empty log directories, unless a node has run on this host.
    #[arg(long)]
    format: bool,
    /// Format empty log directories although a node has run here. The other nodes must have a quorum.
    #[arg(long)]
    replace: bool,
    /// Start nothing.
    #[arg(long, conflicts_with = "restart")]
    no_start: bool,
    /// Restart a process that runs with earlier properties. This does not wait until that is safe.
    #[arg(long)]
    restart: bool,
    /// Install properties that lower the node's retention, which deletes records.
    #[arg(long)]
    accept_lower_retention: bool,
    /// Run a Connect worker beside a node that uses a cloud role, although its connectors can then read the backup.
    #[arg(long)]
    share_cloud_role: bool,
    /// Install nothing. Report the host's last deployment, or record the next one. Only `deploy` uses this.
    #[arg(long, hide = true, conflicts_with_all = ["check", "format", "replace", "no_start", "restart"])]
    stamp: bool,
}

fn lock() -> Result<std::fs::File, Failure> {
    files::lock(Path::new(LOCK)).map_err(|failure| failure.about("`setup install` must run as root"))
}

/// Reads what `deploy` sends.
fn read_input<T: DeserializeOwned>() -> Result<T, Failure> {
    let mut input = Vec::new();
    std::io::stdin().take(MAX_INPUT_BYTES).read_to_end(&mut input)?;
    // The parser's message could quote a key.
    serde_json::from_slice(&input)
        .map_err(|_| Failure::new("the input is incomplete, or is not from this version's `setup deploy`"))
}

/// `--stamp`: reports the host's stamp, which records its last deployment. If the input has a replacement, that is
/// stored first.
fn exchange_stamp() -> Result<Report, Failure> {
    let replacement = read_input()?;
    let _lock = lock()?;
    let stamp = history::exchange(Path::new(STAMP), replacement)?;
    let mut report = Report::new();
    // The list is empty if the host has no stamp.
    report.set("stamps", serde_json::to_value(stamp.as_slice())?);
    Ok(report)
}

/// The state of a node or a worker on its host.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct State {
    /// The installed files differ from the wanted ones.
    pub(super) has_changes: bool,
    pub(super) is_running: bool,
    /// It runs, and has not read the wanted version of a file that it reads only at its start.
    pub(super) needs_restart: bool,
    /// A node has run on this host, or may have: a restore has formatted its disk, or a formatted disk is gone.
    pub(super) has_run: bool,
    pub(super) disk: DiskState,
    /// What the wanted properties change. An earlier version does not report it.
    #[serde(default)]
    pub(super) difference: Difference,
}

impl State {
    /// How the wanted properties would delete records of this node, if they would.
    pub(super) fn deletion(&self) -> Option<String> {
        let lowered = &self.difference.lower_retention;
        let is_deletion = self.has_run && !lowered.is_empty();
        is_deletion.then(|| format!("the new properties lower {}, which deletes records", lowered.join(" and ")))
    }
}

impl Install {
    /// Examines all parts, and then installs each one unless `--check` is given. It reports their states, which
    /// `deploy` reads.
    pub(super) fn run(self) -> Result<Report, Failure> {
        if self.stamp {
            return exchange_stamp();
        }
        let bundle = self.read_bundle()?;
        let _lock = lock()?;
        // All parts are examined first, so that an edited file of one keeps the other unchanged too.
        let mut targets: Vec<Target> =
            bundle.into_iter().map(|(part, files)| Target::examine(part, files)).collect::<Result<_, _>>()?;
        // `deploy` reviews the changes itself, for all hosts before it changes the first.
        if !self.is_from_deploy() {
            self.review_changes(&targets)?;
        }

        let mut report = Report::new();
        let mut states = BTreeMap::new();
        for target in &mut targets {
            if self.check {
                target.check_properties()?;
            }
            let mut steps = if self.check { Vec::new() } else { self.apply(target)? };
            let state = target.state()?;
            if state.has_changes {
                steps.push("its files would change");
            }
            // A foreign log directory belongs to another cluster or node.
            if let DiskState::Foreign(reason) | DiskState::Unusable(reason) = &state.disk {
                steps.push(reason);
            }
            steps.push(match (state.needs_restart, state.is_running) {
                (true, _) => "needs a restart",
                (false, true) => "running",
                (false, false) => "stopped",
            });
            report.line(format!("{}: {}", target.part.noun(), steps.join(", ")));
            states.insert(target.part, state);
        }
        report.set("parts", serde_json::to_value(states)?);
        Ok(report)
    }

    fn is_from_deploy(&self) -> bool {
        self.directory == Path::new("-")
    }

    /// Prints the keys that change, and fails if that would delete records without consent. Files from an outdated
    /// copy of the host's directory look like an intended change.
    fn review_changes(&self, targets: &[Target]) -> Result<(), Failure> {
        for target in targets {
            let state = target.state()?;
            if let Some(deletion) = state.deletion().filter(|_| !self.accept_lower_retention) {
                return Err(Failure::new(format!(
                    "{deletion}; if they are the newest ones and that is meant, add --accept-lower-retention"
                )));
            }
            let has_worker = targets.iter().any(|other| other.part == Part::Connect);
            if state.difference.starts_cloud_role && has_worker && !self.share_cloud_role {
                return Err(super::properties::shared_cloud_role("move the worker to another host"));
            }
            if !state.difference.keys.is_empty() {
                let keys = Vec::from_iter(state.difference.keys).join(", ");
                terminal::note(&terminal::visible(&format!(
                    "the new files of the {} change {keys}",
                    target.part.noun()
                )));
            }
        }
        Ok(())
    }

    /// Reads the wanted files from standard input or from the directory.
    fn read_bundle(&self) -> Result<Bundle, Failure> {
        // The host's name is empty, because only its files are needed.
        let bundle: Bundle =
            if self.is_from_deploy() { read_input()? } else { Host::read(&self.directory, "")?.bundle(&Part::ALL)? };

        if bundle.is_empty() {
            return Err(Failure::usage(format!("{} has neither node/ nor connect/", self.directory.display())));
        }
        // The names become paths that root writes, so none may lead out of the directory.
        if let Some(name) = bundle.values().flat_map(Files::keys).find(|name| !files::is_plain_name(name)) {
            return Err(Failure::new(format!("`{}` is not the name of a file", terminal::visible(name))));
        }
        Ok(bundle)
    }

    /// Writes a part's files, and formats and starts it as far as the flags allow. Returns what it has done.
    fn apply(&self, target: &mut Target) -> Result<Vec<&'static str>, Failure> {
        let mut steps = Vec::new();
        if target.installation.has_changes() {
            target.write_files()?;
            steps.push("installed its files");
        }

        let state = target.state()?;
        // The record of the installation learns of a start or a format that has happened without this command.
        target.installation.observe(&state)?;
        if matches!(state.disk, DiskState::Empty(_)) && !state.is_running && (self.format || self.replace) {
            if state.has_run && !self.replace {
                return Err(Failure::new(
                    "a log directory is empty, but a node has run on this host; mount its disk, or, if the data is lost \
                     and the other nodes have a quorum, pass --replace",
                ));
            }
            target.format()?;
            steps.push("formatted its log directories");
        }

        if !self.no_start && (!state.is_running || (state.needs_restart && self.restart)) {
            target.start()?;
            steps.push(if state.is_running { "restarted" } else { "started" });
        }
        Ok(steps)
    }
}

/// A node or a worker on this host.
struct Target {
    part: Part,
    /// The Unix group of its user.
    group: u32,
    /// The installed files, the wanted ones, and the record of earlier installs.
    installation: Installation,
    /// A worker has none.
    disks: Option<LogDirectories>,
    /// How the wanted properties differ from the installed ones.
    difference: Difference,
}

impl Target {
    /// Compares a part's `wanted` files, by name, with the installed ones, and changes nothing. Fails if a file was
    /// edited on this host, or if a wanted one is missing or unusable.
    fn examine(part: Part, wanted: Files) -> Result<Target, Failure> {
        let group = system::group_of(part)?;
        let file =
            |name: &str| wanted.get(name).ok_or_else(|| Failure::new(format!("{}/ lacks {name}", part.folder())));
        // `effective` keeps the last value of a duplicate key. Its warnings are dropped.
        let (properties, _) = Properties::parse(part.properties_file(), file(part.properties_file())?)?.effective();
        // `CRL` is the certificate revocation list, without which the installed process would not start.
        file(CRL)?;
        if part == Part::Node {
            // This fails if no authorizer is set, or if `super.users` lacks the principal of `deploy` or that of the
            // node's certificate, `node.pem`.
            require_authorization(&properties, wanted.get("node.pem").map(Vec::as_slice))?;
        }
        // The cluster id is needed to format the log directories, and to recognize one of another cluster.
        let disks = match part {
            Part::Node => Some(LogDirectories::of(&properties, &String::from_utf8_lossy(file(CLUSTER_ID)?))?),
            Part::Connect => None,
        };

        let directory = Path::new(part.installed_directory());
        let mut by_path: BTreeMap<PathBuf, Vec<u8>> =
            wanted.iter().map(|(name, content)| (directory.join(name), content.clone())).collect();
        // The node's systemd unit may write only below its state directory. For paths elsewhere, this adds a drop-in
        // file that permits them, which is installed like the other files.
        if let Some(disks) = &disks {
            by_path.extend(system::writable_paths_drop_in(&disks.written_paths()));
        }
        let mut samples = Vec::new();
        for sample in SAMPLES {
            samples.extend(files::read_if_present(Path::new(sample))?);
        }
        // This fails for an edited file: one that is neither the wanted one, nor from an earlier `install`, nor a
        // sample.
        let installation = Installation::examine(directory, by_path, &samples)?;
        // This fails if a changed key or certificate would keep the process from starting, or its clients from
        // connecting. The closure tells whether the install would change the file of this name.
        require_usable_keys(part, &properties, &wanted, &|name| installation.changes(&directory.join(name)))?;

        // If the installed properties are the package's sample, this is a first install, and no difference is reported.
        let installed = files::read_if_present(&directory.join(part.properties_file()))?;
        let mut difference = Difference::default();
        if let Some(installed) = installed.filter(|installed| !samples.contains(installed)) {
            let (installed, _) = Properties::parse(part.properties_file(), &installed)?.effective();
            let names = wanted.keys().map(String::as_str).filter(|name| *name != part.properties_file());
            let changed_files = Vec::from_iter(names.filter(|name| installation.changes(&directory.join(name))));
            difference = Difference::between(&installed, &properties, &changed_files);
        }
        Ok(Target { part, group, installation, disks, difference })
    }

    fn properties_path(&self) -> PathBuf {
        Path::new(self.part.installed_directory()).join(self.part.properties_file())
    }

    fn state(&self) -> Result<State, Failure> {
        let pid = system::main_pid(self.part)?;
        // This is true if an earlier `install` has begun to format the log directories and has not finished.
        let is_formatting = self.installation.is_formatting();
        // A worker has no disk, so it counts as formatted.
        let disk = self.disks.as_ref().map_or(DiskState::Formatted, |disks| disks.state(is_formatting));
        let has_meta_properties = self.disks.as_ref().is_some_and(LogDirectories::is_any_formatted);
        Ok(State {
            has_changes: self.installation.has_changes(),
            is_running: pid.is_some(),
            needs_restart: pid.is_some_and(|pid| self.installation.needs_restart(pid)),
            has_run: self.installation.has_run(&disk, has_meta_properties),
            disk,
            difference: if self.installation.has_changes() { self.difference.clone() } else { Difference::default() },
        })
    }

    /// Validates the wanted properties, so that a mistake shows before `deploy` has recorded its deployment or changed
    /// any host. It does so only if the process runs, and leaves the warnings to `write_files`.
    fn check_properties(&self) -> Result<(), Failure> {
        if system::main_pid(self.part)?.is_none() {
            return Ok(());
        }
        let check = |staged: &Path| system::check_properties(self.part, staged, Warnings::Omit);
        self.installation.check_in_advance(self.group, &self.properties_path(), &check)
    }

    /// Installs the changed files. The properties are replaced only if a running process would start again with them.
    fn write_files(&mut self) -> Result<(), Failure> {
        let part = self.part;
        let properties = self.properties_path();
        system::restrict_directory(Path::new(part.installed_directory()), self.group)?;
        // A running process would stop at its next restart, perhaps a reboot at night, with properties that are wrong.
        let check = |staged: &Path| match system::main_pid(part)? {
            Some(_) => system::check_properties(part, staged, Warnings::Print),
            None => Ok(()),
        };
        self.installation.apply(self.group, &properties, &check, &|| system::main_pid(part))
    }

    /// Formats the empty log directories. The installation's record notes the start and the end of this, so that the
    /// files of a killed format are recognized.
    fn format(&mut self) -> Result<(), Failure> {
        let Some(disks) = &self.disks else { return Ok(()) };
        self.installation.begin_format()?;
        disks.format(&self.properties_path(), self.group)?;
        self.installation.end_format()
    }

    /// Starts or restarts the process. Fails unless its log directories are formatted for this node.
    fn start(&mut self) -> Result<(), Failure> {
        match self.state()?.disk {
            DiskState::Formatted => {}
            DiskState::Empty(directory) => {
                return Err(Failure::new(format!(
                    "{directory} is not formatted; mount its disk, or pass --format if this is a new node"
                )));
            }
            DiskState::Foreign(reason) | DiskState::Unusable(reason) => return Err(Failure::new(reason)),
        }
        // The unit checks the file too, but only into the journal. A running node's file was checked at its change.
        if self.part == Part::Node && system::main_pid(self.part)?.is_none() {
            system::print_node_warnings(&self.properties_path())?;
        }
        // The start is recorded first, so that a kill in between cannot leave a node with data that seems never to have
        // run.
        self.installation.mark_started()?;
        system::enable_and_restart(self.part)
    }
}
