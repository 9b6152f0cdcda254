//! Request and response frames. Each has a four-byte length, a header and a body.

use bytes::Bytes;

use crate::encoded::Encoded;
use crate::error::{DecodeError, EncodeError};
use crate::message::{Message, Request};
use crate::reader::Reader;
use crate::writer::Writer;
use crate::{Api, ApiKey, RequestHeader, ResponseHeader};

/// The size of a frame's length prefix.
pub const LENGTH_SIZE: usize = 4;
/// The shortest frame that can hold a request's header: key, version, correlation id, and a null client id.
pub const MIN_REQUEST_SIZE: usize = 10;
/// The longest request that is read by default, `socket.request.max.bytes`.
pub const DEFAULT_MAX_REQUEST_SIZE: usize = 100 * 1024 * 1024;
/// The maximum value of a frame's length prefix.
pub const MAX_FRAME_SIZE: usize = i32::MAX as usize;

/// The maximum number of tagged fields in a request header. Kafka defines none yet.
const MAX_HEADER_TAGS: usize = 1_000;

/// The initial capacity of a frame's buffer. Most responses fit.
const TYPICAL_SIZE: usize = 512;

/// Decodes a frame's length prefix. Fails if it is negative.
pub fn frame_length(prefix: [u8; LENGTH_SIZE]) -> Result<usize, DecodeError> {
    let length = i32::from_be_bytes(prefix);
    usize::try_from(length).map_err(|_| DecodeError::NegativeLength(length))
}

/// Encodes a response with its length prefix and header. `version` is that of the request.
pub fn response_frame<M: Message>(
    correlation_id: i32,
    api: impl Into<Api>,
    version: i16,
    response: &M,
) -> Result<Encoded, EncodeError> {
    response_frame_within(usize::MAX, correlation_id, api, version, response)
}

/// The same, but fails if more than about `limit` bytes would be copied.
pub fn response_frame_within<M: Message>(
    limit: usize,
    correlation_id: i32,
    api: impl Into<Api>,
    version: i16,
    response: &M,
) -> Result<Encoded, EncodeError> {
    response_frame_around(limit, correlation_id, api.into(), version, &|writer| response.encode(writer, version))
}

/// The same for the response that `body` writes.
pub fn response_frame_around(
    limit: usize,
    correlation_id: i32,
    api: Api,
    version: i16,
    body: &dyn Fn(&mut Writer) -> Result<(), EncodeError>,
) -> Result<Encoded, EncodeError> {
    let mut writer = begin_response(limit, correlation_id, api, version)?;
    body(&mut writer)?;
    writer.fill_length()?;
    Ok(writer.into_encoded())
}

/// A writer with a response's header. The caller writes the body, and then calls [`Writer::fill_length`].
pub fn begin_response(limit: usize, correlation_id: i32, api: Api, version: i16) -> Result<Writer, EncodeError> {
    let mut writer = Writer::with_capacity(TYPICAL_SIZE).limited_to(limit);
    writer.reserve_length();
    let header = ResponseHeader { correlation_id, ..ResponseHeader::default() };
    header.encode(&mut writer, api.response_header_version(version))?;
    Ok(writer)
}

/// Encodes a request with its length prefix and header.
pub fn request_frame<R: Request>(
    correlation_id: i32,
    client_id: Option<&str>,
    version: i16,
    request: &R,
) -> Result<Encoded, EncodeError> {
    let mut writer = Writer::with_capacity(TYPICAL_SIZE);
    // The length is known only after encoding, so its four bytes are reserved here and set by `fill_length`.
    writer.reserve_length();
    let header = RequestHeader {
        request_api_key: R::CODE,
        request_api_version: version,
        correlation_id,
        client_id: client_id.map(Into::into),
        ..RequestHeader::default()
    };
    header.encode(&mut writer, Api::of::<R>().request_header_version(version))?;
    request.encode(&mut writer, version)?;
    writer.fill_length()?;
    Ok(writer.into_encoded())
}

/// Decodes the header of a request frame without its length prefix. The returned reader is positioned at the body.
///
/// The version is not checked, because an ApiVersions request of an unknown version must still get a response.
pub fn split_request(frame: Bytes) -> Result<(Api, RequestHeader, Reader), DecodeError> {
    // The API key and the version determine the header's own version, so they are peeked at first.
    let [key @ .., version_high, version_low] = *frame.first_chunk::<4>().ok_or(DecodeError::Truncated)?;
    let code = i16::from_be_bytes(key);
    let version = i16::from_be_bytes([version_high, version_low]);
    let api = Api::from_code(code).ok_or(DecodeError::UnknownApi(code))?;
    let mut reader = Reader::new(frame);
    // A header has no arrays, so this limits only its tagged fields. The limit is lifted again for the body.
    reader.limit_elements(MAX_HEADER_TAGS);
    let header = RequestHeader::decode(&mut reader, api.request_header_version(version))?;
    reader.limit_elements(usize::MAX);
    Ok((api, header, reader))
}

/// The same as `split_request`, but returns an `ApiKey`. That enum has no variants for the newest APIs, so an older key
/// stands in for each of them, as in `Request::API`.
pub fn decode_request_header(frame: Bytes) -> Result<(ApiKey, RequestHeader, Reader), DecodeError> {
    let (api, header, body) = split_request(frame)?;
    let key = ApiKey::of_request(api.code()).ok_or(DecodeError::UnknownApi(api.code()))?;
    Ok((key, header, body))
}

/// Decodes the correlation id and the body of a response frame without its length prefix.
pub fn decode_response<M: Message>(frame: Bytes, api: impl Into<Api>, version: i16) -> Result<(i32, M), DecodeError> {
    let mut reader = Reader::new(frame);
    let header = ResponseHeader::decode(&mut reader, api.into().response_header_version(version))?;
    let response = M::decode(&mut reader, version)?;
    reader.finish()?;
    Ok((header.correlation_id, response))
}
