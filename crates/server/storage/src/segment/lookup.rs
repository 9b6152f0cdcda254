//! Binary search in an index: in memory for the active segment, and in the index file for all others. The index of a
//! closed segment is not kept in memory.

use std::io;

use runtime::File;

use crate::format::index::IndexEntry;

/// The number of entries that the last step of a file search reads at once.
const PAGE_ENTRIES: usize = 512;

/// The last entry for which `is_before` holds; the entries for which it holds come first.
pub(crate) fn last_in_memory<E: IndexEntry>(entries: &[E], is_before: impl Fn(&E) -> bool) -> Option<E> {
    entries.partition_point(is_before).checked_sub(1).map(|index| entries[index])
}

/// Like [`last_in_memory`], but searches a file.
pub(crate) fn last_in_file<E: IndexEntry>(file: &File, is_before: impl Fn(&E) -> bool) -> io::Result<Option<E>> {
    let mut low = 0;
    let mut high = file.len()? as usize / E::LENGTH;
    // Probe single entries until the remaining range fits in one read. `low` stays on a matching entry, if there is
    // one.
    while high - low > PAGE_ENTRIES {
        let middle = low + (high - low) / 2;
        let mut bytes = vec![0; E::LENGTH];
        read_exact_at(file, &mut bytes, (middle * E::LENGTH) as u64)?;
        if is_before(&E::decode(&bytes)) { low = middle } else { high = middle }
    }
    let mut bytes = vec![0; (high - low) * E::LENGTH];
    read_exact_at(file, &mut bytes, (low * E::LENGTH) as u64)?;
    let entries: Vec<E> = bytes.chunks_exact(E::LENGTH).map(E::decode).collect();
    Ok(last_in_memory(&entries, is_before))
}

/// The last entry of a file.
pub(crate) fn last_of_file<E: IndexEntry>(file: &File) -> io::Result<Option<E>> {
    let Some(last) = (file.len()? as usize / E::LENGTH).checked_sub(1) else { return Ok(None) };
    let mut bytes = vec![0; E::LENGTH];
    read_exact_at(file, &mut bytes, (last * E::LENGTH) as u64)?;
    Ok(Some(E::decode(&bytes)))
}

fn read_exact_at(file: &File, buffer: &mut [u8], position: u64) -> io::Result<()> {
    // A cooperative read hands off the thread's other tasks if the bytes are not in the page cache.
    let is_complete = file.read_cooperatively_at(buffer, position)? == buffer.len();
    if is_complete { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::index::{OffsetEntry, encode};
    use runtime::{Disk, Open};
    use std::io::IoSlice;
    use std::path::Path;

    #[test]
    fn search_in_a_file_equals_search_in_memory() {
        let disk = Disk::memory();
        disk.create_dir_all(Path::new("/i")).unwrap();
        for count in [0u32, 1, 2, 511, 512, 513, 5000] {
            let entries: Vec<_> =
                (0..count).map(|n| OffsetEntry { relative_offset: n * 3 + 1, position: n * 10 }).collect();
            let path = format!("/i/{count}");
            let file = disk.open(Path::new(&path), Open::Create).unwrap();
            file.write_all_at(&[IoSlice::new(&encode(&entries))], 0).unwrap();
            for target in (0..count * 3 + 3).step_by(7).chain([0, 1, u32::MAX]) {
                let is_before = |entry: &OffsetEntry| entry.relative_offset <= target;
                assert_eq!(
                    last_in_file(&file, is_before).unwrap(),
                    last_in_memory(&entries, is_before),
                    "{count} {target}"
                );
            }
            assert_eq!(last_of_file::<OffsetEntry>(&file).unwrap(), entries.last().copied());
        }
    }
}
