//! A sink for other systems, which writes its records in batches before their offsets are committed.

use std::convert::Infallible;
use std::sync::Arc;

use super::stream::Partitioning;
use crate::{BoxError, Data, Processor, ProcessorContext, Stream};

type Write<K, V> = Arc<dyn Fn(&[(K, V)]) -> Result<(), BoxError> + Send + Sync>;
/// The context of a processor that forwards nothing.
type Silent<'a> = ProcessorContext<'a, Infallible, Infallible>;

struct Batches<K, V> {
    write: Write<K, V>,
    max_records: usize,
    records: Vec<(K, V)>,
}

impl<K: Data, V: Data> Processor<K, V> for Batches<K, V> {
    type Key = Infallible;
    type Value = Infallible;

    fn process(&mut self, cx: &mut Silent<'_>, key: &K, value: &V) -> Result<(), BoxError> {
        self.records.push((key.clone(), value.clone()));
        if self.records.len() >= self.max_records { self.before_commit(cx) } else { Ok(()) }
    }

    fn before_commit(&mut self, cx: &mut Silent<'_>) -> Result<(), BoxError> {
        if !self.records.is_empty() {
            // The error handler would skip one record, and lose all the others. So `or_stop` stops the task instead.
            cx.task().or_stop((self.write)(&self.records))?;
            self.records.clear();
        }
        Ok(())
    }
}

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Calls `write` with a task's records, when it has `max_records` of them and before each commit.
    ///
    /// An error stops the task without a commit. After any failure, records can be written again, even with
    /// exactly-once processing.
    pub fn for_each_batch(
        &self,
        max_records: usize,
        write: impl Fn(&[(K, V)]) -> Result<(), BoxError> + Send + Sync + 'static,
    ) {
        let write: Write<K, V> = Arc::new(write);
        // The processor uses no stores, and its output stream is always empty.
        let _ = self.process(&[], move || Batches { write: write.clone(), max_records, records: Vec::new() });
    }
}
