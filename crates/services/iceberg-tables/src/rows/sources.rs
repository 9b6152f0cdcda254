//! Which field of the records a column belongs to.
//!
//! Mostly, the column has the field's name. Otherwise a line of its description names the field, so the link is committed
//! with the schema, and users see it. A field whose type has changed has several columns.

use std::borrow::Cow;

use iceberg::Field;

use super::KAFKA;

const SOURCE: &str = "Source field: ";
const FORMER: &str = "Former source field: ";

fn lines(column: &Field) -> impl Iterator<Item = &str> {
    column.doc.iter().flat_map(|doc| doc.lines())
}

/// The names in the description's lines with this prefix. Each is written as a JSON string.
fn names_after<'a>(column: &'a Field, prefix: &'a str) -> impl Iterator<Item = String> {
    lines(column).filter_map(move |line| serde_json::from_str(line.strip_prefix(prefix)?).ok())
}

/// The name of the column's field.
pub(crate) fn source_name(column: &Field) -> Cow<'_, str> {
    names_after(column, SOURCE).next().map_or(Cow::Borrowed(&column.name), Cow::Owned)
}

/// The names that its field had before.
pub(super) fn former_names(column: &Field) -> impl Iterator<Item = String> {
    names_after(column, FORMER)
}

/// Whether a column cannot be found by its own name alone.
pub(super) fn is_linked(column: &Field) -> bool {
    lines(column).any(|line| line.starts_with(SOURCE) || line.starts_with(FORMER))
}

/// Replaces the links in a column's description, and keeps its other lines.
pub(super) fn link(column: &mut Field, source: &str, former: &[String]) {
    let others = lines(column).filter(|line| !line.starts_with(SOURCE) && !line.starts_with(FORMER));
    let mut doc: Vec<String> = others.map(str::to_owned).collect();
    let quote = |name: &str| serde_json::Value::from(name);
    if source != column.name {
        doc.push(format!("{SOURCE}{}", quote(source)));
    }
    doc.extend(former.iter().filter(|name| *name != source).map(|name| format!("{FORMER}{}", quote(name))));
    column.doc = (!doc.is_empty()).then(|| doc.join("\n"));
}

/// The positions of the wanted children. It leaves out `_kafka` in the root, which has the id 0.
fn positions(parent: &Field, is_wanted: impl Fn(&Field) -> bool) -> Vec<usize> {
    let is_data = |column: &Field| parent.id != 0 || column.name != KAFKA;
    (0..parent.children.len())
        .filter(|index| is_data(&parent.children[*index]) && is_wanted(&parent.children[*index]))
        .collect()
}

/// The positions of the columns of the field that has this name now.
pub(super) fn named(parent: &Field, name: &str) -> Vec<usize> {
    positions(parent, |column| source_name(column) == name)
}

/// The same for a name in a record, which may be from before a rename.
pub(super) fn columns_of(parent: &Field, name: &str) -> Vec<usize> {
    let current = named(parent, name);
    if current.is_empty() {
        positions(parent, |column| former_names(column).any(|former| former == name))
    } else {
        current
    }
}

/// The same for a Protobuf field's number. `number` is the whole line of the description that records it.
pub(super) fn numbered(parent: &Field, number: &str) -> Vec<usize> {
    positions(parent, |column| lines(column).any(|line| line == number))
}

/// Whether this is the struct in which an earlier release stored Protobuf's `Struct`, `Value` or `ListValue`. It is
/// still filled beside the field's JSON text, so it has no values of its own.
pub(super) fn is_json_copy(column: &Field) -> bool {
    let is_json_type = |line: &str| {
        line.rsplit_once(" of google.protobuf.")
            .is_some_and(|(_, name)| matches!(name, "Struct" | "Value" | "ListValue"))
    };
    column.children.iter().flat_map(lines).any(is_json_type)
}

/// The id of the first column of the field that `column` belongs to.
pub(crate) fn first_of_field(parent: &Field, column: &Field) -> i32 {
    if !is_linked(column) {
        return column.id;
    }
    named(parent, &source_name(column)).into_iter().map(|index| parent.children[index].id).min().unwrap_or(column.id)
}

/// The fields from below `root` down to the one with this id. It is empty if no field below `root` has the id.
pub(super) fn path_to(root: &Field, id: i32) -> Vec<&Field> {
    // `find` searches a field's descendants.
    let child =
        |parent: &&'_ Field| parent.children.iter().position(|child| child.id == id || child.find(id).is_some());
    let mut path = Vec::new();
    let mut parent = root;
    while let Some(index) = child(&parent) {
        parent = &parent.children[index];
        path.push(parent);
    }
    path
}
