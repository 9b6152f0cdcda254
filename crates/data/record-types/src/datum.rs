//! The values of a [`Shape`](crate::Shape).

use std::borrow::Cow;

/// A decoded value.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the plain values need no description")]
pub enum Datum<'a> {
    Null,
    Boolean(bool),
    Integer(i128),
    Float(f64),
    /// A JSON number.
    Number(&'a str),
    Text(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    /// The fields of a struct in the order of its shape, the elements of a list, or a map's keys and values in turn.
    Items(Vec<Datum<'a>>),
    /// The microseconds of a time that also has nanoseconds.
    Rounded(i128),
    /// As much as could be decoded, and what is missing.
    Incomplete(Box<Datum<'a>>, &'static str),
}

impl Datum<'_> {
    /// Whether it has no value that would need a column.
    pub fn is_empty(&self) -> bool {
        match self {
            Datum::Items(items) => items.iter().all(Datum::is_empty),
            other => matches!(other, Datum::Null),
        }
    }

    /// A null in place of a value that does not fit its type, with the reason.
    pub(crate) fn unfit(cause: &'static str) -> Self {
        Datum::Incomplete(Box::new(Datum::Null), cause)
    }
}
