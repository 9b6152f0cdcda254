//! A topic as server-sent events. An event's id holds the next offset of every partition, so a client can resume at
//! any proxy. The stream's task polls only when the server has taken the previous chunk.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http_server::{HttpError, Operation, Resource};
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::Instant;
use vltava_client::{Consumer, ConsumerRecord, OffsetReset, OffsetSpec, TopicDescription, TopicPartition};

use crate::budget::BUDGET_RETRY_PAUSE;
use crate::call::{Call, check_topic, response};
use crate::error::{Code, Error, Result};
use crate::format::{Format, Printer};
use crate::json::push_number;
use crate::metadata::describe_topic;
use crate::prefetch::{Prefetch, detached};

const MEDIA_TYPE: &str = "text/event-stream";
const LAST_EVENT_ID: &str = "last-event-id";
/// With more partitions, only the last event of a chunk has an id.
const MAX_PARTITIONS_PER_EVENT: usize = 32;
const CHUNK_BYTES: usize = 64 << 10;
/// How often a stream sends a comment, which keeps connections open, and looks for new partitions.
const TICK: Duration = Duration::from_secs(10);

struct Stream {
    call: Call,
    consumer: Consumer,
    printer: Printer,
    /// Whether the stream follows all partitions, including those that are added later.
    is_whole_topic: bool,
    /// By partition, the offset after the last event.
    next: BTreeMap<i32, i64>,
    /// The start of the topic's id, which ends each event id.
    tag: String,
    /// Polled records that are not sent yet.
    records: VecDeque<ConsumerRecord>,
    /// Charges them to the memory budget, and drops them when the client is too slow.
    prefetch: Prefetch,
    next_tick: Instant,
    /// Counts the stream against `event.streams.max`.
    _slot: OwnedSemaphorePermit,
}

/// Starts a stream from the client's last event id, or else from the position in `from`.
pub(crate) async fn follow(call: Call) -> Result<Response> {
    // The route's first parameter is the topic's name.
    let topic = call.parameter(0);
    check_topic(topic)?;
    // The brokers would reject only the fetch, and a browser reconnects for ever unless the status is an error. So the
    // proxy checks the ACL for every caller.
    call.who.caller.require(Operation::Read, Resource::topic(topic)).map_err(|error| Code::Forbidden.with(error))?;

    let format = call.query.get("format").map_or(Ok(Format::Json), Format::parse)?;
    let only_partition: Option<i32> = call.query.number("partition")?;
    let last_id = call.header(LAST_EVENT_ID).or(call.query.get("last_event_id")).filter(|id| !id.is_empty());
    let (mut next, last_tag) = last_id.map(parse_id).transpose()?.unwrap_or_default();
    // `start` applies only to partitions without an offset in `next`. With an id, such a partition was added after that
    // id, so it is read from its beginning.
    let start = match call.query.get("from").unwrap_or("latest") {
        "latest" if last_id.is_none() => OffsetSpec::Latest,
        "latest" | "earliest" => OffsetSpec::Earliest,
        _ => return Err(Code::Invalid.with("`from` is latest or earliest")),
    };

    let slot = call.shared.event_streams.clone().try_acquire_owned();
    let slot = slot.map_err(|_| call.shared.monitor.at_limit("event.streams.max"))?;
    // This fails with 429 if the proxy's memory budget is too low for a large response.
    call.shared.budget.check()?;

    let clients = call.clients()?;
    let described = describe_topic(&call, &clients.admin, topic).await?;
    let count = described.partitions.len() as i32;
    let tag = tag_of(&described);
    // The id's offsets belong to a deleted topic with the same name.
    if last_tag.is_some_and(|last| last != tag) {
        next.clear();
    }

    let partitions = Vec::from_iter(
        (0..count).filter(|partition| only_partition.is_none_or(|only_partition| only_partition == *partition)),
    );
    if partitions.is_empty() {
        return Err(Code::NoPartition.with("the topic has no such partition"));
    }
    next.retain(|partition, _| partitions.binary_search(partition).is_ok());

    let mut config = clients.consumer(&call.who);
    // If retention has deleted the next offset, the stream continues at the oldest record.
    config.offset_reset = OffsetReset::Earliest;
    config.allow_auto_create_topics = false;
    config.auto_commit = false;
    let mut consumer = Consumer::new(config)?;
    let mut stream = Stream {
        prefetch: Prefetch::new(call.shared.budget.clone(), &mut consumer),
        consumer,
        printer: clients.printer(format)?,
        is_whole_topic: only_partition.is_none(),
        next,
        tag,
        records: VecDeque::new(),
        next_tick: Instant::now() + tick(&call),
        _slot: slot,
        call,
    };

    stream.assign(partitions, start).await?;
    // The first event has only an id, so a client that reconnects before any record resumes from here.
    let mut first = Vec::new();
    stream.write_id(&mut first);
    first.push(b'\n');

    // The task below fills this channel, and the response's body empties it. The task ends when the proxy stops, when
    // the client disconnects, or after an error.
    let (sender, mut receiver) = mpsc::channel(1);
    // The new channel has free capacity.
    let _ = sender.try_send(Bytes::from(first));

    let shared = stream.call.shared.clone();
    let stopping = shared.stopping.clone();
    shared.spawn(async move {
        tokio::select! {
            () = stopping.cancelled() => {}
            () = sender.closed() => {}
            () = stream.run(&sender) => {}
        }
    });

    let chunks = futures_util::stream::poll_fn(move |context| {
        receiver.poll_recv(context).map(|chunk| chunk.map(Ok::<_, Infallible>))
    });
    Ok(event_stream(Body::from_stream(chunks)))
}

fn event_stream(body: Body) -> Response {
    let mut response = response(StatusCode::OK, MEDIA_TYPE, body);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // Otherwise nginx holds events back.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// The response to a stream that cannot start. A browser reconnects after the end of a stream, but never after an error
/// status. So a retriable failure is sent as the only event of a stream.
pub(crate) fn refuse(error: Error, request: &HeaderMap) -> Response {
    let is_browser = request.get(header::ACCEPT).is_some_and(|accepted| accepted == MEDIA_TYPE);
    let is_server_error = HttpError::new(error.code, "").status().is_server_error();
    // `AtLimit` has the status 429, which any client but a browser gets as it is.
    if !(is_server_error || (is_browser && error.is(Code::AtLimit))) {
        return error.into_response();
    }

    // A client may forget its position at an event without an id.
    let id = request.get(LAST_EVENT_ID).map(|id| [b"id: ", id.as_bytes(), b"\n"].concat());
    event_stream([id.unwrap_or_default(), failure_event(&error)].concat().into())
}

fn failure_event(error: &Error) -> Vec<u8> {
    event("failure", &json!({"error_code": error.code, "message": &*error.message}))
}

/// The interval between comments. It stays well below the idle timeout, which would close the connection.
fn tick(call: &Call) -> Duration {
    TICK.min(call.shared.config.http.server.limits.idle_timeout / 3)
}

/// The start of the topic's id. It shows that offsets are those of a deleted topic with the same name.
fn tag_of(topic: &TopicDescription) -> String {
    topic.id.to_string().chars().take(8).collect()
}

/// Returns the offsets and the topic's tag, which a caller that makes its own id may omit.
/// An id looks like `0:12,1:7@TAG`.
fn parse_id(id: &str) -> Result<(BTreeMap<i32, i64>, Option<String>)> {
    let (id, tag) = id.split_once('@').map_or((id, None), |(offsets, tag)| (offsets, Some(tag.to_owned())));
    let entry = |text: &str| {
        let (partition, offset) = text.split_once(':')?;
        Some((partition.parse().ok()?, offset.parse().ok().filter(|offset| *offset >= 0)?))
    };
    let entries: Option<_> = id.split(',').map(entry).collect();
    entries
        .map(|entries| (entries, tag))
        .ok_or_else(|| Code::BadRequest.with("Last-Event-ID must be the id of an event, such as 0:12,1:7"))
}

fn event(name: &str, data: &Value) -> Vec<u8> {
    format!("event: {name}\ndata: {data}\n\n").into_bytes()
}

impl Stream {
    fn partition(&self, number: i32) -> TopicPartition {
        TopicPartition::new(self.call.parameter(0), number)
    }

    /// Reads these partitions from `next`, or else from `start`.
    async fn assign(&mut self, partitions: Vec<i32>, start: OffsetSpec) -> Result<()> {
        // The seek below fetches them again.
        self.records.clear();
        let new = partitions.iter().filter(|number| !self.next.contains_key(number));
        // Only the partitions without an offset need a lookup.
        let new = Vec::from_iter(new.map(|number| (self.partition(*number), start)));
        let admin = self.call.clients()?.admin.clone();
        for (partition, listed) in admin.list_offsets(new, self.call.shared.config.consumer.isolation_level).await {
            self.next.insert(partition.partition, listed?.offset.unwrap_or(0));
        }
        let positions = Vec::from_iter(self.next.iter().map(|(number, offset)| (self.partition(*number), *offset)));
        self.consumer.assign(positions.iter().map(|(partition, _)| partition.clone()))?;
        Ok(positions.iter().try_for_each(|(partition, offset)| self.consumer.seek(partition, *offset))?)
    }

    /// Sends chunks until an error, which becomes the last event.
    async fn run(&mut self, chunks: &mpsc::Sender<Bytes>) {
        while let Ok(permit) = self.wait_for(chunks.reserve()).await {
            // The client has taken a chunk, so the fetched records are kept longer.
            self.prefetch.renew();
            match self.next_chunk().await {
                Ok(chunk) if chunk.is_empty() => {}
                Ok(chunk) => permit.send(chunk),
                Err(error) => return permit.send(failure_event(&error).into()),
            }
        }
    }

    /// Awaits `event`, and meanwhile keeps the fetched records within the budget.
    async fn wait_for<T>(&mut self, event: impl Future<Output = T>) -> T {
        let mut event = std::pin::pin!(event);
        loop {
            self.prefetch.charge_or_drop(&mut self.consumer, &mut self.records);
            tokio::select! {
                biased;
                result = &mut event => return result,
                // The next round charges a fetch that has arrived, or drops records that have become too old.
                // `receive_fetch` returns false at once if no fetch is in flight, which disables its branch.
                true = self.consumer.receive_fetch() => {}
                () = self.prefetch.expired() => {}
            }
        }
    }

    /// Waits for records or the next tick, and returns the events for them. The chunk is empty if the records were
    /// dropped meanwhile.
    async fn next_chunk(&mut self) -> Result<Bytes> {
        let mut out = Vec::new();
        while self.records.is_empty() && out.is_empty() {
            if Instant::now() >= self.next_tick {
                // A retriable failure does not end the stream, because the next tick looks again.
                self.follow_topic()
                    .await
                    .or_else(|error| if error.is(Code::Retriable) { Ok(()) } else { Err(error) })?;
                self.next_tick = Instant::now() + tick(&self.call);
                // A line that starts with a colon is a comment, which clients ignore.
                out.extend_from_slice(b":\n\n");
            } else {
                let polled = self.consumer.poll(self.next_tick.saturating_duration_since(Instant::now())).await?;
                // `detached` copies a record, so that it does not keep the whole fetch response allocated.
                self.records.extend(polled.into_iter().map(detached));
                self.prefetch.renew();
                if self.may_be_recreated() {
                    self.follow_topic().await?;
                }
            }

            // These offsets were gone before the stream could read them, usually by retention.
            for (partition, offset, count) in self.consumer.take_skipped() {
                out.extend(event(
                    "skipped",
                    &json!({"partition": partition.partition, "offset": offset, "count": count}),
                ));
            }
        }

        // A chunk is charged whatever the limit is, so slow clients must not all get one. The stream waits until the
        // memory budget has room.
        let has_records = !self.records.is_empty();
        while has_records && self.call.shared.budget.check().is_err() {
            self.wait_for(tokio::time::sleep(BUDGET_RETRY_PAUSE)).await;
        }

        // A stream outlives its request's checks, and the token may have expired or the ACL may be gone. `who.require`
        // checks the ACL only if the proxy fetches on the caller's behalf, so that the brokers cannot check it.
        self.call.who.verify_again(&self.call.shared).await?;
        self.call.who.require(Operation::Read, Resource::topic(self.call.parameter(0)))?;

        while let Some(record) = self.records.pop_front() {
            self.write_data(&record, &mut out).await?;
            self.next.insert(record.partition.partition, record.offset + 1);
            let is_last = self.records.is_empty() || out.len() >= CHUNK_BYTES;
            // An id lists every partition, so with many of them it would outweigh the records.
            if is_last || self.next.len() <= MAX_PARTITIONS_PER_EVENT {
                self.write_id(&mut out);
            }
            out.push(b'\n');
            self.call.shared.monitor.counters.streamed.add(1);
            if is_last {
                break;
            }
        }
        // `hold` charges the chunk to the memory budget until the server has written it.
        Ok(self.call.shared.budget.reader_charge().hold(out))
    }

    /// Writes the `data` line of a record. One that cannot be decoded becomes an event `undecodable`, in base64.
    async fn write_data(&mut self, record: &ConsumerRecord, out: &mut Vec<u8>) -> Result<()> {
        let start = out.len();
        out.extend_from_slice(b"data: ");
        match self.printer.print(record, out).await {
            Ok(()) => {}
            Err(error) if error.is(Code::Undecodable) => {
                out.truncate(start);
                out.extend_from_slice(b"event: undecodable\ndata: ");
                self.printer.print_undecoded(record, &error, out).await;
            }
            Err(error) => return Err(error),
        }
        // The printer leaves the object open.
        out.extend_from_slice(b"}\n");
        Ok(())
    }

    /// Writes the line `id: PARTITION:OFFSET,...@TAG`.
    fn write_id(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"id: ");
        for (partition, offset) in &self.next {
            push_number(out, *partition);
            out.push(b':');
            push_number(out, *offset);
            out.push(b',');
        }
        out.pop();
        out.push(b'@');
        out.extend_from_slice(self.tag.as_bytes());
        out.push(b'\n');
    }

    /// Whether a polled record may be from a recreated topic: it is before the expected offset, or that offset is 0 and
    /// so shows nothing. The consumer moves to the start of such a topic by itself. Its records must not get the old
    /// topic's tag, because they would be delivered again when the tag changes.
    fn may_be_recreated(&self) -> bool {
        self.records.iter().any(|record| {
            self.next.get(&record.partition.partition).is_none_or(|next| *next == 0 || record.offset < *next)
        })
    }

    /// Reads new partitions, and all of a recreated topic, from their start.
    async fn follow_topic(&mut self) -> Result<()> {
        let admin = self.call.clients()?.admin.within(tick(&self.call));
        let topic = describe_topic(&self.call, &admin, self.call.parameter(0)).await?;
        let partitions = match self.is_whole_topic {
            true => Vec::from_iter(0..topic.partitions.len() as i32),
            false => self.next.keys().copied().collect(),
        };
        if self.tag != tag_of(&topic) {
            self.tag = tag_of(&topic);
            self.next.clear();
        }
        if partitions.len() > self.next.len() {
            self.assign(partitions, OffsetSpec::Earliest).await?;
        }
        Ok(())
    }
}
