//! ApiVersions · key 18: the leader checks that a new voter is reachable and which kraft.version it supports.

use types::ErrorCode;

use super::top_level;
use crate::voters::VersionRange;

/// The name of the feature.
const KRAFT_VERSION: &str = "kraft.version";

/// The part of the response that the leader uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApiVersionsResponse {
    /// The levels of kraft.version the node supports; `None` if the response does not list the feature.
    pub kraft_version: Option<VersionRange>,
}

impl ApiVersionsResponse {
    /// Converts from the wire message. Fails with the response's error code.
    pub fn from_wire(wire: &wire::ApiVersionsResponse) -> Result<ApiVersionsResponse, ErrorCode> {
        top_level(wire.error_code)?;
        let feature = wire.supported_features.iter().find(|feature| feature.name == KRAFT_VERSION);
        let range = feature.map(|feature| VersionRange { min: feature.min_version, max: feature.max_version });
        Ok(ApiVersionsResponse { kraft_version: range })
    }
}
