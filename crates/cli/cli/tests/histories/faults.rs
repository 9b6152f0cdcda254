//! The faults of the process, in an order that the seed decides.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use runtime::Random;
use testkit::{BrokerProcess, Proxy, SmallDisk};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// `kill -9`, and a new start.
    Kill,
    /// SIGSTOP, and SIGCONT some time later.
    Pause,
    /// All connections are cut.
    Cut,
    /// Another program fills the disk, and later frees the space.
    Full,
    /// The node's clock jumps, by half an hour at most: less than the times after which producers and offsets may be forgotten.
    Clock,
}

/// Can the clock of the program under test be set?
const HAS_CLOCK: bool = cfg!(feature = "canaries");
const HALF_AN_HOUR_MS: u64 = 30 * 60 * 1_000;

/// Draws faults and the time between them.
pub struct Faults(Random);

impl Faults {
    pub fn new(seed: u64) -> Faults {
        Faults(Random::seeded(seed))
    }

    fn below(&self, limit: u64) -> u64 {
        self.0.next_u64() % limit
    }

    /// Injects faults for this time, and returns the count of each. Every possible fault occurs at least once.
    pub async fn run(
        self,
        process: &mut BrokerProcess,
        proxy: &Proxy,
        disk: Option<&SmallDisk>,
        time: Duration,
    ) -> BTreeMap<Fault, usize> {
        // Kills reveal the most bugs.
        let mut drawn = vec![Fault::Kill, Fault::Kill, Fault::Pause, Fault::Cut];
        drawn.extend(disk.map(|_| Fault::Full));
        drawn.extend(HAS_CLOCK.then_some(Fault::Clock));
        let kinds = drawn.len() - 1;
        let mut done = BTreeMap::new();
        let began = Instant::now();
        while began.elapsed() < time || done.len() < kinds {
            tokio::time::sleep(Duration::from_millis(50 + self.below(900))).await;
            let fault = drawn[self.below(drawn.len() as u64) as usize];
            match fault {
                Fault::Kill => {
                    process.kill();
                    tokio::time::sleep(Duration::from_millis(self.below(200))).await;
                    process.start().await;
                }
                Fault::Pause => {
                    process.pause();
                    tokio::time::sleep(Duration::from_millis(self.below(1_500))).await;
                    process.go_on();
                }
                Fault::Cut => proxy.cut(),
                Fault::Full => {
                    let Some(disk) = disk else { continue };
                    disk.fill();
                    tokio::time::sleep(Duration::from_millis(self.below(1_500))).await;
                    disk.make_room();
                }
                Fault::Clock => process.set_clock(self.below(2 * HALF_AN_HOUR_MS) as i64 - HALF_AN_HOUR_MS as i64),
            }
            *done.entry(fault).or_default() += 1;
        }
        done
    }
}
