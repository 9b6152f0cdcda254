//! Runs the herder alone or as a member of its group, and stops it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use conditions::Owner;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::group::Member;
use crate::herder::{Health, Herder, Leader, Probe, Setup, open_with_retries};
use crate::{Mode, WorkerError};

/// How long a stopping worker tries to write its last statuses.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const SESSION_KEY_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Runs a worker until `setup.stop`. It fails only on errors that the operator must fix.
pub(crate) async fn run(setup: Setup) -> Result<(), WorkerError> {
    let mut probe = Probe::new(&setup.config).map_err(WorkerError::config)?;
    let owner = Owner::Group(setup.config.owner_group().to_owned());
    let reporting = health::conditions::keep_reported(probe.admin.clone(), setup.conditions.clone(), owner);
    let _reporting = AbortOnDropHandle::new(tokio::spawn(reporting));
    while !setup.stop.is_cancelled() {
        run_herder(&setup, &mut probe).await?;
    }
    Ok(())
}

/// Runs a herder until `setup.stop`, or until the cluster becomes a standby. The mirror may then truncate the internal
/// topics, so the next herder reads them again.
async fn run_herder(setup: &Setup, probe: &mut Probe) -> Result<(), WorkerError> {
    let Some(herder) = setup.stop.run_until_cancelled(open_with_retries(setup, probe)).await else { return Ok(()) };
    let herder = Arc::new(herder.map_err(|error| {
        setup.health.send_replace(Health::Unhealthy(error.to_string()));
        WorkerError::Failed(error.message)
    })?);
    setup.opened.send_replace(Some(herder.clone()));
    let running = async {
        tokio::select! {
            () = setup.stop.cancelled() => {}
            () = probe.until_standby(&setup.conditions) => {}
            never = herder.keep_conditions_published() => match never {},
        }
    };
    if setup.config.mode == Mode::Standalone {
        tokio::select! {
            () = running => {}
            () = run_alone(&herder) => {}
        }
        herder.jobs.stop(&herder.jobs.owned()).await;
        return Ok(());
    }
    let member = Member::new(herder.clone()).map_err(WorkerError::config)?;
    tokio::select! {
        () = running => {}
        () = herder.statuses.keep_writing(&setup.conditions) => {}
        never = renew_session_keys(&herder) => match never {},
        never = member.run() => match never {},
    }
    if setup.stop.is_cancelled() {
        member.leave().await;
        let _ = timeout(FLUSH_TIMEOUT, herder.statuses.flush()).await;
    } else {
        setup.health.send_replace(Health::Starting("The cluster has become a standby.".to_owned()));
        setup.opened.send_replace(None);
        member.leave().await;
    }
    Ok(())
}

/// A standalone worker runs all jobs.
async fn run_alone(herder: &Arc<Herder>) {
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

async fn renew_session_keys(herder: &Herder) -> Infallible {
    loop {
        sleep(SESSION_KEY_CHECK_INTERVAL).await;
        let is_leader = *herder.leader.borrow() == Leader::Here;
        if is_leader && let Err(error) = herder.renew_session_key().await {
            tracing::warn!(%error, "cannot renew the session key");
            herder.rejoin.notify_one();
        }
    }
}
