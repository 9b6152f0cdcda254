//! Rows in memory: for each leaf of a schema, its values with their repetition and definition levels, as in Parquet.
//!
//! A *leaf* is a field without children. Each value, null or empty list of a leaf is an *entry*. Its definition level
//! counts the optional and repeated fields on its path that are present. Its repetition level is the depth of the list
//! that it continues, or 0 at the start of a row.

use std::collections::HashMap;
use std::hash::Hasher;
use std::ops::Range;

use crate::{Field, Kind, Schema};

/// The levels and values of one leaf. It has no type, so Iceberg's promotions need no conversion.
///
/// Each value has one 64-bit *word*. For a boolean or an integer, that is the value itself, and for a float, the bits
/// of its double. All other values are in `bytes`, and the word is their end there. An Iceberg decimal has 16 bytes,
/// big-endian.
#[derive(Clone, Debug, Default)]
pub struct Column {
    pub(crate) definitions: Vec<i16>,
    pub(crate) repetitions: Vec<i16>,
    /// One for each entry that is not null.
    pub(crate) words: Vec<i64>,
    pub(crate) bytes: Vec<u8>,
    /// The definition level of a value.
    max_definition: i16,
    /// Whether its values are in `bytes`, so that `words` has their ends.
    pub(crate) has_bytes: bool,
    pub(crate) rows: usize,
}

/// The entries of one row in a [`Column`].
#[derive(Clone, Debug, Default)]
pub struct Span {
    levels: Range<usize>,
    /// The positions of its values.
    pub values: Range<usize>,
}

impl Column {
    /// An empty column for a leaf.
    pub fn of(field: &Field) -> Column {
        Column { max_definition: field.definition, has_bytes: field.kind.has_bytes(), ..Column::default() }
    }

    /// Appends an entry. If its level is that of a value, append the value too.
    #[inline]
    pub fn push_levels(&mut self, definition: i16, repetition: i16) {
        self.definitions.push(definition);
        self.repetitions.push(repetition);
        self.rows += usize::from(repetition == 0);
    }

    /// Appends a boolean or an integer.
    #[inline]
    pub fn push_word(&mut self, word: i64) {
        self.words.push(word);
    }

    /// Appends a float or a double.
    #[inline]
    pub fn push_float(&mut self, number: f64) {
        self.words.push(number.to_bits().cast_signed());
    }

    /// Appends a string, a decimal or bytes.
    #[inline]
    pub fn push_bytes(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        self.words.push(self.bytes.len() as i64);
    }

    /// Appends the value at this position in a column of the same type, or of one that Iceberg promotes to it.
    pub fn push_value(&mut self, source: &Column, index: usize) {
        if self.has_bytes { self.push_bytes(source.bytes_at(index)) } else { self.push_word(source.words[index]) }
    }

    /// The definition level and the repetition level of each entry.
    pub fn levels(&self) -> impl Iterator<Item = (i16, i16)> {
        self.definitions.iter().copied().zip(self.repetitions.iter().copied())
    }

    /// The number of entries, including nulls.
    pub fn entries(&self) -> usize {
        self.definitions.len()
    }

    /// The words of its values.
    pub fn words(&self) -> &[i64] {
        &self.words
    }

    /// The bytes of the value at this position.
    #[inline]
    pub fn bytes_at(&self, index: usize) -> &[u8] {
        &self.bytes[self.start_of(index)..self.words[index] as usize]
    }

    #[inline]
    fn start_of(&self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |previous| self.words[previous] as usize)
    }

    /// Whether a double can hold each of its integers.
    pub fn fits_double(&self) -> bool {
        self.words.iter().all(|word| word.unsigned_abs() <= 1 << f64::MANTISSA_DIGITS)
    }

    /// Turns integers into doubles. They must pass [`Column::fits_double`].
    pub fn make_double(&mut self) {
        debug_assert!(self.fits_double());
        for word in self.words.iter_mut() {
            *word = (*word as f64).to_bits().cast_signed();
        }
    }

    /// The span of each row.
    pub fn spans(&self) -> impl Iterator<Item = Span> {
        let mut level = 0;
        let mut value = 0;
        std::iter::from_fn(move || {
            let first_level = level;
            let first_value = value;
            // Each pass consumes one entry. The iteration ends when none is left, and a row ends before the next
            // repetition level of 0.
            loop {
                value += usize::from(*self.definitions.get(level)? == self.max_definition);
                level += 1;
                if self.repetitions.get(level).is_none_or(|repetition| *repetition == 0) {
                    return Some(Span { levels: first_level..level, values: first_value..value });
                }
            }
        })
    }

    /// The span of the last row.
    pub fn last_span(&self) -> Span {
        let first = self.repetitions.iter().rposition(|repetition| *repetition == 0).unwrap_or(0);
        let values = self.definitions[first..].iter().filter(|definition| **definition == self.max_definition).count();
        Span { levels: first..self.entries(), values: self.words.len() - values..self.words.len() }
    }

    /// Feeds the entries of a row to a hasher. A null adds nothing, so a row keeps its hash when its table gains a column.
    /// `id` is the leaf's field id.
    pub fn hash_row(&self, id: i32, span: &Span, hasher: &mut dyn Hasher) {
        let definitions = &self.definitions[span.levels.clone()];
        if definitions == [0] {
            return;
        }
        hasher.write_i32(id);
        for definition in definitions.iter() {
            hasher.write_i16(*definition);
        }
        for index in span.values.clone() {
            if self.has_bytes {
                // The length keeps the end of one value from being taken for the start of the next.
                hasher.write_usize(self.bytes_at(index).len());
                hasher.write(self.bytes_at(index));
            } else {
                hasher.write_i64(self.words[index]);
            }
        }
    }

    /// Appends a row of another column of the same leaf.
    pub fn push_row(&mut self, source: &Column, span: &Span) {
        self.definitions.extend_from_slice(&source.definitions[span.levels.clone()]);
        self.repetitions.extend_from_slice(&source.repetitions[span.levels.clone()]);
        self.rows += 1;
        match self.has_bytes {
            true => span.values.clone().for_each(|index| self.push_bytes(source.bytes_at(index))),
            false => self.words.extend_from_slice(&source.words[span.values.clone()]),
        }
    }

    /// Removes the last row.
    pub fn pop_row(&mut self) {
        let span = self.last_span();
        if self.has_bytes {
            self.bytes.truncate(self.start_of(span.values.start));
        }
        self.words.truncate(span.values.start);
        self.definitions.truncate(span.levels.start);
        self.repetitions.truncate(span.levels.start);
        self.rows -= 1;
    }
}

/// Rows of one schema.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// One for each leaf.
    pub columns: Vec<Column>,
    /// The number of complete rows.
    pub rows: usize,
}

impl Batch {
    /// An empty batch.
    pub fn of(schema: &Schema) -> Batch {
        Batch { columns: schema.root().leaves().into_iter().map(Column::of).collect(), rows: 0 }
    }

    /// The memory of its levels and values.
    pub fn bytes(&self) -> usize {
        // An entry has two levels of 2 bytes each, and a word has 8 bytes.
        self.columns.iter().map(|column| 4 * column.entries() + 8 * column.words.len() + column.bytes.len()).sum()
    }

    /// Removes what has been appended of an incomplete row.
    pub fn discard_incomplete_row(&mut self) {
        self.columns.iter_mut().filter(|column| column.rows > self.rows).for_each(Column::pop_row);
    }

    /// Appends the rows of `source` whose position is selected.
    pub fn extend(&mut self, source: &Batch, is_selected: impl Fn(usize) -> bool) {
        for (column, source) in self.columns.iter_mut().zip(&source.columns) {
            let selected = source.spans().enumerate().filter(|(row, _)| is_selected(*row));
            for (_, span) in selected {
                column.push_row(source, &span);
            }
        }
        self.rows += (0..source.rows).filter(|row| is_selected(*row)).count();
    }

    /// Distributes the rows among `count` batches. Each column's memory is freed once it has been copied.
    /// `part_of_row` has the index of each row's batch.
    pub(crate) fn split(self, part_of_row: &[usize], count: usize) -> Vec<Batch> {
        let mut parts = vec![Batch::default(); count];
        for source in self.columns {
            let empty =
                Column { max_definition: source.max_definition, has_bytes: source.has_bytes, ..Column::default() };
            let mut columns = vec![empty; count];
            for (span, part) in source.spans().zip(part_of_row) {
                columns[*part].push_row(&source, &span);
            }
            for (part, column) in parts.iter_mut().zip(columns) {
                part.rows = column.rows;
                part.columns.push(column);
            }
        }
        parts
    }

    /// The same rows in another schema of the table. Leaves are matched by id, and those that `from` lacks are null.
    pub fn convert(self, from: &Schema, to: &Schema) -> Batch {
        let mut known: HashMap<i32, Column> =
            from.root().leaves().iter().map(|leaf| leaf.id).zip(self.columns).collect();
        let mut columns: Vec<Option<Column>> = to.root().leaves().iter().map(|leaf| known.remove(&leaf.id)).collect();
        fill_missing(to.root(), &mut columns, self.rows);
        // Every column is `Some` by this point, so `flatten` drops none.
        Batch { columns: columns.into_iter().flatten().collect(), rows: self.rows }
    }
}

/// Replaces each `None` among the leaves below `parent` with a column of nulls. `columns` has all leaves of the schema.
/// A missing child is null wherever its parent exists. Any other column of the parent shows where that is.
fn fill_missing(parent: &Field, columns: &mut [Option<Column>], rows: usize) {
    // `definition` and `depth` are the definition and repetition levels at which `parent` has a place for a child. A
    // field's own `definition` is the level at which it is not null, and its `depth` counts the lists and maps around
    // it. If `parent` is itself a list or a map, its items add one to each.
    let repeats = i16::from(matches!(parent.kind, Kind::List | Kind::Map));
    let definition = parent.definition + repeats;
    let depth = parent.depth + repeats;
    for child in &parent.children {
        // A field's `columns` are the positions of its leaves among those of the schema.
        if columns[child.columns.clone()].iter().any(Option::is_some) {
            fill_missing(child, columns, rows);
            continue;
        }
        let levels: Vec<(i16, i16)> = match columns[parent.columns.clone()].iter().flatten().next() {
            Some(sibling) => {
                // An entry that continues a list inside the sibling has no counterpart here, and is skipped. The cap on
                // the definition level keeps the nulls of the ancestors, and makes the child null everywhere else.
                let entries = sibling
                    .definitions
                    .iter()
                    .zip(&sibling.repetitions)
                    .filter(|(_, repetition)| **repetition <= depth);
                entries.map(|(known, repetition)| (definition.min(*known), *repetition)).collect()
            }
            // The recursion enters only a field that has a column. So `parent` is the root, and the schemas share no
            // leaf. Each row gets one null at the top level.
            None => vec![(0, 0); rows],
        };
        for leaf in child.leaves() {
            let mut column = Column::of(leaf);
            for (definition, repetition) in levels.iter() {
                column.push_levels(*definition, *repetition);
            }
            columns[leaf.columns.start] = Some(column);
        }
    }
}
