//! `vltava setup add`: writes the directory of a new broker, from that of an existing one.
//!
//! The *site* is the directory that `vltava setup init` has written. It has a directory for each host, with a folder
//! for each *part*: the node, and the Connect worker.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use terminal::exit::Failure;
use terminal::output::Report;
use terminal::pairs::{self, Pairs};

use super::certificates::{self, Signer};
use super::deploy::{self, Options};
use super::host::{self, Host, Part};
use super::init::{lends_cloud_role, write_host};
use super::properties::{self, CONSOLE_CONNECT_URL};
use super::site::{PUBLIC, Site};

const RACK: &str = "broker.rack";

/// Add a broker, with the settings of the first one.
#[derive(Debug, Args)]
#[command(after_help = "The host gets a Connect worker if the first broker's host has one.

Examples:
  vltava setup add prod node-4.example --deploy
  vltava setup add prod node-5.example --set broker.rack=zone-b")]
pub(super) struct Add {
    /// The directory that `vltava setup init` has written.
    directory: PathBuf,
    /// The new host's DNS name or IPv4 address.
    #[arg(value_parser = host::name)]
    host: String,
    /// Set a key on the new node; may be repeated. A secret is written to a file of its own.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Run a Connect worker beside a node that uses a cloud role, although its connectors can then read the backup.
    #[arg(long)]
    share_cloud_role: bool,
    /// Then run `vltava setup deploy`.
    #[arg(long)]
    deploy: bool,
}

/// The pairs of `--set`. A malformed argument is not printed, because it may be a secret.
pub(super) fn settings(arguments: &[String]) -> Result<Pairs, Failure> {
    terminal::config_file::arguments("--set", arguments).map_err(|_| Failure::usage("--set takes KEY=VALUE"))
}

impl Add {
    /// Writes the host's directory unless it exists, and deploys with `--deploy`. It can be repeated.
    pub(super) fn run(self) -> Result<Report, Failure> {
        let settings = settings(&self.set)?;
        let site = Site::open(&self.directory)?;
        let hosts = site.hosts()?;
        let directory = site.directory.join(&self.host);

        let done = match hosts.iter().find(|host| host.name == self.host) {
            Some(host) if !host.has(Part::Node) => {
                return Err(Failure::new(format!(
                    "{} runs a worker apart from the nodes; choose another host",
                    host.name
                )));
            }
            Some(host) => {
                // Existing files are never overwritten, so they must already have the keys of `--set`.
                properties::require_applied(&site, host, &settings)?;
                "kept the existing"
            }
            None => {
                if self.deploy {
                    // Before anything is written, this checks that all hosts respond, the new one too, and that this
                    // copy of the site is the newest.
                    let (mut all, _) = certificates::active_and_revoked(&site)?;
                    all.push(Host { name: self.host.clone(), directory: directory.clone(), parts: BTreeMap::new() });
                    deploy::require_possible(&site, &all)?;
                }
                self.write(&site, &hosts, &settings)?;
                "wrote"
            }
        };
        let id = Host::read(&directory, &self.host)?.node_id()?;
        let line = format!("{done} {}/ for node {id}", directory.display());

        let mut report = Report::new();
        report.line(&line);
        report.set("node_id", id);
        if self.deploy {
            let outcome = deploy::run(&site, &Options::default());
            // The directory stays after a failure, which prints no report.
            let outcome = outcome.inspect_err(|_| {
                terminal::end_progress();
                terminal::note(&line);
            });
            outcome?.add_to(&mut report);
        }
        Ok(report)
    }

    /// Writes the new host's directory as a copy of the *model*, the first broker whose certificates are not revoked.
    /// The copy gets its own addresses, node id and certificates. `settings` are the pairs of `--set`.
    fn write(&self, site: &Site, hosts: &[Host], settings: &Pairs) -> Result<(), Failure> {
        let (active, _) = certificates::active_and_revoked(site)?;
        let Some(model) = active.iter().find(|host| host.has_role("broker")) else {
            return Err(Failure::new(format!("{} has no broker to copy", site.directory.display())));
        };
        // `hosts` includes the revoked ones, so their ids are not used again.
        let highest_id = hosts.iter().filter_map(|host| host.node_id().ok()).max().unwrap_or(0);

        let mut parts = model.parts.clone();
        // The bundle has the model's files for each part.
        let mut bundle = model.bundle(&Part::ALL)?;
        for (part, own_properties) in &mut parts {
            // This replaces the host name in the listeners and the advertised addresses.
            properties::move_listeners(own_properties, &model.name, &self.host);
            let own_files = bundle.entry(*part).or_default();
            // `PUBLIC` is a certificate from a company's CA. It names the model's host, so it cannot be copied.
            if own_files.remove(PUBLIC).is_some() {
                terminal::warn(&format!("{} has a {PUBLIC}; give {} one too", model.name, self.host));
            }

            if *part == Part::Node {
                // This sets `node.id`, and removes the controller role and its listeners if the model has them.
                properties::make_broker(own_properties, highest_id.saturating_add(1));
                let workers = host::list(own_properties, CONSOLE_CONNECT_URL);
                // The web console tries the Connect workers in the order of this list, so the new host's own worker
                // comes first.
                if workers.contains(&properties::worker_url(&model.name).as_str()) {
                    let urls = format!("{},{}", properties::worker_url(&self.host), workers.join(","));
                    properties::set(own_properties, CONSOLE_CONNECT_URL, &urls);
                }
                // A copied rack would put replicas into one zone without anybody noticing.
                if pairs::value(own_properties, RACK).is_some() && pairs::value(settings, RACK).is_none() {
                    return Err(Failure::usage(format!("the brokers have racks; pass --set {RACK}=RACK")));
                }
                // `apply` sets the keys, and returns a file for each secret among them.
                own_files.extend(properties::apply(own_properties, settings)?);
                // `validate` fails if no node would start with these properties, and warns only about the keys of
                // `--set`.
                for warning in properties::validate(own_properties, settings)?.iter() {
                    terminal::warn(warning);
                }
            }
        }

        let host = Host { name: self.host.clone(), directory: site.directory.join(&self.host), parts };
        // If the model lends its role, the operator has accepted that for this cluster.
        if lends_cloud_role(&host) && !lends_cloud_role(model) && !self.share_cloud_role {
            return Err(properties::shared_cloud_role("leave out the --set that changes the store"));
        }
        let id = host.node_id()?;
        // The id can be taken only if `--set` has chosen it.
        if let Some(other) = hosts.iter().find(|other| other.node_id().ok() == Some(id)) {
            return Err(Failure::usage(format!("{} has the node.id {id} already", other.name)));
        }

        let signer = Signer::open(site)?;
        // `signer` is the site's CA. The closure issues each certificate that the host's parts need, and returns its
        // PEM file.
        write_host(site, &host, bundle, |identity| signer.issue(&host.name, identity))
    }
}
