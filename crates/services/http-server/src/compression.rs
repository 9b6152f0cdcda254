//! gzip for request bodies and responses.

use std::io::{self, Write};

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Request, header};
use axum::response::Response;
use bytes::{Buf, Bytes};
use flate2::Compression;
use flate2::write::{GzEncoder, MultiGzDecoder};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};

use crate::HttpError;

/// A smaller response fits into one packet.
const MIN_BYTES: u64 = 1 << 10;
/// A larger response is compressed on another thread, so that it does not delay other connections.
const MAX_INLINE_BYTES: usize = 64 << 10;

/// Gives a request its plain body. That is decoded while the handler reads it, so the handler's limits apply to the
/// decoded size.
pub(crate) fn decode(mut request: Request<Incoming>) -> Result<Request<Body>, HttpError> {
    let encodings = request.headers().get_all(header::CONTENT_ENCODING).iter();
    // A value that is not ASCII becomes `?`, which counts as an unknown name.
    let names = encodings.flat_map(|value| value.to_str().unwrap_or("?").split(','));
    let names =
        Vec::from_iter(names.map(str::trim).filter(|name| !name.is_empty() && !name.eq_ignore_ascii_case("identity")));
    match names[..] {
        // Only a body with gzip as its single encoding goes on to the decoder below.
        [name] if is_gzip(name) && !request.body().is_end_stream() => {}
        // Some clients put a character set there. Like Jetty, the HTTP server of the Java services, this ignores names
        // that it does not know.
        _ if request.body().is_end_stream() || !names.iter().any(|name| is_compression(name)) => {
            return Ok(request.map(Body::new));
        }
        _ => return Err(HttpError::new(415, "the header Content-Encoding must be gzip, or absent")),
    }

    request.headers_mut().remove(header::CONTENT_ENCODING);
    request.headers_mut().remove(header::CONTENT_LENGTH);
    Ok(request.map(|body| {
        let decoder = Decoder { body, input: Bytes::new(), gzip: MultiGzDecoder::new(Vec::new()), has_ended: false };
        Body::from_stream(futures_util::stream::try_unfold(decoder, Decoder::next))
    }))
}

fn is_gzip(name: &str) -> bool {
    name.eq_ignore_ascii_case("gzip") || name.eq_ignore_ascii_case("x-gzip")
}

fn is_compression(name: &str) -> bool {
    is_gzip(name)
        || ["br", "compress", "deflate", "lz4", "snappy", "zstd"].iter().any(|coding| name.eq_ignore_ascii_case(coding))
}

struct Decoder {
    body: Incoming,
    /// The compressed bytes that have arrived and are not decoded yet.
    input: Bytes,
    gzip: MultiGzDecoder<Vec<u8>>,
    has_ended: bool,
}

impl Decoder {
    /// The next part of the plain body. One write to the decoder yields a few times 32 KiB at most.
    /// Returns the decoder too, as the next state of `try_unfold`, or `None` at the end of the body.
    async fn next(mut self) -> io::Result<Option<(Bytes, Decoder)>> {
        let invalid = |error: io::Error| io::Error::other(format!("it is not valid gzip: {error}"));
        while self.gzip.get_ref().is_empty() && !self.has_ended {
            if !self.input.is_empty() {
                let used = self.gzip.write(&self.input).map_err(invalid)?;
                // The decoder accepts no more input, so the loop would never end.
                if used == 0 {
                    return Err(invalid(io::ErrorKind::WriteZero.into()));
                }
                self.input.advance(used);
                self.gzip.flush().map_err(invalid)?;
            } else if let Some(frame) = self.body.frame().await {
                // A frame without data, which has trailers, counts as empty.
                self.input = frame.map_err(io::Error::other)?.into_data().unwrap_or_default();
            } else {
                self.gzip.try_finish().map_err(invalid)?;
                self.has_ended = true;
            }
        }
        let part = std::mem::take(self.gzip.get_mut());
        Ok((!part.is_empty()).then(|| (part.into(), self)))
    }
}

/// Whether the client requests compressed responses.
pub(crate) fn accepts_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|item| {
        let (name, weight) = item.split_once(';').unwrap_or((item, ""));
        let weight = weight.trim().strip_prefix("q=").and_then(|number| number.parse::<f32>().ok());
        // The weight `q=0` means that the client rejects the encoding.
        is_gzip(name.trim()) && weight.is_none_or(|weight| weight > 0.0)
    })
}

/// Compresses a response of known length. A stream stays as it is, because its parts must not wait for each other.
pub(crate) async fn encode(response: Response) -> Result<Response, HttpError> {
    let is_small_or_stream = response.body().size_hint().exact().is_none_or(|bytes| bytes < MIN_BYTES);
    if is_small_or_stream || response.headers().contains_key(header::CONTENT_ENCODING) {
        return Ok(response);
    }

    let failed = |error: &dyn std::fmt::Display| HttpError::new(500, format!("cannot compress the response: {error}"));
    let (mut parts, body) = response.into_parts();
    let plain = body.collect().await.map_err(|error| failed(&error))?.to_bytes();
    let compressed = if plain.len() <= MAX_INLINE_BYTES {
        Compressed::of(plain)
    } else {
        tokio::task::spawn_blocking(|| Compressed::of(plain)).await.map_err(|error| failed(&error))?
    };
    let body = Bytes::from_owner(compressed.map_err(|error| failed(&error))?);

    parts.headers.insert(header::CONTENT_LENGTH, body.len().into());
    parts.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    parts.headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    Ok(Response::from_parts(parts, body.into()))
}

struct Compressed {
    bytes: Vec<u8>,
    /// A service counts a response against its memory limit until these bytes are dropped.
    _plain: Bytes,
}

impl Compressed {
    fn of(plain: Bytes) -> io::Result<Compressed> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&plain)?;
        Ok(Compressed { bytes: encoder.finish()?, _plain: plain })
    }
}

impl AsRef<[u8]> for Compressed {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
