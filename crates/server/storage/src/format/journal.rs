//! The journal's files, and the markers that tie its entries to segments. Format version 1; integers are big-endian.
//!
//! ```text
//!  file    frames, each at a multiple of 512 bytes, then whatever an earlier pass has left
//!  frame   version u8 · pass u64 · length u32 · CRC-32C u32 of the entries and the fields before · entries
//!  entry   token u64 · position u64 · length u32 · bytes of the segment
//!  marker  an empty file `<base offset>.journal-<token>.deleted` next to the segment
//! ```
//!
//! A pass fills a file from its start. Its number is random, so the records in an entry cannot imitate a frame.

use std::io;

use runtime::File;
use types::Offset;

use crate::names;

const VERSION: u8 = 1;
/// A frame shares no sector with an earlier one, so a torn write cannot reach that.
pub(crate) const ALIGNMENT: u64 = 512;
/// A writer starts another frame instead of growing one beyond this.
pub(crate) const MAX_FRAME_BYTES: usize = 8 * 1024 * 1024;
const FRAME_HEADER: usize = 17;
const CRC_AT: usize = 13;
const ENTRY_HEADER: usize = 20;
/// The search for a frame behind an invalid one reads this much at once.
const SEARCH_BYTES: usize = 256 * 1024;
const MARKER_PREFIX: &str = "journal-";

/// The marker that makes the entries with this token apply to the segment with this base offset.
pub(crate) fn marker_name(base_offset: Offset, token: u64) -> String {
    names::file_name(base_offset, &format!("{MARKER_PREFIX}{token:016x}{}", names::DELETED))
}

/// The base offset and the token in a marker's name.
pub(crate) fn parse_marker(name: &str) -> Option<(Offset, u64)> {
    let (base_offset, kind) = names::parse_file_name(name)?;
    let digits = kind.strip_prefix(MARKER_PREFIX)?.strip_suffix(names::DELETED)?;
    Some((base_offset, u64::from_str_radix(digits, 16).ok()?))
}

/// Bytes that belong at a position of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry<'a> {
    pub token: u64,
    pub position: u64,
    pub bytes: &'a [u8],
}

/// The entries that one fsync makes durable.
#[derive(Debug)]
pub(crate) struct Frame(Vec<u8>);

impl Frame {
    /// A frame with room for this many entries, which have this many bytes in all.
    pub(crate) fn with_capacity(entries: usize, bytes: usize) -> Frame {
        let capacity = (FRAME_HEADER + entries * ENTRY_HEADER + bytes).min(MAX_FRAME_BYTES);
        let mut buffer = Vec::with_capacity(capacity + ALIGNMENT as usize);
        buffer.resize(FRAME_HEADER, 0);
        Frame(buffer)
    }

    /// Does it stay within `limit` with another entry of this length?
    pub(crate) fn has_room(&self, length: usize, limit: usize) -> bool {
        self.0.len() + ENTRY_HEADER + length <= limit.min(MAX_FRAME_BYTES)
    }

    /// Adds an entry whose bytes `read` supplies. After an error the frame is unchanged.
    pub(crate) fn add<E>(
        &mut self,
        (token, position, length): (u64, u64, usize),
        read: impl FnOnce(&mut [u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let start = self.0.len();
        self.0.extend_from_slice(&token.to_be_bytes());
        self.0.extend_from_slice(&position.to_be_bytes());
        self.0.extend_from_slice(&(length as u32).to_be_bytes());
        self.0.resize(start + ENTRY_HEADER + length, 0);
        read(&mut self.0[start + ENTRY_HEADER..]).inspect_err(|_| self.0.truncate(start))
    }

    /// What it takes in a file.
    pub(crate) fn size(&self) -> u64 {
        (self.0.len() as u64).next_multiple_of(ALIGNMENT)
    }

    /// The bytes to write.
    pub(crate) fn finish(mut self, pass: u64) -> Vec<u8> {
        let length = (self.0.len() - FRAME_HEADER) as u32;
        self.0[0] = VERSION;
        self.0[1..9].copy_from_slice(&pass.to_be_bytes());
        self.0[9..CRC_AT].copy_from_slice(&length.to_be_bytes());
        let crc = checksum(&self.0);
        self.0[CRC_AT..FRAME_HEADER].copy_from_slice(&crc.to_be_bytes());
        self.0.resize(self.size() as usize, 0);
        self.0
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let mut rest = &self.0[FRAME_HEADER..];
        std::iter::from_fn(move || {
            let (token, after) = rest.split_first_chunk()?;
            let (position, after) = after.split_first_chunk()?;
            let (length, after) = after.split_first_chunk()?;
            let (bytes, after) = after.split_at_checked(u32::from_be_bytes(*length) as usize)?;
            rest = after;
            Some(Entry { token: u64::from_be_bytes(*token), position: u64::from_be_bytes(*position), bytes })
        })
    }
}

fn checksum(frame: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(&frame[..CRC_AT]) ^ crc_fast::crc32_iscsi(&frame[FRAME_HEADER..])
}

/// Reads the valid frames of a file's current pass.
pub(crate) struct Frames {
    file: File,
    length: u64,
    position: u64,
    /// The pass in the first frame's header, or zeros in a file that was freed.
    pass: [u8; 8],
    /// A valid frame followed an invalid one. Each frame is fsynced before the next is written, so no torn write
    /// explains that.
    pub has_hole: bool,
}

impl Frames {
    pub(crate) fn new(file: File) -> io::Result<Frames> {
        let mut start = [0; 9];
        file.read_at(&mut start, 0)?;
        let [_, pass @ ..] = start;
        let length = if pass == [0; 8] { 0 } else { file.len()? };
        Ok(Frames { file, length, position: 0, pass, has_hole: false })
    }

    /// Fails with `Unsupported` at a valid frame of a later format.
    pub(crate) fn next(&mut self) -> io::Result<Option<Frame>> {
        let expected = self.position;
        while self.position < self.length {
            if let Some(frame) = self.frame_here()? {
                self.has_hole |= self.position > expected;
                self.position += frame.size();
                return Ok(Some(frame));
            }
            self.position = self.find_header(self.position + ALIGNMENT)?;
        }
        Ok(None)
    }

    fn frame_here(&self) -> io::Result<Option<Frame>> {
        let mut header = [0; FRAME_HEADER];
        self.file.read_at(&mut header, self.position)?;
        let number = |at: usize| u32::from_be_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]]);
        let size = FRAME_HEADER as u64 + u64::from(number(9));
        if header[1..9] != self.pass || size > (self.length - self.position).min(MAX_FRAME_BYTES as u64) {
            return Ok(None);
        }
        let mut bytes = vec![0; size as usize];
        self.file.read_exact_at(&mut bytes, self.position)?;
        if checksum(&bytes) != number(CRC_AT) {
            return Ok(None);
        }
        if header[0] != VERSION {
            let reason = format!("the journal has format version {}; start the version that wrote it", header[0]);
            return Err(io::Error::new(io::ErrorKind::Unsupported, reason));
        }
        Ok(Some(Frame(bytes)))
    }

    /// The next position at which a header names the current pass, or the end of the file.
    fn find_header(&self, mut from: u64) -> io::Result<u64> {
        let mut window = vec![0; SEARCH_BYTES.min(self.length as usize)];
        while from < self.length {
            let count = self.file.read_at(&mut window, from)?;
            let mut sectors = window[..count].chunks(ALIGNMENT as usize);
            if let Some(index) = sectors.position(|sector| sector.get(1..9) == Some(&self.pass[..])) {
                return Ok(from + index as u64 * ALIGNMENT);
            }
            from += window.len() as u64;
        }
        Ok(self.length)
    }
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;
    use std::path::Path;

    use runtime::{Disk, Open};

    use super::*;

    fn frame(pass: u64, token: u64, length: usize) -> Vec<u8> {
        let mut frame = Frame::with_capacity(1, length);
        let fill = |bytes: &mut [u8]| -> io::Result<()> {
            bytes.fill(token as u8);
            Ok(())
        };
        frame.add((token, token * 10, length), fill).unwrap();
        frame.finish(pass)
    }

    /// The tokens of the entries, and whether there is a hole.
    fn read(content: &[u8]) -> io::Result<(Vec<u64>, bool)> {
        let disk = Disk::memory();
        disk.create_dir_all(Path::new("/logs"))?;
        let file = disk.open(Path::new("/logs/journal"), Open::Create)?;
        file.write_all_at(&[IoSlice::new(content)], 0)?;
        let mut frames = Frames::new(file)?;
        let mut tokens = Vec::new();
        while let Some(frame) = frames.next()? {
            for entry in frame.entries() {
                assert!(entry.position == entry.token * 10 && entry.bytes.iter().all(|it| *it == entry.token as u8));
                tokens.push(entry.token);
            }
        }
        Ok((tokens, frames.has_hole))
    }

    #[test]
    fn frames_of_an_earlier_pass_and_a_torn_last_frame_are_ignored() {
        let content = [frame(7, 1, 600), frame(7, 2, 10), frame(6, 3, 10)].concat();
        assert_eq!(read(&content).unwrap(), (vec![1, 2], false));
        for length in 0..1024 + FRAME_HEADER + ENTRY_HEADER + 10 {
            let whole = if length >= FRAME_HEADER + ENTRY_HEADER + 600 { vec![1] } else { vec![] };
            assert_eq!(read(&content[..length]).unwrap(), (whole, false), "{length}");
        }
    }

    #[test]
    fn flipped_bit_costs_one_frame_and_shows_as_a_hole() {
        let content = [frame(7, 1, 10), frame(7, 2, 30), frame(7, 3, 10)].concat();
        for bit in 512 * 8..(512 + FRAME_HEADER + ENTRY_HEADER + 30) * 8 {
            let mut flipped = content.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(read(&flipped).unwrap(), (vec![1, 3], true), "{bit}");
        }
    }

    #[test]
    fn later_format_is_rejected() {
        let mut content = frame(7, 1, 10);
        content[0] = 2;
        let crc = checksum(&content[..FRAME_HEADER + ENTRY_HEADER + 10]);
        content[CRC_AT..FRAME_HEADER].copy_from_slice(&crc.to_be_bytes());
        assert_eq!(read(&content).unwrap_err().kind(), io::ErrorKind::Unsupported);
    }

    #[test]
    fn marker_names_its_segment_and_ends_like_a_file_that_kafka_removes() {
        let name = marker_name(42, 0xab);
        assert_eq!(name, "00000000000000000042.journal-00000000000000ab.deleted");
        assert_eq!(parse_marker(&name), Some((42, 0xab)));
        assert_eq!(parse_marker("00000000000000000042.log.deleted"), None);
    }
}
