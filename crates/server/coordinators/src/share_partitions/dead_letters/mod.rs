//! Writes dead letters (KIP-1191). A share group's failed record is archived, which ends its deliveries for good, only
//! after the dead letter topic has acknowledged its letter with `acks=all`.
//!
//! A *letter* is the record in that topic which reports one failed record. A letter that the topic rejects is written
//! in a simpler form. If no form helps, the record stays in flight, a health condition names the cause, and the
//! partition's window, the limit on its in-flight records, moves on without it.

mod error;
mod letters;
mod originals;
mod target;

pub use target::check_dead_letter_topic;

use std::convert::Infallible;
use std::time::Duration;

use conditions::Condition;
use conditions::table::queues::{DEAD_LETTER_LOOP, DEAD_LETTERS_FAILING};
use shares::partition::DeadLetter;
use types::{Backoff, ErrorCode, Str};

use super::LedPartition;
use error::DeadLetterError;
use letters::{Form, Letters};

/// The most letters in one batch.
const MAX_LETTERS: usize = 1_000;
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(3);
/// How long a loop is reported after its last letter.
const LOOP_LASTS: Duration = Duration::from_mins(5);

const NEW_TOPIC_CONFIGS: [(&str, &str); 2] =
    [("errors.deadletterqueue.group.enable", "true"), ("message.timestamp.type", "LogAppendTime")];

impl LedPartition {
    /// Writes the letters that are due, as long as the share partition is loaded. `archiver` is notified when there are
    /// new ones.
    pub(super) async fn write_dead_letters(&self) -> Infallible {
        let conditions = &self.shares.parts.client.conditions;
        let mut retry = conditions.retry(Backoff::new(MIN_BACKOFF, MAX_BACKOFF));
        // This holds a health condition during each first attempt, so that a write that never returns is reported too.
        // After a failure, `retry` holds the condition.
        let hanging = conditions.raiser();
        let mut topic = Str::EMPTY;

        loop {
            let config = self.state.lock().config.clone();
            // Records that failed before the setting was removed still go to that topic. If this task has never seen
            // one, the name stays empty, and the write fails with an error that says so.
            if !config.dead_letter_topic.is_empty() {
                topic = config.dead_letter_topic;
            }

            // `machine` is the share partition's state machine, which is `None` while it is not loaded.
            let due: Option<Vec<_>> =
                self.state.lock().machine.as_ref().map(|machine| machine.dead_letters().take(MAX_LETTERS).collect());
            let Some(due) = due.filter(|due| !due.is_empty()) else {
                // No letter is left, which ends the stall that `note_failure` may have begun. From here on, due letters
                // count toward the limit on in-flight records again.
                self.change(|machine, _| machine.set_letters_stalled(false));
                retry.succeeded();
                self.archiver.notified().await;
                continue;
            };

            if retry.failures() == 0 {
                hanging
                    .raise(self.about(DEAD_LETTERS_FAILING.because("the write does not end")).with("target", &topic));
            }
            match Box::pin(self.write_batch(&topic, config.copies_records, &due)).await {
                // The batch covers the first `letters.handled` of the due records, and `letters.written` of those have
                // a letter in it.
                Ok(letters) => {
                    self.shares.metrics.count_dead_letters(&self.key.group, Some(letters.written));
                    // The records that were handled without a letter would have looped between dead letter topics.
                    if letters.written < letters.handled {
                        self.note_loop(&topic);
                    }
                    self.archive(&due[..letters.handled], letters.missing);
                    retry.succeeded();
                    hanging.clear();
                }
                Err(error) => {
                    // `other_topic` is a usable name that the condition's remedy can suggest instead. `about` makes
                    // this share partition the subject.
                    let condition = self.about(error.condition(&self.other_topic(&topic))).with("target", &topic);
                    // `lasting` reports the condition at once, and `passing` only if the failures continue. Both
                    // return the backoff.
                    let delay = if error.is_lasting() { retry.lasting(condition) } else { retry.passing(condition) };
                    hanging.clear();
                    // The records to copy may be in tiered storage, and their download is progress. It is polled
                    // quickly, and neither counts as a failed write nor lets the window move on.
                    let is_download = matches!(error, DeadLetterError::Downloading);
                    if !is_download {
                        self.note_failure();
                    }
                    tasks::sleep(if is_download { MIN_BACKOFF } else { delay }).await;
                }
            }
        }
    }

    /// Archives the records of these letters. `missing` counts those that were deleted before they could be copied, and
    /// the same state write stores both.
    fn archive(&self, letters: &[DeadLetter], missing: i64) {
        let state = &mut *self.state.lock();
        if missing > 0 {
            state.deleted = Some(self.add_deleted(state.deleted, missing));
        }
        self.change_locked(state, |machine, _| machine.archive(letters));
    }

    /// Counts a failed write. The due letters then stop counting toward the limit on in-flight records.
    fn note_failure(&self) {
        self.shares.metrics.count_dead_letters(&self.key.group, None);
        self.change(|machine, _| machine.set_letters_stalled(true));
        // `writer` wakes the task that loads and stores the share partition's state, and it reads that state again.
        // This ends the retries if the group was deleted.
        self.state.lock().reads_requested += 1;
        self.writer.notify_one();
    }

    /// Reports for a while that the group's letters would loop. The broker keeps this, because the share partition is
    /// unloaded when its last worker leaves.
    fn note_loop(&self, topic: &Str) {
        let condition = DEAD_LETTER_LOOP.because(DEAD_LETTER_LOOP.usual_cause).group(&self.key.group);
        let condition = condition.with("target", topic).with("other", self.other_topic(topic));
        let until = self.shares.parts.clock.monotonic() + LOOP_LASTS;
        let mut loops = self.shares.loops.lock();
        if loops.len() < conditions::MAX_PER_NAME || loops.contains_key(&self.key.group) {
            loops.insert(self.key.group.clone(), Loop { topic: topic.clone(), until, condition });
        }
    }

    /// Writes as many of these letters as fit into one batch. It creates the topic if necessary, and simplifies the
    /// batch until the topic accepts it. With `copies`, each letter holds the key and the value of its record.
    async fn write_batch(&self, topic: &Str, copies: bool, due: &[DeadLetter]) -> Result<Letters, DeadLetterError> {
        let parts = &self.shares.parts;
        if parts.target(topic, self.key.partition)?.is_none() {
            // The broker's setting applies only if it is set explicitly. With -1, the controller's default applies.
            let explicit_or_default =
                |key: &str| parts.settings.explicit(key).map_or(-1, |_| parts.settings.get_int(key));
            let replicas = explicit_or_default("default.replication.factor") as i16;
            let created = parts
                .client
                .create_topic(topic, explicit_or_default("num.partitions"), replicas, &NEW_TOPIC_CONFIGS)
                .await;
            created.map_err(DeadLetterError::Create)?;
        }
        let target = parts.target(topic, self.key.partition)?.ok_or(DeadLetterError::NoTopic)?;
        // The semaphore limits the batches of letters that the broker has in memory at once.
        let _permit = self.shares.dead_letter_writes.acquire().await;
        // If the source is a dead letter topic itself, its records can be letters, and must be checked for loops.
        let mut form = Form::new(copies, parts.takes_dead_letters(self.partition.topic_name()), due.len());
        loop {
            let build = || self.build(due, &form, &target);
            // Reading the records needs the disk, and decompresses.
            // `run_large` runs only one such job at a time on the broker, which bounds the memory.
            let letters = if form.reads() { tasks::block_in_place(|| parts.work.run_large(build)) } else { build() }?;
            let result = match &letters.batch {
                // Every letter would loop, so there is nothing to write. The offset is not used.
                None => Ok(0),
                // The size is checked here, because another broker would close the connection after a very large
                // request.
                Some(batch) if batch.len() > target.max_bytes => Err(ErrorCode::MessageTooLarge),
                Some(batch) => parts.client.produce(target.topic_id, target.partition, batch.clone()).await,
            };
            match result {
                Ok(_) => return Ok(letters),
                // The next iteration builds the batch in the simpler form.
                Err(code) if form.simplify(code, &letters) => {}
                Err(ErrorCode::MessageTooLarge) => return Err(DeadLetterError::TooLarge(target.max_bytes)),
                Err(code) => return Err(DeadLetterError::of_write(code, target.validation_key)),
            }
        }
    }
}

/// A group whose dead letters would return to a topic that they have come from.
pub(super) struct Loop {
    pub(super) topic: Str,
    pub(super) until: Duration,
    pub(super) condition: Condition,
}
