//! Runs a test's nodes, clients and servers in virtual time.

use std::time::Duration;

use simulation::Simulation;
use vltava_client::environment;

/// The seed of every test, unless `VLTAVA_SIMULATION_SEED` names another one.
const SEED: u64 = 1;

/// What a simulated node needs on top of the test's settings.
pub(crate) const SETTINGS: [(&str, &str); 2] = [
    // Otherwise the limits would depend on the machine.
    ("vltava.memory.bytes", "2147483648"),
    // Further threads would be real ones.
    ("num.recovery.threads.per.data.dir", "1"),
];

/// Moves the rest of this test into a simulation: its nodes, clients and proxies then use no sockets, threads or real
/// time. A timeout costs almost nothing, a busy machine changes nothing, and each run is the same.
///
/// Call it first, in a `#[tokio::test(start_paused = true)]`. Streams also needs `flavor = "local"`. TLS, HTTP, real
/// files and the limits of the crate `net` are not simulated.
pub fn simulate() {
    assert!(is_time_paused(), "a simulated test needs `#[tokio::test(start_paused = true)]`");
    if !is_simulated() {
        let seed = std::env::var("VLTAVA_SIMULATION_SEED").map_or(SEED, |it| it.parse().expect("a number"));
        Simulation::start(seed);
    }
}

/// The servers in `BOOTSTRAP`, for a test that can also run against another cluster. It then uses the real clock.
pub fn external_cluster() -> Option<String> {
    let servers = std::env::var("BOOTSTRAP").ok()?;
    if is_time_paused() {
        tokio::time::resume();
    }
    Some(servers)
}

/// tokio does not say so itself, but a paused clock stands still while the real one moves.
fn is_time_paused() -> bool {
    let before = tokio::time::Instant::now();
    std::thread::sleep(Duration::from_micros(10));
    before.elapsed().is_zero()
}

pub(crate) fn is_simulated() -> bool {
    Simulation::current().is_some()
}

/// The wall clock of this test, which is virtual after [`simulate`].
pub fn now_ms() -> i64 {
    environment::clock().now_ms()
}

/// A name that is unique in this simulation, or else among all tests and runs.
pub fn unique(prefix: &str) -> String {
    format!("{prefix}-{:016x}", environment::random().next_u64())
}
