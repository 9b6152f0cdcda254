//! The bytes that each user has produced and fetched on this broker, up to the last sample.

use std::collections::BTreeMap;

use broker_state::node::Node;
use observe::{Page, escape};

pub(super) fn print(node: &Node, page: &mut Page) {
    // Two names can give the same label, and Prometheus accepts each series only once.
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
