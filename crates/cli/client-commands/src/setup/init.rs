//! `vltava setup init`: writes the directory of a new cluster, without contacting a host.
//!
//! The *site* is that directory. Its folder `private` has the CA and the administrator's credentials, and each host has
//! a folder for each of its *parts*: the node, and the Connect worker.

use std::collections::BTreeSet;
use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Args;
use runtime::Random;
use terminal::exit::Failure;
use terminal::output::Report;
use terminal::pairs::{self, Pairs};
use types::Uuid;

use super::certificates::{self, ADMIN, Identity, Signer};
use super::files::{self, Files, Readers};
use super::host::{self, Bundle, Host, Part};
use super::properties::{self, STORE_URL, VOTERS};
use super::site::{ADMIN_CERTIFICATE, ADMIN_PASSWORD, CA, CLUSTER_ID, CRL, PRIVATE, Site, TRUST};

const PROXY_SECRET: &str = "proxy.secret";

/// Write the CA, the certificates and the properties of a new cluster into a directory.
#[derive(Debug, Args)]
#[command(after_help = "No host is contacted, and no file is overwritten. `vltava setup deploy` starts the cluster.

Examples:
  vltava setup init prod node-1.example node-2.example node-3.example
  vltava setup init prod a.example --connect b.example --store s3://backups/prod --set vltava.tables.store.url=s3://lake/prod
  vltava setup init prod a.example b.example c.example --connect d.example,e.example --store s3://backups/prod
  vltava setup init prod a.example b.example c.example --ca chain.pem --ca-key intermediate.key")]
pub(super) struct Init {
    /// The directory to write. Its name becomes that of the profile.
    directory: PathBuf,
    /// The nodes' DNS names or IPv4 addresses. All are brokers, and the first one, three or five are controllers too.
    #[arg(required = true, value_name = "HOST", value_parser = host::name)]
    hosts: Vec<String>,
    /// The object store for the backup of all topics and for tiered storage, such as s3://backups/prod.
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Set a key on every node; may be repeated. A secret is written to a file of its own.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Run the Connect workers on these hosts instead of beside the nodes. Use it if the nodes have a cloud role.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', value_parser = host::name)]
    connect: Vec<String>,
    /// Run a Connect worker beside a node that uses a cloud role, although its connectors can then read the backup.
    #[arg(long)]
    share_cloud_role: bool,
    /// The certificate of a CA for this cluster alone, followed by those up to its root [default: a new CA].
    #[arg(long, value_name = "FILE", requires = "ca_key")]
    ca: Option<PathBuf>,
    /// That CA's unencrypted private key.
    #[arg(long, value_name = "FILE", requires = "ca")]
    ca_key: Option<PathBuf>,
}

impl Init {
    /// Writes what the directory lacks, and keeps everything that it has. So a repeated command completes a killed one.
    pub(super) fn run(self) -> Result<Report, Failure> {
        let mut settings: Pairs = self.store.iter().map(|url| (STORE_URL.to_owned(), url.clone())).collect();
        settings.extend(super::add::settings(&self.set)?);
        let (hosts, secrets) = self.describe_hosts(&settings)?;
        let is_new = |host: &&Host| !host.directory.exists();
        if !self.share_cloud_role && hosts.iter().filter(is_new).any(lends_cloud_role) {
            return Err(properties::shared_cloud_role("put the workers on other hosts with --connect HOSTS"));
        }
        let imported = self.ca.as_ref().zip(self.ca_key.as_ref());
        let imported = imported.map(|(chain, key)| certificates::import_ca(chain, key)).transpose()?;

        let site = Site::create(&self.directory)?;
        let existing = site.hosts()?;
        require_same_cluster(&site, &existing, &hosts, imported.as_ref())?;
        // Existing files are never overwritten, so they must already have the keys of `--set`.
        for kept in existing.iter().filter(|kept| self.hosts.contains(&kept.name)) {
            properties::require_applied(&site, kept, &settings)?;
        }
        let mut has_written = write_private(&site, imported)?;

        // Each node can run a REST proxy. The proxies forward requests to each other only if they share this secret, so
        // that of an existing node is used again.
        let earlier = existing.iter().find(|host| host.has(Part::Node));
        let proxy_secret = earlier.map(|host| files::read(&host.path(Part::Node, PROXY_SECRET))).transpose()?;
        let mut node_files = secrets;
        node_files.insert(PROXY_SECRET.to_owned(), proxy_secret.unwrap_or_else(random_line));
        for name in [CA, CLUSTER_ID] {
            node_files.insert(name.to_owned(), files::read(&site.private(name))?);
        }

        // The signer issues certificates with the site's CA, and records each one under its host's name.
        let signer = Signer::open(&site)?;
        // A certificate cannot outlive its CA, so this warns if the CA expires within a year.
        signer.warn_of_early_end();
        for host in &hosts {
            if let Some(kept) = existing.iter().find(|kept| kept.name == host.name) {
                if kept.parts != host.parts {
                    terminal::warn(&format!("kept {}, whose properties differ from these", kept.directory.display()));
                }
                continue;
            }
            // The host has certificates on record, so its directory may have been deleted. A killed `init` leaves the
            // same state, so this cannot be an error.
            if !signer.issued_to(&host.name)?.is_empty() {
                terminal::warn(&format!(
                    "{} is written again, without later edits, secrets and public.pem; if the host was deployed, copy \
                     those from its /etc/vltava and /etc/vltava-connect before the next deployment replaces them",
                    host.directory.display()
                ));
            }
            // The bundle has each part's files, apart from the properties and the keys that `write_host` adds.
            let mut bundle = Bundle::new();
            for part in host.parts.keys() {
                let mut part_files = if *part == Part::Node { node_files.clone() } else { Files::new() };
                // `trust.pem` verifies servers, whereas `ca.pem`, which is among the node's files, verifies clients.
                part_files.insert(TRUST.to_owned(), files::read(&site.private(TRUST))?);
                bundle.insert(*part, part_files);
            }
            // `revoked` is one of the host's certificates without its key, and is present only if all of them are
            // revoked. Such a machine may be in other hands, so it gets this instead of new keys, which makes
            // `vltava setup deploy` skip it until the operator names it with `--replace`. An `identity` is the common
            // name and the purpose of one certificate that the host needs.
            let revoked = signer.revoked_certificate(&host.name)?;
            write_host(&site, host, bundle, |identity| match &revoked {
                Some(certificate) => Ok(certificate.clone()),
                None => signer.issue(&host.name, identity),
            })?;
            has_written = true;
        }

        let directory = site.directory.display();
        let done = if has_written { format!("wrote {directory}/") } else { format!("{directory}/ is complete") };
        let mut report = Report::new();
        report.line(format!("{done}; keep a copy of {directory}/{PRIVATE}, which has the CA's key"));
        report.set("directory", directory.to_string());
        report.set("cluster_id", site.cluster_id()?);
        report.set("hosts", hosts.iter().map(|host| host.name.as_str()).collect::<Vec<_>>());
        report.set("changed", has_written);
        Ok(report)
    }

    /// The hosts with their properties, and the nodes' files with the secrets of `--set`.
    fn describe_hosts(&self, settings: &Pairs) -> Result<(Vec<Host>, Files), Failure> {
        for names in [&self.hosts, &self.connect] {
            let mut seen = BTreeSet::new();
            if let Some(name) = names.iter().find(|name| !seen.insert(*name)) {
                return Err(Failure::usage(format!("{name} is named twice")));
            }
        }
        if self.hosts.len() > 1 && pairs::value(settings, "node.id").is_some() {
            return Err(Failure::usage("--set node.id would give all nodes one id; edit their files afterwards"));
        }
        let workers = if self.connect.is_empty() { &self.hosts } else { &self.connect };
        let empty_host =
            |name: &String| Host { name: name.clone(), directory: self.directory.join(name), parts: [].into() };

        let mut hosts = Vec::new();
        let mut secrets = Files::new();
        let mut warnings = BTreeSet::new();
        for (index, name) in self.hosts.iter().enumerate() {
            let mut node = properties::node(&self.hosts, index, workers, settings);
            // `apply` sets the keys, and returns a file for each secret among them. These are the same for all nodes.
            secrets = properties::apply(&mut node, settings)?;
            warnings.extend(properties::validate(&node, settings)?);
            hosts.push(Host { parts: [(Part::Node, node)].into(), ..empty_host(name) });
        }
        for warning in warnings.iter() {
            terminal::warn(warning);
        }

        // The workers come last, because their properties name the addresses of all nodes.
        hosts.extend(workers.iter().filter(|name| !self.hosts.contains(name)).map(empty_host));
        for index in 0..hosts.len() {
            if workers.contains(&hosts[index].name) {
                let worker = properties::worker(&hosts[index].name, &hosts)?;
                hosts[index].parts.insert(Part::Connect, worker);
            }
        }
        Ok((hosts, secrets))
    }
}

/// Whether a worker runs beside a node that gets its access to the store from the machine.
/// The worker's connectors could then use that cloud role too.
pub(super) fn lends_cloud_role(host: &Host) -> bool {
    host.has(Part::Connect) && host.parts.get(&Part::Node).is_some_and(properties::uses_cloud_role)
}

/// A repeated `init` completes the directory. With other hosts or another CA, it would mix two clusters.
fn require_same_cluster(
    site: &Site,
    existing: &[Host],
    wanted: &[Host],
    imported: Option<&Files>,
) -> Result<(), Failure> {
    let voters = |host: &Host| pairs::value(host.parts.get(&Part::Node)?, VOTERS).map(str::to_owned);
    let ca = files::read_if_present(&site.private(CA))?;
    let difference = if !existing.is_empty() && ca.is_none() {
        format!("hosts but no {PRIVATE}/{CA}; restore {PRIVATE}/ from your copy")
    } else if ca.as_ref().zip(imported).is_some_and(|(own, imported)| imported.get(CA) != Some(own)) {
        "another CA".to_owned()
    // All nodes of a cluster have the same voters, so the first wanted host stands for all.
    } else if existing.iter().any(|host| host.has(Part::Node) && voters(host) != voters(&wanted[0])) {
        "other controllers; `vltava setup add` adds a broker to it; if it was never deployed, delete the directory and \
         repeat this command"
            .to_owned()
    } else {
        return Ok(());
    };
    Err(Failure::new(format!(
        "nothing was written: {} already has a cluster with {difference}",
        site.directory.display()
    )))
}

/// Writes what `private` lacks. Returns whether it lacked anything.
/// `imported` has the files of the CA of `--ca`. Without it, a CA is generated.
fn write_private(site: &Site, imported: Option<Files>) -> Result<bool, Failure> {
    let directory = site.directory.join(PRIVATE);
    if !directory.exists() {
        let cluster_id = new_cluster_id();
        let mut private = match imported {
            Some(files) => files,
            None => certificates::generate_ca(&cluster_id)?,
        };
        private.insert(CLUSTER_ID.to_owned(), format!("{cluster_id}\n").into_bytes());
        private.insert(ADMIN_PASSWORD.to_owned(), random_line());
        files::create_directory_with(&directory, &private)?;
    }

    // `admin.pem` comes last, because the CA that signs it is read from the folder. So only that file can be missing.
    let admin = site.private(ADMIN_CERTIFICATE);
    if admin.exists() {
        return Ok(false);
    }
    // The CA records each certificate under its host's name. `PRIVATE` takes that place for the administrator.
    files::write(&admin, &Signer::open(site)?.issue(PRIVATE, ADMIN)?, Readers::Owner)?;
    Ok(true)
}

/// Creates a host's directory with its properties, its keys, the revocation list, and the files in `bundle`.
/// `key_of` gives the PEM file for each certificate that a part needs.
pub(super) fn write_host(
    site: &Site,
    host: &Host,
    mut bundle: Bundle,
    key_of: impl Fn(Identity) -> Result<Vec<u8>, Failure>,
) -> Result<(), Failure> {
    let mut all = Files::new();
    for (part, own_properties) in &host.parts {
        let mut part_files = bundle.remove(part).unwrap_or_default();
        part_files.insert(part.properties_file().to_owned(), properties::text(own_properties));
        // A copied `crl.pem` stays, because it may also have the lists of other CAs.
        part_files.entry(CRL.to_owned()).or_insert(files::read(&site.private(CRL))?);
        for identity in Identity::of(*part) {
            part_files.insert(identity.file(), key_of(*identity)?);
        }
        all.extend(part_files.into_iter().map(|(name, content)| (format!("{}/{name}", part.folder()), content)));
    }
    files::create_directory_with(&host.directory, &all)
}

/// An id that starts with a dash would look like a flag.
fn new_cluster_id() -> String {
    loop {
        let id = Uuid::from_random(Random::system().next_16()).to_string();
        if !id.starts_with('-') {
            return id;
        }
    }
}

/// A new secret: 24 random bytes in URL-safe Base64, with a line feed.
fn random_line() -> Vec<u8> {
    format!("{}\n", URL_SAFE_NO_PAD.encode(runtime::random_bytes::<24>())).into_bytes()
}
