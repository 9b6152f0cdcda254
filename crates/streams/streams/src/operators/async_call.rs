//! Calls another service for each record, with bounded concurrency and results in input order.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use super::stream::{Partitioning, StreamPort};
use crate::error::Flow;
use crate::task::{Context, RecordContext, Slot};
use crate::topology::Hook;
use crate::{BoxError, Data, FailureKind, Stream};

type CallFuture<R> = Pin<Box<dyn Future<Output = Result<R, BoxError>> + Send>>;

struct Call<K, R> {
    key: K,
    /// The position, the timestamp and the headers of the input record, which its result keeps.
    record: RecordContext,
    future: CallFuture<R>,
    result: Option<Result<R, BoxError>>,
}

/// The calls whose results have not been emitted, oldest first. Only the first `concurrency` are polled. The task stops
/// reading input at that number, so the queue exceeds it only by what one input record or one cache flush produces.
struct Calls<K, R> {
    queue: Slot<VecDeque<Call<K, R>>>,
    concurrency: usize,
    next: StreamPort<K, R>,
}

impl<K: Data, R: Data> Calls<K, R> {
    /// Queues a call for the current record. It starts when it is first polled.
    fn push(&self, cx: &mut Context, key: &K, future: CallFuture<R>) {
        let call = Call { key: key.clone(), record: cx.record.clone(), future, result: None };
        let queue = cx.state(self.queue);
        queue.push_back(call);
        // The task reads no input while any operator is saturated, and does not commit while any call is pending.
        cx.saturated_operators += usize::from(queue.len() == self.concurrency);
        cx.pending_calls += 1;
    }

    /// Polls the running calls, and emits the finished ones at the front of the queue. An error stops the task.
    fn poll(&self, cx: &mut Context, queue: &mut VecDeque<Call<K, R>>) -> Flow {
        loop {
            for call in queue.iter_mut().take(self.concurrency).filter(|call| call.result.is_none()) {
                // `with_record` makes the call's input record the current one. The waker wakes the task's thread.
                cx.with_record(&mut call.record, |cx| {
                    if let Poll::Ready(result) =
                        call.future.as_mut().poll(&mut std::task::Context::from_waker(&cx.waker))
                    {
                        call.result = Some(result);
                    }
                    Ok(())
                })?;
            }

            let length_before = queue.len();
            while let Some(Call { key, mut record, result: Some(result), .. }) =
                queue.pop_front_if(|call| call.result.is_some())
            {
                // The operator stops being saturated when the queue falls below `concurrency`.
                cx.saturated_operators -= usize::from(queue.len() + 1 == self.concurrency);
                cx.pending_calls -= 1;
                // `fail` passes a call's error to the error handler, and returns `Ok` if that skips the record.
                cx.with_record(&mut record, |cx| match result {
                    Ok(value) => self.next.send(cx, &key, &value),
                    Err(error) => cx.fail(FailureKind::Process, error),
                })?;
            }
            // Another round is needed only if emitted calls have made space for calls that were never polled.
            if length_before <= self.concurrency || queue.len() == length_before {
                return Ok(());
            }
        }
    }
}

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Replaces each value with the result of an asynchronous call, such as a request to another service.
    ///
    /// Each task runs up to `concurrency` calls at once, and emits the results in the order of the records. An error
    /// goes to the [`ErrorHandler`](crate::ErrorHandler). A commit waits for the calls in flight, so give each call a
    /// timeout. After a failure, calls are repeated, even with exactly-once processing.
    pub fn map_values_async<R: Data, E: Into<BoxError>, F: Future<Output = Result<R, E>> + Send + 'static>(
        &self,
        concurrency: usize,
        call: impl Fn(&K, &V) -> F + Send + Sync + 'static,
    ) -> Stream<K, R, P> {
        let topology = &self.topology;
        let output = self.child("map-values-async");
        if concurrency == 0 {
            // This only records the mistake, which the topology's validation reports.
            topology.reject("`map_values_async` needs a concurrency of at least 1".to_owned());
        }
        // A slot is a value of which each task has its own copy. The task runs the `Poll` hook while calls are pending.
        let calls = Arc::new(Calls { queue: topology.slot(), concurrency, next: output.port.clone() });
        let polled = calls.clone();
        topology
            .hook(output.node, Hook::Poll, move |cx| cx.with_state(polled.queue, |cx, queue| polled.poll(cx, queue)));
        self.connect(move |cx, key, value| {
            let future = call(key, value);
            calls.push(cx, key, Box::pin(async move { future.await.map_err(Into::into) }));
            Ok(())
        });
        output
    }
}
