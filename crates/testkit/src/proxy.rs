//! A proxy between clients and a broker, whose connections a test can cut.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::task::JoinHandle;
use vltava_client::watch;

use crate::{Listener, Socket, connect};

/// Forwards connections to a broker. Set the broker's `advertised.listeners` to the proxy's address.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    target: Arc<Mutex<Option<SocketAddr>>>,
    cuts: watch::Sender<u64>,
    is_paused: watch::Sender<bool>,
    accepting: JoinHandle<()>,
}

impl Proxy {
    /// Listens on a free port. Rejects all connections until it has a target.
    pub async fn start() -> Proxy {
        let mut listener = Listener::bind().await;
        let address = listener.address();
        let target: Arc<Mutex<Option<SocketAddr>>> = Arc::default();
        let (cuts, cut) = watch::channel(0);
        let (is_paused, pause) = watch::channel(false);
        let towards = target.clone();
        let accepting = tokio::spawn(async move {
            while let Ok(client) = listener.accept().await {
                let Some(target) = *towards.lock() else { continue };
                let (mut cut, pause) = (cut.clone(), pause.clone());
                cut.mark_unchanged();
                tokio::spawn(async move {
                    tokio::select! {
                        // A cut during a pause drops the delayed bytes.
                        biased;
                        _ = cut.changed() => {}
                        () = pausable(pass_on(client, target), pause) => {}
                    }
                });
            }
        });
        Proxy { address, target, cuts, is_paused, accepting }
    }

    /// The address that clients connect to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the target of new connections.
    pub fn pass_to(&self, target: SocketAddr) {
        *self.target.lock() = Some(target);
    }

    /// Closes all connections, even in the middle of a frame. New ones are still accepted.
    pub fn cut(&self) {
        self.cuts.send_modify(|cuts| *cuts += 1);
    }

    /// Stops forwarding in both directions and keeps the connections open, as a silent network does.
    pub fn pause(&self) {
        self.is_paused.send_replace(true);
    }

    /// Forwards again, beginning with the bytes that were delayed.
    pub fn resume(&self) {
        self.is_paused.send_replace(false);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

/// Polls `work` only while the proxy is not paused.
async fn pausable(work: impl Future<Output = ()>, mut is_paused: watch::Receiver<bool>) {
    let mut work = std::pin::pin!(work);
    while is_paused.wait_for(|is_paused| !is_paused).await.is_ok() {
        tokio::select! {
            biased;
            Ok(()) = is_paused.changed() => {}
            () = &mut work => return,
        }
    }
}

async fn pass_on(mut client: Socket, target: SocketAddr) {
    if let Ok(mut broker) = connect(target).await {
        // Either side may disconnect at any time.
        let _ = tokio::io::copy_bidirectional(&mut client, &mut broker).await;
    }
}
