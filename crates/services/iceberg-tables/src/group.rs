//! Divides the tables among the processes of a group.
//!
//! The leader sends everyone the list of members, and each member computes its own tables by rendezvous hashing. So a new
//! topic needs no rebalance, and a change of members moves few tables. The group only avoids wasted work: two writers of
//! one table are safe.

use std::hash::Hasher;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conditions::table::tables::TABLE_WRITER_STALLED;
use siphasher::sip::SipHasher13;
use types::Backoff;
use vltava_client::{ClassicMember, MemberError};

use crate::Shared;

/// The group's protocol type, and the name of its only protocol.
pub(crate) const PROTOCOL: &str = "vltava-tables";
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The member ids of one generation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Members {
    own: String,
    all: Vec<String>,
}

impl Members {
    /// Whether this process writes the topic's table, which it does if its member id has the highest hash for the
    /// topic.
    pub(crate) fn owns(&self, topic: &str) -> bool {
        // All versions of a group's members must compute the same weight.
        let weight = |member: &&String| {
            let mut hasher = SipHasher13::new();
            hasher.write(member.as_bytes());
            hasher.write(topic.as_bytes());
            hasher.finish()
        };
        self.all.iter().max_by_key(weight) == Some(&self.own)
    }
}

/// Keeps this process in its group, and publishes the members of each generation in `shared.members`, from which the
/// process derives its tables. It never returns.
pub(crate) async fn run(shared: Arc<Shared>, member: ClassicMember) {
    // `shared.topics` are the topics that are written to tables. A cluster without any gets no group, and no
    // `__consumer_offsets` for it.
    drop(shared.topics.subscribe().wait_for(|topics| !topics.is_empty()).await);
    // `retry` computes the back-off, and can raise a condition, which is a problem that is reported to the operator.
    let mut retry = shared.conditions.retry(Backoff::new(Duration::from_millis(100), Duration::from_secs(5)));
    let mut is_joined = false;
    loop {
        let outcome = match is_joined {
            true => member.heartbeat().await,
            false => join(&member).await.map(|members| drop(shared.members.send_replace(members))),
        };
        let pause = match outcome {
            Ok(()) => {
                retry.succeeded();
                is_joined = true;
                HEARTBEAT_INTERVAL
            }
            // The process keeps its tables until the rebalance has produced the new list.
            Err(MemberError::Rebalance) => {
                is_joined = false;
                Duration::ZERO
            }
            // The coordinator has removed this member, so it gives up all tables until it has joined again.
            Err(MemberError::Lost(_)) => {
                shared.members.send_replace(Members::default());
                is_joined = false;
                // `expected` returns the back-off without raising a condition.
                retry.expected()
            }
            Err(error) => {
                // After a retriable error, a member continues with its heartbeats. After any other, it joins again.
                is_joined &= matches!(error, MemberError::Retriable(_));
                // `passing` returns the back-off, and announces the condition only if the failure continues.
                retry.passing(TABLE_WRITER_STALLED.because(error).key("join its group"))
            }
        };
        tokio::time::sleep(pause).await;
    }
}

/// Joins the next generation. Each member's assignment is the list of all member ids, one on each line.
async fn join(member: &ClassicMember) -> Result<Members, MemberError> {
    // The protocol needs no metadata from the members.
    let joined = member.join(vec![(PROTOCOL, Bytes::new())]).await?;
    // Only the leader gets the members.
    let ids: Vec<String> = joined.members.iter().map(|member| member.member_id.to_string()).collect();
    let list = Bytes::from(ids.join("\n"));
    let assignment = member.sync(&joined, ids.into_iter().map(|id| (id, list.clone())).collect()).await?;
    let all = String::from_utf8_lossy(&assignment).lines().map(str::to_owned).collect();
    Ok(Members { own: joined.member_id.to_string(), all })
}
