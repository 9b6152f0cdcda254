//! The directory that `setup init` writes on the workstation.
//!
//! ```text
//! private/ca.key, ca.pem, trust.pem     the CA, and the certificates with which the workstation verifies servers
//! private/admin.pem, admin.password     the administrator's two credentials
//! private/crl.pem, cluster-id           the originals of the hosts' copies
//! private/issued/OWNER/                 every certificate that the CA has signed, without its key
//! private/deployments.json              the deployments that this copy knows
//! private/started/HOST                  marks a node that may have data
//! HOST/node/, HOST/connect/             what is installed on the host
//! ```

use std::fs::File;
use std::path::{Path, PathBuf};

use terminal::exit::Failure;
use terminal::profiles;

use super::files::{self, Readers};
use super::host::{self, Host, Part};

pub(super) const PRIVATE: &str = "private";
pub(super) const CA_KEY: &str = "ca.key";
pub(super) const CA: &str = "ca.pem";
pub(super) const TRUST: &str = "trust.pem";
/// A server certificate from a company's CA, in a host's directory. It names that host.
pub(super) const PUBLIC: &str = "public.pem";
pub(super) const CRL: &str = "crl.pem";
pub(super) const CLUSTER_ID: &str = "cluster-id";
pub(super) const ADMIN_CERTIFICATE: &str = "admin.pem";
pub(super) const ADMIN_PASSWORD: &str = "admin.password";
const STARTED: &str = "started";

/// The directory of one cluster. It is locked against other commands.
pub(super) struct Site {
    pub(super) directory: PathBuf,
    /// The directory's own name, which is also that of the profile.
    pub(super) name: String,
    _lock: File,
}

impl Site {
    /// Opens a directory that may be new or incomplete.
    pub(super) fn create(directory: &Path) -> Result<Site, Failure> {
        // Only an existing path can end in `.` or `..`.
        let own_name = match directory.file_name() {
            Some(name) => name.to_owned(),
            None => directory.canonicalize()?.file_name().unwrap_or_default().to_owned(),
        };
        let name = profiles::name(&own_name.to_string_lossy()).map_err(|reason| {
            Failure::usage(format!("the directory's name becomes that of a profile, and {reason}"))
        })?;

        files::create_private_directory(directory)?;
        let lock = files::lock(&directory.join(".lock"))?;
        // Collecting the components removes a trailing slash.
        Ok(Site { directory: directory.components().collect(), name, _lock: lock })
    }

    /// Opens and locks a directory that `init` has written.
    pub(super) fn open(directory: &Path) -> Result<Site, Failure> {
        if !directory.join(PRIVATE).is_dir() {
            return Err(Failure::new(format!(
                "{} does not exist; name the directory that `vltava setup init` has written",
                directory.join(PRIVATE).display()
            )));
        }
        Site::create(directory)
    }

    /// The directory as an argument of a command in a message.
    pub(super) fn argument(&self) -> String {
        config::shell_word(&self.directory.to_string_lossy())
    }

    pub(super) fn private(&self, file: &str) -> PathBuf {
        self.directory.join(PRIVATE).join(file)
    }

    pub(super) fn cluster_id(&self) -> Result<String, Failure> {
        Ok(files::read_text(&self.private(CLUSTER_ID))?.trim().to_owned())
    }

    /// All hosts, including those whose certificates are revoked: the nodes in the order of their ids, and then the
    /// hosts that have only a Connect worker. Fails if a node has no valid `node.id`, or the same one as another node.
    pub(super) fn hosts(&self) -> Result<Vec<Host>, Failure> {
        let mut hosts = Vec::new();
        for name in files::names(&self.directory)? {
            let directory = self.directory.join(&name);
            // A host's directory is one that has a folder `node` or `connect`. `host::name` fails if its name is no
            // valid host name.
            if Part::ALL.iter().any(|part| directory.join(part.folder()).is_dir()) {
                host::name(&name).map_err(|reason| Failure::new(reason).about(directory.display()))?;
                hosts.push(Host::read(&directory, &name)?);
            }
        }
        // `node_id` fails for a host with only a worker, which therefore comes last. Equal ids become neighbours.
        hosts.sort_by_key(|host| host.node_id().unwrap_or(i32::MAX));

        let nodes: Vec<&Host> = hosts.iter().filter(|host| host.has(Part::Node)).collect();
        for pair in nodes.windows(2) {
            if pair[0].node_id()? == pair[1].node_id()? {
                return Err(Failure::new(format!("{} and {} have the same node.id", pair[0].name, pair[1].name)));
            }
        }
        Ok(hosts)
    }

    /// The failure for a host that the directory lacks.
    pub(super) fn unknown_host(&self, name: &str) -> Failure {
        Failure::usage(format!("{} has no host {name}", self.directory.display()))
    }

    /// The hosts whose nodes have been started, including those that were removed since.
    pub(super) fn started_hosts(&self) -> Result<Vec<String>, Failure> {
        files::names(&self.private(STARTED))
    }

    /// This precedes a node's first start, so that no kill leaves a node with data unmarked.
    pub(super) fn mark_started(&self, host: &Host) -> Result<(), Failure> {
        let marker = self.private(STARTED).join(&host.name);
        if marker.exists() {
            return Ok(());
        }
        files::create_private_directory(&self.private(STARTED))?;
        files::write(&marker, b"", Readers::Owner)
    }

    /// Copies the cluster id to the nodes' directories. A restore changes the original.
    pub(super) fn distribute_cluster_id(&self, hosts: &[Host]) -> Result<(), Failure> {
        let id = format!("{}\n", self.cluster_id()?);
        for host in hosts.iter().filter(|host| host.has(Part::Node)) {
            let copy = host.path(Part::Node, CLUSTER_ID);
            if files::read_if_present(&copy)?.as_deref() != Some(id.as_bytes()) {
                files::write(&copy, id.as_bytes(), Readers::Owner)?;
            }
        }
        Ok(())
    }
}
