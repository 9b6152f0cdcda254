//! The columns whose types a user has chosen, by `vltava.table.columns` or by creating the table, and the order in which
//! the columns of one field are tried.

use std::collections::{HashMap, HashSet};

use config::table_options::{ColumnType, DeclaredColumn};
use iceberg::{Field, Kind};

use super::evolve::{SchemaChange, has_same_type};
use super::{Rows, sources};

/// The positions of each field's columns in a struct, in the order in which they are tried.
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
}

impl Layout {
    pub(super) fn new(root: &Field, declared: &[DeclaredColumn], last_adopted_id: i32) -> Layout {
        let mut layout = Layout { last_adopted_id, ..Layout::default() };
        for column in declared.iter().filter_map(|declared| locate(root, declared).ok()) {
            layout.declared_ids.insert(column.id);
            layout.declared_ids.extend(column.leaves().iter().map(|leaf| leaf.id));
        }
        layout.add_routes(root);
        layout
    }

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
    pub(crate) fn declare(&mut self, declared: &[DeclaredColumn]) {
        assert_eq!(self.batch.rows, 0);
        self.declared = declared.to_vec();
        for column in declared {
            // A declaration is the way out of a full table, so the limit on columns does not apply.
            let changes = Vec::from_iter(locate(self.schema.root(), column).err());
            self.evolve_within(changes, usize::MAX).expect("there are no rows to fill");
        }
        self.last_written_id = self.last_id;
        self.follow_schema();
    }

    /// The first column of the field with this path.
    pub(crate) fn column_at(&self, path: &[String]) -> Option<&Field> {
        let child = |parent: &'_ Field, name| sources::columns_of(parent, name).first().copied();
        path.iter().try_fold(self.schema.root(), |parent, name| Some(&parent.children[child(parent, name)?]))
    }
}

/// The column of a declaration, or the change that creates it.
fn locate<'a>(root: &'a Field, declared: &DeclaredColumn) -> Result<&'a Field, SchemaChange> {
    let mut parent = root;
    for (depth, name) in declared.path.iter().enumerate() {
        let wanted = field_at(&declared.path[depth..], &declared.kind);
        let columns: Vec<&Field> =
            sources::columns_of(parent, name).into_iter().map(|it| &parent.children[it]).collect();
        let Some(first) = columns.first() else { return Err(SchemaChange::Add(parent.id, wanted)) };

        let found = if wanted.kind == Kind::Struct {
            columns.iter().copied().find_map(struct_in)
        } else {
            columns.iter().copied().find(|column| has_same_type(column, &wanted))
        };
        parent = match found {
            Some(found) => found,
            None if wanted.kind.is_nested() => return Err(SchemaChange::Split(first.id, wanted)),
            None => return Err(SchemaChange::Widen(first.id, wanted.kind)),
        };
    }
    Ok(parent)
}

/// A path leads through lists and maps to the members of their items.
fn struct_in(column: &Field) -> Option<&Field> {
    if column.kind == Kind::Struct { Some(column) } else { struct_in(column.children.last()?) }
}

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
