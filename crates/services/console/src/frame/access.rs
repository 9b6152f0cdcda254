//! Reports logins and reads of records to the cluster's audit history, with the user's own credentials.

use std::collections::BTreeMap;
use std::net::IpAddr;

use activity::history::{Change, action, kind};
use parking_lot::Mutex;

use super::session::Session;

/// Paging through a topic is one read.
const READ_INTERVAL_MS: i64 = 600_000;
/// The reads that a session remembers. Further ones are reported each time.
const MAX_READS: usize = 1_000;

/// When a session last reported each topic. The users of a cluster without authentication share one session.
#[derive(Default)]
struct Reads(Mutex<BTreeMap<(IpAddr, String), i64>>);

pub(super) fn report_login(session: &Session, address: IpAddr) {
    // The name is empty, because the entry is about the session's own user.
    report(session, address, Change::new(action::LOG_IN, kind::USER, ""));
}

/// Reports a read of a topic's records, at most once in `READ_INTERVAL_MS` for each address and topic.
pub(super) fn report_read(session: &Session, address: IpAddr, topic: &str, now_ms: i64) {
    // The name comes from the request, and an invalid one is no topic that could have been read.
    if types::validate_topic_name(topic).is_err() {
        return;
    }
    // `state` has one value of each type for the session.
    let reads = session.state.get::<Reads>();
    let mut reads = reads.0.lock();
    reads.retain(|_, at_ms| now_ms - *at_ms < READ_INTERVAL_MS);

    let key = (address, topic.to_owned());
    if !reads.contains_key(&key) {
        if reads.len() < MAX_READS {
            reads.insert(key, now_ms);
        }
        report(session, address, Change::new(action::READ_RECORDS, kind::TOPIC, topic));
    }
}

/// Sends the entry in the background.
/// No page waits for the history. If the entry is not accepted, it is logged, and the topic's next read is reported
/// again.
fn report(session: &Session, address: IpAddr, change: Change) {
    let admin = session.admin.clone();
    let reads = session.state.get::<Reads>();
    let user = session.principal.clone().unwrap_or_default();
    let Change { action, name: topic, .. } = change.clone();
    let change = Change { address: address.to_string(), ..change };

    tokio::spawn(async move {
        if let Err(error) = activity::reporter::report_access(&admin, change).await {
            tracing::warn!(?user, %address, action, topic, %error, "cannot add a console visit to the history");
            reads.0.lock().remove(&(address, topic));
        }
    });
}
