//! Finds the rows of keys in an upsert table's files.
//!
//! Data files never change, so the index of one is valid for as long as the file is in the table, whoever wrote it and
//! whichever commits have failed. A file is indexed when it is first seen, from its key column. So a takeover, a merge and
//! another engine's rewrite need no code of their own. Deleted rows stay in the index, and deleting them again does nothing.
//!
//! The entries are in one anonymous local file, in sorted runs. Hashes are uniform, so an entry's hash gives its slot in a
//! run, or a slot shortly before it, and nothing of a run is in memory.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::hash::Hasher;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use iceberg::data_file::DataReader;
use iceberg::{DataFile, Files, LiveFiles, Schema};
use siphasher::sip128::{Hasher128, SipHasher13};

use super::key_types::identity_by_value;
use super::{KeyNames, Target};
use crate::error::Result;
use crate::options::Mode;
use crate::progress::Progress;
use crate::rows::{KafkaColumn, kafka_field};
use crate::values::debezium::key_payload;

/// A run is sorted in memory.
pub(crate) const MAX_RUN_ENTRIES: usize = 1 << 19;
const ENTRY_BYTES: usize = 16;
/// The slots of one read or write: few for a single key, and many for a sequential pass.
const SHORT_WINDOW: usize = 64;
const LONG_WINDOW: usize = 4096;
/// The local file is rewritten when more than half of it, and more than this, is garbage.
const MIN_GARBAGE_BYTES: u64 = 4 << 20;

/// From the top: 80 bits of a key's hash, a number of 32 bits, and 16 bits of the topic's partition. It is never 0.
///
/// The hash has a secret random key, so a producer cannot make two record keys collide.
pub(super) type Entry = u128;

pub(super) fn hash_of(entry: Entry) -> Entry {
    entry >> 48 << 48
}

/// The entry's number. In this index, it is the row's position in its data file.
pub(super) fn number_of(entry: Entry) -> u32 {
    (entry >> 16) as u32
}

pub(super) fn with_number(entry: Entry, number: u32) -> Entry {
    hash_of(entry) | Entry::from(number) << 16 | Entry::from(entry as u16)
}

pub(super) fn partition_of(entry: Entry) -> i32 {
    (entry as u16).into()
}

#[derive(Clone)]
pub(crate) struct KeyHasher {
    keyed: SipHasher13,
    /// The renames of the key's columns. Hashes can be compared only if they were made with the same renames.
    pub(super) names: Arc<KeyNames>,
    /// Whether keys in JSON are compared by their values. This must be the same for comparable hashes too.
    pub(super) compares_values: bool,
}

impl KeyHasher {
    /// The same hasher with the renames and the comparison of keys that a table's progress has.
    pub(super) fn for_table(self, progress: &Progress) -> KeyHasher {
        let compares_values = progress.key_types.compares_values;
        KeyHasher { names: Arc::new(progress.key_names.clone()), compares_values, ..self }
    }

    /// The entry of a record's key, with the number 0. Keys that belong to the same row have the same hash.
    #[inline]
    pub(super) fn hash(&self, mode: Mode, partition: i32, key: &[u8]) -> Entry {
        let mut hasher = self.keyed;
        match mode {
            // After a change of the keys' schema, keys in JSON are compared by their values, so `1` and `"1"` are one
            // key.
            _ if self.compares_values
                && let Some(identity) = identity_by_value(mode, &self.names, key) =>
            {
                hasher.write(&identity);
            }
            // Such a key is a plain 64-bit number, which has neither a schema nor names.
            Mode::ChangesByNumber if key.len() == size_of::<i64>() => hasher.write(key),
            // The key of a change event counts without its schema, and with the names that its columns had first.
            Mode::Changes | Mode::ChangesByNumber => hasher.write(&self.names.identity(key_payload(key))),
            Mode::Upsert => hasher.write(key),
            Mode::Append | Mode::UpsertByPartition => {
                hasher.write_i32(partition);
                hasher.write(key);
            }
        }
        // The hash's lowest bit is always set, because an entry of 0 marks an empty slot.
        hash_of(hasher.finish128().as_u128()) | 1 << 48 | Entry::from(partition as u16)
    }
}

#[derive(Clone, Copy)]
pub(super) struct Run {
    /// The position in the local file.
    start: u64,
    /// The hashes are spread over this many slots. Some entries lie behind them.
    spread: usize,
    slots: usize,
}

impl Run {
    /// The first slot that the entry can have: the top 64 bits of its hash, scaled to `spread`.
    fn home(&self, entry: Entry) -> usize {
        (((entry >> 64) * self.spread as u128) >> 64) as usize
    }

    fn bytes(&self) -> u64 {
        (self.slots * ENTRY_BYTES) as u64
    }
}

/// An anonymous local file with sorted runs of entries.
pub(super) struct RunFile {
    directory: PathBuf,
    /// The first run creates it.
    file: Option<File>,
    end: u64,
}

impl RunFile {
    pub(super) fn new(directory: PathBuf) -> RunFile {
        RunFile { directory, file: None, end: 0 }
    }

    /// Sorts the entries, appends them to the file as one run, and empties `entries`.
    pub(super) fn write_run(&mut self, entries: &mut Vec<Entry>) -> io::Result<Run> {
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(tempfile::tempfile_in(&self.directory)?),
        };
        entries.sort_unstable();
        // A fifth of the slots stays empty, which keeps each entry close to its home slot.
        let mut run = Run { start: self.end, spread: entries.len() + entries.len() / 4, slots: 0 };
        let mut buffer = Vec::new();
        for window in entries.chunks(LONG_WINDOW) {
            let position = run.start + run.bytes();
            buffer.clear();
            for entry in window {
                // Empty slots pad the run up to the entry's home. If that is taken, the entry gets the next slot.
                let empty = run.home(*entry).saturating_sub(run.slots);
                buffer.resize(buffer.len() + empty * ENTRY_BYTES, 0);
                buffer.extend(entry.to_le_bytes());
                run.slots += empty + 1;
            }
            file.write_all_at(&buffer, position)?;
        }
        entries.clear();
        self.end += run.bytes();
        Ok(run)
    }

    /// Appends the run's entries that have one of these keys, which are sorted.
    pub(super) fn find(&self, run: &Run, keys: &[impl Copy + Into<Entry>], found: &mut Vec<Entry>) -> io::Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        let mut window = Vec::new();
        // If short reads for all keys would cover more than a quarter of the run, long ones are used.
        let window_slots = if keys.len() * 4 * SHORT_WINDOW > run.slots { LONG_WINDOW } else { SHORT_WINDOW };
        let mut loaded = 0..0;
        for key in keys.iter().map(|key| hash_of((*key).into())) {
            for slot in run.home(key)..run.slots {
                if !loaded.contains(&slot) {
                    loaded = slot..run.slots.min(slot + window_slots);
                    window.resize(loaded.len() * ENTRY_BYTES, 0);
                    file.read_exact_at(&mut window, run.start + (slot * ENTRY_BYTES) as u64)?;
                }
                let entry = Entry::from_le_bytes(window.as_chunks().0[slot - loaded.start]);
                // The entries are sorted and never precede their homes, so an empty slot or a higher hash ends the
                // search.
                if entry == 0 || hash_of(entry) > key {
                    break;
                }
                if hash_of(entry) == key {
                    found.push(entry);
                }
            }
        }
        Ok(())
    }
}

pub(crate) struct KeyIndex {
    hasher: KeyHasher,
    local: RunFile,
    /// By the URL of the data file.
    runs: HashMap<String, Vec<Run>>,
    /// By the URL of the data file: the number of its rows without `_kafka`, the column with a record's partition and
    /// key.
    foreign_rows: HashMap<String, u64>,
}

impl KeyIndex {
    pub(crate) fn new(directory: PathBuf, secret: [u8; 16]) -> KeyIndex {
        let hasher =
            KeyHasher { keyed: SipHasher13::new_with_key(&secret), names: Arc::default(), compares_values: false };
        KeyIndex { hasher, local: RunFile::new(directory), runs: HashMap::new(), foreign_rows: HashMap::new() }
    }

    pub(super) fn hasher(&self) -> KeyHasher {
        self.hasher.clone()
    }

    /// The rows of the indexed files that another engine has written without `_kafka`.
    pub(super) fn foreign_rows(&self) -> u64 {
        self.foreign_rows.values().sum()
    }

    /// Indexes the data files that are new, and forgets those that are gone.
    pub(super) async fn follow(&mut self, live: &LiveFiles, target: &Target) -> Result<()> {
        let hasher = &target.upserts.hasher;
        // The table compares its keys in another way now, so all files must be indexed again.
        if self.hasher.names != hasher.names || self.hasher.compares_values != hasher.compares_values {
            self.hasher = hasher.clone();
            self.runs.clear();
        }

        let schema = &target.rows.schema;
        let paths: HashSet<&str> = live.data.iter().map(|data| data.file.path.as_str()).collect();
        self.runs.retain(|path, _| paths.contains(path.as_str()));
        self.foreign_rows.retain(|path, _| paths.contains(path.as_str()));
        self.compact()?;

        let ids = [KafkaColumn::Partition, KafkaColumn::Key].map(|column| kafka_field(schema, column).id);
        let keys = schema.project(|leaf| ids.contains(&leaf.id));
        for data in &live.data {
            if !self.runs.contains_key(&data.file.path) {
                let runs = self.index(&data.file, &target.files, &keys, target.mode).await?;
                self.runs.insert(data.file.path.clone(), runs);
            }
        }
        Ok(())
    }

    /// Reads a data file's keys, and writes them to runs, each with its row's position in the file. The schema `keys`
    /// has only the Kafka partition and the record key, in that order, which are fields of the table's column `_kafka`.
    /// `mode` decides which record keys count as the same row.
    async fn index(&mut self, file: &DataFile, files: &Files, keys: &Schema, mode: Mode) -> Result<Vec<Run>> {
        let mut reader = DataReader::open(files, file, keys).await?;
        let mut runs = Vec::new();
        let mut entries = Vec::new();
        let mut position = 0_u32;
        let mut foreign_rows = 0;

        while let Some(batch) = reader.next().await? {
            let partitions = &batch.columns[0];
            let keys = &batch.columns[1];
            // `words` has a column's integers, one for each value that is not null. Only a foreign row, which another
            // engine has written without `_kafka`, lacks a partition.
            foreign_rows += (batch.rows - partitions.words().len()) as u64;
            // A span has the positions of one row's values in the column. For a null, that range is empty.
            for (partition, key) in partitions.spans().zip(keys.spans()) {
                // A row without a key gets no entry, because no record can replace it.
                if let ([partition], Some(key)) = (&partitions.words()[partition.values], key.values.last()) {
                    entries.push(with_number(self.hasher.hash(mode, *partition as i32, keys.bytes_at(key)), position));
                }
                position += 1;
                if entries.len() == MAX_RUN_ENTRIES {
                    runs.push(self.local.write_run(&mut entries)?);
                }
            }
        }

        runs.push(self.local.write_run(&mut entries)?);
        if foreign_rows > 0 {
            self.foreign_rows.insert(file.path.clone(), foreign_rows);
        }
        Ok(runs)
    }

    /// Copies the runs that are still used to a new local file, if the old one is mostly garbage. A failure changes
    /// nothing.
    fn compact(&mut self) -> io::Result<()> {
        let used: u64 = self.runs.values().flatten().map(Run::bytes).sum();
        let Some(old) = self.local.file.as_ref().filter(|_| self.local.end - used > used.max(MIN_GARBAGE_BYTES)) else {
            return Ok(());
        };

        let new = tempfile::tempfile_in(&self.local.directory)?;
        let mut runs = self.runs.clone();
        let mut end = 0;
        let mut buffer = vec![0; LONG_WINDOW * ENTRY_BYTES];
        for run in runs.values_mut().flatten() {
            for offset in (0..run.bytes()).step_by(buffer.len()) {
                let part = &mut buffer[..(LONG_WINDOW * ENTRY_BYTES).min((run.bytes() - offset) as usize)];
                old.read_exact_at(part, run.start + offset)?;
                new.write_all_at(part, end + offset)?;
            }
            run.start = end;
            end += run.bytes();
        }

        self.local.file = Some(new);
        self.local.end = end;
        self.runs = runs;
        Ok(())
    }

    /// The rows of an indexed file that have one of these keys, which are sorted. Each result is the key's hash with the
    /// row's position.
    pub(super) fn find(&self, data: &DataFile, keys: &[impl Copy + Into<Entry>]) -> io::Result<Vec<Entry>> {
        let mut found = Vec::new();
        for run in self.runs.get(&data.path).into_iter().flatten() {
            self.local.find(run, keys, &mut found)?;
        }
        Ok(found)
    }
}
