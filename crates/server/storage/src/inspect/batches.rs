//! Iterates over the batches of a file with their positions, and reports corrupt ranges between them.
//!
//! If a batch's length is plausible, reading continues after the batch, even if it is otherwise invalid. If not, the
//! reader searches for the next position with a header that fits the rest of the file and has a valid CRC.

use std::io;
use std::path::Path;

use batch::{BatchView, HEADER_LENGTH, Header};
use bytes::Bytes;
use runtime::{Disk, File, Open};

use super::Corruption;
use crate::format::padding;
use crate::names;

/// The smallest entry of any format: offset, length and the smallest message of format 0.
const MIN_BATCH_BYTES: u64 = 12 + 14;
/// The read size when searching for the next batch.
const SEARCH_WINDOW: usize = 1 << 20;
/// The largest batch that any broker accepts.
const MAX_BATCH_BYTES: u64 = i32::MAX as u64;

/// An item of a batch file.
#[derive(Clone, Debug)]
pub enum Found {
    /// A batch with a valid length and format. Its CRC is not checked.
    Batch {
        /// The position of the batch.
        position: u64,
        /// The whole batch.
        bytes: Bytes,
    },
    /// Bytes that are not a valid batch.
    Corruption(Corruption),
}

/// A sequential reader of a file of batches.
#[derive(Debug)]
pub struct BatchFile {
    file: File,
    length: u64,
    position: u64,
    /// Only the last segment of a log can have padding.
    may_be_padded: bool,
}

impl BatchFile {
    /// Opens a file for reading.
    pub fn open(disk: &Disk, path: &Path) -> io::Result<BatchFile> {
        let file = disk.open(path, Open::Read)?;
        let length = file.len()?;
        // The length of a padded file is always a multiple of `UNIT`.
        let may_be_padded = length.is_multiple_of(padding::UNIT) && is_last_segment(disk, path);
        Ok(BatchFile { file, length, position: 0, may_be_padded })
    }

    /// The file's length in bytes.
    pub fn len(&self) -> u64 {
        self.length
    }

    /// Returns true if the file is empty.
    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Where the next batch begins.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Continues reading at this position.
    pub fn seek(&mut self, position: u64) {
        self.position = position;
    }

    /// Returns the next item, or `None` at the end of the file.
    pub fn next_found(&mut self) -> io::Result<Option<Found>> {
        if self.position >= self.length {
            return Ok(None);
        }
        let position = self.position;
        let left = self.length - position;
        let mut head = [0; HEADER_LENGTH];
        let read = self.read(position, &mut head)?;
        // A broker may preallocate zeros (padding) after the last batch of a segment. They end the file's batches, and
        // are no corruption.
        if self.may_be_padded && head == [0; HEADER_LENGTH] && self.is_padding(position)? {
            return Ok(None);
        }

        let corrupt = |reason: String| Found::Corruption(Corruption { position, reason });
        // A batch starts with an offset of 8 bytes and a length of 4, which does not count these 12.
        let size = match head[..read].get(8..12).and_then(|bytes| bytes.first_chunk::<4>()) {
            Some(length) => u64::from(u32::from_be_bytes(*length)) + 12,
            None => {
                self.position = self.length;
                return Ok(Some(corrupt(format!("{left} bytes are left, too few for a batch"))));
            }
        };
        if !(MIN_BATCH_BYTES..=MAX_BATCH_BYTES).contains(&size) || size > left {
            return self.skip_to_next(position, left, size).map(Some);
        }

        let mut bytes = vec![0; size as usize];
        let whole = self.read(position, &mut bytes)? == bytes.len();
        self.position = position + size;
        if !whole {
            return Ok(Some(corrupt("the file was truncated while it was being read".to_owned())));
        }
        // `parse_stored` also accepts the record formats 0 and 1.
        match BatchView::parse_stored(&bytes) {
            Ok(_) => Ok(Some(Found::Batch { position, bytes: bytes.into() })),
            Err(error) => Ok(Some(corrupt(format!("{size} bytes are not a valid batch: {error}")))),
        }
    }

    /// Returns true if the zeros that were read here are padding. A running node may have overwritten them since.
    fn is_padding(&self, position: u64) -> io::Result<bool> {
        // `begins_at` checks that the whole rest of the file is zeros. `may_begin_at` checks only the position and the
        // length.
        if padding::begins_at(&self.file, position, self.length)? {
            return Ok(true);
        }
        // If the header is not zero on this second read, a running node has just appended here, which is no corruption.
        Ok(padding::may_begin_at(position, self.length) && !self.are_zeros(position, HEADER_LENGTH as u64)?)
    }

    /// Fills the buffer as far as the file reaches, and returns the number of bytes read.
    fn read(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            match self.file.read_at(&mut buffer[done..], position + done as u64)? {
                0 => break,
                read => done += read,
            }
        }
        Ok(done)
    }

    /// Skips to the next intact batch, or to the end of the file.
    /// `left` is the rest of the file, and `size` the implausible size at `position`. Returns the corruption to report.
    fn skip_to_next(&mut self, position: u64, left: u64, size: u64) -> io::Result<Found> {
        let next = self.find_intact(position + 1)?;
        self.position = next.unwrap_or(self.length);
        let lost = self.position - position;
        let continuation = match next {
            Some(next) => format!("the next batch starts {lost} bytes later, at position {next}"),
            None => format!("no batch was found in the remaining {left} bytes"),
        };
        let zeros = self.are_zeros(position, lost)?;
        let reason = match zeros {
            true => format!(
                "{lost} bytes are zero: blocks that were preallocated or never reached the disk; {continuation}"
            ),
            false => format!("invalid batch size of {size} bytes; {continuation}"),
        };
        Ok(Found::Corruption(Corruption { position, reason }))
    }

    /// The first position at or after `from` at which a batch with a valid CRC starts.
    pub(crate) fn find_intact(&self, from: u64) -> io::Result<Option<u64>> {
        let mut window = vec![0; SEARCH_WINDOW];
        let mut begin = from;
        while begin < self.length {
            let read = self.read(begin, &mut window)?;
            if read < HEADER_LENGTH {
                return Ok(None);
            }
            for index in 0..=read - HEADER_LENGTH {
                let position = begin + index as u64;
                if self.is_intact(position, &window[index..index + HEADER_LENGTH])? {
                    return Ok(Some(position));
                }
            }
            // The windows overlap, so that a header across their border is tried too.
            begin += (read - HEADER_LENGTH + 1) as u64;
        }
        Ok(None)
    }

    /// Returns true if an intact batch starts with this header. Checks the magic byte and the length before it reads
    /// the rest.
    fn is_intact(&self, position: u64, header: &[u8]) -> io::Result<bool> {
        let Ok(header) = Header::parse_stored(header) else { return Ok(false) };
        let size = header.size() as u64;
        if header.base_offset() < 0 || size > self.length - position {
            return Ok(false);
        }
        let mut bytes = vec![0; size as usize];
        let whole = self.read(position, &mut bytes)? == bytes.len();
        Ok(whole && BatchView::parse_stored(&bytes).is_ok_and(|batch| batch.crc_is_valid()))
    }

    /// True if the range is not empty, is inside the file, and has only zeros.
    fn are_zeros(&self, position: u64, count: u64) -> io::Result<bool> {
        let mut window = vec![0; SEARCH_WINDOW];
        let mut at = position;
        let end = position + count;
        while at < end {
            let wanted = (end - at).min(SEARCH_WINDOW as u64) as usize;
            let read = self.read(at, &mut window[..wanted])?;
            if read == 0 || window[..read].iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
            at += read as u64;
        }
        Ok(count > 0)
    }
}

/// Whether no segment in the file's directory has a later name. It is false if the directory cannot be listed.
fn is_last_segment(disk: &Disk, path: &Path) -> bool {
    let directory = path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    let Ok(siblings) = disk.list(directory) else { return false };
    let is_segment = |name: &str| matches!(names::parse_file_name(name), Some((_, names::LOG)));
    // The names have a fixed width, so they sort like their base offsets.
    !siblings.iter().any(|entry| is_segment(&entry.name) && Some(entry.name.as_ref()) > path.file_name())
}

#[cfg(test)]
mod tests {
    use super::*;
    use batch::BatchBuilder;
    use proptest::prelude::*;

    fn batch_at(offset: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(offset);
        builder.append(1, None, Some(b"value"), &[]);
        builder.build().expect("a batch").to_vec()
    }

    fn read_all(content: &[u8]) -> Vec<Found> {
        let disk = Disk::memory();
        let path = Path::new("/t-0/00000000000000000000.log");
        disk.create_dir_all(Path::new("/t-0")).expect("created");
        disk.write_durably(path, content).expect("written");
        let mut file = BatchFile::open(&disk, path).expect("the file exists");
        let mut all = Vec::new();
        while let Some(found) = file.next_found().expect("readable") {
            all.push(found);
        }
        all
    }

    fn positions(found: &[Found]) -> Vec<(u64, bool)> {
        let position = |found: &Found| match found {
            Found::Batch { position, bytes } => (*position, BatchView::parse(bytes).expect("a batch").crc_is_valid()),
            Found::Corruption(corruption) => (corruption.position, false),
        };
        found.iter().map(position).collect()
    }

    #[test]
    fn corrupt_byte_affects_only_one_batch() {
        let first = batch_at(0);
        let second = batch_at(1);
        let mut content = [first.clone(), second.clone(), batch_at(2)].concat();
        content[first.len() + 50] ^= 1;
        let all = read_all(&content);
        let size = first.len() as u64;
        assert_eq!(positions(&all), [(0, true), (size, false), (2 * size, true)]);
    }

    #[test]
    fn next_batch_is_found_after_an_invalid_length() {
        let first = batch_at(0);
        let mut content = [first.clone(), batch_at(1), batch_at(2)].concat();
        content[first.len() + 8] = 0xff;
        let all = read_all(&content);
        let size = first.len() as u64;
        assert_eq!(positions(&all), [(0, true), (size, false), (2 * size, true)]);
        assert!(
            matches!(&all[1], Found::Corruption(corruption) if corruption.reason.contains("the next batch starts"))
        );
    }

    #[test]
    fn trailing_zeros_and_partial_batches_are_reported() {
        let mut content = batch_at(0);
        content.extend([0; 300]);
        let all = read_all(&content);
        assert!(
            matches!(&all[1], Found::Corruption(corruption) if corruption.reason.contains("300 bytes are zero")),
            "{all:?}"
        );
        content.truncate(batch_at(0).len() + 5);
        assert!(
            matches!(&read_all(&content)[1], Found::Corruption(corruption) if corruption.reason.contains("5 bytes are left"))
        );
    }

    #[test]
    fn padding_is_valid_but_zeros_followed_by_data_are_corrupt() {
        let mut content = batch_at(0);
        content.resize(padding::UNIT as usize, 0);
        assert_eq!(positions(&read_all(&content)), [(0, true)]);
        content[9_000] = 1;
        assert!(matches!(&read_all(&content)[1], Found::Corruption(_)));
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_to_their_end(content in prop::collection::vec(any::<u8>(), 0..400)) {
            for found in read_all(&content) {
                if let Found::Corruption(corruption) = found {
                    prop_assert!(corruption.position < content.len() as u64);
                }
            }
        }
    }
}
