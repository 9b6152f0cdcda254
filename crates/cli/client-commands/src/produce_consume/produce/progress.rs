//! The progress of sending files, kept beside the profiles, so that the same command continues after a failure or a kill.
//!
//! A checkpoint lists the acknowledged records, and for each partition the offset after the last of them. Records that
//! were written later have no lower offset, so the next run finds them by reading the topic from there (`arrivals.rs`).
#![expect(clippy::disallowed_methods, reason = "runtime::Disk has no private files, and no locks on them")]

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{Hash, Hasher};
use std::io::{self, BufRead, BufReader, Seek};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use siphasher::sip::SipHasher13;
use terminal::profiles::Store;
use types::{Offset, TopicPartition};
use vltava_client::{Admin, IsolationLevel, OffsetSpec};

use crate::produce_consume::positions::Positions;

/// The maximum length of `Checkpoint::files`. It is limited because each save writes the whole list again.
const MAX_LISTED_FILES: usize = 100;

/// An offset for each partition, by its number.
pub(super) type Offsets = BTreeMap<i32, Offset>;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Checkpoint {
    pub(super) topic_id: String,
    /// A hash of the topic and the path for each of the first files.
    pub(super) files: Vec<u64>,
    /// A hash of the files' content.
    pub(super) version: u64,
    /// A hash of the command's arguments, without `--skip-records`.
    pub(super) command: u64,
    /// The schema ids of the key and the value.
    pub(super) schemas: [Option<i32>; 2],
    /// The value of `--skip-records`.
    pub(super) skipped: Positions,
    /// The skipped and the acknowledged records.
    pub(super) done: Positions,
    /// The skipped and acknowledged records at the end of a run that has left others unacknowledged. The next run uses
    /// this list if its search of the topic finds fewer.
    pub(super) acknowledged: Positions,
    /// The end offsets before the first record of the files.
    pub(super) starts: Offsets,
    /// Where records that `done` lacks may be. It is empty if there are none.
    pub(super) unlisted_from: Offsets,
}

impl Checkpoint {
    fn encode(&self) -> String {
        let fields = json!({
            "topic_id": self.topic_id, "version": self.version, "command": self.command, "done": self.done.to_string(),
            "skipped": self.skipped.to_string(), "starts": self.starts, "unlisted_from": self.unlisted_from,
            "schemas": self.schemas, "acknowledged": self.acknowledged.to_string(), "files": self.files,
        });
        format!("{fields}\n")
    }

    /// `None` for a line that is no checkpoint. `files`, `schemas` and `acknowledged` may be absent.
    fn decode(line: &str) -> Option<Checkpoint> {
        let mut fields: Value = serde_json::from_str(line).ok()?;
        Some(Checkpoint {
            topic_id: fields["topic_id"].as_str()?.to_owned(),
            files: serde_json::from_value(fields["files"].take()).unwrap_or_default(),
            version: fields["version"].as_u64()?,
            command: fields["command"].as_u64()?,
            skipped: Positions::parse(fields["skipped"].as_str()?).ok()?,
            done: Positions::parse(fields["done"].as_str()?).ok()?,
            schemas: serde_json::from_value(fields["schemas"].take()).unwrap_or_default(),
            acknowledged: fields["acknowledged"]
                .as_str()
                .and_then(|text| Positions::parse(text).ok())
                .unwrap_or_default(),
            starts: serde_json::from_value(fields["starts"].take()).ok()?,
            unlisted_from: serde_json::from_value(fields["unlisted_from"].take()).ok()?,
        })
    }
}

/// The locked file with the checkpoint of one topic and one list of files.
pub(super) struct Progress {
    file: File,
    path: PathBuf,
    pub(super) checkpoint: Checkpoint,
}

impl Progress {
    /// Opens and locks the checkpoint's file for sending `files` to `topic`. Returns `None` if one of `files` cannot be
    /// read, if there is no writable directory, or if a running command holds the lock.
    /// The new checkpoint has only the hashes of this run. `earlier` reads the saved one.
    pub(super) fn open(brokers: &[String], topic: &str, files: &[PathBuf]) -> Option<Progress> {
        // `name` identifies the cluster, the topic and all paths, and names the checkpoint's file. `version` covers the
        // content.
        let mut name = SipHasher13::new();
        let mut version = SipHasher13::new();
        (brokers, topic).hash(&mut name);
        let of_topic = name;
        let mut listed = Vec::new();
        for path in files {
            let mut of_file = of_topic;
            let canonical = path.canonicalize().ok()?;
            [&mut name, &mut of_file].into_iter().for_each(|hasher| canonical.as_os_str().as_bytes().hash(hasher));
            if listed.len() < MAX_LISTED_FILES {
                listed.push(of_file.finish());
            }
            hash_content(path, &mut version).ok()?;
        }

        // The hash lets a later run recognize the same command. `--skip-records` is compared separately, through
        // `Checkpoint::skipped`.
        let mut command = SipHasher13::new();
        let mut words = std::env::args_os().skip(1);
        while let Some(word) = words.next() {
            match word.as_bytes().strip_prefix(b"--skip-records") {
                // The flag's value is the next argument. In the arm below, it is attached with `=`.
                Some(b"") => drop(words.next()),
                Some(_) => {}
                None => word.as_bytes().hash(&mut command),
            }
        }

        let directory = directory()?;
        let path = directory.join(format!("{:016x}.json", name.finish()));
        // If this exact list has no checkpoint, that of an unfinished run with a file in common is used.
        let path = if path.exists() { path } else { with_common_file(&directory, &listed).unwrap_or(path) };
        let file = File::options().read(true).write(true).create(true).truncate(false).open(&path).ok()?;
        // The lock lasts as long as the file is open.
        file.try_lock().ok()?;
        let checkpoint =
            Checkpoint { files: listed, version: version.finish(), command: command.finish(), ..Checkpoint::default() };
        Some(Progress { file, path, checkpoint })
    }

    /// The checkpoint of an earlier run that did not finish.
    pub(super) fn earlier(&self) -> Option<Checkpoint> {
        // Another run may have finished between the opening and the locking.
        self.is_saved().then_some(())?;
        (&self.file).rewind().ok()?;
        Checkpoint::decode(&BufReader::new(&self.file).lines().next()?.ok()?)
    }

    /// Overwrites the first line in one write, so a kill leaves the old checkpoint or the new one.
    pub(super) fn save(&self) {
        if self.file.write_all_at(self.checkpoint.encode().as_bytes(), 0).is_err() {
            // An outdated checkpoint would promise more than the next run can keep.
            self.delete();
        }
    }

    /// Removes the checkpoint's file. If it has no link any more, the path may belong to another run, and is left
    /// alone.
    pub(super) fn delete(&self) {
        if self.file.metadata().is_ok_and(|metadata| metadata.nlink() > 0) {
            // The directory was writable a moment ago, and the records are sent either way.
            let _ = std::fs::remove_file(&self.path);
        }
    }

    /// Whether the file has a checkpoint, and has not been deleted since it was opened.
    pub(super) fn is_saved(&self) -> bool {
        self.file.metadata().is_ok_and(|metadata| metadata.nlink() > 0 && metadata.len() > 0)
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        // `open` has created an empty file, which must not stay behind.
        if !self.is_saved() {
            self.delete();
        }
    }
}

/// An unfinished load of one of these files. A pattern such as `*.csv` may match other files on a second try.
/// `files` are hashes as in `Checkpoint::files`. Returns the path of that load's checkpoint.
fn with_common_file(directory: &Path, files: &[u64]) -> Option<PathBuf> {
    let earlier = |path: &Path| Checkpoint::decode(&BufReader::new(File::open(path).ok()?).lines().next()?.ok()?);
    let mut paths = std::fs::read_dir(directory).ok()?.flatten().map(|entry| entry.path());
    paths.find(|path| earlier(path).is_some_and(|checkpoint| checkpoint.files.iter().any(|file| files.contains(file))))
}

fn hash_content(path: &Path, hasher: &mut SipHasher13) -> io::Result<()> {
    let mut file = BufReader::with_capacity(1 << 16, File::open(path)?);
    loop {
        let bytes = file.fill_buf()?;
        let length = bytes.len();
        if length == 0 {
            // The length separates this file's content from the next one's.
            hasher.write_u64(file.stream_position()?);
            return Ok(());
        }
        hasher.write(bytes);
        file.consume(length);
    }
}

/// The directory of the checkpoints, beside the profiles. It is created for its owner alone.
fn directory() -> Option<PathBuf> {
    let directory = Store::find().ok()?.directory().join("unfinished");
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory).ok()?;
    Some(directory)
}

/// Saves a list that is too long for a message, and returns its path.
pub(super) fn save_list(done: &Positions) -> Option<PathBuf> {
    let path = directory()?.join(format!("{:016x}.txt", runtime::Random::system().next_u64()));
    std::fs::write(&path, done.to_string()).ok().map(|()| path)
}

/// The topic's id, and these offsets of the partitions whose leaders respond.
pub(super) async fn offsets(admin: &Admin, topic: &str, spec: OffsetSpec) -> Option<(String, Offsets)> {
    let described = admin.describe_topics([topic]).await.into_values().next()?.ok()?;
    let led = described.partitions.iter().filter(|partition| partition.leader.is_some());
    let specs = led.map(|led| (TopicPartition::new(topic, led.partition), spec));
    let listed = admin.list_offsets(specs, IsolationLevel::ReadUncommitted).await;
    let offsets =
        listed.into_iter().filter_map(|(partition, outcome)| Some((partition.partition, outcome.ok()?.offset?)));
    Some((described.id.to_string(), offsets.collect()))
}
