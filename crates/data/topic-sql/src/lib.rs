//! SQL over topics, for `vltava sql`, the console and the connector `sql-query`. SQLite is the engine.
//!
//! Each topic is a virtual table. A query has a thread of its own, on which SQLite runs and waits for the client.
//! A *standing* query is the same statement, run again after each *step* of time over the records of its *window*.
//!
//! | question | file |
//! |---|---|
//! | How does a caller start a query, and get its rows? | `run.rs`, `options.rs`, `value.rs` |
//! | What do all parts of one query share? | `session.rs` |
//! | How is a statement checked, bound to topics and run? | `engine.rs`, `sandbox.rs`, `heap.rs`, `advice.rs` |
//! | Which columns does a topic have? | `columns.rs`, `sample.rs`, `texts.rs`, `declared.rs` |
//! | How does a schema give a value its type? | `schemas.rs`, `conversion.rs`; for envelopes `fields.rs`; for the order of times `collation.rs` |
//! | How is a statement parsed, and what replaces another dialect's syntax? | `tokens.rs`, `tree.rs`, `dialect.rs` |
//! | What is known of its expressions? | `analysis.rs`, `scopes.rs`, `expressions.rs`, `term.rs`, `signatures.rs` |
//! | Which uses of a value would mislead? | `usages.rs`, `operand.rs`, `quirks.rs`, `units.rs`, `grouping.rs`; while it runs `guards/`, `paths.rs` |
//! | How does a record become a row? | `topic.rs`, `decode.rs`, `scan.rs`, `row.rs`, `skipped.rs` |
//! | How does SQLite read a table? | `virtual_table.rs`, `plan.rs`, `table.rs`; for joins `join_index.rs` |
//! | What is in `TOPIC@latest`? | `latest.rs` |
//! | Which records belong to a step? | `steps.rs`, driven by `standing.rs` |
//! | Which rows of a step does the caller get, and when? | `alerts.rs`, `held_rows.rs` |
//! | Which statements do not fit their window? | `windows.rs` |
//! | How does a standing query become a connector? | `connector.rs`, `retention.rs` |
//! | Which queries does `vltava dev demo` run? | `demo.rs` |
//! | Which functions are added or replaced? | `functions/` |

mod advice;
mod alerts;
mod analysis;
mod collation;
mod column_ids;
mod columns;
pub mod connector;
mod conversion;
mod declared;
mod decode;
pub mod demo;
mod dialect;
mod engine;
mod error;
mod expressions;
mod fields;
mod functions;
mod grouping;
mod guards;
mod heap;
mod held_rows;
mod join_index;
mod latest;
mod operand;
mod options;
mod paths;
mod plan;
mod quirks;
mod reads;
pub mod retention;
mod row;
mod run;
mod sample;
mod sandbox;
mod scan;
mod schemas;
mod scopes;
mod session;
mod signatures;
mod skipped;
mod standing;
mod steps;
mod table;
mod term;
mod texts;
mod tokens;
mod topic;
mod tree;
mod units;
mod usages;
mod value;
mod virtual_table;
mod windows;

pub use columns::{Column, Type};
pub use error::{Error, ErrorKind};
pub use functions::{FUNCTIONS, Function};
pub use heap::prepare_heap_limits;
pub use options::{Cluster, Limits, Mask, Masks, Options, Point, Schedule};
pub use run::{Event, Run, Step, Task, check_syntax};
pub use standing::{Position, TopicPosition};
pub use steps::Window;
pub use value::{Output, Value, json_object};
