//! `vltava cluster safe-to-stop ID`: whether every partition and the controller quorum keep working without a node.

use clap::Args;
use terminal::exit::Failure;
use types::NodeId;
use vltava_client::Admin;

use super::findings::{CheckFlags, Outcome, Severity, Verdict};
use super::snapshot::{STYLE, failure, require_brokers};

/// Check that no partition and no quorum majority depends on a node.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 safe, 3 not safe, 1 the check could not run, 2 usage error.

Examples:
  vltava cluster safe-to-stop 2
  vltava cluster safe-to-stop 2 --wait 600       in a rolling restart: waits until it is safe")]
pub(super) struct SafeToStop {
    /// The id of the broker or controller.
    id: NodeId,
    /// Only warn where waiting cannot help: about partitions with no more replicas than min.insync.replicas, and about
    /// a quorum of one or two voters.
    #[arg(long)]
    accept_unavoidable: bool,
    #[command(flatten)]
    flags: CheckFlags,
}

impl SafeToStop {
    pub(super) async fn run(self, admin: &Admin) -> Result<Outcome, Failure> {
        require_brokers(admin)?;
        let id = self.id;
        let unavoidable = if self.accept_unavoidable { Severity::Warning } else { Severity::Error };
        let passed = format!("node {id} is safe to stop");
        let failed = format!("node {id} is not safe to stop");
        let check = async || health::safe_to_stop::examine(admin, id, unavoidable, STYLE).await.map_err(failure);
        self.flags.run(admin, Verdict { field: "safe", passed, failed }, check).await
    }
}
