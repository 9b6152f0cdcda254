//! Reads the state of the cluster with the `health` crate, in the words of the command line.

pub(super) use health::snapshot::*;
use health::{ReadError, Style};
use terminal::exit::Failure;
use terminal::output::{explain, size};
use vltava_client::Admin;

use super::progress;

/// How the crate `health` words errors and sizes, and shows its progress.
pub(crate) const STYLE: Style = Style { error: explain, size: size::format, progress: progress::show };

/// Controllers do not describe topics or log directories.
pub(crate) fn require_brokers(admin: &Admin) -> Result<(), Failure> {
    match admin.is_for_controllers() {
        true => Err(Failure::usage("this command needs a broker: use --bootstrap-server, not --bootstrap-controller")),
        false => Ok(()),
    }
}

pub(super) async fn read_snapshot(admin: &Admin, parts: Parts) -> Result<Snapshot, Failure> {
    Snapshot::read(admin, parts, STYLE).await.map_err(failure)
}

/// The error of a read, with the topic or broker that the request was about.
pub(crate) fn failure(ReadError { subject, error }: ReadError) -> Failure {
    match subject {
        Some(subject) => Failure::from(error).about(subject),
        None => Failure::from(error),
    }
}
