//! The API versions and features that a server supports, from its ApiVersions response (KIP-35, KIP-511).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use types::Str;
use wire::api_versions_response::{ApiKey as Row, ApiVersionsResponse};
use wire::{Api, ApiKey, Request};

/// The API versions that one server supports.
#[derive(Clone, Debug, Default)]
pub(crate) struct Versions {
    /// The lowest and the highest version of each API, by API key.
    apis: BTreeMap<i16, (i16, i16)>,
    features: Features,
}

/// The features that a cluster has finalized, and what one server supports (KIP-584).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Features {
    /// The finalized level of each feature, by name.
    pub finalized: BTreeMap<String, i16>,
    /// The epoch of the finalized levels, or `None` if the server does not know it.
    pub finalized_epoch: Option<i64>,
    /// The range of levels that the server supports for each feature, by name.
    pub supported: BTreeMap<String, RangeInclusive<i16>>,
}

impl Versions {
    pub(crate) fn new(response: &ApiVersionsResponse) -> Versions {
        let apis = response.api_keys.iter().map(|row: &Row| (row.api_key, (row.min_version, row.max_version)));
        // The response has a minimum and a maximum for each finalized feature. The maximum is the level in force.
        let features = Features {
            finalized: response
                .finalized_features
                .iter()
                .map(|row| (owned(&row.name), row.max_version_level))
                .collect(),
            // The response has -1 for an unknown epoch.
            finalized_epoch: Some(response.finalized_features_epoch).filter(|epoch| *epoch >= 0),
            supported: response
                .supported_features
                .iter()
                .map(|row| (owned(&row.name), row.min_version..=row.max_version))
                .collect(),
        };
        Versions { apis: apis.collect(), features }
    }

    /// The newest stable version of this request, no higher than `at_most`, that both sides support.
    pub(crate) fn pick<R: Request>(&self, at_most: i16) -> Option<i16> {
        let (first, last) = *self.apis.get(&R::CODE)?;
        let ours = Api::of::<R>().stable_versions();
        let version = last.min(*ours.end()).min(at_most);
        // The ranges may not overlap: the version can be below the server's lowest or below this client's.
        (version >= first && ours.contains(&version)).then_some(version)
    }

    /// The lowest and the highest version that the server supports.
    pub(crate) fn supported_range(&self, api: ApiKey) -> Option<(i16, i16)> {
        self.apis.get(&api.code()).copied()
    }

    /// The server's features.
    pub(crate) fn features(&self) -> &Features {
        &self.features
    }

    /// The key and the version range of each supported API.
    pub(crate) fn all(&self) -> impl Iterator<Item = (i16, RangeInclusive<i16>)> {
        self.apis.iter().map(|(&api, &(first, last))| (api, first..=last))
    }
}

fn owned(name: &Str) -> String {
    name.as_str().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::{FetchRequest, MetadataRequest};

    fn supporting(apis: &[(ApiKey, i16, i16)]) -> Versions {
        let row = |&(api, min_version, max_version): &(ApiKey, i16, i16)| Row {
            api_key: api.code(),
            min_version,
            max_version,
            ..Row::default()
        };
        Versions::new(&ApiVersionsResponse { api_keys: apis.iter().map(row).collect(), ..Default::default() })
    }

    #[test]
    fn newest_common_version_is_chosen() {
        let newest = *ApiKey::Metadata.stable_versions().end();
        let versions = supporting(&[(ApiKey::Metadata, 0, newest + 3), (ApiKey::Fetch, 4, 11)]);
        assert_eq!(versions.pick::<MetadataRequest>(i16::MAX), Some(newest));
        assert_eq!(versions.pick::<FetchRequest>(i16::MAX), Some(11));
        assert_eq!(versions.pick::<FetchRequest>(7), Some(7));
    }

    #[test]
    fn pick_returns_none_without_a_common_version() {
        let newest = *ApiKey::Fetch.versions().end();
        let versions = supporting(&[(ApiKey::Fetch, newest + 1, newest + 2)]);
        assert_eq!(versions.pick::<FetchRequest>(i16::MAX), None);
        assert_eq!(versions.pick::<MetadataRequest>(i16::MAX), None);
        assert_eq!(supporting(&[(ApiKey::Fetch, 0, 3)]).pick::<FetchRequest>(i16::MAX), None);
    }
}
