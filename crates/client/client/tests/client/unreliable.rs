//! A proxy between client and broker that breaks connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use testkit::{Listener, Socket, connect};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;

/// A TCP proxy that can close connections on demand or after a byte limit.
pub(crate) struct Proxy {
    address: String,
    rules: Arc<Rules>,
}

#[derive(Default)]
struct Rules {
    target: Mutex<Option<String>>,
    /// A connection is closed when its responses exceed this many bytes; 0 means no limit.
    break_after: AtomicUsize,
    broken: AtomicUsize,
    disconnected: Notify,
}

impl Proxy {
    /// Starts a proxy that forwards to `target`.
    pub(crate) async fn to(target: &str) -> Proxy {
        let mut listener = Listener::bind().await;
        let address = listener.address().to_string();
        let rules = Arc::new(Rules { target: Mutex::new(Some(target.to_owned())), ..Rules::default() });
        let task_rules = rules.clone();
        tokio::spawn(async move {
            while let Ok(client) = listener.accept().await {
                tokio::spawn(forward(client, task_rules.clone()));
            }
        });
        Proxy { address, rules }
    }

    pub(crate) fn address(&self) -> String {
        self.address.clone()
    }

    /// Forwards new connections to this address.
    pub(crate) fn forward_to(&self, target: &str) {
        *self.rules.target.lock() = Some(target.to_owned());
    }

    /// Closes all connections, and closes new ones immediately.
    pub(crate) fn disconnect(&self) {
        *self.rules.target.lock() = None;
        self.rules.disconnected.notify_waiters();
    }

    /// Breaks each connection after this many response bytes.
    pub(crate) fn break_after(&self, bytes: usize) {
        self.rules.break_after.store(bytes, Ordering::SeqCst);
    }

    /// Returns the number of connections that were closed at the byte limit.
    pub(crate) fn broken(&self) -> usize {
        self.rules.broken.load(Ordering::SeqCst)
    }
}

async fn forward(mut client: Socket, rules: Arc<Rules>) {
    let target = rules.target.lock().clone();
    let Some(target) = target else { return };
    let Ok(mut broker) = connect(target.parse().expect("an IP address and a port")).await else { return };
    let disconnected = rules.disconnected.notified();
    tokio::pin!(disconnected);
    let mut request = vec![0; 16 * 1024];
    let mut response = vec![0; 1024];
    let mut total = 0;
    loop {
        tokio::select! {
            biased;
            () = &mut disconnected => return,
            read = client.read(&mut request) => match read {
                Ok(count @ 1..) if broker.write_all(&request[..count]).await.is_ok() => {}
                _ => return,
            },
            read = broker.read(&mut response) => match read {
                Ok(count @ 1..) => {
                    total += count;
                    let limit = rules.break_after.load(Ordering::SeqCst);
                    if limit > 0 && total > limit {
                        rules.broken.fetch_add(1, Ordering::SeqCst);
                        return;
                    }
                    if client.write_all(&response[..count]).await.is_err() {
                        return;
                    }
                }
                _ => return,
            },
        }
    }
}
