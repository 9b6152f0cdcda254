//! The rows of a chunk, buffered until the stream reaches the position at which they can be emitted.

use std::collections::HashMap;

use super::RowKey;

/// A chunk ends early when its rows take this much memory.
const MAX_BYTES: usize = 4 << 20;

pub(crate) struct Window<Row> {
    /// In the order of the read. A row that was taken leaves `None`, so that the positions stay valid.
    rows: Vec<Option<Row>>,
    positions: HashMap<RowKey, usize>,
    bytes: usize,
}

impl<Row> Window<Row> {
    pub(crate) fn new() -> Window<Row> {
        Window { rows: Vec::new(), positions: HashMap::new(), bytes: 0 }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= MAX_BYTES
    }

    /// Adds a row, unless its key is there already.
    pub(crate) fn push(&mut self, key: RowKey, row: Row, bytes: usize) {
        // Only a new key gets the next free position.
        if *self.positions.entry(key).or_insert(self.rows.len()) == self.rows.len() {
            self.rows.push(Some(row));
            self.bytes += bytes;
        }
    }

    /// Takes the rows with these keys. With `None`, it takes all that are left, in order.
    pub(crate) fn take(&mut self, keys: Option<&[RowKey]>) -> Vec<Row> {
        match keys {
            Some(keys) => keys.iter().filter_map(|key| self.rows.get_mut(*self.positions.get(key)?)?.take()).collect(),
            None => self.rows.drain(..).flatten().collect(),
        }
    }
}
