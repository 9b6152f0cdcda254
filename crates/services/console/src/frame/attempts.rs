//! Limits failed logins, so that the console is no tool for guessing passwords.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;

const WINDOW: Duration = Duration::from_secs(60);
/// Failures of one address in a window, for one user name and for all together.
const MAX_PER_USER: usize = 5;
const MAX_PER_ADDRESS: usize = 30;
/// Addresses with recent failures. Further addresses wait until a window ends.
const MAX_ADDRESSES: usize = 1024;

/// The time and the user name of the recent attempts of each address.
#[derive(Default)]
pub(super) struct Attempts(Mutex<HashMap<IpAddr, Vec<(Duration, String)>>>);

impl Attempts {
    /// Counts an attempt before it is verified, so that parallel ones count too. Returns false at a limit.
    pub(super) fn begin(&self, address: IpAddr, user: &str, now: Duration) -> bool {
        let mut addresses = self.0.lock();
        // Attempts expire here, and an address without any is forgotten.
        addresses.retain(|_, attempts| {
            attempts.retain(|(time, _)| now < *time + WINDOW);
            !attempts.is_empty()
        });
        if addresses.len() >= MAX_ADDRESSES && !addresses.contains_key(&address) {
            return false;
        }
        let attempts = addresses.entry(address).or_default();
        let of_user = attempts.iter().filter(|(_, name)| name == user).count();
        let is_allowed = of_user < MAX_PER_USER && attempts.len() < MAX_PER_ADDRESS;
        if is_allowed {
            attempts.push((now, user.to_owned()));
        }
        is_allowed
    }

    /// Forgets the attempts for a user who has logged in.
    pub(super) fn succeed(&self, address: IpAddr, user: &str) {
        if let Some(attempts) = self.0.lock().get_mut(&address) {
            attempts.retain(|(_, name)| name != user);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_apply_per_user_and_per_address_until_the_window_ends() {
        let (attempts, address, now) = (Attempts::default(), IpAddr::from([127, 0, 0, 1]), Duration::ZERO);
        assert_eq!((0..10).filter(|_| attempts.begin(address, "alice", now)).count(), MAX_PER_USER);
        let others = (0..100).filter(|user| attempts.begin(address, &user.to_string(), now)).count();
        assert_eq!(others, MAX_PER_ADDRESS - MAX_PER_USER);
        assert!(attempts.begin(address, "alice", now + WINDOW));
    }
}
