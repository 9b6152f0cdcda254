//! The proxy's counters and conditions. A condition lasts while its cause recurs.
//!
//! A condition is a problem that the proxy shows in its metrics and reports to a broker, where operators see it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use conditions::table::services::{PROXY_AT_LIMIT, PROXY_FAILING};
use conditions::{Condition, Conditions, Owner, REPORT_INTERVAL};
use observe::Page;
use parking_lot::Mutex;
use runtime::{Clock, Random};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use vltava_client::{Admin, AdminConfig, ClientConfig};

use crate::config::ProxyConfig;
use crate::error::{Code, Error};

/// How long a condition lasts after its cause was last seen.
const LIFETIME: Duration = Duration::from_secs(10);
const TICK: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, amount: usize) {
        self.0.fetch_add(amount as u64, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub(crate) struct Counters {
    /// By the first digit of the status, from 2.
    pub(crate) requests: [Counter; 4],
    pub(crate) produced: Counter,
    pub(crate) failed: Counter,
    pub(crate) read: Counter,
    pub(crate) received: Counter,
    pub(crate) streamed: Counter,
    pub(crate) lost: Counter,
    pub(crate) forwarded: Counter,
}

pub(crate) struct Monitor {
    pub(crate) counters: Counters,
    conditions: Conditions,
    /// By key, with the time of the last occurrence. It is `Some` while the task runs that reports them.
    seen: Mutex<Option<BTreeMap<&'static str, (Condition, Instant)>>>,
    client: ClientConfig,
    /// The name under which the broker stores the conditions: that of the proxies' group.
    owner: Owner,
    /// Cancelled when the proxy is dropped.
    ended: CancellationToken,
}

impl Monitor {
    pub(crate) fn new(url: &str, config: &ProxyConfig, ended: CancellationToken) -> Monitor {
        let group = Some(config.peer_group.as_str()).filter(|group| !group.is_empty());
        Monitor {
            counters: Counters::default(),
            conditions: Conditions::new(&format!("REST proxy {url}"), Clock::system(), Random::system()),
            seen: Mutex::default(),
            client: config.client.clone(),
            owner: Owner::Group(group.unwrap_or("vltava-proxy").to_owned()),
            ended,
        }
    }

    /// Notes that the limit with this key rejects a request, and returns the error.
    pub(crate) fn at_limit(self: &Arc<Self>, key: &'static str) -> Error {
        self.note(key, PROXY_AT_LIMIT.because("it rejects requests with status 429").key(key));
        Code::AtLimit.with(format_args!("the proxy has reached its limit {key}; retry later"))
    }

    /// Notes that the proxy cannot do `action`.
    pub(crate) fn failing(self: &Arc<Self>, action: &'static str, cause: impl Display) {
        self.note(action, PROXY_FAILING.because(cause).key(action));
    }

    /// Raises or prolongs the condition with this key, and starts the reporting task unless it is running.
    fn note(self: &Arc<Self>, key: &'static str, condition: Condition) {
        let mut seen = self.seen.lock();
        if seen.is_none() {
            tokio::spawn(self.ended.clone().run_until_cancelled_owned(Box::pin(self.clone().report())));
        }
        seen.get_or_insert_default().insert(key, (condition, Instant::now()));
    }

    /// Keeps `conditions` equal to the recent entries of `seen`, and sends them to a broker every `REPORT_INTERVAL`.
    /// It runs only while there are conditions, so that an idle proxy has no connection.
    async fn report(self: Arc<Self>) {
        let reporting = async {
            match Admin::new(AdminConfig::new(self.client.clone())) {
                Ok(admin) => {
                    health::conditions::keep_reported(admin, self.conditions.clone(), self.owner.clone()).await
                }
                // Without a client nothing is reported, but `updating` must continue for the metrics.
                Err(_) => std::future::pending().await,
            }
        };
        // `set` raises the given conditions, and clears the others.
        let raiser = self.conditions.raiser();
        let updating = async {
            loop {
                // The block releases the lock before the sleep.
                {
                    let mut seen = self.seen.lock();
                    let all = seen.iter().flat_map(BTreeMap::values);
                    raiser.set(
                        all.clone().filter(|(_, at)| at.elapsed() < LIFETIME).map(|(condition, _)| condition.clone()),
                    );
                    // The broker needs one more report to learn that the last condition has ended.
                    if all.clone().all(|(_, at)| at.elapsed() > LIFETIME + 2 * REPORT_INTERVAL) {
                        *seen = None;
                        return;
                    }
                }
                sleep(TICK).await;
            }
        };
        // `reporting` never returns, so it ends with `updating`.
        tokio::select! {
            () = reporting => {}
            () = updating => {}
        }
    }

    /// The metrics in Prometheus's text format.
    pub(crate) fn print(self: &Arc<Self>, gauges: [(&'static str, usize); 5]) -> String {
        let registry = observe::Registry::default();
        let monitor = self.clone();
        registry.collect_with(move |page| {
            monitor.print_counters(page);
            monitor.conditions.print(page);
            for (name, value) in gauges.iter() {
                page.gauge(name, &[], *value as f64);
            }
        });
        registry.print()
    }

    fn print_counters(&self, page: &mut Page) {
        let mut print = |name: &str, labels: &[(&str, &str)], counter: &Counter| {
            page.counter(name, labels, counter.0.load(Ordering::Relaxed));
        };
        let counters = &self.counters;
        for (status, counter) in ["2xx", "3xx", "4xx", "5xx"].into_iter().zip(&counters.requests) {
            print("vltava_proxy_requests_total", &[("status", status)], counter);
        }
        print("vltava_proxy_produced_records_total", &[], &counters.produced);
        print("vltava_proxy_failed_records_total", &[], &counters.failed);
        print("vltava_proxy_consumed_records_total", &[("through", "instance")], &counters.read);
        print("vltava_proxy_consumed_records_total", &[("through", "queue")], &counters.received);
        print("vltava_proxy_consumed_records_total", &[("through", "events")], &counters.streamed);
        print("vltava_proxy_lost_responses_total", &[], &counters.lost);
        print("vltava_proxy_forwarded_requests_total", &[], &counters.forwarded);
    }
}
