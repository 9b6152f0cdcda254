//! Decides whether a JSON value that does not fit its column is a stray value, or gets a further column.
//!
//! It gets one if its JSON Schema allows it, or if its field had a column of its type before a rebuild.
//!
//! A further column is an additional one for a field, with another type. A stray value becomes a null and an error.

use std::collections::BTreeSet;
use std::hash::Hasher;

use iceberg::{Field, Kind};
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use super::evolve::MAX_COLUMNS;
use super::strays::JsonType;
use super::{Rows, sources};
use crate::values::Shape;

/// The number of entries is limited because each snapshot of the table stores all of them.
const MAX_FORMER_TYPES: usize = 3 * MAX_COLUMNS;
const TYPE_BITS: u32 = 0b111;

/// The types of the columns before a rebuild. Each entry is the hash of a field's path, with the type in its lowest bits.
/// A collision only gives a stray value a column.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FormerTypes(BTreeSet<u32>);

impl FormerTypes {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the types of a schema's columns.
    pub(crate) fn with(mut self, root: &Field) -> FormerTypes {
        self.add_within(root, 0);
        self
    }

    /// `path` is the hash of the parent's path, which is 0 for the root.
    fn add_within(&mut self, parent: &Field, path: u32) {
        for column in &parent.children {
            let path = step(path, parent, column);
            if self.0.len() < MAX_FORMER_TYPES {
                self.0.insert(path | JsonType::of(column.kind) as u32);
            }
            self.add_within(column, path);
        }
    }

    /// Once the log has been read again, only the types that a field of the table has lost are of use.
    pub(crate) fn keep_lost(&mut self, root: &Field) {
        if self.is_empty() {
            return;
        }
        let present = FormerTypes::default().with(root).0;
        // The entries of one field differ only in their lowest bits, so they form a range.
        let has_field = |entry: u32| present.range(entry & !TYPE_BITS..=entry | TYPE_BITS).next().is_some();
        self.0.retain(|entry| has_field(*entry) && !present.contains(entry));
    }

    /// `path` begins with the root.
    /// Returns whether that field had a column for values of the type `found`.
    fn had(&self, path: &[&Field], found: JsonType) -> bool {
        let mut hash = 0;
        for pair in path.windows(2) {
            hash = step(hash, pair[0], pair[1]);
            // A string column may have had the text of any value.
            if self.0.contains(&(hash | JsonType::String as u32)) {
                return true;
            }
        }
        self.0.contains(&(hash | found as u32))
    }
}

/// The hash of a column's path, from that of its parent. It is stored, so it must not change.
fn step(path: u32, parent: &Field, column: &Field) -> u32 {
    let mut hasher = SipHasher13::new();
    hasher.write(&path.to_le_bytes());
    // This tells a struct's member from the part of a list or a map with the same name.
    hasher.write(&[u8::from(parent.kind == Kind::Struct)]);
    // `source_name` is the name of the field in the records, which may differ from that of its column.
    hasher.write(sources::source_name(column).as_bytes());
    hasher.finish() as u32 & !TYPE_BITS
}

impl Rows {
    /// Whether a value of the type `new`, which does not fit the column with this id, gets a further one.
    #[cold]
    pub(super) fn deserves_column(&self, id: i32, new: &Field, shape: Option<&Shape>) -> bool {
        // `has_valid_types` means that the values are rows of a database, which have no stray values. With a JSON
        // Schema (`shape`), that schema decides below.
        if self.has_valid_types && shape.is_none() {
            return true;
        }
        let root = self.schema.root();
        let path = [vec![root], sources::path_to(root, id)].concat();
        let found = JsonType::of(new.kind);

        // A column is chosen if a user has declared its type. New values of another type are then errors. But a record
        // that a rebuild reads again (`is_replayed`) keeps the column that its type had.
        if self.layout.is_chosen(id) {
            return self.is_replayed && self.former_types.had(&path, found);
        }
        self.former_types.had(&path, found) || shape.is_some_and(|shape| allows(shape, &path, found))
    }
}

/// Whether a JSON Schema leaves a field's type open, or declares this one. `path` begins with the root.
/// It continues with the columns down to the field's own. `found` is the type of the value.
fn allows(mut shape: &Shape, path: &[&Field], found: JsonType) -> bool {
    // Each pair is a column and its child. `shape` descends with them, to the schema's type for that child.
    for pair in path.windows(2) {
        let inner = match (shape.kind, pair[0].kind) {
            (Some(Kind::Struct), Kind::Struct) => {
                let name = sources::source_name(pair[1]);
                shape.children.iter().find(|member| member.name == name)
            }
            // The last child is a list's element or a map's value. A map and a struct are both objects in JSON, so a
            // map's value also describes each member of a struct column.
            (Some(Kind::List), Kind::List) | (Some(Kind::Map), Kind::Map | Kind::Struct) => shape.children.last(),
            _ => None,
        };
        // The schema does not describe this part, so any type is allowed.
        let Some(inner) = inner else { return true };
        shape = inner;
    }

    // No list column can hold mixed values such as `["a", 1]`, so such a list arrives as its JSON text. The schema
    // allows it only if it leaves the type of the innermost elements open.
    while let (Some(Kind::List), [element], JsonType::String) = (shape.kind, &shape.children[..], found) {
        shape = element;
        if shape.kind.is_some_and(|kind| kind != Kind::List) {
            return false;
        }
    }
    let has_type = |shape: &Shape| shape.kind.is_none_or(|kind| JsonType::of(kind) == found);
    has_type(shape) || shape.alternatives.iter().any(|alternative| has_type(alternative))
}
