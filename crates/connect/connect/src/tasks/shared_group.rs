//! Notices that a sink of the same name in another Connect cluster has joined the sink's group, and takes a part of
//! its partitions.
//!
//! Apache's worker and this one give a task's consumer the same client id, so the group then has that id twice.

use std::collections::BTreeSet;
use std::time::Duration;

use connect_api::Warnings;
use vltava_client::Admin;

/// The time that the coordinator gets, beyond the session timeout, to remove the member of a task that has crashed.
const MARGIN: Duration = Duration::from_secs(30);

pub(super) struct SharedGroup {
    pub admin: Admin,
    pub group: String,
    /// The client id of the sink's first task, which every sink has.
    pub client_id: String,
    pub session_timeout: Duration,
    pub warnings: Warnings,
}

impl SharedGroup {
    /// Reports two members with the client id that are both still there after a session timeout. It never returns.
    pub async fn watch(self) {
        let mut earlier = BTreeSet::new();
        loop {
            tokio::time::sleep(self.session_timeout + MARGIN).await;
            let Some(Ok(group)) = self.admin.describe_groups([&self.group]).await.into_values().next() else {
                continue;
            };
            let members = group.members.into_iter().filter(|member| member.client_id == self.client_id);
            let current: BTreeSet<String> = members.map(|member| member.member_id).collect();
            if current.intersection(&earlier).count() > 1 {
                let message = "a sink of this name in another Connect cluster reads in the same group, so each gets only \
                    some partitions. Delete one of the two, or give it another name; then reset the offsets of the other";
                self.warnings.stop_at_difference(&format!("{} (shared)", self.group), message);
            }
            earlier = current;
        }
    }
}
