//! `Descriptors`: how close this process is to its open file limit.
//!
//! A log directory goes offline when one of its files cannot be opened. Descriptors that are opened on behalf of
//! clients are therefore capped below the limit, and less important uses have lower caps. The last 1/16 is reserved for
//! short-lived files.
//!
//! No counter is needed: the kernel assigns the lowest free descriptor, so all numbers below a new one are in use.

use std::os::fd::{AsRawFd, RawFd};

use rustix::fs::{Mode, OFlags};

use crate::host::open_file_limit;

/// The level of file descriptor usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Descriptors {
    /// Less than half are in use.
    Plenty,
    /// Half or more: files of closed segments do not stay open.
    Half,
    /// Three quarters: no further log is opened for a producer, and idle ones are closed.
    Few,
    /// Seven eighths: no further connection is accepted, and only the logs of coordinators are opened.
    Scarce,
    /// Fifteen sixteenths: no long-lived file is opened, except for the metadata log.
    Exhausted,
}

impl Descriptors {
    /// The current level. Takes three system calls.
    pub fn now() -> Descriptors {
        // The number of a new descriptor shows how many are in use.
        match rustix::fs::open("/dev/null", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()) {
            Ok(next) => Descriptors::when_opening(&next),
            Err(rustix::io::Errno::MFILE | rustix::io::Errno::NFILE) => Descriptors::Exhausted,
            // Any other failure says nothing about descriptors, and must not restrict the node.
            Err(_) => Descriptors::Plenty,
        }
    }

    /// The level at the time when this file or socket was opened.
    pub fn when_opening(opened: &impl AsRawFd) -> Descriptors {
        Descriptors::of(opened.as_raw_fd(), open_file_limit())
    }

    fn of(number: RawFd, limit: u64) -> Descriptors {
        // The descriptor's number in sixteenths of the limit.
        match u64::from(number.unsigned_abs()) * 16 / limit.max(1) {
            0..8 => Descriptors::Plenty,
            8..12 => Descriptors::Half,
            12..14 => Descriptors::Few,
            14 => Descriptors::Scarce,
            _ => Descriptors::Exhausted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Descriptors::{self, *};

    #[test]
    fn levels_are_fractions_of_the_open_file_limit() {
        let steps = [511, 512, 767, 768, 895, 896, 959, 960].map(|number| Descriptors::of(number, 1024));
        assert_eq!(steps, [Plenty, Half, Half, Few, Few, Scarce, Scarce, Exhausted]);
        assert_eq!(Descriptors::of(i32::MAX, u64::MAX), Plenty);
    }
}
