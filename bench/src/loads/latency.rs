//! End-to-end latency at a fixed rate, open loop: from a record's scheduled time until a consumer has it.
//!
//! The schedule does not wait for the server. A record that a slow server delays is timed from its scheduled time, not
//! from its actual send. The partition is new and has one producer, so a record's offset gives its place in the
//! schedule, and the record need not carry a time.

use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::now_ms;
use super::produce::{Limit, Load, Shape};
use crate::failure::{Failure, Within};
use crate::leg::{Latency, Leg, Measurement};
use crate::raw::connection::Connection;
use crate::raw::fetch::FetchFrame;
use crate::raw::produce::{ProduceFrames, batch, batch_of};
use crate::servers::{Program, Server};
use crate::verify;
use crate::{floors, machine, pages};

/// Latency needs longer runs than throughput, so the leg lasts this many times as long.
const LONGER: u32 = 3;
/// The consumer waits on the server before the first record is sent.
const HEAD_START: Duration = Duration::from_millis(100);
/// The last record must arrive within this time after it was due.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(60);
/// A virtual machine's timer fires about 30 µs late, which is the generator's latency and not the server's. So the
/// sender wakes this much before a record is due, and spins.
const AWAKE: Duration = Duration::from_micros(80);
/// The retry interval for bytes that the socket did not accept.
const RETRY: Duration = Duration::from_micros(100);
/// The highest latency that the histogram can record.
const LONGEST_NS: u64 = 120_000_000_000;
const FETCH_BYTES: i32 = 1 << 20;
/// The number of records that precede the measured ones.
const PRIMING_RECORDS: u64 = 100;

/// The load of a second producer, which writes to its own topic as fast as the server allows.
const BESIDE: Shape = Shape { value_bytes: 1024, batch_bytes: 1_000_000, partitions: 1, depth: 5 };
/// It writes no more than this. Records that come after its end do not count.
const BESIDE_BYTES: u64 = 30_000_000_000;
/// Its head start, in which it fills the memory that the kernel allows for dirty pages.
const BESIDE_FIRST: Duration = Duration::from_secs(4);

/// The same beside a producer that keeps the disk busy.
pub fn run_beside_writer(leg: &Leg<'_>, records_per_second: u64, value_bytes: usize) -> Result<Measurement, Failure> {
    leg.with_named_topic(format!("beside-{}", leg.number), 1, |topic| {
        let mut connection = leg.connect()?;
        let mut load = Load::prepare(topic, &BESIDE)?;
        let primed = load.prime(&mut connection)?;
        let limit = Limit { duration: BESIDE_FIRST + HEAD_START + leg.duration * LONGER, bytes: BESIDE_BYTES };
        load.hold_pages(leg, limit)?;
        thread::scope(|scope| {
            let writer = scope.spawn(|| load.run(&mut connection, limit));
            thread::sleep(BESIDE_FIRST);
            let measured = run_while(leg, records_per_second, value_bytes, &|| !writer.is_finished());
            let written = writer.join().map_err(|_| Failure::new("the other producer panicked"))?;
            let written = written.within("the other producer")?;
            let records = primed.records_per_partition + written.records_per_partition;
            verify::partition(&mut leg.connect()?, topic, 0, records).within("verification")?;
            measured.map(|it| Measurement { written_bytes: it.written_bytes + written.bytes, ..it })
        })
    })
}

/// One record a request, this many a second: one connection produces with acks=1, another waits in Fetch.
pub fn run(leg: &Leg<'_>, records_per_second: u64, value_bytes: usize) -> Result<Measurement, Failure> {
    let ballast = leg.ballast(pages::LEAST)?;
    ballast.make_room_for(records(leg, records_per_second) * value_bytes as u64).within("freeing pages")?;
    run_while(leg, records_per_second, value_bytes, &|| true)
}

/// The same, and then through a bare relay.
pub fn run_beside_floor(leg: &Leg<'_>, records_per_second: u64, value_bytes: usize) -> Result<Measurement, Failure> {
    let measured = run(leg, records_per_second, value_bytes)?;
    let period = Duration::from_nanos(1_000_000_000 / records_per_second);
    let relayed = floors::relay_us(&leg.scratch.directory().join("relay"), value_bytes, period, AWAKE);
    Ok(Measurement { bare_server_us: relayed.within("measuring a bare relay")?, ..measured })
}

/// The same, with busy polling on a Vltava server of its own. Kafka has no such setting, and uses its warm server.
pub fn run_polling(leg: &Leg<'_>, records_per_second: u64, value_bytes: usize) -> Result<Measurement, Failure> {
    let Program::Vltava(_) = leg.program else { return run(leg, records_per_second, value_bytes) };
    let server = Server::start_with(leg.program, leg.scratch.place("polling")?, "vltava.idle.poll.us=1000\n")?;
    run(&Leg { server: &server, ..*leg }, records_per_second, value_bytes)
}

/// The number of records in a leg.
fn records(leg: &Leg<'_>, per_second: u64) -> u64 {
    (leg.duration * LONGER).as_millis() as u64 * per_second / 1000
}

/// Whether a record that arrives now is measured.
type Counts<'a> = &'a (dyn Fn() -> bool + Sync);

fn run_while(
    leg: &Leg<'_>,
    records_per_second: u64,
    value_bytes: usize,
    counts: Counts<'_>,
) -> Result<Measurement, Failure> {
    leg.with_topic(1, |topic| {
        let batch = batch(value_bytes, 0, now_ms())?;
        let mut frames = ProduceFrames::new(topic, 1, &batch, 1)?;
        let mut producer = leg.connect()?;
        let mut consumer = leg.connect()?;
        let primed = prime(&mut producer, &mut frames)?;
        let total = records(leg, records_per_second);
        let meter = leg.meter()?;
        let schedule = Schedule {
            batch_records: 1,
            begin: Instant::now() + HEAD_START,
            period: Duration::from_nanos(1_000_000_000 / records_per_second),
            total,
            first_offset: primed,
        };
        let (sent, received) = thread::scope(|scope| {
            let reader = scope.spawn(|| receive(&mut consumer, topic, &schedule, counts));
            let sent = send(&mut producer, &mut frames, &schedule);
            (sent, reader.join())
        });
        let usage = meter.stop()?;
        let lateness = quantiles(&sent.within("the producer")?);
        let histogram = received.map_err(|_| Failure::new("the consumer panicked"))?.within("the consumer")?;
        verify::partition(&mut producer, topic, 0, primed + total).within("verification")?;
        let bytes = total * batch.len() as u64;
        Ok(Measurement {
            requests: total,
            records: total,
            bytes,
            written_bytes: bytes + primed * batch.len() as u64,
            latency: quantiles(&histogram),
            lateness,
            ..Measurement::of(usage)
        })
    })
}

/// Produces records of 100 bytes on one connection, and reads them on another, which may lead to a copy of the topic.
pub fn between(
    producer: &mut Connection,
    consumer: &mut Connection,
    topic: &str,
    records_per_second: u64,
    batch_records: u64,
    records: u64,
) -> Result<Latency, Failure> {
    let mut frames = ProduceFrames::new(topic, 1, &batch_of(batch_records as usize, 100, now_ms())?, 1)?;
    let first_offset = FetchFrame::new(topic, 0, 1)?.ask(consumer, 0)?.high_watermark as u64;
    let (period, total) =
        (Duration::from_nanos(batch_records * 1_000_000_000 / records_per_second), records / batch_records);
    let schedule = Schedule { begin: Instant::now() + HEAD_START, period, total, first_offset, batch_records };
    thread::scope(|scope| {
        let reader = scope.spawn(|| receive(consumer, topic, &schedule, &|| true));
        send(producer, &mut frames, &schedule).within("the producer")?;
        Ok(quantiles(&reader.join().map_err(|_| Failure::new("the consumer panicked"))?.within("the consumer")?))
    })
}

/// Sends some records one by one, so that the topic's files exist before the schedule begins. Returns their number.
fn prime(connection: &mut Connection, frames: &mut ProduceFrames) -> Result<u64, Failure> {
    let mut answered = 0;
    while answered < PRIMING_RECORDS {
        frames.send(connection, 1)?;
        answered += frames.take_answers(connection)?;
    }
    Ok(answered)
}

struct Schedule {
    begin: Instant,
    period: Duration,
    total: u64,
    first_offset: u64,
    /// This many records are sent together, and count as one when the last has arrived.
    batch_records: u64,
}

impl Schedule {
    /// When this record should be sent.
    fn moment(&self, number: u64) -> Instant {
        self.begin + Duration::from_nanos(self.period.as_nanos() as u64 * number)
    }

    /// How many records should have been sent by now.
    fn due(&self, now: Instant) -> u64 {
        match now.checked_duration_since(self.begin) {
            None => 0,
            Some(since) => self.total.min((since.as_nanos() / self.period.as_nanos()) as u64 + 1),
        }
    }
}

/// Sends on schedule and never waits for the server. It reads the available responses before a record is due, because
/// afterwards the server needs the CPU. Returns how late each record was sent.
fn send(
    connection: &mut Connection,
    frames: &mut ProduceFrames,
    schedule: &Schedule,
) -> Result<Histogram<u64>, Failure> {
    let mut lateness = histogram()?;
    machine::sharpen_timer();
    connection.set_nonblocking(true)?;
    let mut waiting = Vec::new();
    let (mut sent, mut answered) = (0, 0);
    while sent < schedule.total || !waiting.is_empty() {
        let next = if waiting.is_empty() { schedule.moment(sent) } else { Instant::now() + RETRY };
        thread::sleep(next.saturating_duration_since(Instant::now() + AWAKE));
        while connection.try_receive()? {
            answered += frames.take_ready_answers(connection)?;
        }
        while Instant::now() < next {
            std::hint::spin_loop();
        }
        let now = Instant::now();
        let due = schedule.due(now);
        frames.write_to(&mut waiting, (due - sent) as usize);
        let taken = connection.try_send(&waiting)?;
        waiting.drain(..taken);
        (sent..due).for_each(|number| lateness.saturating_record((now - schedule.moment(number)).as_nanos() as u64));
        sent = due;
    }
    connection.set_nonblocking(false)?;
    while answered < schedule.total {
        answered += frames.take_answers(connection)?;
    }
    Ok(lateness)
}

fn receive(
    connection: &mut Connection,
    topic: &str,
    schedule: &Schedule,
    counts: Counts<'_>,
) -> Result<Histogram<u64>, Failure> {
    let mut histogram = histogram()?;
    let mut fetch = FetchFrame::new(topic, 0, FETCH_BYTES)?;
    let deadline = schedule.moment(schedule.total) + ARRIVAL_TIMEOUT;
    let (mut next, mut offset) = (0, schedule.first_offset);
    while next < schedule.total {
        let fetched = fetch.ask(connection, offset as i64)?;
        let now = Instant::now();
        for batch in fetched.batches() {
            offset = offset.max(batch?.next_offset() as u64);
            let behind = (offset - schedule.first_offset) / schedule.batch_records;
            for number in (next..behind.min(schedule.total)).filter(|_| counts()) {
                let latency = now.saturating_duration_since(schedule.moment(number));
                histogram.saturating_record(latency.as_nanos() as u64);
            }
            next = next.max(behind);
        }
        if now > deadline {
            return Err(Failure::new(format!("{next} of {} records have come", schedule.total)));
        }
    }
    if histogram.is_empty() { Err(Failure::new("no record came while it counted")) } else { Ok(histogram) }
}

fn histogram() -> Result<Histogram<u64>, Failure> {
    Histogram::new_with_bounds(1, LONGEST_NS, 3).map_err(|error| Failure::new(error.to_string()))
}

fn quantiles(histogram: &Histogram<u64>) -> Latency {
    let at = |quantile| histogram.value_at_quantile(quantile) as f64 / 1000.0;
    Latency { p50_us: at(0.5), p99_us: at(0.99), p999_us: at(0.999) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedule_counts_the_due_records() {
        let begin = Instant::now();
        let schedule =
            Schedule { begin, period: Duration::from_micros(500), total: 4, first_offset: 0, batch_records: 1 };
        assert_eq!(schedule.due(begin), 1);
        assert_eq!(schedule.due(begin + Duration::from_micros(499)), 1);
        assert_eq!(schedule.due(schedule.moment(2)), 3);
        assert_eq!(schedule.due(begin + Duration::from_secs(1)), 4);
    }

    #[test]
    fn nothing_is_due_before_the_beginning() {
        let now = Instant::now();
        let schedule = Schedule {
            begin: now + Duration::from_secs(1),
            period: Duration::from_micros(500),
            total: 4,
            first_offset: 0,
            batch_records: 1,
        };
        assert_eq!(schedule.due(now), 0);
    }

    #[test]
    fn quantiles_are_microseconds() {
        let mut histogram = Histogram::new_with_bounds(1, LONGEST_NS, 3).unwrap();
        histogram.record_n(50_000, 990).unwrap();
        histogram.record_n(2_000_000, 10).unwrap();
        let latency = quantiles(&histogram);
        assert_eq!(latency.p50_us.round(), 50.0);
        assert_eq!(latency.p99_us.round(), 50.0);
        assert!((latency.p999_us - 2000.0).abs() < 5.0);
    }
}
