//! A host's directory on the workstation, and what its properties say. There is no other description of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};
use terminal::exit::Failure;
use terminal::pairs::{self, Pairs};
use types::NodeId;

use super::files::{self, Files};

/// The listener for applications, which requires a password.
pub(super) const CLIENT: &str = "CLIENT";
/// The listener for services and for `admin.pem`, which requires a certificate.
pub(super) const SERVICES: &str = "SERVICES";
const MAX_NAME_LENGTH: usize = 253;

/// One of the two processes that a host can run. Each has its own Unix user, so neither can read the other's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Part {
    Node,
    Connect,
}

/// The files of a host's parts, as `deploy` sends them to `install`.
pub(super) type Bundle = BTreeMap<Part, Files>;

impl Part {
    pub(super) const ALL: [Part; 2] = [Part::Node, Part::Connect];

    /// Its directory below that of the host, on the workstation.
    pub(super) fn folder(self) -> &'static str {
        match self {
            Part::Node => "node",
            Part::Connect => "connect",
        }
    }

    /// Its name in messages.
    pub(super) fn noun(self) -> &'static str {
        match self {
            Part::Node => "node",
            Part::Connect => "worker",
        }
    }

    /// The name of its systemd unit, and of its Unix user.
    pub(super) fn unit(self) -> &'static str {
        match self {
            Part::Node => "vltava",
            Part::Connect => "vltava-connect",
        }
    }

    /// Where its files are installed. This is also its `vltava.identity.dir`.
    pub(super) fn installed_directory(self) -> &'static str {
        match self {
            Part::Node => "/etc/vltava",
            Part::Connect => "/etc/vltava-connect",
        }
    }

    pub(super) fn properties_file(self) -> &'static str {
        match self {
            Part::Node => "server.properties",
            Part::Connect => "worker.properties",
        }
    }
}

/// Checks a host's name, which becomes a directory, an argument of `ssh`, a listener and a name in certificates.
/// Returns it in lower case.
pub(super) fn name(text: &str) -> Result<String, String> {
    // DNS allows a label, the text between two dots, 63 characters.
    let is_label = |label: &str| {
        let has_plain_characters = label.chars().all(|character| character.is_ascii_alphanumeric() || character == '-');
        (1..=63).contains(&label.len()) && has_plain_characters && !label.starts_with('-') && !label.ends_with('-')
    };
    // Text of only digits and dots would pass as DNS labels, so a mistyped address such as `10.0.0.256` must not be
    // checked as a name.
    let is_numeric = text.chars().all(|character| character.is_ascii_digit() || character == '.');
    let is_valid = match is_numeric {
        true => text.parse::<Ipv4Addr>().is_ok(),
        false => text.len() <= MAX_NAME_LENGTH && text.split('.').all(is_label),
    };
    if !is_valid {
        return Err("expected a DNS name or an IPv4 address, without a user or a port".to_owned());
    }
    // The directory `PRIVATE` lies next to the hosts' directories, so a host of that name would share it.
    if text.eq_ignore_ascii_case(super::site::PRIVATE) {
        return Err("this is the name of the directory with the CA's key; use the host's full name".to_owned());
    }
    Ok(text.to_ascii_lowercase())
}

/// The entries of a list in a properties file.
pub(super) fn list<'a>(properties: &'a Pairs, key: &str) -> Vec<&'a str> {
    let entries = pairs::value(properties, key).unwrap_or_default().split(',');
    entries.map(str::trim).filter(|entry| !entry.is_empty()).collect()
}

/// A command reads each file several times, and prints its warnings only the first time.
fn read_properties(file: &Path) -> Result<Pairs, Failure> {
    static READ: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    let is_first = READ.lock().unwrap_or_else(PoisonError::into_inner).insert(file.to_owned());
    // `properties` prints the warnings, and `with_warnings` returns them as its second value.
    if is_first { pairs::properties(file) } else { Ok(pairs::with_warnings(file)?.0) }
}

/// A host with a node, a worker, or both.
#[derive(Debug)]
pub(super) struct Host {
    pub(super) name: String,
    pub(super) directory: PathBuf,
    /// The properties of each part that it has, with their variables unresolved.
    pub(super) parts: BTreeMap<Part, Pairs>,
}

impl Host {
    /// Reads a host's directory. It has each part whose folder exists.
    pub(super) fn read(directory: &Path, name: &str) -> Result<Host, Failure> {
        let mut parts = BTreeMap::new();
        for part in Part::ALL {
            let folder = directory.join(part.folder());
            if folder.exists() {
                parts.insert(part, read_properties(&folder.join(part.properties_file()))?);
            }
        }
        Ok(Host { name: name.to_owned(), directory: directory.to_owned(), parts })
    }

    pub(super) fn has(&self, part: Part) -> bool {
        self.parts.contains_key(&part)
    }

    pub(super) fn path(&self, part: Part, file: &str) -> PathBuf {
        self.directory.join(part.folder()).join(file)
    }

    /// The files of those of these parts that it has.
    pub(super) fn bundle(&self, parts: &[Part]) -> Result<Bundle, Failure> {
        let mut bundle = Bundle::new();
        for part in parts.iter().filter(|part| self.has(**part)) {
            bundle.insert(*part, files::read_all(&self.directory.join(part.folder()))?);
        }
        Ok(bundle)
    }

    fn list(&self, part: Part, key: &str) -> Vec<&str> {
        self.parts.get(&part).map(|properties| list(properties, key)).unwrap_or_default()
    }

    /// The failure for something that its `server.properties` must have.
    fn lacks(&self, what: &str) -> Failure {
        Failure::new(format!("{} must have {what}", self.path(Part::Node, Part::Node.properties_file()).display()))
    }

    pub(super) fn node_id(&self) -> Result<NodeId, Failure> {
        let id = self.list(Part::Node, "node.id").first().and_then(|id| id.parse().ok());
        id.ok_or_else(|| self.lacks("a number as its node.id"))
    }

    /// `role` is `broker` or `controller`.
    pub(super) fn has_role(&self, role: &str) -> bool {
        self.list(Part::Node, "process.roles").contains(&role)
    }

    /// The `HOST:PORT` that its broker advertises for a listener.
    pub(super) fn address(&self, listener: &str) -> Result<String, Failure> {
        // An advertised listener comes first, so it takes precedence.
        let entries = [self.list(Part::Node, "advertised.listeners"), self.list(Part::Node, "listeners")].concat();
        let address = entries.into_iter().find_map(|entry| {
            let (name, address) = entry.split_once("://")?;
            name.eq_ignore_ascii_case(listener).then(|| self.reachable(address))
        });
        address.ok_or_else(|| self.lacks(&format!("the listener {listener}")))
    }

    /// The `https` URL of a service in its node, such as `registry`, if it runs one.
    pub(super) fn service_url(&self, service: &str) -> Option<String> {
        self.https_url(Part::Node, &format!("vltava.{service}.listener"))
    }

    pub(super) fn worker_url(&self) -> Option<String> {
        self.https_url(Part::Connect, "listeners")
    }

    /// The first `https` URL in the list under `key`, with a host name that others can reach.
    fn https_url(&self, part: Part, key: &str) -> Option<String> {
        let address = self.list(part, key).into_iter().find_map(|url| url.strip_prefix("https://"))?;
        Some(format!("https://{}", self.reachable(address.trim_end_matches('/'))))
    }

    /// A listener on all interfaces is reached under the host's name.
    fn reachable(&self, address: &str) -> String {
        match address.rsplit_once(':') {
            Some(("" | "0.0.0.0" | "[::]", port)) => format!("{}:{port}", self.name),
            _ => address.to_owned(),
        }
    }
}

/// The addresses of a listener on all brokers among these hosts, separated by commas.
pub(super) fn bootstrap_servers(hosts: &[Host], listener: &str) -> Result<String, Failure> {
    let brokers = hosts.iter().filter(|host| host.has_role("broker"));
    let addresses: Vec<String> = brokers.map(|host| host.address(listener)).collect::<Result<_, _>>()?;
    Ok(addresses.join(","))
}
