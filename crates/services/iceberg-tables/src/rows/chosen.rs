//! The columns whose types a user has chosen, by `vltava.table.columns` or by creating the table, and the order in which
//! the columns of one field are tried.

use std::collections::{HashMap, HashSet};

use config::table_options::{ColumnType, DeclaredColumn};
use iceberg::{Field, Kind};

use super::evolve::{SchemaChange, has_same_type};
use super::{Rows, sources};

/// The positions of each field's columns in a struct, in the order in which they are tried.
/// A field of the records has several columns, each with another type, if its type has changed.
pub(super) type Routes = HashMap<String, Vec<usize>>;

/// What follows from a schema and from the user's choices.
#[derive(Default)]
pub(super) struct Layout {
    /// The columns up to this id are from a table that was created in advance.
    last_adopted_id: i32,
    /// The declared columns and their parts.
    declared_ids: HashSet<i32>,
    /// By id, the structs in which a column's name is not enough to find it.
    routes: HashMap<i32, Routes>,
    /// The declarations that wait for a field, each with the id of that field's struct and the rest of its path.
    waiting: Vec<(i32, DeclaredColumn)>,
}

impl Layout {
    /// `declared` is `vltava.table.columns`. `last_adopted_id` is 0 unless the table was created in advance.
    pub(super) fn new(root: &Field, declared: &[DeclaredColumn], last_adopted_id: i32) -> Layout {
        let mut layout = Layout { last_adopted_id, ..Layout::default() };
        for declared in declared {
            match locate(root, declared) {
                Location::Found(column) => {
                    layout.declared_ids.insert(column.id);
                    layout.declared_ids.extend(column.leaves().iter().map(|leaf| leaf.id));
                }
                Location::Within(parent_id, path) => {
                    layout
                        .waiting
                        .push((parent_id, DeclaredColumn { path: path.to_vec(), kind: declared.kind.clone() }));
                }
                // `Rows::declare` creates this column, and then builds the layout again.
                Location::After(_) => {}
            }
        }
        layout.add_routes(root);
        layout
    }

    /// Adds the routes of a struct and of those within it. A struct needs them only if it has a linked column: one
    /// whose description names its field or that field's former names.
    fn add_routes(&mut self, parent: &Field) {
        if parent.children.iter().any(sources::is_linked) {
            let mut routes = Routes::new();
            for child in &parent.children {
                for name in sources::former_names(child).chain([sources::source_name(child).into_owned()]) {
                    routes
                        .entry(name)
                        .or_insert_with_key(|name| self.in_order(parent, sources::columns_of(parent, name)));
                }
            }
            routes.retain(|_, positions| !positions.is_empty());
            self.routes.insert(parent.id, routes);
        }
        for child in &parent.children {
            self.add_routes(child);
        }
    }

    #[inline]
    pub(super) fn routes(&self, parent: &Field) -> Option<&Routes> {
        if self.routes.is_empty() { None } else { self.routes.get(&parent.id) }
    }

    /// The id of the struct, the name and the positions of the columns of each field that has several.
    pub(super) fn fields_with_further_columns(&self) -> impl Iterator<Item = (i32, &str, &[usize])> {
        self.routes.iter().flat_map(|(parent_id, routes)| {
            let split = routes.iter().filter(|(_, positions)| positions.len() > 1);
            split.map(move |(name, positions)| (*parent_id, name.as_str(), positions.as_slice()))
        })
    }

    /// Gives a new field of the struct with this id its declared members.
    pub(super) fn declare_members(&self, parent_id: i32, field: &mut Field) {
        for (_, declared) in self.waiting.iter().filter(|(id, _)| *id == parent_id) {
            if declared.path[0] == field.name {
                declare_within(field, &declared.path, &declared.kind);
            }
        }
    }

    /// Whether values of other types are converted to this column's.
    pub(super) fn is_chosen(&self, id: i32) -> bool {
        id <= self.last_adopted_id || self.declared_ids.contains(&id)
    }

    /// The user's latest choice comes first, and then the oldest column. A double precedes a long, so that all numbers
    /// are in one column once there are fractions.
    pub(super) fn in_order(&self, parent: &Field, mut positions: Vec<usize>) -> Vec<usize> {
        positions.sort_by_key(|position| {
            let column = &parent.children[*position];
            let is_double = column.leaves().last().is_some_and(|leaf| leaf.kind == Kind::Double);
            (!self.declared_ids.contains(&column.id), !self.is_chosen(column.id), !is_double, column.id)
        });
        positions
    }
}

impl Rows {
    /// Gives each declared field a column of its type. There must be no buffered rows.
    ///
    /// Only a record shows whether a path leads through a list. So a nested field gets its column with its parent.
    pub(crate) fn declare(&mut self, declared: &[DeclaredColumn]) {
        assert_eq!(self.batch.rows, 0);
        self.declared = declared.to_vec();
        for column in declared {
            if let Location::After(change) = locate(self.schema.root(), column) {
                // A declaration is the remedy for a full table, so the limit on columns does not apply.
                self.evolve_within(vec![change], usize::MAX).expect("there are no rows to fill");
            }
        }
        // The declared columns count as written, so their types change only as Iceberg allows.
        self.last_written_id = self.last_id;
        self.follow_schema();
    }

    /// Creates the structs around a declared field that a table is partitioned by. Such a field is in no list.
    pub(crate) fn declare_parents(&mut self, path: &[String]) {
        let Some(declared) = self.declared.iter().find(|declared| declared.path == path) else { return };
        if let Location::Within(parent_id, rest) = locate(self.schema.root(), declared) {
            let change = SchemaChange::Add(parent_id, field_at(rest, &declared.kind));
            self.evolve(vec![change]).expect("there are no rows to fill");
        }
    }

    /// The first column of the field with this path.
    pub(crate) fn column_at(&self, path: &[String]) -> Option<&Field> {
        let child = |parent: &'_ Field, name| sources::columns_of(parent, name).first().copied();
        path.iter().try_fold(self.schema.root(), |parent, name| Some(&parent.children[child(parent, name)?]))
    }
}

/// Where a declared column is.
enum Location<'a> {
    Found(&'a Field),
    /// This change creates it.
    After(SchemaChange),
    /// It is within a field that the struct with this id lacks. The path begins with that field.
    Within(i32, &'a [String]),
}

/// Follows a declaration's path through the schema, up to its column or to the first part that is missing. A
/// declaration is an entry of `vltava.table.columns`: the path of a field in the records, and the type for its column.
fn locate<'a>(root: &'a Field, declared: &'a DeclaredColumn) -> Location<'a> {
    let mut parent = root;
    let mut path = &declared.path[..];
    while let Some(name) = path.first() {
        // `wanted` is the field that the declaration needs at this level: a struct in the middle of the path, and the
        // declared type at its end.
        let wanted = field_at(path, &declared.kind);
        // These are the existing columns of the field `name`, which may have had that name before a rename.
        let columns: Vec<&Field> =
            sources::columns_of(parent, name).into_iter().map(|index| &parent.children[index]).collect();
        let first = match columns.first() {
            Some(first) => first,
            None if path.len() > 1 => return Location::Within(parent.id, path),
            None => return Location::After(SchemaChange::Add(parent.id, wanted)),
        };

        // In the middle of the path, the search continues in the first column that is a struct, or a list or a map of
        // structs. At the end, the path becomes empty, and `parent` is the column of the declared type.
        let found = if wanted.kind == Kind::Struct {
            columns.iter().find_map(|column| Some((struct_in(column)?, path_within(column, path))))
        } else {
            columns.iter().find(|column| has_same_type(column, &wanted)).map(|column| (*column, &path[1..]))
        };
        // If the field has no such column, `Split` adds one. `Widen` promotes the first column if Iceberg allows that,
        // and adds one otherwise.
        (parent, path) = match found {
            Some(found) => found,
            None if wanted.kind.is_nested() => return Location::After(SchemaChange::Split(first.id, wanted)),
            None => return Location::After(SchemaChange::Widen(first.id, wanted.kind)),
        };
    }
    Location::Found(parent)
}

/// The rest of a path that begins with this column. As in Iceberg, it may name a list's `element`.
fn path_within<'a>(column: &Field, path: &'a [String]) -> &'a [String] {
    let is_member = |name: &str| struct_in(column).is_some_and(|parent| !sources::columns_of(parent, name).is_empty());
    match path {
        [_, name, _, ..] if column.kind == Kind::List && name == "element" && !is_member(name) => &path[2..],
        _ => &path[1..],
    }
}

/// Gives the part of a new field at this path the declared type. The path begins with the field.
fn declare_within(field: &mut Field, path: &[String], kind: &ColumnType) {
    if path.len() == 1 || struct_in(field).is_none() {
        *field = Field { doc: field.doc.take(), ..field_at(path, kind) };
        return;
    }

    let rest = path_within(field, path);
    let mut parent = field;
    // This descends through lists and maps, whose last child is the element or the value.
    while parent.kind != Kind::Struct {
        parent = parent.children.last_mut().expect("it has a struct");
    }
    match parent.children.iter().position(|member| member.name == rest[0]) {
        Some(index) => declare_within(&mut parent.children[index], rest, kind),
        // A missing parent may be a list, so its members wait for it.
        None if rest.len() > 1 => {}
        None => parent.children.push(field_at(rest, kind)),
    }
}

/// A path leads through lists and maps to the members of their items.
fn struct_in(column: &Field) -> Option<&Field> {
    if column.kind == Kind::Struct { Some(column) } else { struct_in(column.children.last()?) }
}

/// A new field with nested structs along the path, and the declared type at its end. An empty path gives the unnamed
/// part of a list or a map.
fn field_at(path: &[String], kind: &ColumnType) -> Field {
    match (path, kind) {
        ([name, _, ..], _) => Field::nested(name, Kind::Struct, vec![field_at(&path[1..], kind)]),
        (_, ColumnType::Primitive(primitive)) => {
            Field::new(path.concat(), Kind::parse_primitive(primitive).expect("the declaration has been validated"))
        }
        (_, ColumnType::List(element)) => Field::nested(path.concat(), Kind::List, vec![field_at(&[], element)]),
        (_, ColumnType::Map(value)) => {
            Field::nested(path.concat(), Kind::Map, vec![Field::new("", Kind::String), field_at(&[], value)])
        }
    }
}
