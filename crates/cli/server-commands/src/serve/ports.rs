//! The default ports of a node, and how `--port` moves them.

use std::ops::RangeInclusive;

pub(crate) const CLIENT: u16 = 9092;
const CONTROLLER: u16 = 9093;
const CONTAINERS: u16 = 9094;
pub(crate) const METRICS: u16 = 9644;
pub(crate) const REGISTRY: u16 = 8081;
pub(crate) const PROXY: u16 = 8082;
pub(crate) const CONSOLE: u16 = 9080;

/// With these client ports, all other ports exist and need no privilege.
const CLIENT_RANGE: RangeInclusive<u16> = 1024 + (CLIENT - REGISTRY)..=u16::MAX - (METRICS - CLIENT);

/// Where a node without a file listens.
#[derive(Clone, Copy, Debug)]
pub(super) enum Ports {
    /// The client port. The others keep their distance from it.
    From(u16),
    /// The operating system chooses.
    Free,
}

impl Ports {
    /// The port that replaces a default one.
    pub(super) fn instead_of(self, default: u16) -> u16 {
        match self {
            // The distance wraps if the client port is below its default, and the addition wraps back.
            Ports::From(client) => default.wrapping_add(client.wrapping_sub(CLIENT)),
            Ports::Free => 0,
        }
    }

    pub(super) fn client(self) -> u16 {
        self.instead_of(CLIENT)
    }

    pub(super) fn controller(self) -> u16 {
        self.instead_of(CONTROLLER)
    }

    pub(super) fn containers(self) -> u16 {
        self.instead_of(CONTAINERS)
    }

    pub(super) fn metrics(self) -> u16 {
        self.instead_of(METRICS)
    }
}

/// Reads the value of `--port`.
pub(super) fn parse(text: &str) -> Result<u16, String> {
    text.parse().ok().filter(|port| CLIENT_RANGE.contains(port)).ok_or_else(|| {
        format!(
            "expected a port from {} to {}, which leaves room for the node's other ports; --temporary takes free ones",
            CLIENT_RANGE.start(),
            CLIENT_RANGE.end()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_ports_move_together_and_stay_valid() {
        assert_eq!([REGISTRY, CONSOLE].map(|port| Ports::From(19092).instead_of(port)), [18081, 19080]);
        assert_eq!(Ports::From(parse("2035").unwrap()).instead_of(REGISTRY), 1024);
        assert_eq!(Ports::From(parse("64983").unwrap()).metrics(), 65535);
        for absurd in ["0", "80", "2034", "64984", "-1", "localhost:9092"] {
            assert!(parse(absurd).is_err(), "{absurd}");
        }
    }
}
