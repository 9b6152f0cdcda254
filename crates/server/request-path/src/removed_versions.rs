//! The API versions that Kafka 4 has removed (KIP-896), and that Vltava still serves.
//!
//! Such a request is translated into the oldest current version of its API before it is decoded, and the encoded
//! response is translated back. So the handler, and a controller to which it forwards the request, see only current
//! versions. The controller can be one of Apache Kafka 4.
//!
//! The meanings differ from Kafka 3.9's in a few places. OffsetCommit 1 has a commit time, which is dropped, so offsets
//! expire by the broker's clock. OffsetCommit 0 and OffsetFetch 0 kept offsets in ZooKeeper, and here use the group's
//! ordinary offsets. ListOffsets 0 and Fetch 0 to 3 have handlers of their own, which explain the rest.

use bytes::Bytes;
use wire::frame::LENGTH_SIZE;
use wire::{Api, DecodeError, Reader};

use crate::layout::Layout;

/// The length prefix and the correlation id. No version that is translated has tagged fields in its header.
const RESPONSE_PREFIX_SIZE: usize = LENGTH_SIZE + 4;

/// The APIs that are served from version 0. Produce is not among them, because its versions below 3 would write the
/// record formats 0 and 1.
const APIS: &[Api] = &[
    Api::Fetch,
    Api::ListOffsets,
    Api::OffsetCommit,
    Api::OffsetFetch,
    Api::CreateTopics,
    Api::DeleteTopics,
    Api::OffsetForLeaderEpoch,
    Api::DescribeAcls,
    Api::CreateAcls,
    Api::DeleteAcls,
    Api::DescribeConfigs,
    Api::AlterReplicaLogDirs,
    Api::DescribeLogDirs,
    Api::CreateDelegationToken,
    Api::RenewDelegationToken,
    Api::ExpireDelegationToken,
    Api::DescribeDelegationToken,
];

/// Whether this is a removed version that Vltava serves.
pub fn is_served(api: Api, version: i16) -> bool {
    (0..*api.versions().start()).contains(&version) && APIS.contains(&api)
}

/// The first removed version that ApiVersions includes. Every client picks the highest common version, so a lower
/// minimum changes no choice.
/// `None` if it includes none. `for_controllers` means a controller listener, whose Fetch serves only the metadata log.
pub(crate) fn first_advertised(api: Api, for_controllers: bool) -> Option<i16> {
    match api {
        // Java's client 0.10.2 needs version 3. Lower ones are served but not advertised, because librdkafka infers
        // features from a range that includes version 1 or 2.
        Api::Fetch => (!for_controllers).then_some(3),
        _ => APIS.contains(&api).then_some(0),
    }
}

/// The version in which the handler gets a request of a removed version.
pub(crate) fn handled_version(api: Api) -> i16 {
    // Version 0 returns a list of offsets, which no later version can express.
    if api == Api::ListOffsets { 0 } else { *api.versions().start() }
}

/// Translates a request's body into the version of its handler.
#[cold]
pub(crate) fn translate_request(api: Api, sent_version: i16, body: Reader) -> Result<Reader, DecodeError> {
    let max_elements = body.elements_left();
    let mut translated = Vec::with_capacity(body.remaining());
    Layout::of_request(api).translate(body, sent_version, handled_version(api), &mut translated)?;

    // The translated body is decoded under the same limit as the original.
    let mut reader = Reader::new(translated.into());
    reader.limit_elements(max_elements);
    Ok(reader)
}

/// Translates the whole frame of a handler's response into the version of the client's request.
#[cold]
pub(crate) fn translate_response(api: Api, sent_version: i16, frame: &Bytes) -> Bytes {
    let mut translated = Vec::with_capacity(frame.len());
    translated.extend_from_slice(&frame[..RESPONSE_PREFIX_SIZE]);
    let body = Reader::new(frame.slice(RESPONSE_PREFIX_SIZE..));
    // A `Layout` lists a message's fields with their versions. It copies the encoded fields that the client's version
    // has, without decoding the message.
    Layout::of_response(api)
        .translate(body, handled_version(api), sent_version, &mut translated)
        .expect("the response was encoded by the same layout");

    // An older response is never longer, so its length fits.
    let length = (translated.len() - LENGTH_SIZE) as i32;
    translated[..LENGTH_SIZE].copy_from_slice(&length.to_be_bytes());
    translated.into()
}
