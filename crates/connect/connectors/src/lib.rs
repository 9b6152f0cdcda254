//! The built-in connectors. They use the worker only through `connect-api`, as a custom connector would.
//!
//! Most modules hold the connectors for one system. `postgres` and `mysql` capture changes, and share Debezium's record
//! format (`debezium`) and the reads of tables beside the stream (`incremental`). `support` has what any of them may use.

mod debezium;
mod features;
mod file;
mod http;
mod incremental;
mod mirror;
#[cfg(feature = "mongodb")]
mod mongo;
mod mqtt;
mod mysql;
mod postgres;
#[cfg(feature = "query")]
mod query;
#[cfg(feature = "s3")]
mod s3;
mod search;
mod sql;
mod support;

use std::sync::Arc;

use connect_api::Connector;

pub use features::{LeftOut, left_out};
pub use incremental::{replaced_topics, snapshot_outcome};
pub use mirror::{MirrorWorker, mirror_workers};

/// All connectors of this build.
pub fn all() -> Vec<Arc<dyn Connector>> {
    vec![
        Arc::new(file::FileSink),
        Arc::new(file::FileSource),
        Arc::new(http::HttpSink),
        Arc::new(mirror::MirrorCheckpoint),
        Arc::new(mirror::MirrorHeartbeat),
        Arc::new(mirror::MirrorSource),
        #[cfg(feature = "mongodb")]
        Arc::new(mongo::MongoSink),
        #[cfg(feature = "mongodb")]
        Arc::new(mongo::MongoSource),
        Arc::new(mqtt::MqttSource),
        Arc::new(mysql::MARIADB),
        Arc::new(mysql::MYSQL),
        Arc::new(postgres::PostgresConnector),
        #[cfg(feature = "query")]
        Arc::new(query::SqlQuery),
        #[cfg(feature = "s3")]
        Arc::new(s3::S3Sink),
        Arc::new(search::SearchSink),
        Arc::new(sql::SqlSink),
        Arc::new(sql::SqlSource),
    ]
}
