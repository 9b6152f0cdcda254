//! Reads ACLs, quotas and SCRAM credentials into a snapshot, the state of the cluster from which changes are planned.

use types::ErrorCode;
use vltava_client::{AclFilter, AdminError, QuotaEntity, QuotaEntityKind, QuotaFilter, QuotaMatch};

use super::Cluster;
use crate::snapshot::UserState;
use crate::{Kind, ObjectId, Problem, Request, Snapshot};

/// A filter names one principal. For more than this number, one listing of all is cheaper.
const MAX_FILTERED: usize = 4;

impl Cluster {
    /// Reads these principals. If one of them applies to the caller, it also reads the caller's other principals. The
    /// caller is the identity of this admin client. Its principals are its user, `User:*`, and any groups with
    /// `Group:*`.
    pub(super) async fn read_named_users(&self, principals: &[String], snapshot: &mut Snapshot) {
        if principals.is_empty() {
            return;
        }
        // This is `None` if only the broker knows the caller's principal, as with OAuth or Kerberos on Apache Kafka.
        snapshot.caller = self.caller().await;

        // A change to one of the caller's principals, such as `User:*`, must not lock the caller out. That check needs
        // the ACLs of all of them.
        let mut selected = principals.to_vec();
        let own = snapshot.caller.as_ref().map(|caller| caller.principals()).unwrap_or_default();
        if own.iter().any(|principal| principals.contains(principal)) {
            selected.extend(own);
        }
        // The filter `None` lists all principals.
        let filters = match selected.len() <= MAX_FILTERED {
            true => selected.iter().map(|principal| Some(principal.as_str())).collect(),
            false => vec![None],
        };

        for filter in filters {
            if let Err(problem) = self.read_users(filter, snapshot).await {
                // Without a recorded failure, a principal that was not read would count as one that does not exist.
                for principal in principals {
                    snapshot.failures.insert(ObjectId::new(Kind::User, principal), problem.clone());
                }
                return;
            }
        }
    }

    /// Reads the super users if one of these principals may be adopted. Apache Kafka hides them.
    /// An adoption is an owner's first run for a user, and must not take over a super user. This also reads whether the
    /// brokers have rules that map a certificate's subject to another name.
    pub(super) async fn read_super_users(&self, principals: &[String], snapshot: &mut Snapshot) {
        let mut ids: Vec<ObjectId> = principals.iter().map(|principal| ObjectId::new(Kind::User, principal)).collect();
        ids.retain(|id| snapshot.is_adoption(id) && !snapshot.failures.contains_key(id));
        if ids.is_empty() {
            return;
        }
        let entries = match self.broker_config().await {
            Ok(entries) => entries,
            Err(error) => {
                let problem = self.problem(&error).during("cannot read the brokers' super.users");
                return snapshot.failures.extend(ids.into_iter().map(|id| (id, problem.clone())));
            }
        };

        for entry in entries {
            let Some(value) = entry.value else { continue };
            if entry.name == "super.users" {
                snapshot.super_users = value.split(';').map(|user| user.trim().to_owned()).collect();
            }
            // The key may have a listener's prefix.
            snapshot.maps_certificates |= entry.name.ends_with("ssl.principal.mapping.rules") && value != "DEFAULT";
        }
    }

    /// Reads the users as which the brokers' mapping rules may authenticate the certificates that a run would issue.
    pub(super) async fn read_mapped_users(&self, request: &Request, snapshot: &mut Snapshot) {
        if !request.issues_certificates || !snapshot.maps_certificates {
            return;
        }
        for id in request.documents.iter().map(|document| &document.id) {
            // The usual rules map `User:CN=a` to `User:a`, which may be another team's user.
            let Some(mapped) = id.without_cn().filter(|_| snapshot.is_adoption(id)) else { continue };
            if let Err(problem) = self.read_users(Some(&mapped.name), snapshot).await {
                snapshot.failures.insert(id.clone(), problem);
            }
        }
    }

    /// Reads one principal, or all. Returns the entities with quotas that are no single user.
    pub(super) async fn read_users(
        &self,
        principal: Option<&str>,
        snapshot: &mut Snapshot,
    ) -> Result<Vec<QuotaEntity>, Problem> {
        let failed = |operation, error: AdminError| self.problem(&error).during(operation);
        self.read_acls(principal, snapshot).await.map_err(|error| failed("cannot list ACLs", error))?;

        let name = principal.and_then(|principal| principal.strip_prefix("User:"));
        // A principal that is no user, such as a group, has only ACLs.
        if principal.is_some() && name.is_none() {
            return Ok(Vec::new());
        }
        self.read_credentials(name, snapshot).await.map_err(|error| failed("cannot list SCRAM users", error))?;
        self.read_quotas(name, snapshot).await.map_err(|error| failed("cannot list quotas", error))
    }

    async fn read_acls(&self, principal: Option<&str>, snapshot: &mut Snapshot) -> Result<(), AdminError> {
        let filter = AclFilter { principal: principal.map(str::to_owned), ..AclFilter::default() };
        match self.admin.describe_acls(&filter).await {
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => snapshot.lacks_authorizer = true,
            listed => {
                for acl in listed? {
                    snapshot.users.entry(acl.principal.to_string()).or_default().acls.insert(acl);
                }
            }
        }
        Ok(())
    }

    /// Reads the SCRAM mechanisms and iteration counts of one user, or of all.
    async fn read_credentials(&self, name: Option<&str>, snapshot: &mut Snapshot) -> Result<(), AdminError> {
        // An empty list requests all users.
        let names = Vec::from_iter(name.map(str::to_owned));
        for (name, credentials) in self.admin.describe_scram_credentials(names).await? {
            match credentials {
                // The user has no SCRAM credential.
                Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => {}
                credentials => {
                    let state = user(snapshot, &name);
                    (state.mechanisms, state.iterations) = credentials?.into_iter().unzip();
                }
            }
        }
        Ok(())
    }

    /// Reads the quotas of one user, or of all. Returns the other entities with quotas, such as client ids.
    async fn read_quotas(&self, name: Option<&str>, snapshot: &mut Snapshot) -> Result<Vec<QuotaEntity>, AdminError> {
        let mut filter = QuotaFilter::default();
        if let Some(name) = name {
            filter.parts.insert(QuotaEntityKind::User, QuotaMatch::Exactly(name.to_owned()));
            // A strict filter omits the entities that combine the user with a client id.
            filter.is_strict = true;
        }

        let mut others = Vec::new();
        for (entity, quotas) in self.admin.describe_client_quotas(&filter).await? {
            match entity.0.get(&QuotaEntityKind::User) {
                _ if quotas.is_empty() => {}
                // The inner `None` would be the default user, which no document can name.
                Some(Some(name)) if entity.0.len() == 1 => user(snapshot, name).quotas = quotas,
                _ => others.push(entity),
            }
        }
        Ok(others)
    }
}

fn user<'a>(snapshot: &'a mut Snapshot, name: &str) -> &'a mut UserState {
    snapshot.users.entry(format!("User:{name}")).or_default()
}
