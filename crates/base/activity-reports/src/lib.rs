//! Rates and lag over time, the users of each topic, and administrative changes.
//!
//! Each broker keeps a [`TimeSeries`] of its own part: the partitions that it leads, the groups that it coordinates and the
//! clients that use it. The console and the command line send an [`ActivityQuery`] to all brokers, as JSON in a tagged field of
//! DescribeActivity, and combine their [`ActivityReport`]s. The brokers apply the caller's ACLs.

pub mod backlog;
pub mod balancer;
pub mod changes;
pub mod load;
mod query;
mod series;
pub mod usage;

pub use query::{
    ActivityQuery, ActivityReport, Client, ClientQuery, ClientRate, GraphQuery, GroupLag, RejectedRequest, Selection,
    Subject,
};
pub use series::{Axis, DAY_MS, Key, TimeSeries, Values};

/// The console's client id. What it fetches is left out of a topic's rates, but counts as a use of the topic.
pub const CONSOLE_CLIENT_ID: &str = "vltava-console";

/// The connector of a source task's producer. Apache Kafka's workers use the same client ids.
pub fn source_connector(client_id: &str) -> Option<&str> {
    let (name, task) = client_id.strip_prefix("connector-producer-")?.rsplit_once('-')?;
    task.parse::<u32>().ok().map(|_| name)
}
