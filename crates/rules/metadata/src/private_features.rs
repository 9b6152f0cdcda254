//! Private features: security rules that Apache Kafka and earlier versions of Vltava ignore.
//!
//! A node that enforces such a rule lists it in its registration. No private feature is ever finalized, so none keeps
//! another node from joining. Instead, a command that depends on one fails while a node lacks it.

use types::{NodeId, Str};

use crate::ClusterImage;
use crate::image::FeatureRange;

/// The node accepts the old password of a rotation, and keeps it in its snapshots.
pub const OLD_PASSWORDS: &str = "vltava.scram.old.passwords";
/// The node has a certificate revocation list.
pub const REVOCATION_LISTS: &str = "vltava.ssl.crl";

/// The entry for the registration of a node that has this feature.
/// Its range includes level 0, the level of a feature that is not finalized.
pub fn range(name: &'static str) -> FeatureRange {
    FeatureRange { name: Str::from_static(name), minimum: 0, maximum: 1 }
}

/// The nodes that have not registered this feature, such as `broker 2`. A fenced broker counts, because it may return.
///
/// Only the `voters` of the metadata quorum count as controllers, because the registration of a removed controller can
/// stay forever. A voter without a registration lacks the feature. If the caller knows no voter, all registered
/// controllers count.
pub fn nodes_without(image: &ClusterImage, voters: &[NodeId], name: &str) -> Vec<String> {
    let has_feature = |features: &[FeatureRange]| features.iter().any(|feature| feature.name == *name);
    let brokers = image.brokers().values().filter(|broker| !has_feature(&broker.features));
    let mut nodes: Vec<String> = brokers.map(|broker| format!("broker {}", broker.id)).collect();

    let controllers = if voters.is_empty() { image.controllers().keys().copied().collect() } else { voters.to_vec() };
    if controllers.is_empty() {
        // Controllers register only from metadata.version 3.7 on. Before that, none is known to have the feature.
        nodes.push("the controllers".to_owned());
    }
    for id in controllers {
        if !image.controllers().get(&id).is_some_and(|controller| has_feature(&controller.features)) {
            nodes.push(format!("controller {id}"));
        }
    }
    nodes
}

/// Whether a registered node runs a build of Vltava from before `OLD_PASSWORDS`. Such a node has other private features,
/// and one that runs Apache Kafka has none.
pub(crate) fn has_early_build(image: &ClusterImage) -> bool {
    let of_brokers = image.brokers().values().map(|broker| &broker.features);
    let of_controllers = image.controllers().values().map(|controller| &controller.features);
    of_brokers.chain(of_controllers).any(|features| {
        let mut names = features.iter().map(|feature| feature.name.as_str());
        names.clone().any(|name| name.starts_with("vltava.")) && !names.any(|name| name == OLD_PASSWORDS)
    })
}
