//! The record of what `install` has put on a host, in the hidden file `.installed` beside those files.
//!
//! A file counts as edited if it matches neither the record nor the wanted content. Before a file is replaced, the
//! record lists both of its versions, so a kill at any point leaves no file that looks edited.
//!
//! A *part* is the node or the Connect worker of a host, and `group` is its Unix group. `CRL` is `crl.pem`, the
//! certificate revocation list.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use issuer::RevocationList;
use serde::{Deserialize, Serialize};
use siphasher::sip128::SipHasher24;
use terminal::exit::Failure;

use super::{DiskState, State};
use crate::setup::files::{self, Readers};
use crate::setup::site::{CLUSTER_ID, CRL};

/// The record's file name. A process that finds this file in its identity directory does not start without `crl.pem`,
/// because it would otherwise accept revoked keys again.
const RECORD: &str = ".installed";
/// The directory with the last version of each file that was removed or replaced. Only root can read it.
const PREVIOUS: &str = ".previous";

/// How far a node has got on this host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Stage {
    #[default]
    New,
    /// `install` has begun to format its disk.
    Formatted,
    Started,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// The hashes of the versions that each file may have. It is one, except during a change.
    files: BTreeMap<PathBuf, BTreeSet<String>>,
    stage: Stage,
    /// A format has begun and not ended, so it may have left files in a log directory.
    is_formatting: bool,
    /// The process that ran when a file changed that it reads only at its start. While it runs, a restart is due, even
    /// if a later `install` finds no change.
    stale_pid: Option<u32>,
}

/// It tells versions apart, and need not resist an attacker: only root can write these files.
fn hash(content: &[u8]) -> String {
    format!("{:032x}", SipHasher24::new().hash(content).as_u128())
}

/// The installed files of one part, and the wanted ones.
pub(super) struct Installation {
    directory: PathBuf,
    record: Record,
    wanted: BTreeMap<PathBuf, Vec<u8>>,
    /// The files to write or to remove, with the hashes of their present contents.
    /// `None` is a file that does not exist yet.
    changes: BTreeMap<PathBuf, Option<String>>,
}

impl Installation {
    /// Compares the installed files with the `wanted` ones, and changes nothing. Fails if a file was edited. A file
    /// that equals one of the `samples`, the package's example configurations, does not count as edited.
    pub(super) fn examine(
        directory: &Path,
        wanted: BTreeMap<PathBuf, Vec<u8>>,
        samples: &[Vec<u8>],
    ) -> Result<Installation, Failure> {
        let record_path = directory.join(RECORD);
        let record: Record = match files::read_if_present(&record_path)? {
            Some(bytes) => {
                serde_json::from_slice(&bytes).map_err(|error| Failure::new(error).about(record_path.display()))?
            }
            None => Record::default(),
        };

        let mut changes = BTreeMap::new();
        let mut edited = Vec::new();
        let paths: BTreeSet<&PathBuf> = wanted.keys().chain(record.files.keys()).collect();
        for path in paths {
            let present = files::read_if_present(path)?;
            let wanted = wanted.get(path);
            let recorded = record.files.get(path).cloned().unwrap_or_default();
            if let Some(present) = present.as_ref().filter(|present| Some(*present) != wanted) {
                if !recorded.contains(&hash(present)) && !samples.contains(present) {
                    edited.push(path.display().to_string());
                } else if let Some(wanted) = wanted.filter(|_| path.ends_with(CRL)) {
                    require_same_ca_and_revocations(path, present, wanted)?;
                }
            }
            // A file that was edited here and then copied to the workstation differs only from the record.
            if present.as_ref() != wanted || recorded != BTreeSet::from_iter(wanted.map(|content| hash(content))) {
                changes.insert(path.clone(), present.as_deref().map(hash));
            }
        }

        if !edited.is_empty() {
            return Err(Failure::new(format!(
                "edited on the host: {}; copy each file into the host's directory on the workstation to keep the edit, \
                 or delete it on the host",
                edited.join(", ")
            )));
        }
        Ok(Installation { directory: directory.to_owned(), record, wanted, changes })
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Whether this file is among the changes.
    pub(super) fn changes(&self, path: &Path) -> bool {
        self.changes.contains_key(path)
    }

    /// Whether a node may have stored data on this host.
    /// `has_meta_properties` is true if any of its log directories is formatted.
    pub(super) fn has_run(&self, disk: &DiskState, has_meta_properties: bool) -> bool {
        match self.record.stage {
            // `install` has not formatted the disk, so something else has, such as a restore.
            Stage::New => has_meta_properties,
            // systemd can start a formatted node without `install`, so a disk that is empty again may have had data.
            Stage::Formatted => !self.record.is_formatting && matches!(disk, DiskState::Empty(_)),
            Stage::Started => true,
        }
    }

    /// Records a start or a format that `install` has not seen, while the disk still shows it.
    pub(super) fn observe(&mut self, state: &State) -> Result<(), Failure> {
        // Another cluster's data must not block the format after the operator has removed it.
        if self.record.stage == Stage::Started || matches!(state.disk, DiskState::Foreign(_)) {
            Ok(())
        // `state.has_run` is true here if something other than `install`, such as a restore, has formatted the disk.
        } else if state.is_running || (self.record.stage == Stage::New && state.has_run) {
            self.mark_started()
        } else if self.record.is_formatting && state.disk == DiskState::Formatted {
            // The format has completed, but `install` was killed before it recorded that.
            self.end_format()
        } else {
            Ok(())
        }
    }

    pub(super) fn is_formatting(&self) -> bool {
        self.record.is_formatting
    }

    /// Whether the process with this id must restart to use the wanted files.
    pub(super) fn needs_restart(&self, pid: u32) -> bool {
        self.record.stale_pid == Some(pid) || self.changes_need_restart()
    }

    fn changes_need_restart(&self) -> bool {
        self.changes.keys().any(|path| self.is_read_at_start(path))
    }

    /// A process reloads its PEM files, but looks only at its start which of them exist.
    fn is_read_at_start(&self, path: &Path) -> bool {
        let is_kept = self.wanted.contains_key(path) && self.record.files.contains_key(path);
        let is_reloaded = is_kept && path.extension().is_some_and(|extension| extension == "pem");
        // Only `install` reads the file with the cluster id.
        !is_reloaded && !path.ends_with(CLUSTER_ID)
    }

    /// Runs `check` on the next version of the file `properties`, and changes nothing. If other files change too, it
    /// may refer to them, so that only [`Installation::apply`] can check it.
    pub(super) fn check_in_advance(
        &self,
        group: u32,
        properties: &Path,
        check: &dyn Fn(&Path) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let is_only_change = self.changes.keys().map(PathBuf::as_path).eq([properties]);
        let Some(content) = self.wanted.get(properties).filter(|_| is_only_change) else { return Ok(()) };
        // `stage` writes the content beside the file under a hidden name, and returns that path.
        let staged = files::stage(properties, content, Readers::Group(group))?;
        let checked = check(&staged);
        files::remove(&staged)?;
        checked
    }

    /// Makes the changes. The configuration file `properties` comes last, and only if `check` accepts its next version,
    /// which may refer to the other files. If `check` rejects it, the files that the process reads only at its start
    /// are put back. `running_pid` returns the id of the process that uses the files, or `None` if it is stopped.
    pub(super) fn apply(
        &mut self,
        group: u32,
        properties: &Path,
        check: &dyn Fn(&Path) -> Result<(), Failure>,
        running_pid: &dyn Fn() -> Result<Option<u32>, Failure>,
    ) -> Result<(), Failure> {
        let needs_restart = self.changes_need_restart();
        let earlier = self.record.clone();
        // The present content of each file to put back if `check` fails. `None` is a file that does not exist.
        let mut undo = BTreeMap::new();
        // The revocation list is never put back, because that would make revoked keys valid again.
        for path in self.changes.keys().filter(|path| self.is_read_at_start(path) && !path.ends_with(CRL)) {
            undo.insert(path.clone(), files::read_if_present(path)?);
        }

        // The record lists the old and the new version of each file before any is written.
        for (path, present) in &self.changes {
            let versions = self.record.files.entry(path.clone()).or_default();
            versions.extend(present.clone());
            versions.extend(self.wanted.get(path).map(|content| hash(content)));
        }
        if needs_restart {
            self.record.stale_pid = running_pid()?;
        }
        self.save()?;
        self.keep_previous_versions()?;

        for path in self.changes.keys().filter(|path| *path != properties) {
            if let Some(content) = self.wanted.get(path) {
                self.write(path, content, group)?;
            }
        }
        // The properties are checked even if only a file that they refer to has changed. Their own change always sets
        // `needs_restart`, so none is skipped here.
        if let Some(content) = self.wanted.get(properties).filter(|_| needs_restart) {
            // `check` reads a hidden copy beside the file, which replaces the file only if it passes.
            let staged = files::stage(properties, content, Readers::Group(group))?;
            if let Err(rejection) = check(&staged) {
                files::remove(&staged)?;
                self.put_back(&undo, &earlier, group, running_pid)?;
                return Err(rejection);
            }
            files::rename(&staged, properties)?;
        }
        // Files are removed last, because the earlier properties may have referred to them.
        for path in self.changes.keys().filter(|path| !self.wanted.contains_key(*path)) {
            files::remove(path)?;
        }

        // The process may have restarted meanwhile, with only some of the changes.
        if needs_restart {
            self.record.stale_pid = running_pid()?;
        }
        self.record.files = self.wanted.iter().map(|(path, content)| (path.clone(), [hash(content)].into())).collect();
        self.changes.clear();
        self.save()
    }

    fn write(&self, path: &Path, content: &[u8], group: u32) -> Result<(), Failure> {
        if path.starts_with(&self.directory) {
            return files::write(path, content, Readers::Group(group));
        }
        // This is systemd's drop-in, which has no secret.
        let parent = path.parent().unwrap_or(path);
        runtime::Disk::os().create_dir_all(parent).map_err(|error| files::cannot("create", parent, &error))?;
        files::write(path, content, Readers::All)
    }

    /// Restores these files and their record, so that the process can start again, and taking back a typo costs no
    /// restart.
    /// `earlier` is the record from before the change, and a content of `None` removes the file.
    fn put_back(
        &mut self,
        contents: &BTreeMap<PathBuf, Option<Vec<u8>>>,
        earlier: &Record,
        group: u32,
        running_pid: &dyn Fn() -> Result<Option<u32>, Failure>,
    ) -> Result<(), Failure> {
        for (path, content) in contents {
            match content {
                Some(content) if files::read_if_present(path)?.as_ref() == Some(content) => {}
                Some(content) => self.write(path, content, group)?,
                None => files::remove(path)?,
            }
            match earlier.files.get(path) {
                Some(versions) => self.record.files.insert(path.clone(), versions.clone()),
                None => self.record.files.remove(path),
            };
        }

        // A process that has started meanwhile may have read the rejected files.
        let pid = running_pid()?;
        // The same process as before is stale only if it was already.
        self.record.stale_pid = if pid == self.record.stale_pid { earlier.stale_pid } else { pid };
        self.save()
    }

    /// Copies the files that are about to be replaced or removed into `PREVIOUS`. The host may have the last copy of a
    /// secret or of edited properties, if the workstation's files were lost.
    fn keep_previous_versions(&self) -> Result<(), Failure> {
        let previous = self.directory.join(PREVIOUS);
        for path in self.changes.keys() {
            let Ok(name) = path.strip_prefix(&self.directory) else { continue };
            let Some(present) = files::read_if_present(path)? else { continue };
            // A renewed key has no further use, and may still be valid, so no copy of it is kept.
            let is_pem = path.extension().is_some_and(|extension| extension == "pem");
            if self.wanted.get(path).is_some_and(|wanted| is_pem || *wanted == present) {
                continue;
            }
            files::create_private_directory(&previous)?;
            files::write(&previous.join(name), &present, Readers::Owner)?;
        }
        Ok(())
    }

    pub(super) fn begin_format(&mut self) -> Result<(), Failure> {
        self.record.stage = self.record.stage.max(Stage::Formatted);
        self.record.is_formatting = true;
        self.save()
    }

    pub(super) fn end_format(&mut self) -> Result<(), Failure> {
        self.record.is_formatting = false;
        self.save()
    }

    /// This precedes a start, so that no kill leaves a node with data unmarked.
    pub(super) fn mark_started(&mut self) -> Result<(), Failure> {
        self.record.stage = Stage::Started;
        self.end_format()
    }

    fn save(&self) -> Result<(), Failure> {
        files::write(&self.directory.join(RECORD), &serde_json::to_vec_pretty(&self.record)?, Readers::Owner)
    }
}

/// A directory from an old backup must not make a stolen key valid again, and that of another cluster must not take
/// the host. While a CA is replaced, the file has the lists of both.
/// So this fails unless the `wanted` revocation lists share a CA with the `present` ones, and keep all their
/// revocations.
fn require_same_ca_and_revocations(path: &Path, present: &[u8], wanted: &[u8]) -> Result<(), Failure> {
    let lists = |content: &[u8]| {
        let parsed = RevocationList::parse_all(&String::from_utf8_lossy(content));
        parsed.map_err(|error| Failure::new(error).about(path.display()))
    };
    let earlier = lists(present)?;
    let lists = lists(wanted)?;
    if !earlier.iter().any(|earlier| lists.iter().any(|list| list.has_issuer_of(earlier))) {
        let directory = path.parent().unwrap_or(path).display();
        return Err(Failure::new(format!(
            "{directory} has the files of a cluster with another CA; check the host's name, or, if that cluster is \
             gone, delete that directory"
        )));
    }
    if lists.iter().any(|list| earlier.iter().any(|earlier| list.undoes(earlier))) {
        return Err(Failure::new(format!(
            "{} revokes certificates that the new list lacks; copy it to private/{CRL} on the workstation",
            path.display()
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use runtime::Random;

    use super::*;

    const NAMES: [&str; 4] = ["server.properties", "node.pem", "public.pem", "proxy.secret"];

    #[test]
    fn empty_disk_counts_as_used_after_a_start_or_a_format_that_install_has_not_seen() {
        let empty = DiskState::Empty(String::new());
        let has_run_after = |history: &str| {
            let temporary = tempfile::tempdir().unwrap();
            let open = || Installation::examine(temporary.path(), BTreeMap::new(), &[]).unwrap();
            for event in history.split_whitespace() {
                let mut installation = open();
                let seen = |disk: DiskState, is_running: bool| State {
                    has_run: open().has_run(&disk, true),
                    disk,
                    is_running,
                    ..State::default()
                };
                match event {
                    "begin" => installation.begin_format().unwrap(),
                    "end" => installation.end_format().unwrap(),
                    "formatted" => installation.observe(&seen(DiskState::Formatted, false)).unwrap(),
                    "running" => installation.observe(&seen(DiskState::Formatted, true)).unwrap(),
                    _ => installation.observe(&seen(DiskState::Foreign(String::new()), true)).unwrap(),
                }
            }
            (open().has_run(&empty, false), open().has_run(&DiskState::Formatted, true))
        };

        assert_eq!(has_run_after("foreign"), (false, true));
        assert_eq!(has_run_after("begin"), (false, false));
        // A killed first deployment must still format the other nodes.
        for history in ["begin end", "begin formatted", "begin end formatted"] {
            assert_eq!(has_run_after(history), (true, false), "{history}");
        }
        for history in ["formatted", "running", "begin running", "begin end running"] {
            assert_eq!(has_run_after(history), (true, true), "{history}");
        }
    }

    #[test]
    fn removed_files_and_replaced_secrets_and_properties_leave_a_copy_for_root() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        let group = directory.metadata().unwrap().gid();
        let install = |names: &[&str], content: &[u8]| {
            let wanted = names.iter().map(|name| (directory.join(name), content.to_vec())).collect();
            let mut installation = Installation::examine(directory, wanted, &[]).unwrap();
            installation.apply(group, &directory.join(NAMES[0]), &|_| Ok(()), &|| Ok(None)).unwrap();
        };
        install(&NAMES, b"first");
        install(&["server.properties", "node.pem", "proxy.secret"], b"second");

        let previous = directory.join(PREVIOUS);
        let expected = ["server.properties", "public.pem", "proxy.secret"];
        let expected = expected.map(|name| (name.to_owned(), b"first".to_vec()));
        assert_eq!(files::read_all(&previous).unwrap(), BTreeMap::from(expected));
        assert_eq!(previous.metadata().unwrap().mode() & 0o077, 0);
    }

    #[test]
    fn properties_are_checked_in_advance_unless_they_may_need_other_new_files() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        let group = directory.metadata().unwrap().gid();
        let properties = directory.join(NAMES[0]);
        let examine = |own: &[u8], secret: &[u8]| {
            let wanted = [(properties.clone(), own.to_vec()), (directory.join("proxy.secret"), secret.to_vec())];
            Installation::examine(directory, wanted.into(), &[]).unwrap()
        };
        let check = |staged: &Path| match files::read(staged)?.as_slice() {
            b"typo" => Err(Failure::new("rejected")),
            _ => Ok(()),
        };
        examine(b"first", b"first").apply(group, &properties, &check, &|| Ok(None)).unwrap();

        assert!(examine(b"typo", b"first").check_in_advance(group, &properties, &check).is_err());
        examine(b"second", b"first").check_in_advance(group, &properties, &check).unwrap();
        examine(b"typo", b"second").check_in_advance(group, &properties, &check).unwrap();
        assert!(!examine(b"first", b"first").has_changes() && !directory.join(".server.properties.new").exists());
    }

    #[test]
    fn rejected_secret_is_put_back_and_costs_no_restart_while_a_new_key_stays() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        let group = directory.metadata().unwrap().gid();
        let properties = directory.join(NAMES[0]);
        let named = |files: &[(&str, &str)]| -> files::Files {
            files.iter().map(|(name, content)| ((*name).to_owned(), content.as_bytes().to_vec())).collect()
        };
        let examine = |files: &[(&str, &str)]| {
            let wanted = named(files).into_iter().map(|(name, content)| (directory.join(name), content));
            Installation::examine(directory, wanted.collect(), &[]).unwrap()
        };
        let first = [(NAMES[0], "1"), ("node.pem", "1"), ("proxy.secret", "1")];
        examine(&first).apply(group, &properties, &|_| Ok(()), &|| Ok(None)).unwrap();

        let wrong = [(NAMES[0], "1"), ("node.pem", "2"), ("proxy.secret", "2"), ("public.pem", "2")];
        examine(&wrong).apply(group, &properties, &|_| Err(Failure::new("rejected")), &|| Ok(Some(7))).unwrap_err();
        let kept = [(NAMES[0], "1"), ("node.pem", "2"), ("proxy.secret", "1")];
        assert_eq!(files::read_all(directory).unwrap(), named(&kept));
        assert!(!examine(&kept).needs_restart(7) && examine(&wrong).needs_restart(7));
    }

    /// Installations that succeed or are interrupted, edits on the host, and restarts, in any order.
    #[test]
    fn only_edits_stop_an_installation_and_no_needed_restart_is_forgotten() {
        for seed in types::test_size::seeds(0..20) {
            let random = Random::seeded(seed);
            let below = |limit: u64| random.next_u64() % limit;
            let temporary = tempfile::tempdir().unwrap();
            let directory = temporary.path();
            let group = directory.metadata().unwrap().gid();
            let properties = directory.join(NAMES[0]);
            // What a process reads only at its start: the other files' contents, and which PEM files exist.
            let read_at_start = || {
                NAMES.map(|name| {
                    let content = files::read_if_present(&directory.join(name)).unwrap();
                    content.map(|content| if name.ends_with(".pem") { Vec::new() } else { content })
                })
            };
            let mut pid = 1;
            let mut loaded = read_at_start();

            for _ in 0..25 {
                let names = NAMES.iter().filter(|name| **name == NAMES[0] || below(8) > 0);
                let wanted: BTreeMap<_, _> =
                    names.map(|name| (directory.join(name), vec![below(5) as u8 / 4])).collect();
                if below(4) == 0 {
                    let earlier = files::read_if_present(&properties).unwrap();
                    files::write(&properties, b"edited", Readers::Owner).unwrap();
                    assert!(Installation::examine(directory, wanted.clone(), &[]).is_err(), "seed {seed}");
                    match earlier {
                        Some(content) => files::write(&properties, &content, Readers::Owner).unwrap(),
                        None => files::remove(&properties).unwrap(),
                    }
                }

                let mut installation = Installation::examine(directory, wanted.clone(), &[]).unwrap();
                let is_interrupted = below(3) == 0;
                let check = |_: &Path| if is_interrupted { Err(Failure::new("interrupted")) } else { Ok(()) };
                if installation.apply(group, &properties, &check, &|| Ok(Some(pid))).is_ok() {
                    let installation = Installation::examine(directory, wanted.clone(), &[]).unwrap();
                    assert!(!installation.has_changes(), "seed {seed}");
                    assert_eq!(files::read_all(directory).unwrap().len(), wanted.len(), "seed {seed}");
                    assert!(installation.needs_restart(pid) || loaded == read_at_start(), "seed {seed}");
                    if below(2) == 0 {
                        pid += 1;
                        loaded = read_at_start();
                        assert!(!installation.needs_restart(pid), "seed {seed}");
                    }
                }
            }
        }
    }
}
