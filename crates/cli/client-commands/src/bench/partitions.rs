//! `vltava bench partitions`.

use std::time::Duration;

use clap::Args;
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::Report;
use tokio::time::Instant;
use vltava_client::{IsolationLevel, OffsetSpec};

use super::consume::all_partitions;
use super::with_own_topic;

/// The pause between two checks of partitions that are not readable yet.
const PAUSE: Duration = Duration::from_millis(10);

/// Measure how quickly a new topic with many partitions becomes usable.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava bench partitions --count 9990        more than Apache Kafka creates at once")]
pub(crate) struct Partitions {
    /// Number of partitions.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(i32).range(1..))]
    count: i32,
}

impl Partitions {
    /// Reports when the topic's creation returned and when all its partitions were usable, both from the start.
    pub(super) async fn run(self, connect: &Connect) -> Result<Report, Failure> {
        let began = Instant::now();
        // The closure runs once a temporary topic has been created. The topic is deleted afterwards.
        with_own_topic(connect, self.count, async |topic| {
            let created = began.elapsed().as_secs_f64();
            let admin = connect.admin()?;
            // A partition is usable once its leader responds to ListOffsets. The wait has no timeout, but a stop signal
            // makes `with_own_topic` cancel it.
            loop {
                // A broker whose metadata lags does not know the topic yet.
                if let Ok(partitions) = all_partitions(connect, topic).await {
                    let specs = partitions.into_iter().map(|partition| (partition, OffsetSpec::Latest));
                    let offsets = admin.list_offsets(specs, IsolationLevel::ReadUncommitted).await;
                    if offsets.len() == self.count as usize && offsets.values().all(Result::is_ok) {
                        break;
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
            let usable = began.elapsed().as_secs_f64();
            let mut report = Report::new();
            report.line(format!(
                "{} partitions: created after {created:.3} s, all usable after {usable:.3} s",
                self.count
            ));
            // `set` adds a field to the JSON form of the report.
            report.set("partitions", self.count);
            report.set("created_seconds", created);
            report.set("usable_seconds", usable);
            Ok(report)
        })
        .await
    }
}
