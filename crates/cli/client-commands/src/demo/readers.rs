//! The demo's groups: consumer groups that keep up or lag, and the workers of a queue.

use std::time::Duration;

use terminal::connect::settings::Settings;
use terminal::exit::Failure;
use terminal::pairs::{self, Pairs};
use tokio::sync::watch;
use tokio::task::JoinSet;
use vltava_client::{
    Admin, ConfigChange, ConfigResource, Consumer, ConsumerConfig, ErrorCode, Execution, ShareConsumer,
    ShareConsumerConfig,
};

use super::uses::{DEAD_LETTERS, QUEUE, UNKNOWN_CARD};

pub(super) const INDEXER: &str = "vltava-demo-indexer";
const REPORTS: &str = "vltava-demo-reports";
pub(super) const REVIEWERS: &str = "vltava-demo-reviewers";
pub(super) const GROUPS: [&str; 3] = [INDEXER, REPORTS, REVIEWERS];

const LOGS: &[&str] = &["logs-frontend", "logs-backend"];
/// Each consumer's group and topics, and its pause between two polls. The long pause gives a lag that rises and falls.
const CONSUMERS: [(&str, &[&str], Duration); 3] = [
    (INDEXER, LOGS, Duration::ZERO),
    (INDEXER, LOGS, Duration::ZERO),
    (REPORTS, &["analytics-sales", "alerts-samples", "sessions-clicks"], Duration::from_secs(20)),
];
const QUEUE_KEYS: [(&str, &str); 3] = [
    ("share.auto.offset.reset", "earliest"),
    ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
    ("errors.deadletterqueue.copy.record.enable", "true"),
];
const POLL: Duration = Duration::from_secs(1);

/// The running members.
pub(super) struct Readers {
    tasks: JoinSet<Result<(), Failure>>,
    /// Dropped to stop them.
    running: watch::Sender<()>,
}

impl Readers {
    /// Starts the consumers of `CONSUMERS`, and one share consumer for `QUEUE`, the topic of payments to review.
    pub(super) fn start(settings: &Settings) -> Result<Readers, Failure> {
        let (running, stopped) = watch::channel(());
        let mut tasks = JoinSet::new();
        for (number, (group, topics, pause)) in CONSUMERS.into_iter().enumerate() {
            let mut keys = member_keys(settings, group, number);
            pairs::set(&mut keys, "auto.offset.reset", "earliest");
            pairs::set(&mut keys, "max.poll.records", "10000");
            // `.0` is the configuration without the warnings about its keys.
            let mut consumer = Consumer::new(ConsumerConfig::from_properties(keys)?.0)?;
            consumer.subscribe(topics.iter().copied())?;
            tasks.spawn(consume(consumer, pause, stopped.clone()));
        }

        let mut keys = member_keys(settings, REVIEWERS, CONSUMERS.len());
        // The user's settings may have consumer keys that a share consumer does not allow.
        keys.retain(|(key, _)| !ShareConsumerConfig::rejects(key));
        let mut worker = ShareConsumer::new(ShareConsumerConfig::from_properties(keys)?.0)?;
        worker.subscribe([QUEUE]);
        tasks.spawn(review(worker, stopped));
        Ok(Readers { tasks, running })
    }

    /// Completes when a member fails.
    pub(super) async fn failed(&mut self) -> Failure {
        match self.tasks.join_next().await {
            Some(Ok(Err(failure))) => failure,
            Some(Err(error)) => error.into(),
            // A member ends without an error only when it is stopped.
            Some(Ok(Ok(()))) | None => std::future::pending().await,
        }
    }

    /// Commits, and leaves the groups.
    pub(super) async fn stop(mut self) {
        drop(self.running);
        while self.tasks.join_next().await.is_some() {}
    }
}

fn member_keys(settings: &Settings, group: &str, number: usize) -> Pairs {
    let mut keys = settings.pairs.clone();
    pairs::set(&mut keys, "group.id", group);
    pairs::set(&mut keys, "client.id", &format!("{group}-{}", number + 1));
    keys
}

/// Polls and discards records, and pauses after each poll that had some.
async fn consume(mut consumer: Consumer, pause: Duration, mut stopped: watch::Receiver<()>) -> Result<(), Failure> {
    loop {
        let has_read = tokio::select! {
            polled = consumer.poll(POLL) => !polled?.is_empty(),
            _ = stopped.changed() => break,
        };
        // The timeout is the pause. `Ok` means that the stop came first.
        if has_read && tokio::time::timeout(pause, stopped.changed()).await.is_ok() {
            break;
        }
    }
    Ok(consumer.close().await?)
}

/// Accepts each payment, but rejects those of an unknown card, which the broker then copies to the dead letter topic.
async fn review(mut worker: ShareConsumer, mut stopped: watch::Receiver<()>) -> Result<(), Failure> {
    loop {
        let records = tokio::select! {
            polled = worker.poll(POLL) => polled?,
            _ = stopped.changed() => break,
        };
        for record in records {
            if record.key.as_deref() == Some(UNKNOWN_CARD.as_bytes()) { record.reject() } else { record.accept() }
        }
    }
    Ok(worker.close().await?)
}

pub(super) async fn configure_queue(admin: &Admin) -> Result<(), Failure> {
    alter_queue(admin, QUEUE_KEYS.map(|(key, value)| ConfigChange::set(key, value)).into()).await
}

async fn alter_queue(admin: &Admin, changes: Vec<ConfigChange>) -> Result<(), Failure> {
    for outcome in
        admin.alter_configs([(ConfigResource::group(REVIEWERS), changes)], Execution::Apply).await.into_values()
    {
        outcome.map_err(|error| Failure::from(error).about(format!("group {REVIEWERS}")))?;
    }
    Ok(())
}

/// Deletes the groups and the queue's settings. Returns the groups that existed.
pub(super) async fn remove(admin: &Admin) -> Result<Vec<String>, Failure> {
    let mut deleted = Vec::new();
    for (group, outcome) in admin.delete_groups(GROUPS).await {
        let Err(error) = outcome else {
            deleted.push(group);
            continue;
        };
        match error.code() {
            Some(ErrorCode::GroupIdNotFound) => {}
            Some(ErrorCode::NonEmptyGroup) => {
                return Err(Failure::new(format!(
                    "the group {group} has members: stop the running demo first, or wait a minute if it was killed"
                )));
            }
            _ => return Err(Failure::from(error).about(format!("group {group}"))),
        }
    }

    alter_queue(admin, QUEUE_KEYS.map(|(key, _)| ConfigChange::delete(key)).into()).await?;
    Ok(deleted)
}
