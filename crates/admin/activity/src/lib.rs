//! Who uses a cluster, and who has changed it: the client's side of the reports in the crate `activity-reports`.
//!
//! Each function asks the brokers with the caller's credentials, and combines their reports. A broker that is down or
//! runs Apache Kafka fails no call. The result then has a note that says what is unknown. The exceptions are
//! `features` and `passwords`, which guard changes and therefore fail.

mod brokers;
pub mod clients;
pub mod deletion;
pub mod denial;
pub mod disconnect;
pub mod features;
pub mod history;
pub mod leftovers;
pub mod load;
pub mod owners;
pub mod passwords;
mod readers;
pub mod rebalances;
pub mod reporter;
pub mod retention;
pub mod stopped;
pub mod topics;

pub use brokers::{NoReport, Reports, ask_all, note_if_restricted, principal};

/// Adds a sentence for each failed read that the notes do not name yet.
fn add_unknowns(notes: &mut Vec<String>, unknowns: &vltava_client::Unknowns) {
    let reported: Vec<&str> = notes.iter().map(String::as_str).collect();
    let sentences = unknowns.sentences(&reported, vltava_client::AdminError::to_string);
    notes.extend(sentences);
}
