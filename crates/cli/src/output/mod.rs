//! What verbs say: a [`Report`] holds it once as a document and once as text, and prints whichever was asked for.
//!
//! Data goes to standard output, everything else to standard error.

mod advice;
mod report;
pub(crate) mod size;
mod table;
pub(crate) mod terminal;
pub(crate) mod time;

pub(crate) use advice::{explain, meaning};
pub(crate) use report::Report;
pub(crate) use table::Table;

/// Numbers in a row, as Kafka's tools write them: `1,2,3`.
pub(crate) fn list<T: ToString>(items: &[T]) -> String {
    items.iter().map(T::to_string).collect::<Vec<_>>().join(",")
}

/// What is not there is a dash.
pub(crate) fn dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
