//! Runs the demo's standing queries in its own process, and writes the rows of each to its topic.

use std::time::Duration;

use terminal::exit::Failure;
use terminal::pairs;
use tokio::sync::watch;
use tokio::task::JoinSet;
use topic_sql::demo::Standing;
use topic_sql::{Cluster, ErrorKind, Event, Options, Output, Run, Schedule, Task};
use vltava_client::{Admin, AdminConfig, Producer, ProducerConfig, ProducerRecord};

use super::Target;
use super::uses::{Kind, Topic};

/// The console's Flow shows the clients with this prefix as queries.
const CLIENT_PREFIX: &str = "vltava-query-";
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Queries {
    tasks: JoinSet<Result<(), Failure>>,
    /// Dropped to stop them.
    running: watch::Sender<()>,
}

/// When a standing query runs: every `every_s` seconds, over the last `window_s`. `from_ms` is a time in its first
/// step, and `None` starts at the present. It has no position to resume from yet.
pub(super) fn schedule(standing: &Standing, from_ms: Option<i64>) -> Schedule {
    Schedule {
        every_ms: standing.every_s * 1_000,
        window_ms: standing.window_s * 1_000,
        delay_ms: Schedule::DEFAULT_DELAY_MS,
        from_ms,
        position: None,
    }
}

impl Queries {
    /// `topics` are those whose queries run here.
    pub(super) fn start(target: &Target, topics: &[&'static Topic], from_ms: Option<i64>) -> Result<Queries, Failure> {
        let (running, stopped) = watch::channel(());
        let mut tasks = JoinSet::new();
        for topic in topics {
            let Kind::Results(standing) = topic.kind else { continue };
            let mut keys = target.settings.pairs.clone();
            pairs::set(&mut keys, "client.id", &format!("{CLIENT_PREFIX}{}", standing.name));
            let query = Query {
                // `.0` is the configuration without the warnings about its keys.
                admin: Admin::new(AdminConfig::from_properties(keys.clone())?.0)?,
                producer: Producer::new(ProducerConfig::from_properties(keys)?.0)?,
                registry: target.registry.clone(),
                topic: topic.name,
                text: standing.text,
                schedule: schedule(standing, from_ms),
            };
            tasks.spawn(query.keep_running(stopped.clone()));
        }
        Ok(Queries { tasks, running })
    }

    /// Completes only if a query fails.
    pub(super) async fn failed(&mut self) -> Failure {
        match self.tasks.join_next().await {
            Some(Ok(Err(failure))) => failure,
            Some(Err(error)) => error.into(),
            // A query ends without an error only when it is stopped, and there may be no query at all.
            Some(Ok(Ok(()))) | None => std::future::pending().await,
        }
    }

    pub(super) async fn stop(mut self) {
        drop(self.running);
        while self.tasks.join_next().await.is_some() {}
    }
}

struct Query {
    admin: Admin,
    producer: Producer,
    registry: Option<formats::client::Client>,
    topic: &'static str,
    text: &'static str,
    schedule: Schedule,
}

impl Query {
    /// The demo's writer reports a cluster that is unavailable, so the query only tries again.
    async fn keep_running(mut self, mut stopped: watch::Receiver<()>) -> Result<(), Failure> {
        // Users may write records of their own to the demo's topics.
        let options = Options { skips_errors: true, ..Options::default() };
        loop {
            // Masks hide data from a caller, and the demo has none.
            let cluster = Cluster { admin: self.admin.clone(), registry: self.registry.clone(), masks: None };
            let task = Task::Standing(self.text.to_owned(), self.schedule.clone());
            // A background query would get only the CPU time that the rest of the machine leaves.
            let is_background = false;
            let mut run = Run::start(cluster, options.clone(), task, is_background).map_err(Failure::new)?;
            let outcome = tokio::select! {
                outcome = self.write_rows(&mut run) => Some(outcome),
                _ = stopped.changed() => None,
            };
            run.stop().await;

            // `None` means that the demo is stopping.
            match outcome {
                None => return Ok(()),
                Some(outcome) => outcome.map_err(|failure| failure.about(format!("the query for {}", self.topic)))?,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Writes the rows of the running query to its topic. Returns `Ok` when the query must be started again: the run
    /// has ended, its input was deleted, or a partition or the Schema Registry is unavailable.
    async fn write_rows(&mut self, run: &mut Run) -> Result<(), Failure> {
        let mut columns = Vec::new();
        let mut rows = Vec::new();
        loop {
            match run.next().await {
                Ok(Some(Event::Columns(names))) => columns = names,
                Ok(Some(Event::Row(values))) => rows.push(values),
                // A step is one run over a window. Its rows are sent when it is complete, and then the position
                // advances, so that a restart resumes after them.
                Ok(Some(Event::Step(step))) => {
                    for values in rows.drain(..) {
                        // `Output` is the row as a record. Without a `_timestamp` column, its time is the last
                        // millisecond before `end_ms`, the end of the window.
                        self.send(Output::of(&columns, &values, step.position.end_ms).map_err(Failure::new)?).await?;
                    }
                    self.schedule.position = Some(step.position);
                }
                // The other events, such as progress and warnings, add nothing to the topic.
                Ok(Some(_)) => {}
                // Retention has deleted the input at the query's position, as after a laptop has slept for a day. The
                // query restarts at the present.
                Err(error) if error.kind == ErrorKind::Deleted => {
                    self.schedule = Schedule { from_ms: None, position: None, ..self.schedule };
                    return Ok(());
                }
                Err(error) if error.kind != ErrorKind::Unavailable => return Err(Failure::new(error)),
                Ok(None) | Err(_) => return Ok(()),
            }
        }
    }

    async fn send(&self, output: Output) -> Result<(), Failure> {
        let record = ProducerRecord::to(self.topic).value(&output.json).timestamp_ms(output.timestamp_ms);
        let record = match &output.key {
            Some(key) => record.key(key),
            None => record,
        };
        // The first `await` queues the record, and the second waits for its acknowledgement.
        self.producer.send(record).await?.await?;
        Ok(())
    }
}
