//! `BareCluster`: three threads that do only the necessary work for compressed, replicated batches with two readers.
//!
//! ```text
//! producer ── batch ──▶ leader ── batch ──▶ 2 followers    check the CRC and append
//!          ◀── ack ───    │    ◀── ack ───
//!                         └──── sendfile ──▶ 2 readers     decompress, and send their next fetch
//! ```
//!
//! Each node leads a third of the partitions and follows the others. The leader checks the CRC, decompresses and reads
//! the records with the broker's own function, and appends the batch. There is no Kafka protocol, index, producer
//! state, timer, group or quorum. A frame is its payload's length, a partition and the payload. The connection implies
//! its kind.
//!
//! The producer replays batches that a real client has sent, at their recorded times. That keeps their size, content
//! and bursts.

#[cfg(target_os = "linux")]
mod node;

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use batch::{Batches, DecompressionLimit, UnpackedRecords};

use crate::failure::{Failure, Within};
use crate::meter::threads::{self, Threads};
use crate::raw::cluster::wait_until;

const NODES: usize = 3;
const FOLLOWERS: usize = NODES - 1;
const READERS: usize = 2;
const HEADER_BYTES: usize = 8;
/// An acknowledgement or a fetch request.
const EMPTY_FRAME: [u8; HEADER_BYTES] = [0; HEADER_BYTES];
/// The limit of an idempotent producer.
const MAX_IN_FLIGHT: usize = 5;
/// Two nodes that block in writes to each other fail after this time.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Batches that a producer has sent.
pub struct Recording {
    partitions: usize,
    duration: Duration,
    /// In the order of their times.
    batches: Vec<Recorded>,
}

struct Recorded {
    timestamp_ms: i64,
    partition: usize,
    frame: Vec<u8>,
}

impl Recording {
    /// An empty recording of a run with this duration.
    pub fn new(partitions: usize, duration: Duration) -> Recording {
        Recording { partitions, duration, batches: Vec::new() }
    }

    /// Adds a stored batch that was sent at this time.
    pub fn add(&mut self, partition: usize, timestamp_ms: i64, batch: &[u8]) {
        // A producer sends the base offset 0, which is outside the CRC.
        let base_offset = 0_i64.to_be_bytes();
        let frame = [&header(batch.len(), partition)[..], &base_offset, &batch[base_offset.len()..]].concat();
        let index = self.batches.partition_point(|it| it.timestamp_ms <= timestamp_ms);
        self.batches.insert(index, Recorded { timestamp_ms, partition, frame });
    }

    /// The frames for one leader with their times since the start. The recording repeats to fill the duration.
    fn schedule(&self, leader: usize, duration: Duration) -> impl Iterator<Item = (Duration, &[u8])> {
        let repetitions = duration.div_duration_f64(self.duration).ceil() as u32;
        let frames = (0..repetitions).flat_map(move |repetition| {
            self.batches.iter().filter(move |it| it.partition * NODES / self.partitions == leader).map(move |it| {
                let offset = Duration::from_millis(it.timestamp_ms.abs_diff(self.batches[0].timestamp_ms));
                (self.duration * repetition + offset, &it.frame[..])
            })
        });
        frames.take_while(move |(due, _)| *due < duration)
    }
}

/// What is at the other end of a node's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Peer {
    Producer,
    Leader,
    Follower,
    Reader,
}

/// Running nodes and readers. They exit when this is dropped.
pub struct BareCluster {
    producers: Vec<TcpStream>,
    nodes: Vec<JoinHandle<Result<(), Failure>>>,
    threads: Threads,
    /// Batches that one of the readers has yet to receive, counted for each reader.
    unread: Arc<AtomicU64>,
}

impl BareCluster {
    /// Starts the nodes, with their files in this directory.
    pub fn start(directory: &Path, partitions: usize) -> Result<BareCluster, Failure> {
        let mut connections: [Vec<(Peer, TcpStream)>; NODES] = Default::default();
        let mut producers = Vec::new();
        let unread = Arc::new(AtomicU64::new(0));
        for leader in 0..NODES {
            let (producer, socket) = connected()?;
            producers.push(producer);
            connections[leader].push((Peer::Producer, socket));
            for distance in 1..=FOLLOWERS {
                let (to_follower, to_leader) = connected()?;
                connections[leader].push((Peer::Follower, to_follower));
                connections[(leader + distance) % NODES].push((Peer::Leader, to_leader));
            }
            for _ in 0..READERS {
                let (reader, socket) = connected()?;
                connections[leader].push((Peer::Reader, socket));
                let unread = Arc::clone(&unread);
                thread::spawn(move || read(reader, &unread));
            }
        }

        let mut nodes = Vec::new();
        let mut ids = Vec::new();
        for connections in connections {
            let files = (0..partitions).map(|_| super::unnamed_file(directory)).collect::<io::Result<Vec<_>>>();
            let files = files.within("creating a bare node's files")?;
            let (sender, id) = mpsc::channel();
            nodes.push(thread::spawn(move || {
                // The receiver waits for this.
                let _ = sender.send(threads::current_id());
                node::serve(connections, files)
            }));
            ids.push(id.recv().map_err(|_| Failure::new("a bare node did not start"))??);
        }
        Ok(BareCluster { producers, nodes, threads: Threads::Own(ids), unread })
    }

    /// The nodes' threads, without those of their clients.
    pub fn threads(&self) -> &Threads {
        &self.threads
    }

    /// Sends the recording for this duration. Returns the number of batches, once both readers have all of them.
    pub fn replay(&self, recording: &Recording, duration: Duration) -> Result<u64, Failure> {
        let begin = Instant::now();
        let sent = thread::scope(|scope| {
            let mut producers = Vec::new();
            for (leader, socket) in self.producers.iter().enumerate() {
                producers.push(scope.spawn(move || self.produce(socket, begin, recording.schedule(leader, duration))));
            }
            let results = producers.into_iter().map(|it| it.join().unwrap_or(Err(io::Error::other("it panicked"))));
            results.sum::<io::Result<u64>>().within("the bare nodes' producer")
        })?;
        wait_until("the bare nodes' readers have every batch", || Ok(self.unread.load(Ordering::Relaxed) == 0))?;
        Ok(sent)
    }

    /// Stops the nodes, and returns the error of one that had failed.
    pub fn stop(self) -> Result<(), Failure> {
        drop(self.producers);
        let mut results = self.nodes.into_iter().map(|it| it.join().unwrap_or(Err(Failure::new("it panicked"))));
        results.try_for_each(|result| result.within("a bare node"))
    }

    fn produce<'a>(
        &self,
        mut socket: &TcpStream,
        begin: Instant,
        schedule: impl Iterator<Item = (Duration, &'a [u8])>,
    ) -> io::Result<u64> {
        let mut acknowledgements = [0; MAX_IN_FLIGHT * HEADER_BYTES];
        let mut in_flight = 0;
        let mut sent = 0;
        for (due, frame) in schedule {
            if in_flight == MAX_IN_FLIGHT || begin.elapsed() < due {
                socket.read_exact(&mut acknowledgements[..in_flight * HEADER_BYTES])?;
                in_flight = 0;
                thread::sleep(due.saturating_sub(begin.elapsed()));
            }
            self.unread.fetch_add(READERS as u64, Ordering::Relaxed);
            socket.write_all(frame)?;
            in_flight += 1;
            sent += 1;
        }
        socket.read_exact(&mut acknowledgements[..in_flight * HEADER_BYTES])?;
        Ok(sent)
    }
}

/// Fetches until the node closes the connection. Like librdkafka, it decompresses a response before its next fetch.
fn read(mut socket: TcpStream, unread: &AtomicU64) -> Result<(), Failure> {
    let mut header = EMPTY_FRAME;
    let mut payload = Vec::new();
    let mut records = UnpackedRecords::default();
    loop {
        socket.write_all(&EMPTY_FRAME)?;
        socket.read_exact(&mut header)?;
        payload.resize(parse_header(header).0, 0);
        socket.read_exact(&mut payload)?;

        for batch in Batches::new(&payload) {
            let batch = batch?;
            batch.check_crc()?;
            records.of(&batch, DecompressionLimit::for_stored(payload.len()))?;
            unread.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

fn connected() -> io::Result<(TcpStream, TcpStream)> {
    let (near, far) = super::connected()?;
    near.set_write_timeout(Some(WRITE_TIMEOUT))?;
    far.set_write_timeout(Some(WRITE_TIMEOUT))?;
    Ok((near, far))
}

fn header(payload_bytes: usize, partition: usize) -> [u8; HEADER_BYTES] {
    ((payload_bytes as u64) << 32 | partition as u64).to_be_bytes()
}

/// The payload's length and the partition.
fn parse_header(header: [u8; HEADER_BYTES]) -> (usize, usize) {
    let fields = u64::from_be_bytes(header);
    ((fields >> 32) as usize, fields as u32 as usize)
}

#[cfg(not(target_os = "linux"))]
mod node {
    pub(super) fn serve(_: Vec<(super::Peer, super::TcpStream)>, _: Vec<std::fs::File>) -> Result<(), super::Failure> {
        Err(super::Failure::new("it needs Linux"))
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use batch::{BatchBuilder, Codec, Compression};

    use super::*;
    use crate::scratch::Scratch;

    const PARTITIONS: usize = 6;
    const DURATION: Duration = Duration::from_millis(20);

    /// Up to 150 kB that do not compress, so that frames arrive in pieces and several arrive together.
    fn generated_batch(seed: u64) -> Result<Vec<u8>, Failure> {
        let mut state = seed;
        let mut next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            state >> 33
        };
        let value: Vec<u8> = (0..next() % 150_000).map(|_| next() as u8).collect();
        let mut builder = BatchBuilder::new(seed as i64).compression(Compression::new(Codec::Lz4));
        builder.append(1, Some(b"key"), Some(&value), &[]);
        Ok(builder.build()?.to_vec())
    }

    fn scratch(name: &str) -> Result<Scratch, Failure> {
        Scratch::create(&std::env::temp_dir().join(name), 0, None)
    }

    #[test]
    fn both_readers_get_every_batch_of_a_repeated_recording() {
        let scratch = scratch("bench-bare-cluster").unwrap();
        let mut recording = Recording::new(PARTITIONS, DURATION);
        for seed in 0..48 {
            recording.add(seed % PARTITIONS, 1_000 + seed as i64 % 5, &generated_batch(seed as u64).unwrap());
        }

        let cluster = BareCluster::start(scratch.directory(), PARTITIONS).unwrap();
        assert_eq!(cluster.replay(&recording, DURATION * 2), Ok(96));
        assert_eq!(cluster.stop(), Ok(()));
    }

    #[test]
    fn corrupt_batch_fails_the_replay() {
        let scratch = scratch("bench-bare-cluster-corrupt").unwrap();
        let mut batch = generated_batch(1).unwrap();
        *batch.last_mut().unwrap() ^= 1;
        let mut recording = Recording::new(PARTITIONS, DURATION);
        recording.add(0, 0, &batch);

        let cluster = BareCluster::start(scratch.directory(), PARTITIONS).unwrap();
        assert!(cluster.replay(&recording, DURATION).is_err());
        assert!(cluster.stop().is_err());
    }
}
