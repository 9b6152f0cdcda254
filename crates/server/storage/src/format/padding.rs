//! Padding: zeros after the last batch of a frequently written segment. Apache Kafka's `preallocate` also leaves zeros,
//! and its recovery truncates them. `log/preallocation.rs` explains why and when they are written.

use std::io::{self, IoSlice};

use runtime::File;

/// The length of a padded file is a multiple of this.
pub(crate) const UNIT: u64 = 16 * 1024;
/// The maximum number of padding bytes.
pub(crate) const MAX_BYTES: u64 = 1024 * 1024;

static ZEROS: [u8; UNIT as usize] = [0; UNIT as usize];

/// Returns `count` zeros as slices for a vectored write.
pub(crate) fn zeros<'a>(count: u64) -> impl Iterator<Item = IoSlice<'a>> {
    (0..count).step_by(ZEROS.len()).map(move |done| IoSlice::new(&ZEROS[..(count - done).min(UNIT) as usize]))
}

/// Returns true if padding can start at `position` in a file of this length.
/// Padding follows at least one batch, so it never starts at position 0.
pub(crate) fn may_begin_at(position: u64, length: u64) -> bool {
    length.is_multiple_of(UNIT) && (1..length).contains(&position) && length - position <= MAX_BYTES
}

/// Returns true if the file contains only padding from `position` on.
pub(crate) fn begins_at(file: &File, position: u64, length: u64) -> io::Result<bool> {
    if !may_begin_at(position, length) {
        return Ok(false);
    }
    let mut rest = vec![0; (length - position) as usize];
    file.read_at(&mut rest, position)?;
    Ok(rest.iter().all(|&byte| byte == 0))
}
