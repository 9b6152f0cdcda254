//! Leader election with a Lease, so that only one replica reconciles.
//!
//! A replica takes the Lease if it has no holder, or has not changed for [`LEASE_DURATION`]. The holder stops when it has
//! not renewed for the shorter [`RENEW_DEADLINE`]. Each replica measures with its own clock, so their clocks may differ.
//!
//! The Lease is deleted with its namespace. So its uid also identifies the namespace, which the operator may not read.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{info, warn};

use super::{Api, Error, text};
use crate::metrics::Metrics;

const LEASE_DURATION: Duration = Duration::from_secs(15);
const RENEW_DEADLINE: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Leaves time for a second attempt before the deadline.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Lease<'a> {
    api: &'a Api,
    name: &'a str,
    identity: String,
    /// Its uid at the last renewal.
    pub(crate) uid: String,
    /// The last `spec` that was read, and since when it has been the same. Each renewal changes it.
    observed: (Value, Instant),
    /// The error or the holder that was logged last, so that it is not logged again.
    reported: String,
}

impl<'a> Lease<'a> {
    pub(crate) fn new(api: &'a Api, name: &'a str) -> Lease<'a> {
        // The random part keeps two processes on one host apart.
        let host = runtime::host_name().unwrap_or_default();
        let identity = format!("{host}_{:016x}", runtime::Random::system().next_u64());
        let observed = (Value::Null, Instant::now());
        Lease { api, name, identity, uid: String::new(), observed, reported: String::new() }
    }

    /// Waits until this replica holds the Lease. Returns the time from which its term counts.
    pub(crate) async fn acquire(&mut self, metrics: &Metrics) -> Instant {
        loop {
            // The term counts from before the request, so it ends before another replica sees the Lease expire.
            let started = Instant::now();
            let is_holder = self.attempt().await;
            // A replica that stands by is ready too, as long as it can read the Lease.
            metrics.set_ready(is_holder.is_some());
            if is_holder == Some(true) {
                info!("acquired the Lease {} as {}", self.name, self.identity);
                return started;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Renews the Lease, and returns as soon as this replica must stop its work. `renewed` is the result of `acquire`.
    pub(crate) async fn hold(&mut self, mut renewed: Instant) {
        let uid = self.uid.clone();
        loop {
            let renewal = async {
                sleep(RETRY_INTERVAL).await;
                (Instant::now(), self.attempt().await)
            };
            tokio::select! {
                biased;
                () = sleep_until(renewed + RENEW_DEADLINE) => break,
                (started, is_holder) = renewal => match is_holder {
                    Some(true) => renewed = started,
                    Some(false) => break,
                    // The result is unknown, so the attempts continue until the deadline.
                    None => {}
                },
            }
            // A renewal creates a missing Lease again, with a new uid.
            if self.uid != uid {
                return warn!("the Lease {} was deleted, perhaps with its namespace; starting again", self.name);
            }
        }
        warn!("lost the Lease {}; reconciliation has stopped", self.name);
    }

    /// Lets another replica take over without waiting for the Lease to expire.
    pub(crate) async fn release(&self) {
        let release = async {
            let mut lease = self.api.get(&self.url()).await?;
            if lease["spec"]["holderIdentity"] == *self.identity {
                lease["spec"]["holderIdentity"] = Value::Null;
                self.api.write(Method::PUT, &self.url(), &lease).await?;
            }
            Ok::<(), Error>(())
        };
        // After a failure, the Lease expires.
        let _ = timeout(ATTEMPT_TIMEOUT, release).await;
    }

    /// Tries once to take or renew the Lease. Returns whether this replica is the holder, or `None` if that is unknown.
    async fn attempt(&mut self) -> Option<bool> {
        let result = timeout(ATTEMPT_TIMEOUT, self.update()).await;
        match result.unwrap_or_else(|_| Err(Error::local("the Kubernetes API server does not respond"))) {
            Ok(is_holder) => return Some(is_holder),
            // Another replica wrote first.
            Err(error) if error.status == Some(409) => {}
            Err(error) if self.reported != error.message => {
                warn!("cannot update the Lease {}: {error}", self.name);
                self.reported = error.message;
            }
            // This error has been logged already.
            Err(_) => {}
        }
        None
    }

    /// Takes or renews the Lease, and returns true. Returns false if another replica holds it and it has not expired.
    async fn update(&mut self) -> Result<bool, Error> {
        let new =
            || json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": { "name": self.name } });
        // `find` returns `None` if the Lease does not exist.
        let mut lease = self.api.find(&self.url()).await?.unwrap_or_else(new);
        // The expiry counts from when this replica first saw this `spec`, and not from `renewTime`, which is by the
        // holder's clock.
        if lease["spec"] != self.observed.0 {
            self.observed = (lease["spec"].clone(), Instant::now());
        }

        let holder = text(&lease["spec"]["holderIdentity"]);
        if !holder.is_empty() && holder != self.identity && self.observed.1.elapsed() < LEASE_DURATION {
            if self.reported != holder {
                info!("standing by: {holder} holds the Lease {}", self.name);
                holder.clone_into(&mut self.reported);
            }
            return Ok(false);
        }

        lease["spec"] = json!({
            "holderIdentity": self.identity,
            "leaseDurationSeconds": LEASE_DURATION.as_secs(),
            // A Lease's times have microseconds.
            "renewTime": format!("{:.6}", crate::now()),
        });
        // `lease` still has the resource version that was read, so the PUT fails with 409 if another replica has
        // written since. PUT also creates a missing Lease, and unlike POST an RBAC Role can limit it to one name.
        let stored = self.api.write(Method::PUT, &self.url(), &lease).await?;
        text(&stored["metadata"]["uid"]).clone_into(&mut self.uid);
        self.reported.clear();
        Ok(true)
    }

    fn url(&self) -> String {
        url(self.api, self.name)
    }
}

/// The uid of a Lease, or `None` if it does not exist.
pub(crate) async fn uid(api: &Api, name: &str) -> Result<Option<String>, Error> {
    Ok(api.find(&url(api, name)).await?.map(|lease| text(&lease["metadata"]["uid"]).to_owned()))
}

fn url(api: &Api, name: &str) -> String {
    api.url("apis/coordination.k8s.io/v1", &format!("leases/{name}"))
}
