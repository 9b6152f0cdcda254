//! Tests of the outbox.

use std::future::poll_fn;
use std::path::Path;

use bytes::Bytes;
use runtime::{Disk, Open, SimulatedDisk};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::*;

/// A response with a header before each file slice, and the bytes that the client must receive.
fn response(disk: &Disk, lengths: &[u32]) -> (Outbox, Vec<u8>) {
    let content: Bytes = (0..200_000u32).map(|index| (index % 251) as u8).collect();
    disk.create_dir_all(Path::new("/log")).unwrap();
    let file = disk.open(Path::new("/log/segment"), Open::Create).unwrap();
    file.write_all_at(&[IoSlice::new(&content)], 0).unwrap();
    let (mut outbox, mut expected) = (Outbox::default(), Vec::new());
    for (index, &length) in lengths.iter().enumerate() {
        let (header, records) = (format!("partition {index}"), content.slice(index..index + length as usize));
        expected.extend_from_slice(&[header.as_bytes(), &records].concat());
        outbox.push(ResponsePart::Bytes(header.into()));
        let bytes = (index % 7 == 6).then_some(records);
        outbox.push(ResponsePart::File(FileSlice { file: file.clone(), position: index as u64, length, bytes }));
    }
    (outbox, expected)
}

/// Empties the outbox into a socket that accepts at most `max_write` bytes at a time. Returns the bytes and the number
/// of writes.
fn drain(mut outbox: Outbox, is_tls: bool, max_write: usize) -> (Vec<u8>, usize) {
    let (mut sent, mut writes, mut scratch) = (Vec::new(), 0, vec![0; SCRATCH_BYTES]);
    while outbox.bytes() > 0 {
        let (pieces, _) = outbox.cursor.gather(&outbox.segments, is_tls, &mut scratch).unwrap();
        let length = io::Write::write_vectored(&mut sent, &pieces).unwrap();
        assert!(length > 0);
        sent.truncate(sent.len() - length.saturating_sub(max_write));
        outbox.advance(length.min(max_write));
        writes += 1;
    }
    assert_eq!(outbox.memory(), 0);
    (sent, writes)
}

/// A connection with a small send buffer, and its client.
async fn connection() -> (Transport, TcpStream) {
    let listener = socket::listen(([127, 0, 0, 1], 0).into(), 1).unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (server, _) = listener.accept().await.unwrap();
    socket::prepare(&server, Some(64 * 1024), None).unwrap();
    (Transport::Plain(runtime::Interruptible::new(server)), client)
}

#[test]
fn a_hundred_small_slices_take_one_write_in_plaintext_and_two_with_tls() {
    for (is_tls, writes) in [(false, 1), (true, 2)] {
        let (outbox, expected) = response(&Disk::memory(), &[1_000; 100]);
        assert!(drain(outbox, is_tls, usize::MAX) == (expected, writes), "TLS: {is_tls}");
    }
}

#[tokio::test]
async fn partial_writes_keep_every_byte_in_order() {
    for seed in 1..20u32 {
        let length = |index: u32| ((seed * 97 + index).wrapping_mul(0x9e37_79b9) % 190_000) >> (index * seed % 11);
        let lengths: Vec<u32> = (0..40).map(length).collect();
        let (outbox, expected) = response(&Disk::memory(), &lengths);
        assert!(drain(outbox, true, seed as usize * 4_001).0 == expected, "seed {seed}");

        let ((mut stream, mut client), mut received) = (connection().await, Vec::new());
        let mut outbox = response(&Disk::memory(), &lengths).0;
        let sending = tokio::spawn(async move { poll_fn(|context| outbox.poll_send(&mut stream, context)).await });
        client.read_to_end(&mut received).await.unwrap();
        sending.await.unwrap().unwrap();
        assert!(received == expected, "seed {seed}");
    }
}

/// The runtime has one thread, so a blocking read on the worker would deadlock.
#[tokio::test]
async fn a_cold_slice_blocks_neither_the_worker_nor_the_bytes_before_it() {
    for length in [100, 100_000] {
        let disk = SimulatedDisk::new(0);
        let ((mut outbox, expected), (mut stream, mut client)) =
            (response(&disk.disk(), &[length]), connection().await);
        disk.block_reads_of("segment");
        tokio::spawn(async move { poll_fn(|context| outbox.poll_send(&mut stream, context)).await });
        let mut received = vec![0; expected.len() - length as usize];
        client.read_exact(&mut received).await.unwrap();
        disk.unblock_reads();
        client.read_to_end(&mut received).await.unwrap();
        assert!(received == expected);
    }
}

#[tokio::test]
async fn a_truncated_file_ends_the_connection_without_stale_bytes() {
    let ((mut outbox, _), (mut stream, _client)) = (response(&Disk::memory(), &[100]), connection().await);
    let ResponsePart::File(slice) = &outbox.segments[1] else { panic!("a header, then a slice") };
    slice.file.set_len(50).unwrap();
    assert!(poll_fn(|context| outbox.poll_send(&mut stream, context)).await.is_err());
    assert_eq!(outbox.bytes(), 100);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn socket_is_corked_for_a_slice_with_trailing_bytes_and_uncorked_before_waiting() {
    let is_corked = |stream: &Transport| socket2::SockRef::from(stream.plain().unwrap()).tcp_cork().unwrap();
    let (mut stream, mut client) = connection().await;

    let (mut outbox, expected) = response(&Disk::memory(), &[40_000, 1]);
    poll_fn(|context| outbox.poll_send_segments(&mut stream, context)).await.unwrap();
    assert!(is_corked(&stream));
    poll_fn(|context| outbox.poll_send(&mut stream, context)).await.unwrap();
    assert!(!is_corked(&stream));
    client.read_exact(&mut vec![0; expected.len()]).await.unwrap();

    // The client reads no more, so the socket fills.
    let (mut outbox, _) = response(&Disk::memory(), &[190_000; 40]);
    assert!(poll_fn(|context| Poll::Ready(outbox.poll_send(&mut stream, context))).await.is_pending());
    assert!(outbox.total_sent() > 0 && !is_corked(&stream));
}
