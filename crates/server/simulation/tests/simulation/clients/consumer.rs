//! A member of a group whose coordinator assigns (KIP-848).

use std::collections::BTreeSet;
use std::time::Duration;

use types::{ErrorCode, Uuid};
use wire::ConsumerGroupHeartbeatRequest;
use wire::consumer_group_heartbeat_request::TopicPartition;

use super::committer::{INPUT, commit};
use super::{Client, Worker, code, is_passing};
use crate::history::Member;
use crate::script::Deed;
use crate::shape::earliest_expiry;

/// The session timeout.
const SESSION_MS: u64 = 10_000;

/// The member.
pub(crate) struct Consumer {
    client: Client,
    member: Member,
    member_id: String,
    topic_id: Uuid,
    owned: BTreeSet<i32>,
    /// The coordinator may not know the member's current partitions.
    tells: bool,
}

impl Worker for Consumer {
    async fn work(&mut self, seed: u64, deed: Deed) {
        if let Deed::Consume { rounds, leaves, .. } = deed {
            self.attend(seed, rounds, leaves).await;
        }
    }
}

impl Consumer {
    pub(crate) fn new(client: Client, group: &str, number: usize) -> Consumer {
        let member = Member { group: group.to_owned(), who: client.name.clone(), epoch: 0 };
        let member_id = Uuid::from_bytes([number as u8 + 1; 16]).to_string();
        Consumer { client, member, member_id, topic_id: Uuid::ZERO, owned: BTreeSet::new(), tells: true }
    }

    /// Stays in the group for this many rounds, and then leaves or falls silent.
    async fn attend(&mut self, seed: u64, rounds: u8, leaves: bool) {
        self.client.reseed(seed);
        for _ in 0..rounds {
            self.heartbeat(false).await;
            let owned: Vec<i32> = self.owned.iter().copied().collect();
            if let (false, false) = (owned.is_empty(), self.client.below(2) == 0) {
                let partition = owned[self.client.below(owned.len() as u64) as usize];
                let member = self.member.clone();
                match commit(&mut self.client, &member, &self.member_id.clone(), None, partition).await {
                    ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => self.lose_everything(),
                    _ => {}
                }
            }
            tasks::sleep(Duration::from_millis(200 + self.client.below(1_200))).await;
        }
        if leaves {
            self.lose_everything();
            self.heartbeat(true).await;
        }
    }

    fn lose_everything(&mut self) {
        let owned: Vec<i32> = std::mem::take(&mut self.owned).into_iter().collect();
        self.client.history.lock().releases(&self.member, &owned);
        (self.member.epoch, self.tells) = (0, true);
    }

    async fn heartbeat(&mut self, leaves: bool) {
        let joins = self.member.epoch == 0;
        let owned = TopicPartition {
            topic_id: self.topic_id,
            partitions: self.owned.iter().copied().collect(),
            ..TopicPartition::default()
        };
        let owned = if self.owned.is_empty() { Vec::new() } else { vec![owned] };
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.member.group.as_str().into(),
            member_id: self.member_id.as_str().into(),
            member_epoch: if leaves { -1 } else { self.member.epoch },
            rebalance_timeout_ms: if joins || self.tells { 60_000 } else { -1 },
            subscribed_topic_names: (joins || self.tells).then(|| vec![INPUT.into()]),
            topic_partitions: (joins || self.tells).then_some(owned),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        let lives_until = self.client.history.lock().now() + earliest_expiry(Duration::from_millis(SESSION_MS));
        // After a lost response, the next heartbeat has all fields again.
        self.tells = true;
        let Ok(answer) = self.client.ask(1, &request).await else {
            return self.client.history.lock().doubts(&self.member);
        };
        match code(answer.error_code) {
            ErrorCode::None if leaves => {}
            ErrorCode::None => {
                self.member.epoch = answer.member_epoch;
                self.client.history.lock().lives(&self.member, lives_until);
                self.tells = false;
                if let Some(assignment) = answer.assignment {
                    let topic = assignment.topic_partitions.into_iter().next();
                    let (id, target) = topic.map_or((self.topic_id, Vec::new()), |it| (it.topic_id, it.partitions));
                    self.topic_id = id;
                    self.reconcile(target.into_iter().collect(), lives_until);
                }
            }
            code if is_passing(code) => {}
            code => {
                self.client.note(|| format!("heartbeat: {code}"));
                self.client.history.lock().sometimes("a consumer was fenced");
                self.lose_everything();
            }
        }
    }

    /// First releases the revoked partitions, and then takes the new ones.
    fn reconcile(&mut self, target: BTreeSet<i32>, lives_until: Duration) {
        let gone: Vec<i32> = self.owned.difference(&target).copied().collect();
        let fresh: Vec<i32> = target.difference(&self.owned).copied().collect();
        self.tells = !gone.is_empty() || !fresh.is_empty();
        let mut history = self.client.history.lock();
        if !gone.is_empty() {
            history.sometimes("a partition was revoked");
            history.releases(&self.member, &gone);
        }
        if !fresh.is_empty() {
            history.owns(&self.member, 0, &fresh, lives_until);
        }
        drop(history);
        self.owned = target;
    }
}
