//! A file's content: the visible bytes, the durable bytes, and the pending changes between them.

use super::chance::{Chance, Loss};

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
    now: Vec<u8>,
    /// The bytes that survive a power loss.
    durable: Vec<u8>,
    /// The changes that turn `durable` into `now`, in order.
    pending: Vec<Change>,
    /// Without a write, the file has only zeros.
    is_written: bool,
}

impl Content {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.now
    }

    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) {
        self.is_written = true;
        put(&mut self.now, offset, bytes);
        self.pending.push(Change::Write { offset, bytes: bytes.to_vec() });
    }

    pub(super) fn set_len(&mut self, length: u64) {
        resize(&mut self.now, length as usize);
        self.pending.push(Change::Length(length));
    }

    pub(super) fn sync(&mut self) {
        for change in self.pending.drain(..) {
            match change {
                Change::Write { offset, bytes } => put(&mut self.durable, offset, &bytes),
                Change::Length(length) => resize(&mut self.durable, length as usize),
            }
        }
    }

    /// Simulates a failed fsync: some changes become durable, and the others are never retried.
    pub(super) fn fail_sync(&mut self, chance: &Chance) {
        self.persist_partially(chance, Loss::draw(chance));
    }

    /// Simulates a power loss. Afterwards, reads return only the bytes that survived.
    pub(super) fn lose_power(&mut self, chance: &Chance, loss: Loss) {
        let length = self.now.len();
        self.persist_partially(chance, loss);
        // The file system may have persisted the new length without the data, which then reads as zeros.
        if self.durable.len() < length && loss == Loss::Some && chance.one_in(4) {
            resize(&mut self.durable, length);
        }
        if self.is_written {
            self.now.clone_from(&self.durable);
        } else {
            resize(&mut self.now, self.durable.len());
        }
    }

    /// Persists a random subset of the pending changes, sector by sector, and discards the rest.
    fn persist_partially(&mut self, chance: &Chance, loss: Loss) {
        // Most systems write back in order and stop at some point, but none guarantees that.
        let stop =
            if loss == Loss::Some && chance.one_in(2) { chance.below(self.pending.len() as u64 + 1) } else { u64::MAX };
        for (number, change) in self.pending.drain(..).enumerate() {
            if number as u64 > stop {
                break;
            }
            match change {
                Change::Write { offset, bytes } => {
                    let mut from = 0;
                    while from < bytes.len() {
                        let at = offset + from as u64;
                        let to = (from + (SECTOR - at % SECTOR) as usize).min(bytes.len());
                        if loss.keeps(chance) {
                            put(&mut self.durable, at, &bytes[from..to]);
                        }
                        from = to;
                    }
                }
                Change::Length(length) => {
                    if loss.keeps(chance) {
                        resize(&mut self.durable, length as usize);
                    }
                }
            }
        }
    }
}

/// A new zeroed allocation touches no page, so the large reserve file of each node costs neither time nor memory.
fn resize(content: &mut Vec<u8>, length: usize) {
    if content.is_empty() {
        *content = vec![0; length];
    } else {
        content.resize(length, 0);
    }
}

fn put(content: &mut Vec<u8>, offset: u64, bytes: &[u8]) {
    let (start, end) = (offset as usize, offset as usize + bytes.len());
    if content.len() < end {
        content.resize(end, 0);
    }
    content[start..end].copy_from_slice(bytes);
}
