//! `ReadData`: the batches that a read returns, from a segment or from the object store.

use std::io;

use bytes::Bytes;
use runtime::FileSlice;

/// Whole batches.
#[derive(Clone, Debug)]
pub enum ReadData {
    /// A part of a segment, which `sendfile` can send.
    Local(FileSlice),
    /// Downloaded batches, whose CRCs and offsets are already checked.
    Remote(Bytes),
}

impl ReadData {
    /// The number of bytes.
    #[inline]
    pub fn length(&self) -> u32 {
        match self {
            ReadData::Local(slice) => slice.length,
            ReadData::Remote(bytes) => bytes.len() as u32,
        }
    }

    /// Returns the bytes. Local ones may have to wait for the disk.
    pub fn read(&self) -> io::Result<Bytes> {
        match self {
            ReadData::Local(slice) => slice.read(),
            ReadData::Remote(bytes) => Ok(bytes.clone()),
        }
    }

    /// Up to `length` bytes from the position `from` on.
    pub fn part(&self, from: u32, length: u32) -> ReadData {
        debug_assert!(from <= self.length());
        let length = length.min(self.length() - from);
        let range = from as usize..(from + length) as usize;
        match self {
            // A slice has `bytes` if its content is already in memory.
            ReadData::Local(slice) => ReadData::Local(FileSlice {
                file: slice.file.clone(),
                position: slice.position + u64::from(from),
                length,
                bytes: slice.bytes.as_ref().map(|bytes| bytes.slice(range)),
            }),
            ReadData::Remote(bytes) => ReadData::Remote(bytes.slice(range)),
        }
    }
}
