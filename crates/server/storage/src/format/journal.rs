//! The journal's files and markers. Format version 2; integers are big-endian.
//!
//! The journal is a log directory's write-ahead log. It has copies of the batches that were appended to segments, and
//! startup writes them back after a power failure. A *token* is a number that stands for one segment in the entries.
//!
//! ```text
//!  file    frames, each at a multiple of 512 bytes, then whatever an earlier pass has left
//!  frame   version u8 · pass u64 · length u32 · CRC-32C u32 of the entries and the fields before · entries
//!  entry   kind u8 · token u64 · the fields of its kind
//!    1     segment:   base offset i64 · topic id · length u32 · the name of the partition's directory
//!    2     batches:   position u64 · previous batch · length u32 · bytes of the segment
//!    3     withdrawn: no fields
//!  previous batch     base offset i64 · leader epoch i32 · CRC u32 · size u32
//!  marker  an empty file `<base offset>.journal-<token>.deleted` next to the segment
//! ```
//!
//! Version 1 has only batches, as `token u64 · position u64 · length u32 · bytes`, and only the marker names their
//! segment. The marker also makes a build that reads only version 1 open the journal, and reject it.
//!
//! A pass fills a file from its start. Its number is random, so the records in an entry cannot imitate a frame. A file
//! that no log depends on starts with an empty frame of pass 0, which is distinct from a zeroed sector.

use std::io;

use batch::Header as BatchHeader;
use runtime::File;
use types::{LeaderEpoch, Offset, TopicPartition, Uuid};

use crate::names;

const VERSION: u8 = 2;
const FIRST_VERSION: u8 = 1;
const SEGMENT: u8 = 1;
const BATCHES: u8 = 2;
const WITHDRAWN: u8 = 3;
/// Frames never share a sector, so a torn write cannot corrupt an earlier frame.
pub(crate) const ALIGNMENT: u64 = 512;
/// A writer starts another frame instead of growing one beyond this.
pub(crate) const MAX_FRAME_BYTES: usize = 8 * 1024 * 1024;
const FRAME_HEADER: usize = 17;
const CRC_AT: usize = 13;
/// The bytes before an entry's batches, and before a segment entry's name.
const ENTRY_HEADER: usize = 41;
const SEGMENT_HEADER: usize = 37;
/// The read size when searching for a frame after an invalid one.
const SEARCH_BYTES: usize = 256 * 1024;
/// Records can look like frame headers. This limits the candidates tried when searching for the pass of a file whose
/// first frame is invalid.
const MAX_CANDIDATES: usize = 256;
const FREE_PASS: u64 = 0;
const MARKER_PREFIX: &str = "journal-";

/// Returns the name of the marker file that assigns a journal token to a segment.
pub(crate) fn marker_name(base_offset: Offset, token: u64) -> String {
    names::file_name(base_offset, &format!("{MARKER_PREFIX}{token:016x}{}", names::DELETED))
}

/// The base offset and the token in a marker's name.
pub(crate) fn parse_marker(name: &str) -> Option<(Offset, u64)> {
    let (base_offset, kind) = names::parse_file_name(name)?;
    let digits = kind.strip_prefix(MARKER_PREFIX)?.strip_suffix(names::DELETED)?;
    Some((base_offset, u64::from_str_radix(digits, 16).ok()?))
}

/// The header fields that distinguish a batch from any other batch at the same position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchId {
    base_offset: Offset,
    leader_epoch: LeaderEpoch,
    crc: u32,
    pub size: u32,
}

impl BatchId {
    #[inline]
    pub(crate) fn of(header: &BatchHeader) -> BatchId {
        BatchId {
            base_offset: header.base_offset(),
            leader_epoch: header.leader_epoch(),
            crc: header.crc(),
            size: header.size() as u32,
        }
    }
}

/// The segment that a token identifies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SegmentName {
    pub partition: TopicPartition,
    pub topic_id: Uuid,
    pub base_offset: Offset,
}

impl SegmentName {
    /// The size of its entry in a frame.
    pub(crate) fn entry_size(&self) -> usize {
        SEGMENT_HEADER + names::partition_directory(&self.partition).len()
    }
}

/// Whole batches that belong at a position of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Appended<'a> {
    pub position: u64,
    /// The batch that ends at `position`. `None` in version 1.
    pub previous: Option<BatchId>,
    pub bytes: &'a [u8],
}

impl Appended<'_> {
    /// Returns true if the segment contains these bytes at `position`.
    pub(crate) fn is_in(&self, segment: &File) -> bool {
        let mut found = vec![0; self.bytes.len()];
        segment.read_exact_at(&mut found, self.position).is_ok() && found == self.bytes
    }
}

/// One journal entry for a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Entry<'a> {
    /// Precedes the token's first batches in each file.
    Segment(SegmentName),
    Batches(Appended<'a>),
    /// The segment is fsynced and is about to change, so none of the token's entries applies any more.
    Withdrawn,
}

/// The rest of a frame.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (field, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*field)
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = u32::from_be_bytes(self.take()?);
        let (bytes, rest) = self.0.split_at_checked(length as usize)?;
        self.0 = rest;
        Some(bytes)
    }

    /// Parses the next entry, with the token that names its segment. `None` at the end of the frame, or if the entry is
    /// invalid.
    fn entry(&mut self, version: u8) -> Option<(u64, Entry<'a>)> {
        // An entry of version 1 has no kind byte, and always has batches.
        let [kind] = if version == FIRST_VERSION { [BATCHES] } else { self.take()? };
        let token = u64::from_be_bytes(self.take()?);
        let entry = match kind {
            SEGMENT => {
                let base_offset = Offset::from_be_bytes(self.take()?);
                let topic_id = Uuid::from_bytes(self.take()?);
                let partition = names::parse_partition(std::str::from_utf8(self.bytes()?).ok()?)?;
                Entry::Segment(SegmentName { partition, topic_id, base_offset })
            }
            BATCHES => {
                // A segment is smaller than 4 GiB, and sums of positions must not overflow.
                let position = u32::try_from(u64::from_be_bytes(self.take()?)).ok()?.into();
                let previous = if version == FIRST_VERSION { None } else { Some(self.batch_id()?) };
                Entry::Batches(Appended { position, previous, bytes: self.bytes()? })
            }
            WITHDRAWN => Entry::Withdrawn,
            _ => return None,
        };
        Some((token, entry))
    }

    fn batch_id(&mut self) -> Option<BatchId> {
        Some(BatchId {
            base_offset: Offset::from_be_bytes(self.take()?),
            leader_epoch: LeaderEpoch::from_be_bytes(self.take()?),
            crc: u32::from_be_bytes(self.take()?),
            size: u32::from_be_bytes(self.take()?),
        })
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
    /// Creates a frame with capacity for `entries` entries that hold `bytes` bytes in total.
    pub(crate) fn with_capacity(entries: usize, bytes: usize) -> Frame {
        let capacity = (FRAME_HEADER + entries * ENTRY_HEADER + bytes).min(MAX_FRAME_BYTES);
        let mut buffer = Vec::with_capacity(capacity + ALIGNMENT as usize);
        buffer.resize(FRAME_HEADER, 0);
        Frame(buffer)
    }

    /// Returns true if the frame stays within `limit` after adding an entry of this length.
    pub(crate) fn fits(&self, length: usize, limit: usize) -> bool {
        self.0.len() + ENTRY_HEADER + length <= limit.min(MAX_FRAME_BYTES)
    }

    fn begin_entry(&mut self, kind: u8, token: u64) {
        self.0.push(kind);
        self.0.extend_from_slice(&token.to_be_bytes());
    }

    pub(crate) fn add_segment(&mut self, token: u64, segment: &SegmentName) {
        let directory = names::partition_directory(&segment.partition);
        self.begin_entry(SEGMENT, token);
        self.0.extend_from_slice(&segment.base_offset.to_be_bytes());
        self.0.extend_from_slice(&segment.topic_id.to_bytes());
        self.0.extend_from_slice(&(directory.len() as u32).to_be_bytes());
        self.0.extend_from_slice(directory.as_bytes());
    }

    /// Adds batches whose bytes `read` supplies. After an error the frame is unchanged.
    /// They belong at `position` of the token's segment, right after the batch `previous`.
    pub(crate) fn add_batches<E>(
        &mut self,
        (token, position, length): (u64, u64, usize),
        previous: BatchId,
        read: impl FnOnce(&mut [u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let start = self.0.len();
        self.begin_entry(BATCHES, token);
        self.0.extend_from_slice(&position.to_be_bytes());
        self.0.extend_from_slice(&previous.base_offset.to_be_bytes());
        self.0.extend_from_slice(&previous.leader_epoch.to_be_bytes());
        self.0.extend_from_slice(&previous.crc.to_be_bytes());
        self.0.extend_from_slice(&previous.size.to_be_bytes());
        self.0.extend_from_slice(&(length as u32).to_be_bytes());
        debug_assert_eq!(self.0.len(), start + ENTRY_HEADER);

        self.0.resize(start + ENTRY_HEADER + length, 0);
        read(&mut self.0[start + ENTRY_HEADER..]).inspect_err(|_| self.0.truncate(start))
    }

    pub(crate) fn add_withdrawal(&mut self, token: u64) {
        self.begin_entry(WITHDRAWN, token);
    }

    /// The size in the file, including padding.
    pub(crate) fn size(&self) -> u64 {
        (self.0.len() as u64).next_multiple_of(ALIGNMENT)
    }

    /// The bytes to write.
    pub(crate) fn finish(mut self, pass: u64) -> Vec<u8> {
        let length = (self.0.len() - FRAME_HEADER) as u32;
        // The header was reserved as zeros: one byte for the version, eight for the pass, four for the length and four
        // for the CRC.
        self.0[0] = VERSION;
        self.0[1..9].copy_from_slice(&pass.to_be_bytes());
        self.0[9..CRC_AT].copy_from_slice(&length.to_be_bytes());
        let crc = checksum(&self.0);
        self.0[CRC_AT..FRAME_HEADER].copy_from_slice(&crc.to_be_bytes());
        self.0.resize(self.size() as usize, 0);
        self.0
    }

    /// The entries of a frame that was read, each with its token.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (u64, Entry<'_>)> {
        let mut fields = Fields(&self.0[FRAME_HEADER..]);
        std::iter::from_fn(move || fields.entry(self.0[0]))
    }
}

/// Covers the whole frame except its CRC field.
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
    fn is_known(&self) -> bool {
        (FIRST_VERSION..=VERSION).contains(&self.version)
    }

    /// `None` if the bytes are too short, or the length is impossible. The version and the CRC are not checked.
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
    /// The position of the first invalid frame that is followed by a valid one. Each frame is fsynced before the next
    /// is written, so this indicates corruption and not a torn write.
    pub hole: Option<u64>,
}

impl Frames {
    pub(crate) fn new(file: File) -> io::Result<Frames> {
        let length = file.len()?;
        let mut frames = Frames { file, length, position: 0, pass: FREE_PASS, hole: None };
        frames.pass = frames.current_pass()?;
        Ok(frames)
    }

    /// Returns the next valid frame, and skips invalid ones.
    /// Fails with `Unsupported` at a valid frame of a later format.
    pub(crate) fn next(&mut self) -> io::Result<Option<Frame>> {
        let expected = self.position;
        while self.pass != FREE_PASS && self.position < self.length {
            if let Some(header) = self.header_at(self.position)?.filter(|header| header.pass == self.pass)
                && let Some(frame) = self.frame_at(self.position, header)?
            {
                // A valid frame beyond the expected position means that an invalid one was skipped.
                self.hole = self.hole.or((self.position > expected).then_some(expected));
                self.position += frame.size();
                return Ok(Some(frame));
            }
            self.position = self.find_header(self.position + ALIGNMENT, |header| header.pass == self.pass)?;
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
        let Some(first) = first.filter(Header::is_known) else { return Ok(later) };
        // A torn first frame has an intact header, and the frames after it belong to the previous pass.
        // If the first frame is valid with the later frames' pass, only its pass field is corrupt.
        let has_corrupt_pass = self.frame_at(0, Header { pass: later, ..first })?.is_some();
        Ok(if has_corrupt_pass { later } else { first.pass })
    }

    /// The pass of the first valid frame after the first sector, or `FREE_PASS` if none is found.
    fn pass_of_later_frame(&self) -> io::Result<u64> {
        let mut position = 0;
        for _ in 0..MAX_CANDIDATES {
            position = self.find_header(position + ALIGNMENT, |header| header.is_known())?;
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
        // The CRC is checked with the header's pass, so that `current_pass` can try another one than the stored.
        bytes[1..9].copy_from_slice(&header.pass.to_be_bytes());
        if checksum(&bytes) != header.crc {
            return Ok(None);
        }
        // The CRC is right, so this is a frame of a later format and not corruption.
        if !header.is_known() {
            let reason = format!("the journal has format version {}; start the version that wrote it", header.version);
            return Err(io::Error::new(io::ErrorKind::Unsupported, reason));
        }
        Ok(Some(Frame(bytes)))
    }

    /// Returns the next position of a header that satisfies `is_wanted`, or the end of the file.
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
    use std::path::Path;

    use runtime::{Disk, Open};

    use super::*;

    const PREVIOUS: BatchId = BatchId { base_offset: 5, leader_epoch: 2, crc: 77, size: 70 };

    fn frame(pass: u64, token: u64, length: usize) -> Vec<u8> {
        let mut frame = Frame::with_capacity(1, length);
        let fill = |bytes: &mut [u8]| -> io::Result<()> {
            bytes.fill(token as u8);
            Ok(())
        };
        frame.add_batches((token, token * 10, length), PREVIOUS, fill).unwrap();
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
            for (token, entry) in frame.entries() {
                let Entry::Batches(entry) = entry else { panic!("{entry:?}") };
                assert_eq!((entry.position, entry.previous), (token * 10, Some(PREVIOUS)));
                assert!(entry.bytes.iter().all(|it| *it == token as u8));
                tokens.push(token);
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
    fn flipped_bit_loses_one_frame_and_shows_as_a_hole() {
        let content = [frame(7, 1, 10), frame(7, 2, 30), frame(7, 3, 10)].concat();
        for bit in 512 * 8..(512 + FRAME_HEADER + ENTRY_HEADER + 30) * 8 {
            let mut flipped = content.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(read(&flipped).unwrap(), (vec![1, 3], true), "{bit}");
        }
    }

    #[test]
    fn corrupt_first_sector_loses_one_frame_and_shows_as_a_hole() {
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
    fn freed_file_and_a_torn_first_frame_of_the_next_pass_are_not_holes() {
        let earlier = [frame(6, 1, 600), frame(6, 2, 10), frame(6, 3, 10)].concat();
        for first_sector in [&free_sector()[..], &frame(7, 4, 900)[..512]] {
            assert_eq!(read(&[first_sector, &earlier[512..]].concat()).unwrap(), (vec![], false));
        }
    }

    #[test]
    fn segment_and_withdrawal_entries_round_trip() {
        let partition = TopicPartition::new("a-b", 12);
        let segment = SegmentName { partition, topic_id: Uuid::from_bytes([3; 16]), base_offset: 900 };
        let mut frame = Frame::with_capacity(2, 0);
        frame.add_segment(4, &segment);
        assert_eq!(frame.0.len(), FRAME_HEADER + segment.entry_size());
        frame.add_withdrawal(5);

        frame.0[0] = VERSION;
        assert_eq!(frame.entries().collect::<Vec<_>>(), [(4, Entry::Segment(segment)), (5, Entry::Withdrawn)]);
    }

    #[test]
    fn later_format_is_rejected() {
        let mut content = frame(7, 1, 10);
        content[0] = VERSION + 1;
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
