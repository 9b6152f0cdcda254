//! MongoDB's Extended JSON, as its Java driver writes and reads it.

mod read;
#[cfg(test)]
mod tests;
mod wrappers;
mod write;

pub(super) use read::{parse, parse_document};
pub(super) use wrappers::parse_time;
pub(super) use write::{Style, Writer, to_text};

/// Above the nesting that MongoDB can store, with the levels that an event and a type's wrapper add.
pub(super) const MAX_DEPTH: usize = 200;

pub(super) fn too_deep() -> connect_api::Error {
    connect_api::Error::data(format!("the document nests deeper than the limit of {MAX_DEPTH}"))
}
