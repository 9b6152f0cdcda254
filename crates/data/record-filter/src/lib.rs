//! Selects records and their fields, for the console, for `vltava consume` and for queries.
//!
//! | question | file |
//! |---|---|
//! | How are ranges of offsets read? | `reader.rs` |
//! | Which records match? | `filter.rs`, with the grammar in `parse.rs` |
//! | What does a path select in JSON? | `json.rs` |
//! | How are chosen fields written? | `column.rs`, `csv.rs` |
//! | Which time does a cell of a file mean? | `written_time.rs` |
//! | Are these bytes text or a number? | `content.rs` |

mod column;
pub mod content;
pub mod csv;
mod filter;
mod json;
mod parse;
pub mod reader;
pub mod time;
mod written_time;

pub use column::{Cell, Column, Fields};
pub use filter::Filter;
pub use json::members;
pub use written_time::WrittenTime;
