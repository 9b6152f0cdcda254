//! Splits a byte stream into frames: a four-byte length, followed by that many bytes.
//!
//! Small requests are read into a thread-local buffer and copied out, so they allocate only their own size.
//!
//! For larger requests, memory grows with the bytes received, not with the declared length. A buffer starts at 64 KiB
//! and doubles each time it is full, or is allocated at the frame's full size if the previous frame was as large.
//! A complete frame above 1 KiB, and an incomplete one that outgrows the first buffer, is charged to the node's request
//! budget, so senders of large frames wait for each other instead of exhausting memory. While that budget is contended,
//! a frame that outgrows its buffer requests its whole length. The permit is released when the last slice of the frame
//! is dropped, which may be long before the response.
//!
//! If a client's bursts exceed the first buffer and the budget allows, the buffer size is doubled (a wide buffer).
//! Five requests of 16 KiB, a producer's usual number in flight, then take one read, one write to the log and one send.

use std::cell::RefCell;

use bytes::{Buf, Bytes, BytesMut};
use runtime::{Account, Permit};

/// The first buffer of a connection that receives more than small requests.
pub(crate) const FIRST_BUFFER: usize = 64 * 1024;
/// Up to this size, a frame's buffer is allocated in one step if the previous frame was as large.
const MAX_PREALLOCATED_FRAME: usize = 2 * 1024 * 1024;
/// The length prefix.
const PREFIX: usize = 4;
/// A frame up to this size is not charged to the budget. A full pipeline of them fits into the first buffer.
const MAX_UNCHARGED_FRAME: usize = 1024;

/// A read of at most this many bytes is copied out of the thread-local buffer if it contains only complete frames.
const SMALL_READ: usize = 16 * 1024;

thread_local! {
    static SCRATCH: RefCell<BytesMut> = RefCell::new(BytesMut::with_capacity(FIRST_BUFFER));
}

/// Whether the bytes end exactly at the end of a frame.
fn are_complete_frames(mut bytes: &[u8]) -> bool {
    while let Some((prefix, rest)) = bytes.split_first_chunk::<PREFIX>() {
        let Some(rest) = rest.get(u32::from_be_bytes(*prefix) as usize..) else { return false };
        bytes = rest;
    }
    bytes.is_empty()
}

/// Why no further frame can be read from the stream.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("the frame declares a size of {declared} bytes; between 1 and {limit} are allowed")]
    Length {
        declared: i64,
        limit: usize,
        /// No frame came before this one.
        is_first: bool,
        /// The two bytes after the length, if they have arrived.
        api_key: Option<i16>,
    },
    #[error("the client probably uses TLS, but this listener does not: check its security.protocol and the port")]
    Tls,
}

impl FrameError {
    /// The size of a Kafka request that exceeds the limit. `None` for the first bytes of another protocol, which also
    /// parse as a large length. A connection that reaches its second frame has sent a valid request.
    pub(crate) fn request_size(&self, is_api_key: impl FnOnce(i16) -> bool) -> Option<usize> {
        let FrameError::Length { declared, limit, is_first, api_key } = *self else { return None };
        let is_kafka = !is_first || api_key.is_some_and(is_api_key);
        usize::try_from(declared).ok().filter(|&size| is_kafka && size > limit)
    }
}

/// The result of [`Frames::next_frame`].
#[derive(Debug)]
pub(crate) enum NextFrame {
    /// A complete frame, which owns the permit for its memory.
    Frame(Bytes),
    /// The frame needs memory, and the budget is exhausted. Try again after [`Frames::grant`] of this many bytes.
    NeedsMemory(usize),
    /// More bytes must arrive.
    Incomplete,
}

/// A frame with the permit for its memory.
struct ChargedFrame {
    frame: Bytes,
    _memory: Permit,
}

impl AsRef<[u8]> for ChargedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.frame
    }
}

pub(crate) struct Frames {
    buffer: BytesMut,
    /// The size of the allocation that backs `buffer`.
    allocation_size: usize,
    limit: usize,
    /// 0 during authentication, because a bare GSSAPI token can be empty. Otherwise 1.
    min_length: usize,
    /// Frames up to this size are not charged to the budget.
    max_uncharged: usize,
    budget: Account,
    /// The permit for the current frame. A permit is a reserved part of the budget.
    granted: Option<Permit>,
    /// The length of the last large frame. The next one is probably similar, so its buffer is allocated in one step.
    size_hint: usize,
    /// An estimate of how many bytes have recently arrived per read.
    burst: usize,
    /// The permit for the second half of a wide buffer.
    wide_permit: Option<Permit>,
    /// No frame has been returned yet.
    is_first: bool,
}

impl Frames {
    pub(crate) fn new(limit: usize, budget: Account) -> Frames {
        Frames {
            buffer: BytesMut::new(),
            allocation_size: 0,
            limit,
            min_length: 1,
            max_uncharged: MAX_UNCHARGED_FRAME,
            budget,
            granted: None,
            size_hint: 0,
            burst: 0,
            wide_permit: None,
            is_first: true,
        }
    }

    /// Creates the reader for an unauthenticated connection. Such a connection has one request in flight, so a frame
    /// that fits into the first buffer is not charged. Clients can therefore authenticate while others have exhausted
    /// the budget.
    pub(crate) fn unauthenticated(limit: usize, budget: Account) -> Frames {
        Frames { max_uncharged: FIRST_BUFFER, min_length: 0, ..Frames::new(limit, budget) }
    }

    /// Switches to the limit and the budget of an authenticated client, or of another node.
    pub(crate) fn admit(&mut self, limit: usize, budget: Account) {
        // Permits belong to the old budget. The current frame gets an equal permit from the new one. If that has no
        // space, `next_frame` requests the memory later.
        let granted_bytes = self.granted.take().map_or(0, |permit| permit.bytes());
        self.wide_permit = None;

        self.limit = limit;
        self.max_uncharged = MAX_UNCHARGED_FRAME;
        self.budget = budget;
        self.min_length = 1;

        if granted_bytes > 0 {
            self.granted = self.budget.try_acquire(granted_bytes);
        }
    }

    /// The budget that frames are charged to.
    pub(crate) fn budget(&self) -> &Account {
        &self.budget
    }

    /// Calls `read` with a buffer, to which it may append the stream's next bytes within the capacity, and returns its
    /// result. The bytes are then available to `next_frame`.
    pub(crate) fn read_with<T>(&mut self, read: impl FnOnce(&mut BytesMut) -> T) -> T {
        let before = self.buffer.len();
        // The thread-local buffer serves only a connection that has no buffer, and expects neither a large frame nor a
        // burst.
        let result = if self.allocation_size > 0 || self.size_hint > 0 || self.burst > SMALL_READ {
            read(self.read_buffer())
        } else {
            SCRATCH.with_borrow_mut(|scratch| {
                scratch.clear();
                let result = read(scratch);
                // For a large or incomplete read, the connection takes the whole buffer instead of copying from it.
                if scratch.len() > SMALL_READ || !are_complete_frames(scratch) {
                    self.buffer = std::mem::replace(scratch, BytesMut::with_capacity(FIRST_BUFFER));
                } else if !scratch.is_empty() {
                    // Allocate one spare byte, because `record_read` takes a full buffer as a sign that more was
                    // waiting.
                    self.buffer = BytesMut::with_capacity(scratch.len() + 1);
                    self.buffer.extend_from_slice(scratch);
                }
                self.allocation_size = self.buffer.capacity();
                result
            })
        };
        if self.buffer.len() > before {
            self.record_read(self.buffer.len() - before);
        }
        result
    }

    /// The buffer to read into. It has spare capacity for at least one byte.
    fn read_buffer(&mut self) -> &mut BytesMut {
        if self.buffer.capacity() == self.buffer.len() {
            let read_size = self.read_size();
            // Preallocate only with a permit. Otherwise every sender of large frames would hold a large buffer while it
            // waits for a permit.
            let expects_large =
                self.buffer.is_empty() && self.size_hint > read_size && self.ensure_permit(self.size_hint);
            self.reserve(if expects_large { self.size_hint } else { read_size });
        }
        &mut self.buffer
    }

    /// Grows the buffer by exactly what the budget has granted. `BytesMut::reserve` would double it.
    fn reserve(&mut self, more: usize) {
        // The existing allocation can be reused if the earlier frames in it have been dropped.
        if !self.buffer.try_reclaim(more) {
            let mut larger = BytesMut::with_capacity(self.buffer.len() + more);
            larger.extend_from_slice(&self.buffer);
            self.allocation_size = larger.capacity();
            self.buffer = larger;
        }
    }

    /// The memory that the buffer holds.
    pub(crate) fn memory(&self) -> usize {
        self.allocation_size
    }

    /// Updates the estimate of how much the client sends at once.
    fn record_read(&mut self, read: usize) {
        let is_full = self.buffer.len() == self.buffer.capacity();
        // A full buffer hides how much more was waiting, so it counts as the largest burst. The estimate rises at once,
        // and decays by 1/8 with each read.
        let burst = if is_full { 2 * FIRST_BUFFER } else { read };
        self.burst = burst.max(self.burst - self.burst / 8);
    }

    /// The maximum number of bytes for one read. It doubles for a client with large bursts, if the budget has memory
    /// for the second half.
    fn read_size(&mut self) -> usize {
        if self.burst > FIRST_BUFFER && self.wide_permit.is_none() {
            self.wide_permit = self.budget.try_acquire(FIRST_BUFFER);
        }
        if self.wide_permit.is_some() { 2 * FIRST_BUFFER } else { FIRST_BUFFER }
    }

    /// Returns true if the buffer contains at least the start of a frame.
    pub(crate) fn is_partial(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Returns true if an incomplete frame holds a permit from the node's budget.
    pub(crate) fn holds_budget(&self) -> bool {
        self.granted.is_some()
    }

    /// Frees an empty buffer and its permits, so that an idle connection holds no memory.
    pub(crate) fn release_if_empty(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
            self.allocation_size = 0;
            self.granted = None;
            self.wide_permit = None;
        }
    }

    /// Supplies the memory for [`NextFrame::NeedsMemory`].
    pub(crate) fn grant(&mut self, permit: Permit) {
        self.granted = Some(permit);
    }

    /// Returns the next frame if it is complete.
    pub(crate) fn next_frame(&mut self) -> Result<NextFrame, FrameError> {
        let Some(prefix) = self.buffer.first_chunk::<PREFIX>() else { return Ok(NextFrame::Incomplete) };
        let declared = i32::from_be_bytes(*prefix);
        let length = match usize::try_from(declared) {
            Ok(length) if length >= self.min_length && length <= self.limit => length,
            // The header of a TLS record: a handshake, in protocol version 3.x.
            _ if matches!(prefix, [0x16, 0x03, 0..=4, _]) => return Err(FrameError::Tls),
            _ => {
                let api_key = self.buffer[PREFIX..].first_chunk::<2>().map(|key| i16::from_be_bytes(*key));
                let is_first = self.is_first;
                return Err(FrameError::Length { declared: declared.into(), limit: self.limit, is_first, api_key });
            }
        };

        Ok(if self.buffer.len() >= PREFIX + length { self.split_frame(length) } else { self.grow_for(PREFIX + length) })
    }

    /// Splits off the complete frame at the front of the buffer, if the budget has memory for it.
    fn split_frame(&mut self, length: usize) -> NextFrame {
        let is_charged = length > self.max_uncharged;
        if is_charged && !self.ensure_permit(length) {
            return NextFrame::NeedsMemory(length);
        }

        self.is_first = false;
        let frame_size = PREFIX + length;
        // The hint has space for the bytes that follow the next frame. A small frame clears it.
        self.size_hint =
            if length > FIRST_BUFFER { (frame_size + FIRST_BUFFER).min(MAX_PREALLOCATED_FRAME) } else { 0 };

        let mut frame = self.buffer.split_to(frame_size).freeze();
        frame.advance(PREFIX);
        if frame_size > MAX_PREALLOCATED_FRAME && !self.buffer.is_empty() {
            // The start of the next frame must not keep this frame's allocation alive.
            self.buffer = BytesMut::from(&self.buffer[..]);
            self.allocation_size = self.buffer.capacity();
        }

        // A charged frame takes the permit with it, and releases it when its last slice is dropped.
        NextFrame::Frame(match self.granted.take_if(|_| is_charged) {
            Some(memory) => Bytes::from_owner(ChargedFrame { frame, _memory: memory }),
            None => frame,
        })
    }

    /// Grows the buffer towards a frame of `frame_size` bytes, if the budget allows.
    fn grow_for(&mut self, frame_size: usize) -> NextFrame {
        let Some(size) = self.next_size(frame_size) else { return NextFrame::Incomplete };

        // A frame holds no permit while it waits. Under contention it therefore waits early, and for its whole length.
        // Otherwise many frames would grow concurrently, beyond the budget.
        if size > FIRST_BUFFER && !self.ensure_permit(if self.budget.is_contended() { frame_size } else { size }) {
            return NextFrame::NeedsMemory(frame_size);
        }

        // The rest of a small frame is read together with the bytes that follow it.
        let size = if frame_size <= FIRST_BUFFER { self.read_size() } else { size };
        self.reserve(size.saturating_sub(self.buffer.len()));
        NextFrame::Incomplete
    }

    /// The next buffer size for a frame of `frame_size` bytes. `None` while the current buffer suffices.
    fn next_size(&self, frame_size: usize) -> Option<usize> {
        let arrived = self.buffer.len();
        let capacity = self.buffer.capacity();
        if frame_size <= capacity {
            None
        } else if frame_size <= FIRST_BUFFER.max(self.size_hint) {
            // A frame that fits the first buffer or the expected size gets its memory at once. For a larger one, the
            // buffer doubles only when it is full, so that a declared length alone allocates nothing.
            Some(frame_size)
        } else {
            (arrived == capacity).then(|| frame_size.min(2 * arrived.max(FIRST_BUFFER)))
        }
    }

    /// Acquires a permit for `bytes` unless the current permit is large enough. Returns false instead of waiting.
    fn ensure_permit(&mut self, bytes: usize) -> bool {
        if self.granted.as_ref().is_some_and(|permit| permit.bytes() >= bytes) {
            return true;
        }

        // The smaller permit is released first: holding one while waiting for another could deadlock the connections.
        self.granted = None;
        self.granted = self.budget.try_acquire(bytes);
        // For the same reason, release the wide buffer's permit, and retry.
        if self.granted.is_none() && self.wide_permit.take().is_some() {
            self.granted = self.budget.try_acquire(bytes);
        }
        self.granted.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn feed(frames: &mut Frames, bytes: &[u8]) {
        frames.read_buffer().extend_from_slice(bytes);
    }

    fn frame_of(frames: &mut Frames) -> Option<Bytes> {
        match frames.next_frame().expect("valid") {
            NextFrame::Frame(frame) => Some(frame),
            _ => None,
        }
    }

    #[test]
    fn small_requests_take_only_their_own_size_and_survive_any_split() {
        let sent = b"\0\0\0\x03one\0\0\0\x05three";
        for split in 0..sent.len() {
            let (mut frames, mut received) = (Frames::new(100, Account::new(1 << 20)), Vec::new());
            for part in [&sent[..split], &sent[split..]] {
                frames.read_with(|buffer| buffer.extend_from_slice(part));
                assert_eq!(frames.memory() <= sent.len() + 1, matches!(split, 0 | 7), "{split}");
                while let Ok(NextFrame::Frame(frame)) = frames.next_frame() {
                    received.push(frame);
                }
                frames.release_if_empty();
            }
            assert_eq!(received, ["one", "three"]);
        }
    }

    #[test]
    fn size_is_reported_only_for_an_oversized_kafka_request() {
        let size = |bytes: &[u8]| {
            let mut frames = Frames::new(100, Account::new(1_000));
            feed(&mut frames, bytes);
            while let Ok(NextFrame::Frame(_)) = frames.next_frame() {}
            frames.next_frame().unwrap_err().request_size(|key| key == 18)
        };
        assert_eq!(size(&[3, 0, 0, 0x2a]), None);
        assert_eq!(size(&[3, 0, 0, 0x2a, 0x25, 0xe0]), None);
        assert_eq!(size(b"GET / HTTP/1.1"), None);
        assert_eq!(size(&[0xff, 0, 0, 0, 0, 18]), None);

        assert_eq!(size(&[0, 0, 1, 0, 0, 18]), Some(256));
        assert_eq!(size(&[0, 0, 0, 2, 0, 18, 0, 0, 1, 0]), Some(256));
    }

    #[test]
    fn frames_are_reassembled_from_single_bytes() {
        let mut frames = Frames::new(100, Account::new(1_000));
        let stream = [0, 0, 0, 3, b'a', b'b', b'c', 0, 0, 0, 1, b'd'];
        let mut seen = Vec::new();
        for byte in stream {
            feed(&mut frames, &[byte]);
            seen.extend(frame_of(&mut frames));
        }
        assert_eq!(seen, [Bytes::from_static(b"abc"), Bytes::from_static(b"d")]);
        assert!(!frames.is_partial());
    }

    #[test]
    fn frames_of_any_length_are_reassembled_under_memory_contention() {
        const EDGES: [usize; 5] = [5, MAX_UNCHARGED_FRAME, FIRST_BUFFER, 2 * FIRST_BUFFER, MAX_PREALLOCATED_FRAME];
        for seed in 0..100 {
            let random = runtime::Random::seeded(seed);
            let below = |end: usize| random.next_u64() as usize % end;
            let budget = Account::new(MAX_PREALLOCATED_FRAME + 16);
            let mut frames = Frames::new(MAX_PREALLOCATED_FRAME + 8, budget.clone());
            let sent: Vec<Vec<u8>> = (0..8).map(|number| vec![number; EDGES[below(5)] - 4 + below(9)]).collect();
            let framed: Vec<_> = sent.iter().map(|it| [&(it.len() as i32).to_be_bytes()[..], it].concat()).collect();
            let stream = framed.concat();
            let (mut rest, mut seen, mut others) = (&stream[..], 0, None);
            while seen < sent.len() {
                match frames.next_frame().expect("valid") {
                    NextFrame::Frame(frame) => {
                        assert!(frame == sent[seen], "seed {seed}");
                        seen += 1;
                        frames.release_if_empty();
                    }
                    NextFrame::NeedsMemory(bytes) => {
                        drop(others.take());
                        frames.grant(budget.try_acquire(bytes).expect("a waiting connection holds no permit"));
                    }
                    NextFrame::Incomplete => {
                        let buffer = frames.read_buffer();
                        let read = (1 + below(1 << below(20))).min(buffer.capacity() - buffer.len()).min(rest.len());
                        assert!(read > 0, "seed {seed}");
                        buffer.extend_from_slice(rest.split_off(..read).expect("the length is within the stream"));
                        frames.record_read(read);
                        others = budget.try_acquire(below(budget.limit()));
                    }
                }
            }
            frames.release_if_empty();
            drop(others);
            assert_eq!((budget.used(), frames.memory()), (0, 0), "seed {seed}");
        }
    }

    #[test]
    fn lengths_outside_the_limit_are_rejected() {
        for declared in [0i32, -1, 101, i32::MAX, i32::MIN] {
            let mut frames = Frames::new(100, Account::new(1_000));
            feed(&mut frames, &declared.to_be_bytes());
            assert!(frames.next_frame().is_err(), "{declared}");
        }
    }

    #[test]
    fn a_tls_handshake_is_reported_as_tls() {
        let mut frames = Frames::new(100, Account::new(1_000));
        feed(&mut frames, &[0x16, 0x03, 0x01, 0x00, 0xf8]);
        assert_eq!(frames.next_frame().err(), Some(FrameError::Tls));
    }

    #[test]
    fn declared_length_does_not_allocate_a_large_buffer() {
        let limit = 100 << 20;
        let mut frames = Frames::new(limit, Account::new(limit));
        feed(&mut frames, &(limit as i32).to_be_bytes());
        assert!(matches!(frames.next_frame(), Ok(NextFrame::Incomplete)));
        assert!(frames.buffer.capacity() <= 2 * MAX_PREALLOCATED_FRAME);
    }

    #[test]
    fn length_prefix_alone_is_not_charged_to_the_budget() {
        let budget = Account::new(1 << 20);
        let mut frames = Frames::new(1 << 20, budget.clone());
        feed(&mut frames, &(500_000i32).to_be_bytes());
        assert!(matches!(frames.next_frame(), Ok(NextFrame::Incomplete)));
        assert_eq!(budget.used(), 0);
        // The buffer grows in steps, each time it is full.
        let mut sent = PREFIX;
        while sent < PREFIX + 500_000 {
            let buffer = frames.read_buffer();
            let count = (buffer.capacity() - buffer.len()).min(PREFIX + 500_000 - sent);
            buffer.extend_from_slice(&vec![7; count]);
            sent += count;
            match frames.next_frame().expect("valid") {
                NextFrame::Frame(frame) => assert_eq!((frame.len(), sent), (500_000, PREFIX + 500_000)),
                NextFrame::Incomplete => assert!(budget.used() <= 2 * sent.max(FIRST_BUFFER)),
                NextFrame::NeedsMemory(bytes) => panic!("the budget should cover {bytes} bytes"),
            }
        }
        assert_eq!(sent, PREFIX + 500_000);
    }

    #[test]
    fn burst_gets_a_wide_buffer_if_the_budget_allows() {
        let budget = Account::new(1 << 20);
        let mut frames = Frames::new(100_000, budget.clone());
        let read = |frames: &mut Frames, bytes: usize| {
            let buffer = frames.read_buffer();
            let spare = buffer.capacity() - buffer.len();
            buffer.extend_from_slice(&vec![0; bytes.min(spare)]);
            frames.record_read(bytes.min(spare));
            frames.buffer.clear();
            frames.release_if_empty();
            spare
        };
        assert_eq!(read(&mut frames, 80_000), FIRST_BUFFER);
        assert_eq!(read(&mut frames, 80_000), 2 * FIRST_BUFFER);
        assert_eq!(budget.used(), 0, "an idle connection holds no permit");
        for _ in 0..10 {
            read(&mut frames, 100);
        }
        assert_eq!(read(&mut frames, 80_000), FIRST_BUFFER);
        let _others = budget.try_acquire(1 << 20);
        assert_eq!(read(&mut frames, 80_000), FIRST_BUFFER);
    }

    #[test]
    fn wide_buffer_permit_is_released_when_a_frame_needs_the_memory() {
        let limit = 4 * FIRST_BUFFER;
        let budget = Account::new(limit);
        let mut frames = Frames::new(limit, budget.clone());
        frames.burst = 2 * FIRST_BUFFER;
        feed(&mut frames, &(limit as i32).to_be_bytes());
        feed(&mut frames, &vec![0; limit]);
        assert!(frames.wide_permit.is_some());
        assert!(matches!(frames.next_frame(), Ok(NextFrame::Frame(..))));
    }

    #[test]
    fn exhausted_budget_delays_the_frame() {
        let budget = Account::new(4000);
        let other_permit = budget.try_acquire(4000);
        let mut frames = Frames::new(3000, budget.clone());
        feed(&mut frames, &[0, 0, 0, 2, 7, 7]);
        assert!(matches!(frames.next_frame(), Ok(NextFrame::Frame(..))), "small frames need no permit");
        feed(&mut frames, &2000i32.to_be_bytes());
        feed(&mut frames, &[7; 2000]);
        assert!(matches!(frames.next_frame(), Ok(NextFrame::NeedsMemory(2000))));
        drop(other_permit);
        assert!(matches!(frames.next_frame(), Ok(NextFrame::Frame(..))));
    }

    #[test]
    fn large_frame_waits_for_a_permit_before_allocating() {
        let (length, budget) = (1_000_000, Account::new(4 << 20));
        let mut frames = Frames::new(length, budget.clone());
        feed(&mut frames, &[&(length as i32).to_be_bytes()[..], &vec![7; length]].concat());
        assert!(frame_of(&mut frames).is_some());
        frames.release_if_empty();
        let _others = budget.try_acquire(budget.limit()).expect("all of it is free");
        feed(&mut frames, &(length as i32).to_be_bytes());
        assert!(matches!(frames.next_frame(), Ok(NextFrame::NeedsMemory(_))));
        assert_eq!(frames.memory(), FIRST_BUFFER);
    }

    #[test]
    fn concurrent_large_frames_use_at_most_one_and_a_half_times_the_budget() {
        let (length, limit) = (10_000_000, 24 << 20);
        let budget = Account::new(limit);
        let mut all: Vec<_> = (0..16).map(|_| (Frames::new(length, budget.clone()), true)).collect();
        all.iter_mut().for_each(|(frames, _)| feed(frames, &(length as i32).to_be_bytes()));
        while all.iter().any(|(_, is_reading)| *is_reading) {
            for (frames, is_reading) in all.iter_mut().filter(|(_, is_reading)| *is_reading) {
                let buffer = frames.read_buffer();
                buffer.resize(buffer.capacity().min(PREFIX + length - 1), 7);
                *is_reading =
                    buffer.len() < PREFIX + length - 1 && matches!(frames.next_frame(), Ok(NextFrame::Incomplete));
            }
        }
        let total: usize = all.iter().map(|(frames, _)| frames.memory()).sum();
        assert!(total <= limit / 2 * 3, "{total}");
    }

    #[test]
    fn a_long_frame_waits_for_memory_once() {
        let (length, budget) = (5 * MAX_PREALLOCATED_FRAME, Account::new(6 * MAX_PREALLOCATED_FRAME));
        let other_permit = budget.try_acquire(6 * MAX_PREALLOCATED_FRAME);
        let mut frames = Frames::new(length, budget.clone());
        feed(&mut frames, &(length as i32).to_be_bytes());
        feed(&mut frames, &vec![7; MAX_PREALLOCATED_FRAME]);
        let spare = frames.buffer.capacity() - frames.buffer.len();
        frames.buffer.extend_from_slice(&vec![7; spare]);
        let Ok(NextFrame::NeedsMemory(wanted)) = frames.next_frame() else { panic!("there is no memory") };
        assert_eq!(wanted, PREFIX + length);
        drop(other_permit);
        frames.grant(budget.try_acquire(wanted).expect("all of it is free"));
        let _others = budget.try_acquire(budget.limit() - wanted).expect("the rest is free");
        while frames.buffer.len() < wanted {
            assert!(matches!(frames.next_frame(), Ok(NextFrame::Incomplete)));
            let count = (frames.buffer.capacity() - frames.buffer.len()).min(wanted - frames.buffer.len());
            frames.buffer.extend_from_slice(&vec![7; count]);
        }
        assert!(matches!(frames.next_frame(), Ok(NextFrame::Frame(..))));
    }

    #[test]
    fn client_authenticates_while_the_unauthenticated_budget_is_exhausted() {
        let budget = Account::new(1);
        let _other_permit = budget.try_acquire(1);
        let mut frames = Frames::unauthenticated(100_000, budget);
        feed(&mut frames, &5_000i32.to_be_bytes());
        feed(&mut frames, &[7; 5_000]);
        assert!(matches!(frames.next_frame(), Ok(NextFrame::Frame(..))));
        feed(&mut frames, &80_000i32.to_be_bytes());
        feed(&mut frames, &vec![7; 80_000]);
        assert!(matches!(frames.next_frame(), Ok(NextFrame::NeedsMemory(80_000))));
        frames.admit(100_000, Account::new(1 << 20));
        assert!(matches!(frames.next_frame(), Ok(NextFrame::Frame(..))), "an authenticated client uses another budget");
    }

    #[test]
    fn permit_is_released_with_the_last_slice_of_a_frame() {
        let budget = Account::new(1 << 20);
        let mut frames = Frames::new(200_000, budget.clone());
        feed(&mut frames, &200_000i32.to_be_bytes());
        feed(&mut frames, &vec![7; 200_000]);
        let frame = frame_of(&mut frames).expect("the frame is complete");
        frames.release_if_empty();
        let name = frame.slice(10..20);
        drop(frame);
        assert!(budget.used() >= 200_000, "a slice keeps the whole frame alive");
        drop(name);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn next_frame_does_not_retain_a_large_buffer() {
        let length = 2 * MAX_PREALLOCATED_FRAME;
        let mut frames = Frames::new(length, Account::new(4 * length));
        feed(&mut frames, &(length as i32).to_be_bytes());
        feed(&mut frames, &vec![7; length + 1]);
        assert!(frame_of(&mut frames).is_some());
        assert!(frames.is_partial() && frames.buffer.capacity() < FIRST_BUFFER);
    }
}
