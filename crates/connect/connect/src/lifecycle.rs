//! Runs the herder alone or as a member of its group, and stops it.
//!
//! The herder holds the worker's connectors and runs its jobs. A job is a connector or one of its tasks.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use conditions::Owner;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::group::Member;
use crate::herder::{Health, Herder, Leader, Probe, Replaced, Setup, open_with_retries};
use crate::{Mode, WorkerError};

/// How long a stopping worker tries to write its last statuses.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const SESSION_KEY_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Runs a worker until `setup.stop`. It fails only on errors that the operator must fix.
pub(crate) async fn run(setup: Setup) -> Result<(), WorkerError> {
    // The probe is an admin client that checks whether the cluster has become a standby or has had a loss.
    let mut probe = Probe::new(&setup.config).map_err(WorkerError::config)?;
    // The worker reports its conditions, its current problems, to the brokers. This group's ACLs decide who sees them.
    let owner = Owner::Group(setup.config.owner_group().to_owned());
    let reporting = health::conditions::keep_reported(probe.admin.clone(), setup.conditions.clone(), owner);
    let _reporting = AbortOnDropHandle::new(tokio::spawn(reporting));
    while !setup.stop.is_cancelled() {
        run_herder(&setup, &mut probe).await?;
    }
    Ok(())
}

/// Runs a herder until `setup.stop`, or until the cluster becomes a standby or has had a loss. The internal topics may
/// then lack records that this herder has read, so the next one reads them again.
/// A standby's internal topics are read-only copies that a mirror maintains. A loss is a restore or a failover.
async fn run_herder(setup: &Setup, probe: &mut Probe) -> Result<(), WorkerError> {
    // This reads the internal topics, if the worker has any, and yields `None` if the worker is stopped first.
    let Some(herder) = setup.stop.run_until_cancelled(open_with_retries(setup, probe)).await else { return Ok(()) };
    let herder = Arc::new(herder.map_err(|error| {
        setup.health.send_replace(Health::Unhealthy(error.to_string()));
        WorkerError::Failed(error.message)
    })?);
    // From here on, the REST API can use the herder.
    setup.opened.send_replace(Some(herder.clone()));

    if setup.config.mode == Mode::Standalone {
        // The connectors are only in the herder's memory, so it stays, and only its jobs start again.
        loop {
            let replaced = tokio::select! {
                replaced = until_interrupted(setup, probe, &herder) => replaced,
                never = run_alone(&herder) => match never {},
            };
            // `owned` returns all jobs that run or are still stopping on this worker.
            herder.jobs.stop(&herder.jobs.owned()).await;
            // A standalone worker has no internal topics, so it sees no standby. The only other outcome is the request
            // to stop.
            let Some(Replaced::Loss(signal)) = replaced else { return Ok(()) };
            tracing::info!("the cluster has another id; restarting the tasks");
            // The signal is the value by whose change the probe recognizes a loss, here the cluster id. The new one is
            // stored, or the probe would find the same loss again.
            *herder.environment.loss_signal.lock() = signal;
        }
    }

    let member = Member::new(herder.clone()).map_err(WorkerError::config)?;
    let replaced = tokio::select! {
        replaced = until_interrupted(setup, probe, &herder) => replaced,
        // `keep_writing` writes the jobs' statuses to the status topic, and never returns.
        () = herder.statuses.keep_writing(&setup.conditions) => None,
        never = renew_session_keys(&herder) => match never {},
        never = member.run() => match never {},
    };

    // `leave` stops all jobs and leaves the group. Their last statuses are flushed only at a stop, and on a best-effort
    // basis.
    if setup.stop.is_cancelled() {
        member.leave().await;
        let _ = timeout(FLUSH_TIMEOUT, herder.statuses.flush()).await;
    } else {
        let reason = match replaced {
            Some(Replaced::Loss(_)) => "The cluster was restored, or has failed over.",
            Some(Replaced::Standby) | None => "The cluster has become a standby.",
        };
        tracing::info!(reason, "stopping the tasks to read the internal topics again");
        setup.health.send_replace(Health::Starting(reason.to_owned()));
        setup.opened.send_replace(None);
        member.leave().await;
    }
    Ok(())
}

/// Publishes the conditions and watches the cluster. Returns `None` at `setup.stop`.
async fn until_interrupted(setup: &Setup, probe: &mut Probe, herder: &Herder) -> Option<Replaced> {
    tokio::select! {
        () = setup.stop.cancelled() => None,
        replaced = probe.until_replaced(&setup.conditions, &herder.environment.loss_signal) => Some(replaced),
        never = herder.keep_conditions_published() => match never {},
    }
}

/// A standalone worker runs all jobs.
async fn run_alone(herder: &Arc<Herder>) -> Infallible {
    herder.health.send_replace(Health::Healthy);
    herder.leader.send_replace(Leader::Here);
    let mut configs = herder.configs.subscribe();
    loop {
        let jobs = configs.borrow_and_update().jobs();
        herder.jobs.start(herder, &jobs);
        herder.jobs.stop(&(&herder.jobs.owned() - &jobs)).await;
        // The herder owns the sender, so this does not fail.
        let _ = configs.changed().await;
    }
}

/// On the leader, replaces the key with which workers sign their requests when it has expired.
async fn renew_session_keys(herder: &Herder) -> Infallible {
    loop {
        sleep(SESSION_KEY_CHECK_INTERVAL).await;
        let is_leader = *herder.leader.borrow() == Leader::Here;
        if is_leader && let Err(error) = herder.renew_session_key().await {
            tracing::warn!(%error, "cannot renew the session key");
            // Another leader may have fenced this one. A rebalance determines the leader, which then renews the key.
            herder.rejoin.notify_one();
        }
    }
}
