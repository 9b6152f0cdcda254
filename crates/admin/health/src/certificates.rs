//! Raises the conditions about the TLS files of a process: the certificates that its HTTPS listeners and its clients
//! present, and its revocation lists. A node's survey covers its Kafka listeners.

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
        let now = clock.now_ms() / 1000;
        let mut certificates = tls::presented_certificates();
        certificates.retain(|expiry| expiry.warning(now).is_some() && !is_covered(expiry));
        // Two files with the same name share a condition. It is about the last one here, which expires first.
        certificates.shared_sort_by_key(|expiry| Reverse(expiry.end));

        let mut found: Vec<Condition> =
            certificates.iter().filter_map(|expiry| expiring(expiry, &reporter, now)).collect();
        for list in tls::stale_lists(now) {
            found.push(REVOCATION_LIST_STALE.because(list.cause).key(file_name(&list.location)));
        }
        raiser.set(found);
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Logs the conditions of a process that has no node. With `cluster`, it also reports them to a broker.
pub async fn watch_own_process(reporter: String, cluster: Option<(ClientConfig, Owner)>) {
    let conditions = Conditions::new(&reporter, Clock::system(), Random::system());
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

fn expiring(expiry: &Expiry, reporter: &str, now: i64) -> Option<Condition> {
    let end = expiry.warning(now)?;
    // Without the name of the process, all report one problem.
    let of_ca = expiry.issuer.as_ref().map(|name| format!("the certificate of the CA {name}"));
    let certificate = of_ca.unwrap_or_else(|| format!("a certificate of {reporter}"));
    let cause = format!(
        "{} {end}; an HTTPS listener or a client presents it, so replace it (no restart is needed)",
        expiry.subject()
    );
    let condition = CERTIFICATE_EXPIRING.because(cause).key(file_name(&expiry.location));
    Some(condition.with("certificate", certificate).with("end", end))
}

/// More callers see a condition's key than its cause, which has the whole path.
fn file_name(location: &str) -> &str {
    Path::new(location).file_name().and_then(|name| name.to_str()).unwrap_or(location)
}
