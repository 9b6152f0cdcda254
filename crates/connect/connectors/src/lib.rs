//! The built-in connectors. Each module uses only `connect-api`, as a custom connector would.

mod features;
mod file;
mod http;
mod mirror;
#[cfg(feature = "mongodb")]
mod mongo;
mod mqtt;
#[cfg(feature = "query")]
mod query;
#[cfg(feature = "s3")]
mod s3;
mod search;
mod sql;

use std::sync::Arc;

use change_capture::{mysql, postgres};
use connect_api::Connector;

pub use change_capture::{replaced_topics, snapshot_outcome};
pub use features::{LeftOut, left_out};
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
