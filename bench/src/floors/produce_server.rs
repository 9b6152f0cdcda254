//! A server that makes the system calls of a Produce load and nothing else: one read for the requests that have arrived,
//! one write for each partition, and one write for all responses. It does not decode, validate or index anything.
//!
//! With replicas, the leader also passes those requests to each follower in one write, and responds when the followers have
//! written them too. A follower is a thread of the same kind, and acknowledges each request with a few bytes.

use std::fs::File;
use std::io::{self, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::thread;

use wire::ApiKey;
use wire::frame::{LENGTH_SIZE, response_frame};
use wire::produce_response::{PartitionResponse, ProduceResponse, Response};

use super::unnamed_file;
use crate::failure::{Failure, Within};
use crate::raw::produce::{CORRELATION_ID_AT, VERSION};

const BUFFER_BYTES: usize = 1 << 20;
/// A partition's index and the length of its records precede its batch.
const BATCH_PREFIX_BYTES: usize = 8;
/// A frame with only a correlation id.
const ACKNOWLEDGEMENT: [u8; 8] = [0, 0, 0, 4, 0, 0, 0, 0];

/// Starts a thread that serves one connection. Each request must have one batch of `batch_bytes` for each partition.
pub fn start(
    directory: &Path,
    topic: &str,
    partitions: i32,
    batch_bytes: usize,
    replicas: usize,
) -> Result<SocketAddr, Failure> {
    let partition_responses = (0..partitions).map(|index| PartitionResponse { index, ..Default::default() }).collect();
    let responses = vec![Response { name: topic.into(), partition_responses, ..Default::default() }];
    let response = ProduceResponse { responses, ..Default::default() };
    let response = response_frame(0, ApiKey::Produce, VERSION, &response)?.into_bytes()?;
    let follower = |_| -> Result<TcpStream, Failure> {
        let address = spawn(directory, partitions, batch_bytes, ACKNOWLEDGEMENT.to_vec(), Vec::new())?;
        let socket = TcpStream::connect(address).within("connecting to a bare follower")?;
        socket.set_nodelay(true)?;
        Ok(socket)
    };
    let followers = (1..replicas).map(follower).collect::<Result<_, _>>()?;
    spawn(directory, partitions, batch_bytes, response.to_vec(), followers)
}

fn spawn(
    directory: &Path,
    partitions: i32,
    batch_bytes: usize,
    response: Vec<u8>,
    mut followers: Vec<TcpStream>,
) -> Result<SocketAddr, Failure> {
    let files = (0..partitions).map(|_| unnamed_file(directory)).collect::<io::Result<Vec<_>>>();
    let files = files.within("creating the bare server's files")?;
    let listener = TcpListener::bind("127.0.0.1:0").within("binding the bare server")?;
    let address = listener.local_addr().within("binding the bare server")?;
    // After an error the socket closes, which fails the client.
    thread::spawn(move || serve(listener.accept()?.0, &files, batch_bytes, &response, &mut followers));
    Ok(address)
}

fn serve(
    mut socket: TcpStream,
    files: &[File],
    batch_bytes: usize,
    response: &[u8],
    followers: &mut [TcpStream],
) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let (mut buffer, mut filled, mut responses) = (vec![0; BUFFER_BYTES], 0, Vec::new());
    loop {
        match socket.read(&mut buffer[filled..])? {
            0 => return Ok(()),
            read => filled += read,
        }
        let Some(length) = buffer[..filled].first_chunk() else { continue };
        let frame_bytes = LENGTH_SIZE + u32::from_be_bytes(*length) as usize;
        let frames = buffer[..filled].chunks_exact(frame_bytes);
        if frames.len() == 0 {
            continue;
        }
        for follower in followers.iter_mut() {
            follower.write_all(&buffer[..frames.len() * frame_bytes])?;
        }
        let mut batches = Vec::with_capacity(frames.len());
        for (behind, mut file) in files.iter().rev().enumerate() {
            let end = frame_bytes - behind * (BATCH_PREFIX_BYTES + batch_bytes);
            batches.clear();
            batches.extend(frames.clone().map(|frame| IoSlice::new(&frame[end - batch_bytes..end])));
            if file.write_vectored(&batches)? < batches.len() * batch_bytes {
                return Err(io::ErrorKind::WriteZero.into());
            }
        }
        for follower in followers.iter_mut() {
            responses.resize(frames.len() * ACKNOWLEDGEMENT.len(), 0);
            follower.read_exact(&mut responses)?;
        }
        responses.clear();
        for frame in frames {
            responses.extend_from_slice(&response[..LENGTH_SIZE]);
            responses.extend_from_slice(&frame[CORRELATION_ID_AT..][..size_of::<i32>()]);
            responses.extend_from_slice(&response[LENGTH_SIZE + size_of::<i32>()..]);
        }
        socket.write_all(&responses)?;
        buffer.copy_within(filled - filled % frame_bytes..filled, 0);
        filled %= frame_bytes;
    }
}
