//! Matches a declared type with the table's columns, and finds the changes of the schema that it needs.
//!
//! A `Shape` is a type that a record's schema declares, and a `Field` is a column of the table or a part of one. A
//! field of the records has several columns if its type has changed. A column is "chosen" if a user has set its type.
//! `a.includes(b)` means that `a` is `b` or one of Iceberg's promotions of it.

use std::collections::BTreeSet;
use std::sync::Arc;

use iceberg::{Field, Kind};

use super::chosen::Layout;
use super::convert::is_numeric;
use super::evolve::SchemaChange;
use super::joins::item_of;
use super::renames::{PresentNames, present_name};
use super::sources;
use crate::values::{Shape, VALUE_COLUMN};

/// Which parts of a shape fill which parts of a field.
#[derive(Default)]
pub(super) struct Binding {
    /// For each child of the field, the position of the shape's child.
    pub(super) sources: Vec<Option<(usize, Binding)>>,
    /// The children of the shape that have no column.
    pub(super) unbound: Vec<usize>,
    /// The struct that wraps a top-level shape which is not a struct itself.
    pub(super) wrapper: Option<Shape>,
    /// In the root's binding, the ids of the string columns that also take the numbers of a JSON Schema's union.
    pub(super) union_ids: Vec<i32>,
}

/// What a binding depends on, besides the shape and the schema.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Terms {
    /// The record is older than the schema of a rebuilt table, so its values are converted to that schema's types.
    pub(super) is_replayed: bool,
    /// The record belongs to a new read of its source or follows it, so each top-level field needs its exact type.
    pub(super) is_in_read: bool,
    /// The value is JSON text, for which the shape only declares columns.
    pub(super) is_json: bool,
    /// The fields that have been renamed since the record was written.
    pub(super) present_names: PresentNames,
    /// The leaves that cannot hold one of this record's values, for as long as they have these types.
    pub(super) excluded: Vec<(i32, Kind)>,
}

/// How a column can take the values of a type, from the best way to the worst.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Exact,
    /// The column has the values' type or a promotion of it.
    Same,
    /// After one of Iceberg's promotions.
    Promoted,
    /// It has another type, which has all these values.
    Contained,
    /// Each value is checked.
    Converted,
}

pub(super) struct Binder<'a> {
    pub(super) layout: &'a Layout,
    pub(super) terms: &'a Terms,
    /// See [`super::Rows::empty_columns`].
    pub(super) empty_columns: &'a BTreeSet<i32>,
    /// The changes of the schema with which more of the shape would have columns.
    pub(super) changes: Vec<SchemaChange>,
    /// See [`Binding::union_ids`].
    pub(super) union_ids: Vec<i32>,
}

impl Binder<'_> {
    /// Binds a record's whole value to the table's root. A value that is no struct goes to the single column
    /// `VALUE_COLUMN`.
    pub(super) fn bind_root(&mut self, root: &Field, shape: &Shape) -> Binding {
        if shape.kind == Some(Kind::Struct) {
            let renamed = |member: &Arc<Shape>| {
                let name = present_name(&self.terms.present_names, &member.name).to_owned();
                Arc::new(Shape { name, ..Shape::clone(member) })
            };
            let present = Shape { children: shape.children.iter().map(renamed).collect(), ..shape.clone() };
            return self.bind_struct(root, &present);
        }
        let value = Shape { name: VALUE_COLUMN.to_owned(), ..shape.clone() };
        let wrapper = Shape { kind: Some(Kind::Struct), children: vec![Arc::new(value)], ..Shape::default() };
        let binding = self.bind_struct(root, &wrapper);
        Binding { wrapper: Some(wrapper), ..binding }
    }

    /// Finds a column for each member of a struct, and collects the schema changes for those without one.
    fn bind_struct(&mut self, parent: &Field, shape: &Shape) -> Binding {
        // A Protobuf member is identified by its field number, and any other by its name.
        let by_number =
            |member: &Shape| member.number.as_ref().map(|number| sources::numbered(parent, number)).unwrap_or_default();
        let mut members: Vec<(usize, Vec<usize>)> =
            shape.children.iter().map(|member| by_number(member)).enumerate().collect();
        // A copy repeats another member in the form of an earlier version. It gets no new column, and is bound last.
        members.retain(|(index, _)| !shape.children[*index].is_copy);
        // A renamed field keeps its columns, even if another field has taken its name.
        let has_own_name = |index: usize| !sources::named(parent, &shape.children[index].name).is_empty();
        // So the members whose numbers have columns choose first, and then those whose present names have columns.
        members.sort_by_cached_key(|(index, numbered)| (numbered.is_empty(), !has_own_name(*index)));

        let mut binding = Binding { sources: parent.children.iter().map(|_| None).collect(), ..Binding::default() };
        let mut is_taken = vec![false; parent.children.len()];
        for (index, mut columns) in members {
            let member = &shape.children[index];
            if columns.is_empty() {
                columns = sources::columns_of(parent, &member.name);
            }
            // All columns of a field belong to the first member that claims them.
            columns.retain(|column| !std::mem::replace(&mut is_taken[*column], true));
            self.follow_aliases(parent, member);

            // A field that has a column for its numbers keeps them there, or its sums would stop growing.
            let has_numbers = columns.iter().any(|column| is_numeric(item_of(&parent.children[*column]).kind));
            let chosen = self.choose(parent, member, columns);
            if let Some((column, way)) = chosen {
                if is_text_union(member) && !has_numbers {
                    self.union_ids.push(item_of(&parent.children[column]).id);
                }
                binding.sources[column] = Some((index, self.bind(&parent.children[column], member, way)));
            } else {
                binding.unbound.push(index);
            }
        }

        for (index, copy) in shape.children.iter().enumerate().filter(|(_, member)| member.is_copy) {
            bind_existing_member(parent, index, copy, &mut binding);
        }
        binding
    }

    /// Requests a rename from each of a member's Avro aliases to its name. A replayed record is older than the table's
    /// names, so it renames nothing.
    fn follow_aliases(&mut self, parent: &Field, member: &Shape) {
        for alias in member.aliases.iter().filter(|_| !self.terms.is_replayed) {
            self.changes.push(SchemaChange::Rename { parent: parent.id, from: alias.clone(), to: member.name.clone() });
        }
    }

    /// Chooses the column for a struct's member. `columns` are those of its field, as positions among the children of
    /// `parent`. If none fits, it returns `None`, and may add a request for a new column to `changes`.
    fn choose(&mut self, parent: &Field, member: &Shape, columns: Vec<usize>) -> Option<(usize, Way)> {
        let column = |position: &usize| &parent.children[*position];
        // The field's first column in the schema, if it has any.
        let first = columns.first().copied();
        // The user's latest choice comes first, and then the oldest column.
        let columns = self.layout.in_order(parent, columns);
        let is_chosen = |position: &usize| self.layout.is_chosen(column(position).id);
        // JSON text is converted to a column of the user's type, so its schema must not add another one.
        if self.terms.is_json
            && columns.iter().any(|index| is_chosen(index) && !self.fits(column(index), member, Way::Same))
        {
            return None;
        }

        // If no earlier value stays in the field's columns, the new values need not share a column with them, and can
        // have their exact type. That holds in a connector's new read of its source, which writes all rows again, and
        // if the columns are empty.
        let is_replaced =
            self.terms.is_in_read || columns.iter().all(|index| self.empty_columns.contains(&column(index).id));
        // The id 0 is the root, so this concerns only top-level fields.
        let is_exact = is_replaced && parent.id == 0 && !self.terms.is_json;
        let converts = self.terms.is_replayed && !self.terms.is_json && !is_exact;
        // A column that converts values precedes any match of types. It is the user's choice, or the first column while
        // a rebuild writes the table again from the topic's older records.
        let is_preferred = |index: &&usize| is_chosen(index) || (converts && first == Some(**index));
        let preferred = columns.iter().filter(is_preferred).map(|column| (*column, Way::Converted));
        let ways = if is_exact {
            &[Way::Exact, Way::Promoted][..]
        } else {
            &[Way::Exact, Way::Same, Way::Promoted, Way::Contained]
        };
        let ways = ways.iter().copied();
        let others = ways.flat_map(|way| columns.iter().map(move |index| (*index, way)));
        let found = preferred.chain(others).find(|(index, way)| self.fits(column(index), member, *way));
        if found.is_some() {
            return found;
        }

        // The member is from a JSON Schema with open types, so its field keeps a column whose type was inferred from
        // the values. The declared type adds no other.
        if member.is_inferred_too && first.is_some() {
            return None;
        }

        // If a column has the member's type and still does not fit, it is in `Terms::excluded`: the value is beyond its
        // type, as an infinite timestamp is. Such a value becomes text.
        let has_type = |own: &Field, kind: Kind| if is_exact { own.kind == kind } else { own.kind.includes(kind) };
        let is_beyond = columns.iter().any(|index| has_types(column(index), member, &has_type));
        let wanted = if is_beyond { as_text(member) } else { member.clone() };
        if let Some(text) = columns.iter().find(|index| is_beyond && self.fits(column(index), &wanted, Way::Same)) {
            return Some((*text, Way::Converted));
        }
        // A union in JSON needs a column for each of its types, unless one type holds them all.
        let needs_several = self.terms.is_json && wanted.kind.is_none();
        let alternatives = wanted.alternatives.iter().filter(|_| needs_several).map(|alternative| &**alternative);
        for shape in alternatives.chain([&wanted]) {
            let Some(field) = field_for(shape) else { continue };
            let field = Field { name: member.name.clone(), ..field };
            // `Split` and `Retype` both add a further column for the field. `Retype` does so even if a column has a
            // wider type.
            self.changes.push(match first {
                Some(first) if is_exact => SchemaChange::Retype(column(&first).id, field),
                Some(first) => SchemaChange::Split(column(&first).id, field),
                None => SchemaChange::Add(parent.id, field),
            });
        }
        None
    }

    /// Whether a column can take the values of a shape in this way.
    fn fits(&self, column: &Field, shape: &Shape, way: Way) -> bool {
        has_types(column, shape, &|leaf, kind| match way {
            // After a promotion, the leaf can hold the value that did not fit.
            Way::Promoted if kind != leaf.kind && kind.includes(leaf.kind) => true,
            // An earlier attempt has found that this leaf cannot hold the record's value.
            _ if self.terms.excluded.contains(&(leaf.id, leaf.kind)) => false,
            Way::Exact => leaf.kind == kind,
            // The other parts of a map may be wider already.
            Way::Promoted => leaf.kind == kind || (column.kind == Kind::Map && leaf.kind.includes(kind)),
            _ if leaf.kind.includes(kind) => true,
            Way::Contained => contains(leaf.kind, kind),
            // A map's key cannot be null, so it must not fail.
            Way::Converted => !leaf.is_required,
            Way::Same => false,
        })
    }

    /// Binds the parts of a shape to a column that `choose` has found, and requests the promotions that `way` implies.
    fn bind(&mut self, column: &Field, shape: &Shape, way: Way) -> Binding {
        match (column.kind, shape.kind) {
            (Kind::Struct, _) => self.bind_struct(column, shape),
            (Kind::List | Kind::Map, _) => {
                let parts = column.children.iter().zip(&shape.children).enumerate();
                let sources = parts.map(|(index, (column, shape))| Some((index, self.bind(column, shape, way))));
                Binding { sources: sources.collect(), ..Binding::default() }
            }
            (_, kind) => {
                let wider = kind.filter(|_| way == Way::Promoted);
                self.changes.extend(wider.map(|kind| SchemaChange::Widen(column.id, kind)));
                Binding::default()
            }
        }
    }
}

/// Whether the shape, or the item of a list or a map, is a union of numbers and strings.
fn is_text_union(shape: &Shape) -> bool {
    match (shape.kind, shape.children.last()) {
        (Some(Kind::List | Kind::Map), Some(item)) => is_text_union(item),
        (kind, _) => kind == Some(Kind::String) && !shape.alternatives.is_empty(),
    }
}

/// Binds a member of a Protobuf message to a column with its number and its type, if there is one.
fn bind_existing_member(parent: &Field, index: usize, member: &Shape, binding: &mut Binding) {
    for column in member.number.iter().flat_map(|number| sources::numbered(parent, number)) {
        if binding.sources[column].is_none() {
            binding.sources[column] = bind_existing(&parent.children[column], member).map(|inner| (index, inner));
        }
    }
}

/// Binds the parts of a shape that have columns. The others are no errors, because the shape is that of a copy.
fn bind_existing(column: &Field, shape: &Shape) -> Option<Binding> {
    let mut binding = Binding { sources: column.children.iter().map(|_| None).collect(), ..Binding::default() };
    match (column.kind, shape.kind?) {
        (Kind::Struct, Kind::Struct) => {
            for (index, member) in shape.children.iter().enumerate() {
                bind_existing_member(column, index, member, &mut binding);
            }
            binding.sources.iter().any(Option::is_some).then_some(binding)
        }
        (Kind::List, Kind::List) | (Kind::Map, Kind::Map) => {
            for (index, (own, part)) in column.children.iter().zip(&shape.children).enumerate() {
                binding.sources[index] = Some((index, bind_existing(own, part)?));
            }
            Some(binding)
        }
        (own, kind) => own.includes(kind).then_some(binding),
    }
}

/// Whether a column is nested like a shape, and each of its leaves passes the test. A struct's members have own columns.
fn has_types(column: &Field, shape: &Shape, test: &dyn Fn(&Field, Kind) -> bool) -> bool {
    let mut parts = column.children.iter().zip(&shape.children);
    match (column.kind, shape.kind) {
        (Kind::Struct, Some(Kind::Struct)) => true,
        (Kind::List, Some(Kind::List)) | (Kind::Map, Some(Kind::Map)) => {
            parts.all(|(own, part)| has_types(own, part, test))
        }
        (own, Some(kind)) => !own.is_nested() && !kind.is_nested() && test(column, kind),
        (_, None) => false,
    }
}

/// Whether each number of one type is also one of the other.
fn contains(column: Kind, declared: Kind) -> bool {
    // These are the most digits before and after the point that a value of the declared type can have.
    let (whole_digits, fraction_digits) = match declared {
        Kind::Int => (10, 0),
        Kind::Long => (19, 0),
        Kind::Decimal { precision, scale } => (precision - scale, scale),
        _ => return false,
    };
    // A long holds every integer of 18 digits, and a double holds every one of 15 digits exactly.
    match column {
        Kind::Decimal { precision, scale } => whole_digits <= precision - scale && fraction_digits <= scale,
        Kind::Long => fraction_digits == 0 && whole_digits <= 18,
        Kind::Double => fraction_digits == 0 && whole_digits <= 15,
        _ => false,
    }
}

/// The shape with strings in place of its values' types.
fn as_text(shape: &Shape) -> Shape {
    let mut text = shape.clone();
    match (shape.kind, text.children.last_mut()) {
        (Some(Kind::List | Kind::Map), Some(item)) => *item = Arc::new(as_text(item)),
        _ => text.kind = Some(Kind::String),
    }
    text
}

/// A new column for a shape, without ids. `None` if no column can hold it. A struct only leaves out such members.
fn field_for(shape: &Shape) -> Option<Field> {
    let kind = shape.kind?;
    let children = shape.children.iter().map(|child| field_for(child));
    let children = match kind {
        Kind::Struct => Some(children.flatten().collect::<Vec<_>>()).filter(|fields| !fields.is_empty())?,
        Kind::List | Kind::Map => children.collect::<Option<_>>()?,
        _ => Vec::new(),
    };
    // The description keeps a Protobuf field's number, by which the column is found later.
    Some(Field { doc: shape.number.clone(), ..Field::nested(&shape.name, kind, children) })
}
