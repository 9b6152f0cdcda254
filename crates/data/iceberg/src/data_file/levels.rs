//! Translates a Parquet file's definition levels to those of the table's schema. A value's definition level is the
//! number of optional and repeated fields on its path that are present.
//!
//! The two differ if a field is required in only one of them. Another engine may have made it optional since the file
//! was written, and DuckDB writes the required columns of delete files as optional.

use parquet::basic::Repetition;
use parquet::schema::types::Type;

use crate::{Field, Kind};

/// The table's level for each level of a file's column. `None` stands for a null in a required field.
pub(super) type Levels = Vec<Option<i16>>;

/// The repetitions on the path to each leaf of a file.
/// A repetition says whether a field is required, optional or repeated.
pub(super) fn paths_in_file(group: &Type) -> Vec<Vec<Repetition>> {
    let mut paths = Vec::new();
    for child in group.get_fields() {
        let info = child.get_basic_info();
        let own = if info.has_repetition() { info.repetition() } else { Repetition::REQUIRED };
        let below = if child.is_group() { paths_in_file(child) } else { vec![Vec::new()] };
        paths.extend(below.into_iter().map(|rest| [vec![own], rest].concat()));
    }
    paths
}

/// The same for a schema's leaves, as this crate writes them.
pub(super) fn paths_in_schema(parent: &Field) -> Vec<Vec<Repetition>> {
    let mut paths = Vec::new();
    for child in &parent.children {
        let mut own = vec![if child.is_required { Repetition::REQUIRED } else { Repetition::OPTIONAL }];
        // In Parquet, a list or a map is two groups: the field itself, and a repeated one within it.
        if matches!(child.kind, Kind::List | Kind::Map) {
            own.push(Repetition::REPEATED);
        }
        let below = if child.kind.is_nested() { paths_in_schema(child) } else { vec![Vec::new()] };
        paths.extend(below.into_iter().map(|rest| [own.clone(), rest].concat()));
    }
    paths
}

/// The table's definition level for each level of a file's column, from the two paths to that column.
/// `None` if the column is nested differently.
pub(super) fn translate(in_file: &[Repetition], in_schema: &[Repetition]) -> Option<Levels> {
    let is_repeated = |repetition: &Repetition| *repetition == Repetition::REPEATED;
    if !in_file.iter().map(is_repeated).eq(in_schema.iter().map(is_repeated)) {
        return None;
    }

    // A level below the maximum identifies the first field on the path that is null or empty. `levels` is indexed by
    // the file's level, and `level` is the table's level for a value that ends at the current field.
    let mut levels = Vec::new();
    let mut level = 0;
    for (in_file, in_schema) in in_file.iter().zip(in_schema) {
        let may_be_absent = *in_schema != Repetition::REQUIRED;
        // Only a field that may be absent in the file has a level there.
        if *in_file != Repetition::REQUIRED {
            levels.push(may_be_absent.then_some(level));
        }
        level += i16::from(may_be_absent);
    }
    // The file's maximum level is that of a value.
    levels.push(Some(level));
    Some(levels)
}
