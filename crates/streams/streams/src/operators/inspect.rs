//! Operators with side effects. After a failure, a side effect can repeat even with exactly-once processing.

use std::fmt::Debug;

use super::stream::Partitioning;
use crate::{Data, Stream};

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Calls `inspect` for each record, and passes the record on.
    pub fn peek(&self, inspect: impl Fn(&K, &V) + Send + Sync + 'static) -> Stream<K, V, P> {
        self.pipe(self.child_with_values("peek"), move |cx, key, value, next| {
            inspect(key, value);
            next.send(cx, key, value)
        })
    }

    /// Calls `action` for each record.
    pub fn for_each(&self, action: impl Fn(&K, &V) + Send + Sync + 'static) {
        self.topology.add_node("for-each", &[self.node]);
        self.connect(move |_, key, value| {
            action(key, value);
            Ok(())
        });
    }

    /// Prints each record to standard output, after `label`.
    pub fn print(&self, label: &str)
    where
        K: Debug,
        V: Debug,
    {
        let label = label.to_owned();
        self.for_each(move |key, value| println!("[{label}]: {key:?}, {value:?}"));
    }
}
