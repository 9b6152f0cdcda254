//! `vltava apply`, `vltava export` and `vltava owners`: topics, users and connectors as Strimzi's resources. The crate
//! `manifests` does the work.

mod apply;
mod export;
mod files;
mod owners;
mod show;
mod worker;

pub use apply::Apply;
pub use export::Export;
use manifests::{Cluster, Document, Kind};
pub use owners::Owners;
use terminal::connect::Connect;
use terminal::connect::settings::Settings;
use terminal::exit::Failure;
use terminal::output::explain;
use vltava_client::{AdminConfig, Unknowns};
pub use worker::ConnectFlags;

const MAX_OWNER_BYTES: usize = 249;

/// The cluster and the Connect worker that the flags name. Must be called within a runtime.
pub fn open(connect: &Connect, worker: &ConnectFlags) -> Result<Cluster, Failure> {
    // The empty list is the properties that would override all other sources.
    let settings = connect.settings(&[])?;
    let mut cluster = open_with(connect, &settings)?;
    cluster.connect = worker.client(&settings)?;
    Ok(cluster)
}

/// The same without a Connect worker.
fn open_cluster(connect: &Connect) -> Result<Cluster, Failure> {
    open_with(connect, &connect.settings(&[])?)
}

/// Builds the cluster's clients from `settings`, the client properties that were read for the connection flags
/// `connect`. It prints a warning for each property that the client ignores.
fn open_with(connect: &Connect, settings: &Settings) -> Result<Cluster, Failure> {
    let (config, warnings) =
        AdminConfig::from_properties(settings.pairs.clone()).map_err(|error| connect.explain(&error))?;
    settings.warn(&warnings);
    if !config.bootstrap_controllers.is_empty() {
        return Err(Failure::usage("this command needs a broker: use --bootstrap-server, not --bootstrap-controller"));
    }

    // A recording client keeps a list of the reads that fail, which `admin.unknowns()` returns.
    let admin = settings.admin(config.client.clone())?.recording(&Unknowns::default());
    let mut cluster = Cluster::new(admin, config.client);
    // The crate `manifests` calls `explain` to turn a broker's error into a message for the user.
    cluster.explain = explain;
    // A change of ACLs must not lock the caller out, so the caller's principal is needed. Apache Kafka does not report
    // it, so it is derived from these settings.
    cluster.client_settings = settings.pairs.clone();
    Ok(cluster)
}

/// Validates an owner: the name that is recorded for the objects which one set of files manages.
fn owner(text: &str) -> Result<String, String> {
    let is_valid = text.chars().all(|char| char.is_ascii_alphanumeric() || "._-/:".contains(char));
    match is_valid && (1..=MAX_OWNER_BYTES).contains(&text.len()) {
        true => Ok(text.to_owned()),
        false => Err(format!("expected 1 to {MAX_OWNER_BYTES} letters, digits or the characters . _ - / :")),
    }
}

/// The values of the label `strimzi.io/cluster`.
#[derive(Debug, clap::Args)]
struct Labels {
    /// The label strimzi.io/cluster of the topics and users.
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// The label strimzi.io/cluster of the connectors.
    #[arg(long, value_name = "NAME")]
    connect_cluster: Option<String>,
}

impl Labels {
    fn of(&self, document: &Document) -> Option<&String> {
        if document.id.kind == Kind::Connector { self.connect_cluster.as_ref() } else { self.cluster.as_ref() }
    }
}
