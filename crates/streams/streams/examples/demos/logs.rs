//! Log aggregation: collects the errors of several topics in one, and counts the lines of each service and level.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use vltava_streams::codec::{Empty, Json, Str};
use vltava_streams::{Topology, Windows};

use crate::generator::Generator;
use crate::runner::Demo;

/// The key is the service, and the value is a line such as `ERROR disk is full`.
const INPUTS: [&str; 2] = ["logs-frontend", "logs-backend"];

pub const DEMO: Demo =
    Demo { name: "logs", inputs: &INPUTS, outputs: &["logs-errors", "logs-counts"], topology, generate, routes: None };

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Count {
    window_start: i64,
    lines: i64,
}

fn topology() -> Topology {
    let topology = Topology::new("demo-logs");
    let lines = topology.stream(INPUTS, Str, Str);
    lines.filter(|_, line| level(line) == "ERROR").to("logs-errors", Str, Str);
    lines
        .map(|service, line| (format!("{service}/{}", level(line)), ()))
        .group_by_key(Str, Empty)
        .windowed_by(Windows::tumbling(Duration::from_secs(5)).grace(Duration::from_secs(1)).emit_on_close())
        .count("line-counts")
        .updates()
        .map(|window, &lines| (window.key.clone(), Count { window_start: window.start, lines }))
        .to("logs-counts", Str, Json);
    topology
}

fn level(line: &str) -> &str {
    line.split_whitespace().next().unwrap_or("UNKNOWN")
}

fn generate(data: &mut Generator) {
    let (topic, service) = data.pick(&[(INPUTS[0], "web"), (INPUTS[1], "cart"), (INPUTS[1], "billing")]);
    let line = match data.below(10) {
        0 => format!("ERROR request {} timed out", data.ticks),
        1 | 2 => format!("WARN request {} was retried", data.ticks),
        _ => format!("INFO request {} took {} ms", data.ticks, data.below(200)),
    };
    data.send_text(topic, service, line);
}

#[cfg(test)]
mod tests {
    use vltava_streams::testing::{TestDriver, TestTopic};

    use super::*;

    #[test]
    fn errors_are_forwarded_at_once_and_counts_when_the_window_closes() {
        let mut driver = TestDriver::new(&topology()).unwrap();
        let [frontend, backend] = INPUTS.map(|name| TestTopic::new(name, Str, Str));
        let (errors, counts) = (TestTopic::new("logs-errors", Str, Str), TestTopic::new("logs-counts", Str, Json));

        driver.send(&frontend, "web", "INFO started", 1_000).unwrap();
        driver.send(&backend, "cart", "ERROR disk is full", 2_000).unwrap();
        driver.send(&frontend, "web", "INFO ready", 3_000).unwrap();
        assert_eq!(driver.read(&errors).unwrap(), [("cart".to_owned(), "ERROR disk is full".to_owned(), 2_000)]);
        assert!(driver.read(&counts).unwrap().is_empty());

        driver.send(&frontend, "web", "INFO next window", 6_000).unwrap();
        let count = |key: &str, lines, timestamp| (key.to_owned(), Count { window_start: 0, lines }, timestamp);
        assert_eq!(driver.read(&counts).unwrap(), [count("cart/ERROR", 1, 2_000), count("web/INFO", 2, 3_000)]);
    }
}
