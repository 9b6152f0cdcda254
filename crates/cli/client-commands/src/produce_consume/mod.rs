//! Records from standard input and to standard output: `vltava produce` and `vltava consume`, and what they share with Kafka's
//! console tools.
//!
//! | question | file |
//! |---|---|
//! | Which encoding does the input have? | `charset.rs` |
//! | How does a line become a record? | `line_format.rs` |
//! | How do JSON values and CSV rows become records? | `json_values.rs`, `csv_rows.rs`, `csv_rows/`, `escapes.rs`, `columns.rs`, `columns/` |
//! | Which value does a cell have? | `cells/` |
//! | What is checked before a file is sent? | `produce/check.rs`, `produce/limits.rs` |
//! | Which partition does a key get? | `produce/placement.rs` |
//! | How does a file continue after a kill? | `produce/progress.rs`, `produce/resume.rs` |
//! | Which records are printed, and how? | `consume/selector.rs`, `consume/output.rs` |
//! | How is a record written as JSON, and read from it? | `json.rs` |
//! | How are Avro, Protobuf and JSON Schema read and written? | `registry/` |
//! | How are records sent, and what if one fails? | `sending.rs` |
//! | What is read, where does it end, what is committed? | `reading.rs` |
//! | What if an open transaction hides records? | `open_transactions.rs` |
//! | When does a printed record count as delivered? | `delivery.rs` |
//! | When is a record of a share group acknowledged? | `sharing.rs` |
//! | Where do the last N records start? | `last.rs` |
//! | What do the words of `--format` mean? | `template.rs` |

mod cells;
mod charset;
mod columns;
pub mod consume;
mod csv_rows;
pub mod delivery;
mod escapes;
mod json;
mod json_values;
mod last;
pub mod line_format;
pub mod lines;
mod open_transactions;
mod positions;
pub mod produce;
pub mod reading;
#[cfg_attr(not(feature = "registry"), path = "registry/absent.rs")]
mod registry;
pub mod sending;
pub mod sharing;
pub mod template;
