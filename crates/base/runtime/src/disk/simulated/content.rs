//! A file's content: the visible bytes, the durable bytes, and the pending changes between them.

use super::random::{Loss, SeededRandom};

/// The unit of atomic writes. An interrupted write may persist any subset of its sectors.
const SECTOR: u64 = 512;

/// A change that is not durable yet.
#[derive(Debug)]
enum Change {
    Write { offset: u64, bytes: Vec<u8> },
    Length(u64),
}

#[derive(Debug, Default)]
pub(super) struct Content {
    /// The bytes that reads return.
    visible: Vec<u8>,
    /// The bytes that survive a power loss.
    durable: Vec<u8>,
    /// The changes that turn `durable` into `visible`, in order.
    pending: Vec<Change>,
    /// False until the first write. Until then, the file contains only zeros.
    is_written: bool,
}

impl Content {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.visible
    }

    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) {
        self.is_written = true;
        write_at(&mut self.visible, offset, bytes);
        self.pending.push(Change::Write { offset, bytes: bytes.to_vec() });
    }

    pub(super) fn set_len(&mut self, length: u64) {
        resize(&mut self.visible, length as usize);
        self.pending.push(Change::Length(length));
    }

    /// Simulates a successful fsync: all pending changes become durable.
    pub(super) fn sync(&mut self) {
        for change in self.pending.drain(..) {
            match change {
                Change::Write { offset, bytes } => write_at(&mut self.durable, offset, &bytes),
                Change::Length(length) => resize(&mut self.durable, length as usize),
            }
        }
    }

    /// Simulates a failed fsync: some changes become durable, and the others are never retried.
    pub(super) fn fail_sync(&mut self, random: &SeededRandom) {
        self.persist_partially(random, Loss::draw(random));
    }

    /// Simulates a power loss. Afterwards, reads return only the bytes that survived.
    /// `loss` says whether none, some or all of the pending changes are lost.
    pub(super) fn lose_power(&mut self, random: &SeededRandom, loss: Loss) {
        let length = self.visible.len();
        self.persist_partially(random, loss);
        // The file system may have persisted the new length without the data, which then reads as zeros.
        if self.durable.len() < length && loss == Loss::Some && random.one_in(4) {
            resize(&mut self.durable, length);
        }
        // A file that was never written has only zeros, so its length is enough. A copy would touch all its pages.
        if self.is_written {
            self.visible.clone_from(&self.durable);
        } else {
            resize(&mut self.visible, self.durable.len());
        }
    }

    /// Persists some of the pending changes, and discards the rest. Each sector of a write and each change of length
    /// is decided separately by `loss.keeps`, which keeps all for `Loss::Nothing`, none for `Loss::Everything`, and
    /// each with a probability of 1/2 for `Loss::Some`.
    fn persist_partially(&mut self, random: &SeededRandom, loss: Loss) {
        // Most systems write back in order and stop at some point, but none guarantees that. So half of the partial
        // losses drop every change after a random index, and in the others any change can survive.
        let last_change =
            if loss == Loss::Some && random.one_in(2) { random.below(self.pending.len() as u64 + 1) } else { u64::MAX };
        for (number, change) in self.pending.drain(..).enumerate() {
            if number as u64 > last_change {
                break;
            }
            match change {
                Change::Write { offset, bytes } => {
                    let mut from = 0;
                    while from < bytes.len() {
                        let at = offset + from as u64;
                        // Each step ends at the next sector boundary of the file.
                        let to = (from + (SECTOR - at % SECTOR) as usize).min(bytes.len());
                        if loss.keeps(random) {
                            write_at(&mut self.durable, at, &bytes[from..to]);
                        }
                        from = to;
                    }
                }
                Change::Length(length) => {
                    if loss.keeps(random) {
                        resize(&mut self.durable, length as usize);
                    }
                }
            }
        }
    }
}

/// Truncates the content or extends it with zeros. A new zeroed allocation touches no page, so the large reserve file,
/// with which each node sets disk space aside, costs neither time nor memory.
fn resize(content: &mut Vec<u8>, length: usize) {
    if content.is_empty() {
        *content = vec![0; length];
    } else {
        content.resize(length, 0);
    }
}

fn write_at(content: &mut Vec<u8>, offset: u64, bytes: &[u8]) {
    let start = offset as usize;
    let end = start + bytes.len();
    if content.len() < end {
        content.resize(end, 0);
    }
    content[start..end].copy_from_slice(bytes);
}
