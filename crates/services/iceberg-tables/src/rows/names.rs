//! Gives each new column a name that engines can use.

use std::collections::BTreeSet;

use iceberg::{Field, Kind};

use super::KAFKA;

pub(super) const MAX_NAME_BYTES: usize = 255;
/// What is left of a longer name. The rest is for a suffix.
const SHORTENED_NAME_BYTES: usize = 200;
/// The specification's metadata columns. Engines cannot delete or update rows of a table that has such a column.
const RESERVED: [&str; 10] = [
    "_file",
    "_pos",
    "_deleted",
    "_spec_id",
    "_partition",
    "_change_type",
    "_change_ordinal",
    "_commit_snapshot_id",
    "_row_id",
    "_last_updated_sequence_number",
];

/// The paths that are taken. Engines look up a field by its dotted path, and most ignore case.
pub(super) struct Names(BTreeSet<String>);

impl Names {
    /// Collects the paths of the existing columns, the reserved names, and `_kafka`, the column with a record's Kafka
    /// metadata. A partition field's name must differ from all columns too.
    pub(super) fn of(root: &Field, partition_fields: &[String]) -> Names {
        let reserved = RESERVED.into_iter().chain([KAFKA]).chain(partition_fields.iter().map(String::as_str));
        let mut names = Names(reserved.map(str::to_lowercase).collect());
        names.note(root, "");
        names
    }

    fn note(&mut self, parent: &Field, prefix: &str) {
        for child in &parent.children {
            self.note(child, &prefix_within(prefix, &child.name));
            self.0.insert(path(prefix, &child.name));
        }
    }

    /// Reserves and returns the wanted name, or the first free one with `_2`, `_3` and so on. `prefix` is the lowercase
    /// path of the parent with its dot, and is empty at the top level.
    pub(super) fn take(&mut self, prefix: &str, wanted: &str) -> String {
        let mut stem = wanted.replace(char::is_control, "_");
        if stem.is_empty() {
            stem.push('_');
        } else if stem.len() > MAX_NAME_BYTES {
            stem.truncate(stem.floor_char_boundary(SHORTENED_NAME_BYTES));
        }

        let mut name = stem.clone();
        for number in 2.. {
            // The name `a` is not free if a column is called `a.b`, because a member `b` of `a` would have the same
            // path.
            let within = prefix_within(prefix, &name);
            let has_members = self.0.range(within.clone()..).next().is_some_and(|name| name.starts_with(&within));
            if !has_members && self.0.insert(path(prefix, &name)) {
                break;
            }
            name = format!("{stem}_{number}");
        }
        name
    }

    /// Takes the fixed name of a list's or a map's part.
    pub(super) fn take_exactly(&mut self, prefix: &str, name: &str) {
        self.0.insert(path(prefix, name));
    }
}

fn path(prefix: &str, name: &str) -> String {
    format!("{prefix}{}", name.to_lowercase())
}

/// The start of the paths of a field's children.
pub(super) fn prefix_within(prefix: &str, name: &str) -> String {
    path(prefix, name) + "."
}

/// The name of a further column of a field: `price_double`, `price_decimal_12_4` or `tags_list_string`.
/// A field gets a further column if none of its columns can hold a new type.
pub(super) fn with_type(name: &str, column: &Field) -> String {
    match (column.kind, column.children.last()) {
        (Kind::Decimal { precision, scale }, _) => format!("{name}_decimal_{precision}_{scale}"),
        (Kind::List | Kind::Map, Some(item)) => with_type(&format!("{name}_{}", column.kind.name()), item),
        (kind, _) => format!("{name}_{}", kind.name()),
    }
}
