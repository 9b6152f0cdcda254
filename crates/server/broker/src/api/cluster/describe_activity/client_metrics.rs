//! The metric series that clients have pushed. A request asks for them with an empty tagged field. The response has a
//! JSON object under the same tag: the `series` that contain every word of the filter, and `is_complete`.

use broker_state::node::Node;
use serde_json::json;
use wire::DescribeActivityRequest;

use super::page::Selection;

/// No further series is added to a response of this size.
pub(super) const MAX_BYTES: usize = 1024 * 1024;
const MAX_FILTER_WORDS: usize = 16;

/// Returns the JSON object of the response. `is_complete` is false if the limit on the rows or on the bytes has left a
/// matching series out.
pub(super) fn json(node: &Node, request: &DescribeActivityRequest) -> String {
    let words: Vec<String> = request.filter.split_whitespace().take(MAX_FILTER_WORDS).map(str::to_lowercase).collect();

    let mut rows = Vec::<String>::new();
    let mut bytes = 0;
    let mut is_complete = true;
    // A report has the metrics that one client instance has last pushed (KIP-714). The image and the time are needed
    // to drop the expired instances first.
    let reports = node.broker().telemetry.reports(&node.cluster.image(), node.clock.monotonic());
    'reports: for report in &reports {
        let [client_id, instance_id, principal] = &report.identity;
        for (series, value) in report.values() {
            let labels: Vec<String> = series.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
            // The filter searches the client's identity, the name of the series and its labels.
            let text = format!("{client_id} {instance_id} {principal} {} {}", series.name, labels.join(" "));
            let text = text.to_lowercase();
            if !words.iter().all(|word| text.contains(word.as_str())) {
                continue;
            }

            // `Selection::rows` is the request's `limit`, capped by the broker's maximum.
            if rows.len() >= Selection::rows(request) || bytes >= MAX_BYTES {
                is_complete = false;
                break 'reports;
            }
            let row = json!({
                "client_id": client_id, "client_instance_id": instance_id, "principal": principal,
                "name": series.name, "labels": labels, "value": value, "pushed_at_ms": report.pushed_at_ms,
            });
            let row = row.to_string();
            bytes += row.len();
            rows.push(row);
        }
    }

    // The rows are JSON already, because their size had to be known.
    format!(r#"{{"is_complete":{is_complete},"series":[{}]}}"#, rows.join(","))
}
