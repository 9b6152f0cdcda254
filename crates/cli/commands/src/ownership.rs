//! Warns that an object which was changed by hand has an owner, who will undo the change.

use activity::owners::Owners;
pub(crate) use activity::owners::{TOPIC, USER};
use vltava_client::Admin;

/// `names` are topics, or principals such as `User:alice`.
pub(crate) async fn warn(admin: &Admin, kind: &'static str, mut names: Vec<String>) {
    if names.is_empty() {
        return;
    }
    names.sort();
    names.dedup();
    let owners = Owners::visible(admin).await;
    for warning in names.iter().filter_map(|name| owners.claim_on(kind, name)?.warning(kind, name)) {
        terminal::warn(&terminal::visible(&warning));
    }
}
