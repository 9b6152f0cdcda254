//! Metrics with windowed alerts: reports each host whose mean CPU load over four seconds is above 80%.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use vltava_streams::codec::{Json, Str};
use vltava_streams::{Topology, Windows};

use crate::generator::Generator;
use crate::runner::Demo;

pub const DEMO: Demo = Demo {
    name: "alerts",
    inputs: &["alerts-samples"],
    outputs: &["alerts-raised", "alerts-late-samples"],
    topology,
    generate,
    routes: None,
};

const MAX_MEAN_PERCENT: u64 = 80;

/// The key is the host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Sample {
    measured_at: i64,
    percent: u32,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Load {
    sum: u64,
    samples: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Alert {
    window_start: i64,
    mean_percent: u64,
}

fn topology() -> Topology {
    let topology = Topology::new("demo-alerts");
    let windows = Windows::hopping(Duration::from_secs(4), Duration::from_secs(2))
        .grace(Duration::from_secs(1))
        .close_when_idle(Duration::from_secs(3));
    let samples = topology
        .stream::<String, Sample>("alerts-samples", Str, Json)
        .with_timestamps(|_, sample| sample.measured_at)
        .group_by_key(Str, Json)
        .windowed_by(windows);
    samples.late_records().to("alerts-late-samples", Str, Json);
    samples
        .aggregate("load", Json, Load::default, |load, _, sample| {
            load.sum += u64::from(sample.percent);
            load.samples += 1;
        })
        .updates()
        .map(|window, load| {
            (window.key.clone(), Alert { window_start: window.start, mean_percent: load.sum / load.samples })
        })
        .filter(|_, alert| alert.mean_percent > MAX_MEAN_PERCENT)
        .to("alerts-raised", Str, Json);
    topology
}

fn generate(data: &mut Generator) {
    let (host, base) = data.pick(&[("web-1", 20), ("web-2", 50), ("db-1", 75)]);
    let delay = if data.ticks % 50 == 49 { 30_000 } else { i64::from(data.below(500)) };
    let sample = Sample { measured_at: (data.now - delay).max(0), percent: base + data.below(25) };
    data.send_json("alerts-samples", host, &sample);
}

#[cfg(test)]
mod tests {
    use vltava_streams::testing::{TestDriver, TestTopic};

    use super::*;

    #[test]
    fn busy_host_raises_alerts_after_the_input_stops() {
        let mut driver = TestDriver::new(&topology()).unwrap();
        let samples = TestTopic::<String, Sample>::new("alerts-samples", Str, Json);
        let alerts = TestTopic::<String, Alert>::new("alerts-raised", Str, Json);
        for (host, measured_at, percent) in [("db", 100, 90), ("web", 200, 99), ("web", 300, 21), ("db", 400, 100)] {
            driver.send(&samples, host, Sample { measured_at, percent }, 0).unwrap();
        }
        assert!(driver.read(&alerts).unwrap().is_empty());

        (0..10).for_each(|_| driver.advance_wall_clock(Duration::from_secs(1)).unwrap());
        let alert = Alert { window_start: 0, mean_percent: 95 };
        assert_eq!(driver.read(&alerts).unwrap(), [("db".to_owned(), alert, 400)]);

        let late = Sample { measured_at: 500, percent: 10 };
        driver.send(&samples, "db", late.clone(), 0).unwrap();
        let late_samples = TestTopic::<String, Sample>::new("alerts-late-samples", Str, Json);
        assert_eq!(driver.read(&late_samples).unwrap(), [("db".to_owned(), late, 500)]);
    }
}
