//! `Software`: counts connections by the software name and version that their clients report (KIP-511).

use std::collections::HashMap;
use std::sync::Arc;

use observe::Page;
use parking_lot::Mutex;
use types::Str;

/// The maximum number of distinct kinds of clients. Further kinds share one entry.
const MAX_KINDS: usize = 1_000;
/// Names and versions are truncated to this many bytes.
const MAX_NAME_CHARS: usize = 64;

/// Open connections by listener, name and version.
#[derive(Clone, Debug, Default)]
pub struct Software(Arc<Mutex<HashMap<Kind, usize>>>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Kind {
    listener: Arc<str>,
    name: Str,
    version: Str,
}

/// A connection whose client has reported its software. It is counted until this is dropped.
#[derive(Debug)]
pub struct Introduced {
    all: Software,
    kind: Kind,
    name: Str,
}

impl Software {
    /// Registers the software that a client reports.
    pub fn introduce(&self, listener: &Arc<str>, name: &str, version: &str) -> Introduced {
        // The handler of ApiVersions accepts only ASCII names and versions, so the cut never splits a character.
        let short = |text: &str| Str::from(text.get(..MAX_NAME_CHARS).unwrap_or(text));
        let mut kinds = self.0.lock();
        let mut kind = Kind { listener: listener.clone(), name: short(name), version: short(version) };
        if kinds.len() >= MAX_KINDS && !kinds.contains_key(&kind) {
            kind.name = Str::from_static("other");
            kind.version = Str::EMPTY;
        }
        *kinds.entry(kind.clone()).or_default() += 1;
        Introduced { all: self.clone(), kind, name: name.into() }
    }

    /// Prints how many connections there are of each kind. `open` has all connections of each listener. As in Kafka,
    /// those whose client has not named its software are `unknown`.
    pub fn print(&self, open: Vec<(Arc<str>, usize)>, page: &mut Page) {
        let mut kinds = self.0.lock().clone();
        for (listener, count) in open {
            let named: usize = kinds.iter().filter(|(kind, _)| kind.listener == listener).map(|(_, count)| count).sum();
            if count > named {
                let unknown = Str::from_static("unknown");
                *kinds.entry(Kind { listener, name: unknown.clone(), version: unknown }).or_default() += count - named;
            }
        }
        for (Kind { listener, name, version }, count) in &kinds {
            let labels = [
                ("clientSoftwareName", name.as_str()),
                ("clientSoftwareVersion", version.as_str()),
                ("listener", &**listener),
            ];
            page.gauge("kafka_server_socket_server_metrics_connections_software", &labels, *count as f64);
        }
    }
}

impl Introduced {
    /// The whole name, as the client gave it.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The version, shortened. It is empty if there are too many kinds of clients.
    pub fn version(&self) -> &Str {
        &self.kind.version
    }
}

impl Drop for Introduced {
    fn drop(&mut self) {
        let mut kinds = self.all.0.lock();
        if let Some(count) = kinds.get_mut(&self.kind) {
            *count -= 1;
            if *count == 0 {
                kinds.remove(&self.kind);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_open_connections_count_and_excess_kinds_share_an_entry() {
        let (software, listener) = (Software::default(), Arc::from("PLAINTEXT"));
        let count = |name: &str| {
            let kinds = software.0.lock();
            kinds.iter().find(|(kind, _)| kind.name.as_str() == name).map(|(_, count)| *count)
        };
        let clients = [software.introduce(&listener, "kgo", "1"), software.introduce(&listener, "kgo", "1")];
        assert_eq!((count("kgo"), clients[0].name()), (Some(2), "kgo"));
        drop(clients);
        assert_eq!(count("kgo"), None);
        let versions = (0..MAX_KINDS + 5).map(|version| software.introduce(&listener, "x", &version.to_string()));
        let crowd: Vec<Introduced> = versions.collect();
        assert_eq!(count("other"), Some(5));
        drop(crowd);
        assert!(software.0.lock().is_empty());
    }
}
