//! Values that SQLite compares as text, although their types have other rules. Such a use gets a warning, and keeps its
//! result, so that a standing query continues.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use record_types::{Kind, Shape, payload_of, split_envelope};

use crate::term::Term;
use crate::{Value, conversion, row};

/// A warning lists at most this many values of an enum.
const MAX_LISTED: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Quirk {
    /// An enum whose order is not that of its names. It has the first names in its own order.
    Enum(Vec<String>),
    /// A UUID, which is written in lower case.
    Uuid,
    Array,
    /// A struct, with the quirks of its fields.
    Fields(BTreeMap<String, Arc<Quirk>>),
    /// A record's key that is a JSON object, with the path of its first value. `schema` is that of Connect's envelope.
    Key {
        path: String,
        schema: Option<String>,
    },
    /// The result of `time` or `strftime`, which starts with two digits.
    Padded,
}

impl Quirk {
    /// The quirk of the values that a part of a schema describes, or `None` if they have none.
    pub(crate) fn of_shape(shape: &Shape) -> Option<Arc<Quirk>> {
        // A Protobuf enum has numbered `symbols`, and those of other formats have `labels` in their order.
        let mut numbered: Vec<&(i32, String)> = shape.symbols.iter().collect();
        numbered.sort_by_key(|(number, _)| *number);
        let names: Vec<&String> = numbered.into_iter().map(|(_, name)| name).chain(&shape.labels).collect();

        let of_field = |field: &Shape| Some((field.name.clone(), Quirk::of_shape(field)?));
        let fields: BTreeMap<_, _> = conversion::fields(shape).filter_map(of_field).collect();

        let quirk = match shape.kind {
            _ if !names.is_sorted() => Quirk::Enum(names.into_iter().take(MAX_LISTED).cloned().collect()),
            _ if shape.is_uuid => Quirk::Uuid,
            _ if !fields.is_empty() => Quirk::Fields(fields),
            Some(Kind::List) => Quirk::Array,
            _ => return None,
        };
        Some(Arc::new(quirk))
    }

    /// `None` unless the key is a JSON object with a member.
    pub(crate) fn of_key(key: &str) -> Option<Arc<Quirk>> {
        // Connect's envelope is `{"schema": …, "payload": …}`.
        let envelope = split_envelope(key).and_then(|(schema, rest)| Some((schema, payload_of(rest)?)));
        let mut first = None;
        let read = row::members(envelope.map_or(key, |(_, payload)| payload), &mut |name, _| {
            first.get_or_insert_with(|| name.into_owned());
        });

        // The warnings use this path as an example.
        let path = match (envelope, first.filter(|_| read.is_ok())) {
            (Some(_), Some(name)) => format!("payload.{name}"),
            (Some(_), None) => "payload".to_owned(),
            (None, name) => name?,
        };
        Some(Arc::new(Quirk::Key { path, schema: envelope.map(|(schema, _)| schema.to_owned()) }))
    }

    /// The quirk of the value at a path such as `a.b`.
    pub(crate) fn at(self: &Arc<Self>, path: &str) -> Option<Arc<Quirk>> {
        let mut quirk = self;
        for name in path.trim_start_matches("$.").split('.') {
            let Quirk::Fields(fields) = &**quirk else { return None };
            quirk = fields.get(name)?;
        }
        Some(quirk.clone())
    }

    /// The warning for a path that misses a key's envelope.
    pub(crate) fn of_path(&self, used: &str) -> Option<String> {
        let Quirk::Key { path, schema: Some(_) } = self else { return None };
        let is_inside = used == "$" || used.contains("payload") || used.contains("schema");
        (!is_inside).then(|| format!("_key is in Connect's envelope, so its paths are like _key ->> '{path}'"))
    }

    /// The warning for sorting `name`, which has this quirk.
    pub(crate) fn of_order(&self, name: &str) -> Option<String> {
        let Quirk::Enum(names) = self else { return None };
        let ranks: String = (1..).zip(names).map(|(rank, value)| format!(" WHEN '{value}' THEN {rank}")).collect();
        Some(format!(
            "{name} is an enum, and is ordered by the names of its values, not as its schema lists them; list the \
             values with IN (…), or rank them with CASE {name}{ranks} … END"
        ))
    }
}

/// The warning, if any, for comparing `own` with `other`. `name` gives the SQL text of `own`, and `is_ordered` is false
/// for a test of equality. A `Term` is what is known of an expression's values: it has a `literal` if the expression
/// is one, and a `quirk` if SQLite compares its values differently than their type suggests.
pub(crate) fn of_comparison(own: &Term, name: impl Fn() -> String, is_ordered: bool, other: &Term) -> Option<String> {
    let literal = if let Some(Value::Text(text)) = &other.literal { Some(text.as_str()) } else { None };
    // An IP address has no quirk, because it is recognized by the literal. `is_constant` means that `own` depends on no
    // record.
    if is_ordered && !own.is_constant && literal.is_some_and(|text| text.parse::<IpAddr>().is_ok()) {
        return Some(format!(
            "{} is compared as text, so 10.0.0.9 comes after 10.0.0.10; match a network with GLOB '10.0.0.*'",
            name()
        ));
    }

    let quirk = own.quirk.as_deref().filter(|_| !other.is_null())?;
    let advice = match (quirk, literal) {
        (Quirk::Enum(_), _) if is_ordered => return quirk.of_order(&name()),
        (Quirk::Uuid, Some(text)) if text.contains(|letter: char| letter.is_ascii_uppercase()) => {
            "is a UUID in lower case, and is compared as text; write the other side in lower case".to_owned()
        }
        // The literal is in PostgreSQL's syntax for an array, such as `{1,2}`.
        (Quirk::Array, Some(text)) if text.starts_with('{') => {
            "is an array in JSON, such as '[1,2]'; for an empty one, compare its json_array_length with 0".to_owned()
        }
        // The literal starts with a single digit, as in `9` or `9:30`.
        (Quirk::Padded, Some(text)) if matches!(text.as_bytes(), [b'0'..=b'9'] | [b'0'..=b'9', b':', ..]) => {
            format!("starts with two digits, and is compared as text; write '0{text}'")
        }
        (Quirk::Key { path, schema }, _) if !is_ordered && !may_equal_key(quirk, schema.is_some(), other) => {
            let form = if schema.is_some() { "in Connect's envelope" } else { "a JSON object" };
            format!("is {form}, and equals only the same text; compare a value in it, such as _key ->> '{path}'")
        }
        _ => return None,
    };
    Some(format!("{} {advice}", name()))
}

/// Whether `other` can have the same text as the whole key: a JSON literal in the same form, a key of the same kind, or
/// other JSON if the key has no envelope.
fn may_equal_key(key: &Quirk, has_envelope: bool, other: &Term) -> bool {
    match &other.literal {
        Some(Value::Text(text)) => text.starts_with('{') && has_envelope == split_envelope(text).is_some(),
        // `is_structure` marks a field that holds objects or arrays.
        _ => other.quirk.as_deref() == Some(key) || (!has_envelope && (other.is_json || other.is_structure)),
    }
}
