//! `FileSlice`: a range of a file that can be sent to a socket without a copy through user space.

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
    /// The length in bytes.
    pub length: u32,
    /// The same bytes, if they are already in memory.
    pub bytes: Option<Bytes>,
}

/// The offset at which [`FileSlice::read_part`] places the data in its buffer. Large buffers are page-aligned, and TLS
/// copies the data into another buffer after a five-byte header. AMD's Zen 3 is twenty times slower when a copy's
/// target is a few bytes further into its page than its source.
const HALF_A_PAGE: usize = 2048;

impl FileSlice {
    /// Copies the slice into memory: for in-memory files, for TLS, and for callers that parse the bytes.
    pub fn read(&self) -> io::Result<Bytes> {
        if let Some(bytes) = &self.bytes {
            return Ok(bytes.clone());
        }
        let mut buffer = vec![0u8; self.length as usize];
        self.file.read_exact_at(&mut buffer, self.position)?;
        Ok(buffer.into())
    }

    /// Like [`FileSlice::read`], but returns `None` if it would have to wait for the disk.
    pub fn read_if_cached(&self) -> io::Result<Option<Bytes>> {
        #[cfg(target_os = "linux")]
        // Only a file of the real disk can make the read wait. With `NOWAIT`, the kernel returns only cached bytes.
        if let (None, Some(file)) = (&self.bytes, self.file.os_file()) {
            let flags = rustix::io::ReadWriteFlags::NOWAIT;
            return self.read_without_waiting(|buffer| {
                Ok(rustix::io::preadv2(file, &mut [io::IoSliceMut::new(buffer)], self.position, flags)?)
            });
        }
        self.read().map(Some)
    }

    /// Reads the slice with `read`, a call that does not wait for the disk. `None` if some of the bytes are not cached.
    #[cfg(any(target_os = "linux", test))]
    fn read_without_waiting(&self, read: impl FnOnce(&mut [u8]) -> io::Result<usize>) -> io::Result<Option<Bytes>> {
        let mut buffer = vec![0u8; self.length as usize];
        match read(&mut buffer) {
            Ok(read) => Ok((read == buffer.len()).then(|| buffer.into())),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            // Old kernels, sandboxes and some file systems reject the call, each with a different error. A real I/O
            // error occurs again in the plain read.
            Err(_) => self.read().map(Some),
        }
    }

    /// Reads up to `length` bytes into memory, starting `offset` bytes into the slice.
    pub fn read_part(&self, offset: u32, length: u32) -> io::Result<Bytes> {
        let length = length.min(self.length.saturating_sub(offset));
        if let Some(bytes) = &self.bytes {
            return Ok(bytes.slice(offset as usize..(offset + length) as usize));
        }

        let position = self.position + u64::from(offset);
        let end = HALF_A_PAGE + length as usize;
        let mut buffer = Vec::with_capacity(end);
        buffer.resize(HALF_A_PAGE, 0);
        #[cfg(target_os = "linux")]
        // A file of an in-memory disk has no OS file, and is read only by `read_exact_at` below.
        if let Some(file) = self.file.os_file() {
            // The guard counts the system call as in flight, so that another thread can detect a hung disk.
            let _call = self.file.enter(crate::Call::Brief);
            // This reads into uninitialized memory, which saves zeroing the buffer, and extends it by the bytes read.
            // The read below completes a short read, or reports the error.
            let _ = rustix::io::pread(file, rustix::buffer::spare_capacity(&mut buffer), position);
        }

        // The capacity can exceed `end`, and `pread` may have filled all of it.
        let filled = buffer.len().min(end);
        buffer.resize(end, 0);
        self.file.read_exact_at(&mut buffer[filled..], position + (filled - HALF_A_PAGE) as u64)?;
        Ok(Bytes::from(buffer).slice(HALF_A_PAGE..))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use rustix::io::Errno;

    use super::*;
    use crate::{Disk, Open};

    /// The bytes `2345` of a file on the real disk.
    pub(crate) fn slice_in(directory: &std::path::Path) -> FileSlice {
        let file = Disk::os().open(&directory.join("segment"), Open::Create).unwrap();
        file.write_all_at(&[io::IoSlice::new(b"0123456789")], 0).unwrap();
        FileSlice { file, position: 2, length: 4, bytes: None }
    }

    #[test]
    fn failed_preadv2_falls_back_to_a_plain_read() {
        let directory = tempfile::tempdir().unwrap();
        let slice = slice_in(directory.path());
        let read_after = |errno: Errno| slice.read_without_waiting(|_| Err(errno.into())).unwrap();
        for errno in [Errno::NOSYS, Errno::OPNOTSUPP, Errno::INVAL, Errno::PERM] {
            assert_eq!(read_after(errno).unwrap(), "2345", "{errno}");
        }
        assert_eq!(read_after(Errno::AGAIN), None);
        assert_eq!(slice.read_without_waiting(|_| Ok(3)).unwrap(), None);
    }
}
