//! Busy polling must notice new work. This test has its own process, because the runtime identifies its epoll
//! descriptor as the only new one.
#![cfg(target_os = "linux")]

use std::io::{Read, Write};
use std::time::Duration;

use tokio::net::TcpListener;

#[test]
fn busy_polling_notices_sockets_and_externally_spawned_tasks() {
    // With this polling time, a missed event makes the test time out.
    let runtime = runtime::serving_threads("polling", 2, Duration::from_secs(24 * 3600)).unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    client.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    runtime.spawn(async move {
        let (mut reader, mut writer) = listener.accept().await?.0.into_split();
        tokio::io::copy(&mut reader, &mut writer).await
    });
    let served = (0..200).all(|_| {
        let (done, receiver) = std::sync::mpsc::channel();
        runtime.spawn(async move { done.send(()) });
        receiver.recv_timeout(Duration::from_secs(60)).is_ok()
            && client.write_all(&[1]).and_then(|()| client.read_exact(&mut [0])).is_ok()
    });
    runtime.shutdown_background();
    assert!(served);
}
