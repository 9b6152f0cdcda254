//! One connection: one task that reads frames, starts requests, and sends answers in the order of the requests.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use runtime::heap::Meter;
use runtime::{Budget, Permit};
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::backlog::Backlog;
use crate::end::End;
use crate::frames::{Cut, Frames};
use crate::holdings::Holding;
use crate::outbox::Outbox;
use crate::pipeline::Pipeline;
use crate::transport::Transport;
use crate::turn::Turn;
use crate::unsent::Unsent;
use crate::wake_filter::WakeFilter;
use crate::{Admission, Answer, Segment, Service};

/// As [`Bounds::outbox`], for a peer that has not shown who it is, and for everybody while the node has no memory left for answers.
/// Requests are answered one by one then.
const NARROW_OUTBOX_LIMIT: usize = 64 * 1024;
/// When requests that arrived together have taken so much memory, it is counted before the next one is started.
const UNCOUNTED_WORK: isize = 1024 * 1024;
/// How often a connection is looked at that has sent a part of a frame, or does not read its answers.
const PARTIAL_CHECK: Duration = Duration::from_secs(5);
/// How old an unfinished frame may be while others wait for memory, and how long answers may wait to be read.
const PARTIAL_PATIENCE: Duration = Duration::from_secs(10);
/// A peer that has closed its side may still read the answers to what it asked, for so long.
const FAREWELL: Duration = Duration::from_secs(30);

/// What bounds a connection.
#[derive(Clone, Debug)]
pub(crate) struct Bounds {
    pub(crate) frame: usize,
    pub(crate) admission: Admission,
    pub(crate) pipeline: usize,
    /// While so many bytes wait to be sent, no further request is read: a client that does not read its answers stops itself.
    pub(crate) outbox: usize,
    pub(crate) idle: Option<Duration>,
    pub(crate) budget: Budget,
    pub(crate) answers: Budget,
}

pub(crate) struct Connection<'h, S: Service> {
    service: Arc<S>,
    session: Arc<S::Session>,
    stream: Transport,
    frames: Frames,
    in_flight: Pipeline,
    holding: &'h Holding,
    outbox: Outbox,
    unsent: Unsent,
    backlog: Backlog,
    waiting_for_memory: Option<Pin<Box<dyn Future<Output = Permit> + Send>>>,
    bounds: Bounds,
    alarm: Pin<Box<Sleep>>,
    last_heard: Instant,
    partial_since: Option<Instant>,
    /// When the connection must be known at the latest; none when it is.
    admitted_by: Option<Instant>,
    /// The connection comes from another node, and uses the budgets of peers.
    is_peer: bool,
    /// Nothing is read before this is over: the peer was told to pause.
    pause: Option<Pin<Box<Sleep>>>,
    /// No more requests are read: the peer has closed its side, or the connection is to be closed.
    ending: Option<End>,
}

impl<'h, S: Service> Connection<'h, S> {
    pub(crate) fn new(
        service: Arc<S>,
        session: Arc<S::Session>,
        stream: Transport,
        bounds: Bounds,
        holding: &'h Holding,
    ) -> Connection<'h, S> {
        let now = Instant::now();
        let admitted_by = (!service.is_admitted(&session)).then(|| now + bounds.admission.patience);
        let frames = match admitted_by {
            None => Frames::new(bounds.frame, bounds.budget.clone()),
            Some(_) => {
                Frames::of_stranger(bounds.admission.frame_bytes.min(bounds.frame), bounds.admission.budget.clone())
            }
        };
        if admitted_by.is_none() {
            holding.admit();
        }
        let first_look = [bounds.idle.map(|idle| now + idle), admitted_by].into_iter().flatten().min();
        Connection {
            service,
            session,
            stream,
            frames,
            in_flight: Pipeline::default(),
            holding,
            outbox: Outbox::default(),
            unsent: Unsent::default(),
            backlog: Backlog::new(bounds.answers.clone()),
            waiting_for_memory: None,
            alarm: Box::pin(sleep_until(first_look.unwrap_or(now + PARTIAL_CHECK))),
            bounds,
            last_heard: now,
            partial_since: None,
            admitted_by,
            is_peer: false,
            pause: None,
            ending: None,
        }
    }

    /// Serves the connection to its end.
    ///
    /// After `stop` no further request is read, after `cut` none is waited for.
    pub(crate) async fn serve(mut self, stop: CancellationToken, cut: CancellationToken) -> End {
        let stopping = pin!(stop.cancelled());
        let cutting = pin!(cut.cancelled());
        let (mut stopping, mut cutting) = (WakeFilter::new(stopping), WakeFilter::new(cutting));
        let end = poll_fn(|context| {
            if cutting.is_ready(context) {
                return Poll::Ready(End::Stopping);
            }
            if self.ending.is_none() && stopping.is_ready(context) {
                self.ending = Some(End::Stopping);
                self.service.stopping(&self.session);
            }
            self.poll_serve(context)
        })
        .await;
        if matches!(end, End::Io(_)) && self.ending.is_none() {
            self.service.closed(&self.session);
        }
        if !matches!(end, End::Io(_)) {
            tokio::select! {
                biased;
                () = self.stream.close() => {}
                // Others may be waiting for its memory.
                () = cut.cancelled() => {}
            }
        }
        // What is whole was started before the end was read.
        if matches!(end, End::Peer) && self.frames.is_partial() { End::Torn } else { end }
    }

    fn poll_serve(&mut self, context: &mut Context<'_>) -> Poll<End> {
        if let Poll::Ready(end) = self.poll_alarm(context) {
            return Poll::Ready(end);
        }
        self.in_flight.poll(context);
        self.poll_pause(context);
        let mut turn = Turn::default();
        loop {
            self.collect_answers();
            match self.poll_send(context) {
                Poll::Ready(Err(error)) => return Poll::Ready(End::Io(error)),
                Poll::Ready(Ok(())) if self.in_flight.is_empty() => {
                    if let Some(end) = self.ending.take() {
                        return Poll::Ready(end);
                    }
                }
                _ => {}
            }
            // An answer may just have begun the pause, whose end must wake this task.
            self.poll_pause(context);
            self.count_memory();
            if self.ending.is_some() || !self.has_room() {
                // What it waits for it could not use, and those behind it would wait for it.
                self.waiting_for_memory = None;
                return Poll::Pending;
            }
            if self.holding.is_crowded() {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            std::task::ready!(turn.poll_go_on(context));
            match self.weighed(|it| it.poll_receive(&mut turn, context)) {
                Poll::Ready(Ok(())) => {}
                // Nobody is there any more to hear an answer.
                Poll::Ready(Err(end @ End::Io(_))) => return Poll::Ready(end),
                Poll::Ready(Err(end)) => {
                    if matches!(end, End::Peer) {
                        self.service.closed(&self.session);
                    }
                    self.ending = Some(end);
                    self.last_heard = Instant::now();
                    self.alarm.as_mut().reset(self.last_heard + FAREWELL);
                    if self.poll_alarm(context).is_ready() {
                        return Poll::Ready(End::Peer);
                    }
                }
                // Nothing has changed since the start of this round.
                Poll::Pending if self.stream.plain().is_some() && !self.frames.is_partial() => return Poll::Pending,
                Poll::Pending => {
                    self.collect_answers();
                    if let Poll::Ready(Err(error)) = self.poll_send(context) {
                        return Poll::Ready(End::Io(error));
                    }
                    self.count_memory();
                    return Poll::Pending;
                }
            }
        }
    }

    /// Sends what the socket takes.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let before = self.outbox.bytes();
        if before == 0 {
            return self.stream.poll_flush(context);
        }
        let sent = self.outbox.poll_send(&mut self.stream, context);
        let left = self.outbox.bytes();
        if left < before {
            self.service.sent(before - left);
            // Who takes an answer is not idle.
            if self.ending.is_none() {
                self.last_heard = Instant::now();
                if let Some(idle) = self.service.idle_timeout(&self.session) {
                    self.look_again_by(self.last_heard + idle);
                }
            }
        }
        self.unsent.sent(left, Instant::now, |kind, after| self.service.sent_late(kind, after));
        sent
    }

    fn has_room(&self) -> bool {
        if self.backlog.is_crowded() || self.service.is_behind(&self.session) {
            return false;
        }
        let (pipeline, outbox) = match self.admitted_by {
            None if !self.bounds.answers.is_above(self.bounds.answers.limit().saturating_sub(1)) => {
                (self.bounds.pipeline, self.bounds.outbox)
            }
            _ => (1, NARROW_OUTBOX_LIMIT),
        };
        // A frame that holds memory which others need is read to its end.
        let is_paused = (self.pause.is_some() || self.in_flight.has_pause()) && !self.frames.holds_budget();
        !is_paused && self.in_flight.len() < pipeline && self.outbox.bytes() + self.in_flight.held_back() < outbox
    }

    /// Receives, and charges the last request that it leaves in flight with the memory that was taken meanwhile and is counted nowhere else:
    /// what the requests have become, and buffers that they keep from being freed.
    fn weighed<T>(&mut self, receive: impl FnOnce(&mut Self) -> T) -> T {
        let counted = |it: &Self| (it.frames.memory() + it.outbox.memory()).cast_signed();
        let (meter, before, in_flight) = (Meter::start(), counted(self), self.in_flight.len());
        let received = receive(self);
        let taken = usize::try_from(meter.taken() - (counted(self) - before)).unwrap_or(0);
        self.in_flight.charge(in_flight, taken);
        received
    }

    /// Tells the node what this connection holds.
    fn count_memory(&mut self) {
        let answers = self.outbox.memory() + self.in_flight.held_back_memory();
        self.backlog.count(answers);
        if self.backlog.is_large() {
            let now = Instant::now();
            self.backlog.note_taken(self.outbox.taken(), now);
            self.look_again_by(now + PARTIAL_CHECK);
        }
        let own = self.stream.memory() + self.service.memory(&self.session);
        self.holding.set(own + self.frames.memory() + self.in_flight.in_work() + answers);
    }

    /// Reads once and starts every request that is whole. `Pending`: nothing more to read or start now.
    fn poll_receive(&mut self, turn: &mut Turn, context: &mut Context<'_>) -> Poll<Result<(), End>> {
        if let Some(waiting) = &mut self.waiting_for_memory {
            let permit = std::task::ready!(waiting.as_mut().poll(context));
            self.waiting_for_memory = None;
            self.frames.grant(permit);
        }
        // What was read while the pipeline was full comes first.
        if self.frames.is_partial() && self.start_requests(context)? > 0 {
            self.frames.rest();
            // Until now it waited for us, and not for its peer.
            self.note_partial(true, Instant::now());
            return Poll::Ready(Ok(()));
        }
        if self.waiting_for_memory.is_some() {
            return Poll::Ready(Ok(()));
        }
        std::task::ready!(self.stream.poll_read_ready(context))?;
        let read = match self.frames.read_with(|buffer| self.stream.poll_read(context, buffer)) {
            Poll::Ready(Ok(read)) => read,
            Poll::Ready(Err(error)) => return Poll::Ready(Err(End::Io(error))),
            Poll::Pending => {
                self.frames.rest();
                return Poll::Pending;
            }
        };
        if read == 0 {
            return Poll::Ready(Err(End::Peer));
        }
        self.last_heard = Instant::now();
        turn.note_read(read);
        self.service.received(read);
        let started = self.start_requests(context)?;
        self.frames.rest();
        self.note_partial(started > 0, self.last_heard);
        Poll::Ready(Ok(()))
    }

    /// Starts the requests whose frames are whole, in their order, as far as the pipeline has room; what they put off is done when
    /// the last one is started.
    fn start_requests(&mut self, context: &mut Context<'_>) -> Result<usize, End> {
        let before = self.in_flight.len();
        let mut started = 0;
        let cut = self.start_whole_frames(context, &mut started);
        if started > 0 {
            self.service.settle(&self.session);
            self.in_flight.poll_new(before, context);
        }
        cut.map(|()| started)
    }

    fn start_whole_frames(&mut self, context: &mut Context<'_>, started: &mut usize) -> Result<(), End> {
        let meter = Meter::start();
        while self.has_room() && meter.taken() < UNCOUNTED_WORK {
            self.note_admission();
            match self.frames.cut()? {
                Cut::Frame(frame) => {
                    *started += 1;
                    let kind = self.service.kind(&frame);
                    let mut reply = self.service.call(&self.session, frame);
                    let answer = match reply.as_mut().poll(context) {
                        Poll::Ready(answer) => Some(answer),
                        Poll::Pending => None,
                    };
                    match answer {
                        // Nobody is before it: it goes straight out.
                        Some(answer) if self.in_flight.is_empty() => self.take_answer(kind, answer),
                        answer => self.in_flight.push(kind, reply, answer),
                    }
                    if self.ending.is_some() {
                        break;
                    }
                }
                Cut::WantsBudget(bytes) => {
                    let budget = self.frames.budget().clone();
                    self.waiting_for_memory = Some(Box::pin(async move { budget.acquire(bytes).await }));
                    break;
                }
                Cut::Incomplete => break,
            }
        }
        Ok(())
    }

    /// Once the program knows who is there, the narrower limits end.
    fn note_admission(&mut self) {
        if self.admitted_by.is_some() && self.service.is_admitted(&self.session) {
            self.admitted_by = None;
            self.holding.admit();
            self.frames.admit(self.bounds.frame, self.bounds.budget.clone());
        }
        if !self.is_peer
            && self.admitted_by.is_none()
            && let Some(budgets) = self.service.peer_budgets(&self.session)
        {
            self.is_peer = true;
            self.holding.mark_as_peer();
            self.frames.admit(self.bounds.frame, budgets.requests.clone());
            self.backlog = Backlog::new(budgets.answers.clone());
            self.bounds.answers = budgets.answers.clone();
        }
    }

    fn collect_answers(&mut self) {
        while let Some((kind, answer)) = self.in_flight.pop() {
            self.take_answer(kind, answer);
        }
    }

    fn take_answer(&mut self, kind: i16, answer: Answer) {
        match answer {
            Answer::Send(segments) => self.push(kind, segments),
            Answer::Nothing => {}
            Answer::Last(segments) => {
                self.push(kind, segments);
                self.refuse();
            }
            Answer::Close => self.refuse(),
            Answer::Pause(answer, pause) => {
                self.take_answer(kind, *answer);
                let until = Instant::now() + pause;
                if self.pause.as_ref().is_none_or(|present| present.deadline() < until) {
                    self.pause = Some(Box::pin(sleep_until(until)));
                }
            }
        }
    }

    fn push(&mut self, kind: i16, segments: Vec<Segment>) {
        let before = self.outbox.bytes();
        segments.into_iter().for_each(|segment| self.outbox.push(segment));
        self.unsent.push(kind, self.outbox.bytes() - before);
    }

    /// Ends a pause that is over.
    fn poll_pause(&mut self, context: &mut Context<'_>) {
        if self.pause.as_mut().is_some_and(|pause| pause.as_mut().poll(context).is_ready()) {
            self.pause = None;
            // What is unfinished could not go on meanwhile.
            self.partial_since = self.partial_since.map(|_| Instant::now());
        }
    }

    /// What is in flight is dropped, and the connection ends when the answers so far are out.
    fn refuse(&mut self) {
        self.in_flight = Pipeline::default();
        self.ending = Some(End::Refused);
    }

    /// Remembers since when the frame at the front is unfinished; `fresh`: it is another one than before.
    fn note_partial(&mut self, fresh: bool, since: Instant) {
        if fresh {
            self.partial_since = None;
        }
        match (self.frames.is_partial(), self.partial_since) {
            (true, None) => {
                self.partial_since = Some(since);
                self.look_again_by(since + PARTIAL_CHECK);
            }
            (false, Some(_)) => self.partial_since = None,
            _ => {}
        }
    }

    fn look_again_by(&mut self, latest: Instant) {
        if self.alarm.deadline() > latest {
            self.alarm.as_mut().reset(latest);
        }
    }

    /// Ready when the connection has been silent, or has held memory, for too long. The alarm is set again
    /// only when it rings: a busy connection touches no timer.
    fn poll_alarm(&mut self, context: &mut Context<'_>) -> Poll<End> {
        while self.alarm.as_mut().poll(context).is_ready() {
            let now = Instant::now();
            if self.is_ours_to_go_on() {
                self.partial_since = self.partial_since.map(|_| now);
            }
            self.backlog.note_taken(self.outbox.taken(), now);
            self.note_admission();
            if let Some(end) = self.overdue(now) {
                return Poll::Ready(end);
            }
            let next = self.next_look(now);
            self.alarm.as_mut().reset(next);
        }
        Poll::Pending
    }

    /// A frame that waits for us is not the peer's fault. One that waits until the peer takes its answers is, where it holds memory.
    fn is_ours_to_go_on(&self) -> bool {
        let is_deaf = self.outbox.bytes() > 0 && self.frames.holds_budget();
        self.waiting_for_memory.is_some() || (!self.has_room() && !is_deaf)
    }

    /// What the peer has taken too long for.
    fn overdue(&self, now: Instant) -> Option<End> {
        let is_long_ago = |since: Option<Instant>| since.is_some_and(|since| now - since > PARTIAL_PATIENCE);
        let silence = now - self.last_heard;
        if matches!(self.ending, Some(End::Peer)) && silence >= FAREWELL {
            Some(End::Peer)
        } else if is_long_ago(self.partial_since) && self.frames.budget().is_contended() {
            Some(End::Stalled)
        } else if is_long_ago(self.backlog.unread_since()) && self.bounds.answers.is_contended() {
            Some(End::Deaf)
        } else if self.admitted_by.is_some_and(|limit| now >= limit) {
            Some(End::Unknown)
        } else if self.in_flight.is_empty() && self.idle_timeout().is_some_and(|idle| silence >= idle) {
            Some(End::Idle)
        } else {
            None
        }
    }

    fn idle_timeout(&self) -> Option<Duration> {
        self.bounds.idle.into_iter().chain(self.service.idle_timeout(&self.session)).min()
    }

    fn next_look(&self, now: Instant) -> Instant {
        let is_watched =
            self.partial_since.is_some() || self.backlog.is_large() || matches!(self.ending, Some(End::Peer));
        let next = match self.idle_timeout() {
            _ if is_watched => now + PARTIAL_CHECK,
            Some(idle) => (self.last_heard + idle).max(now + Duration::from_millis(10)),
            None => now + Duration::from_secs(24 * 3600),
        };
        self.admitted_by.map_or(next, |limit| next.min(limit))
    }
}
