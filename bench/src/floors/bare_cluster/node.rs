//! A bare node: one thread that waits in epoll, and reads each ready connection once.

use std::fs::File;
use std::io::{self, Read, Write};
use std::mem;
use std::net::TcpStream;

use batch::{BatchView, ProduceRules, validate_produce};
use bytes::{Bytes, BytesMut};
use rustix::buffer::spare_capacity;
use rustix::event::epoll;
use rustix::io::retry_on_intr;
use rustix::net::SendFlags;

use super::{EMPTY_FRAME, HEADER_BYTES, Peer, header, parse_header};
use crate::failure::Failure;
use crate::loads::now_ms;

/// Above the largest batch. Only the pages that a read touches cost anything.
const BUFFER_BYTES: usize = 2 << 20;

struct Node {
    connections: Vec<Connection>,
    /// One for each partition, with its length.
    files: Vec<(File, u64)>,
    rules: ProduceRules,
    /// The batches that this node has appended as their leader.
    log: Vec<Slice>,
    /// How many of them all followers have.
    committed: usize,
}

struct Connection {
    peer: Peer,
    socket: TcpStream,
    buffer: BytesMut,
    filled: usize,
    /// How many batches of the log a follower has acknowledged, or a reader was sent.
    position: usize,
    /// A reader's fetch is parked.
    is_waiting: bool,
}

struct Slice {
    partition: usize,
    position: u64,
    bytes: usize,
}

/// Serves until a peer closes its connection. Returning closes the others, which stops the whole cluster.
pub(super) fn serve(connections: Vec<(Peer, TcpStream)>, files: Vec<File>) -> Result<(), Failure> {
    let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).map_err(io::Error::from)?;
    for (index, (_, socket)) in (0..).zip(&connections) {
        epoll::add(&epoll, socket, epoll::EventData::new_u64(index), epoll::EventFlags::IN).map_err(io::Error::from)?;
    }
    let mut events = Vec::with_capacity(connections.len());
    let mut node = Node {
        connections: connections.into_iter().map(|(peer, socket)| Connection::new(peer, socket)).collect(),
        files: files.into_iter().map(|file| (file, 0)).collect(),
        rules: ProduceRules::default(),
        log: Vec::new(),
        committed: 0,
    };

    loop {
        retry_on_intr(|| epoll::wait(&epoll, spare_capacity(&mut events), None)).map_err(io::Error::from)?;
        for event in events.drain(..) {
            let index = { event.data }.u64() as usize;
            if !node.connections[index].receive() {
                return Ok(());
            }
            node.handle_frames(index)?;
        }
        node.respond()?;
    }
}

impl Connection {
    fn new(peer: Peer, socket: TcpStream) -> Connection {
        Connection { peer, socket, buffer: BytesMut::zeroed(BUFFER_BYTES), filled: 0, position: 0, is_waiting: false }
    }

    /// False if the peer has closed the connection.
    fn receive(&mut self) -> bool {
        let bytes = self.socket.read(&mut self.buffer[self.filled..]).unwrap_or(0);
        self.filled += bytes;
        bytes > 0
    }
}

impl Node {
    fn handle_frames(&mut self, index: usize) -> Result<(), Failure> {
        // Neither conversion between `BytesMut` and `Bytes` copies, because no slice outlives this function.
        let buffer = mem::take(&mut self.connections[index].buffer).freeze();
        let filled = self.connections[index].filled;

        let mut start = 0;
        while let Some(&header) = buffer[start..filled].first_chunk() {
            let (payload_bytes, partition) = parse_header(header);
            let end = start + HEADER_BYTES + payload_bytes;
            if end > filled {
                break;
            }
            self.handle(index, partition, &buffer.slice(start..end))?;
            start = end;
        }

        let connection = &mut self.connections[index];
        connection.buffer = buffer.into();
        connection.buffer.copy_within(start..filled, 0);
        connection.filled -= start;
        Ok(())
    }

    fn handle(&mut self, index: usize, partition: usize, frame: &Bytes) -> Result<(), Failure> {
        let batch = frame.slice(HEADER_BYTES..);
        match self.connections[index].peer {
            Peer::Producer => {
                validate_produce(&batch, &self.rules, now_ms())?;
                let slice = self.append(partition, &batch)?;
                self.log.push(slice);
                self.connections_to(Peer::Follower).try_for_each(|it| (&it.socket).write_all(frame))?;
            }
            Peer::Leader => {
                BatchView::parse(&batch)?.check_crc()?;
                self.append(partition, &batch)?;
                self.connections[index].socket.write_all(&EMPTY_FRAME)?;
            }
            Peer::Follower => self.connections[index].position += 1,
            Peer::Reader => self.connections[index].is_waiting = true,
        }
        Ok(())
    }

    fn append(&mut self, partition: usize, batch: &[u8]) -> io::Result<Slice> {
        let (file, length) = &mut self.files[partition];
        let slice = Slice { partition, position: *length, bytes: batch.len() };
        file.write_all(batch)?;
        *length += batch.len() as u64;
        Ok(slice)
    }

    /// Acknowledges the newly committed batches, and completes the parked fetches that have any to read.
    fn respond(&mut self) -> io::Result<()> {
        let committed = self.connections_to(Peer::Follower).map(|it| it.position).min().unwrap_or(0);
        let acknowledgements = EMPTY_FRAME.repeat(committed - self.committed);
        self.committed = committed;
        // An empty `write_all` makes no system call.
        self.connections_to(Peer::Producer).try_for_each(|it| (&it.socket).write_all(&acknowledgements))?;

        for reader in self.connections.iter_mut().filter(|it| it.is_waiting && it.position < committed) {
            send_slices(&reader.socket, &self.files, &self.log[reader.position..committed])?;
            reader.position = committed;
            reader.is_waiting = false;
        }
        Ok(())
    }

    fn connections_to(&self, peer: Peer) -> impl Iterator<Item = &Connection> {
        self.connections.iter().filter(move |it| it.peer == peer)
    }
}

fn send_slices(socket: &TcpStream, files: &[(File, u64)], slices: &[Slice]) -> io::Result<()> {
    // The header leaves in one packet with the first batch.
    let header = header(slices.iter().map(|it| it.bytes).sum(), 0);
    if rustix::net::send(socket, &header, SendFlags::MORE)? < HEADER_BYTES {
        return Err(io::ErrorKind::WriteZero.into());
    }

    for slice in slices {
        let mut position = slice.position;
        let end = position + slice.bytes as u64;
        while position < end {
            let bytes = (end - position) as usize;
            if rustix::fs::sendfile(socket, &files[slice.partition].0, Some(&mut position), bytes)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
    Ok(())
}
