//! `Pipeline`: the requests of a connection that were started and whose answers have not gone to the outbox, in their order.

use std::collections::VecDeque;
use std::task::{Context, Poll};

use runtime::heap::Meter;

use crate::{Answer, Reply};

#[derive(Default)]
pub(crate) struct Pipeline {
    requests: VecDeque<InFlight>,
    /// Bytes of answers that are known and wait for those before them.
    held_back: usize,
    /// The memory of all requests.
    in_work: usize,
}

struct InFlight {
    kind: i16,
    reply: Reply,
    answer: Option<Answer>,
    /// The memory that it has taken, with that of those which were started before it in one go.
    memory: usize,
}

impl Pipeline {
    pub(crate) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Bytes of answers that are known and wait for those before them.
    pub(crate) fn held_back(&self) -> usize {
        self.held_back
    }

    /// How many of these are in memory.
    pub(crate) fn held_back_memory(&self) -> usize {
        match self.held_back {
            0 => 0,
            _ => self.requests.iter().filter_map(|request| request.answer.as_ref()).map(Answer::in_memory).sum(),
        }
    }

    /// Does a throttled response wait behind earlier ones?
    pub(crate) fn has_pause(&self) -> bool {
        self.requests.iter().any(|request| matches!(request.answer, Some(Answer::Pause(..))))
    }

    /// The memory that the requests were charged with.
    pub(crate) fn in_work(&self) -> usize {
        self.in_work
    }

    /// A request that was started, with its answer if that is known already.
    pub(crate) fn push(&mut self, kind: i16, reply: Reply, answer: Option<Answer>) {
        self.held_back += answer.as_ref().map_or(0, Answer::length);
        self.requests.push_back(InFlight { kind, reply, answer, memory: 0 });
    }

    /// Charges those from this one on with memory, until the last of them is answered.
    pub(crate) fn charge(&mut self, from: usize, memory: usize) {
        if let Some(last) = self.requests.iter_mut().skip(from).next_back() {
            last.memory += memory;
            self.in_work += memory;
        }
    }

    /// Polls the replies that are not ready, and charges each with what it takes.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) {
        for request in &mut self.requests {
            let meter = Meter::start();
            self.held_back += request.poll(context);
            if request.answer.is_none() {
                self.in_work -= request.memory;
                request.memory = request.memory.saturating_add_signed(meter.taken());
                self.in_work += request.memory;
            }
        }
    }

    /// Polls those from this one on, which were just started and are charged together.
    pub(crate) fn poll_new(&mut self, from: usize, context: &mut Context<'_>) {
        self.held_back += self.requests.iter_mut().skip(from).map(|request| request.poll(context)).sum::<usize>();
    }

    /// The kind and the answer of the first request, if that is known.
    pub(crate) fn pop(&mut self) -> Option<(i16, Answer)> {
        let answer = self.requests.front_mut()?.answer.take()?;
        let request = self.requests.pop_front()?;
        self.held_back -= answer.length();
        self.in_work -= request.memory;
        Some((request.kind, answer))
    }
}

impl InFlight {
    /// The length of the answer if it has just become known, else 0.
    fn poll(&mut self, context: &mut Context<'_>) -> usize {
        if self.answer.is_none()
            && let Poll::Ready(answer) = self.reply.as_mut().poll(context)
        {
            return self.answer.insert(answer).length();
        }
        0
    }
}
