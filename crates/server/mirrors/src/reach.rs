//! Finds out whether other brokers reach a mirror's source, the cluster from which it copies topics, while this broker
//! does not. If they do, the source is not gone, and a failover would be the wrong remedy.

use std::sync::Arc;
use std::time::Duration;

use types::NodeId;

use super::gather::task;
use super::view::{MirrorState, View};
use super::watch::About;
use super::{Mirrors, Result, Running, source, unavailable};

/// The kind of task with which one broker has another request the source's metadata. Earlier versions reject it.
pub(super) const REACH: &str = "reach";

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const REPEAT_INTERVAL: Duration = Duration::from_secs(4);
/// Short enough that the result is known before the condition `mirror-stalled` is announced.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of brokers that one broker queries. While the source is down, every broker sends such queries.
const MAX_WITNESSES: usize = 4;

/// While this broker does not reach the source, keeps `running.witnesses` up to date: some other brokers that do.
/// `watch.rs` names them in the problem that it reports. `running` is one mirror's state in this broker's memory.
pub(super) async fn run(mirrors: Arc<Mirrors>, running: Arc<Running>) {
    loop {
        tasks::sleep(CHECK_INTERVAL).await;
        // The view is the mirror's state in the cluster's metadata. A mirror that is not active, such as a paused one,
        // needs no witnesses.
        let view = misses_source(&running).then(|| mirrors.view(&running.name));
        let Some(view) = view.filter(|view| view.state() == MirrorState::Active) else {
            running.witnesses.lock().clear();
            continue;
        };

        let witnesses = mirrors.find_witnesses(&view).await;
        *running.witnesses.lock() = witnesses;
        tasks::sleep(REPEAT_INTERVAL).await;
    }
}

/// Whether a task of this broker has failed to reach the source, or waits for it.
fn misses_source(running: &Running) -> bool {
    let has_local_problem = running.local_problems.lock().values().any(|problem| problem.about == About::Source);
    let has_failed_round = {
        let status = running.sync.lock();
        // `asked_at` is set while the coordinator's round waits for the source's first response.
        status.asked_at.is_some_and(|at| tasks::now() - at >= CHECK_INTERVAL)
            || status.problems.iter().any(|problem| problem.about == About::Source)
    };
    has_local_problem || has_failed_round || !cut_off_partitions(running).is_empty()
}

/// The names of the partitions that this broker cannot fetch, because it does not reach the source.
pub(super) fn cut_off_partitions(running: &Running) -> Vec<String> {
    let mut names = Vec::new();
    for ((topic, number), (_, progress)) in running.progress.lock().iter() {
        let progress = progress.lock();
        // A partition that has failed has stopped copying. One with only an error is still being retried.
        let is_stalled = !progress.has_failed && !progress.error.is_empty();
        if is_stalled && (progress.is_source_down || source::is_unreachable(&progress.error)) {
            names.push(format!("{topic}-{number}"));
        }
    }
    names
}

impl Mirrors {
    /// Some of the other brokers that get a response from the source now.
    async fn find_witnesses(&self, view: &View) -> Vec<NodeId> {
        let others = view.image.brokers().values().filter(|broker| !broker.fenced && broker.id != self.parts.logs.node);
        let others: Vec<NodeId> = others.map(|broker| broker.id).take(MAX_WITNESSES).collect();
        let task = task(view, REACH, Vec::new());
        let sent: Vec<_> = others.iter().map(|node| tasks::timeout(TIMEOUT, self.send(*node, &task))).collect();
        let reports = tasks::join_all(sent).await;
        others.into_iter().zip(reports).filter(|(_, report)| matches!(report, Some(Ok(_)))).map(|(id, _)| id).collect()
    }

    /// Performs [`REACH`].
    pub(super) async fn reach_source(&self, mirror: &str) -> Result<()> {
        let mut source = self.source(mirror, &self.view(mirror).stored)?;
        // The empty list requests no topics, because only the response itself matters.
        let response = tasks::timeout(TIMEOUT, source.metadata(Some(&[]))).await;
        response.ok_or_else(|| unavailable("the source does not respond"))?.map(drop)
    }
}
