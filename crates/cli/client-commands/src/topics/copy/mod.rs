//! `vltava topics copy SOURCE TARGET`: a new topic with the same configuration and records.
//!
//! A copy uses no transaction, because the records of an aborted one would be duplicates for most consumers. Instead it
//! stores which records it is about to write, so the next run can tell from the target's end offsets which of them arrived.
//!
//! | question | file |
//! |---|---|
//! | How is the target created, and how does it keep the records' times? | `target.rs` |
//! | What is stored, and where does a run continue? | `progress.rs` |
//! | How are records read and written? | `reader.rs`, `transfer.rs` |
//! | Has the copy missed a tombstone? | `tombstones.rs` |
//! | How does the target get its schemas? | `subjects.rs` |

mod progress;
mod reader;
#[cfg_attr(not(feature = "registry"), path = "without_subjects.rs")]
mod subjects;
mod target;
mod tombstones;
mod transfer;

use std::process::ExitCode;

use clap::Args;
use runtime::Clock;
use terminal::connect::{Connect, block_on_workers};
use terminal::exit::Failure;
use terminal::output::{Report, counted};
use terminal::pairs::default;
use terminal::stop::Stop;
use vltava_client::{Acks, ProducerConfig};

use self::progress::Progress;
pub(crate) use self::reader::Reader as TopicReader;
use self::subjects::{Registry, Subjects};
use self::target::Target;
use self::transfer::{Copied, Transfer};
use super::layout::Layout;

/// Brokers accept requests of 100 MiB by default. The target's `max.message.bytes` limits a record.
const MAX_REQUEST_BYTES: usize = 64 << 20;
const BATCH_BYTES: usize = 64 << 10;

/// The commands that copy what `topics copy` cannot. With a file between them, the second can continue after a failure.
pub fn copy_through_file(source: &str, target: &str) -> String {
    format!(
        "`vltava consume {source} --committed --json --raw > records.jsonl` and `vltava produce {target} records.jsonl \
         --json-lines --ignore-partitions`"
    )
}

/// How to copy a topic to another cluster.
pub fn copy_to_other_cluster() -> String {
    "for another cluster, use `vltava mirrors create`, or run `vltava consume SOURCE --committed --json --raw > \
     records.jsonl` and `vltava produce TARGET records.jsonl --json-lines`, each with its own --profile. Schema ids differ \
     between registries, so for records with a schema, replace --raw with --registry, and load them with --subject"
        .to_owned()
}

/// Copy a topic's configuration, records and schemas to a new topic.
#[derive(Debug, Args)]
#[command(
    after_help = "Each record keeps its partition, key, value, headers and timestamp. The command copies the committed
records that exist at its start, and waits for open transactions. After an interruption, run
it again: it continues without duplicates. Nothing else may write to the target meanwhile.

For another partition count, a filter or another cluster, create the target and use a file, as in
the last example; each side takes its own --profile. `vltava mirrors` also keeps the offsets.
For another registry, export with --registry instead of --raw, and load with --schema and the file
that `vltava schemas get` writes.

Examples:
  vltava topics copy orders orders-test
  vltava topics copy events events-v2 -X compression.type=zstd
  vltava consume orders --committed --json --raw > records.jsonl
  vltava produce orders-12 records.jsonl --json-lines --ignore-partitions"
)]
pub(super) struct CopyTopic {
    /// The topic to read.
    source: String,
    /// The topic to create. An existing one must never have had records.
    target: String,
    #[command(flatten)]
    registry: Registry,
}

impl CopyTopic {
    pub(super) fn run(self, connect: &Connect) -> Result<ExitCode, Failure> {
        if self.source == self.target {
            return Err(Failure::usage(format!(
                "the source and the target are the same topic; {}",
                copy_to_other_cluster()
            )));
        }
        // No topic name has these characters. They suggest an attempt to name another cluster.
        if let Some(name) = [&self.source, &self.target].into_iter().find(|name| name.contains([':', '/', '@'])) {
            return Err(Failure::usage(format!(
                "{} is not the name of a topic; {}",
                terminal::visible(name),
                copy_to_other_cluster()
            )));
        }

        let report = block_on_workers(async {
            let mut stop = Stop::new()?;
            tokio::select! {
                biased;
                () = stop.asked() => Err(Failure::new("interrupted; run the same command again to continue the copy")),
                report = self.copy(connect) => report,
            }
        });
        terminal::end_progress();
        Ok(report?.print(connect.json)?)
    }

    /// Runs the whole copy, or continues an interrupted one.
    async fn copy(&self, connect: &Connect) -> Result<Report, Failure> {
        // These are the client settings of the profile and the flags, with the Schema Registry's URL. `Subjects` copies
        // the topic's subjects in that registry.
        let settings = self.registry.settings(connect, &[])?;
        let subjects = Subjects::new(&settings)?;
        let mut pairs = settings.pairs.clone();
        // The source may hold records that fit `max.message.bytes` only when they are compressed, so the producer uses
        // lz4 unless the settings choose a codec.
        default(&mut pairs, "compression.type", "lz4");
        let (config, warnings) = ProducerConfig::from_properties(pairs).map_err(|error| connect.explain(&error))?;
        settings.warn(&warnings);
        let admin = settings.admin(config.client.clone())?;

        // A layout is a topic's id, partition count, replication factor and configuration.
        let source = Layout::of(&admin, &self.source).await?;
        // `open` creates the target like the source, or checks that an existing one can take the records.
        let target = Target::open(&admin, &self.target, &self.source, &source).await?;
        // The progress is stored as the committed offsets of a group on the target's partitions.
        let progress = Progress::new(&admin, &self.target, source.id, target.id);
        // For each partition, this is where an earlier run has stopped, or else the start.
        let resumed = progress.load(source.partitions).await?;
        // An existing target may have settings that would replace or reject the records' timestamps. This changes them
        // until `restore_keys`.
        target.accept_any_time(&admin).await?;

        let is_resumed = resumed.iter().any(|partition| partition.next_offset > 0);
        let client = config.client.clone();
        let started_ms = Clock::system().now_ms();
        let transfer =
            Transfer { source: &self.source, target: &target, progress: &progress, config: in_order(config) };
        // `has_schemas` says whether the keys and the values seemed to have schema ids. `has_skipped` is set if
        // retention deleted records before the run had read them.
        let Copied { count: copied, has_schemas, has_skipped } = transfer.run(resumed).await?;
        // A compacted source may have removed a tombstone before the copy read it: during an interruption, among the
        // skipped offsets, or because the run took `delete.retention.ms` or longer. The target would then keep a
        // deleted key, for which `compare` fails.
        if tombstones::may_be_missed(&source, started_ms, is_resumed || has_skipped) {
            tombstones::compare(&client, [&self.source, &self.target], &source).await?;
        }

        // This returns the target's subjects that have the source's schemas. A failure is only a warning, because the
        // records are usable without their subjects.
        let subjects = subjects.copy(&self.source, &self.target, has_schemas).await;
        // The target gets the source's timestamp and schema validation settings only when it has its records and
        // subjects.
        target.restore_keys(&admin, &source).await?;
        // The progress is deleted last, so that a run that fails before can be repeated. A failure here is only a
        // warning.
        progress.delete().await;

        let mut report = Report::new();
        let earlier = if is_resumed { ", after those of an earlier run" } else { "" };
        report.line(format!("{}: {} copied from {}{earlier}", self.target, counted(copied, "record"), self.source));
        for subject in subjects.iter() {
            report.line(format!("{subject}: the subject has the source's schemas"));
        }
        report.set("subjects", subjects);
        report.set("source", self.source.as_str());
        report.set("target", self.target.as_str());
        report.set("copied", copied);
        report.set("resumed", is_resumed);
        Ok(report)
    }
}

/// A producer that writes each record once and in order, whatever a profile sets for other commands.
fn in_order(given: ProducerConfig) -> ProducerConfig {
    ProducerConfig {
        acks: Acks::All,
        idempotence: true,
        compression: given.compression,
        batch_size: BATCH_BYTES,
        max_request_size: MAX_REQUEST_BYTES,
        buffer_memory: 2 * MAX_REQUEST_BYTES,
        ..ProducerConfig::new(given.client)
    }
}
