//! The secrets of delegation tokens, and the SCRAM credentials that are derived from them.
//!
//! The metadata log stores neither: both are derived from the token's id and `delegation.token.secret.key`. A
//! credential takes thousands of hashes, so it is computed at the first authentication and cached while the token
//! exists.

use std::collections::HashMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use config::Settings;
use metadata::{Changes, ClusterImage};
use parking_lot::Mutex;
use security::sasl::{MIN_ITERATIONS, ScramCredential, ScramHash};
use security::token_hmac;
use types::Str;

/// This node's cache of delegation token secrets and credentials.
pub struct Tokens {
    /// `None` if delegation tokens are disabled.
    secret_key: Option<String>,
    known: Mutex<Known>,
}

/// The cached values. The number of tokens bounds their size.
#[derive(Default)]
struct Known {
    /// The id of each token, by its HMAC.
    ids: HashMap<Vec<u8>, Str>,
    /// By the token's id, and then by the code of the SCRAM mechanism.
    credentials: HashMap<Str, HashMap<i8, ScramCredential>>,
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tokens({} known, secrets hidden)", self.known.lock().ids.len())
    }
}

impl Tokens {
    pub fn new(settings: &Settings) -> Tokens {
        let secret_key = settings.get_optional_str("delegation.token.secret.key").filter(|key| !key.is_empty());
        Tokens { secret_key: secret_key.map(str::to_owned), known: Mutex::default() }
    }

    /// Returns true if delegation tokens are enabled.
    pub fn are_enabled(&self) -> bool {
        self.secret_key.is_some()
    }

    /// Applies the creations and removals of tokens in a metadata change.
    pub fn follow(&self, changes: &Changes, image: &ClusterImage) {
        for id in &changes.delegation_tokens {
            // Without a secret key, delegation tokens are disabled and there is nothing to cache.
            let Some(hmac) = self.hmac(id) else { return };
            let mut known = self.known.lock();
            if image.delegation_tokens().contains_key(id) {
                known.ids.insert(hmac, id.clone());
                // The entry marks the token as existing, so that `credential` may cache into it.
                known.credentials.entry(id.clone()).or_default();
            } else {
                known.ids.remove(&hmac);
                known.credentials.remove(id);
            }
        }
    }

    /// A token's secret; `None` if delegation tokens are disabled.
    pub fn hmac(&self, id: &str) -> Option<Vec<u8>> {
        Some(token_hmac(self.secret_key.as_ref()?, id))
    }

    /// The token with this secret.
    pub fn find(&self, hmac: &[u8]) -> Option<Str> {
        self.known.lock().ids.get(hmac).cloned()
    }

    /// The SCRAM credential with which an existing token authenticates.
    pub fn credential(&self, hash: ScramHash, id: &str) -> Option<ScramCredential> {
        let cached = self.known.lock().credentials.get(id).and_then(|cached| cached.get(&hash.code()).cloned());
        cached.or_else(|| {
            // The password of a token is its HMAC in Base64.
            let password = STANDARD.encode(self.hmac(id)?);
            let salt = runtime::random_bytes::<16>();
            let credential = ScramCredential::of_password(hash, &password, &salt, MIN_ITERATIONS);
            // The token may have been removed meanwhile.
            if let Some(cached) = self.known.lock().credentials.get_mut(id) {
                cached.insert(hash.code(), credential.clone());
            }
            Some(credential)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use internal_records::{DelegationTokenRecord, MetadataRecord, RemoveDelegationTokenRecord};

    #[test]
    fn token_is_found_by_its_secret_until_it_is_removed() {
        let mut properties = Settings::zero_configuration_properties();
        properties.push(("delegation.token.secret.key".to_owned(), "the-key-of-the-nodes".to_owned()));
        let (settings, _) = Settings::from_properties(&properties).expect("valid");
        let tokens = Tokens::new(&settings);
        let (before, mut image) = (ClusterImage::new(), ClusterImage::new());
        let record = DelegationTokenRecord { token_id: "t".into(), ..DelegationTokenRecord::default() };
        image.apply(&MetadataRecord::DelegationToken(record)).expect("it fits");
        tokens.follow(&Changes::between(&before, &image), &image);
        let hmac = tokens.hmac("t").expect("enabled");
        assert_eq!(tokens.find(&hmac).as_deref(), Some("t"));
        let made = tokens.credential(ScramHash::Sha256, "t");
        assert!(made.is_some() && made == tokens.credential(ScramHash::Sha256, "t"), "it is kept");
        assert!(!format!("{tokens:?}").contains("the-key"));
        let held = image.clone();
        let gone = RemoveDelegationTokenRecord { token_id: "t".into(), ..RemoveDelegationTokenRecord::default() };
        image.apply(&MetadataRecord::RemoveDelegationToken(gone)).expect("it fits");
        tokens.follow(&Changes::between(&held, &image), &image);
        assert_eq!(tokens.find(&hmac), None);
        assert!(tokens.known.lock().credentials.is_empty());
    }
}
