//! A node's roles and controller quorum, as the start page and `--check` show them.

use config::{Settings, Warning};

/// The roles in the form of `process.roles`.
pub(super) fn names(settings: &Settings) -> Vec<&'static str> {
    let roles = [("broker", settings.is_broker()), ("controller", settings.is_controller())];
    roles.into_iter().filter(|(_, has)| *has).map(|(name, _)| name).collect()
}

/// The configured controllers: the static voters, or else the bootstrap servers of a dynamic quorum.
pub(super) fn controllers(settings: &Settings) -> &[String] {
    match settings.get_list("controller.quorum.voters") {
        [] => settings.get_list("controller.quorum.bootstrap.servers"),
        voters => voters,
    }
}

/// The configured quorum in words; `None` for a combined node that names no other controller.
pub(super) fn quorum(settings: &Settings) -> Option<String> {
    let controllers = controllers(settings);
    if controllers.len() <= 1 && settings.is_broker() && settings.is_controller() || controllers.is_empty() {
        return None;
    }
    let kind = if settings.quorum_voters().is_empty() { "bootstrap servers" } else { "static voters" };
    Some(format!("{} ({kind})", controllers.join(",")))
}

/// The directories in use. A controller keeps only the metadata log.
pub(super) fn directories(settings: &Settings) -> Vec<&str> {
    let mut all: Vec<&str> = settings.log_dirs().iter().map(String::as_str).filter(|_| settings.is_broker()).collect();
    if !all.contains(&settings.metadata_log_dir()) {
        all.push(settings.metadata_log_dir());
    }
    all
}

/// A warning if a cluster with this many brokers cannot create a topic with the default replication factor.
pub(crate) fn replication_warning(settings: &Settings, brokers: i32) -> Option<Warning> {
    const KEY: &str = "default.replication.factor";

    let factor = settings.get_int(KEY);
    let advice = format!("no topic can be created with {factor} replicas, because the number of brokers is {brokers}");
    (factor > brokers).then(|| Warning::Doubtful { key: KEY.to_owned(), advice })
}
