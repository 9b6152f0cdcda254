//! `FileSlice`: a piece of a file that travels to a socket without passing through user space.

use std::io;

use bytes::Bytes;

use crate::File;

/// `length` bytes of `file` from `position`.
#[derive(Clone, Debug)]
pub struct FileSlice {
    /// The file, kept open while the slice lives.
    pub file: File,
    /// Where the slice begins.
    pub position: u64,
    /// How long it is.
    pub length: u32,
    /// The same bytes, where they are in this process's memory anyway.
    pub bytes: Option<Bytes>,
}

/// Where a part begins in its buffer. Large buffers begin with a page, and TLS copies the part into another one, behind a header of five
/// bytes: AMD's Zen 3 takes twenty times as long for a copy that lands a few bytes further into its page than it began.
const HALF_A_PAGE: usize = 2048;

impl FileSlice {
    /// Copies the slice into memory: for files that are not on disk, for TLS, and for those who look inside.
    pub fn read(&self) -> io::Result<Bytes> {
        if let Some(bytes) = &self.bytes {
            return Ok(bytes.clone());
        }
        let mut buffer = vec![0u8; self.length as usize];
        self.file.read_exact_at(&mut buffer, self.position)?;
        Ok(buffer.into())
    }

    /// The same, but `None` where it would have to wait for the disk.
    pub fn read_if_cached(&self) -> io::Result<Option<Bytes>> {
        #[cfg(target_os = "linux")]
        if let (None, Some(file)) = (&self.bytes, self.file.os_file()) {
            let mut buffer = vec![0u8; self.length as usize];
            let flags = rustix::io::ReadWriteFlags::NOWAIT;
            let read = rustix::io::preadv2(file, &mut [io::IoSliceMut::new(&mut buffer)], self.position, flags);
            match read {
                Ok(read) if read == buffer.len() => return Ok(Some(buffer.into())),
                // Some of it, or none, is in memory.
                Ok(_) | Err(rustix::io::Errno::AGAIN) => return Ok(None),
                // Some file systems do not know the question.
                Err(rustix::io::Errno::OPNOTSUPP) => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.read().map(Some)
    }

    /// Copies `length` bytes from `done` on into memory, or up to the slice's end.
    pub fn read_part(&self, done: u32, length: u32) -> io::Result<Bytes> {
        let length = length.min(self.length.saturating_sub(done));
        if let Some(bytes) = &self.bytes {
            return Ok(bytes.slice(done as usize..(done + length) as usize));
        }
        let (position, end) = (self.position + u64::from(done), HALF_A_PAGE + length as usize);
        let mut buffer = Vec::with_capacity(end);
        buffer.resize(HALF_A_PAGE, 0);
        #[cfg(target_os = "linux")]
        if let Some(file) = self.file.os_file() {
            // Into memory that nobody has cleared first. What is missing then, and why, shows below.
            let _ = rustix::io::pread(file, rustix::buffer::spare_capacity(&mut buffer), position);
        }
        let filled = buffer.len().min(end);
        buffer.resize(end, 0);
        self.file.read_exact_at(&mut buffer[filled..], position + (filled - HALF_A_PAGE) as u64)?;
        Ok(Bytes::from(buffer).slice(HALF_A_PAGE..))
    }
}
