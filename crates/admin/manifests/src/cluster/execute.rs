//! Executes a plan in phases. A run that is killed between any two requests leaves a state that the next run completes.
//!
//! A *step* has the changes of one object. A *claim* is the record in `_vltava_owners` that names an object's owner.
//! The futures are boxed so that they are compiled once, and not again in each crate that awaits them.

use vltava_client::Execution;

use super::{Boxed, Cluster, Observer};
use crate::{Credential, Ownership, Plan};

/// What happens after a step has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// No further phase starts.
    Stop,
    /// The other objects' steps continue.
    Continue,
}

#[derive(Clone, Copy)]
enum Phase {
    CheckPermission,
    CheckOwners,
    Claim,
    RemoveFingerprints,
    DeleteConnectors,
    CreateTopics,
    RecordTopicIds,
    RevokePasswords,
    AddDenials,
    AddAllowances,
    RemoveAllowances,
    RemoveDenials,
    Quotas,
    RotatePasswords,
    SetPasswords,
    Disconnect,
    Record(Credential),
    AddReplicas,
    Configs,
    RecordConfigs,
    RemoveReplicas,
    Partitions,
    PutConnectors,
    CheckOwnersOfDeletedTopics,
    DeleteTopics,
    Release,
}

/// The first phases, after which the objects belong to the owner.
const CLAIMING_PHASES: usize = 3;
const PHASES: [Phase; 27] = [
    Phase::CheckPermission,
    Phase::CheckOwners,
    // An object has its owner's record for as long as it may exist.
    Phase::Claim,
    Phase::RemoveFingerprints,
    // A connector ends before its user does.
    Phase::DeleteConnectors,
    // A topic exists before a client may use it, and so could create it with the defaults.
    Phase::CreateTopics,
    Phase::RecordTopicIds,
    // In this order, the ACLs in between grant nothing that neither the old nor the new ones grant.
    Phase::RevokePasswords,
    Phase::AddDenials,
    Phase::Quotas,
    Phase::RotatePasswords,
    // A replaced password may have leaked, so it ends, with its connections, before its user gains anything.
    Phase::SetPasswords,
    Phase::Record(Credential::Password),
    Phase::Disconnect,
    Phase::AddAllowances,
    Phase::RemoveAllowances,
    Phase::RemoveDenials,
    // `min.insync.replicas` never exceeds the replication factor in between.
    Phase::AddReplicas,
    Phase::Configs,
    Phase::RecordConfigs,
    Phase::RemoveReplicas,
    Phase::Partitions,
    Phase::PutConnectors,
    // This turns the claim of a removed TLS user into a reservation of its name. Later runs leave such a user alone,
    // so its ACLs must be gone by now.
    Phase::Record(Credential::RemovedCertificate),
    // What cannot be undone comes last.
    Phase::CheckOwnersOfDeletedTopics,
    Phase::DeleteTopics,
    Phase::Release,
];

impl Cluster {
    /// Executes the steps that have no problem. A step that fails gets one, and takes no part in later phases.
    pub fn execute<'a>(
        &'a mut self,
        plan: &'a mut Plan,
        on_failure: OnFailure,
        observer: &'a dyn Observer,
    ) -> Boxed<'a, ()> {
        self.run_all(&PHASES, plan, on_failure, observer)
    }

    /// The first part of [`Cluster::execute`]. A step that has no problem afterwards is accepted: no other owner has
    /// its object, and the caller may change it. Nothing but the owners has changed.
    pub fn accept<'a>(&'a mut self, plan: &'a mut Plan, observer: &'a dyn Observer) -> Boxed<'a, ()> {
        self.run_all(&PHASES[..CLAIMING_PHASES], plan, OnFailure::Continue, observer)
    }

    /// The rest of [`Cluster::execute`].
    pub fn execute_accepted<'a>(&'a mut self, plan: &'a mut Plan, observer: &'a dyn Observer) -> Boxed<'a, ()> {
        self.run_all(&PHASES[CLAIMING_PHASES..], plan, OnFailure::Continue, observer)
    }

    /// Runs the phases in order. With `OnFailure::Stop`, none starts once a step has a problem.
    fn run_all<'a>(
        &'a mut self,
        phases: &'a [Phase],
        plan: &'a mut Plan,
        on_failure: OnFailure,
        observer: &'a dyn Observer,
    ) -> Boxed<'a, ()> {
        Box::pin(async move {
            for &phase in phases {
                if on_failure == OnFailure::Stop && plan.has_problems() {
                    return;
                }
                self.run(phase, plan, observer).await;
            }
        })
    }

    /// Runs one phase for all steps that take part in it. `observer` shows progress and warnings to the user.
    fn run<'a>(&'a mut self, phase: Phase, plan: &'a mut Plan, observer: &'a dyn Observer) -> Boxed<'a, ()> {
        use security::Permission::{Allow, Deny};
        match phase {
            // The APIs for ACLs and credentials have no dry run. So before anything changes, this fails the steps that
            // use them if the caller lacks Alter on the cluster.
            Phase::CheckPermission => Box::pin(self.check_may_alter_users(plan)),
            // This fails the steps whose objects have changed their owners since the plan was made. It checks only the
            // steps that write something: a change of the object, a secret that is set again, or a claim.
            Phase::CheckOwners => {
                Box::pin(self.check_owners(plan, |step| {
                    step.differs() || step.sets_secrets() || step.ownership != Ownership::Keep
                }))
            }
            // Earlier phases can take hours, so the owners are checked again before a deletion.
            Phase::CheckOwnersOfDeletedTopics => {
                Box::pin(self.check_owners(plan, |step| step.change.topic.delete.is_some()))
            }
            // The second time, the claims get the ids of the topics that have just been created.
            Phase::Claim | Phase::RecordTopicIds => Box::pin(self.claim(plan)),
            // `Execution::Apply` makes the change, instead of only validating it.
            Phase::CreateTopics => Box::pin(self.create_topics(plan, Execution::Apply, Some(observer))),
            // The flag of `alter_passwords` is false to delete the revoked passwords, and true to set the new ones.
            Phase::RevokePasswords => Box::pin(self.alter_passwords(plan, false, observer)),
            Phase::AddDenials => Box::pin(self.add_acls(plan, Deny, observer)),
            Phase::AddAllowances => Box::pin(self.add_acls(plan, Allow, observer)),
            Phase::RemoveAllowances => Box::pin(self.remove_acls(plan, Allow, observer)),
            Phase::RemoveDenials => Box::pin(self.remove_acls(plan, Deny, observer)),
            Phase::Quotas => Box::pin(self.alter_quotas(plan, Execution::Apply)),
            // A rotation replaces a password, but can keep the old one valid for a time.
            Phase::RotatePasswords => Box::pin(self.rotate_passwords(plan, observer)),
            Phase::SetPasswords => Box::pin(self.alter_passwords(plan, true, observer)),
            Phase::Disconnect => Box::pin(self.disconnect(plan, observer)),
            // This records the credential in the claims of the users that have just got or lost it.
            Phase::Record(credential) => Box::pin(self.record_credential(plan, credential)),
            // A stored claim can contain a fingerprint, which is a hash of the object's secrets. Every team may read
            // the claims, so this rewrites the owner's claims without it.
            Phase::RemoveFingerprints => self.remove_fingerprints(plan.owner.as_deref(), observer),
            // The flag of `change_replicas` is false for the replication factors that grow, and true for those that
            // shrink.
            Phase::AddReplicas => Box::pin(self.change_replicas(plan, false, observer)),
            Phase::Configs => Box::pin(self.alter_configs(plan, Execution::Apply)),
            Phase::RecordConfigs => Box::pin(self.record_configs(plan)),
            Phase::RemoveReplicas => Box::pin(self.change_replicas(plan, true, observer)),
            Phase::Partitions => Box::pin(self.add_partitions(plan, Execution::Apply)),
            Phase::DeleteTopics => Box::pin(self.delete_topics(plan, observer)),
            // This deletes the claims on the objects that the owner gives up.
            Phase::Release => Box::pin(self.release(plan)),
            // The flag of `execute` selects the deletions. `self.connect` is the Kafka Connect cluster, if there is
            // one.
            Phase::DeleteConnectors | Phase::PutConnectors => match &self.connect {
                Some(connect) => Box::pin(connect.execute(plan, matches!(phase, Phase::DeleteConnectors), observer)),
                None => Box::pin(std::future::ready(())),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bits of a state. One request is matched by two allowances and two denials.
    const ALLOWANCES: u8 = 0b0011;
    const DENIALS: u8 = 0b1100;

    #[test]
    fn old_password_ends_before_its_user_gains_access() {
        let mut later = PHASES.into_iter().skip_while(|phase| !matches!(phase, Phase::SetPasswords));
        assert!(later.any(|phase| matches!(phase, Phase::Disconnect)));
        assert!(later.any(|phase| matches!(phase, Phase::AddAllowances)));
        assert!(later.any(|phase| matches!(phase, Phase::RemoveDenials)));
    }

    #[test]
    fn access_between_phases_is_that_of_the_old_or_the_new_state() {
        let grants = |acls: u8| acls & ALLOWANCES != 0 && acls & DENIALS == 0;
        for (old, new) in (0..16).flat_map(|old| (0..16).map(move |new| (old, new))) {
            let mut acls = old;
            for phase in PHASES {
                match phase {
                    Phase::AddDenials => acls |= new & DENIALS,
                    Phase::AddAllowances => acls |= new & ALLOWANCES,
                    Phase::RemoveAllowances => acls &= new | DENIALS,
                    Phase::RemoveDenials => acls &= new | ALLOWANCES,
                    _ => {}
                }
                assert!([grants(old), grants(new)].contains(&grants(acls)), "{old:04b} to {new:04b}");
            }
            assert_eq!(acls, new);
        }
    }
}
