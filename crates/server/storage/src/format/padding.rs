//! Padding: zeros behind the last batch of a segment that is written often. Apache Kafka's `preallocate` leaves the same, and its
//! recovery cuts them off. Why and when they are written is in `log/headroom.rs`.

use std::io::{self, IoSlice};

use runtime::File;

/// The length of a padded file is a multiple of this.
pub(crate) const UNIT: u64 = 16 * 1024;
/// There are never more zeros than this.
pub(crate) const MOST: u64 = 1024 * 1024;

static ZEROS: [u8; UNIT as usize] = [0; UNIT as usize];

/// So many zeros, as the pieces of a write.
pub(crate) fn zeros<'a>(count: u64) -> impl Iterator<Item = IoSlice<'a>> {
    (0..count).step_by(ZEROS.len()).map(move |done| IoSlice::new(&ZEROS[..(count - done).min(UNIT) as usize]))
}

/// May a file of this length have padding from this position on?
pub(crate) fn may_begin_at(position: u64, length: u64) -> bool {
    length.is_multiple_of(UNIT) && (1..length).contains(&position) && length - position <= MOST
}

/// Is all of the file padding from this position on?
pub(crate) fn begins_at(file: &File, position: u64, length: u64) -> io::Result<bool> {
    if !may_begin_at(position, length) {
        return Ok(false);
    }
    let mut rest = vec![0; (length - position) as usize];
    file.read_at(&mut rest, position)?;
    Ok(rest.iter().all(|&byte| byte == 0))
}
