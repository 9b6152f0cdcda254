//! The lag of the groups that this broker coordinates, from the lag sampler's last sample.

use std::collections::BTreeSet;

use broker_state::node::Node;
use observe::{Page, escape};
use types::CONSUMER_OFFSETS;

/// Prints the lag of each group in each topic, up to `vltava.metrics.max.lag.series`, and the number of omitted series.
pub(super) fn print(node: &Node, page: &mut Page) {
    let max_series = node.settings.get_int("vltava.metrics.max.lag.series") as usize;
    let lags = &node.activity.lags;
    if max_series > 0 {
        // The new sample is for the next scrape. This one prints the last.
        lags.request_for_metrics(node.clock.now_ms());
    }

    let sample = lags.last();
    let image = node.cluster.image();
    let partitions = image.topic(CONSUMER_OFFSETS).map(|topic| topic.partitions.len());
    let mut printed = BTreeSet::new();
    // This starts with the groups that the sample has left out, because the broker has more offsets than it covers.
    let mut omitted = sample.skipped_groups;
    // `for_metrics` has the indexes of the rows to report: first those that have been behind for long, and then the
    // others by their lag.
    for (rank, index) in sample.for_metrics.iter().enumerate() {
        if printed.len() == max_series {
            omitted += sample.for_metrics.len() - rank;
            break;
        }

        let row = &sample.rows[*index];
        // A row's key is the group id and the topic id.
        let id = &row.key.0;
        // Since the sample, the topic or the group may have been deleted, or the group's coordinator may have moved.
        let Some(topic) = image.topic_by_id(row.key.1) else { continue };
        // The group id's hash selects one of the `count` partitions of `__consumer_offsets`. `look_at` runs the closure
        // only if this broker has loaded that partition's coordinator, with its replicated state (`ledger`) and its
        // in-memory state (`soft`). `overview` is `None` for an unknown group.
        let is_here =
            |count| node.broker().groups.look_at(id, count, |ledger, soft| ledger.overview(soft, id)).is_some();
        if !partitions.is_some_and(is_here) {
            continue;
        }

        // The label is the start of the id, with control characters escaped except the line feed, which `page` escapes.
        // So two ids can give the same label, and Prometheus accepts each series only once.
        let group =
            escape::escaped(escape::shortened(id), |character| character != '\n' && escape::is_unsafe(character));
        let kind = if row.progress.is_share { "share" } else { "consumer" };
        if !printed.insert((group.clone(), row.key.1, kind)) {
            omitted += 1;
            continue;
        }

        let labels = [("group", &*group), ("topic", topic.name.as_str()), ("type", kind)];
        page.gauge("vltava_group_lag_records", &labels, row.progress.lag as f64);
        // An unknown age gets no series, because 0 would end an alert.
        if let Some(age_ms) = row.age_ms() {
            page.gauge("vltava_group_lag_seconds", &labels, (age_ms / 1_000) as f64);
        }
        // The group is behind only by records that are older than its assignment, in partitions without a commit.
        if row.progress.predates_assignment {
            page.gauge("vltava_group_lag_predates_assignment", &labels, 1.0);
        }
    }

    page.gauge("vltava_group_lag_omitted_series", &[], omitted as f64);
}
