//! Skips the ids that a restore or a failover may have lost. Records can still carry them, and would be decoded with
//! another schema.
//!
//! Vltava's brokers report each such event in the topic's read-only config `vltava.loss.id`. The writer responds once to
//! each value, with a record that raises the next id of all contexts, known or lost.

use vltava_client::{ConfigResource, DescribeConfigs, ErrorCode};

use super::{Store, store_failed};
use crate::error::Result;
use crate::records::{Change, Key, Record};
use crate::state::{LOSS_CONTEXT_PREFIX, State};

const LOSS_ID: &str = "vltava.loss.id";
/// New ids start above the seconds since 2026-01-01. Unlike the highest known id, that has grown since an earlier skip
/// whose record was lost too.
const EPOCH_SECONDS: i64 = 1_767_225_600;
/// New ids also start this far above the known ones.
const MIN_GAP: i32 = 100_000;

impl Store {
    /// The records that the caller must write before it assigns an id. There are none unless the broker reports a loss
    /// whose ids have not been skipped yet.
    pub(super) async fn skip_lost_ids(&self, state: &State) -> Result<Vec<Record>> {
        let topic = ConfigResource::topic(&self.config.topic);
        let entries =
            match self.admin()?.describe_configs([topic], DescribeConfigs::default()).await.into_values().next() {
                Some(Ok(entries)) => entries,
                // With `kafkastore.topic.skip.validation`, a registry need not have DescribeConfigs on its topic. So a
                // denial is no error, and counts as no loss.
                Some(Err(error)) if error.code() != Some(ErrorCode::TopicAuthorizationFailed) => {
                    return Err(store_failed(format!("cannot describe the topic {}: {error}", self.config.topic)));
                }
                _ => Vec::new(),
            };
        // The key has no value if there has been no loss, or if the brokers are Apache Kafka's.
        let loss = entries.into_iter().find(|entry| entry.name == LOSS_ID).and_then(|entry| entry.value);
        let records = loss.map(|loss| records(state, &loss, runtime::Clock::system().now_ms())).unwrap_or_default();
        if !records.is_empty() {
            tracing::info!(
                topic = self.config.topic,
                "skipping the schema ids that a restore or a failover may have lost"
            );
        }
        Ok(records)
    }
}

/// The records that skip ids after the loss with this id. There are none if that was done already.
fn records(state: &State, loss: &str, now_ms: i64) -> Vec<Record> {
    // The marker is a context that exists only for its highest id, which is the floor for new ids in all contexts.
    let marker = format!("{LOSS_CONTEXT_PREFIX}{}", loss.replace(|letter: char| !letter.is_ascii_alphanumeric(), ""));
    if state.highest_id(&marker) > 0 {
        return Vec::new();
    }
    let by_time = i32::try_from(now_ms / 1_000 - EPOCH_SECONDS).unwrap_or(0);
    // `id_floor` is the floor from earlier losses.
    let floor = by_time.max(state.id_floor().saturating_add(MIN_GAP));
    // A known context gets its own record only if its gap ends above the floor.
    let raised = state.highest_ids().filter_map(|(context, id)| Some((context.to_owned(), id.checked_add(MIN_GAP)?)));
    // The marker comes last, because a reader may stop after any record, and the marker says that the skip is complete.
    let all = raised.filter(|(_, id)| *id > floor).chain([(marker, floor)]);
    all.map(|(context, id)| Record::new(Key::HighestId(context), Change::HighestId(id))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::Decoded;

    fn write(state: &mut State, records: &[Record]) {
        for (key, value) in records.iter().map(Record::encode) {
            state.load(Decoded::new(&key, value.as_deref()), 0).unwrap();
        }
    }

    #[test]
    fn each_loss_raises_the_ids_of_all_contexts_once() {
        let now_ms = (EPOCH_SECONDS + 5_000_000) * 1_000;
        let mut state = State::default();
        write(&mut state, &[Record::new(Key::HighestId(".imported".into()), Change::HighestId(9_000_000))]);
        let first = records(&state, "a1", now_ms);
        write(&mut state, &first);
        assert_eq!((state.id_floor(), state.highest_id(".imported")), (5_000_000, 9_100_000));
        assert!(records(&state, "a1", now_ms + 60_000).is_empty());
        let second = records(&state, "b2", 0);
        write(&mut state, &second);
        assert_eq!(state.id_floor(), 5_100_000, "even with a wrong clock");
        assert_eq!(state.contexts().count(), 0);
    }
}
