//! What a schema says about a field and its parts, in the types of SQL.

use record_types::{Detail, Encoding, Kind, Shape};

use crate::Type;
use crate::conversion;

/// What the numbers or the texts of a field stand for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Meaning {
    Decimal,
    Date,
    Timestamp,
    TimeOfDay,
    Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Declared {
    /// It is unknown where the schema allows several types.
    pub(crate) kind: Type,
    pub(crate) meaning: Option<Meaning>,
    members: Vec<(String, Declared)>,
    /// The elements of a list, or the values of a map.
    items: Option<Box<Declared>>,
}

impl Declared {
    pub(crate) fn of(shape: &Shape) -> Declared {
        let (kind, meaning) = type_of(shape);
        let has_items = matches!(shape.kind, Some(Kind::List | Kind::Map));
        Declared {
            kind,
            meaning,
            members: conversion::fields(shape).map(|field| (field.name.clone(), Declared::of(field))).collect(),
            items: shape.children.last().filter(|_| has_items).map(|items| Box::new(Declared::of(items))),
        }
    }

    /// Any name stands for an index or for the key of a map.
    pub(crate) fn part(&self, name: &str) -> Option<&Declared> {
        let member = self.members.iter().find(|(member, _)| member == name);
        member.map(|(_, declared)| declared).or(self.items.as_deref())
    }
}

fn type_of(shape: &Shape) -> (Type, Option<Meaning>) {
    let kind = match (shape.detail, shape.kind) {
        (Some(Detail::Substitute), _) | (None, None) => return (Type::Unknown, None),
        (Some(Detail::Duration), _) => return (Type::Text, Some(Meaning::Duration)),
        (Some(Detail::Nanos(kind) | Detail::Iso(kind)), _) | (None, Some(kind)) => kind,
    };
    match (kind, shape.encoding) {
        (Kind::Decimal { scale: 0, .. }, _) | (_, Encoding::Unscaled(..=0)) => (Type::Integer, Some(Meaning::Decimal)),
        (Kind::Decimal { .. }, _) | (_, Encoding::Unscaled(_) | Encoding::VariableScale) => {
            (Type::Real, Some(Meaning::Decimal))
        }
        (Kind::Boolean, _) => (Type::Boolean, None),
        (Kind::Int | Kind::Long, _) => (Type::Integer, None),
        (Kind::Float | Kind::Double, _) => (Type::Real, None),
        (Kind::Date, _) => (Type::Text, Some(Meaning::Date)),
        (Kind::Time, _) => (Type::Text, Some(Meaning::TimeOfDay)),
        (Kind::Timestamp | Kind::TimestampTz, _) => (Type::Text, Some(Meaning::Timestamp)),
        (Kind::String | Kind::Uuid | Kind::Fixed(_) | Kind::Binary, _) => (Type::Text, None),
        (Kind::Struct | Kind::List | Kind::Map, _) => (Type::Json, None),
    }
}
