//! What is wrong with a cluster, and whether a node can be stopped. The command line and the web console show the results.
//!
//! The checks use only the admin client, so they also work against Apache Kafka. `snapshot` and `voters` read the cluster,
//! and `checks` and `safe_to_stop` turn what was read into findings. `problems` groups those by their cause.
//! `lag` measures how far groups are behind, and `doubts` questions what a user has typed.

pub mod alerts;
pub mod certificates;
pub mod checks;
pub mod conditions;
mod cut_off;
pub mod doubts;
pub mod fitness;
pub mod lag;
pub mod metadata_lag;
pub mod mirrors;
pub mod nodes;
pub mod problems;
pub mod remedies;
pub mod safe_to_stop;
pub mod snapshot;
pub mod tiers;
pub mod unchecked;
pub mod voters;

pub use ::conditions::finding;
use vltava_client::AdminError;

/// How the caller words values in findings, and shows progress.
#[derive(Clone, Copy, Debug)]
pub struct Style {
    /// The text of an error.
    pub error: fn(&AdminError) -> String,
    /// The text of a number of bytes.
    pub size: fn(u64) -> String,
    /// Called before each step of reading, with the steps done, all steps, and what is read next.
    pub progress: fn(u64, u64, &str),
}

/// A request that a check needs has failed.
#[derive(Clone, Debug)]
pub struct ReadError {
    /// The topic or broker that the request was about, if it was about one.
    pub subject: Option<String>,
    /// Why it failed.
    pub error: AdminError,
}

impl ReadError {
    fn about(subject: String, error: AdminError) -> ReadError {
        ReadError { subject: Some(subject), error }
    }
}

impl From<AdminError> for ReadError {
    fn from(error: AdminError) -> ReadError {
        ReadError { subject: None, error }
    }
}
