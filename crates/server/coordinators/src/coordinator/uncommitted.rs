//! Which parts of a coordinator's state have uncommitted records. A response that reads none of them need not wait
//! for the log, so a stalled follower does not delay the heartbeats of stable groups.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use types::Offset;

/// The most parts that are tracked. Further records count as a change of everything.
const MAX_PARTS: usize = 10_000;

/// The hash of the name of a part of the state. A collision only makes a response wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Part(u64);

impl Part {
    pub(super) fn of(kind: &str, name: &str) -> Part {
        let mut hasher = DefaultHasher::new();
        (kind, name).hash(&mut hasher);
        Part(hasher.finish())
    }
}

/// The end offset of the last write to each part.
#[derive(Debug, Default)]
pub(super) struct Uncommitted {
    parts: HashMap<Part, Offset>,
    everything: Offset,
}

impl Uncommitted {
    /// A record before `end` changes this part, or any part if it is `None`.
    pub(super) fn wrote(&mut self, part: Option<Part>, end: Offset) {
        match part.filter(|_| self.parts.len() < MAX_PARTS) {
            Some(part) => drop(self.parts.insert(part, end)),
            None => self.everything = end,
        }
    }

    /// The offset that must be committed before a response can show these parts.
    pub(super) fn end_of(&self, parts: &[Part]) -> Offset {
        parts.iter().filter_map(|part| self.parts.get(part).copied()).fold(self.everything, Offset::max)
    }

    /// Forgets the parts whose writes are all committed.
    pub(super) fn committed(&mut self, high_watermark: Offset) {
        self.parts.retain(|_, end| *end > high_watermark);
    }
}
