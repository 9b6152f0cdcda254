//! Names the caller of a change in the cluster's history.
//!
//! The brokers record the requests that the proxy sends. The proxy itself reports the changes that it denies to a
//! caller with a certificate, because no broker sees those.

use activity::history::{Caller, Change};
use activity::reporter::Reporter;
use http_server::{Operation, Resource};
use vltava_client::Admin;

use super::Cluster;
use crate::callers::Acting;
use crate::error::Result;

impl Cluster {
    /// The client that makes a change for this caller.
    pub(super) fn changing_admin(&self) -> Admin {
        self.admin.for_caller(&self.caller().to_json())
    }

    /// Checks the ACLs of a caller that has authenticated with a client certificate. The proxy sends such a caller's
    /// requests under its own principal, so the brokers cannot check them. A denial fails with 403, and is reported to
    /// the cluster's history of changes. Any other caller passes, because the brokers check its requests.
    pub(super) fn require_change(&self, operation: Operation, resource: Resource<'_>, change: Change) -> Result<()> {
        self.call.who.require(operation, resource).inspect_err(|_| {
            let shared = &self.call.shared;
            let client = shared.config.client.client_id.clone();
            let Caller { user, address } = self.caller();
            // All requests share one reporter, which starts at the first denial.
            let reporter =
                shared.reporter.get_or_init(|| Reporter::start("the REST proxy", shared.config.client.clone()));
            // `change` says what was attempted, and this adds who attempted it.
            reporter.denied(Change { user, address, client, ..change });
        })
    }

    /// The caller as the history records it. Only a caller with a certificate needs its name here, because the brokers
    /// see the proxy's principal instead.
    fn caller(&self) -> Caller {
        let who = &self.call.who;
        // `Delegated` means that the proxy acts for a caller with a certificate.
        let user = if who.acting == Acting::Delegated { who.caller.principal().to_string() } else { String::new() };
        Caller { user, address: who.caller.address().to_string() }
    }
}
