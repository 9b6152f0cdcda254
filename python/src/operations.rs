//! The operations of expressions. Each returns exactly what Python would, or `None` to leave the case to Python.

use std::cmp::Ordering;
use std::sync::Arc;

use crate::value::Value::{self, Bool, Float, Int, List, Map, Null, Text, Tuple};
use crate::value::field;

pub type Operation = fn(&[&Value]) -> Option<Value>;

pub fn named(name: &str) -> Option<Operation> {
    let operation: Operation = match name {
        "add" => add,
        "sub" => |it| arithmetic(it, i64::checked_sub, |a, b| Some(a - b)),
        "mul" => |it| arithmetic(it, i64::checked_mul, |a, b| Some(a * b)),
        "truediv" => |it| Some(Float(it.first()?.as_float()? / it.get(1)?.as_float().filter(|b| *b != 0.0)?)),
        "floordiv" => |it| arithmetic(it, |a, b| (b > 0).then(|| a.div_euclid(b)), |_, _| None),
        "mod" => |it| arithmetic(it, |a, b| (b > 0).then(|| a.rem_euclid(b)), |_, _| None),
        "neg" => |it| signed(it, i64::checked_neg, |a| -a),
        "abs" => |it| signed(it, i64::checked_abs, f64::abs),
        "eq" => |it| equal(it).map(Bool),
        "ne" => |it| Some(Bool(!equal(it)?)),
        "lt" => |it| Some(Bool(compare(it)?.is_lt())),
        "le" => |it| Some(Bool(compare(it)?.is_le())),
        "gt" => |it| Some(Bool(compare(it)?.is_gt())),
        "ge" => |it| Some(Bool(compare(it)?.is_ge())),
        "is_null" => |it| it.first().filter(|it| !matches!(it, Value::Verbatim(_))).map(|it| Bool(it.is_null())),
        "lower" => |it| Some(Value::text(ascii(it)?.to_ascii_lowercase())),
        "upper" => |it| Some(Value::text(ascii(it)?.to_ascii_uppercase())),
        "strip" => |it| Some(Value::text(text(it, 0)?.trim_matches(is_space))),
        "startswith" => |it| Some(Bool(text(it, 0)?.starts_with(text(it, 1)?))),
        "endswith" => |it| Some(Bool(text(it, 0)?.ends_with(text(it, 1)?))),
        "replace" => |it| Some(Value::text(text(it, 0)?.replace(text(it, 1)?, text(it, 2)?))),
        "list" => |it| Some(List(Arc::new(it.iter().copied().cloned().collect()))),
        "split" => split,
        "contains" => contains,
        "len" => length,
        "item" => item,
        "get" => get,
        "merge" => merge,
        "int" => to_int,
        "float" => |it| it.first()?.as_float().or_else(|| text(it, 0)?.parse().ok()).map(Float),
        "str" => to_text,
        _ => return None,
    };
    Some(operation)
}

fn text<'a>(arguments: &[&'a Value], index: usize) -> Option<&'a str> {
    arguments.get(index)?.as_text()
}

/// The case of other letters depends on the interpreter's version of Unicode.
fn ascii<'a>(arguments: &[&'a Value]) -> Option<&'a str> {
    text(arguments, 0).filter(|text| text.is_ascii())
}

fn is_space(letter: char) -> bool {
    letter.is_whitespace() || ('\x1c'..='\x1f').contains(&letter)
}

#[inline]
fn arithmetic(
    arguments: &[&Value],
    ints: impl Fn(i64, i64) -> Option<i64>,
    floats: impl Fn(f64, f64) -> Option<f64>,
) -> Option<Value> {
    match arguments {
        [Int(a), Int(b)] => ints(*a, *b).map(Int),
        [a, b] => floats(a.as_float()?, b.as_float()?).map(Float),
        _ => None,
    }
}

fn signed(arguments: &[&Value], int: fn(i64) -> Option<i64>, float: fn(f64) -> f64) -> Option<Value> {
    match arguments {
        [Int(a)] => int(*a).map(Int),
        [Float(a)] => Some(Float(float(*a))),
        _ => None,
    }
}

fn add(arguments: &[&Value]) -> Option<Value> {
    match arguments {
        [Text(a), Text(b)] => Some(Value::text([a.as_str(), b.as_str()].concat())),
        [List(a), List(b)] => Some(List(Arc::new([a.as_slice(), b.as_slice()].concat()))),
        _ => arithmetic(arguments, i64::checked_add, |a, b| Some(a + b)),
    }
}

#[inline]
fn compare(arguments: &[&Value]) -> Option<Ordering> {
    match arguments {
        [Int(a), Int(b)] => Some(a.cmp(b)),
        [Text(a), Text(b)] => Some(a.cmp(b)),
        [Bool(a), Bool(b)] => Some(a.cmp(b)),
        [a, b] => a.as_float()?.partial_cmp(&b.as_float()?),
        _ => None,
    }
}

fn equal(arguments: &[&Value]) -> Option<bool> {
    match arguments {
        [Null, Null] => Some(true),
        [Null, Bool(_) | Int(_) | Float(_) | Text(_)] | [Bool(_) | Int(_) | Float(_) | Text(_), Null] => Some(false),
        _ => compare(arguments).map(Ordering::is_eq),
    }
}

fn split(arguments: &[&Value]) -> Option<Value> {
    Some(List(Arc::new(match arguments {
        [Text(text), Null] => text.split(is_space).filter(|word| !word.is_empty()).map(Value::text).collect(),
        [Text(text), Text(by)] if !by.is_empty() => text.split(by.as_str()).map(Value::text).collect(),
        _ => return None,
    })))
}

fn contains(arguments: &[&Value]) -> Option<Value> {
    Some(Bool(match arguments {
        [Text(text), Text(part)] => text.contains(part.as_str()),
        [Map(fields), Text(name)] => field(fields, name).is_some(),
        [List(items) | Tuple(items), wanted] => {
            items.iter().map(|item| equal(&[item, wanted])).find(|it| *it != Some(false)).unwrap_or(Some(false))?
        }
        _ => return None,
    }))
}

fn length(arguments: &[&Value]) -> Option<Value> {
    let length = match arguments {
        [Text(text)] => text.chars().count(),
        [Value::Bytes(bytes)] => bytes.len(),
        [List(items) | Tuple(items)] => items.len(),
        [Map(fields)] => fields.len(),
        _ => return None,
    };
    length.try_into().ok().map(Int)
}

/// A negative index counts from the end.
pub fn at(items: &[Value], index: i64) -> Option<&Value> {
    items.get(usize::try_from(if index < 0 { index + items.len() as i64 } else { index }).ok()?)
}

fn item(arguments: &[&Value]) -> Option<Value> {
    match arguments {
        [Map(fields), Text(name)] => field(fields, name).cloned(),
        [List(items) | Tuple(items), Int(index)] => at(items, *index).cloned(),
        _ => None,
    }
}

fn get(arguments: &[&Value]) -> Option<Value> {
    match arguments {
        [Map(_), Text(_), default] | [List(_) | Tuple(_), Int(_), default] | [Null, _, default] => {
            item(&arguments[..2]).or_else(|| Some(Value::clone(default)))
        }
        _ => None,
    }
}

fn merge(arguments: &[&Value]) -> Option<Value> {
    let [Map(old), Map(new)] = arguments else { return None };
    let mut fields = Vec::with_capacity(old.len() + new.len());
    fields.extend(old.iter().map(|(name, value)| (name.clone(), field(new, name.as_str()).unwrap_or(value).clone())));
    fields.extend(new.iter().filter(|(name, _)| field(old, name.as_str()).is_none()).cloned());
    Some(Map(Arc::new(fields)))
}

fn to_int(arguments: &[&Value]) -> Option<Value> {
    Some(Int(match arguments {
        [Int(int)] => *int,
        [Bool(flag)] => i64::from(*flag),
        [Float(float)] if float.abs() < i64::MAX as f64 => *float as i64,
        [Text(text)] => text.parse().ok()?,
        _ => return None,
    }))
}

fn to_text(arguments: &[&Value]) -> Option<Value> {
    match arguments {
        [Text(text)] => Some(Text(text.clone())),
        [Int(int)] => Some(Value::text(itoa::Buffer::new().format(*int))),
        _ => None,
    }
}
