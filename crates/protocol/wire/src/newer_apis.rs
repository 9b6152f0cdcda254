//! The APIs that are newer than the enums `ApiKey` and `ErrorCode`.
//!
//! The client exposes both enums, and they are exhaustive, so a new variant would break its users. [`Request::API`]
//! needs an `ApiKey`, so each newer request names a stand-in. It appears only in the client's errors and in the
//! functions that return an `ApiKey`. Versions, headers, routing and names come from [`Api`](crate::Api), which is complete.

use crate::{
    ApiKey, Request, StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
    UnregisterControllerRequest, UnregisterControllerResponse,
};

const fn stand_in(code: i16) -> ApiKey {
    ApiKey::of_request(code).expect("api_key.rs in wire-codec names a stand-in for each newer API")
}

impl Request for StreamsGroupTopologyDescriptionUpdateRequest {
    type Response = StreamsGroupTopologyDescriptionUpdateResponse;
    const API: ApiKey = stand_in(Self::CODE);
    const CODE: i16 = 93;
}

impl Request for UnregisterControllerRequest {
    type Response = UnregisterControllerResponse;
    const API: ApiKey = stand_in(Self::CODE);
    const CODE: i16 = 94;
}

impl UnregisterControllerResponse {
    /// The error code for an id without a registration.
    pub const CONTROLLER_ID_NOT_REGISTERED: i16 = 136;
}
