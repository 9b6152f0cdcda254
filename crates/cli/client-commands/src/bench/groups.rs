//! `vltava bench groups`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::Report;
use terminal::pairs::set;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use types::TopicPartition;
use vltava_client::{CommittedOffset, Consumer, ConsumerConfig, RebalanceListener};

use super::Subject;

/// The timeout for a group to become stable. A slower group has a fault, so measuring it is pointless.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(100);

/// Measure rebalance time when a group forms, when a member joins and when a member leaves.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava bench groups --members 50 --partitions 200
  vltava bench groups --client partition.assignment.strategy=cooperative-sticky")]
pub(crate) struct Groups {
    #[command(flatten)]
    subject: Subject,
    /// Number of group members.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    members: u64,
}

/// How many partitions each member has, by the member's number. This has nothing to do with share groups.
type Shares = Arc<watch::Sender<BTreeMap<u64, usize>>>;

struct Member {
    leave: oneshot::Sender<()>,
    running: JoinHandle<Result<(), Failure>>,
}

impl Groups {
    pub(super) async fn run(self, connect: &Connect) -> Result<Report, Failure> {
        let mut subject = self.subject.clone();
        // A temporary topic needs a partition for each member, or `settle` would time out. The group grows to
        // `members + 1` in the second measurement. A topic that the user has named keeps its partitions.
        subject.partitions = subject.partitions.max(i32::try_from(self.members + 1).unwrap_or(i32::MAX));
        // `with_topic` uses the topic that the user has named, or else creates a temporary one with
        // `subject.partitions`.
        subject
            .with_topic(connect, async |topic| {
                let partitions = super::consume::all_partitions(connect, topic).await?.len();
                let shares: Shares = Arc::new(watch::Sender::default());
                let mut members = Vec::new();
                let mut report = Report::new();
                let mut began = Instant::now();
                for number in 0..self.members {
                    members.push(self.join(connect, topic, number, &shares)?);
                }

                // Waits until the group is stable, and reports the time since `began` as a line and under the JSON
                // field `key`.
                let mut settled = async |began: Instant, what: &str, key: &str| -> Result<(), Failure> {
                    terminal::progress(&format!("{what} …"));
                    settle(&shares, partitions).await?;
                    let seconds = began.elapsed().as_secs_f64();
                    report.line(format!("{what}: {seconds:.3} s"));
                    report.set(key, seconds);
                    Ok(())
                };

                settled(began, &format!("{} members join", self.members), "join_seconds").await?;

                began = Instant::now();
                members.push(self.join(connect, topic, self.members, &shares)?);
                settled(began, "one more member joins", "one_more_seconds").await?;

                began = Instant::now();
                let first = members.swap_remove(0);
                leave(first).await?;
                settled(began, "one member leaves", "one_less_seconds").await?;

                for member in members {
                    leave(member).await?;
                }
                Ok(report)
            })
            .await
    }

    /// Starts a member, which polls until it is told to leave and keeps its entry in `shares` up to date.
    fn join(&self, connect: &Connect, topic: &str, number: u64, shares: &Shares) -> Result<Member, Failure> {
        // These are the client settings of the connection, with those of `--client` on top.
        let mut pairs = self.subject.pairs(connect)?;
        set(&mut pairs, "group.id", &format!("{topic}-group"));
        set(&mut pairs, "enable.auto.commit", "false");
        let (config, warnings) = ConsumerConfig::from_properties(pairs).map_err(|error| connect.explain(&error))?;
        // All members have the same settings, so only the first prints the warnings.
        if number == 0 {
            for warning in warnings.iter() {
                terminal::warn(&warning.to_string());
            }
        }

        let mut consumer = Consumer::new(config)?;
        // An entry of 0 keeps `settle` waiting until this member has an assignment.
        shares.send_modify(|shares| {
            shares.insert(number, 0);
        });
        consumer.on_rebalance(Watched { number, shares: shares.clone() });
        consumer.subscribe([topic])?;

        let (leave, mut leave_requested) = oneshot::channel();
        let shares = shares.clone();
        let running = tokio::spawn(async move {
            // Polling drives the rebalances. The records are of no interest.
            loop {
                tokio::select! {
                    polled = consumer.poll(POLL) => drop(polled?),
                    _ = &mut leave_requested => break,
                }
            }
            consumer.close().await?;
            shares.send_modify(|shares| {
                shares.remove(&number);
            });
            Ok(())
        });
        Ok(Member { leave, running })
    }
}

async fn leave(member: Member) -> Result<(), Failure> {
    // If the member has ended already, its own error gives the cause.
    let _ = member.leave.send(());
    member.running.await?
}

/// Waits until every member has a partition, and all partitions are assigned.
async fn settle(shares: &Shares, partitions: usize) -> Result<(), Failure> {
    let mut shares = shares.subscribe();
    let settled = shares
        .wait_for(|shares| shares.values().all(|&share| share > 0) && shares.values().sum::<usize>() == partitions);
    match tokio::time::timeout(REBALANCE_TIMEOUT, settled).await {
        Ok(settled) => {
            settled?;
            Ok(())
        }
        Err(_) => {
            Err(Failure::new(format!("the group did not become stable within {} s", REBALANCE_TIMEOUT.as_secs())))
        }
    }
}

/// Reports a member's number of partitions whenever it changes.
struct Watched {
    number: u64,
    shares: Shares,
}

impl Watched {
    fn change(&self, by: impl FnOnce(usize) -> usize) {
        self.shares.send_modify(|shares| {
            if let Some(share) = shares.get_mut(&self.number) {
                *share = by(*share);
            }
        });
    }
}

impl RebalanceListener for Watched {
    fn assigned(&mut self, partitions: &[TopicPartition]) {
        self.change(|share| share + partitions.len());
    }

    fn revoked(
        &mut self,
        partitions: &[TopicPartition],
        _: &BTreeMap<TopicPartition, i64>,
    ) -> BTreeMap<TopicPartition, CommittedOffset> {
        self.change(|share| share.saturating_sub(partitions.len()));
        // There are no offsets to commit.
        BTreeMap::new()
    }

    fn lost(&mut self, partitions: &[TopicPartition]) {
        self.change(|share| share.saturating_sub(partitions.len()));
    }
}
