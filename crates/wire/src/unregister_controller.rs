//! UnregisterController (94), which is newer than the enums `ApiKey` and `ErrorCode`.
//!
//! The client exposes both enums, and they are exhaustive, so a new variant would break its users. The request is
//! classified as UnregisterBroker, which has the same versions, headers, listeners and ACL. [`Request::CODE`] and the
//! request header have its own number.

use crate::{ApiKey, Request, UnregisterControllerRequest, UnregisterControllerResponse};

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
    /// The [`Request::API`] of the request with this number.
    pub const fn of_request(code: i16) -> Option<ApiKey> {
        match code {
            UnregisterControllerRequest::CODE => Some(UnregisterControllerRequest::API),
            _ => ApiKey::from_code(code),
        }
    }

    /// Kafka's name of the request with this number.
    pub fn request_name(code: i16) -> Option<&'static str> {
        match code {
            UnregisterControllerRequest::CODE => Some("UnregisterController"),
            _ => ApiKey::from_code(code).map(ApiKey::name),
        }
    }
}
