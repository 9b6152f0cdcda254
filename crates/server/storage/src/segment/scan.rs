//! Scans the batches of a segment file, either headers only or whole batches.
//!
//! A scan ends at the end of the valid bytes, or at the first invalid batch (zeros, a torn length, or a batch that
//! extends past the end). It never allocates more than the file's size. Messages of record formats 0 and 1 count as
//! batches: see [`Header::parse_stored`].

use std::io;

use batch::{BatchView, HEADER_LENGTH, Header};
use runtime::File;

/// The read size for a header scan: a few small batches, or one header of a large one.
const HEADER_CHUNK: usize = 8 * 1024;
/// The read size for a scan of whole batches.
const BATCH_CHUNK: usize = 1024 * 1024;

/// One step of a scan.
#[derive(Debug)]
pub(crate) enum Step<T> {
    /// A batch at this position.
    Batch(u64, T),
    /// The end of the valid bytes.
    End,
    /// Invalid data at this position, with the reason.
    Broken(u64, String),
}

/// Reads a file through a buffer that holds one chunk of it.
pub(crate) struct Window {
    file: File,
    /// The position after the last byte to read.
    end: u64,
    /// The file position of the first of `bytes`.
    start: u64,
    bytes: Vec<u8>,
    /// The minimum number of bytes to read at once.
    chunk: usize,
}

impl Window {
    pub(crate) fn new(file: File, end: u64, chunk: usize) -> Window {
        Window { file, end, start: 0, bytes: Vec::new(), chunk }
    }

    /// The bytes from `position`, at least `wanted` of them unless the file ends first.
    pub(crate) fn at(&mut self, position: u64, wanted: usize) -> io::Result<&[u8]> {
        let is_buffered =
            position.checked_sub(self.start).is_some_and(|skip| skip as usize + wanted <= self.bytes.len());
        if !is_buffered {
            let length = (self.end.saturating_sub(position)).min(wanted.max(self.chunk) as u64) as usize;
            self.bytes.resize(length, 0);
            // This read uses `block_in_place` for bytes that are not in the page cache.
            let read = self.file.read_cooperatively_at(&mut self.bytes, position)?;
            self.bytes.truncate(read);
            self.start = position;
        }
        Ok(&self.bytes[(position - self.start) as usize..])
    }
}

/// Validates the header of the batch at `position` in a file whose valid bytes end at `end`.
fn check_header(bytes: &[u8], position: u64, end: u64) -> Result<Header, String> {
    let header = Header::parse_stored(bytes).map_err(|error| error.to_string())?;
    if position + header.size() as u64 > end {
        return Err(format!("the batch of {} bytes extends past the end of the segment", header.size()));
    }
    if header.base_offset() < 0 || header.last_offset_delta() < 0 {
        return Err("the batch's offsets are negative".to_owned());
    }
    Ok(header)
}

/// Iterates over batch headers.
pub(crate) struct Headers {
    window: Window,
    position: u64,
}

impl Headers {
    /// Starts at the batch at `position`; the valid bytes end at `end`.
    pub(crate) fn new(file: File, position: u64, end: u64) -> Headers {
        Headers { window: Window::new(file, end, HEADER_CHUNK), position }
    }

    /// Sets the number of bytes to read from the file at once.
    pub(crate) fn read_at_once(&mut self, bytes: usize) {
        self.window.chunk = bytes;
    }

    /// The next header. After `End` or `Broken`, the position stays where it is.
    pub(crate) fn next(&mut self) -> io::Result<Step<Header>> {
        let position = self.position;
        let end = self.window.end;
        if position >= end {
            return Ok(Step::End);
        }
        let bytes = self.window.at(position, HEADER_LENGTH)?;
        // The file is shorter than `end`.
        if bytes.is_empty() {
            return Ok(Step::End);
        }
        match check_header(bytes, position, end) {
            Ok(header) => {
                self.position += header.size() as u64;
                Ok(Step::Batch(position, header))
            }
            Err(reason) => Ok(Step::Broken(position, reason)),
        }
    }
}

/// Iterates over whole batches.
pub(crate) struct WholeBatches {
    window: Window,
    position: u64,
}

impl WholeBatches {
    /// Starts at the batch at `position`; the valid bytes end at `end`.
    pub(crate) fn new(file: File, position: u64, end: u64) -> WholeBatches {
        WholeBatches { window: Window::new(file, end, BATCH_CHUNK), position }
    }

    /// Sets the number of bytes to read at once.
    pub(crate) fn reading(mut self, bytes: usize) -> WholeBatches {
        self.window.chunk = bytes.max(HEADER_CHUNK);
        self
    }

    /// The next batch; its CRC is not checked.
    pub(crate) fn next(&mut self) -> io::Result<Step<BatchView<'_>>> {
        let position = self.position;
        let end = self.window.end;
        if position >= end {
            return Ok(Step::End);
        }
        let size = match check_header(self.window.at(position, HEADER_LENGTH)?, position, end) {
            Ok(header) => header.size(),
            Err(reason) => return Ok(Step::Broken(position, reason)),
        };
        match BatchView::parse_stored(self.window.at(position, size)?) {
            Ok(view) => {
                self.position += size as u64;
                Ok(Step::Batch(position, view))
            }
            Err(error) => Ok(Step::Broken(position, error.to_string())),
        }
    }
}
