//! What a handler returns, and how that becomes the segments that are sent.

use std::sync::Arc;
use std::time::Duration;

use metadata::image::QuotaKey;
use net::{Answer, ResponsePart, Segments};
use observe::RateLimitedLog;
use replica_manager::metrics::Answered;
use runtime::FileSlice;
use wire::{Api, EncodeError, Message, Piece, Writer};

use super::charge::Charge;
use super::{Context, NodeRef, Session};
use crate::removed_versions;

/// What a handler returns.
pub enum Outcome<M> {
    /// The response.
    Respond(M),
    /// The response, and the file slices that its deferred records stand for.
    RespondWith(M, Vec<FileSlice>),
    /// The response, which the broker chose to delay for this long. The request metrics leave that time out.
    RespondDelayed(M, Duration),
    /// The response in another version than the request's.
    RespondAs(M, i16),
    /// The response, and then the connection ends.
    RespondLast(M),
    /// This outcome, and then the connection is throttled for this time, because the client has exceeded a quota.
    Throttle(Box<Outcome<M>>, Duration),
    /// No response, as with `acks=0`.
    Nothing,
    /// The connection must end.
    Close,
}

impl<M> Outcome<M> {
    /// The response, if there is one.
    pub fn response(&self) -> Option<&M> {
        match self {
            Outcome::Respond(response)
            | Outcome::RespondWith(response, _)
            | Outcome::RespondDelayed(response, _)
            | Outcome::RespondAs(response, _)
            | Outcome::RespondLast(response) => Some(response),
            Outcome::Throttle(outcome, _) => outcome.response(),
            Outcome::Nothing | Outcome::Close => None,
        }
    }

    /// Adds a throttle time, unless it is zero.
    pub fn and_pause(self, throttle: Duration) -> Outcome<M> {
        if throttle.is_zero() { self } else { Outcome::Throttle(Box::new(self), throttle) }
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
            Outcome::RespondDelayed(response, delay) => Outcome::RespondDelayed(response, *delay),
            Outcome::RespondAs(response, version) => Outcome::RespondAs(response, *version),
            Outcome::RespondLast(response) => Outcome::RespondLast(response),
            Outcome::Throttle(outcome, throttle) => Outcome::Throttle(Box::new(outcome.as_any()), *throttle),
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

/// Completes a request: applies its quotas, encodes the response and records the metrics.
pub struct Finish {
    node: NodeRef,
    session: Arc<Session>,
    api: Api,
    version: i16,
    /// It differs from `version` if the request was translated.
    sent_version: i16,
    correlation_id: i32,
    /// The length of the request's frame.
    bytes: usize,
    max_response_bytes: usize,
    started: Duration,
    /// Its first wait is for the connection's shared write (`api/first_poll.rs`), which counts as local time.
    writes_with_others: bool,
    /// The time until the request first waited, if it has: Kafka's local time.
    worked: Option<Duration>,
    /// What the request has used of its quotas. `None` if no quota applies to it.
    charge: Option<Charge>,
}

impl Finish {
    /// Must the connection's later requests wait for this one? Pipelined writes would otherwise start before the
    /// throttle time of its response begins. Fetches and heartbeats are parked, so they must not block the connection.
    pub(crate) fn blocks_later_requests(&self) -> bool {
        let Some(charge) = &self.charge else { return false };
        matches!(self.api, Api::Produce | Api::OffsetCommit) && charge.expects_throttle(&self.session)
    }

    /// Begins a piece of the request's work, which ends where the request is done or waits. Returns the time if a quota
    /// needs it.
    #[inline]
    pub(crate) fn begin_work(&self) -> Option<Duration> {
        let is_timed = self.charge.is_some() && self.node.quotas.limit(QuotaKey::RequestPercentage);
        is_timed.then(|| self.node.clock.monotonic())
    }

    /// Ends a piece of work. `began` comes from `begin_work`, and `waits` is true if the handler is not done.
    pub(crate) fn end_work(&mut self, began: Option<Duration>, waits: bool) {
        if let (Some(charge), Some(began)) = (&mut self.charge, began) {
            charge.add_work(self.node.clock.monotonic().saturating_sub(began));
        }

        if !waits || self.worked.is_some() {
            return;
        }
        // The wait for the shared write does not end the local time, but the next wait does.
        if self.writes_with_others {
            self.writes_with_others = false;
        } else {
            self.worked = Some(self.node.clock.monotonic().saturating_sub(self.started));
        }
    }

    pub fn answer<M: Message>(&self, mut outcome: Outcome<M>) -> Answer {
        self.respond(outcome.as_any())
    }

    /// Charges the request to its quotas, and encodes the response with the longer of their throttle time and the
    /// handler's.
    fn respond(&self, outcome: Outcome<&mut dyn AnyResponse>) -> Answer {
        let (outcome, mut throttle) = match outcome {
            Outcome::Throttle(outcome, throttle) => (*outcome, throttle),
            outcome => (outcome, Duration::ZERO),
        };
        if let Some(charge) = &self.charge {
            let has_response = !matches!(outcome, Outcome::Nothing);
            throttle = throttle.max(charge.record(&self.node, &self.session, self.api, has_response));
        }

        if throttle.is_zero() {
            return self.encode(outcome, throttle);
        }
        self.session.usage().add_throttle(throttle, self.node.clock.now_ms());
        Answer::Throttle(Box::new(self.encode(outcome, throttle)), throttle)
    }

    /// Encodes the response with `throttle` in its `throttle_time_ms`, and counts it in the request metrics. The caller
    /// arranges the throttling of the connection. A response that cannot be encoded closes the connection.
    fn encode(&self, outcome: Outcome<&mut dyn AnyResponse>, throttle: Duration) -> Answer {
        let is_last = matches!(outcome, Outcome::RespondLast(_));
        let delay = if let Outcome::RespondDelayed(_, delay) = outcome { delay } else { Duration::ZERO };
        // `slices` are the ranges of log files that are sent in the place of a response's records, without a copy.
        let (response, slices, version) = match outcome {
            Outcome::Respond(response) | Outcome::RespondLast(response) | Outcome::RespondDelayed(response, _) => {
                (response, Vec::new(), self.version)
            }
            Outcome::RespondWith(response, slices) => (response, slices, self.version),
            Outcome::RespondAs(response, version) => (response, Vec::new(), version),
            Outcome::Nothing => {
                self.record_metrics(throttle, delay);
                return Answer::Nothing;
            }
            // `respond` has removed the outer `Throttle`. A nested one is not supported, and closes the connection.
            Outcome::Close | Outcome::Throttle(..) => return Answer::Close,
        };

        if !throttle.is_zero() {
            response.set_throttle_time_ms(throttle.as_millis() as i32);
        }
        if self.is_counted() {
            self.node.metrics.requests.count_errors(self.api, |see| response.each_error(see));
        }

        let segments = match self.frame(response, version, &slices) {
            Ok(segments) => segments,
            Err(error) => return self.close_unencodable(&error, version),
        };
        self.record_metrics(throttle, delay);
        if is_last { Answer::Last(segments) } else { Answer::Send(segments) }
    }

    #[cold]
    fn close_unencodable(&self, error: &EncodeError, version: i16) -> Answer {
        if matches!(error, EncodeError::OverLimit(_)) {
            // This counts the response as rejected at the limit on its size.
            self.node.surveyed.rejections.note(&state_machine::limits::RESPONSE_SIZE);
        }

        static LINE: RateLimitedLog = RateLimitedLog::new();
        LINE.log(self.node.clock.monotonic(), |left_out| {
            tracing::error!(api = %self.api, version, %error, left_out, "cannot encode a response");
        });
        Answer::Close
    }

    /// Encodes the response with its length prefix and header, as the parts to send.
    fn frame(&self, response: &dyn AnyResponse, version: i16, slices: &[FileSlice]) -> Result<Segments, EncodeError> {
        let mut writer = wire::frame::begin_response(self.max_response_bytes, self.correlation_id, self.api, version)?;
        response.encode(&mut writer, version)?;
        writer.fill_length()?;

        // The client has sent a version that Kafka 4 has removed, so the response is translated back.
        if self.sent_version != self.version {
            let frame = removed_versions::translate_response(self.api, self.sent_version, &writer.into_bytes()?);
            return Ok(Segments::from_buf([ResponsePart::Bytes(frame)]));
        }
        if writer.is_contiguous() {
            return Ok(Segments::from_buf([ResponsePart::Bytes(writer.into_bytes()?)]));
        }
        Ok(writer.into_encoded().pieces.into_iter().filter_map(|piece| segment(piece, slices)).collect())
    }

    /// Returns false for the ApiVersions requests with which nodes probe each other. In the request metrics, they would
    /// hide those of clients.
    fn is_counted(&self) -> bool {
        self.api != Api::ApiVersions || !self.session.peer().is_peer()
    }

    fn record_metrics(&self, throttle: Duration, delay: Duration) {
        if !self.is_counted() {
            return;
        }
        let took = self.node.clock.monotonic().saturating_sub(self.started).saturating_sub(delay);
        let answered =
            Answered { version: self.sent_version, bytes: self.bytes, took, worked: self.worked, pause: throttle };
        self.node.metrics.requests.answered_to(self.session.peer().is_peer(), self.api, &answered);
    }
}

/// Resolves a piece of an encoded response. A deferred piece is the index of records that are sent from their file.
fn segment(piece: Piece, slices: &[FileSlice]) -> Option<ResponsePart> {
    match piece {
        Piece::Bytes(bytes) => Some(ResponsePart::Bytes(bytes)),
        Piece::Deferred(index) => slices.get(index as usize).cloned().map(ResponsePart::File),
    }
}

impl Context {
    /// Copies what the response needs, because the handler takes the context.
    pub fn finish(&self) -> Finish {
        Finish {
            node: self.node.share(),
            session: self.session.clone(),
            api: self.api,
            version: self.version(),
            sent_version: self.sent_version,
            correlation_id: self.header.correlation_id,
            bytes: self.bytes,
            // A request whose memory estimate is higher than the usual limit may use that estimate.
            max_response_bytes: self.node.memory.max_response_bytes.max(self.memory),
            started: self.started,
            writes_with_others: self.api == Api::Produce,
            worked: None,
            charge: Charge::of(self),
        }
    }
}
