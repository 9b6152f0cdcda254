//! A stateless operator that can fail, from which a binding for another language builds its own.

use super::stream::{Partitioning, Rekeyed, StreamPort};
use crate::error::Flow;
use crate::task::Context;
use crate::{BoxError, Data, FailureKind, Stream};

/// Receives the records of [`Stream::operator`].
pub struct Downstream<'a, K, V> {
    cx: &'a mut Context,
    next: &'a StreamPort<K, V>,
    /// The first error of a downstream operator. Later records are not forwarded.
    result: Flow,
}

impl<K, V> Downstream<'_, K, V> {
    /// Emits a record.
    #[inline]
    pub fn forward(&mut self, key: &K, value: &V) {
        if self.result.is_ok() {
            self.result = self.next.send(self.cx, key, value);
        }
    }

    /// Counts and logs the input record as dropped for its null key or value.
    pub fn drop_null(&mut self) {
        if self.result.is_ok() {
            self.result = self.cx.drop_record();
        }
    }
}

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Replaces each record with those that `run` forwards. An error goes to the [`ErrorHandler`](crate::ErrorHandler).
    /// The topology's description shows the operator only if it has a `name`. The result is marked `Rekeyed`, because
    /// `run` may change the keys.
    pub fn operator<K2: Data, V2: Data>(
        &self,
        name: Option<&'static str>,
        run: impl Fn(&K, &V, &mut Downstream<'_, K2, V2>) -> Result<(), BoxError> + Send + Sync + 'static,
    ) -> Stream<K2, V2, Rekeyed> {
        // Without a name, the output belongs to this stream's node.
        let output = name.map_or_else(|| Stream::of(&self.topology, self.node), |name| self.child(name));
        // `pipe` calls the closure for each record of this stream. `next` is the input of the operators after `output`.
        self.pipe(output, move |cx, key, value, next| {
            let mut downstream = Downstream { cx, next, result: Ok(()) };
            let returned = run(key, value, &mut downstream);
            // A downstream error stops the task, and takes precedence over the error of `run`.
            downstream.result?;
            // `fail` passes the error to the error handler, and returns `Ok` if that skips the record.
            returned.or_else(|error| cx.fail(FailureKind::Process, error))
        })
    }
}
