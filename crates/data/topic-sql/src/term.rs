//! What is known of an expression's values before the query runs. The default knows nothing, and so gets every guard.
//!
//! A *guard* is a call that is added to the statement to check values while it runs. The *sample* has the records from
//! which a table's columns are derived. A *place* is where an error searches for the record with a rejected value.

use std::sync::Arc;

use crate::columns::{FIRST_FIELD, KEY, OFFSET, PARTITION, TIMESTAMP, VALUE};
use crate::conversion::ByteText;
use crate::guards::Place;
use crate::operand::{Operand, Origin, Scale, Sort};
use crate::quirks::Quirk;
use crate::units::Unit;
use crate::{Column, Type, Value};

/// The places that are searched for the record with a rejected value.
pub(crate) const MAX_PLACES: usize = 8;
/// Each use of a name copies its term, so a term keeps no string, path or place that is longer than this.
pub(crate) const MAX_TEXT_BYTES: usize = 1 << 10;

#[derive(Clone, Default)]
pub(crate) struct Term {
    /// The kind of its values, judged by the sample if need be: numbers, text, times as text, and so on.
    pub(crate) sort: Option<Sort>,
    /// The SQLite type that every value certainly has, unless it is null.
    pub(crate) class: Class,
    /// Whether it is a column, a literal or computed. The other side of a comparison is converted to a column's type.
    pub(crate) origin: Origin,
    /// Set if it is certainly a time as a number.
    pub(crate) unit: Option<Unit>,
    pub(crate) literal: Option<Value>,
    /// Set if it is only a column, so that wrapping it in a call could cost an index.
    pub(crate) column: Option<Access>,
    /// Whether it depends on no record.
    pub(crate) is_constant: bool,
    /// Whether it has a collation of its own, or is a row of several values. A guard cannot compare it.
    pub(crate) is_opaque: bool,
    /// Whether it is a time as text whose zone is not known, because `date` or `datetime` has made it.
    pub(crate) lacks_zone: bool,
    /// Whether it is JSON text, in which a string has its quotes.
    pub(crate) is_json: bool,
    /// Whether it comes from a column of decimals, so that `+`, `-` and `*` must be exact.
    pub(crate) is_decimal: bool,
    /// How its texts stand for bytes, if a schema says that they do.
    pub(crate) bytes: Option<ByteText>,
    /// Set if SQLite compares its values as text although their type has other rules, as for an enum or a UUID.
    pub(crate) quirk: Option<Arc<Quirk>>,
    /// Whether it is certainly binary, and so equals no text.
    pub(crate) is_binary: bool,
    /// Whether it is a field that holds objects or arrays.
    pub(crate) is_structure: bool,
    /// If a pattern has cut it out of a text, the number of the guard that samples it.
    pub(crate) sampling_guard: Option<usize>,
    /// The name of its column, if the sample cannot tell whether that has numbers as text of different lengths.
    pub(crate) watched_column: Option<String>,
    /// Whether it is a value from inside of a field.
    pub(crate) is_nested: bool,
    /// Whether its texts must be compared by the times or the durations that they stand for.
    pub(crate) is_ordered_by_time: bool,
    /// Whether SQLite does that by itself. The result of `max` or `coalesce` has lost its column's collation.
    pub(crate) has_time_collation: bool,
    /// Whether it is a time that the statement has converted to a number on purpose, with `epoch_ms`.
    pub(crate) is_asked_as_number: bool,
    /// Whether arithmetic with doubles has made it.
    pub(crate) is_computed: bool,
    /// Where its values are, if it has come out of a subquery, an alias or an aggregate.
    pub(crate) places: Vec<Place>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Class {
    #[default]
    Any,
    Integer,
    Real,
    /// An integer or a real.
    Number,
    Text,
}

impl Class {
    pub(crate) fn is_number(self) -> bool {
        matches!(self, Class::Integer | Class::Real | Class::Number)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// A condition on it limits what a scan fetches.
    Bounded,
    /// A topic's column with a declared type. SQLite converts what a join looks up in it.
    Typed,
    /// A subquery's expression, or a field that has only nulls in the sample.
    Untyped,
}

impl Term {
    pub(crate) fn of_class(class: Class) -> Term {
        let sort = match class {
            Class::Any => None,
            Class::Text => Some(Sort::Text),
            _ => Some(Sort::Number(Scale::Other)),
        };
        Term { sort, class, ..Term::default() }
    }

    pub(crate) fn of_time(unit: Unit) -> Term {
        let scale = Scale::of_unit(Some(unit));
        Term { sort: Some(Sort::Number(scale)), unit: Some(unit), ..Term::of_class(Class::Number) }
    }

    /// The term of a literal. Of a very long string, it keeps only that it is constant text.
    pub(crate) fn of_literal(value: Value) -> Term {
        // Numbers have a `Scale`. An integer gets that of the unit, if any, in which it is a time of this century.
        let (sort, class) = match &value {
            Value::Boolean(_) => (Some(Sort::Boolean), Class::Integer),
            Value::Integer(integer) => {
                (Some(Sort::Number(Scale::of_unit(Unit::of_number(*integer as f64)))), Class::Integer)
            }
            Value::Real(_) => (Some(Sort::Number(Scale::Fractions)), Class::Real),
            Value::Text(text) if text.len() > MAX_TEXT_BYTES => {
                return Term { is_constant: true, ..Term::of_class(Class::Text) };
            }
            Value::Text(text) => (Some(Sort::of_text(text)), Class::Text),
            _ => (None, Class::Any),
        };
        let unit = Unit::of_literal(&value);
        Term { sort, class, origin: Origin::Literal, unit, literal: Some(value), is_constant: true, ..Term::default() }
    }

    /// `position` is that of the column in its table.
    pub(crate) fn of_column(position: usize, column: &Column) -> Term {
        let class = match column.kind {
            // A scan rejects a field of another type than its column, but not such a key or value.
            _ if matches!(position, KEY | VALUE) => Class::Any,
            Type::Unknown => Class::Any,
            Type::Integer | Type::Boolean => Class::Integer,
            Type::Real => Class::Real,
            Type::Json | Type::Text => Class::Text,
        };
        let access = match position {
            PARTITION | OFFSET | TIMESTAMP => Access::Bounded,
            _ if column.kind == Type::Unknown => Access::Untyped,
            _ => Access::Typed,
        };
        let sort = Sort::of_column(column);
        // The sample has no values, or only numbers as text of one length. Later values may sort differently, so they
        // are watched while the query runs.
        let is_watched = matches!(sort, None | Some(Sort::Digits(Some(_)))) && column.name.len() <= MAX_TEXT_BYTES;
        Term {
            sort,
            watched_column: is_watched.then(|| column.name.clone()),
            class,
            origin: Origin::Column,
            unit: (position == TIMESTAMP).then_some(Unit::Milliseconds),
            column: Some(access),
            is_decimal: column.declared.as_ref().is_some_and(|declared| declared.is_decimal),
            bytes: column.declared.as_ref().and_then(|declared| declared.bytes),
            quirk: column.quirk.clone(),
            is_structure: position >= FIRST_FIELD && column.kind == Type::Json,
            is_ordered_by_time: column.is_ordered_by_time(),
            has_time_collation: column.is_ordered_by_time(),
            ..Term::default()
        }
    }

    /// The term of a value from inside a JSON field, at `path` if that is known. It follows the rules of a column.
    pub(crate) fn nested(path: Option<String>) -> Term {
        let path = path.filter(|path| path.len() <= MAX_TEXT_BYTES);
        Term { sort: path.map(Sort::Nested), origin: Origin::Column, is_nested: true, ..Term::default() }
    }

    /// Whether it is a nested value with an unknown path, such as a value of `json_each`.
    pub(crate) fn lacks_path(&self) -> bool {
        self.is_nested && self.sort.is_none() && !self.is_json
    }

    pub(crate) fn is_null(&self) -> bool {
        self.literal == Some(Value::Null)
    }

    pub(crate) fn operand(&self, written: String) -> Option<Operand> {
        Some(Operand { written, sort: self.sort.clone()?, origin: self.origin })
    }

    /// The same values, after a function has passed them on.
    pub(crate) fn passed_on(self) -> Term {
        // A function's result is no literal. It keeps the origin of a column only if its class is unknown, as that of a
        // nested value is.
        let origin = if self.class == Class::Any { self.origin } else { Origin::Computed };
        let origin = if origin == Origin::Literal { Origin::Computed } else { origin };
        Term { origin, literal: None, column: None, has_time_collation: false, ..self }
    }

    /// What holds for the values of all these terms, such as the branches of a CASE.
    pub(crate) fn any_of(terms: impl IntoIterator<Item = Term>) -> Term {
        terms.into_iter().reduce(Term::or).unwrap_or_default()
    }

    /// What holds for a value that is one of the two. A guarantee, such as `is_constant`, needs both. A hazard, such as
    /// `is_opaque`, needs only one.
    pub(crate) fn or(self, other: Term) -> Term {
        // A literal is usually a default, as in `coalesce(price, 0)`, and the other term says what the values mean. So
        // that one becomes `main`. A null, on either side, becomes `other`.
        let (main, other) = if self.literal.is_some() && !other.is_null() { (other, self) } else { (self, other) };
        // A null adds no values. But beside one, a literal is not the only possible value.
        if other.is_null() {
            return if main.literal.is_some() && !main.is_null() { main.passed_on() } else { main };
        }
        let is_default = other.literal.is_some();
        let class = match (main.class, other.class) {
            (first, second) if first == second => first,
            (first, second) if first.is_number() && second.is_number() => Class::Number,
            _ => Class::Any,
        };
        let sort = match main.sort {
            sort if sort == other.sort => sort,
            // `Nested` has the path of a value inside JSON, whose sort shows only when the query runs. With a default
            // it keeps its path, so that its values are still checked after the run.
            sort @ Some(Sort::Nested(_)) if is_default => sort,
            _ if class.is_number() => Some(Sort::Number(Scale::Other)),
            _ => None,
        };
        // If `main` is a column, the result counts as one too, but as untyped unless both have the same access and a
        // known sort.
        let has_same_access = main.column == other.column && sort.is_some();
        let is_column = main.origin == Origin::Column && (is_default || other.origin == Origin::Column);
        // A default does not change what the values of `main` stand for, so `origin`, `unit`, `bytes` and `is_computed`
        // survive it. For `unit`, both must be numbers.
        Term {
            // Texts of different sorts may be times in different forms, which need a guard.
            class: if sort.is_some() { class } else { Class::Any },
            sort,
            origin: if is_column { Origin::Column } else { Origin::Computed },
            unit: main.unit.filter(|_| main.unit == other.unit || (is_default && class.is_number())),
            literal: None,
            column: main.column.map(|access| if has_same_access { access } else { Access::Untyped }),
            is_constant: main.is_constant && other.is_constant,
            is_opaque: main.is_opaque || other.is_opaque,
            lacks_zone: main.lacks_zone || other.lacks_zone,
            is_json: main.is_json && other.is_json,
            is_decimal: main.is_decimal || other.is_decimal,
            bytes: main.bytes.filter(|_| is_default || main.bytes == other.bytes),
            quirk: main.quirk.or(other.quirk),
            is_binary: main.is_binary && other.is_binary,
            is_structure: main.is_structure || other.is_structure,
            sampling_guard: main.sampling_guard.or(other.sampling_guard),
            watched_column: main.watched_column.or(other.watched_column),
            is_nested: main.is_nested || other.is_nested,
            is_ordered_by_time: main.is_ordered_by_time || other.is_ordered_by_time,
            has_time_collation: main.has_time_collation && other.has_time_collation,
            is_asked_as_number: main.is_asked_as_number || other.is_asked_as_number,
            is_computed: main.is_computed && (other.is_computed || is_default),
            places: main.places.into_iter().chain(other.places).take(MAX_PLACES).collect(),
        }
    }
}
