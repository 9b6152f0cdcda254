//! Raises the conditions about the TLS files of a process: the certificates that its HTTPS listeners and its clients
//! present, and its revocation lists. A node's survey covers its Kafka listeners.
//!
//! A *condition* is a problem that a process raises about itself, and that `vltava cluster health` shows. The *survey*
//! is a node's own periodic check for conditions.

use std::cmp::Reverse;
use std::path::Path;
use std::time::Duration;

use conditions::table::nodes::{CERTIFICATE_EXPIRING, REVOCATION_LIST_STALE};
use conditions::{Condition, Conditions, Owner, Raiser};
use runtime::{Clock, Random};
use tls::Expiry;
use types::SharedSort;
use vltava_client::{Admin, AdminConfig, ClientConfig};

const INTERVAL: Duration = Duration::from_secs(2);

/// Keeps the conditions up to date, and never returns. `reporter` names the process. `is_covered` selects the
/// certificates that something else reports.
pub async fn watch(raiser: Raiser, reporter: String, is_covered: impl Fn(&Expiry) -> bool) {
    let clock = Clock::system();
    loop {
        let now_seconds = clock.now_ms() / 1000;
        let mut certificates = tls::presented_certificates();
        // `warning` is `Some` for a certificate that has expired or does so within 30 days.
        certificates.retain(|expiry| expiry.warning(now_seconds).is_some() && !is_covered(expiry));
        // A condition is identified by its kind and its key, here the file's name, and the last one raised wins. So of
        // two files with the same name, the one that expires first must come last. `shared_sort_by_key` is a stable
        // `sort_by_key` that generates less machine code.
        certificates.shared_sort_by_key(|expiry| Reverse(expiry.end));

        let mut found: Vec<Condition> =
            certificates.iter().filter_map(|expiry| expiring(expiry, &reporter, now_seconds)).collect();
        // A file of revocation lists is stale if it cannot be reloaded, or has a list past its `nextUpdate`.
        for list in tls::stale_lists(now_seconds) {
            found.push(REVOCATION_LIST_STALE.because(list.cause).key(file_name(&list.location)));
        }
        // This replaces the previous round's conditions, so those whose cause is gone end.
        raiser.set(found);
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Logs the conditions of a process that has no node. With `cluster`, it also reports them to a broker.
/// The `Owner` is the group or topic whose ACLs control who may report and see them.
pub async fn watch_own_process(reporter: String, cluster: Option<(ClientConfig, Owner)>) {
    let conditions = Conditions::new(&reporter, Clock::system(), Random::system());
    // Without a node, nothing else covers any certificate.
    let watching = watch(conditions.raiser(), reporter, |_| false);
    let reporting = async {
        let Some((client, owner)) = cluster else { return };
        // The service itself fails to start with settings from which no client can be built.
        if let Ok(admin) = Admin::new(AdminConfig::new(client)) {
            crate::conditions::keep_reported(admin, conditions, owner).await;
        }
    };
    tokio::join!(watching, reporting);
}

/// The condition for a certificate that has expired or does so within 30 days. `now` is in seconds since 1970.
fn expiring(expiry: &Expiry, reporter: &str, now: i64) -> Option<Condition> {
    let end = expiry.warning(now)?;
    // `issuer` is set if a CA's certificate expires first. That one is described without the name of the process, so
    // that all processes report one problem.
    let of_ca = expiry.issuer.as_ref().map(|name| format!("the certificate of the CA {name}"));
    let certificate = of_ca.unwrap_or_else(|| format!("a certificate of {reporter}"));
    let cause = format!(
        "{} {end}; an HTTPS listener or a client presents it, so replace it (no restart is needed)",
        expiry.subject()
    );
    let condition = CERTIFICATE_EXPIRING.because(cause).key(file_name(&expiry.location));
    // `with` fills a placeholder in the condition's texts.
    Some(condition.with("certificate", certificate).with("end", end))
}

/// The key of a condition omits the directory, because more callers see the key than the cause with the whole path.
fn file_name(location: &str) -> &str {
    Path::new(location).file_name().and_then(|name| name.to_str()).unwrap_or(location)
}
