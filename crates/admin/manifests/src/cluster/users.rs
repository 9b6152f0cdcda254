//! The requests that change ACLs, quotas and SCRAM credentials.
//!
//! A plan has one *step* for each object, such as a user, with that object's changes. A step that fails gets a
//! *problem*, and `Plan::runnable` then leaves it out of the later requests.

use std::time::Duration;

use activity::disconnect;
use activity::passwords::{self, PasswordError};
use security::{Acl, Permission};
use types::ErrorCode;
use vltava_client::{AclFilter, Execution, PatternFilter, QuotaEntity, QuotaEntityKind, ScramChange, ScramMechanism};

use super::{BATCH, Cluster, Observer};
use crate::plan::OWNER_ITERATIONS;
use crate::{Kind, Plan, Problem, Step};

/// The client hashes each password 4096 times before it sends the request.
const BATCH_PASSWORDS: usize = 50;
/// No ACL has this principal, because it has no type.
const NO_PRINCIPAL: &str = "vltava-apply-checks-its-permission";

/// Whether the step changes ACLs or SCRAM credentials, which needs Alter on the cluster.
fn alters_access(step: &Step) -> bool {
    let change = &step.change.user;
    !change.added.is_empty() || !change.removed.is_empty() || !change.revoked.is_empty() || change.password.is_some()
}

/// The ACLs with this permission from the steps without a problem. `part` selects a step's added or removed ones.
fn selected_acls(plan: &Plan, permission: Permission, part: fn(&Step) -> &[Acl]) -> Vec<Acl> {
    let all = plan.runnable().into_iter().flat_map(|(_, step)| part(step));
    all.filter(|acl| acl.permission == permission).cloned().collect()
}

/// A step's rotation of a password.
/// The user gets the new password, and the old one stays valid for `keep_old`.
struct Rotation {
    user: String,
    password: String,
    keep_old: Duration,
}

/// A dry run may lack a password, and then has no rotation to check.
fn rotations(plan: &Plan) -> Vec<Rotation> {
    let rotations = plan.runnable().into_iter().filter_map(|(id, step)| {
        let keep_old = step.change.user.keep_old?;
        let (password, _) = step.change.user.password.as_ref()?;
        Some(Rotation { user: id.user_name()?.to_owned(), password: password.text.as_deref()?.to_owned(), keep_old })
    });
    rotations.collect()
}

/// The filter that matches only this ACL.
fn exactly(acl: &Acl) -> AclFilter {
    AclFilter {
        kind: Some(acl.kind),
        name: Some(acl.name.to_string()),
        pattern: PatternFilter::Exactly(acl.pattern),
        principal: Some(acl.principal.to_string()),
        host: Some(acl.host.to_string()),
        operation: Some(acl.operation),
        permission: Some(acl.permission),
    }
}

impl Cluster {
    /// Fails the steps that change ACLs or credentials if the caller lacks Alter on the cluster.
    /// The APIs for ACLs and credentials have no validate_only. So this sends a DeleteAcls request that matches no ACL,
    /// which needs the same permission.
    pub(super) async fn check_may_alter_users(&self, plan: &mut Plan) {
        // A step that only sets its password again does not count for `differs`, so it causes no check, but it fails
        // with the others below.
        if !plan.runnable().iter().any(|(_, step)| step.differs() && alters_access(step)) {
            return;
        }
        let filter = AclFilter { principal: Some(NO_PRINCIPAL.to_owned()), ..AclFilter::default() };
        let Some(Err(error)) = self.admin.delete_acls(vec![filter]).await.into_values().next() else { return };
        // Any other error is left for the real requests to report.
        if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) {
            let problem = self.problem(&error).during("changing it needs Alter on the cluster");
            for step in plan.steps.values_mut().filter(|step| alters_access(step)) {
                step.fail(problem.clone());
            }
        }
    }

    pub(super) async fn add_acls(&self, plan: &mut Plan, permission: Permission, observer: &dyn Observer) {
        let acls = selected_acls(plan, permission, |step| &step.change.user.added);
        for (index, batch) in acls.chunks(BATCH).enumerate() {
            observer.progress((index * BATCH) as u64, acls.len() as u64, "adding ACLs");
            for (acl, outcome) in self.admin.create_acls(batch.to_vec()).await {
                if let Err(error) = outcome {
                    self.fail(plan, Kind::User, &acl.principal, &error);
                }
            }
        }
    }

    pub(super) async fn remove_acls(&self, plan: &mut Plan, permission: Permission, observer: &dyn Observer) {
        let acls = selected_acls(plan, permission, |step| &step.change.user.removed);
        for (index, batch) in acls.chunks(BATCH).enumerate() {
            observer.progress((index * BATCH) as u64, acls.len() as u64, "removing ACLs");
            for (filter, outcome) in self.admin.delete_acls(batch.iter().map(exactly).collect::<Vec<_>>()).await {
                if let Err(error) = outcome {
                    self.fail(plan, Kind::User, filter.principal.as_deref().unwrap_or_default(), &error);
                }
            }
        }
    }

    pub(super) async fn validate_quotas(&self, plan: &mut Plan) {
        self.alter_quotas(plan, Execution::ValidateOnly).await;
    }

    /// Sets and removes the users' quotas, or only validates that. A rejected change fails its user's step.
    pub(super) async fn alter_quotas(&self, plan: &mut Plan, execution: Execution) {
        let mut changes = Vec::new();
        for (id, step) in plan.runnable().into_iter().filter(|(_, step)| !step.change.user.quotas.is_empty()) {
            let mut entity = QuotaEntity::default();
            entity.0.insert(QuotaEntityKind::User, Some(id.user_name().expect("only users have quotas").to_owned()));
            changes.push((entity, step.change.user.quotas.clone()));
        }
        for batch in changes.chunks(BATCH) {
            for (entity, outcome) in self.admin.alter_client_quotas(batch.to_vec(), execution).await {
                if let (Err(error), Some(Some(name))) = (outcome, entity.0.get(&QuotaEntityKind::User)) {
                    self.fail(plan, Kind::User, &format!("User:{name}"), &error);
                }
            }
        }
    }

    /// Fails the rotations that the cluster would reject, so that the run changes nothing.
    pub(super) async fn validate_rotations(&self, plan: &mut Plan) {
        for Rotation { user, password, .. } in rotations(plan) {
            if let Err(error) = passwords::check(&self.admin, &user, &password).await {
                self.fail_rotation(plan, &user, error);
            }
        }
    }

    /// Gives each rotating user its new password, and waits until every broker has it.
    pub(super) async fn rotate_passwords(&self, plan: &mut Plan, observer: &dyn Observer) {
        let rotations = rotations(plan);
        for (index, Rotation { user, password, keep_old }) in rotations.iter().enumerate() {
            observer.progress(index as u64, rotations.len() as u64, "rotating passwords");
            // The check changes nothing, and returns the stored credentials that the rotation needs.
            let rotated = match passwords::check(&self.admin, user, password).await {
                Ok(stored) => passwords::rotate(&self.admin, user, password, &stored, *keep_old).await,
                Err(error) => Err(error),
            };
            if let Err(error) = rotated {
                self.fail_rotation(plan, user, error);
            }
        }
    }

    fn fail_rotation(&self, plan: &mut Plan, user: &str, error: PasswordError) {
        let problem = match error {
            PasswordError::Request(error) => self.problem(&error),
            error => Problem::new(format!("cannot keep its old password: {error}")),
        };
        if let Some(step) = plan.steps.get_mut(&crate::ObjectId::new(Kind::User, &format!("User:{user}"))) {
            step.fail(problem);
        }
    }

    /// Closes the connections of the users whose passwords were replaced. They would otherwise stay authenticated.
    pub(super) async fn disconnect(&self, plan: &mut Plan, observer: &dyn Observer) {
        let replaced = plan.runnable().into_iter().filter_map(|(id, step)| {
            let (password, _) = step.change.user.password.as_ref().filter(|_| step.change.user.ends_password)?;
            Some((id.clone(), id.user_name()?.to_owned(), password.text.as_deref()?.to_owned()))
        });
        let replaced = Vec::from_iter(replaced);
        for (index, (id, user, password)) in replaced.iter().enumerate() {
            observer.progress(index as u64, replaced.len() as u64, "closing connections");
            let cause = match self.close_connections(user, password).await {
                Ok(remaining) if remaining.is_empty() => continue,
                Ok(remaining) => remaining.join("; "),
                // As in Strimzi, a password must still be able to change in a cluster with Apache Kafka.
                Err(error @ PasswordError::CannotCompare(_)) => {
                    observer.warn(&format!("the connections of the old password of {user} stay open: {error}"));
                    continue;
                }
                Err(error) => error.to_string(),
            };
            if let Some(step) = plan.steps.get_mut(id) {
                step.fail(Problem::new(format!(
                    "its password has changed, but connections with the old one may stay open: {cause}. The next run \
                     does not close them; `vltava users set --disconnect` with the new password does"
                )));
            }
        }
    }

    /// Returns the reasons why some connections may still be open.
    async fn close_connections(&self, user: &str, password: &str) -> Result<Vec<String>, PasswordError> {
        let credentials = passwords::wait_for(&self.admin, user, password, &[ScramMechanism::Sha512]).await?;
        let closed = disconnect::user_with_new_password(&self.admin, user, password, &credentials).await;
        Ok(closed.map_err(PasswordError::Request)?.remaining)
    }

    /// Sets the new passwords if `sets` is true, and otherwise deletes the revoked ones.
    /// These are separate phases of a run, which deletes passwords before it changes ACLs and quotas.
    pub(super) async fn alter_passwords(&self, plan: &mut Plan, sets: bool, observer: &dyn Observer) {
        let mut changes = Vec::new();
        for (id, step) in plan.runnable() {
            // Other objects, and principals of a type other than `User`, have no credentials.
            let Some(name) = id.user_name() else { continue };
            for mechanism in step.change.user.revoked.iter().filter(|_| !sets) {
                changes.push((name.to_owned(), ScramChange::Delete(*mechanism)));
            }
            let Some((password, mechanisms)) = step.change.user.password.as_ref().filter(|_| sets) else { continue };
            let text = password.text.as_deref().expect("only a dry run lacks a password");
            // `plan.owner` is the name under which the run manages its objects, if it has one. An owner uses a special
            // iteration count, by which it distinguishes its own passwords from those that were set by hand. The rest
            // of the range only recognizes the passwords of earlier versions. `None` selects the default of 4096.
            let iterations = plan.owner.is_some().then_some(*OWNER_ITERATIONS.start());
            for &mechanism in mechanisms {
                changes.push((name.to_owned(), ScramChange::Set { mechanism, password: text.into(), iterations }));
            }
        }

        for (index, batch) in changes.chunks(BATCH_PASSWORDS).enumerate() {
            observer.progress((index * BATCH_PASSWORDS) as u64, changes.len() as u64, "changing passwords");
            for (name, outcome) in self.admin.alter_scram_credentials(batch.to_vec()).await {
                let Err(error) = outcome else { continue };
                // RESOURCE_NOT_FOUND means that a credential has been deleted since the plan was made, for example by
                // the last request of a run that was killed. The error rejects all changes of that user, so its
                // credential for the other mechanism may remain. `is_stale` tells the caller that a new plan may
                // succeed.
                let mut problem = self.problem(&error);
                problem.is_stale = error.code() == Some(ErrorCode::ResourceNotFound);
                if let Some(step) = plan.steps.get_mut(&crate::ObjectId::new(Kind::User, &format!("User:{name}"))) {
                    step.fail(problem);
                }
            }
        }
    }
}
