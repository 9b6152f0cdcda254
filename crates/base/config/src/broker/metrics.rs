//! Metrics and telemetry.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "kafka.metrics.polling.interval.secs" Int = Is("10"), AtLeast(1), Low, ReadOnly, METRICS;
        "How often the legacy metrics reporters are polled, in seconds."
    "kafka.metrics.reporters" List = Is(""), Any, Low, ReadOnly, METRICS;
        "Legacy (Yammer) metrics reporter classes."
    "metric.reporters" List = Is("org.apache.kafka.common.metrics.JmxReporter"), Any, Low, ClusterWide, METRICS;
        "Metrics reporter classes."
    "metrics.num.samples" Int = Is("2"), AtLeast(1), Low, ReadOnly, METRICS;
        "The number of samples used to compute a rate metric."
    "metrics.recording.level" Str = Is("INFO"), Any, Low, ReadOnly, METRICS;
        "The metrics recording level: `INFO`, `DEBUG` or `TRACE`."
    "metrics.sample.window.ms" Long = Is("30000"), AtLeast(1), Low, ReadOnly, METRICS;
        "The length of each metrics sample window, in milliseconds."
    "telemetry.max.bytes" Int = Is("1048576"), AtLeast(1), Low, ReadOnly, Yes;
        "The maximum size of the metrics that a client can push in one request, in bytes."
};
