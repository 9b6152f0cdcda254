//! What a handler returns, and how that becomes the segments that are sent.

use std::sync::Arc;
use std::time::Duration;

use metadata::image::QuotaKey;
use net::{Answer, Segment};
use observe::Seldom;
use replicas::metrics::Answered;
use runtime::FileSlice;
use wire::{Api, EncodeError, Message, Piece, Writer};

use super::charge::Charge;
use super::{Context, NodeRef, Session};

/// What a handler returns.
pub enum Outcome<M> {
    /// The response.
    Respond(M),
    /// The response, and the file slices that its deferred records stand for.
    RespondWith(M, Vec<FileSlice>),
    /// The response in another version than the request's.
    RespondAs(M, i16),
    /// The response, and then the connection ends.
    RespondLast(M),
    /// This, and then the client pauses: it has used up a quota.
    Pause(Box<Outcome<M>>, Duration),
    /// The client does not want to hear anything.
    Nothing,
    /// The connection must end.
    Close,
}

impl<M> Outcome<M> {
    /// The same, and then the client pauses for so long, if it must.
    pub fn and_pause(self, pause: Duration) -> Outcome<M> {
        if pause.is_zero() { self } else { Outcome::Pause(Box::new(self), pause) }
    }
}

impl<M: Message> From<M> for Outcome<M> {
    fn from(response: M) -> Outcome<M> {
        Outcome::Respond(response)
    }
}

impl<M: Message> Outcome<M> {
    /// The same outcome without the response's type, so that one copy of [`Finish`] serves all APIs.
    fn as_any(&mut self) -> Outcome<&mut dyn AnyResponse> {
        match self {
            Outcome::Respond(response) => Outcome::Respond(response),
            Outcome::RespondWith(response, slices) => Outcome::RespondWith(response, std::mem::take(slices)),
            Outcome::RespondAs(response, version) => Outcome::RespondAs(response, *version),
            Outcome::RespondLast(response) => Outcome::RespondLast(response),
            Outcome::Pause(outcome, pause) => Outcome::Pause(Box::new(outcome.as_any()), *pause),
            Outcome::Nothing => Outcome::Nothing,
            Outcome::Close => Outcome::Close,
        }
    }
}

/// The part of [`Message`] that sending a response needs, as a trait object.
trait AnyResponse {
    fn set_throttle_time_ms(&mut self, ms: i32);
    fn each_error(&self, see: &mut dyn FnMut(i16));
    fn encode(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError>;
}

impl<M: Message> AnyResponse for M {
    fn set_throttle_time_ms(&mut self, ms: i32) {
        Message::set_throttle_time_ms(self, ms);
    }

    fn each_error(&self, see: &mut dyn FnMut(i16)) {
        Message::each_error(self, see);
    }

    fn encode(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError> {
        Message::encode(self, writer, version)
    }
}

/// Turns an outcome into an answer.
pub struct Finish {
    node: NodeRef,
    session: Arc<Session>,
    api: Api,
    version: i16,
    correlation_id: i32,
    bytes: usize,
    /// The most bytes of its answer.
    longest: usize,
    started: Duration,
    /// Its first wait is for the write that it shares with others of its connection ([`Session::settled`]): that is work.
    writes_with_others: bool,
    /// How long it took until the request first waited, if it has.
    worked: Option<Duration>,
    charge: Option<Charge>,
}

impl Finish {
    /// Must the connection's later requests wait for this one? Pipelined writes would otherwise start before the
    /// throttle time of its response begins. Fetches and heartbeats are parked, so they must not block the connection.
    pub(crate) fn blocks_later_requests(&self) -> bool {
        matches!(self.api, Api::Produce | Api::OffsetCommit) && self.charge.as_ref().is_some_and(Charge::expects_pause)
    }

    /// Begins a piece of the request's work, which ends where the request is done or waits. Returns the time if a quota needs it.
    pub(crate) fn begin_work(&self) -> Option<Duration> {
        let is_timed = self.charge.is_some() && self.node.quotas.limit(QuotaKey::RequestPercentage);
        is_timed.then(|| self.node.clock.monotonic())
    }

    pub(crate) fn end_work(&mut self, began: Option<Duration>, waits: bool) {
        if let (Some(charge), Some(began)) = (&mut self.charge, began) {
            charge.add_work(self.node.clock.monotonic().saturating_sub(began));
        }
        if waits && self.worked.is_none() && !std::mem::take(&mut self.writes_with_others) {
            self.worked = Some(self.node.clock.monotonic().saturating_sub(self.started));
        }
    }

    pub fn answer<M: Message>(&self, mut outcome: Outcome<M>) -> Answer {
        self.answer_any(outcome.as_any())
    }

    fn answer_any(&self, outcome: Outcome<&mut dyn AnyResponse>) -> Answer {
        let (outcome, mut pause) = match outcome {
            Outcome::Pause(outcome, pause) => (*outcome, pause),
            outcome => (outcome, Duration::ZERO),
        };
        if let Some(charge) = &self.charge {
            pause = pause.max(charge.settle(&self.node, self.api, !matches!(outcome, Outcome::Nothing)));
        }
        match pause.is_zero() {
            true => self.encode(outcome, pause),
            false => {
                self.session.usage().add_throttle(pause, self.node.clock.now_ms());
                Answer::Pause(Box::new(self.encode(outcome, pause)), pause)
            }
        }
    }

    fn encode(&self, outcome: Outcome<&mut dyn AnyResponse>, pause: Duration) -> Answer {
        let is_last = matches!(outcome, Outcome::RespondLast(_));
        let (response, slices, version) = match outcome {
            Outcome::Respond(response) | Outcome::RespondLast(response) => (response, Vec::new(), self.version),
            Outcome::RespondWith(response, slices) => (response, slices, self.version),
            Outcome::RespondAs(response, version) => (response, Vec::new(), version),
            Outcome::Nothing => {
                self.measure(pause);
                return Answer::Nothing;
            }
            Outcome::Close | Outcome::Pause(..) => return Answer::Close,
        };
        if !pause.is_zero() {
            response.set_throttle_time_ms(pause.as_millis() as i32);
        }
        if self.is_counted() {
            self.node.metrics.requests.count_errors(self.api, |see| response.each_error(see));
        }
        let body = |writer: &mut Writer| response.encode(writer, version);
        match wire::frame::response_frame_around(self.longest, self.correlation_id, self.api, version, &body) {
            Ok(encoded) => {
                self.measure(pause);
                let segments = encoded.pieces.into_iter().filter_map(|piece| segment(piece, &slices)).collect();
                if is_last { Answer::Last(segments) } else { Answer::Send(segments) }
            }
            Err(error) => {
                if matches!(error, EncodeError::OverLimit(_)) {
                    self.node.surveyed.rejections.note(&machine::limits::RESPONSE_SIZE);
                }
                static LINE: Seldom = Seldom::new();
                LINE.say(self.node.clock.monotonic(), |left_out| {
                    tracing::error!(api = %self.api, version, %error, left_out, "cannot encode a response");
                });
                Answer::Close
            }
        }
    }

    /// The probes between nodes would hide the ApiVersions requests of clients.
    fn is_counted(&self) -> bool {
        self.api != Api::ApiVersions || !self.session.peer().is_peer()
    }

    fn measure(&self, pause: Duration) {
        if !self.is_counted() {
            return;
        }
        let took = self.node.clock.monotonic().saturating_sub(self.started);
        let answered = Answered { version: self.version, bytes: self.bytes, took, worked: self.worked, pause };
        self.node.metrics.requests.answered_to(self.session.peer().is_peer(), self.api, &answered);
    }
}

fn segment(piece: Piece, slices: &[FileSlice]) -> Option<Segment> {
    match piece {
        Piece::Bytes(bytes) => Some(Segment::Bytes(bytes)),
        Piece::Deferred(index) => slices.get(index as usize).cloned().map(Segment::File),
    }
}

impl Context {
    /// What is needed to answer once the handler has taken the context.
    pub fn finish(&self) -> Finish {
        Finish {
            node: self.node.share(),
            session: self.session.clone(),
            api: self.api,
            version: self.version(),
            correlation_id: self.header.correlation_id,
            bytes: self.bytes,
            longest: self.node.memory.longest_answer.max(self.memory),
            started: self.started,
            writes_with_others: self.api == Api::Produce,
            worked: None,
            charge: Charge::of(self),
        }
    }
}
