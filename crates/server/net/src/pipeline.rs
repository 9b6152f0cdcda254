//! `Pipeline`: the requests in flight on a connection, in the order of their arrival.
//!
//! They run concurrently and complete in any order. A response moves to the outbox only after all earlier ones.

use std::collections::VecDeque;
use std::task::{Context, Poll};

use runtime::heap::Meter;

use crate::{Answer, Reply};

#[derive(Default)]
pub(crate) struct Pipeline {
    requests: VecDeque<InFlight>,
    completed: Completed,
    /// The sum of the requests' `memory`.
    request_memory: usize,
}

struct InFlight {
    api_key: i16,
    state: State,
    /// The bytes that the request has allocated. If several requests start together, the last is charged for all.
    memory: usize,
}

enum State {
    /// The future of the response.
    Running(Reply),
    Completed(Answer),
}

/// Totals of the responses in the pipeline. The connection needs them before every request.
#[derive(Debug, Default, PartialEq)]
struct Completed {
    bytes: usize,
    /// The responses after which the connection starts no request for a throttle time.
    throttled: usize,
}

impl Completed {
    fn add(&mut self, response: &Answer) {
        self.bytes += response.length();
        self.throttled += usize::from(matches!(response, Answer::Throttle(..)));
    }

    fn remove(&mut self, response: &Answer) {
        self.bytes -= response.length();
        self.throttled -= usize::from(matches!(response, Answer::Throttle(..)));
    }
}

impl Pipeline {
    pub(crate) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// The length of the responses that wait for earlier ones.
    pub(crate) fn completed_bytes(&self) -> usize {
        self.completed.bytes
    }

    /// The part of [`Pipeline::completed_bytes`] that is in memory rather than in files.
    #[inline]
    pub(crate) fn completed_memory(&self) -> usize {
        // This is the usual case, and avoids the scan.
        if self.completed.bytes == 0 {
            return 0;
        }
        self.requests.iter().filter_map(InFlight::response).map(Answer::in_memory).sum()
    }

    /// Returns true if a throttled response is waiting for earlier responses.
    pub(crate) fn has_throttled_response(&self) -> bool {
        self.completed.throttled > 0
    }

    /// The total memory charged to the requests.
    pub(crate) fn request_memory(&self) -> usize {
        self.request_memory
    }

    #[inline]
    pub(crate) fn push_running(&mut self, api_key: i16, reply: Reply) {
        self.requests.push_back(InFlight { api_key, state: State::Running(reply), memory: 0 });
    }

    pub(crate) fn push_completed(&mut self, api_key: i16, response: Answer) {
        self.completed.add(&response);
        self.requests.push_back(InFlight { api_key, state: State::Completed(response), memory: 0 });
    }

    /// Charges `memory` to the requests starting at index `first_new`, until the last of them leaves the pipeline.
    #[inline]
    pub(crate) fn charge(&mut self, first_new: usize, memory: usize) {
        if self.requests.len() > first_new
            && let Some(last) = self.requests.back_mut()
        {
            last.memory += memory;
            self.request_memory += memory;
        }
    }

    /// Polls the running requests. If a request is still running afterwards, its charge is adjusted by the poll's net
    /// allocation. The charge is its `memory`, which counts toward the connection's memory use. A completed request
    /// keeps its charge until it leaves the pipeline, and `completed` counts its response.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) {
        for request in &mut self.requests {
            // The meter measures what this thread allocates, minus what it frees.
            let meter = Meter::start();
            request.poll(&mut self.completed, context);

            if request.response().is_none() {
                self.request_memory -= request.memory;
                request.memory = request.memory.saturating_add_signed(meter.net_allocated());
                self.request_memory += request.memory;
            }
        }
    }

    /// Polls the requests starting at index `first_new`. The caller charges them together.
    pub(crate) fn poll_new(&mut self, first_new: usize, context: &mut Context<'_>) {
        for request in self.requests.iter_mut().skip(first_new) {
            request.poll(&mut self.completed, context);
        }
    }

    /// Removes the oldest request if it is complete, and returns its API key and its response.
    #[inline]
    pub(crate) fn pop_completed(&mut self) -> Option<(i16, Answer)> {
        let request = self.requests.pop_front_if(|request| request.response().is_some())?;
        let State::Completed(response) = request.state else { unreachable!("it has a response") };

        self.completed.remove(&response);
        self.request_memory -= request.memory;
        if self.is_empty() {
            debug_assert_eq!(self.completed, Completed::default());
            debug_assert_eq!(self.request_memory, 0);
        }
        Some((request.api_key, response))
    }
}

impl InFlight {
    fn response(&self) -> Option<&Answer> {
        match &self.state {
            State::Running(_) => None,
            State::Completed(response) => Some(response),
        }
    }

    fn poll(&mut self, completed: &mut Completed, context: &mut Context<'_>) {
        if let State::Running(reply) = &mut self.state
            && let Poll::Ready(response) = reply.as_mut().poll(context)
        {
            completed.add(&response);
            self.state = State::Completed(response);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::task::Waker;
    use std::time::Duration;

    use bytes::Bytes;

    use super::*;
    use crate::{ResponsePart, Segments};

    fn response(bytes: &'static [u8]) -> Answer {
        Answer::Send(Segments::from_buf([ResponsePart::Bytes(Bytes::from_static(bytes))]))
    }

    #[test]
    fn throttled_response_is_counted_until_it_is_popped_in_order() {
        let mut pipeline = Pipeline::default();
        pipeline.push_running(1, Box::pin(ready(response(b"first"))));
        pipeline.push_completed(2, Answer::Throttle(Box::new(response(b"second")), Duration::from_secs(1)));
        pipeline.charge(0, 100);
        assert!(pipeline.pop_completed().is_none());
        assert_eq!(pipeline.completed_bytes(), 6);

        pipeline.poll(&mut Context::from_waker(Waker::noop()));
        assert_eq!(pipeline.completed_memory(), 11);
        assert_eq!(pipeline.pop_completed().unwrap().0, 1);
        assert!(pipeline.has_throttled_response());
        assert_eq!(pipeline.request_memory(), 100);

        assert_eq!(pipeline.pop_completed().unwrap().0, 2);
        assert!(!pipeline.has_throttled_response());
        assert_eq!(pipeline.request_memory(), 0);
    }
}
