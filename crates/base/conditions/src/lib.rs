//! A condition is something that has stopped or is at risk. It has a name, a severity, a subject, a start time, a cause
//! and a remedy.
//!
//! ```text
//! the affected part ─▶ Raiser or Retry ─▶ Conditions ─▶ a log line each way, and vltava_condition{name, severity}
//!                                                    └▶ Listing ─▶ findings ─▶ judgement ─▶ health, the console, alerts
//! ```
//!
//! The affected part raises it, because only that part knows the cause. Each [`Kind`] is a row of the [`table`], from
//! which the manual's list and the alert rules are generated. Services send their conditions to a broker as a [`Report`].

mod alerts;
mod board;
mod condition;
mod disk_use;
pub mod finding;
mod generate;
pub mod judgement;
mod kind;
mod problems;
mod raiser;
mod reports;
mod retry;
mod runbooks;
pub mod table;
mod template;

pub use alerts::alert_rules;
pub use board::{Conditions, Listing, MAX_PER_NAME, Unlisted};
pub use condition::{Active, Condition, Subject};
pub use disk_use::{DiskUse, Eviction};
pub use generate::manual;
pub use kind::{ClientImpact, Kind, Severity, Source};
pub use raiser::Raiser;
pub use reports::{MAX_REPORT_BYTES, Owner, REPORT_INTERVAL, Rejected, Report};
pub use retry::Retry;
pub use runbooks::page as runbook;
pub use template::is_last_resort;
