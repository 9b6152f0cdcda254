//! The journal's files, and the markers that tie its entries to segments. Format version 1; integers are big-endian.
//!
//! ```text
//!  file    frames, each at a multiple of 512 bytes, then whatever an earlier pass has left
//!  frame   version u8 · pass u64 · length u32 · CRC-32C u32 of the entries and the fields before · entries
//!  entry   token u64 · position u64 · length u32 · bytes of the segment
//!  marker  an empty file `<base offset>.journal-<token>.deleted` next to the segment
//! ```
//!
//! A pass fills a file from its start. Its number is random, so the records in an entry cannot imitate a frame. A file
//! that no log depends on starts with an empty frame of pass 0, which a zeroed sector cannot be mistaken for.

use std::io;
use std::path::{Path, PathBuf};

use runtime::{Disk, File};
use types::Offset;

use crate::names::{self, DirectoryName};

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
/// Records can look like headers, so the search for the pass of a file with an invalid start tries only this many.
const MAX_CANDIDATES: usize = 256;
const FREE_PASS: u64 = 0;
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

/// A segment with a marker.
pub(crate) struct Target {
    pub token: u64,
    pub path: PathBuf,
}

/// The segments of a log directory that have a marker, in the order of their paths. An error names its directory.
pub(crate) fn targets(disk: &Disk, directory: &Path) -> Result<Vec<Target>, (PathBuf, io::Error)> {
    let list = |path: &Path| disk.list(path).map_err(|error| (path.to_owned(), error));
    let mut targets = Vec::new();
    for entry in list(directory)? {
        if !entry.is_dir || !matches!(names::parse_directory(&entry.name), DirectoryName::Partition(_)) {
            continue;
        }
        let home = directory.join(&entry.name);
        let files = list(&home)?;
        for (base_offset, token) in files.iter().filter_map(|file| parse_marker(&file.name)) {
            let name = names::file_name(base_offset, names::LOG);
            // Retention may have deleted it.
            if files.iter().any(|file| file.name == name) {
                targets.push(Target { token, path: home.join(name) });
            }
        }
    }
    Ok(targets)
}

/// Bytes that belong at a position of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry<'a> {
    pub token: u64,
    pub position: u64,
    pub bytes: &'a [u8],
}

impl Entry<'_> {
    /// Does the segment have these bytes?
    pub(crate) fn is_in(&self, segment: &File) -> bool {
        let mut found = vec![0; self.bytes.len()];
        segment.read_exact_at(&mut found, self.position).is_ok() && found == self.bytes
    }
}

/// The first sector of a file that no log depends on.
pub(crate) fn free_sector() -> Vec<u8> {
    Frame::with_capacity(0, 0).finish(FREE_PASS)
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

#[derive(Clone, Copy)]
struct Header {
    version: u8,
    pass: u64,
    /// The bytes of the frame, without its padding.
    size: u64,
    crc: u32,
}

impl Header {
    fn parse(bytes: &[u8]) -> Option<Header> {
        let (version, rest) = bytes.split_first()?;
        let (pass, rest) = rest.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let size = FRAME_HEADER as u64 + u64::from(u32::from_be_bytes(*length));
        let crc = u32::from_be_bytes(*rest.first_chunk()?);
        let header = Header { version: *version, pass: u64::from_be_bytes(*pass), size, crc };
        (size <= MAX_FRAME_BYTES as u64).then_some(header)
    }
}

/// Reads the valid frames of a file's current pass.
pub(crate) struct Frames {
    file: File,
    length: u64,
    position: u64,
    pass: u64,
    /// The position of the first invalid frame that a valid one followed. Each frame is fsynced before the next is
    /// written, so no torn write explains that.
    pub hole: Option<u64>,
}

impl Frames {
    pub(crate) fn new(file: File) -> io::Result<Frames> {
        let length = file.len()?;
        let mut frames = Frames { file, length, position: 0, pass: FREE_PASS, hole: None };
        frames.pass = frames.current_pass()?;
        Ok(frames)
    }

    /// Fails with `Unsupported` at a valid frame of a later format.
    pub(crate) fn next(&mut self) -> io::Result<Option<Frame>> {
        let expected = self.position;
        while self.pass != FREE_PASS && self.position < self.length {
            if let Some(header) = self.header_at(self.position)?.filter(|it| it.pass == self.pass)
                && let Some(frame) = self.frame_at(self.position, header)?
            {
                self.hole = self.hole.or((self.position > expected).then_some(expected));
                self.position += frame.size();
                return Ok(Some(frame));
            }
            self.position = self.find_header(self.position + ALIGNMENT, |it| it.pass == self.pass)?;
        }
        Ok(None)
    }

    /// The pass in the first header, unless that header is corrupt.
    fn current_pass(&self) -> io::Result<u64> {
        let first = self.header_at(0)?;
        if let Some(first) = first
            && self.frame_at(0, first)?.is_some()
        {
            return Ok(first.pass);
        }
        let later = self.pass_of_later_frame()?;
        let Some(first) = first.filter(|it| it.version == VERSION) else { return Ok(later) };
        // A torn first frame has an intact header, and the frames behind it belong to the pass before.
        let has_corrupt_pass = self.frame_at(0, Header { pass: later, ..first })?.is_some();
        Ok(if has_corrupt_pass { later } else { first.pass })
    }

    /// The pass of the first valid frame behind the first sector.
    fn pass_of_later_frame(&self) -> io::Result<u64> {
        let mut position = 0;
        for _ in 0..MAX_CANDIDATES {
            position = self.find_header(position + ALIGNMENT, |it| it.version == VERSION)?;
            let Some(header) = self.header_at(position)? else { break };
            if self.frame_at(position, header)?.is_some() {
                return Ok(header.pass);
            }
        }
        Ok(FREE_PASS)
    }

    fn header_at(&self, position: u64) -> io::Result<Option<Header>> {
        let mut bytes = [0; FRAME_HEADER];
        let count = self.file.read_at(&mut bytes, position)?;
        Ok(Header::parse(&bytes[..count]))
    }

    /// The frame at this position, if it is valid with this header.
    fn frame_at(&self, position: u64, header: Header) -> io::Result<Option<Frame>> {
        if position + header.size > self.length {
            return Ok(None);
        }
        let mut bytes = vec![0; header.size as usize];
        self.file.read_exact_at(&mut bytes, position)?;
        bytes[1..9].copy_from_slice(&header.pass.to_be_bytes());
        if checksum(&bytes) != header.crc {
            return Ok(None);
        }
        if header.version != VERSION {
            let reason = format!("the journal has format version {}; start the version that wrote it", header.version);
            return Err(io::Error::new(io::ErrorKind::Unsupported, reason));
        }
        Ok(Some(Frame(bytes)))
    }

    /// The next position with such a header, or the end of the file.
    fn find_header(&self, mut from: u64, is_wanted: impl Fn(Header) -> bool) -> io::Result<u64> {
        let mut window = vec![0; SEARCH_BYTES.min(self.length as usize)];
        while from < self.length {
            let count = self.file.read_at(&mut window, from)?;
            let mut sectors = window[..count].chunks(ALIGNMENT as usize);
            if let Some(index) = sectors.position(|sector| Header::parse(sector).is_some_and(&is_wanted)) {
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

    use runtime::Open;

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
        Ok((tokens, frames.hole.is_some()))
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
    fn corrupt_first_sector_costs_one_frame_and_shows_as_a_hole() {
        let content = [frame(7, 1, 10), frame(7, 2, 30), frame(7, 3, 10)].concat();
        for bit in 0..(FRAME_HEADER + ENTRY_HEADER + 10) * 8 {
            let mut flipped = content.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(read(&flipped).unwrap(), (vec![2, 3], true), "{bit}");
        }
        for byte in [0, 1, 0xff] {
            assert_eq!(read(&[&[byte; 512], &content[512..]].concat()).unwrap(), (vec![2, 3], true), "{byte}");
        }
    }

    #[test]
    fn freed_file_and_a_torn_first_frame_of_the_next_pass_are_no_hole() {
        let earlier = [frame(6, 1, 600), frame(6, 2, 10), frame(6, 3, 10)].concat();
        for first_sector in [&free_sector()[..], &frame(7, 4, 900)[..512]] {
            assert_eq!(read(&[first_sector, &earlier[512..]].concat()).unwrap(), (vec![], false));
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
