//! `ReloadingServer`: the TLS configuration of a listener whose keys are fixed and whose files may change.

use std::fmt;
use std::sync::Arc;

use rustls::ServerConfig;

use super::{FileSystem, Files, InUse, Watched};
use crate::Expiry;

type Loaded = (Arc<ServerConfig>, Option<Expiry>);

static SERVERS: InUse<Watched<Loaded>> = InUse::new();

/// A listener's configuration, which follows its files for as long as a clone exists.
#[derive(Clone)]
pub struct ReloadingServer(Arc<Watched<Loaded>>);

impl ReloadingServer {
    /// Calls `build` now, and again whenever a file that it has read changes. It returns the configuration, and the
    /// expiry of the certificate in it.
    pub fn open(
        system: &'static dyn FileSystem,
        build: impl Fn(&Files) -> Result<(Arc<ServerConfig>, Option<Expiry>), String> + Send + Sync + 'static,
    ) -> Result<ReloadingServer, String> {
        Ok(ReloadingServer(SERVERS.add(Watched::open("a listener's TLS certificates", system, build)?)))
    }

    /// The configuration for a new connection.
    pub fn now(&self) -> Arc<ServerConfig> {
        self.0.current().0.clone()
    }
}

impl fmt::Debug for ReloadingServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReloadingServer")
    }
}

pub(super) fn reload() {
    for server in SERVERS.all().iter() {
        server.reload();
    }
}

pub(super) fn certificates() -> Vec<Expiry> {
    SERVERS.all().iter().filter_map(|server| server.current().1.clone()).collect()
}
