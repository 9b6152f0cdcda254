//! Notes which SCRAM users the source has, so that a switch does not bring back a password that was deleted there.
//!
//! A mirror cannot copy passwords. One can still return in two ways:
//!
//! - This cluster has a credential of its own for the user. The mirror reports that, but does not delete it, because
//!   an application that has already moved may depend on it.
//! - `vltava apply` or the operator sets it from a Secret. They do that only if the mirror has seen the password at the
//!   source. That list is in the state of the owners' topic, so it outlasts the mirror, as the copied claims do.
//!
//! A switch ends the copying and makes the mirrored topics writable. "The operator" here is the Kubernetes operator.
//! The owners' topic is `_vltava_owners`, and a claim is its record that one of these tools has set a user's password.

use std::collections::{BTreeMap, BTreeSet};

use metadata::ClusterImage;
use metadata::controller::RESTORED_EPOCH_STEP;
use metadata::image::ScramKey;
use metadata::image::mirror::{MirroredTopic, TopicState, encode_offsets, key};
use metadata::state::lineage::{LOSS_ID, Lineage};
use security::sasl::ScramHash;
use types::{ErrorCode, Str};
use wire::mirror_response::{Mirror, Setting};
use wire::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, MirrorRequest, MirrorUpdate,
    mirror_update,
};

use super::deleted_groups::hash;
use super::patterns::Patterns;
use super::settings::LOCAL_PRINCIPALS;
use super::source::Source;
use super::view::{LocalTopic, View, entry, removal, setting};
use super::{Mirrors, Result};

/// The topic in which `vltava apply` and the operator record the users whose passwords they have set.
pub(super) const OWNERS_TOPIC: &str = "_vltava_owners";
/// Limits the stored lists. A source with more users counts as one that does not list them.
const MAX_USERS: usize = 10_000;

/// In the owners' topic's state: set while [`SEEN`] is a complete list.
const IS_LISTED: &str = "passwords.listed";
/// In the owners' topic's state: three numbers for each [`Seen`] password.
const SEEN: &str = "passwords.seen";
/// In the mirror's state: the fingerprints of this cluster's users that the source has too.
const SHARED: &str = "state.users.shared";
/// In the mirror's state: the fingerprints of those that the source has deleted since.
const DELETED: &str = "state.users.deleted";
/// In the mirror's state: set while the source does not list its users.
const IS_UNLISTED: &str = "state.users.unlisted";
/// In the mirror's state: set if the source has owners that the mirror does not copy.
const OMITS_OWNERS: &str = "state.owners.omitted";

/// The source's SCRAM users, each with the iterations of its SCRAM-SHA-512 credential if it has one.
pub(super) type SourceUsers = BTreeMap<Str, Option<i32>>;

/// A SCRAM-SHA-512 password that the source had when it was last asked.
#[derive(Clone, Copy)]
struct Seen {
    /// The user's [`fingerprint`] in this cluster, as it was before the switch.
    fingerprint: i64,
    iterations: i64,
}

/// By the hash of the user's name.
fn seen(stored: &MirroredTopic) -> BTreeMap<i64, Seen> {
    // `offsets` decodes any stored list of numbers.
    let numbers = stored.offsets(SEEN);
    let (triples, _) = numbers.as_chunks::<3>();
    triples.iter().map(|&[name, fingerprint, iterations]| (name, Seen { fingerprint, iterations })).collect()
}

/// Changes whenever the user's password is set or deleted in this cluster. A salt is no secret.
fn fingerprint(image: &ClusterImage, user: &Str) -> i64 {
    // The credentials are sorted by user and then by mechanism, so this key precedes all of the user's.
    let first = ScramKey { user: user.clone(), mechanism: i8::MIN };
    let credentials = image.scram_credentials().iter_from(&first).take_while(|(key, _)| key.user == *user);
    let versions = credentials.flat_map(|(_, credential)| {
        // A rotation keeps the salt, so it shows only in the time until which the old password is accepted.
        let end = credential.0.old_password_end_ms().into_iter().flat_map(i64::to_be_bytes);
        credential.0.salt.iter().copied().chain(end)
    });
    hash(user.as_str().bytes().chain([0]).chain(versions))
}

/// The users that have a password in this cluster.
pub(super) fn local_users(image: &ClusterImage) -> BTreeSet<Str> {
    image.scram_credentials().into_iter().map(|(key, _)| key.user.clone()).collect()
}

/// One of the lists in the mirror's state. `MirroredTopic` serves only to decode it.
fn stored_fingerprints(view: &View, list: &str) -> BTreeSet<i64> {
    let stored = MirroredTopic::from_iter(view.stored.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    stored.offsets(list).into_iter().collect()
}

/// The users that the source has deleted, and whose passwords here have not changed since.
pub(super) fn deleted_users(view: &View) -> Vec<Str> {
    let deleted = stored_fingerprints(view, DELETED);
    if deleted.is_empty() {
        return Vec::new();
    }
    // The principals in `local.principals` may have a password only here.
    let kept = view.stored.get(LOCAL_PRINCIPALS).and_then(|list| Patterns::parse(LOCAL_PRINCIPALS, list).ok());
    let is_kept = |user: &Str| kept.as_ref().is_some_and(|patterns| patterns.matches(&format!("User:{user}")));
    let users = local_users(&view.image).into_iter();
    users.filter(|user| deleted.contains(&fingerprint(&view.image, user)) && !is_kept(user)).collect()
}

/// Whether the source did not list its users when it was last asked.
pub(super) fn is_unlisted(view: &View) -> bool {
    view.stored.contains_key(IS_UNLISTED)
}

/// What a switch cannot find out about deleted passwords.
pub(super) fn doubts(view: &View) -> Vec<Str> {
    let mut notes = Vec::new();
    if is_unlisted(view) {
        notes.push(Str::from_static(
            "the source has not listed its users, which needs Describe on the cluster: delete here those that were \
             deleted there",
        ));
    }
    if view.stored.contains_key(OMITS_OWNERS) {
        let effect = "`vltava apply` and the operator cannot tell which passwords were deleted at the source";
        notes.push(format!("not carried: topic {OWNERS_TOPIC}: {effect}").into());
    }
    notes
}

/// `None` if the source responds, but does not list its users. An error means that it is unavailable.
pub(super) async fn read(source: &mut Source) -> Result<Option<SourceUsers>> {
    // Without a list of users, the request describes all. `source.any` is the broker that sent the last metadata.
    let request = DescribeUserScramCredentialsRequest { users: None, ..Default::default() };
    users_in(source.ask(&source.any.clone(), &request).await)
}

/// Interprets the result of the request as `read` describes. A partial list would make users look deleted, so an error
/// for any user discards it.
fn users_in(response: Result<DescribeUserScramCredentialsResponse>) -> Result<Option<SourceUsers>> {
    let response = match response {
        Ok(response) => response,
        // Some vendors lack this API.
        Err(error) if error.code == ErrorCode::UnsupportedVersion => return Ok(None),
        // A timeout or a reset may be the start of the outage, after which the stored list is needed.
        Err(error) => return Err(error),
    };
    let has_error = response.error_code != 0 || response.results.iter().any(|result| result.error_code != 0);
    if has_error || response.results.len() > MAX_USERS {
        return Ok(None);
    }

    let mut users = SourceUsers::new();
    for result in response.results {
        let credential = result.credential_infos.iter().find(|info| info.mechanism == ScramHash::Sha512.code());
        users.insert(result.user.detached(), credential.map(|info| info.iterations));
    }
    Ok(Some(users))
}

impl Mirrors {
    /// Brings the stored lists up to date. The source's topics must have been listed just before.
    pub(super) async fn follow_users(&self, source: &mut Source, view: &mut View) -> Result<()> {
        let owners = view.topics.get(OWNERS_TOPIC).cloned();
        let local = local_users(&view.image);
        let mut update = MirrorUpdate::default();
        // `has_owners` means that the source has the owners' topic.
        update.settings.extend(flag(view, OMITS_OWNERS, source.has_owners && owners.is_none()));

        // Without the owners' topic and without local users, no password can return, so the source is not queried.
        if owners.is_some() || !local.is_empty() {
            let at_source = read(source).await?;
            update.settings.extend(flag(view, IS_UNLISTED, at_source.is_none()));
            if let Some(at_source) = &at_source {
                update.settings.extend(compare_local_users(view, &local, at_source));
            }
            update.topics.extend(owners.and_then(|owners| record_seen(view, &owners, at_source.as_ref())));
        }
        if update.settings.is_empty() && update.topics.is_empty() {
            return Ok(());
        }
        self.update(view, update).await
    }

    /// Responds to the action `passwords`, whose settings name users.
    ///
    /// A user's value is `deleted`, or the iterations of its password at the source. It has none if that is unknown, or
    /// if its password here has changed since. The state is `incomplete` if this cluster may lack owners' records.
    pub(super) fn describe_passwords(&self, request: &MirrorRequest) -> Mirror {
        let image = self.image();
        let stored = image.mirrored_topic(OWNERS_TOPIC).unwrap_or_default();
        let seen = seen(&stored);
        let is_listed = !stored.text(IS_LISTED).is_empty();

        let mut settings = Vec::new();
        for user in request.settings.iter().map(|setting| &setting.name).filter(|_| is_listed) {
            let value = match seen.get(&hash(user.as_str().bytes())) {
                None => "deleted".to_owned(),
                Some(seen) if seen.fingerprint == fingerprint(&image, user) => seen.iterations.to_string(),
                Some(_) => continue,
            };
            settings.push(Setting { name: user.clone(), value: value.into(), ..Setting::default() });
        }

        let is_incomplete = self.has_restore_lost_owners(&image) || has_switch_omitted_owners(&image);
        Mirror {
            state: if is_incomplete { "incomplete" } else { "complete" }.into(),
            source_cluster_id: stored.text(key::SOURCE_CLUSTER).into(),
            settings,
            ..Mirror::default()
        }
    }

    /// Whether a restore from a backup may have lost the records of the owners' topic.
    /// A restore returns a topic that is not in the backup without its records, and raises its leader epoch by a step.
    fn has_restore_lost_owners(&self, image: &ClusterImage) -> bool {
        let Some(topic) = image.topic(OWNERS_TOPIC) else { return false };
        // The leaders of this cluster use epochs from `first_epoch` on, and mirrored batches have lower ones.
        let first_epoch = image.mirrored_topic(OWNERS_TOPIC).unwrap_or_default().first_local_epoch();
        let restored_epoch = first_epoch.saturating_add(RESTORED_EPOCH_STEP);
        let lineage = Lineage::default().entries(image, &self.parts.cluster_id, OWNERS_TOPIC);

        // `LOSS_ID` is present after a restore or a failover. A diskless topic has its records in the backup.
        lineage.iter().any(|(name, _)| *name == LOSS_ID)
            && topic.partitions.values().any(|partition| partition.leader_epoch > restored_epoch)
            && !controller_client::live_config::is_enabled(image, &topic.name, "diskless.enable")
    }
}

/// Whether a mirror has switched a topic without copying the source's owners' topic.
fn has_switch_omitted_owners(image: &ClusterImage) -> bool {
    let has_switched = |mirror: &str| {
        image.mirrored_topics().any(|(_, stored)| stored.mirror() == mirror && stored.state() == TopicState::Stopped)
    };
    image.mirrors().any(|(mirror, stored)| stored.contains_key(OMITS_OWNERS) && has_switched(mirror))
}

/// The change that sets or removes a key of the mirror's state, if one is needed.
fn flag(view: &View, name: &str, is_set: bool) -> Option<mirror_update::Setting> {
    (view.stored.contains_key(name) != is_set).then(|| setting(name, is_set.then_some("true")))
}

/// The changes of [`SHARED`] and [`DELETED`]. A user that the source has never had is in neither.
fn compare_local_users(view: &View, local: &BTreeSet<Str>, at_source: &SourceUsers) -> Vec<mirror_update::Setting> {
    let was_shared = stored_fingerprints(view, SHARED);
    let was_deleted = stored_fingerprints(view, DELETED);
    let mut shared = BTreeSet::new();
    let mut deleted = BTreeSet::new();
    for user in local {
        let fingerprint = fingerprint(&view.image, user);
        if at_source.contains_key(user) {
            shared.insert(fingerprint);
        } else if was_shared.contains(&fingerprint) || was_deleted.contains(&fingerprint) {
            deleted.insert(fingerprint);
        }
    }

    let mut changes = Vec::new();
    for (list, old, new) in [(DELETED, was_deleted, deleted), (SHARED, was_shared, shared)] {
        if old == new {
            continue;
        }
        // A list is spread over several keys. Those that the new list does not need are removed.
        let old_values = encode_offsets(list, &Vec::from_iter(old));
        let new_values = encode_offsets(list, &Vec::from_iter(new));
        changes.extend(new_values.iter().map(|(name, value)| setting(name, Some(value))));
        changes.extend(old_values.iter().skip(new_values.len()).map(|(name, _)| setting(name, None)));
    }
    changes
}

/// The update of `SEEN` and `IS_LISTED` in the state of the owners' topic, or `None` if they are up to date. `SEEN`
/// lets `describe_passwords` report which passwords the source has. `at_source` is `None` if the source does not list
/// its users.
fn record_seen(view: &View, owners: &LocalTopic, at_source: Option<&SourceUsers>) -> Option<mirror_update::Topic> {
    let is_switched = matches!(owners.stored.state(), TopicState::Stopping | TopicState::Stopped);
    let was_listed = !owners.stored.text(IS_LISTED).is_empty();
    let Some(at_source) = at_source else {
        // Before the switch, the stored list becomes invalid. After the switch it stays, because the principal with
        // which the mirror connects may then lose its permissions at the source.
        return (was_listed && !is_switched).then(|| owners.update(vec![removal(IS_LISTED)]));
    };
    // A list is not started after the switch, because it needs the fingerprints from before it.
    if is_switched && !was_listed {
        return None;
    }

    let before = seen(&owners.stored);
    let mut numbers = Vec::new();
    for (user, iterations) in at_source {
        // The list has only the users with a SCRAM-SHA-512 credential.
        let Some(iterations) = *iterations else { continue };
        let name_hash = hash(user.as_str().bytes());
        // After the switch, each fingerprint is frozen, and a user without one is left out. A password that is changed
        // or deleted here from then on may have leaked, so its fingerprint must keep differing from the stored one.
        let fingerprint = match before.get(&name_hash) {
            _ if !is_switched => fingerprint(&view.image, user),
            Some(seen) => seen.fingerprint,
            None => continue,
        };
        numbers.extend([name_hash, fingerprint, i64::from(iterations)]);
    }
    // `offsets` and `replace_offsets` read and write any stored list of numbers.
    if was_listed && numbers == owners.stored.offsets(SEEN) {
        return None;
    }
    let mut entries = owners.replace_offsets(SEEN, &numbers);
    entries.push(entry(IS_LISTED, true));
    Some(owners.update(entries))
}

#[cfg(test)]
mod tests {
    use replica_manager::peers::{Address, PeerError};

    use super::*;
    use crate::source::failure;

    #[test]
    fn rotation_changes_the_fingerprint_although_it_keeps_the_salt() {
        let user = Str::from("shop");
        let of = |old_password_end_ms: Option<i64>| {
            let mut record = internal_records::UserScramCredentialRecord {
                name: user.clone(),
                salt: b"salt".to_vec().into(),
                ..Default::default()
            };
            record.set_old_password_end_ms(old_password_end_ms);
            let mut image = ClusterImage::default();
            image.apply(&record.into()).unwrap();
            fingerprint(&image, &user)
        };
        // Earlier versions have stored this value.
        assert_eq!(of(None), hash("shop\0salt".bytes()));
        assert!(of(Some(1)) != of(None) && of(Some(1)) != of(Some(2)));
    }

    #[test]
    fn only_a_source_that_responds_counts_as_not_listing_its_users() {
        let address = Address { host: "source".into(), port: 9092 };
        let after = |error| users_in(Err(failure(&address, &error)));
        assert!(after(PeerError::TimedOut).is_err());
        assert!(after(PeerError::Closed).is_err());
        assert_eq!(after(PeerError::Unsupported(wire::Api::DescribeUserScramCredentials)), Ok(None));

        let error_code = ErrorCode::ClusterAuthorizationFailed.code();
        assert_eq!(users_in(Ok(DescribeUserScramCredentialsResponse { error_code, ..Default::default() })), Ok(None));
    }
}
