//! `kafka-configs` for users, clients and addresses: their quotas, and users' SCRAM credentials.

use std::collections::BTreeMap;

use terminal::exit::Failure;
use vltava_client::config::Secret;
use vltava_client::{
    Admin, Execution, QuotaEntity, QuotaEntityKind, QuotaFilter, QuotaMatch, Quotas, ScramChange, ScramMechanism,
};

use super::failed;
use crate::exceptions::class;
use crate::java;
use crate::printed::{Printed, message};

/// The entity types that have quotas, each with its kind in the quota APIs.
pub(super) const TYPES: [(&str, QuotaEntityKind); 3] =
    [("users", QuotaEntityKind::User), ("clients", QuotaEntityKind::ClientId), ("ips", QuotaEntityKind::Ip)];

/// The minimum iterations that Kafka's tool requires.
const FEWEST_ITERATIONS: u32 = 4_096;

/// A quota entity: its types in command-line order, each with its name. The empty name is the default, and `None`
/// means that the command line has no name for that type.
#[derive(Debug)]
pub(super) struct Owner(Vec<(&'static str, QuotaEntityKind, Option<String>)>);

/// The keys to set, with their values, and the keys to delete.
pub(super) struct Changes {
    pub(super) added: BTreeMap<String, String>,
    pub(super) deleted: Vec<String>,
}

impl Owner {
    /// Reads types and names. Returns `None` if none of the types has quotas.
    pub(super) fn of(types: &[&str], names: &[String]) -> Result<Option<Owner>, Failure> {
        let known = |kind: &&str| TYPES.into_iter().find(|(name, _)| name == kind);
        if !types.iter().any(|kind| known(kind).is_some()) {
            return Ok(None);
        }
        let kinds: Option<Vec<_>> = types.iter().map(known).collect();
        // An entity has one type, or is a user together with a client id.
        let combined = kinds.filter(|kinds| {
            let ids: Vec<QuotaEntityKind> = kinds.iter().map(|(_, kind)| *kind).collect();
            ids.len() == 1 || ids.len() == 2 && ids[0] != ids[1] && !ids.contains(&QuotaEntityKind::Ip)
        });
        let Some(kinds) = combined else {
            return Err(Failure::new("Only 'users' and 'clients' entity types may be specified together"));
        };
        if names.len() > kinds.len() {
            return Err(Failure::new("More entity names specified than entity types"));
        }
        let mut names = names.iter().cloned();
        Ok(Some(Owner(kinds.into_iter().map(|(name, kind)| (name, kind, names.next())).collect())))
    }

    /// The filter for this entity. A type without a name matches every name. Being strict, the filter excludes entities
    /// that have a further type.
    fn filter(&self) -> QuotaFilter {
        let parts = self.0.iter().map(|(_, kind, name)| {
            let wanted = match name.as_deref() {
                None => QuotaMatch::Any,
                Some("") => QuotaMatch::Default,
                Some(name) => QuotaMatch::Exactly(name.to_owned()),
            };
            (*kind, wanted)
        });
        QuotaFilter { parts: parts.collect(), is_strict: true }
    }

    /// Whether the entity consists only of a user, and so may have credentials.
    fn is_users(&self) -> bool {
        matches!(self.0[..], [(_, QuotaEntityKind::User, _)])
    }

    /// Prints the matching quotas, and for users also their SCRAM credentials.
    pub(super) async fn describe(&self, admin: &Admin, printed: &mut Printed) -> Result<(), Failure> {
        let found = admin.describe_client_quotas(&self.filter()).await.map_err(|error| failed(&error))?;
        let found: Vec<(QuotaEntity, Quotas)> = found.into_iter().collect();
        // Kafka's tool prints the entities and their keys in the order of Java hash maps with these capacities.
        let size = found.len();
        for (entity, quotas) in java::in_hash_order(found, size, |(entity, _)| hash(entity)) {
            let size = quotas.len();
            let quotas = java::in_hash_order(quotas.into_iter().collect(), size, |(key, _)| java::string_hash(key));
            let quotas: Vec<String> =
                quotas.iter().map(|(key, value)| format!("{key}={}", java::double(*value))).collect();
            printed.line(format!("Quota configs for {} are {}", words(&entity), quotas.join(", ")));
        }

        let name = self.0.first().and_then(|(_, _, name)| name.as_deref());
        // The default user, whose name is empty, has no credentials.
        if self.is_users() && name != Some("") {
            describe_credentials(admin, name, printed).await?;
        }
        Ok(())
    }

    /// Changes either quotas or SCRAM credentials, depending on the keys. A credential's key is its mechanism's name.
    pub(super) async fn alter(&self, admin: &Admin, changes: &Changes, printed: &mut Printed) -> Result<(), Failure> {
        // Only a user together with a client id has a second type, and the messages name only the first.
        let (first_type, _, name) = &self.0[0];
        let is_scram = |key: &str| ScramMechanism::named(key).is_some();
        let adds = changes.added.keys();
        let deletes = &changes.deleted;
        let any_scram = adds.clone().chain(deletes).any(|key| is_scram(key));
        let all_scram = adds.chain(deletes).all(|key| is_scram(key));

        // Only a single user other than the default can have credentials, and they cannot change together with quotas.
        match (any_scram, self.is_users()) {
            (false, _) => self.alter_quotas(admin, changes).await?,
            (true, false) => {
                let kind = if *first_type == "ips" { "connection quota" } else { "quota" };
                return Err(Failure::new(format!("Only {kind} configs can be changed for '{first_type}'")));
            }
            (true, true) if name.as_deref() == Some("") => {
                let words = "The use of --entity-default or --user-defaults is not allowed with User SCRAM Credentials using --bootstrap-server.";
                return Err(Failure::new(words));
            }
            (true, true) if !all_scram => {
                let words = "Cannot alter both quota and SCRAM credential configs simultaneously for 'users' using --bootstrap-server.";
                return Err(Failure::new(words));
            }
            (true, true) => alter_credentials(admin, name.as_deref().unwrap_or_default(), changes).await?,
        }
        printed.line(match name.as_deref() {
            None | Some("") => format!("Completed updating default config for {first_type} in the cluster."),
            Some(name) => {
                format!("Completed updating config for {} {name}.", first_type.strip_suffix('s').unwrap_or(first_type))
            }
        });
        Ok(())
    }

    /// Sets and deletes quotas. It fails if a deleted key is not set.
    async fn alter_quotas(&self, admin: &Admin, changes: &Changes) -> Result<(), Failure> {
        if self.0.iter().any(|(_, _, name)| name.is_none()) {
            return Err(Failure::new("An entity name must be specified for every entity type"));
        }
        let known = admin.describe_client_quotas(&self.filter()).await.map_err(|error| failed(&error))?;
        let known = known.into_values().next().unwrap_or_default();
        let absent: Vec<&str> =
            changes.deleted.iter().map(String::as_str).filter(|key| !known.contains_key(*key)).collect();
        if !absent.is_empty() {
            return Err(Failure::new(format!("Invalid config(s): {}", absent.join(","))));
        }

        // `None` removes a quota.
        let mut wanted: BTreeMap<String, Option<f64>> = changes.deleted.iter().map(|key| (key.clone(), None)).collect();
        for (key, value) in &changes.added {
            let number = value.parse().map_err(|_| {
                // A misspelt mechanism makes a password look like a quota, and the message must not show it.
                let shown = if value.contains("password") { "(hidden)" } else { value.as_str() };
                Failure::new(format!("Cannot parse quota configuration value for {key}: {shown}"))
            })?;
            wanted.insert(key.clone(), Some(number));
        }
        // In the request, the default entity has no name.
        let parts = self.0.iter().map(|(_, kind, name)| (*kind, name.clone().filter(|name| !name.is_empty())));
        let entity = QuotaEntity(parts.collect());
        let outcomes = admin.alter_client_quotas([(entity, wanted.into_iter().collect())], Execution::Apply).await;
        outcomes.into_values().try_for_each(|outcome| outcome.map_err(|error| failed(&error)))
    }
}

/// An entity's name in the output of Kafka's tool.
fn words(entity: &QuotaEntity) -> String {
    let parts = entity.0.iter().map(|(kind, name)| {
        let kind = match kind {
            QuotaEntityKind::User => "user-principal",
            QuotaEntityKind::ClientId => "client-id",
            QuotaEntityKind::Ip => "ip",
        };
        name.as_ref().map_or_else(|| format!("the default {kind}"), |name| format!("{kind} '{name}'"))
    });
    parts.collect::<Vec<_>>().join(", ")
}

/// `ClientQuotaEntity.hashCode()`.
/// Java hashes a map as the sum of each key's hash XOR its value's, and `Objects.hash` adds 31.
fn hash(entity: &QuotaEntity) -> i32 {
    let parts = entity.0.iter();
    let parts = parts.map(|(kind, name)| java::string_hash(kind.name()) ^ name.as_deref().map_or(0, java::string_hash));
    parts.fold(31, i32::wrapping_add)
}

/// Prints the mechanisms and iteration counts of one user, or with `None` of all users.
async fn describe_credentials(admin: &Admin, user: Option<&str>, printed: &mut Printed) -> Result<(), Failure> {
    let described = admin.describe_scram_credentials(user).await.map_err(|error| failed(&error))?;
    for (user, outcome) in described {
        match outcome {
            Ok(credentials) => {
                let credentials = credentials.iter();
                let credentials: Vec<String> = credentials
                    .map(|(mechanism, iterations)| format!("{}=iterations={iterations}", mechanism.name()))
                    .collect();
                let credentials = credentials.join(", ");
                printed.line(format!("SCRAM credential configs for user-principal '{user}' are {credentials}"));
            }
            // A user without credentials is no error.
            Err(error) if error.code() == Some(types::ErrorCode::ResourceNotFound) => {}
            Err(error) => {
                // Kafka's tool names the Java exception for the error code, without its package.
                let class = error.code().map(class).unwrap_or_default();
                let class = class.rsplit('.').next().unwrap_or_default();
                printed.line(format!(
                    "Error retrieving SCRAM credential configs for user-principal '{user}': {class}: {}",
                    message(&error)
                ));
            }
        }
    }
    Ok(())
}

/// Sets and deletes the user's credentials. The keys of `changes` are the names of mechanisms.
async fn alter_credentials(admin: &Admin, user: &str, changes: &Changes) -> Result<(), Failure> {
    let mut wanted = Vec::new();
    for (key, value) in &changes.added {
        if let Some(mechanism) = ScramMechanism::named(key) {
            let (iterations, password) = credential(mechanism, value).map_err(Failure::new)?;
            wanted.push(ScramChange::Set { mechanism, password, iterations: Some(iterations) });
        }
    }
    let deleted = changes.deleted.iter().filter_map(|key| ScramMechanism::named(key));
    wanted.extend(deleted.map(ScramChange::Delete));
    let outcomes = admin.alter_scram_credentials(wanted.into_iter().map(|change| (user.to_owned(), change))).await;
    outcomes.into_values().try_for_each(|outcome| outcome.map_err(|error| failed(&error)))
}

/// Parses `iterations=8192,password=…`. The iterations default to the minimum. No message repeats the password.
fn credential(mechanism: ScramMechanism, text: &str) -> Result<(u32, Secret), String> {
    let name = mechanism.name();
    let wrong = || format!("Invalid credential property {name}: expected iterations=NUMBER,password=PASSWORD");
    let text = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let (iterations, rest) = match text.strip_prefix("iterations=") {
        Some(rest) => rest.split_once(',').ok_or_else(wrong)?,
        None => ("-1", text),
    };
    let password = rest.strip_prefix("password=").ok_or_else(wrong)?;
    // Both an explicit -1 and a missing count select the default.
    let iterations = if iterations == "-1" { FEWEST_ITERATIONS } else { iterations.parse().map_err(|_| wrong())? };
    if iterations < FEWEST_ITERATIONS {
        return Err(format!(
            "Iterations {iterations} is less than the minimum {FEWEST_ITERATIONS} required for {name}"
        ));
    }
    Ok((iterations, Secret::from(password)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_credential_may_name_its_rounds_and_no_message_has_the_password() {
        let read = |text| credential(ScramMechanism::Sha256, text);
        assert_eq!(read("password=a,b"), Ok((4096, Secret::from("a,b"))));
        assert_eq!(read("iterations=8192,password=x"), Ok((8192, Secret::from("x"))));
        assert_eq!(read("[iterations=-1,password=x]"), Ok((4096, Secret::from("x"))));
        for wrong in ["hunter2", "iterations=1,password=hunter2", "iterations=many,password=hunter2"] {
            assert!(!read(wrong).unwrap_err().contains("hunter2"), "{wrong}");
        }
    }

    #[test]
    fn types_go_with_their_names_in_order() {
        let owner = |types: &[&str], names: &[&str]| {
            Owner::of(types, &names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>())
        };
        let both = owner(&["clients", "users"], &["c", ""]).expect("valid").expect("quotas");
        assert_eq!(both.filter().parts[&QuotaEntityKind::User], QuotaMatch::Default);
        assert_eq!(both.filter().parts[&QuotaEntityKind::ClientId], QuotaMatch::Exactly("c".to_owned()));
        assert!(owner(&["topics"], &["t"]).expect("valid").is_none());
        assert!(owner(&["users", "ips"], &[]).is_err() && owner(&["users", "topics"], &[]).is_err());
        assert!(owner(&["users"], &["a", "b"]).is_err());
    }
}
