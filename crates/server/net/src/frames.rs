//! Splits a byte stream into frames: a four-byte length, followed by that many bytes.
//!
//! Small requests are read into a buffer of the thread and copied out, so they allocate only their own size.
//!
//! For larger ones, memory follows the bytes that have arrived, not the declared length. A buffer starts at 64 KiB and
//! doubles each time it is full, or gets the frame's size at once if the previous frame was as large. Anything beyond
//! the first buffer is charged to the node's request budget, so senders of large frames wait for each other instead of
//! exhausting memory. While that budget is contended, a frame that outgrows its buffer requests its whole length. The
//! permit is released with the last part of the frame, which may be long before the response.
//!
//! A client that sends more at once than the first buffer holds gets one of twice the size, if the budget allows.
//! Five requests of 16 KiB, the usual depth of a producer, then take one read, one write to the log and one send.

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
const UNCOUNTED: usize = 1024;

/// Whole frames up to this size together are copied out of the thread's buffer.
const SMALL_READ: usize = 16 * 1024;

thread_local! {
    static SCRATCH: RefCell<BytesMut> = RefCell::new(BytesMut::with_capacity(FIRST_BUFFER));
}

fn are_whole_frames(mut bytes: &[u8]) -> bool {
    while let Some((prefix, rest)) = bytes.split_first_chunk::<PREFIX>() {
        let Some(rest) = rest.get(u32::from_be_bytes(*prefix) as usize..) else { return false };
        bytes = rest;
    }
    bytes.is_empty()
}

/// Why no further frame can be read from the stream.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("the frame declares a size of {announced} bytes; between 1 and {limit} are allowed")]
    Length {
        announced: i64,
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
    /// read as a large length. A connection that gets to its second frame has sent a valid request.
    pub(crate) fn request_size(&self, is_api_key: impl FnOnce(i16) -> bool) -> Option<usize> {
        let FrameError::Length { announced, limit, is_first, api_key } = *self else { return None };
        let is_kafka = !is_first || api_key.is_some_and(is_api_key);
        usize::try_from(announced).ok().filter(|&size| is_kafka && size > limit)
    }
}

/// The result of [`Frames::cut`].
#[derive(Debug)]
pub(crate) enum Cut {
    /// A complete frame, which owns the permit for its memory.
    Frame(Bytes),
    /// The frame needs memory, and the budget is exhausted. Try again after [`Frames::grant`] of this many bytes.
    WantsBudget(usize),
    /// More bytes must arrive.
    Incomplete,
}

/// A frame with the permit for its memory.
struct Held {
    frame: Bytes,
    _memory: Permit,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.frame
    }
}

pub(crate) struct Frames {
    buffer: BytesMut,
    /// The size of the block that the buffer is a part of.
    block: usize,
    limit: usize,
    /// 0 during authentication, because a bare GSSAPI token can be empty. Otherwise 1.
    min_length: usize,
    /// Frames up to this size are not charged to the budget.
    uncounted: usize,
    budget: Account,
    granted: Option<Permit>,
    /// The length of the last large frame. The next one is probably similar, so its buffer is allocated in one step.
    hint: usize,
    /// An estimate of how many bytes have recently arrived per read.
    burst: usize,
    /// The permit for the second half of a wide buffer.
    wide: Option<Permit>,
    /// No frame has been cut yet.
    is_first: bool,
}

impl Frames {
    pub(crate) fn new(limit: usize, budget: Account) -> Frames {
        Frames {
            buffer: BytesMut::new(),
            block: 0,
            limit,
            min_length: 1,
            uncounted: UNCOUNTED,
            budget,
            granted: None,
            hint: 0,
            burst: 0,
            wide: None,
            is_first: true,
        }
    }

    /// For an unauthenticated connection. It has one request in flight, so a frame that fits into the first buffer is
    /// not charged. Clients can therefore authenticate while others have exhausted the budget.
    pub(crate) fn unauthenticated(limit: usize, budget: Account) -> Frames {
        Frames { uncounted: FIRST_BUFFER, min_length: 0, ..Frames::new(limit, budget) }
    }

    /// Switches to the limit and the budget of an authenticated client, or of another node.
    pub(crate) fn admit(&mut self, limit: usize, budget: Account) {
        let held = self.granted.take().map_or(0, |permit| permit.bytes());
        self.wide = None;

        self.limit = limit;
        self.uncounted = UNCOUNTED;
        self.budget = budget;
        self.min_length = 1;

        if held > 0 {
            self.granted = self.budget.try_acquire(held);
        }
    }

    /// The budget that frames are charged to.
    pub(crate) fn budget(&self) -> &Account {
        &self.budget
    }

    /// Lets `read` append to a buffer, within its capacity.
    pub(crate) fn read_with<T>(&mut self, read: impl FnOnce(&mut BytesMut) -> T) -> T {
        let before = self.buffer.len();
        let result = if self.block > 0 || self.hint > 0 || self.burst > SMALL_READ {
            read(self.read_buffer())
        } else {
            SCRATCH.with_borrow_mut(|scratch| {
                scratch.clear();
                let result = read(scratch);
                if scratch.len() > SMALL_READ || !are_whole_frames(scratch) {
                    self.buffer = std::mem::replace(scratch, BytesMut::with_capacity(FIRST_BUFFER));
                } else if !scratch.is_empty() {
                    // One byte more, because a full buffer means that the client has sent a burst.
                    self.buffer = BytesMut::with_capacity(scratch.len() + 1);
                    self.buffer.extend_from_slice(scratch);
                }
                self.block = self.buffer.capacity();
                result
            })
        };
        if self.buffer.len() > before {
            self.note_read(self.buffer.len() - before);
        }
        result
    }

    /// The buffer to read into. It has spare capacity for at least one byte.
    fn read_buffer(&mut self) -> &mut BytesMut {
        if self.buffer.capacity() == self.buffer.len() {
            let read_size = self.read_size();
            // Only with a permit, or every sender of large frames would hold such a buffer while it waits for one.
            let expects_large = self.buffer.is_empty() && self.hint > read_size && self.covers(self.hint);
            self.reserve(if expects_large { self.hint } else { read_size });
        }
        &mut self.buffer
    }

    /// Grows the buffer by exactly what the budget has granted. `BytesMut::reserve` would double it.
    fn reserve(&mut self, more: usize) {
        if !self.buffer.try_reclaim(more) {
            let mut larger = BytesMut::with_capacity(self.buffer.len() + more);
            larger.extend_from_slice(&self.buffer);
            self.block = larger.capacity();
            self.buffer = larger;
        }
    }

    /// The memory that the buffer holds.
    pub(crate) fn memory(&self) -> usize {
        self.block
    }

    /// Updates the estimate of how much the client sends at once.
    fn note_read(&mut self, read: usize) {
        let is_full = self.buffer.len() == self.buffer.capacity();
        let burst = if is_full { 2 * FIRST_BUFFER } else { read };
        self.burst = burst.max(self.burst - self.burst / 8);
    }

    /// How much is read at once.
    fn read_size(&mut self) -> usize {
        if self.burst > FIRST_BUFFER && self.wide.is_none() {
            self.wide = self.budget.try_acquire(FIRST_BUFFER);
        }
        if self.wide.is_some() { 2 * FIRST_BUFFER } else { FIRST_BUFFER }
    }

    /// Is there the beginning of a frame?
    pub(crate) fn is_partial(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Does an unfinished frame hold a part of the node's budget?
    pub(crate) fn holds_budget(&self) -> bool {
        self.granted.is_some()
    }

    /// Frees an empty buffer and its permits, so that an idle connection holds no memory.
    pub(crate) fn release_if_empty(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
            self.block = 0;
            self.granted = None;
            self.wide = None;
        }
    }

    /// Supplies the memory for [`Cut::WantsBudget`].
    pub(crate) fn grant(&mut self, permit: Permit) {
        self.granted = Some(permit);
    }

    /// The next frame, if it is whole.
    pub(crate) fn cut(&mut self) -> Result<Cut, FrameError> {
        let Some(prefix) = self.buffer.first_chunk::<PREFIX>() else { return Ok(Cut::Incomplete) };
        let announced = i32::from_be_bytes(*prefix);
        let length = match usize::try_from(announced) {
            Ok(length) if length >= self.min_length && length <= self.limit => length,
            // The header of a TLS record: a handshake, in protocol version 3.x.
            _ if matches!(prefix, [0x16, 0x03, 0..=4, _]) => return Err(FrameError::Tls),
            _ => {
                let api_key = self.buffer[PREFIX..].first_chunk::<2>().map(|key| i16::from_be_bytes(*key));
                let is_first = self.is_first;
                return Err(FrameError::Length { announced: announced.into(), limit: self.limit, is_first, api_key });
            }
        };

        Ok(if self.buffer.len() >= PREFIX + length { self.take(length) } else { self.grow_for(PREFIX + length) })
    }

    /// Splits off the frame at the front, which is whole, if there is memory for it.
    fn take(&mut self, length: usize) -> Cut {
        let is_counted = length > self.uncounted;
        if is_counted && !self.covers(length) {
            return Cut::WantsBudget(length);
        }

        self.is_first = false;
        let whole = PREFIX + length;
        self.hint = if length > FIRST_BUFFER { (whole + FIRST_BUFFER).min(MAX_PREALLOCATED_FRAME) } else { 0 };

        let mut frame = self.buffer.split_to(whole).freeze();
        frame.advance(PREFIX);
        if whole > MAX_PREALLOCATED_FRAME && !self.buffer.is_empty() {
            // The beginning of the next frame must not keep the memory of this one.
            self.buffer = BytesMut::from(&self.buffer[..]);
            self.block = self.buffer.capacity();
        }

        Cut::Frame(match self.granted.take_if(|_| is_counted) {
            Some(memory) => Bytes::from_owner(Held { frame, _memory: memory }),
            None => frame,
        })
    }

    /// Grows the buffer towards a frame of `whole` bytes, if the budget allows.
    fn grow_for(&mut self, whole: usize) -> Cut {
        let Some(size) = self.next_size(whole) else { return Cut::Incomplete };

        // A frame holds no permit while it waits. Under contention it therefore waits early, and for its whole length.
        // Otherwise many frames would grow side by side, beyond the budget.
        if size > FIRST_BUFFER && !self.covers(if self.budget.is_contended() { whole } else { size }) {
            return Cut::WantsBudget(whole);
        }

        // The rest of a small frame is read together with the bytes that follow it.
        let size = if whole <= FIRST_BUFFER { self.read_size() } else { size };
        self.reserve(size.saturating_sub(self.buffer.len()));
        Cut::Incomplete
    }

    /// The next buffer size for a frame of `whole` bytes. `None` while the current buffer suffices.
    fn next_size(&self, whole: usize) -> Option<usize> {
        let arrived = self.buffer.len();
        let capacity = self.buffer.capacity();
        if whole <= capacity {
            None
        } else if whole <= FIRST_BUFFER.max(self.hint) {
            Some(whole)
        } else {
            (arrived == capacity).then(|| whole.min(2 * arrived.max(FIRST_BUFFER)))
        }
    }

    /// Acquires a permit for this many bytes, unless the present one suffices. Does not wait.
    fn covers(&mut self, bytes: usize) -> bool {
        if self.granted.as_ref().is_some_and(|permit| permit.bytes() >= bytes) {
            return true;
        }

        // The smaller permit is released first: holding one while waiting for another could deadlock the connections.
        self.granted = None;
        self.granted = self.budget.try_acquire(bytes);
        // So is the permit of a wide buffer.
        if self.granted.is_none() && self.wide.take().is_some() {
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
        match frames.cut().expect("valid") {
            Cut::Frame(frame) => Some(frame),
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
                while let Ok(Cut::Frame(frame)) = frames.cut() {
                    received.push(frame);
                }
                frames.release_if_empty();
            }
            assert_eq!(received, ["one", "three"]);
        }
    }

    #[test]
    fn only_a_kafka_request_exceeds_the_size_limit() {
        let size = |bytes: &[u8]| {
            let mut frames = Frames::new(100, Account::new(1_000));
            feed(&mut frames, bytes);
            while let Ok(Cut::Frame(_)) = frames.cut() {}
            frames.cut().unwrap_err().request_size(|key| key == 18)
        };
        assert_eq!(size(&[3, 0, 0, 0x2a]), None);
        assert_eq!(size(&[3, 0, 0, 0x2a, 0x25, 0xe0]), None);
        assert_eq!(size(b"GET / HTTP/1.1"), None);
        assert_eq!(size(&[0xff, 0, 0, 0, 0, 18]), None);

        assert_eq!(size(&[0, 0, 1, 0, 0, 18]), Some(256));
        assert_eq!(size(&[0, 0, 0, 2, 0, 18, 0, 0, 1, 0]), Some(256));
    }

    #[test]
    fn frames_come_out_whole_however_they_arrive() {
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
    fn frames_of_any_length_come_out_whole_while_others_take_and_give_memory() {
        const EDGES: [usize; 5] = [5, UNCOUNTED, FIRST_BUFFER, 2 * FIRST_BUFFER, MAX_PREALLOCATED_FRAME];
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
                match frames.cut().expect("valid") {
                    Cut::Frame(frame) => {
                        assert!(frame == sent[seen], "seed {seed}");
                        seen += 1;
                        frames.release_if_empty();
                    }
                    Cut::WantsBudget(bytes) => {
                        drop(others.take());
                        frames.grant(budget.try_acquire(bytes).expect("a waiting connection holds no permit"));
                    }
                    Cut::Incomplete => {
                        let buffer = frames.read_buffer();
                        let read = (1 + below(1 << below(20))).min(buffer.capacity() - buffer.len()).min(rest.len());
                        assert!(read > 0, "seed {seed}");
                        buffer.extend_from_slice(rest.split_off(..read).expect("the length is within the stream"));
                        frames.note_read(read);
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
        for announced in [0i32, -1, 101, i32::MAX, i32::MIN] {
            let mut frames = Frames::new(100, Account::new(1_000));
            feed(&mut frames, &announced.to_be_bytes());
            assert!(frames.cut().is_err(), "{announced}");
        }
    }

    #[test]
    fn a_tls_handshake_is_reported_as_tls() {
        let mut frames = Frames::new(100, Account::new(1_000));
        feed(&mut frames, &[0x16, 0x03, 0x01, 0x00, 0xf8]);
        assert_eq!(frames.cut().err(), Some(FrameError::Tls));
    }

    #[test]
    fn declared_length_does_not_allocate_a_large_buffer() {
        let limit = 100 << 20;
        let mut frames = Frames::new(limit, Account::new(limit));
        feed(&mut frames, &(limit as i32).to_be_bytes());
        assert!(matches!(frames.cut(), Ok(Cut::Incomplete)));
        assert!(frames.buffer.capacity() <= 2 * MAX_PREALLOCATED_FRAME);
    }

    #[test]
    fn length_prefix_alone_is_not_charged_to_the_budget() {
        let budget = Account::new(1 << 20);
        let mut frames = Frames::new(1 << 20, budget.clone());
        feed(&mut frames, &(500_000i32).to_be_bytes());
        assert!(matches!(frames.cut(), Ok(Cut::Incomplete)));
        assert_eq!(budget.used(), 0);
        // The buffer grows in steps, each time that it is full.
        let mut sent = PREFIX;
        while sent < PREFIX + 500_000 {
            let buffer = frames.read_buffer();
            let some = (buffer.capacity() - buffer.len()).min(PREFIX + 500_000 - sent);
            buffer.extend_from_slice(&vec![7; some]);
            sent += some;
            match frames.cut().expect("valid") {
                Cut::Frame(frame) => assert_eq!((frame.len(), sent), (500_000, PREFIX + 500_000)),
                Cut::Incomplete => assert!(budget.used() <= 2 * sent.max(FIRST_BUFFER)),
                Cut::WantsBudget(bytes) => panic!("the budget should cover {bytes} bytes"),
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
            frames.note_read(bytes.min(spare));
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
    fn a_wide_buffer_does_not_keep_a_frame_from_its_memory() {
        let limit = 4 * FIRST_BUFFER;
        let budget = Account::new(limit);
        let mut frames = Frames::new(limit, budget.clone());
        frames.burst = 2 * FIRST_BUFFER;
        feed(&mut frames, &(limit as i32).to_be_bytes());
        feed(&mut frames, &vec![0; limit]);
        assert!(frames.wide.is_some());
        assert!(matches!(frames.cut(), Ok(Cut::Frame(..))));
    }

    #[test]
    fn exhausted_budget_delays_the_frame() {
        let budget = Account::new(4000);
        let held = budget.try_acquire(4000);
        let mut frames = Frames::new(3000, budget.clone());
        feed(&mut frames, &[0, 0, 0, 2, 7, 7]);
        assert!(matches!(frames.cut(), Ok(Cut::Frame(..))), "small ones always pass");
        feed(&mut frames, &2000i32.to_be_bytes());
        feed(&mut frames, &[7; 2000]);
        assert!(matches!(frames.cut(), Ok(Cut::WantsBudget(2000))));
        drop(held);
        assert!(matches!(frames.cut(), Ok(Cut::Frame(..))));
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
        assert!(matches!(frames.cut(), Ok(Cut::WantsBudget(_))));
        assert_eq!(frames.memory(), FIRST_BUFFER);
    }

    #[test]
    fn long_frames_that_arrive_side_by_side_hold_little_more_than_the_budget() {
        let (length, limit) = (10_000_000, 24 << 20);
        let budget = Account::new(limit);
        let mut all: Vec<_> = (0..16).map(|_| (Frames::new(length, budget.clone()), true)).collect();
        all.iter_mut().for_each(|(frames, _)| feed(frames, &(length as i32).to_be_bytes()));
        while all.iter().any(|(_, is_reading)| *is_reading) {
            for (frames, is_reading) in all.iter_mut().filter(|(_, is_reading)| *is_reading) {
                let buffer = frames.read_buffer();
                buffer.resize(buffer.capacity().min(PREFIX + length - 1), 7);
                *is_reading = buffer.len() < PREFIX + length - 1 && matches!(frames.cut(), Ok(Cut::Incomplete));
            }
        }
        let held: usize = all.iter().map(|(frames, _)| frames.memory()).sum();
        assert!(held <= limit / 2 * 3, "{held}");
    }

    #[test]
    fn a_long_frame_waits_for_memory_once() {
        let (length, budget) = (5 * MAX_PREALLOCATED_FRAME, Account::new(6 * MAX_PREALLOCATED_FRAME));
        let held = budget.try_acquire(6 * MAX_PREALLOCATED_FRAME);
        let mut frames = Frames::new(length, budget.clone());
        feed(&mut frames, &(length as i32).to_be_bytes());
        feed(&mut frames, &vec![7; MAX_PREALLOCATED_FRAME]);
        let spare = frames.buffer.capacity() - frames.buffer.len();
        frames.buffer.extend_from_slice(&vec![7; spare]);
        let Ok(Cut::WantsBudget(wanted)) = frames.cut() else { panic!("there is no memory") };
        assert_eq!(wanted, PREFIX + length);
        drop(held);
        frames.grant(budget.try_acquire(wanted).expect("all of it is free"));
        let _others = budget.try_acquire(budget.limit() - wanted).expect("the rest is free");
        while frames.buffer.len() < wanted {
            assert!(matches!(frames.cut(), Ok(Cut::Incomplete)));
            let some = (frames.buffer.capacity() - frames.buffer.len()).min(wanted - frames.buffer.len());
            frames.buffer.extend_from_slice(&vec![7; some]);
        }
        assert!(matches!(frames.cut(), Ok(Cut::Frame(..))));
    }

    #[test]
    fn client_authenticates_while_the_unauthenticated_budget_is_exhausted() {
        let budget = Account::new(1);
        let _held = budget.try_acquire(1);
        let mut frames = Frames::unauthenticated(100_000, budget);
        feed(&mut frames, &5_000i32.to_be_bytes());
        feed(&mut frames, &[7; 5_000]);
        assert!(matches!(frames.cut(), Ok(Cut::Frame(..))));
        feed(&mut frames, &80_000i32.to_be_bytes());
        feed(&mut frames, &vec![7; 80_000]);
        assert!(matches!(frames.cut(), Ok(Cut::WantsBudget(80_000))));
        frames.admit(100_000, Account::new(1 << 20));
        assert!(matches!(frames.cut(), Ok(Cut::Frame(..))), "an authenticated client uses another budget");
    }

    #[test]
    fn permit_is_released_with_the_last_slice_of_a_frame() {
        let budget = Account::new(1 << 20);
        let mut frames = Frames::new(200_000, budget.clone());
        feed(&mut frames, &200_000i32.to_be_bytes());
        feed(&mut frames, &vec![7; 200_000]);
        let frame = frame_of(&mut frames).expect("whole");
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
