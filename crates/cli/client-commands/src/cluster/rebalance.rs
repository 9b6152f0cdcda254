//! `vltava cluster rebalance`.
//!
//! The balancer is the cluster's optional service that moves replicas without a command. A broker that it drains must
//! stay empty, so a rebalance must not move replicas there.

use clap::Args;
use reassignment::plan::Goal;
use terminal::exit::Failure;
use vltava_client::Admin;

use super::findings::Outcome;
use super::moving::{self, MoveFlags, Run};

/// Even out replicas, leaders, bytes and traffic over the brokers, with few moves and across racks.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 done, 3 the plan is impossible, 130 interrupted, 1 failure, 2 usage error.

Examples:
  vltava cluster rebalance --dry-run
  vltava cluster rebalance --throttle 50M       repeat the command to resume after an interruption
  vltava cluster rebalance --cancel")]
pub(super) struct Rebalance {
    #[command(flatten)]
    flags: MoveFlags,
}

impl Rebalance {
    pub(super) async fn run(self, admin: &Admin) -> Result<Outcome, Failure> {
        // The snapshot has the cluster's state for the plan. It lists no drained broker if the balancer's status cannot
        // be read.
        let mut snapshot = moving::read(admin).await?;
        if !self.flags.dry_run && !self.flags.cancel {
            // A run that moves replicas must not rely on that, so it reads the status again and fails without it.
            let balancer = reassignment::balancer::status_for_drain(admin).await?;
            // The list of brokers to drain has no effect while the balancer is off.
            snapshot.draining = if balancer.is_enabled { balancer.draining } else { Vec::new() };
        }
        // This plans the moves, unless `--cancel` is set.
        let mut run = Run::new(&self.flags, Goal::Rebalance, &snapshot)?;
        // The cancellation covers all reassignments, so warn if some are the balancer's own.
        if self.flags.cancel
            && let Some(warning) = reassignment::balancer::warning_for_cancel(admin).await
        {
            terminal::warn(&warning);
        }
        // `execute` rejects, cancels, only shows or performs the plan. The status says which, and selects the exit
        // code.
        let status = run.execute(admin).await?;
        Ok(status.outcome(run.report(status)))
    }
}
