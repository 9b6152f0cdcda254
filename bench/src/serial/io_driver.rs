//! The time for which a worker holds tokio's I/O driver.
//!
//! A worker without tasks takes the driver's lock. Under it, the worker looks up the next timer, calls `epoll_wait`,
//! queues the task of each ready socket, and fires the timers that are due. It wakes other workers only afterwards.
//! tokio's park and unpark hooks enclose these steps.
//!
//! The park hook holds the only worker back while another thread makes sockets ready. So `epoll_wait` never sleeps, and
//! reads what another core has written, as it does behind a network card.

use std::io::Write;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::runtime::{Builder, Runtime};

use crate::failure::Failure;
use crate::report::Spread;

/// They take turns, so that a socket is not always in the CPU's first cache.
const CONNECTIONS: usize = 128;
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// What the worker's hooks and the sending thread share.
#[derive(Default)]
struct Hooks {
    /// The worker waits in its park hook until the sender clears this.
    is_held: AtomicBool,
    is_finished: AtomicBool,
    poll_started: Mutex<Option<Instant>>,
    polls: Mutex<Vec<Duration>>,
}

impl Hooks {
    fn before_poll(&self) {
        self.is_held.store(true, Ordering::SeqCst);
        while self.is_held.load(Ordering::SeqCst) {
            if self.is_finished.load(Ordering::SeqCst) {
                return;
            }
            std::thread::yield_now();
        }
        *self.poll_started.lock() = Some(Instant::now());
    }

    fn after_poll(&self) {
        if let Some(started) = self.poll_started.lock().take() {
            let elapsed = started.elapsed();
            self.polls.lock().push(elapsed);
        }
    }

    fn wait_until_held(&self) -> Result<(), Failure> {
        let started = Instant::now();
        while !self.is_held.load(Ordering::SeqCst) {
            if started.elapsed() > IDLE_TIMEOUT {
                return Err(Failure::new("the worker did not finish its reads"));
            }
            std::thread::yield_now();
        }
        Ok(())
    }
}

/// The median time of a poll that finds this many sockets ready, in nanoseconds.
pub(super) fn poll_ns(ready_sockets: usize, rounds: usize) -> Result<f64, Failure> {
    assert!((1..=CONNECTIONS).contains(&ready_sockets));

    let hooks = Arc::new(Hooks::default());
    let for_park = hooks.clone();
    let for_unpark = hooks.clone();
    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        // Otherwise the worker also polls between its tasks, without the hooks.
        .event_interval(u32::MAX)
        .on_thread_park(move || for_park.before_poll())
        .on_thread_unpark(move || for_unpark.after_poll())
        .build()?;

    let sent = send_rounds(&runtime, &hooks, ready_sockets, rounds);
    // The runtime cannot end while its worker is held.
    hooks.is_finished.store(true, Ordering::SeqCst);
    drop(runtime);
    sent?;

    let polls = hooks.polls.lock();
    let spread = Spread::of(polls.iter().map(|poll| poll.as_nanos() as f64));
    spread.map(|it| it.median).ok_or_else(|| Failure::new("the worker never polled"))
}

fn send_rounds(runtime: &Runtime, hooks: &Hooks, ready_sockets: usize, rounds: usize) -> Result<(), Failure> {
    let clients = connect(runtime)?;
    let mut next_clients = clients.iter().cycle();

    for _ in 0..rounds {
        hooks.wait_until_held()?;
        for mut client in next_clients.by_ref().take(ready_sockets) {
            client.write_all(&[0])?;
        }
        hooks.is_held.store(false, Ordering::SeqCst);
    }
    hooks.wait_until_held()
}

/// Opens loopback connections. A task of the runtime reads the other end of each.
fn connect(runtime: &Runtime) -> Result<Vec<TcpStream>, Failure> {
    let _entered = runtime.enter();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;

    let mut clients = Vec::with_capacity(CONNECTIONS);
    for _ in 0..CONNECTIONS {
        let client = TcpStream::connect(listener.local_addr()?)?;
        client.set_nodelay(true)?;
        clients.push(client);

        let (accepted, _) = listener.accept()?;
        accepted.set_nonblocking(true)?;
        let mut accepted = tokio::net::TcpStream::from_std(accepted)?;
        runtime.spawn(async move { while let Ok(1..) = accepted.read(&mut [0; 64]).await {} });
    }
    Ok(clients)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measurement_ends_with_one_ready_socket_and_with_all() {
        for ready_sockets in [1, CONNECTIONS] {
            assert!(poll_ns(ready_sockets, 10).unwrap().is_finite());
        }
    }
}
