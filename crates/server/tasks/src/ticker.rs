//! `Ticker`: the timer of a frequent loop on a thread of its own.

use std::time::Duration;

use runtime::ExactTimer;

/// Like [`sleep`](super::sleep), with one wake-up for each sleep instead of two.
#[derive(Debug, Default)]
pub struct Ticker(ExactTimer);

impl Ticker {
    /// Returns after this time.
    pub async fn sleep(&mut self, duration: Duration) {
        if super::is_simulated() {
            super::sleep(duration).await;
        } else {
            self.0.sleep(duration).await;
        }
    }
}
