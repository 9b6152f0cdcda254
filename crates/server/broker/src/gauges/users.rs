//! The bytes that each user has produced and fetched on this broker, up to the last sample.

use std::collections::BTreeMap;

use broker_state::node::Node;
use observe::{Page, escape};

/// Adds two counters for each user to the Prometheus `page`. `user_bytes` tracks a limited number of users, and lists
/// the rest together as `(other)`.
pub(super) fn print(node: &Node, page: &mut Page) {
    // The label is the name with its control characters escaped, except the line feed, which `page` escapes. A name may
    // contain such an escape sequence literally, so two names can give the same label. Their bytes are summed, because
    // Prometheus accepts each series only once.
    let mut by_label: BTreeMap<String, [u64; 2]> = BTreeMap::new();
    for (user, [produced, fetched]) in node.activity.user_bytes.lock().all() {
        let label = escape::escaped(user, |character| character != '\n' && escape::is_unsafe(character));
        let sums = by_label.entry(label.to_string()).or_default();
        *sums = [sums[0] + produced, sums[1] + fetched];
    }

    for (user, [produced, fetched]) in by_label {
        page.counter("vltava_user_produced_bytes_total", &[("user", &user)], produced);
        page.counter("vltava_user_fetched_bytes_total", &[("user", &user)], fetched);
    }
}
