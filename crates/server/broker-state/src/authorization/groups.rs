//! ACLs for `Group:NAME`: the claim that turns them on, and the brokers that apply them.
//!
//! A broker that ignores groups would allow what a denial for a group forbids. Apache Kafka and earlier versions do so.
//! A broker that applies them therefore registers with a private feature.

use std::sync::atomic::{AtomicBool, Ordering};

use config::Settings;
use metadata::ClusterImage;
use metadata::image::{BrokerRegistration, FeatureRange};
use security::jwt::GroupsClaim;
use types::{NodeId, Str};

pub const CLAIM_KEY: &str = "vltava.acl.groups.claim";
const FEATURE: &str = "vltava.acl.groups";

/// The claim of an OAuth token that lists its user's groups; `None` if ACLs for groups are turned off.
pub(super) fn claim(settings: &Settings) -> Result<Option<GroupsClaim>, String> {
    match settings.get_str(CLAIM_KEY) {
        "" => Ok(None),
        text => GroupsClaim::parse(text).map(Some).ok_or_else(|| {
            format!("{CLAIM_KEY} is {text}: use a claim's name, or a path of names such as $.realm_access.roles")
        }),
    }
}

/// Whether the tokens that this node has accepted had the claim. With a misspelled claim, no denial applies.
#[derive(Debug, Default)]
pub struct ClaimUsage {
    present: AtomicBool,
    absent: AtomicBool,
}

impl ClaimUsage {
    /// Records an accepted token. Once a token has had the claim, this parses no more.
    pub fn record(&self, claim: &GroupsClaim, token: &str) {
        if !self.present.load(Ordering::Relaxed) {
            let outcome = if claim.is_in(token) { &self.present } else { &self.absent };
            outcome.store(true, Ordering::Relaxed);
        }
    }

    /// True if there were tokens, and none had the claim.
    pub fn is_always_absent(&self) -> bool {
        self.absent.load(Ordering::Relaxed) && !self.present.load(Ordering::Relaxed)
    }
}

/// The feature with which a broker registers if it has a claim.
pub fn feature() -> FeatureRange {
    FeatureRange { name: Str::from_static(FEATURE), minimum: 0, maximum: 1 }
}

/// The unfenced broker with the lowest id that applies groups.
pub fn first_applying(image: &ClusterImage) -> Option<NodeId> {
    unfenced(image).find(|broker| applies(broker)).map(|broker| broker.id)
}

/// The unfenced brokers that ignore groups although another one applies them.
pub fn ignoring(image: &ClusterImage) -> Vec<NodeId> {
    let is_enabled = first_applying(image).is_some();
    unfenced(image).filter(|broker| is_enabled && !applies(broker)).map(|broker| broker.id).collect()
}

fn unfenced(image: &ClusterImage) -> impl Iterator<Item = &BrokerRegistration> {
    image.brokers().values().map(|broker| -> &BrokerRegistration { broker }).filter(|broker| !broker.fenced)
}

fn applies(broker: &BrokerRegistration) -> bool {
    broker.features.iter().any(|feature| feature.name == FEATURE)
}
