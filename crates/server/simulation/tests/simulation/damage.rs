//! Corrupts or removes the files of a node. The histories of real processes (`cli/tests`) include this file too.

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use batch::Batches;
use runtime::{Disk, Open, Random};

/// What happens to one partition directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    RemovePartition,
    RemoveLastSegment,
    /// The last segment ends at an earlier batch boundary.
    TruncateTail,
    RemoveClosedSegment,
    /// One bit of a closed segment changes, inside or outside the range of a CRC.
    FlipBit,
    /// One bit of a base offset, a length, a leader epoch or a magic byte changes, in any segment.
    FlipHeaderBit,
}

/// The bytes at the start of a batch that its CRC does not cover. The low bytes of each field count several times,
/// because they give plausible values.
const HEADER_BYTES: [usize; 24] = [0, 1, 2, 3, 4, 5, 6, 7, 7, 7, 7, 7, 8, 9, 10, 11, 11, 12, 13, 14, 15, 15, 15, 16];

/// The segment files of a partition that are not empty, oldest first.
pub(super) fn segments(disk: &Disk, partition: &Path) -> Vec<PathBuf> {
    let entries = disk.list(partition).unwrap_or_default().into_iter();
    let logs = entries.filter(|it| it.name.trim_end_matches(".swap").ends_with(".log") && it.length > 0);
    let mut paths: Vec<_> = logs.map(|it| partition.join(it.name)).collect();
    paths.sort();
    paths
}

impl Damage {
    /// Describes what was done. Returns `None` if the partition has no such file.
    pub(super) fn apply(self, disk: &Disk, partition: &Path, random: &Random) -> Option<String> {
        let below = |limit: usize| (random.next_u64() as usize).checked_rem(limit);
        let segments = segments(disk, partition);
        let (last, closed) = segments.split_last()?;
        let path = match self {
            Damage::RemovePartition => {
                disk.remove_dir_all(partition).expect("a directory can be removed");
                disk.sync_dir(partition.parent()?).expect("a directory can be fsynced");
                return Some(format!("{} is removed", partition.display()));
            }
            Damage::RemoveLastSegment | Damage::TruncateTail => last,
            Damage::RemoveClosedSegment | Damage::FlipBit => &closed[below(closed.len())?],
            Damage::FlipHeaderBit if below(2)? == 0 => last,
            Damage::FlipHeaderBit => &segments[below(segments.len())?],
        };
        if matches!(self, Damage::RemoveLastSegment | Damage::RemoveClosedSegment) {
            disk.remove_file(path).expect("a segment can be removed");
            disk.sync_dir(partition).expect("a directory can be fsynced");
            return Some(format!("{} is removed", path.display()));
        }
        // A start must trust the result of an interrupted compaction, whose length and end nothing records.
        if path.extension().is_some_and(|it| it == "swap") {
            return None;
        }
        let bytes = disk.read(path).expect("a segment can be read");
        let sizes: Vec<usize> = Batches::new(&bytes).map_while(Result::ok).map(|it| it.bytes().len()).collect();
        let batch = below(sizes.len())?;
        let start: usize = sizes[..batch].iter().sum();
        let file = disk.open(path, Open::ReadWrite).expect("a segment can be opened");
        let done = if self == Damage::TruncateTail {
            file.set_len(start as u64).expect("a segment can be truncated");
            format!("{} is truncated to {batch} batches", path.display())
        } else {
            let byte =
                if self == Damage::FlipBit { below(sizes[batch])? } else { HEADER_BYTES[below(HEADER_BYTES.len())?] };
            let flipped = [bytes[start + byte] ^ (1 << below(8)?)];
            file.write_all_at(&[IoSlice::new(&flipped)], (start + byte) as u64).expect("a segment can be written");
            format!("{} has a flipped bit in byte {byte} of batch {batch}", path.display())
        };
        file.sync_data().expect("a segment can be fsynced");
        Some(done)
    }
}

/// A copy of a directory tree.
pub(super) enum Backup {
    File(Vec<u8>),
    Directory(Vec<(String, Backup)>),
}

impl Backup {
    /// Copies a directory, without the large reserve file.
    pub(super) fn of(disk: &Disk, directory: &Path) -> Backup {
        let entries = disk.list(directory).expect("a directory can be listed").into_iter();
        let copies = entries.filter(|it| it.name != "vltava-reserve").map(|it| {
            let path = directory.join(&it.name);
            match it.is_dir {
                true => (it.name, Backup::of(disk, &path)),
                false => (it.name, Backup::File(disk.read(&path).expect("a file can be read"))),
            }
        });
        Backup::Directory(copies.collect())
    }

    /// Replaces what is at the path with the copy. The entries with the names in `kept` stay as they are.
    pub(super) fn restore(&self, disk: &Disk, path: &Path, kept: &[&str]) {
        let entries = match self {
            Backup::File(bytes) => return disk.write_durably(path, bytes).expect("a file can be written"),
            Backup::Directory(entries) => entries,
        };
        disk.create_dir_all(path).expect("a directory can be created");
        for old in disk.list(path).expect("a directory can be listed").iter().filter(|it| !kept.contains(&&*it.name)) {
            let remove = if old.is_dir { Disk::remove_dir_all } else { Disk::remove_file };
            remove(disk, &path.join(&old.name)).expect("an entry can be removed");
        }
        for (name, copy) in entries.iter().filter(|(name, _)| !kept.contains(&name.as_str())) {
            copy.restore(disk, &path.join(name), &[]);
        }
        disk.sync_dir(path).expect("a directory can be fsynced");
    }
}
