//! The built-in connectors. Each module uses only `connect-api`, as a custom connector would.

mod file;
mod net;
mod postgres;

use std::sync::Arc;

use connect_api::Connector;

/// All connectors of this build.
pub fn all() -> Vec<Arc<dyn Connector>> {
    vec![Arc::new(file::FileSource), Arc::new(file::FileSink), Arc::new(postgres::PostgresConnector)]
}
