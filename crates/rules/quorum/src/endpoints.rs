//! The listener endpoints of a controller, and the destination of a request.

use types::{NodeId, SharedSort, Str};

/// The maximum number of listeners kept per node. Further listeners in a message are dropped.
pub const MAX_ENDPOINTS: usize = 64;

/// One listener of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint {
    /// The listener's name, in upper case, as Kafka normalizes it.
    pub name: Str,
    /// Host name or address.
    pub host: Str,
    /// TCP port.
    pub port: u16,
}

impl Endpoint {
    /// Creates an endpoint and converts its name to upper case.
    pub fn new(name: impl Into<Str>, host: impl Into<Str>, port: u16) -> Endpoint {
        let name: Str = name.into();
        let name = if name.bytes().any(|byte| byte.is_ascii_lowercase()) {
            Str::from(name.to_ascii_uppercase())
        } else {
            name
        };
        Endpoint { name, host: host.into(), port }
    }
}

/// All listeners of a node. They are unique and sorted by name, so that equal sets compare as equal.
#[derive(Clone, Debug, PartialEq, Eq, Default, Hash)]
pub struct Endpoints(Vec<Endpoint>);

impl Endpoints {
    /// Collects listeners. If a name is repeated, the first one is kept.
    pub fn new(listeners: impl IntoIterator<Item = Endpoint>) -> Endpoints {
        let mut all: Vec<Endpoint> = listeners.into_iter().take(MAX_ENDPOINTS).collect();
        // `shared_sort_by` is a stable sort, so the first of equal names stays first.
        all.shared_sort_by(|left, right| left.name.cmp(&right.name));
        all.dedup_by(|later, earlier| later.name == earlier.name);
        Endpoints(all)
    }

    /// Creates a set with one listener.
    pub fn single(name: impl Into<Str>, host: impl Into<Str>, port: u16) -> Endpoints {
        Endpoints(vec![Endpoint::new(name, host, port)])
    }

    /// Returns true if there are no listeners.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of listeners.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The address of one listener.
    pub fn of(&self, listener: &str) -> Option<&Endpoint> {
        self.0.iter().find(|endpoint| endpoint.name.eq_ignore_ascii_case(listener))
    }

    /// All listeners, ordered by name.
    pub fn iter(&self) -> std::slice::Iter<'_, Endpoint> {
        self.0.iter()
    }
}

/// The destination of a request. The node ids of bootstrap servers are unknown, so they get ids from −2 downward.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Destination {
    /// The node's id, or a negative number for a bootstrap server.
    pub id: NodeId,
    /// Host name or address.
    pub host: Str,
    /// TCP port.
    pub port: u16,
}

impl Destination {
    /// Creates the destination for node `id` at `endpoint`.
    pub fn at(id: NodeId, endpoint: &Endpoint) -> Destination {
        Destination { id, host: endpoint.host.clone(), port: endpoint.port }
    }
}

/// Parses `host:port`. An IPv6 address must be in brackets.
pub(crate) fn parse_host_port(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.trim().rsplit_once(':')?;
    let port = port.parse().ok()?;
    let host = match host.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    if host.is_empty() { None } else { Some((host, port)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_case_of_listeners_do_not_matter() {
        let left = Endpoints::new([Endpoint::new("b", "h", 1), Endpoint::new("A", "h", 2)]);
        let right = Endpoints::new([Endpoint::new("a", "h", 2), Endpoint::new("B", "h", 1)]);
        assert_eq!(left, right);
        assert_eq!(left.of("B").map(|endpoint| endpoint.port), Some(1));
    }

    #[test]
    fn first_listener_with_a_repeated_name_is_kept() {
        let both = Endpoints::new([Endpoint::new("A", "h", 1), Endpoint::new("A", "h", 2)]);
        assert_eq!(both, Endpoints::single("A", "h", 1));
    }

    #[test]
    fn host_and_port_are_parsed() {
        assert_eq!(parse_host_port("[::1]:9093"), Some(("::1", 9093)));
        assert_eq!(parse_host_port("host:1"), Some(("host", 1)));
        for invalid in ["host", ":1", "::1:9093", "host:70000", "[::1:9093"] {
            assert_eq!(parse_host_port(invalid), None, "{invalid}");
        }
    }
}
