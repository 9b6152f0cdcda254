//! A proxy between client and broker that breaks connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use testkit::{Listener, Socket, connect};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;

/// A proxy.
pub(crate) struct Proxy {
    address: String,
    rules: Arc<Rules>,
}

#[derive(Default)]
struct Rules {
    target: Mutex<Option<String>>,
    /// An answer that goes beyond so many bytes on a connection is cut, and the connection with it; 0 is never.
    break_after: AtomicUsize,
    broken: AtomicUsize,
    refused: Notify,
}

impl Proxy {
    /// A proxy to this address.
    pub(crate) async fn to(target: &str) -> Proxy {
        let mut listener = Listener::bind().await;
        let address = listener.address().to_string();
        let rules = Arc::new(Rules { target: Mutex::new(Some(target.to_owned())), ..Rules::default() });
        let of_task = rules.clone();
        tokio::spawn(async move {
            while let Ok(client) = listener.accept().await {
                tokio::spawn(forward(client, of_task.clone()));
            }
        });
        Proxy { address, rules }
    }

    pub(crate) fn address(&self) -> String {
        self.address.clone()
    }

    /// From now on connections lead there.
    pub(crate) fn turn_to(&self, target: &str) {
        *self.rules.target.lock() = Some(target.to_owned());
    }

    /// Closes all connections and takes no new ones.
    pub(crate) fn refuse(&self) {
        *self.rules.target.lock() = None;
        self.rules.refused.notify_waiters();
    }

    /// Breaks each connection after so many bytes of answers.
    pub(crate) fn break_after(&self, bytes: usize) {
        self.rules.break_after.store(bytes, Ordering::SeqCst);
    }

    /// How many connections were broken.
    pub(crate) fn broken(&self) -> usize {
        self.rules.broken.load(Ordering::SeqCst)
    }
}

async fn forward(mut client: Socket, rules: Arc<Rules>) {
    let target = rules.target.lock().clone();
    let Some(target) = target else { return };
    let Ok(mut broker) = connect(target.parse().expect("an IP address and a port")).await else { return };
    let refused = rules.refused.notified();
    tokio::pin!(refused);
    let (mut asked, mut told) = (vec![0; 16 * 1024], vec![0; 1024]);
    let mut total = 0;
    loop {
        tokio::select! {
            biased;
            () = &mut refused => return,
            read = client.read(&mut asked) => match read {
                Ok(count @ 1..) if broker.write_all(&asked[..count]).await.is_ok() => {}
                _ => return,
            },
            read = broker.read(&mut told) => match read {
                Ok(count @ 1..) => {
                    total += count;
                    let limit = rules.break_after.load(Ordering::SeqCst);
                    if limit > 0 && total > limit {
                        rules.broken.fetch_add(1, Ordering::SeqCst);
                        return;
                    }
                    if client.write_all(&told[..count]).await.is_err() {
                        return;
                    }
                }
                _ => return,
            },
        }
    }
}
