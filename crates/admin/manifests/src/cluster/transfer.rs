//! Gives objects to another owner, without a change to the objects.
//!
//! An object is a topic, a user or a connector. Its *owner* is a named `vltava apply` or the Kubernetes operator, and
//! each *run* of the owner makes the object match its *document*, a Kubernetes-style resource.
//!
//! An owner's *claim* is its record for an object in `_vltava_owners`. The new owner's first run after a *checked*
//! transfer is an *adoption*, which must take nothing from the object, such as an ACL. After a *forced* transfer it
//! may.
//!
//! A mirror copies topics and users from another cluster, its *source*. A claim may still have an id from the source.

use super::former_passwords::has_foreign_password;
use super::{Boxed, Cluster};
use crate::snapshot::AtSource;
use crate::{Claim, Credential, Kind, ObjectId, Presence, Problem, Snapshot, Transfer};

impl Cluster {
    /// Makes `owner` the owner of these objects, whether or not they have one. An interrupted call can be repeated.
    ///
    /// With `records_ids`, the topics must exist, and their present ids are recorded. Otherwise the recorded ids stay,
    /// except that a forced transfer records the id of a mirror's copy.
    /// The command sets `records_ids` if the objects were named one by one, and not selected by their former owner.
    pub fn transfer<'a>(
        &'a mut self,
        ids: &'a [ObjectId],
        owner: &'a str,
        records_ids: bool,
        transfer: Transfer,
    ) -> Boxed<'a, Result<(), Problem>> {
        // The future is boxed so that it is compiled once, and not again in each crate that awaits it.
        Box::pin(async move {
            let topics = ids.iter().filter(|id| records_ids && id.kind == Kind::Topic).map(|id| id.name.clone());
            let described = self.admin.describe_topics(topics.collect::<Vec<_>>()).await;
            let mut snapshot = Snapshot::default();
            // The settings of a topic show whether it is a mirror's copy.
            if transfer == Transfer::Forced && !records_ids {
                let topics = ids.iter().filter(|id| id.kind == Kind::Topic).map(|id| id.name.clone());
                self.read_topics(&topics.collect::<Vec<_>>(), &mut snapshot).await;
            }
            if let Some((id, problem)) = snapshot.failures.pop_first() {
                return Err(problem.during(&id.to_string()));
            }
            let cluster_id = self.cluster_id().await?;
            self.refresh_owners().await?;
            // For a password that an owner has set in the source, only the mirror knows whether it was replaced or
            // deleted there since. `ask_mirror` stores that in `snapshot.at_source`.
            if transfer == Transfer::Forced {
                snapshot.cluster_id.clone_from(&cluster_id);
                snapshot.claims = self.known_claims(Some(ids.iter().collect()));
                let users: Vec<ObjectId> =
                    ids.iter().filter(|id| has_foreign_password(id, &snapshot)).cloned().collect();
                self.ask_mirror(&users, &mut snapshot).await?;
            }

            // A super user may have no credential or ACL, and a forced transfer is how an owner gets it.
            for id in ids.iter().filter(|id| id.kind == Kind::User && transfer == Transfer::Checked) {
                self.check_user_exists(id).await?;
            }

            let mut records = Vec::new();
            for id in ids {
                let old = self.claim_on(id);
                let mut claim = old.cloned().unwrap_or_default();
                claim.owner = owner.to_owned();
                claim.transfer = Some(transfer);
                // `is_orphaned` means that the document is gone. It also holds for `Presence::Deleted`, which lets the
                // operator delete the object. The new owner has not watched the document's deletion, so it may not.
                if claim.is_orphaned() {
                    claim.presence = Presence::Orphaned;
                }
                match described.get(&id.name).filter(|_| id.kind == Kind::Topic) {
                    Some(Ok(topic)) => claim.identity = topic.id.to_string(),
                    Some(Err(error)) => return Err(self.problem(error).during(&id.to_string())),
                    None => {}
                }
                // If the claim kept the id of the source topic, the next run would check the copy like any adoption.
                let state = snapshot.topics.get(&id.name).filter(|_| id.kind == Kind::Topic);
                if let Some(copy) = state.filter(|state| state.is_copy_of(&claim)) {
                    claim.identity = copy.id.to_string();
                }
                if id.kind == Kind::User && transfer == Transfer::Forced {
                    accept_user(&mut claim, id, &snapshot, records_ids);
                }

                // Of several claims, the one with the lowest `since` counts. The new claim inherits that offset, and is
                // written before the tombstones of the others, so the object is never without an owner.
                records.push(claim.record(id.kind.name(), &id.name, old.map(|old| old.since)));
                let others =
                    self.owners.claims_on(id.kind.name(), &id.name).iter().filter(|other| other.owner != owner);
                records.extend(others.map(|other| other.tombstone(id.kind.name(), &id.name)));
            }
            self.write_owners(&records).await?;

            // The write has also read the log back, which shows a concurrent change of the owner.
            match ids.iter().find(|id| self.claim_on(id).is_none_or(|claim| claim.owner != owner)) {
                Some(id) => Err(Problem::new(format!("another run has just changed the owner of {id}; try again"))),
                None => Ok(()),
            }
        })
    }

    /// Fails for a user without a claim, a password, an ACL or a quota, because its name is probably misspelt.
    async fn check_user_exists(&self, id: &ObjectId) -> Result<(), Problem> {
        if self.claim_on(id).is_some() {
            return Ok(());
        }
        let mut snapshot = Snapshot::default();
        self.read_users(Some(&id.name), &mut snapshot).await?;
        if snapshot.users.contains_key(&id.name) {
            return Ok(());
        }
        let name = id.user_name().filter(|name| !name.starts_with("CN="));
        let hint = name.map(|name| format!("; a TLS user's name is CN={name}")).unwrap_or_default();
        Err(Problem::new(format!("{id} has no owner, password, ACL or quota{hint}")))
    }
}

/// Prepares a user's claim in a forced transfer, by dropping the recorded credential that would fail the next run.
/// Only a user that is named by itself (`is_named`) may get a removed credential back. For any other, the mirror must
/// have seen that the password was intact in its source.
fn accept_user(claim: &mut Claim, id: &ObjectId, snapshot: &Snapshot, is_named: bool) {
    let at_source = snapshot.at_source.get(id).copied();
    claim.credential.take_if(|credential| match credential {
        Credential::Password => is_named || at_source == Some(AtSource::Intact),
        Credential::RemovedCertificate => is_named,
        Credential::Certificate => false,
    });
    // The source's id lets the next run find out again what has happened to the password there.
    // Any other claim gets the id of this cluster.
    if claim.credential != Some(Credential::Password) || at_source.is_none() {
        claim.identity.clone_from(&snapshot.cluster_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claim_forgets_its_password_only_if_that_is_intact_or_the_user_is_named() {
        let id = ObjectId::new(Kind::User, "User:a");
        for at_source in [None, Some(AtSource::Intact), Some(AtSource::Replaced), Some(AtSource::Deleted)] {
            for is_named in [false, true] {
                let mut snapshot = Snapshot { cluster_id: "new".to_owned(), ..Snapshot::default() };
                snapshot.at_source.extend(at_source.map(|state| (id.clone(), state)));
                let credential = Some(Credential::Password);
                let mut claim = Claim { identity: "old".to_owned(), credential, ..Claim::default() };
                accept_user(&mut claim, &id, &snapshot, is_named);

                let is_forgotten = is_named || at_source == Some(AtSource::Intact);
                assert_eq!(claim.credential.is_none(), is_forgotten, "{at_source:?}, named: {is_named}");
            }
        }
    }
}
