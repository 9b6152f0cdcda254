//! Socket features that tokio lacks, such as a long accept backlog and zero-copy sends of file slices.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};

use crate::FileSlice;

/// The bytes that one system call loads. A long call would make a slow disk look hung.
const LOAD_BYTES: usize = 256 * 1024;

/// Listens on an address, with an accept queue of `backlog` connections.
pub fn listen(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    let domain = if address.is_ipv4() { socket2::Domain::IPV4 } else { socket2::Domain::IPV6 };
    let socket = socket2::Socket::new(domain, socket2::Type::STREAM, Some(socket2::Protocol::TCP))?;
    // A restarted server must not wait for the previous process's connections to leave TIME_WAIT.
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // The wildcard address must accept IPv4 too, regardless of `net.ipv6.bindv6only`.
        socket.set_only_v6(false)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    TcpListener::from_std(socket.into())
}

/// Configures an accepted connection: `TCP_NODELAY`, keepalive, and buffer sizes (`None` keeps the system default).
pub fn prepare(stream: &TcpStream, send_buffer: Option<usize>, receive_buffer: Option<usize>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = socket2::SockRef::from(stream);
    socket.set_tcp_keepalive(&socket2::TcpKeepalive::new().with_time(Duration::from_secs(60)))?;
    if let Some(bytes) = send_buffer {
        socket.set_send_buffer_size(bytes)?;
    }
    if let Some(bytes) = receive_buffer {
        socket.set_recv_buffer_size(bytes)?;
    }
    Ok(())
}

/// Makes a connection fail when the peer's kernel has acknowledged nothing for `limit`, even while the connection is
/// idle. A slow response or transfer is not affected. It does nothing outside Linux.
pub fn fail_when_half_open(stream: &TcpStream, limit: Duration) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        let socket = socket2::SockRef::from(stream);
        // Keepalive probes give an idle connection something to acknowledge. They start after half of the limit.
        let second = Duration::from_secs(1);
        socket.set_tcp_keepalive(
            &socket2::TcpKeepalive::new().with_time((limit / 2).max(second)).with_interval(second),
        )?;
        socket.set_tcp_user_timeout(Some(limit))?;
    }
    // The parameters are otherwise unused outside Linux.
    let _ = (stream, limit);
    Ok(())
}

/// The number of written bytes that the peer's kernel has not acknowledged (`SIOCOUTQ`). A FIN counts as one byte.
/// `None` where the system does not report it.
pub fn unacknowledged_bytes(stream: &std::net::TcpStream) -> Option<usize> {
    let only_unsent = false;
    queued_bytes(stream, only_unsent)
}

/// Returns true if the peer's kernel may have received all written bytes and is only delaying its ACK. A delayed ACK
/// covers at most two segments (RFC 5681 §4.2).
pub fn may_await_delayed_ack(stream: &std::net::TcpStream) -> bool {
    let segment_bytes = socket2::SockRef::from(stream).tcp_mss().unwrap_or(0) as usize;
    let only_unsent = true;
    queued_bytes(stream, only_unsent) == Some(0)
        && unacknowledged_bytes(stream).is_some_and(|bytes| bytes <= 2 * segment_bytes)
}

/// The bytes in the socket's send queue: all unacknowledged ones, or only those that the kernel has not sent yet.
/// `None` outside Linux, and if the call fails.
#[allow(unsafe_code, reason = "neither the standard library nor rustix has SIOCOUTQ")]
fn queued_bytes(stream: &std::net::TcpStream, only_unsent: bool) -> Option<usize> {
    #[cfg(target_os = "linux")]
    {
        // `TIOCOUTQ` is the same request as `SIOCOUTQ`.
        let request = if only_unsent { libc::SIOCOUTQNSD as libc::Ioctl } else { libc::TIOCOUTQ };
        let mut bytes: libc::c_int = 0;
        // SAFETY: the descriptor is open, and this request writes one `c_int`, which outlives the call.
        if unsafe { libc::ioctl(std::os::fd::AsRawFd::as_raw_fd(stream), request, &raw mut bytes) } == 0 {
            return usize::try_from(bytes).ok();
        }
    }
    let _ = (stream, only_unsent);
    None
}

/// Returns true if the slice is in the page cache, so that sending it will not block, or if that cannot be determined.
pub fn is_cached(slice: &FileSlice) -> bool {
    #[cfg(target_os = "linux")]
    if let Some(file) = slice.file.os_file() {
        // Check only the last byte, because read-ahead loads pages in order.
        let last = slice.position + u64::from(slice.length.saturating_sub(1));
        let mut byte = [0u8; 1];
        let flags = rustix::io::ReadWriteFlags::NOWAIT;
        let read = rustix::io::preadv2(file, &mut [io::IoSliceMut::new(&mut byte)], last, flags);
        return !matches!(read, Err(rustix::io::Errno::AGAIN));
    }
    // An in-memory or simulated file, or a system other than Linux: probe the first byte.
    slice.file.read_exact_if_cached_at(&mut [0], slice.position).unwrap_or(true)
}

/// Loads the slice into the page cache. This may block on the disk, so call it on a blocking thread.
pub fn read_ahead(slice: &FileSlice) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if send_to_null(slice).is_some() {
        return Ok(());
    }

    // The bytes are discarded. The reads serve only to fill the page cache.
    let mut scratch = vec![0u8; LOAD_BYTES];
    let end = slice.position + u64::from(slice.length);
    let mut position = slice.position;
    while position < end {
        let length = scratch.len().min((end - position) as usize);
        let read = slice.file.read_at(&mut scratch[..length], position)?;
        if read == 0 {
            break;
        }
        position += read as u64;
    }
    Ok(())
}

/// Reads the slice without copying it, through `sendfile` to `/dev/null`. Unlike `posix_fadvise`, this waits for the
/// disk. After `None`, a plain read does the work or reports the error.
#[cfg(target_os = "linux")]
fn send_to_null(slice: &FileSlice) -> Option<()> {
    use rustix::fs::{FileType, Mode, OFlags};

    let file = slice.file.os_file()?;
    let null = rustix::fs::open("/dev/null", OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty()).ok()?;
    // In a chroot without devices, a shell's redirection may have left a regular file there.
    if FileType::from_raw_mode(rustix::fs::fstat(&null).ok()?.st_mode) != FileType::CharacterDevice {
        return None;
    }

    let end = slice.position + u64::from(slice.length);
    let mut position = slice.position;
    while position < end {
        // The guard counts the system call as in flight, so that another thread can detect a hung disk.
        let _call = slice.file.enter(crate::Call::Brief);
        let length = LOAD_BYTES.min((end - position) as usize);
        // `sendfile` advances `position`. It returns 0 at the end of the file.
        if rustix::fs::sendfile(&null, file, Some(&mut position), length).ok()? == 0 {
            break;
        }
    }
    Some(())
}

/// Sets `TCP_CORK`. A corked socket sends only full packets. This replaces `MSG_MORE` for `sendfile`, which has no
/// such flag. It does nothing outside Linux.
pub fn set_cork(stream: &TcpStream, is_corked: bool) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(stream).set_tcp_cork(is_corked)?;
    let _ = (stream, is_corked);
    Ok(())
}

/// Sends bytes with `MSG_MORE`, so that the kernel can put them into one packet with the bytes that follow.
pub fn try_send_more(stream: &TcpStream, pieces: &[io::IoSlice<'_>]) -> io::Result<usize> {
    #[cfg(target_os = "linux")]
    let sent = stream.try_io(tokio::io::Interest::WRITABLE, || {
        socket2::SockRef::from(stream).send_vectored_with_flags(pieces, libc::MSG_MORE | libc::MSG_NOSIGNAL)
    });
    #[cfg(not(target_os = "linux"))]
    let sent = stream.try_write_vectored(pieces);
    sent
}

/// Sends the slice from byte `done`, which must be less than its length, and returns the number of bytes sent. It does
/// not wait for the socket, and fails with `WouldBlock` if that is full. It does wait for the disk if the bytes are not
/// in the page cache.
pub fn try_send_slice(stream: &TcpStream, slice: &FileSlice, done: u32) -> io::Result<usize> {
    let position = slice.position + u64::from(done);
    let count = (slice.length - done) as usize;
    // An in-memory or simulated file has no `os_file`, and is copied below.
    #[cfg(target_os = "linux")]
    if let Some(file) = slice.file.os_file() {
        use rustix::io::Errno;
        // The guard counts the system call as in flight, so that another thread can detect a hung disk. `Brief` means
        // that a healthy disk completes it quickly.
        let _call = slice.file.enter(crate::Call::Brief);
        let sent = stream.try_io(tokio::io::Interest::WRITABLE, || {
            let mut offset = position;
            match rustix::fs::sendfile(stream, file, Some(&mut offset), count) {
                // The file ends before the slice does, so the response cannot be completed.
                Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(sent) => Ok(sent),
                Err(error) => Err(error.into()),
            }
        });
        // A file system that cannot splice, or a sandbox that forbids the call: copy the bytes instead.
        let errno = sent.as_ref().err().and_then(Errno::from_io_error);
        if !matches!(errno, Some(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP | Errno::PERM)) {
            return sent;
        }
    }

    // Copy only a part, because the bytes that the socket does not accept must be read again.
    let mut buffer = vec![0u8; count.min(256 * 1024)];
    slice.file.read_exact_at(&mut buffer, position)?;
    stream.try_write(&buffer)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::fs::OFlags;
    use tokio::io::AsyncReadExt;

    use super::*;

    #[test]
    fn slice_is_loaded_without_a_copy_even_if_it_ends_beyond_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let slice = crate::slice::tests::slice_in(directory.path());
        for length in [0, slice.length, u32::MAX] {
            assert_eq!(send_to_null(&FileSlice { length, ..slice.clone() }), Some(()));
        }
    }

    #[tokio::test]
    async fn slice_is_copied_when_sendfile_fails_with_einval() {
        let directory = tempfile::tempdir().unwrap();
        let slice = crate::slice::tests::slice_in(directory.path());
        let listener = listen(([127, 0, 0, 1], 0).into(), 1).unwrap();
        let sender = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut receiver, _) = listener.accept().await.unwrap();
        // With this flag the kernel returns EINVAL, as it does for a file that cannot be spliced.
        rustix::fs::fcntl_setfl(&sender, OFlags::APPEND | OFlags::NONBLOCK).unwrap();
        sender.writable().await.unwrap();
        assert_eq!(try_send_slice(&sender, &slice, 1).unwrap(), 3);
        let mut received = [0; 3];
        receiver.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"345");
    }
}
