//! A member of a classic group, in which the leader assigns the partitions. Two members may share an instance id.

use std::time::Duration;

use types::ErrorCode;
use wire::join_group_request::Protocol;
use wire::sync_group_request::Assignment;
use wire::{HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, SyncGroupRequest};

use super::committer::{INPUT, commit};
use super::{Client, Worker, code, is_passing};
use crate::history::Member;
use crate::script::Deed;

const SESSION_MS: i32 = 10_000;
const REBALANCE_MS: i32 = 4_000;

/// The member.
pub(crate) struct Classic {
    client: Client,
    member: Member,
    member_id: String,
    instance_id: Option<String>,
    partitions: i32,
    owned: Vec<i32>,
}

/// A subscription in the encoding of Kafka's clients.
fn subscription() -> Vec<u8> {
    let mut bytes = vec![0, 0, 0, 0, 0, 1];
    bytes.extend_from_slice(&(INPUT.len() as i16).to_be_bytes());
    bytes.extend_from_slice(INPUT.as_bytes());
    bytes.extend_from_slice(&(-1_i32).to_be_bytes());
    bytes
}

impl Worker for Classic {
    async fn work(&mut self, seed: u64, deed: Deed) {
        if let Deed::Join { rounds, leaves, .. } = deed {
            self.attend(seed, rounds, leaves).await;
        }
    }
}

impl Classic {
    pub(crate) fn new(client: Client, group: &str, instance: Option<&str>, partitions: i32) -> Classic {
        // A static member that replaces another one takes over its partitions.
        let who = instance.map_or(client.name.clone(), |instance| format!("instance {instance}"));
        let member = Member { group: group.to_owned(), who, epoch: -1 };
        let instance_id = instance.map(str::to_owned);
        Classic { client, member, member_id: String::new(), instance_id, partitions, owned: Vec::new() }
    }

    /// Stays in the group for this many rounds, and then leaves or falls silent.
    async fn attend(&mut self, seed: u64, rounds: u8, leaves: bool) {
        self.client.reseed(seed);
        for _ in 0..rounds {
            if self.member.epoch < 0 {
                self.join().await;
            } else {
                let told = match self.client.below(2) {
                    0 => self.heartbeat().await,
                    _ if self.owned.is_empty() => self.heartbeat().await,
                    _ => {
                        let partition = self.owned[self.client.below(self.owned.len() as u64) as usize];
                        let (member, id, instance) =
                            (self.member.clone(), self.member_id.clone(), self.instance_id.clone());
                        commit(&mut self.client, &member, &id, instance.as_deref(), partition).await
                    }
                };
                self.hear(told);
            }
            tasks::sleep(Duration::from_millis(200 + self.client.below(1_200))).await;
        }
        if leaves && !self.member_id.is_empty() {
            let request = LeaveGroupRequest {
                group_id: self.member.group.as_str().into(),
                member_id: self.member_id.as_str().into(),
                ..LeaveGroupRequest::default()
            };
            let _ = self.client.ask(2, &request).await;
            self.forget(true);
        }
    }

    fn hear(&mut self, told: ErrorCode) {
        match told {
            code if code.is_none() || is_passing(code) => {}
            ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => self.forget(false),
            code => {
                self.client.note(|| format!("is no member: {code}"));
                self.forget(true);
            }
        }
    }

    /// The member must rejoin, possibly with a new member id.
    fn forget(&mut self, is_unknown_member: bool) {
        self.member.epoch = -1;
        self.owned.clear();
        if is_unknown_member {
            self.member_id.clear();
        }
    }

    async fn heartbeat(&mut self) -> ErrorCode {
        let request = HeartbeatRequest {
            group_id: self.member.group.as_str().into(),
            generation_id: self.member.epoch,
            member_id: self.member_id.as_str().into(),
            group_instance_id: self.instance_id.as_deref().map(Into::into),
            ..HeartbeatRequest::default()
        };
        let Ok(answer) = self.client.ask(4, &request).await else { return ErrorCode::RequestTimedOut };
        code(answer.error_code)
    }

    async fn join(&mut self) {
        let began = self.client.history.lock().tick();
        let protocol = Protocol { name: "range".into(), metadata: subscription().into(), ..Protocol::default() };
        let request = JoinGroupRequest {
            group_id: self.member.group.as_str().into(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: REBALANCE_MS,
            member_id: self.member_id.as_str().into(),
            group_instance_id: self.instance_id.as_deref().map(Into::into),
            protocol_type: "consumer".into(),
            protocols: vec![protocol],
            ..JoinGroupRequest::default()
        };
        let Ok(joined) = self.client.ask(5, &request).await else { return };
        match code(joined.error_code) {
            ErrorCode::None => {}
            ErrorCode::MemberIdRequired => {
                self.member_id = joined.member_id.to_string();
                return;
            }
            code => return self.hear(code),
        }
        self.member_id = joined.member_id.to_string();
        let members = joined.members.len().max(1) as i32;
        let share = |index: usize| -> Vec<u8> {
            (0..self.partitions).filter(|partition| partition % members == index as i32).map(|it| it as u8).collect()
        };
        let assignments = joined.members.iter().enumerate().map(|(index, member)| Assignment {
            member_id: member.member_id.clone(),
            assignment: share(index).into(),
            ..Assignment::default()
        });
        let request = SyncGroupRequest {
            group_id: self.member.group.as_str().into(),
            generation_id: joined.generation_id,
            member_id: self.member_id.as_str().into(),
            group_instance_id: self.instance_id.as_deref().map(Into::into),
            assignments: assignments.collect(),
            ..SyncGroupRequest::default()
        };
        let Ok(synced) = self.client.ask(3, &request).await else { return };
        match code(synced.error_code) {
            ErrorCode::None => {
                self.member.epoch = joined.generation_id;
                self.owned = synced.assignment.iter().map(|&partition| i32::from(partition)).collect();
                let mut history = self.client.history.lock();
                // A crash of the node loses a member that has only joined, and the instance id returns to its previous
                // holder.
                if let Some(instance) = &self.instance_id {
                    history.bears(instance, &self.member_id, began);
                }
                history.generation_begins(&self.member.group, joined.generation_id);
                history.owns(&self.member, joined.generation_id, &self.owned, Duration::MAX);
            }
            code => self.hear(code),
        }
    }
}
