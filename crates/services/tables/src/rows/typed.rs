//! Matches a declared type with the table's columns, and puts its data into them.

use std::sync::Arc;

use data::Result;
use iceberg::{Field, Kind};

use super::evolve::SchemaChange;
use super::json::{NO_COLUMN, OTHER_TYPE};
use super::scalar::push_datum;
use super::{KAFKA, Row};
use crate::values::{Datum, Shape, VALUE_COLUMN};

/// Which parts of a shape fill which parts of a field.
#[derive(Default)]
pub(super) struct Binding {
    /// For each child of the field, the position of the shape's child.
    sources: Vec<Option<(usize, Binding)>>,
    /// The children of the shape that have no column, with the cause.
    unbound: Vec<(usize, &'static str)>,
    /// The struct around a top-level shape that is none.
    wrapper: Option<Shape>,
}

/// Also appends the changes of the schema with which more of the shape would have columns.
pub(super) fn bind_root(root: &Field, shape: &Shape, changes: &mut Vec<SchemaChange>) -> Binding {
    if shape.kind == Some(Kind::Struct) {
        return bind_struct(root, shape, changes);
    }
    let value = Shape { name: VALUE_COLUMN.to_owned(), ..shape.clone() };
    let wrapper = Shape { kind: Some(Kind::Struct), children: vec![Arc::new(value)], ..Shape::default() };
    let binding = bind_struct(root, &wrapper, changes);
    Binding { wrapper: Some(wrapper), ..binding }
}

fn bind(field: &Field, shape: &Shape, changes: &mut Vec<SchemaChange>) -> Option<Binding> {
    let is_exact_number = |kind| matches!(kind, Kind::Int | Kind::Long | Kind::Decimal { .. });
    match (field.kind, shape.kind?) {
        (Kind::Struct, Kind::Struct) => Some(bind_struct(field, shape, changes)),
        (Kind::List, Kind::List) | (Kind::Map, Kind::Map) => {
            let parts = field.children.iter().zip(&shape.children).enumerate();
            let sources = parts.map(|(index, (field, shape))| Some(Some((index, bind(field, shape, changes)?))));
            Some(Binding { sources: sources.collect::<Option<_>>()?, ..Binding::default() })
        }
        (column, declared) if column.includes(declared) => Some(Binding::default()),
        (column, declared) if declared.includes(column) => {
            changes.push(SchemaChange::Widen(field.id, declared));
            Some(Binding::default())
        }
        // Each number is checked when it is written.
        (column, declared) if is_exact_number(declared) && (is_exact_number(column) || column == Kind::Double) => {
            Some(Binding::default())
        }
        _ => None,
    }
}

fn bind_struct(field: &Field, shape: &Shape, changes: &mut Vec<SchemaChange>) -> Binding {
    let mut binding = Binding { sources: field.children.iter().map(|_| None).collect(), ..Binding::default() };
    let by_number = |member: &Shape| field.children.iter().position(|it| it.doc.is_some() && it.doc == member.number);
    let by_name = |member: &Shape| field.children.iter().position(|it| it.name == member.name);
    // A renamed Protobuf field keeps its column, even if another field has taken its name.
    let mut members: Vec<(usize, &Arc<Shape>)> = shape.children.iter().enumerate().collect();
    members.sort_by_key(|(_, member)| by_number(member).is_none());
    for (index, member) in members {
        match by_number(member).or_else(|| by_name(member)) {
            Some(column)
                if binding.sources[column].is_none() && (field.id != 0 || field.children[column].name != KAFKA) =>
            {
                binding.sources[column] = bind(&field.children[column], member, changes).map(|inner| (index, inner));
                binding.unbound.extend(binding.sources[column].is_none().then_some((index, OTHER_TYPE)));
            }
            _ => {
                changes.extend(field_for(member).map(|new| SchemaChange::Add(field.id, new)));
                binding.unbound.push((index, NO_COLUMN));
            }
        }
    }
    binding
}

fn field_for(shape: &Shape) -> Option<Field> {
    let kind = shape.kind?;
    let children = shape.children.iter().map(|child| field_for(child));
    let children = match kind {
        Kind::Struct => Some(children.flatten().collect::<Vec<_>>()).filter(|fields| !fields.is_empty())?,
        Kind::List | Kind::Map => children.collect::<Option<_>>()?,
        _ => Vec::new(),
    };
    Some(Field { doc: shape.number.clone(), ..Field::nested(&shape.name, kind, children) })
}

impl Row<'_> {
    pub(super) fn typed_root(
        &mut self,
        root: &Field,
        shape: &Shape,
        binding: &Binding,
        datum: &Datum<'_>,
    ) -> Result<()> {
        match (&binding.wrapper, datum) {
            (Some(wrapper), _) => self.fields(root, wrapper, binding, std::slice::from_ref(datum), 0),
            (None, Datum::Items(items)) => self.fields(root, shape, binding, items, 0),
            (None, Datum::Null) => self.fields(root, shape, binding, &[], 0),
            (None, Datum::Incomplete(known, cause)) => {
                self.note(root, None, cause);
                self.typed_root(root, shape, binding, known)
            }
            _ => Err(data::Error::data("the value does not have its schema's type")),
        }
    }

    fn typed(
        &mut self,
        field: &Field,
        shape: &Shape,
        binding: &Binding,
        datum: &Datum<'_>,
        repetition: i16,
    ) -> Result<()> {
        match (datum, field.kind) {
            (Datum::Null, _) if !field.is_required => self.null(field, repetition),
            (Datum::Incomplete(known, cause), _) => {
                self.note(field, None, cause);
                self.typed(field, shape, binding, known, repetition)?;
            }
            (Datum::Items(items), Kind::Struct) => self.fields(field, shape, binding, items, repetition)?,
            (Datum::Items(items), Kind::List | Kind::Map) if items.is_empty() => {
                self.levels(field, field.definition, repetition);
            }
            (Datum::Items(items), Kind::List | Kind::Map) => {
                let width = field.children.len();
                for (index, item) in items.iter().enumerate() {
                    self.count_item()?;
                    let (part, repetition) = (index % width, if index < width { repetition } else { field.depth + 1 });
                    let (_, inner) = binding.sources[part].as_ref().expect("all parts of a list or a map are bound");
                    self.typed(&field.children[part], &shape.children[part], inner, item, repetition)?;
                }
            }
            (_, kind) => {
                let column = &mut self.columns[field.columns.start];
                match push_datum(column, kind, shape.encoding, datum) {
                    Some(()) => column.push_levels(field.definition, repetition),
                    None => self.reject(field, repetition, OTHER_TYPE)?,
                }
            }
        }
        Ok(())
    }

    /// The fields after the last item are null.
    fn fields(
        &mut self,
        field: &Field,
        shape: &Shape,
        binding: &Binding,
        items: &[Datum<'_>],
        repetition: i16,
    ) -> Result<()> {
        for (child, source) in field.children.iter().zip(&binding.sources) {
            match source.as_ref().and_then(|(index, inner)| Some((*index, inner, items.get(*index)?))) {
                Some((index, inner, item)) => self.typed(child, &shape.children[index], inner, item, repetition)?,
                None if child.id == self.kafka_id => {}
                None => self.null(child, repetition),
            }
        }
        for (index, cause) in &binding.unbound {
            if !matches!(items.get(*index), None | Some(Datum::Null)) {
                self.note(field, Some(&shape.children[*index].name), cause);
            }
        }
        Ok(())
    }
}
