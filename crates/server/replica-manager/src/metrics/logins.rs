//! `Logins`: the results of SASL authentications and re-authentications (KIP-368).

use observe::{Counter, Page};

/// Authentications since the node started.
#[derive(Debug, Default)]
pub struct Logins {
    succeeded: Counter,
    failed: Counter,
    renewed: Counter,
    not_renewed: Counter,
    /// The authentications of clients that cannot re-authenticate.
    for_good: Counter,
}

impl Logins {
    /// Counts a successful authentication, or with `is_renewal` a re-authentication.
    pub fn succeeded(&self, is_renewal: bool, can_renew: bool) {
        let count = if is_renewal { &self.renewed } else { &self.succeeded };
        count.add(1);
        if !can_renew {
            self.for_good.add(1);
        }
    }

    /// Counts a failed authentication.
    pub fn failed(&self, is_renewal: bool) {
        let count = if is_renewal { &self.not_renewed } else { &self.failed };
        count.add(1);
    }

    /// Returns each counter with Kafka's name for it.
    pub fn named(&self) -> [(&'static str, u64); 4] {
        [
            ("successful_authentication", self.succeeded.value()),
            ("failed_authentication", self.failed.value()),
            ("successful_reauthentication", self.renewed.value()),
            ("failed_reauthentication", self.not_renewed.value()),
        ]
    }

    /// Prints how many there were of each kind.
    pub fn print(&self, page: &mut Page) {
        let mut total = |name: &str, count: u64| {
            page.counter(&format!("kafka_server_socket_server_metrics_{name}_total"), &[], count);
        };
        for (name, count) in self.named() {
            total(name, count);
        }
        total("successful_authentication_no_reauth", self.for_good.value());
    }
}
