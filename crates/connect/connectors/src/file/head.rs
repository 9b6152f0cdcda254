//! The first bytes of a file, which distinguish it from another file with the same name.
//!
//! An inode number would not: it is reused, and it changes when a file is restored or moves to another worker.

use std::io::{self, SeekFrom};

use md5::{Digest, Md5};
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt};

const MAX_HEAD_BYTES: usize = 16 << 10;

#[derive(Default)]
pub(super) struct Head(Vec<u8>);

impl Head {
    /// Reads the start of `file`, and then seeks to `position`.
    pub(super) async fn read(file: &mut File, position: u64) -> io::Result<Head> {
        let mut bytes = Vec::with_capacity(MAX_HEAD_BYTES);
        file.rewind().await?;
        (&mut *file).take(MAX_HEAD_BYTES as u64).read_to_end(&mut bytes).await?;
        file.seek(SeekFrom::Start(position)).await?;
        Ok(Head(bytes))
    }

    /// Adds the next bytes of the file.
    pub(super) fn append(&mut self, bytes: &[u8]) {
        let count = bytes.len().min(MAX_HEAD_BYTES - self.0.len());
        if count > 0 {
            self.0.extend_from_slice(&bytes[..count]);
        }
    }

    pub(super) fn truncate(&mut self, position: u64) {
        self.0.truncate(usize::try_from(position).unwrap_or(usize::MAX));
    }

    /// `LENGTH:MD5`. With its own length, it stays valid when a user changes the offset's position.
    pub(super) fn fingerprint(&self) -> String {
        fingerprint_of(&self.0)
    }

    /// Whether these bytes begin with those from which `fingerprint` was made.
    pub(super) fn starts_with(&self, fingerprint: &str) -> bool {
        let length = fingerprint.split_once(':').and_then(|(length, _)| length.parse::<usize>().ok());
        length.and_then(|length| self.0.get(..length)).is_some_and(|bytes| fingerprint_of(bytes) == fingerprint)
    }
}

fn fingerprint_of(bytes: &[u8]) -> String {
    format!("{}:{:032x}", bytes.len(), u128::from_be_bytes(Md5::digest(bytes).into()))
}
