//! How a container formats its empty log directories: the cluster id and the initial voters.

use std::path::Path;

use broker::Format;
use config::Settings;
use runtime::Disk;
use storage::LogDirectory;
use terminal::exit::Failure;

use super::bitnami;
use super::variables::Variables;

const INITIAL_CONTROLLERS: &str = "KAFKA_INITIAL_CONTROLLERS";

/// All but the first name the cluster id.
pub(super) const VARIABLES: &[&str] =
    &[INITIAL_CONTROLLERS, "CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];

/// The default of Apache's image. It is fixed so that the nodes of a compose file agree on it.
const DEFAULT_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// The format for empty directories. Fails if the variables name another cluster than the metadata log directory.
/// The format includes SCRAM credentials for the users in the variables of Bitnami's image.
pub(super) fn plan(variables: &Variables, settings: &Settings) -> Result<Format, Failure> {
    // The first of the variables for the cluster id that is set applies. Its name is kept for the error message.
    let named_id = VARIABLES[1..].iter().find_map(|name| Some((*name, variables.get(name)?.trim())));
    let directory = settings.metadata_log_dir();
    // `identity` reads the directory's cluster id. Its error is ignored, because the node's startup reports it.
    if let (Some((name, id)), Ok(Some(stored))) = (named_id, LogDirectory::identity(&Disk::os(), Path::new(directory)))
        && stored != id
    {
        return Err(Failure::new(format!(
            "{name} is {id}, but log directory {directory} belongs to cluster {stored}: correct the variable, or use \
             an empty volume"
        )));
    }

    // Without `controller.quorum.voters` the quorum is dynamic, and the format decides how it starts: with the listed
    // initial controllers, with this node alone, or without voters, so that the node joins an existing quorum.
    let is_dynamic = settings.quorum_voters().is_empty();
    let initial = variables.get(INITIAL_CONTROLLERS).filter(|_| is_dynamic && settings.is_controller());
    let standalone = is_dynamic && initial.is_none() && is_only_controller(settings);
    Ok(Format {
        cluster_id: named_id.map_or(DEFAULT_CLUSTER_ID, |(_, id)| id).to_owned(),
        standalone,
        initial_controllers: initial.map(str::to_owned),
        no_initial_controllers: is_dynamic && initial.is_none() && !standalone,
        scram: bitnami::scram_users(variables, settings)?,
        ..Format::default()
    })
}

/// Whether this node is a controller whose `controller.quorum.bootstrap.servers` names no other one. A controller that
/// names another one joins that one's quorum, and must never start a quorum of its own.
fn is_only_controller(settings: &Settings) -> bool {
    settings.is_controller() && !broker::names_other_controllers(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_controller_that_names_no_other_starts_a_quorum() {
        let starts = |servers: &str| {
            let mut pairs = Settings::zero_configuration_properties();
            pairs.push(("advertised.listeners".to_owned(), "PLAINTEXT://kafka-1:9092".to_owned()));
            pairs.push(("controller.quorum.bootstrap.servers".to_owned(), servers.to_owned()));
            is_only_controller(&Settings::from_properties(&pairs).unwrap().0)
        };
        assert!(["", "localhost:9093", "kafka-1:9093"].into_iter().all(starts));
        assert!(!["kafka-2:9093", "localhost:9193", "kafka-1:9093,kafka-2:9093"].into_iter().any(starts));
    }
}
