//! Runs the herder alone or as a member of its group, and stops it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::group::Member;
use crate::herder::{Health, Herder, Leader, Setup, open_with_retries};
use crate::{Mode, WorkerError};

/// How long a stopping worker tries to write its last statuses.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const SESSION_KEY_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Runs a herder until `setup.stop`. It fails only for what needs the operator.
pub(crate) async fn run(setup: Setup) -> Result<(), WorkerError> {
    let Some(herder) = setup.stop.run_until_cancelled(open_with_retries(&setup)).await else { return Ok(()) };
    let herder = Arc::new(herder.map_err(|error| {
        setup.health.send_replace(Health::Unhealthy(error.to_string()));
        WorkerError::Failed(error.message)
    })?);
    setup.opened.send_replace(Some(herder.clone()));
    if setup.config.mode == Mode::Standalone {
        setup.stop.run_until_cancelled(run_alone(&herder)).await;
        herder.jobs.stop(&herder.jobs.owned()).await;
        return Ok(());
    }
    let member = Member::new(herder.clone()).map_err(WorkerError::config)?;
    tokio::select! {
        () = setup.stop.cancelled() => {}
        () = herder.statuses.keep_writing() => {}
        never = renew_session_keys(&herder) => match never {},
        never = member.run() => match never {},
    }
    member.leave().await;
    let _ = timeout(FLUSH_TIMEOUT, herder.statuses.flush()).await;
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
