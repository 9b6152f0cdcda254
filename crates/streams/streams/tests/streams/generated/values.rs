//! Generated keys and values, and a codec whose bytes differ each time.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use runtime::Random;
use serde::{Deserialize, Serialize};
use vltava_streams::codec::{Codec, CodecError, Field, Json};

pub type Key = HashMap<String, HashSet<u64>>;

pub const KEYS: u64 = 4;

/// Each call returns a map with another order.
pub fn key(id: u64) -> Key {
    ["a", "b", "c"].map(|name| (name.to_owned(), [id, id + 10].into())).into()
}

pub fn id(key: &Key) -> u64 {
    *key["a"].iter().min().unwrap()
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Value {
    Nothing,
    Double(f64),
    Float(f32),
    Wide(i128),
    Text(String),
    Optional(Option<Option<bool>>),
    Set(HashSet<i64>),
    List(Vec<Value>),
    Map(HashMap<String, Value>),
}

impl Value {
    pub fn generate(random: &Random, depth: u64) -> Value {
        const DOUBLES: [f64; 7] =
            [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -0.0, f64::MAX, 5e-324, 9.585714285714285];
        let (bits, child) = (random.next_u64(), || Value::generate(random, depth - 1));
        match random.next_u64() % if depth == 0 { 8 } else { 12 } {
            0 => Value::Nothing,
            1 => Value::Double(f64::from_bits(bits)),
            2 => Value::Double(DOUBLES[bits as usize % DOUBLES.len()]),
            3 => Value::Float(f32::from_bits(bits as u32)),
            4 => Value::Wide(i128::from_be_bytes(random.next_16())),
            5 => Value::Text(["", "null", "\0\"\\", "ž🦀"][bits as usize % 4].to_owned()),
            6 => Value::Optional([None, Some(None), Some(Some(true))][bits as usize % 3]),
            7 => Value::Set((0..bits % 4).map(|_| random.next_u64() as i64).collect()),
            8 => Value::List((0..bits % 3).map(|_| child()).collect()),
            _ => Value::Map((0..bits % 5).map(|name| (name.to_string(), child())).collect()),
        }
    }

    pub fn fits_json(&self) -> bool {
        match self {
            Value::Double(number) => number.is_finite(),
            Value::Float(number) => number.is_finite(),
            Value::Optional(option) => *option != Some(None),
            Value::List(items) => items.iter().all(Value::fits_json),
            Value::Map(entries) => entries.values().all(Value::fits_json),
            _ => true,
        }
    }

    /// Equal values have equal texts. Floats are compared by their bits.
    pub fn text(&self) -> String {
        match self {
            Value::Double(number) => format!("d{:x}", number.to_bits()),
            Value::Float(number) => format!("f{:x}", number.to_bits()),
            Value::Set(items) => format!("s{:?}", BTreeSet::from_iter(items)),
            Value::List(items) => format!("[{}]", Vec::from_iter(items.iter().map(Value::text)).join(",")),
            Value::Map(entries) => format!("{:?}", BTreeMap::from_iter(entries.iter().map(|(k, v)| (k, v.text())))),
            other => format!("{other:?}"),
        }
    }

    pub fn items(&mut self) -> &mut Vec<Value> {
        let Value::List(items) = self else { panic!("{self:?} is not a list") };
        items
    }

    /// Replaces each value inside lists and maps.
    fn map_leaves(&self, replace: fn(&Value) -> Value) -> Value {
        match self {
            Value::List(items) => Value::List(items.iter().map(|it| it.map_leaves(replace)).collect()),
            Value::Map(entries) => {
                Value::Map(entries.iter().map(|(k, v)| (k.clone(), v.map_leaves(replace))).collect())
            }
            leaf => replace(leaf),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Json,
    /// Holds every value. The bytes start with a counter, except that `Nothing` has none at all.
    Unstable,
}

impl Codec<Value> for Format {
    fn encode(&self, field: &Field, value: &Value, out: &mut Vec<u8>) -> Result<(), CodecError> {
        static COUNTER: AtomicU8 = AtomicU8::new(0);
        match (self, value) {
            (Format::Json, _) => Json.encode(field, value, out),
            (_, Value::Nothing) => Ok(()),
            _ => {
                out.push(COUNTER.fetch_add(1, Relaxed));
                let escaped = value.map_leaves(|it| if it.fits_json() { it.clone() } else { Value::Text(it.text()) });
                serde_json::to_writer(out, &escaped).map_err(CodecError::invalid)
            }
        }
    }

    fn decode(&self, field: &Field, bytes: &[u8]) -> Result<Value, CodecError> {
        let unescape = |leaf: &Value| match if let Value::Text(text) = leaf { text.split_at_checked(1) } else { None } {
            Some(("d", bits)) => Value::Double(f64::from_bits(u64::from_str_radix(bits, 16).unwrap())),
            Some(("f", bits)) => Value::Float(f32::from_bits(u32::from_str_radix(bits, 16).unwrap())),
            Some(("O", _)) => Value::Optional(Some(None)),
            _ => leaf.clone(),
        };
        match (self, bytes) {
            (Format::Json, _) => Json.decode(field, bytes),
            (_, []) => Ok(Value::Nothing),
            (_, [_, json @ ..]) => Ok(Format::Json.decode(field, json)?.map_leaves(unescape)),
        }
    }
}
