//! Applies a truncate, or the end of a new read, once all partitions of its topic have reached it.
//!
//! The parent module explains why these records wait, and what a difference is.

use connect_api::read::End;
use connect_api::{Result, SinkRecord};

use super::{MOVE_TIMEOUT, SqlSinkTask, has_conflict};
use crate::sql::dialect::Violation;
use crate::sql::sink::change::end_of;
use crate::sql::sink::sweep::{Sweep, Swept};
use crate::sql::sink::truncates::{NO_ROWS, Step};

/// The status has the results of this many reads.
const MAX_LAST_READS: usize = 32;

impl SqlSinkTask {
    /// Takes the next step of each partition that has reached a truncate. Returns whether there was one.
    pub(super) async fn advance_truncates(&mut self) -> Result<bool> {
        let host = self.context.host.clone();
        let partitions = Vec::from_iter(self.truncates.held.keys().cloned());
        let mut has_advanced = false;
        for of_topic in partitions.chunk_by(|first, second| first.topic == second.topic) {
            let mut committed = host.committed(&of_topic[0].topic).await?;
            for partition in of_topic {
                let has_earlier = has_conflict(&self.conflicts, partition)
                    || self.waiting.iter().any(|(record, _)| record.origin.partition == *partition);
                let step = self.truncates.step(partition, &committed);
                let held = &self.truncates.held[partition];
                let truncate = held.records[0].clone();
                // The number of partitions to which the source has written this truncate.
                let count = held.count;
                match step {
                    // A partition first finishes its earlier records, and needs the offsets of all those partitions.
                    _ if has_earlier || committed.len() < count => continue,
                    Step::Wait => continue,
                    Step::Skip => {
                        host.skip(&truncate, "only some partitions have this truncate, and a later one follows")
                    }
                    Step::Apply if let Some(end) = end_of(&truncate) => {
                        // A partition beyond them with an offset was added later, and has not waited for this end.
                        let has_new_partitions = committed.iter().skip(count).any(Option::is_some);
                        match Box::pin(self.end_read(&truncate, &end, has_new_partitions)).await {
                            // The stale rows of the referencing table may go next.
                            Err(error) if Violation::of(&error) == Some(Violation::ForeignKey) => {
                                self.truncates
                                    .held
                                    .entry(partition.clone())
                                    .and_modify(|held| held.error = Some(error));
                                continue;
                            }
                            outcome => outcome?,
                        }
                    }
                    Step::Apply => {
                        if committed.iter().skip(count).any(Option::is_some) {
                            let message = "the topic has got further partitions since a truncate, which may have deleted \
                                their rows; take a snapshot of the source";
                            self.settings
                                .warnings
                                .stop_at_difference(&format!("{} (truncate)", partition.topic), message);
                        }
                        match self.write(&[&truncate], &[], MOVE_TIMEOUT).await {
                            // The truncate of the referencing table may be the next one in this loop.
                            Err(error) if Violation::of(&error) == Some(Violation::ForeignKey) => {
                                self.truncates
                                    .held
                                    .entry(partition.clone())
                                    .and_modify(|held| held.error = Some(error));
                                continue;
                            }
                            outcome => outcome?,
                        }
                    }
                    // These steps only commit an offset, which follows below. `Announce` marks that the partition waits
                    // at the truncate, and `Continue` moves past one that has been applied.
                    Step::Announce | Step::Continue => {}
                }

                // Another task may have replaced columns at the end of a read.
                if let Some(session) = &mut self.session {
                    session.tables.forget();
                }
                let no_rows = || (!self.topics.written.contains(&partition.topic)).then(|| NO_ROWS.to_owned());
                let identity = self.identities.metadata(&partition.topic, &self.settings).or_else(no_rows);
                // The other partitions of this loop see the step without another request.
                committed[partition.partition as usize] =
                    self.truncates.commit(partition, step, identity, &*host).await?;
                has_advanced = true;
            }
        }
        Ok(has_advanced)
    }

    /// Removes the rows that a new read of the source lacks. All partitions that have its end wait there.
    /// `has_new_partitions` says that the topic has gained partitions since the end was written.
    async fn end_read(&mut self, record: &SinkRecord, end: &End, has_new_partitions: bool) -> Result<()> {
        let mut session = self.take_session().await?;
        // A sweep removes the rows that the read lacks. There is none for a table that is not meant to equal its
        // source.
        let Some(sweep) = Sweep::new(record, end, &self.settings) else {
            self.session = Some(session);
            return Ok(());
        };

        let host = &self.context.host;
        let database = &mut *session.database;
        let mut result = None;
        // The sweep is refused, with a difference, if the read may not cover all rows that belong in the table.
        // `request_read` refuses it too, and adds the command for another read.
        if !self.settings.creates_tables {
            sweep.request_read(database, "the sink needs `auto.create=true` for its notes of the rows").await?;
        } else if has_new_partitions {
            sweep.request_read(database, "the topic has got further partitions since").await?;
        } else if let Some(topic) = sweep.other_topic(&host.all_committed().await?) {
            sweep.refuse(database, &format!("the topic {topic} may go to the same table")).await?;
        } else if let Some((group, topic)) = sweep.other_sink(&host.committed_by_other_sinks().await?) {
            sweep
                .refuse(database, &format!("the group {group} has written the topic {topic} to the same table"))
                .await?;
        } else {
            let is_moved = self.topics.moved.contains(&record.origin.partition.topic);
            // `begin` runs the sweep and leaves its transaction open. `None` means that it has not begun one.
            result = sweep.begin(database, &**host, is_moved).await?;
        }

        if let Some(Swept { report: result, is_whole, .. }) = &result {
            // Committing the partition's last offset again fails if the task has lost its partitions. The rows are
            // locked now, so such a task stops before its sweep takes effect.
            host.commit(self.truncates.mark_of(&record.origin.partition)).await?;
            session.commit().await?;
            // This ends the differences that the sweep has repaired. `is_whole` says that the sink has had all rows of
            // the read.
            sweep.resolve(*is_whole);
            tracing::info!(table = %sweep.table, %result, "applied a new read of the source");

            // A read's id is the time of its start, so the smallest one is the oldest.
            let oldest =
                self.last_reads.iter().min_by_key(|(_, read)| read["id"].as_i64()).map(|(topic, _)| topic.clone());
            oldest
                .filter(|_| self.last_reads.len() >= MAX_LAST_READS)
                .inspect(|topic| _ = self.last_reads.remove(topic));
            self.last_reads.insert(record.origin.partition.topic.to_string(), result.clone());
            host.set_detail("last_reads", self.last_reads.clone().into());
        }
        // This drops the side tables that hold the notes of this read and of earlier ones.
        sweep.clean_up(&mut *session.database, result.as_ref()).await?;
        self.session = Some(session);
        Ok(())
    }
}
