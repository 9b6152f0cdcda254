//! Tells whether a secret is the one that its owner has last set, although the cluster never returns it.
//!
//! A fingerprint is a salt and a PBKDF2 hash, like a SCRAM credential. The hash covers the cluster's id, because a
//! mirror copies the owners' records but not the secrets.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use security::sasl::ScramHash;

use crate::{ObjectId, Snapshot};

const ROUNDS: u32 = 4096;
const SALT_BYTES: usize = 16;
const HASH_BYTES: usize = 16;

/// A new fingerprint.
pub(super) fn of(secret: &str, id: &ObjectId, snapshot: &Snapshot) -> String {
    with_salt(&snapshot.salt, secret, id, snapshot)
}

/// The fingerprint in the object's claim, if it is that of this secret.
pub(super) fn recorded<'a>(secret: &str, id: &ObjectId, snapshot: &'a Snapshot) -> Option<&'a str> {
    let recorded = snapshot.claims.get(id)?.secrets.as_deref()?;
    let bytes = STANDARD.decode(recorded).ok()?;
    (with_salt(bytes.get(..SALT_BYTES)?, secret, id, snapshot) == recorded).then_some(recorded)
}

/// The iteration count of the SCRAM credentials with this fingerprint. It is all that brokers report of a credential,
/// so it is made a little higher than the default. A password that is set by hand then shows by its count.
pub(super) fn iterations(fingerprint: &str) -> u32 {
    let salt = STANDARD.decode(fingerprint).unwrap_or_default();
    ROUNDS + 1 + u32::from(salt.first().copied().unwrap_or_default())
}

fn with_salt(salt: &[u8], secret: &str, id: &ObjectId, snapshot: &Snapshot) -> String {
    let scoped = [salt, snapshot.cluster_id.as_bytes(), id.name.as_bytes()].concat();
    let hash = ScramHash::Sha512.salted_password(secret, &scoped, ROUNDS);
    STANDARD.encode([salt, &hash[..HASH_BYTES]].concat())
}
