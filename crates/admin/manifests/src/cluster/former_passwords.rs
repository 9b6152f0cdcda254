//! Asks what became of the passwords that an owner has set in another cluster, before a failover or a restore.
//!
//! A mirror copies no passwords, so a missing one does not show whether it was deleted. Only the mirror knows that.
//! Whatever it does not vouch for may have been deleted.
//!
//! An *owner* is the name under which a run applies its documents, and a *claim* is its record for one object in
//! `_vltava_owners`. A password that was deleted by hand may have leaked, so an owner must not set it again.

use std::collections::BTreeMap;

use activity::owners::USER;
use types::ErrorCode;
use vltava_client::ScramMechanism;
use wire::MirrorRequest;
use wire::mirror_request::Setting;
use wire::mirror_response::Mirror;

use super::{BATCH, Cluster};
use crate::plan::OWNER_ITERATIONS;
use crate::snapshot::{AtSource, cluster_id_of};
use crate::{Credential, Kind, Mode, ObjectId, Problem, Request, Snapshot, Spec};

/// How Apache Kafka and earlier versions reject the request. An earlier version wants Alter on the cluster for an
/// unknown action. The present one wants Describe, without which no user can be read anyway.
const UNSUPPORTED: [ErrorCode; 3] =
    [ErrorCode::UnsupportedVersion, ErrorCode::ResourceNotFound, ErrorCode::ClusterAuthorizationFailed];

impl Cluster {
    /// Reads what the plan needs to decide whether these documents' passwords may be set in this cluster.
    pub(super) async fn read_former_passwords(&self, request: &Request, snapshot: &mut Snapshot) {
        let mut ids = Vec::new();
        for document in request.documents.iter().filter(|document| document.mode == Mode::Managed) {
            let Spec::User(user) = &document.spec else { continue };
            let state = snapshot.users.get(&document.id.name);
            let has_password = state.is_some_and(|state| state.mechanisms.contains(&ScramMechanism::Sha512));
            let is_unclaimed = request.owner.is_some() && !snapshot.claims.contains_key(&document.id);
            // An unclaimed user without a password may have lost its claim in a restore. The response shows whether
            // that is possible.
            if has_foreign_password(&document.id, snapshot)
                || (is_unclaimed && user.password.is_some() && !has_password)
            {
                ids.push(document.id.clone());
            }
        }

        // If claims were lost, the plan assumes that an owner without any claim on a user is applying its former users.
        let claims = self.owners.all();
        snapshot.owner_has_users =
            claims.iter().any(|(kind, _, claim)| *kind == USER && Some(&claim.owner) == request.owner.as_ref());
        if let Err(problem) = self.ask_mirror(&ids, snapshot).await {
            for id in ids {
                snapshot.failures.entry(id).or_insert_with(|| problem.clone());
            }
        }
    }

    /// Records in the snapshot, which is the cluster's state as the plan sees it, what has become of these users'
    /// passwords in the mirror's source. The snapshot must have the cluster's id, and the claims on these users.
    /// Brokers that do not support the request vouch for no password, so the snapshot stays unchanged.
    pub(super) async fn ask_mirror(&self, ids: &[ObjectId], snapshot: &mut Snapshot) -> Result<(), Problem> {
        for batch in ids.chunks(BATCH) {
            let Some(mirror) = self.describe_passwords(batch).await? else { return Ok(()) };
            // The state is that of this cluster's claims, and not of one mirror. It is `incomplete` if a restore or a
            // failover has left out `_vltava_owners`.
            snapshot.may_lack_claims = mirror.state == "incomplete";

            // The response has at most one setting for each user, under the user's name.
            let values: BTreeMap<&str, &str> =
                mirror.settings.iter().map(|setting| (setting.name.as_str(), setting.value.as_str())).collect();
            for id in batch {
                // The mirror knows nothing of a password that was set in a third cluster, or before a restore.
                let claim = snapshot.claims.get(id);
                let is_from_source =
                    claim.is_some_and(|claim| cluster_id_of(claim) == mirror.source_cluster_id.as_str());
                if !is_from_source || !has_foreign_password(id, snapshot) {
                    continue;
                }
                // The mirror leaves out a user whose password it cannot vouch for.
                let Some(value) = id.user_name().and_then(|name| values.get(name)) else { continue };
                // The value is `deleted`, or the SCRAM iteration count at the source. An owner marks its passwords with
                // a count in `OWNER_ITERATIONS`, just above the default of 4096. So any other count shows a password
                // that was set by hand.
                let at_source = match value.parse::<u32>() {
                    Ok(iterations) if OWNER_ITERATIONS.contains(&iterations) => AtSource::Intact,
                    Ok(_) => AtSource::Replaced,
                    Err(_) => AtSource::Deleted,
                };
                snapshot.at_source.insert(id.clone(), at_source);
            }
        }
        Ok(())
    }

    /// Asks a broker for the state of these users' passwords in the mirror's source.
    /// `None` if the brokers do not support that.
    async fn describe_passwords(&self, ids: &[ObjectId]) -> Result<Option<Mirror>, Problem> {
        let users = ids.iter().filter_map(ObjectId::user_name);
        let settings = users.map(|name| Setting { name: name.into(), ..Setting::default() }).collect();
        // The request only reads. As a dry run, it stays out of the cluster's history of changes.
        let request = MirrorRequest { action: "passwords".into(), settings, dry_run: true, ..MirrorRequest::default() };
        match health::mirrors::request(&self.admin, &request).await {
            Ok(response) => Ok(response.mirrors.into_iter().next()),
            Err(error) if error.code().is_some_and(|code| UNSUPPORTED.contains(&code)) => Ok(None),
            Err(error) => Err(self.problem(&error).during("cannot tell whether its password was deleted")),
        }
    }
}

/// Whether an owner has set the user's password in another cluster.
pub(super) fn has_foreign_password(id: &ObjectId, snapshot: &Snapshot) -> bool {
    let claim = snapshot.claims.get(id).filter(|_| id.kind == Kind::User);
    // `is_about` is false for a claim that has the id of another cluster.
    claim.is_some_and(|claim| claim.credential == Some(Credential::Password) && !snapshot.is_about(claim, id))
}
