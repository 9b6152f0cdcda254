//! The properties of each API: its name, its versions, the roles that serve it, and its header versions.

use std::ops::RangeInclusive;

use crate::{Api, ApiKey, Request};

/// Vltava's own APIs have keys far above those that Apache Kafka assigns.
const FIRST_VLTAVA_KEY: i16 = 10_000;

/// One row of the table of APIs.
#[derive(Debug)]
pub struct ApiRow {
    /// Kafka's name.
    pub name: &'static str,
    /// The lowest version.
    pub first: i16,
    /// The highest version.
    pub last: i16,
    /// Whether the highest version is unstable.
    pub latest_unstable: bool,
    /// The first flexible version.
    pub flexible_since: Option<i16>,
    /// Whether brokers serve it.
    pub on_broker: bool,
    /// Whether controllers serve it.
    pub on_controller: bool,
}

impl Api {
    /// The API of a request type.
    pub const fn of<R: Request>() -> Api {
        // `R::API` may be a stand-in, so the number decides. The fallback only keeps this function from having to
        // panic.
        match Api::from_code(R::CODE) {
            Some(api) => api,
            None => R::API.api(),
        }
    }
}

impl ApiKey {
    /// The same API in the complete enum.
    pub const fn api(self) -> Api {
        Api::from_code(self.code()).expect("both enums are generated from one schema")
    }

    const fn row(self) -> &'static ApiRow {
        self.api().row()
    }
}

impl ApiKey {
    /// The numbers of the requests that have no variant, in order.
    pub const NEWER_CODES: &[i16] =
        &[Api::StreamsGroupTopologyDescriptionUpdate.code(), Api::UnregisterController.code()];

    /// The [`Request::API`] of the request with this number. A request without a variant has a stand-in.
    /// `ApiKey` is exhaustive and public, so it cannot get variants for newer APIs. A stand-in is an older key that
    /// takes their place.
    pub const fn of_request(code: i16) -> Option<ApiKey> {
        match Api::from_code(code) {
            Some(Api::StreamsGroupTopologyDescriptionUpdate) => Some(ApiKey::DeleteShareGroupOffsets),
            Some(Api::UnregisterController) => Some(ApiKey::UnregisterBroker),
            _ => ApiKey::from_code(code),
        }
    }

    /// Kafka's name of the request with this number.
    pub fn request_name(code: i16) -> Option<&'static str> {
        Api::from_code(code).map(Api::name)
    }
}

impl From<ApiKey> for Api {
    fn from(key: ApiKey) -> Api {
        key.api()
    }
}

/// The methods that both enums have.
macro_rules! api_methods {
    ($api:ident) => {
        impl $api {
            /// The number on the wire.
            pub const fn code(self) -> i16 {
                self as i16
            }

            /// Kafka's name, as in metrics and logs: `Produce`, `ListOffsets`.
            pub const fn name(self) -> &'static str {
                self.row().name
            }

            /// Every version that Kafka 4.4 has, the newest one included where it is not stable.
            pub const fn versions(self) -> RangeInclusive<i16> {
                self.row().first..=self.row().last
            }

            /// The versions that are supported unless unstable ones are enabled.
            pub const fn stable_versions(self) -> RangeInclusive<i16> {
                let row = self.row();
                row.first..=row.last - row.latest_unstable as i16
            }

            /// Whether the newest version is unstable, and so requires `unstable.api.versions.enable`.
            pub const fn latest_unstable(self) -> bool {
                self.row().latest_unstable
            }

            /// The first version with compact lengths and tagged fields; `None` if no version has them.
            pub const fn flexible_since(self) -> Option<i16> {
                self.row().flexible_since
            }

            /// Whether brokers serve it.
            pub const fn on_broker(self) -> bool {
                self.row().on_broker
            }

            /// Whether controllers serve it.
            pub const fn on_controller(self) -> bool {
                self.row().on_controller
            }

            /// Whether this is an API of Vltava that Apache Kafka does not have.
            pub const fn is_vltava_only(self) -> bool {
                self.code() >= FIRST_VLTAVA_KEY
            }

            const fn is_flexible(self, version: i16) -> bool {
                matches!(self.flexible_since(), Some(since) if version >= since)
            }

            /// The header version of a request of this version.
            pub const fn request_header_version(self, version: i16) -> i16 {
                if self.is_flexible(version) { 2 } else { 1 }
            }

            /// The header version of the response. The header of ApiVersions never has tagged fields, because a client
            /// reads it before it knows the broker's versions.
            pub const fn response_header_version(self, version: i16) -> i16 {
                if self.is_flexible(version) && !matches!(self, $api::ApiVersions) { 1 } else { 0 }
            }
        }

        impl std::fmt::Display for $api {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

api_methods!(Api);
api_methods!(ApiKey);
