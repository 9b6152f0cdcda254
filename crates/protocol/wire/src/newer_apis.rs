//! The APIs that are newer than the enums `ApiKey` and `ErrorCode`.
//!
//! The client exposes both enums, and they are exhaustive, so a new variant would break its users. [`Request::API`]
//! needs an `ApiKey`, so each newer request names a stand-in. It appears only in the client's errors and in the
//! functions that return an `ApiKey`. Versions, headers, routing and names come from [`Api`], which is complete.

use crate::{
    Api, ApiKey, Request, StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
    UnregisterControllerRequest, UnregisterControllerResponse,
};

impl Request for StreamsGroupTopologyDescriptionUpdateRequest {
    type Response = StreamsGroupTopologyDescriptionUpdateResponse;
    const API: ApiKey = ApiKey::DeleteShareGroupOffsets;
    const CODE: i16 = 93;
}

impl Request for UnregisterControllerRequest {
    type Response = UnregisterControllerResponse;
    const API: ApiKey = ApiKey::UnregisterBroker;
    const CODE: i16 = 94;
}

impl UnregisterControllerResponse {
    /// The error code for an id without a registration.
    pub const CONTROLLER_ID_NOT_REGISTERED: i16 = 136;
}

impl ApiKey {
    /// The numbers of the requests that have no variant, in order.
    pub const NEWER_CODES: &[i16] =
        &[StreamsGroupTopologyDescriptionUpdateRequest::CODE, UnregisterControllerRequest::CODE];

    /// The [`Request::API`] of the request with this number.
    pub const fn of_request(code: i16) -> Option<ApiKey> {
        match code {
            StreamsGroupTopologyDescriptionUpdateRequest::CODE => {
                Some(StreamsGroupTopologyDescriptionUpdateRequest::API)
            }
            UnregisterControllerRequest::CODE => Some(UnregisterControllerRequest::API),
            _ => ApiKey::from_code(code),
        }
    }

    /// Kafka's name of the request with this number.
    pub fn request_name(code: i16) -> Option<&'static str> {
        Api::from_code(code).map(Api::name)
    }
}
