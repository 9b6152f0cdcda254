//! Metrics and logs.
//!
//! Metrics carry the names that Strimzi's rules for the JMX exporter give Kafka's MBeans, so that dashboards and alerts made
//! for Kafka work: `kafka_server_brokertopicmetrics_messagesin_total{topic="orders"}`. Timings are summaries with quantiles,
//! which is how the exporter prints Kafka's histograms.

mod alias;
mod counter;
pub mod escape;
mod log;
mod logger_names;
mod metrics;
mod partition_list;
mod rate_limited_log;
mod recent;
mod summary;

pub use alias::Alias;
pub use counter::Counter;
pub use log::{Level, LogError, Loggers, ROOT, UnknownLevel};
pub use metrics::{Gauge, Page, Registry};
pub use partition_list::PartitionList;
pub use rate_limited_log::RateLimitedLog;
pub use recent::Recent;
pub use summary::{SmallSummary, Summary};
