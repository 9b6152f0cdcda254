//! Where a run of `vltava produce` starts after an earlier one did not finish, and what that one says about it.
//!
//! Each run saves a `Checkpoint`. Its `done` lists the records that are skipped or acknowledged, and `unlisted_from`
//! has the offsets from which the topic may have further ones. `command` and `version` are hashes of the arguments and
//! of the files' content. `files` has hashes of their paths, and `schemas` the schema ids of the key and the value.

use std::collections::BTreeMap;
use std::time::Duration;

use terminal::exit::Failure;
use terminal::output::counted;
use types::TopicPartition;
use vltava_client::{Admin, ClientConfig, OffsetSpec};

use super::arrivals::Arrivals;
use super::progress::{self, Checkpoint, Progress};
use super::records::Records;
use super::{Outcome, Produce};
use crate::produce_consume::lines::Reader;
use crate::produce_consume::positions::Positions;
use crate::topics::TopicReader;

/// A longer list of the written records would not fit a message.
const MAX_LISTED_RANGES: usize = 20;
/// The last requests of a killed run may still be on their way.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// What is needed to compare the files with the topic.
pub(super) struct Resumption<'a> {
    pub(super) flags: &'a Produce,
    pub(super) admin: Admin,
    pub(super) client: &'a ClientConfig,
    pub(super) reader: &'a Reader,
    pub(super) records: Records<'a>,
    pub(super) is_compacted: bool,
}

impl Resumption<'_> {
    /// Takes over the progress of an earlier run of the same command. Fails if it is not clear what the user wants.
    /// If there is nothing to continue, it leaves `progress` as it is.
    pub(super) async fn run(mut self, progress: &mut Progress) -> Result<(), Failure> {
        let flags = self.flags;
        let topic = &flags.topic;
        let Some(earlier) = progress.earlier() else { return Ok(()) };
        let is_same_command = earlier.command == progress.checkpoint.command;
        let is_same_file = earlier.version == progress.checkpoint.version;
        if is_overridden(flags, &earlier, &progress.checkpoint) {
            return Ok(());
        }

        // This gives the topic's id and its log start offsets, or `None` if the topic cannot be described.
        let Some((id, log_starts)) = progress::offsets(&self.admin, topic, OffsetSpec::Earliest).await else {
            // Without a response, the topic may still exist.
            let topics = self.admin.list_topics().await?;
            return match topics.iter().any(|listed| listed.name == *topic) {
                true => Err(Failure::new(format!("cannot look up what an earlier run has written to {topic}"))),
                false => Ok(()),
            };
        };
        // The topic was deleted and created again, so the earlier records are gone.
        if id != earlier.topic_id {
            return Ok(());
        }

        // `unidentified` counts the records after the checkpoint's offsets that match none of the input.
        let (done, unidentified) = self.written(&earlier).await;
        let has_same_schemas = earlier.schemas == progress.checkpoint.schemas;
        // If this run encodes the same records as the earlier one, the search recognizes all that one has written, so
        // the unidentified records are those of other producers. Otherwise the earlier run may have written them.
        let unidentified = if is_same_command && is_same_file && has_same_schemas { 0 } else { unidentified };
        // `starts` are the offsets at which the earlier run began to write. A log that starts after one of them may
        // have lost records that this run would skip.
        let is_deleted =
            |(partition, start): (&i32, &i64)| log_starts.get(partition).is_some_and(|log_start| log_start > start);
        let has_other_files = !earlier.files.is_empty() && earlier.files != progress.checkpoint.files;
        let doubt = match () {
            () if done.count() == 0 && unidentified == 0 => return Ok(()),
            () if has_other_files => "it had another list of files",
            () if !is_same_file => "the file has changed since",
            () if earlier.starts.iter().any(is_deleted) => "some of them have been deleted",
            () if !is_same_command => "it had other arguments",
            () if !has_same_schemas => "it had another schema",
            () => {
                terminal::note(&format!(
                    "continuing after the {} that an earlier run has written; --skip-records 0 sends all",
                    counted(done.count(), "record")
                ));
                // `written` has already taken `acknowledged` into account.
                progress.checkpoint = Checkpoint { done, acknowledged: Positions::default(), ..earlier };
                return Ok(());
            }
        };

        let skipped = flag_value(&done);
        let continuation = match unidentified {
            _ if has_other_files => "to continue, run it again with the files that it had".to_owned(),
            0 => format!("to continue, add --skip-records {skipped}"),
            _ => format!(
                "to continue without duplicates, run it again as it was. Up to {} would be written twice with \
                 --skip-records {skipped}",
                counted(unidentified, "record")
            ),
        };
        Err(Failure::new(format!(
            "an earlier run has written at least {} of this input to {topic}, but {doubt}. To send all, add \
             --skip-records 0; {continuation}",
            counted(done.count(), "record"),
        )))
    }

    /// The records that are known to be written, and the number of the topic's later records that are none of them.
    async fn written(&mut self, earlier: &Checkpoint) -> (Positions, u64) {
        let mut done = earlier.done.clone();
        if earlier.unlisted_from.is_empty() {
            return (done, 0);
        }
        // `arrivals` matches the topic's records with those of the input that are not known to be written.
        let mut arrivals = self.candidates(&done);
        tokio::time::sleep(SETTLE_TIME).await;
        let doubt = match self.read_topic(earlier, &mut arrivals).await {
            Err(failure) => Some(failure.to_string()),
            // `may_lack_later_ones` is true if even the last candidate was found, so that the topic may have further
            // records of the input.
            Ok(()) => arrivals.may_lack_later_ones().then(|| "its progress is outdated".to_owned()),
        };
        if let Some(cause) = doubt {
            terminal::warn(&format!("the last records of an earlier run may be written twice: {cause}"));
        }

        let total = done.count() + arrivals.seen;
        // In a compacted topic, `finish` also counts a candidate as written if a later one with its key was found.
        done.add_all(&arrivals.finish(self.is_compacted));
        // `acknowledged` is what the earlier run knew at its end. It replaces the result of a search that has found
        // less. The two sets are not merged: of equal records they can name different ones, so their union could have
        // too many.
        if earlier.acknowledged.count() > done.count() {
            done.clone_from(&earlier.acknowledged);
        }
        let unidentified = total.saturating_sub(done.count());
        (done, unidentified)
    }

    /// Reads the input's first records that `done` lacks, which the earlier run may have sent.
    fn candidates(&mut self, done: &Positions) -> Arrivals {
        let mut arrivals = Arrivals::default();
        let mut wants_more = true;
        let source = self.flags.source();
        self.records.skip(done.clone());
        for index in 0..source.len() {
            // The check has reported the errors.
            let _ = self.reader.read(&source, index, &mut |line| {
                // `next` encodes a line, and gives `Ok(None)` for a skipped record. `expect` adds a candidate, and
                // returns false once it has enough.
                if let Some(Ok(Some((record, _)))) =
                    line.ok().filter(|_| wants_more).map(|line| self.records.next(line))
                {
                    wants_more = arrivals.expect(self.records.position, &record);
                }
                wants_more
            });
        }
        arrivals
    }

    /// Shows `arrivals` each record from the checkpoint's offsets up to the end of the topic.
    async fn read_topic(&self, earlier: &Checkpoint, arrivals: &mut Arrivals) -> Result<(), Failure> {
        let topic = self.flags.topic.as_str();
        let starts = earlier.unlisted_from.iter().map(|(number, from)| (TopicPartition::new(topic, *number), *from));
        let mut reader = TopicReader::new(self.client.clone(), BTreeMap::from_iter(starts)).await?;
        while let Some(records) = reader.next().await? {
            for record in records.iter() {
                arrivals.see(record);
            }
        }
        Ok(())
    }
}

/// Whether `--skip-records` makes this run ignore the earlier progress. A run with that flag continues an earlier one
/// only if that had the same flag. `--skip-records 0` always starts from the beginning.
fn is_overridden(flags: &Produce, earlier: &Checkpoint, own: &Checkpoint) -> bool {
    let is_same_run = earlier.command == own.command && earlier.version == own.version;
    flags
        .skip_records
        .as_ref()
        .is_some_and(|skipped| !is_same_run || skipped.count() == 0 || *skipped != earlier.skipped)
}

/// The schema ids of the key and the value in an earlier run that this one continues. With a newer version of a
/// subject, that run's last records would not be recognized.
pub(super) async fn earlier_schemas(flags: &Produce, admin: &Admin, progress: &Progress) -> Option<[Option<i32>; 2]> {
    let own = &progress.checkpoint;
    let earlier =
        progress.earlier().filter(|earlier| earlier.command == own.command && earlier.version == own.version)?;
    let has_written = earlier.done != earlier.skipped || !earlier.unlisted_from.is_empty();
    if !has_written || earlier.schemas == [None; 2] || is_overridden(flags, &earlier, own) {
        return None;
    }
    let (id, _) = progress::offsets(admin, &flags.topic, OffsetSpec::Earliest).await?;
    (id == earlier.topic_id).then_some(earlier.schemas)
}

/// The advice after a run that did not finish. It ends with the value of `--skip-records`.
pub(super) fn advice(flags: &Produce, outcome: &Outcome, done: &Positions) -> String {
    let mut lines = Vec::new();
    // `has_progress` means that a checkpoint is saved. `has_stream` means that an input can be read only once.
    if outcome.has_progress {
        lines.push(match flags.skip_records.as_ref().is_some_and(|skipped| skipped.count() == 0) {
            true => "To continue without duplicates, run the same command again, but without --skip-records 0.",
            false => "To continue without duplicates, run the same command again.",
        });
    } else if flags.has_stream() {
        lines.push(
            "The input must have its records in the same order again. The output of `vltava consume` does not, so save \
             it to a file first.",
        );
    }
    // Several ranges mean a gap. Without an interruption, a record has failed there.
    if done.ranges().len() > 1 && !outcome.is_interrupted {
        lines.push(
            "Records behind a missing one were written, and it will follow them. Correct it in place, and do not add or \
             remove records.",
        );
    }
    if outcome.written.is_uncertain {
        lines.push("With --skip-records, the records without an acknowledgement may be written twice.");
    }
    let start = if outcome.has_progress { "If you change the file or a flag," } else { "To continue," };
    let last = format!("{start} run it with --skip-records {}", flag_value(done));
    lines.push(&last);
    lines.join("\n")
}

/// The value of `--skip-records` for these records: their ranges, or `@FILE` if there are too many.
fn flag_value(done: &Positions) -> String {
    let file = (done.ranges().len() > MAX_LISTED_RANGES).then(|| progress::save_list(done)).flatten();
    file.map_or_else(|| done.to_string(), |path| format!("@{}", path.display()))
}
