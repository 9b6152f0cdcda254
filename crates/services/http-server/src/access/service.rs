//! The services that have an HTTP listener.

/// A service with an HTTP listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// A Connect worker.
    Connect,
    /// The Schema Registry.
    Registry,
    /// The REST proxy.
    Proxy,
    /// The table writer and its catalog.
    Tables,
    /// The web console. Its users log in to sessions, and it has no credentials of its own.
    Console,
}

impl Service {
    /// Its name in a node's keys: `vltava.NAME.listener`.
    pub fn name(self) -> &'static str {
        match self {
            Service::Connect => "connect",
            Service::Registry => "registry",
            Service::Proxy => "proxy",
            Service::Tables => "tables",
            Service::Console => "console",
        }
    }

    /// What the keys of its own connection to the cluster begin with.
    pub fn client_prefix(self) -> &'static str {
        match self {
            Service::Registry => "kafkastore.",
            Service::Proxy => "client.",
            Service::Connect | Service::Tables | Service::Console => "",
        }
    }

    /// The port on which it listens by default.
    pub(crate) fn default_port(self) -> u16 {
        match self {
            Service::Connect => 8083,
            Service::Registry => 8081,
            Service::Proxy => 8082,
            Service::Tables => 8181,
            Service::Console => 9080,
        }
    }

    /// The key and the default of the group in whose name it reports conditions.
    pub(crate) fn group(self) -> (&'static str, &'static str) {
        match self {
            Service::Connect => ("group.id", "connect-cluster"),
            Service::Registry => ("schema.registry.group.id", "schema-registry"),
            Service::Proxy => ("peer.group.id", "vltava-proxy"),
            Service::Tables => ("group.id", "vltava-tables"),
            Service::Console => ("group.id", "vltava-console"),
        }
    }
}
