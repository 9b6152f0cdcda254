//! Decompresses a push and reads the data points of its OpenTelemetry `MetricsData` (Protobuf).
//!
//! The reader does not recurse, and its time is linear in the size of the payload.

use std::borrow::Cow;

use batch::{BatchError, Codec, DecompressionLimit};
use types::ErrorCode;

/// The limit on the attributes of a data point and its resource. One more is read, so that an excess can be detected.
pub(super) const MAX_ATTRIBUTES: usize = 16;

const MALFORMED: ErrorCode = ErrorCode::InvalidRecord;

// Field numbers of `Metric`.
const NAME: u64 = 1;
const GAUGE: u64 = 5;
const SUM: u64 = 7;
const HISTOGRAM: u64 = 9;
const EXPONENTIAL_HISTOGRAM: u64 = 10;
const SUMMARY: u64 = 11;

type Attribute<'a> = (&'a str, Cow<'a, str>);

/// One number of a metric.
pub(super) struct Point<'a> {
    pub(super) name: &'a str,
    /// Prometheus' suffix for this kind of number.
    pub(super) suffix: &'static str,
    pub(super) attributes: &'a [Attribute<'a>],
    pub(super) value: f64,
    /// The value is the change since the previous push.
    pub(super) is_delta: bool,
}

/// Visits the data points of a payload that decompresses to at most `limit` bytes.
pub(super) fn read(
    codec: Codec,
    payload: &[u8],
    limit: u64,
    visit: &mut dyn FnMut(Point<'_>),
) -> Result<(), ErrorCode> {
    let data = codec.decompress(payload, DecompressionLimit::bytes(limit)).map_err(|error| match error {
        BatchError::UnpacksTooLarge { .. } => ErrorCode::TelemetryTooLarge,
        _ => MALFORMED,
    })?;

    // The field numbers are those of metrics.proto: `MetricsData.resource_metrics` is 1. In it, `resource` is 1, with
    // its `attributes` in 1, and `scope_metrics` is 2, with its `metrics` in 2.
    for resource_metrics in Message::parse(&data)?.children(1) {
        let resource_metrics = resource_metrics?;
        let mut attributes = Vec::new();
        for resource in resource_metrics.children(1) {
            read_attributes(resource?, 1, &mut attributes)?;
        }
        for scope_metrics in resource_metrics.children(2) {
            for metric in scope_metrics?.children(2) {
                read_metric(metric?, &mut attributes, visit)?;
            }
        }
    }
    Ok(())
}

/// Visits the numbers of one `Metric`. `attributes` has those of its resource, and is restored after each data point.
fn read_metric<'a>(
    metric: Message<'a>,
    attributes: &mut Vec<Attribute<'a>>,
    visit: &mut dyn FnMut(Point<'_>),
) -> Result<(), ErrorCode> {
    let name = metric.text(NAME)?.unwrap_or("");
    let of_resource = attributes.len();
    // The numbers are those of the fields in OpenTelemetry's metrics.proto. Each kind of data point keeps its
    // attributes in another field.
    for (kind, attributes_field) in [(GAUGE, 7), (SUM, 7), (HISTOGRAM, 9), (EXPONENTIAL_HISTOGRAM, 1), (SUMMARY, 7)] {
        // In Protobuf, the last occurrence of a single field counts.
        let Some(data) = metric.children(kind).last().transpose()? else { continue };
        // Field 2 is `aggregation_temporality`, in which 1 means delta. Field 3 is `is_monotonic`, and 1 has the data
        // points.
        let is_delta = data.number(2) == Some(1);
        let is_monotonic = data.number(3) == Some(1);

        for point in data.children(1) {
            let point = point?;
            read_attributes(point, attributes_field, attributes)?;
            let mut emit = |suffix: &'static str, value: Option<f64>| {
                if let Some(value) = value {
                    visit(Point { name, suffix, attributes: attributes.as_slice(), value, is_delta });
                }
            };

            if matches!(kind, GAUGE | SUM) {
                // A number is either in `as_double` (4) or in `as_int` (6).
                let double = point.number(4).map(f64::from_bits);
                let int = point.number(6).map(|bits| bits as i64 as f64);
                emit(if is_monotonic { "_total" } else { "" }, double.or(int));
            } else {
                // Of a histogram or a summary, only `count` (4) and `sum` (5) are kept.
                emit("_count", Some(point.number(4).unwrap_or(0) as f64));
                emit("_sum", point.number(5).map(f64::from_bits));
            }

            attributes.truncate(of_resource);
        }
    }
    Ok(())
}

/// Appends the `KeyValue` messages of a field. Arrays, maps and bytes get an empty value.
fn read_attributes<'a>(owner: Message<'a>, field: u64, attributes: &mut Vec<Attribute<'a>>) -> Result<(), ErrorCode> {
    for pair in owner.children(field).take((MAX_ATTRIBUTES + 1).saturating_sub(attributes.len())) {
        let pair = pair?;
        // A pair has its key in field 1 and an `AnyValue` in field 2. That has a string (1), a boolean (2), an integer
        // (3) or a double (4).
        let any = pair.children(2).last().transpose()?.unwrap_or(Message(&[]));
        let value = match (any.text(1)?, any.number(2), any.number(3), any.number(4)) {
            (Some(text), ..) => Cow::Borrowed(text),
            (_, Some(boolean), ..) => Cow::Owned((boolean != 0).to_string()),
            (_, _, Some(int), _) => Cow::Owned((int as i64).to_string()),
            (.., Some(double)) => Cow::Owned(f64::from_bits(double).to_string()),
            _ => Cow::Borrowed(""),
        };
        attributes.push((pair.text(1)?.unwrap_or(""), value));
    }
    Ok(())
}

/// A message whose own fields are well formed.
#[derive(Clone, Copy)]
struct Message<'a>(&'a [u8]);

enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl<'a> Message<'a> {
    fn parse(bytes: &'a [u8]) -> Result<Message<'a>, ErrorCode> {
        let mut rest = bytes;
        while !rest.is_empty() {
            take_field(&mut rest).ok_or(MALFORMED)?;
        }
        Ok(Message(bytes))
    }

    fn values(self, field: u64) -> impl Iterator<Item = Value<'a>> {
        let mut rest = self.0;
        std::iter::from_fn(move || take_field(&mut rest))
            .filter(move |(number, _)| *number == field)
            .map(|(_, value)| value)
    }

    /// The embedded messages in a field.
    fn children(self, field: u64) -> impl Iterator<Item = Result<Message<'a>, ErrorCode>> {
        self.values(field).map(|value| match value {
            Value::Bytes(bytes) => Message::parse(bytes),
            Value::Number(_) => Err(MALFORMED),
        })
    }

    /// The raw bits of a numeric field's last occurrence.
    fn number(self, field: u64) -> Option<u64> {
        match self.values(field).last()? {
            Value::Number(number) => Some(number),
            Value::Bytes(_) => None,
        }
    }

    fn text(self, field: u64) -> Result<Option<&'a str>, ErrorCode> {
        match self.values(field).last() {
            Some(Value::Bytes(bytes)) => std::str::from_utf8(bytes).map(Some).map_err(|_| MALFORMED),
            Some(Value::Number(_)) => Err(MALFORMED),
            None => Ok(None),
        }
    }
}

/// Removes the first field from `rest`, and returns its number and value. `None` at the end, or if it is malformed.
fn take_field<'a>(rest: &mut &'a [u8]) -> Option<(u64, Value<'a>)> {
    // A tag has the wire type in its low three bits, and above them the field number, which is never 0.
    let tag = take_varint(rest).filter(|tag| *tag >= 8)?;
    // The wire types are varint (0), 64 bits (1), length-delimited (2) and 32 bits (5).
    let value = match tag & 7 {
        0 => Value::Number(take_varint(rest)?),
        1 => Value::Number(u64::from_le_bytes(take(rest, 8)?.try_into().ok()?)),
        2 => {
            let length = usize::try_from(take_varint(rest)?).ok()?;
            Value::Bytes(take(rest, length)?)
        }
        5 => Value::Number(u64::from(u32::from_le_bytes(take(rest, 4)?.try_into().ok()?))),
        _ => return None,
    };
    Some((tag >> 3, value))
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(taken)
}

/// Removes a varint of at most ten bytes. Each byte has seven bits, the lowest first, and a high bit if another
/// follows.
fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    let length = rest.iter().take(10).position(|byte| *byte < 0x80)? + 1;
    Some(take(rest, length)?.iter().rev().fold(0_u64, |number, byte| (number << 7) | u64::from(byte & 0x7f)))
}
