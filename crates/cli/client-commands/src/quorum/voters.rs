//! `vltava quorum add` and `remove`: changes to the voters of a dynamic quorum (KIP-853).

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use config::Settings;
use health::voters::replacement_steps;
use metadata::features::KRAFT_VERSION;
use terminal::config_file::client_properties;
use terminal::exit::Failure;
use terminal::meta_properties::MetaProperties;
use terminal::output::Report;
use tokio::time::{Instant, sleep};
use types::{ErrorCode, NodeId, Uuid};
use vltava_client::{Admin, AdminError, VoterEndpoint};

const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The leader rejects a new voter with REQUEST_TIMED_OUT for several reasons. Only the message tells them apart.
const LAGGING: [&str; 2] = ["not caught up", "lagging"];
const UNREACHABLE: [&str; 2] = ["ApiVersions", "API_VERSIONS"];

/// Make a running controller a voter. Run this on the controller's machine.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava quorum add controller.properties -b one.example:9092")]
pub struct Add {
    /// The new controller's configuration file.
    file: PathBuf,
}

/// Remove a voter. The quorum rejects this if it needs the voter for its majority.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava quorum remove 3")]
pub struct Remove {
    /// The voter's node id.
    id: NodeId,
    /// The voter's directory id, which is needed only if several voters have the node id.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    directory_id: Option<Uuid>,
}

impl Add {
    /// Adds the controller as a voter. A rejection is turned into its likely cause and remedy.
    pub async fn run(&self, admin: &Admin) -> Result<Report, Failure> {
        let (id, directory, endpoints) = controller(&self.file)?;
        // This tells a DUPLICATE_VOTER that this command has caused from one for a node that was a voter all along.
        let was_voter = is_voter(admin, id, directory).await;
        let add = || admin.add_raft_voter(id, directory, &endpoints);
        let Err(Rejection { error, was_lagging }) = change_until_timeout(admin.timeout(), add).await else {
            return Ok(report("added", id, directory));
        };
        // The request is repeated after an election or a slow commit, and the first one may have taken effect.
        if !was_voter && error.code() == Some(ErrorCode::DuplicateVoter) && is_voter(admin, id, directory).await {
            return Ok(report("added", id, directory));
        }
        // The leader checks the lag only after it has reached the controller, so an attempt that failed for the lag
        // shows that the address is right. If the node is a voter by now, the lag does not explain the last timeout.
        Err(if was_lagging && is_transient(&error) && !is_voter(admin, id, directory).await {
            Failure::new(format!(
                "controller {id} has not caught up with the leader within {:?}: check that `vltava quorum describe` \
                 lists it as an observer with directory id {directory}, or raise --timeout-ms",
                admin.timeout()
            ))
        } else if mentions(&error, UNREACHABLE) {
            let addresses: Vec<String> =
                endpoints.iter().map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port)).collect();
            Failure::new(format!(
                "controller {id} is unreachable at {}: start it, and check that the leader can connect to it",
                addresses.join(", ")
            ))
        } else if error.code() == Some(ErrorCode::DuplicateVoter)
            && let Ok(old) = directory_of(admin, id).await
            && old != directory
        {
            // The node id is a voter with another directory id, as after its disk was replaced.
            let steps = replacement_steps(id);
            Failure::new(format!("the directory id of voter {id} has changed from {old} to {directory}: {steps}"))
        } else {
            explain_rejection(admin, error).await
        })
    }
}

/// Why the voters were not changed.
struct Rejection {
    /// The error of the last attempt.
    error: AdminError,
    /// An attempt has failed because the controller lagged.
    was_lagging: bool,
}

/// Repeats the request while the leader rejects it for a transient reason.
async fn change_until_timeout<F>(timeout: Duration, mut change: impl FnMut() -> F) -> Result<(), Rejection>
where
    F: Future<Output = Result<(), AdminError>>,
{
    let began = Instant::now();
    let mut was_lagging = false;
    while let Err(error) = change().await {
        was_lagging |= mentions(&error, LAGGING);
        if !is_transient(&error) || began.elapsed() >= timeout {
            return Err(Rejection { error, was_lagging });
        }
        // A short wait is not reported. `report` prints at most one line a minute.
        if began.elapsed() >= terminal::waiting::SILENCE {
            terminal::waiting::report(&format!("the voters cannot be changed yet: {error}"));
        }
        sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}

/// The new controller lags or is unreachable, or this change or an earlier one is not committed yet. The leader waits
/// only for `controller.quorum.request.timeout.ms`, which is 2 s by default.
fn is_transient(error: &AdminError) -> bool {
    matches!(error, AdminError::Refused { code: ErrorCode::RequestTimedOut, .. })
}

/// Whether the error is REQUEST_TIMED_OUT, with one of these phrases in its message.
fn mentions(error: &AdminError, phrases: [&str; 2]) -> bool {
    let AdminError::Refused { code: ErrorCode::RequestTimedOut, message: Some(message) } = error else { return false };
    phrases.iter().any(|phrase| message.contains(phrase))
}

/// Replaces the error if its cause is a static quorum, which has `kraft.version` 0. The voters of such a quorum have no
/// directory id, so the leader may also reject the request as invalid.
async fn explain_rejection(admin: &Admin, error: AdminError) -> Failure {
    let any_node = None;
    if matches!(error.code(), Some(ErrorCode::UnsupportedVersion | ErrorCode::InvalidRequest))
        && let Ok(features) = admin.describe_features(any_node).await
        && features.finalized.get(KRAFT_VERSION).is_none_or(|level| *level == 0)
    {
        return Failure::new(
            "the quorum is static: controller.quorum.voters fixes its members; to make it dynamic, start all voters \
             and run `vltava features upgrade kraft.version=1`",
        );
    }
    error.into()
}

impl Remove {
    /// Removes the voter.
    pub async fn run(&self, admin: &Admin) -> Result<Report, Failure> {
        let directory = match self.directory_id {
            Some(directory) => directory,
            None => directory_of(admin, self.id).await?,
        };
        match remove_voter(admin, self.id, directory).await {
            Ok(()) => Ok(report("removed", self.id, directory)),
            Err(error) => Err(explain_rejection(admin, error).await),
        }
    }
}

/// Removes a voter. The request may be repeated after it has taken effect: its commit can be slow, and a leader that
/// removes itself resigns.
/// VOTER_NOT_FOUND therefore counts as success if the node was a voter before, and no longer is one.
pub(crate) async fn remove_voter(admin: &Admin, id: NodeId, directory: Uuid) -> Result<(), AdminError> {
    let was_voter = is_voter(admin, id, directory).await;
    let remove = || admin.remove_raft_voter(id, directory);
    let Err(Rejection { error, .. }) = change_until_timeout(admin.timeout(), remove).await else { return Ok(()) };
    if !was_voter || error.code() != Some(ErrorCode::VoterNotFound) {
        return Err(error);
    }

    // The leader rejects the removal of the last voter with the same error code.
    let voters = admin.describe_quorum().await?.voters;
    match voters.iter().any(|voter| (voter.id, voter.directory_id) == (id, directory)) {
        true => Err(error),
        false => Ok(()),
    }
}

/// Whether this node is a voter with this directory id. It is false if the quorum cannot be described.
async fn is_voter(admin: &Admin, id: NodeId, directory: Uuid) -> bool {
    let voters = admin.describe_quorum().await.map(|quorum| quorum.voters).unwrap_or_default();
    voters.iter().any(|voter| (voter.id, voter.directory_id) == (id, directory))
}

/// The directory id of the voter with this node id. Fails unless there is exactly one.
async fn directory_of(admin: &Admin, id: NodeId) -> Result<Uuid, Failure> {
    let voters = admin.describe_quorum().await?.voters;
    let mut directories = voters.iter().filter(|voter| voter.id == id).map(|voter| voter.directory_id);
    match (directories.next(), directories.next()) {
        (Some(directory), None) => Ok(directory),
        (None, _) => Err(Failure::new(format!("node {id} is not a voter; `vltava quorum describe` lists the voters"))),
        (Some(_), Some(_)) => Err(Failure::usage(format!("several voters have node id {id}; pass --directory-id"))),
    }
}

fn report(action: &str, id: NodeId, directory: Uuid) -> Report {
    let mut report = Report::new();
    report.line(format!("{action} voter {id} with directory id {directory}"));
    report.set("id", id);
    report.set("directory_id", directory.to_string());
    report
}

/// The node id, directory id and endpoints of the controller that a configuration file describes.
pub fn controller(file: &Path) -> Result<(NodeId, Uuid, Vec<VoterEndpoint>), Failure> {
    // The warnings about the file are dropped.
    let (settings, _) = Settings::from_properties(&client_properties(file)?).map_err(Failure::all)?;
    if !settings.is_controller() {
        return Err(Failure::new(format!("{}: process.roles does not contain controller", file.display())));
    }

    let path = settings.metadata_log_dir();
    let unformatted = || Failure::new(format!("{path} is not formatted: run `vltava format` first"));
    let meta = MetaProperties::read(Path::new(path))?.ok_or_else(unformatted)?;
    let directory = meta.get("directory.id").and_then(|id| id.parse().ok());
    let directory = directory.ok_or_else(|| Failure::new(format!("No directory id found in {path}")))?;

    let listeners = settings.listeners();
    let announced = match listeners.advertised_controllers.as_slice() {
        [] => listeners.all.as_slice(),
        advertised => advertised,
    };
    let controller_listeners = announced.iter().filter(|listener| listeners.is_controller(&listener.name));
    // `controller_host` gives a listener that binds all interfaces a name under which other controllers reach it.
    let endpoints = controller_listeners.map(|listener| VoterEndpoint {
        name: listener.name.clone(),
        host: settings.controller_host(&listener.host, runtime::host_name),
        port: listener.port,
    });
    Ok((settings.node_id(), directory, endpoints.collect()))
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    fn timed_out(message: &str) -> Result<(), AdminError> {
        Err(AdminError::Refused { code: ErrorCode::RequestTimedOut, message: Some(message.to_owned()) })
    }

    #[tokio::test(start_paused = true)]
    async fn add_outlasts_a_stall_of_the_new_controller() {
        let mut results = [timed_out(UNREACHABLE[0]), timed_out(LAGGING[0]), Ok(())].into_iter();
        assert!(change_until_timeout(TIMEOUT, || ready(results.next().unwrap())).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn change_is_repeated_while_a_commit_is_pending() {
        let reasons = ["the change was not committed in time", "the previous voter change is not yet committed"];
        let mut results = reasons.map(timed_out).into_iter().chain([Ok(())]);
        assert!(change_until_timeout(TIMEOUT, || ready(results.next().unwrap())).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn add_remembers_the_lag_until_its_timeout_and_repeats_no_other_error() {
        let began = Instant::now();
        let invalid = || ready(Err(AdminError::Refused { code: ErrorCode::InvalidRequest, message: None }));
        let rejection = change_until_timeout(TIMEOUT, invalid).await.unwrap_err();
        assert_eq!((rejection.was_lagging, began.elapsed()), (false, Duration::ZERO));

        let mut first = Some(LAGGING[0]);
        let add = || ready(timed_out(first.take().unwrap_or(UNREACHABLE[0])));
        let rejection = change_until_timeout(TIMEOUT, add).await.unwrap_err();
        assert!(rejection.was_lagging && began.elapsed() >= TIMEOUT);
    }
}
