//! Decides whether a broker whose disk hangs should disconnect its clients, which makes them refresh their metadata.
//!
//! It helps when leaders have moved. Leaders in a healthy directory can stay, and a disconnect disturbs their clients.

use metadata::ClusterImage;
use types::NodeId;

/// The second disconnect is for clients that got outdated metadata from another broker after the first.
const DISCONNECTS_PER_MOVE: u32 = 2;

/// The leaderships of this broker during one hang.
#[derive(Default)]
pub(super) struct MovedLeaders {
    /// How many partitions the broker led at the last check; `None` while no disk hangs.
    led: Option<usize>,
    disconnects_left: u32,
}

impl MovedLeaders {
    /// Takes the number of partitions that the broker leads, or `None` if no disk hangs. Returns true if it has fallen.
    pub(super) fn update(&mut self, led: Option<usize>) -> bool {
        let has_fallen = self.led.zip(led).is_some_and(|(before, now)| now < before);
        self.led = led;
        if has_fallen {
            self.disconnects_left = DISCONNECTS_PER_MOVE;
        } else if led.is_none() {
            self.disconnects_left = 0;
        }
        has_fallen
    }

    /// Whether leaders have just moved, or none is left.
    pub(super) fn needs_disconnect(&self) -> bool {
        self.disconnects_left > 0 || self.led == Some(0)
    }

    pub(super) fn note_disconnect(&mut self) {
        self.disconnects_left = self.disconnects_left.saturating_sub(1);
    }
}

/// The number of partitions that a broker leads.
pub(super) fn count_led(image: &ClusterImage, broker: NodeId) -> usize {
    image.topics().map(|topic| topic.partitions.values().filter(|partition| partition.leader == broker).count()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For each check, whether it disconnects the clients. The pauses are left out.
    fn disconnects<const N: usize>(checks: [Option<usize>; N]) -> [bool; N] {
        let mut leaders = MovedLeaders::default();
        checks.map(|led| {
            leaders.update(led);
            let is_needed = leaders.needs_disconnect();
            if is_needed {
                leaders.note_disconnect();
            }
            is_needed
        })
    }

    #[test]
    fn clients_stay_connected_while_no_leader_moves() {
        assert_eq!(disconnects([None, Some(5), Some(5), Some(6), None, Some(3)]), [false; 6]);
    }

    #[test]
    fn disconnects_end_after_a_move_unless_no_leader_is_left() {
        assert_eq!(disconnects([5, 2, 2, 2, 2].map(Some)), [false, true, true, false, false]);
        assert_eq!(disconnects([5, 0, 0, 0, 0].map(Some)), [false, true, true, true, true]);
        assert_eq!(disconnects([Some(5), Some(0), None]), [false, true, false]);
    }
}
