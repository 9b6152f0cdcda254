//! A thread that waits awake notices what it waits for. In a process of its own, since the epoll is told from all others by being new.
#![cfg(target_os = "linux")]

use std::io::{Read, Write};
use std::time::Duration;

use tokio::net::TcpListener;

#[test]
fn who_waits_awake_notices_sockets_and_tasks_from_outside() {
    // What it does not notice waits for so long.
    let runtime = runtime::serving_threads("polling", 2, Duration::from_secs(24 * 3600)).unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    client.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    runtime.spawn(async move {
        let (mut reader, mut writer) = listener.accept().await?.0.into_split();
        tokio::io::copy(&mut reader, &mut writer).await
    });
    let served = (0..200).all(|_| {
        let (done, heard) = std::sync::mpsc::channel();
        runtime.spawn(async move { done.send(()) });
        heard.recv_timeout(Duration::from_secs(60)).is_ok()
            && client.write_all(&[1]).and_then(|()| client.read_exact(&mut [0])).is_ok()
    });
    runtime.shutdown_background();
    assert!(served);
}
