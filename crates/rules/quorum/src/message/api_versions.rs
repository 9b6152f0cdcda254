//! ApiVersions · key 18: finds out which node answers at an address, and which kraft.version it supports.

use types::{ErrorCode, NodeId, Uuid};

use super::top_level;
use crate::replica::ReplicaKey;
use crate::voters::VersionRange;

/// The name of the feature.
const KRAFT_VERSION: &str = "kraft.version";

/// The part of the response that the quorum uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApiVersionsResponse {
    /// The levels of kraft.version the node supports; `None` if the response does not list the feature.
    pub kraft_version: Option<VersionRange>,
    /// The node that has responded; `None` if it does not say, as Apache Kafka does not.
    pub responder: Option<ReplicaKey>,
}

impl ApiVersionsResponse {
    /// Converts from the wire message. Fails with the response's error code.
    pub fn from_wire(wire: &wire::ApiVersionsResponse) -> Result<ApiVersionsResponse, ErrorCode> {
        top_level(wire.error_code)?;
        let feature = wire.supported_features.iter().find(|feature| feature.name == KRAFT_VERSION);
        let range = feature.map(|feature| VersionRange { min: feature.min_version, max: feature.max_version });
        let responder = wire.responder().and_then(|field| {
            let (id, directory) = field.split_first_chunk()?;
            Some(ReplicaKey::new(NodeId::from_be_bytes(*id), Uuid::from_bytes(*directory.first_chunk()?)))
        });
        Ok(ApiVersionsResponse { kraft_version: range, responder })
    }

    /// Adds the responding node to a wire message.
    pub fn set_responder(wire: &mut wire::ApiVersionsResponse, responder: ReplicaKey) {
        wire.set_responder([&responder.id.to_be_bytes()[..], &responder.directory_or_zero().to_bytes()].concat());
    }
}
