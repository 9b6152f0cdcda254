//! The objects and the shell's constructors that stand for BSON types, such as `{"$oid": "…"}` and `ObjectId("…")`.

use base64::Engine;
use connect_api::{Error, Loss, Result, json};
use connector_support::hex::unhex;
use mongodb::bson::{Binary, Bson, DateTime, Document, JavaScriptCodeWithScope, RawDocument, Regex, Timestamp};

/// The BSON value that an object stands for in MongoDB's Extended JSON. It fails if the object has one of the forms
/// below, but a malformed value. Other objects, such as the operators of queries, stay documents.
pub(super) fn unwrap(document: Document) -> Result<Bson> {
    // None of these forms has more than two members.
    if document.len() > 2 || !document.keys().all(|name| name.starts_with('$')) {
        return Ok(document.into());
    }
    let mut members = Vec::from_iter(document.iter().map(|(name, value)| (name.as_str(), value)));
    // The members may come in any order, so the patterns below list them sorted.
    members.sort_by_key(|(name, _)| *name);
    let value = match members[..] {
        [(name @ ("$oid" | "$date" | "$uuid" | "$numberInt" | "$numberLong" | "$numberDecimal"), value)] => {
            construct(name, std::slice::from_ref(value))
        }
        [("$numberDouble", value)] => value.as_str().and_then(json::float).map(Bson::Double),
        // `$binary` with `$type`, and `$regex` with `$options`, are the legacy forms of the arm after each.
        [("$binary", data), ("$type", subtype)] => binary(data, subtype),
        [("$binary", it)] => pair(it, "base64", "subType").and_then(|(data, subtype)| binary(data, subtype)),
        [("$options", Bson::String(options)), ("$regex", Bson::String(pattern))] => regex(pattern, options),
        [("$regularExpression", it)] => {
            pair(it, "pattern", "options").and_then(|(pattern, options)| regex(pattern.as_str()?, options.as_str()?))
        }
        [("$timestamp", it)] => pair(it, "t", "i").and_then(|(time, increment)| timestamp(time, increment)),
        [("$dbPointer", it)] => pair(it, "$ref", "$id").and_then(|(name, id)| pointer(name.as_str()?, id)),
        [("$symbol", Bson::String(text))] => Some(Bson::Symbol(text.clone())),
        [("$code", Bson::String(code))] => Some(Bson::JavaScriptCode(code.clone())),
        [("$code", Bson::String(code)), ("$scope", Bson::Document(scope))] => {
            Some(JavaScriptCodeWithScope { code: code.clone(), scope: scope.clone() }.into())
        }
        [("$undefined", Bson::Boolean(true))] => Some(Bson::Undefined),
        [("$minKey", Bson::Int32(1))] => Some(Bson::MinKey),
        [("$maxKey", Bson::Int32(1))] => Some(Bson::MaxKey),
        _ => return Ok(document.into()),
    };
    value.ok_or_else(|| Error::data(format!("invalid Extended JSON: the value of `{}` is malformed", members[0].0)))
}

/// The value of a constructor such as `ObjectId`, or of its wrapper `$oid`. `None` if the name or an argument is
/// invalid.
pub(super) fn construct(name: &str, arguments: &[Bson]) -> Option<Bson> {
    Some(match (name, arguments) {
        ("ObjectId" | "$oid", [Bson::String(text)]) => Bson::ObjectId(text.parse().ok()?),
        ("NumberInt" | "$numberInt", [number]) => Bson::Int32(integer(number)?.try_into().ok()?),
        ("NumberLong" | "$numberLong", [number]) => Bson::Int64(integer(number)?),
        ("NumberDecimal" | "$numberDecimal", [Bson::String(text)]) => Bson::Decimal128(text.parse().ok()?),
        ("ISODate" | "Date" | "$date", [Bson::String(text)]) => DateTime::from_millis(parse_time(text)?).into(),
        ("Date" | "$date", [ms]) => DateTime::from_millis(integer(ms)?).into(),
        ("UUID" | "$uuid", [Bson::String(text)]) => {
            // The binary subtype 4 is a UUID.
            Binary { subtype: 4.into(), bytes: unhex(&text.replace('-', "")).filter(|bytes| bytes.len() == 16)? }.into()
        }
        ("BinData", [subtype, data]) => binary(data, subtype)?,
        ("Timestamp", [time, increment]) => timestamp(time, increment)?,
        ("MinKey", []) => Bson::MinKey,
        ("MaxKey", []) => Bson::MaxKey,
        _ => return None,
    })
}

/// The milliseconds of a date or a time in ISO 8601. The default zone is UTC.
pub(crate) fn parse_time(text: &str) -> Option<i64> {
    // jiff rejects a `Z` in a time without a zone, so it is replaced by the equivalent offset.
    let local: jiff::civil::DateTime = text.replacen('Z', "+00", 1).parse().ok()?;
    // A zone's name, as in `[Europe/Prague]`, is not looked up, so it needs a numeric offset beside it.
    let offset = match jiff::fmt::temporal::Pieces::parse(text).ok()? {
        pieces if pieces.time_zone_annotation().is_some() => pieces.to_numeric_offset()?.seconds(),
        pieces => pieces.to_numeric_offset().map_or(0, |offset| offset.seconds()),
    };
    // The note lets the caller warn that the digits below a millisecond are lost.
    Loss::TruncatedTime.note_if(local.subsec_nanosecond() % 1_000_000 != 0);
    // A `jiff::Timestamp` cannot hold the last day of the year 9999.
    let nanos = local.duration_since(jiff::civil::datetime(1970, 1, 1, 0, 0, 0, 0)).as_nanos();
    Some(nanos.div_euclid(1_000_000) as i64 - i64::from(offset) * 1000)
}

pub(super) fn regex(pattern: &str, options: &str) -> Option<Bson> {
    let mut options = Vec::from_iter(options.chars());
    // BSON requires the options in alphabetical order.
    options.sort_unstable();
    Some(Regex { pattern: pattern.try_into().ok()?, options: String::from_iter(options).try_into().ok()? }.into())
}

/// The two members of an object that has exactly these.
fn pair<'a>(value: &'a Bson, first: &str, second: &str) -> Option<(&'a Bson, &'a Bson)> {
    let document = value.as_document().filter(|document| document.len() == 2)?;
    document.get(first).zip(document.get(second))
}

fn integer(value: &Bson) -> Option<i64> {
    value.as_i64().or(value.as_i32().map(i64::from)).or_else(|| value.as_str()?.parse().ok())
}

fn binary(data: &Bson, subtype: &Bson) -> Option<Bson> {
    let subtype = match subtype {
        Bson::String(digits) => u8::from_str_radix(digits, 16).ok()?,
        number => integer(number)?.try_into().ok()?,
    };
    let bytes = base64::engine::general_purpose::STANDARD.decode(data.as_str()?).ok()?;
    Some(Binary { subtype: subtype.into(), bytes }.into())
}

fn timestamp(time: &Bson, increment: &Bson) -> Option<Bson> {
    Some(Timestamp { time: integer(time)?.try_into().ok()?, increment: integer(increment)?.try_into().ok()? }.into())
}

/// A DBPointer. The driver builds this type only from its encoding.
fn pointer(name: &str, id: &Bson) -> Option<Bson> {
    // The bytes are a document with one unnamed field of type 0x0C. The document is 24 bytes longer than `name`, and
    // the string's length counts its terminator.
    let [total, length] = [24, 1].map(|extra| ((name.len() + extra) as i32).to_le_bytes());
    let bytes = [&total[..], b"\x0C\0", &length, name.as_bytes(), b"\0", &id.as_object_id()?.bytes(), b"\0"].concat();
    RawDocument::from_bytes(&bytes).ok()?.get("").ok()??.try_into().ok()
}
