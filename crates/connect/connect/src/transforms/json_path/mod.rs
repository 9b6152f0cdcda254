//! JSONPath over structs, maps and arrays, in the dialect of Jayway's library. It has no slices, unions or functions.

mod parse;

use std::cmp::Ordering;

use connect_api::{Decimal, Error, Pattern, Result, Value};

pub(super) struct Path {
    /// It starts with `@`.
    is_relative: bool,
    steps: Vec<Step>,
}

enum Step {
    Field(String),
    /// A negative index counts from the end.
    Index(isize),
    /// The wildcard `*`: all items or field values.
    Children,
    /// Selects an object, or the items of an array.
    Filter(Condition),
}

enum Condition {
    Any(Vec<Condition>),
    All(Vec<Condition>),
    Not(Box<Condition>),
    Exists(Path),
    Matches(Operand, Pattern),
    Compare(Operand, Operator, Operand),
}

enum Operand {
    /// A path to one value.
    Path(Path),
    Literal(Value),
}

type Operator = fn(&Value, &Value) -> bool;

/// An operator comes before its own prefix, as `<=` before `<`.
const OPERATORS: &[(&str, Operator)] = &[
    ("==", equals),
    ("!=", |left, right| !equals(left, right)),
    ("<=", |left, right| compare(left, right).is_some_and(Ordering::is_le)),
    (">=", |left, right| compare(left, right).is_some_and(Ordering::is_ge)),
    ("<", |left, right| compare(left, right).is_some_and(Ordering::is_lt)),
    (">", |left, right| compare(left, right).is_some_and(Ordering::is_gt)),
    ("in", is_in),
    ("nin", |left, right| !is_in(left, right)),
    ("contains", |left, right| {
        left.as_str().zip(right.as_str()).map_or_else(|| is_in(right, left), |(text, part)| text.contains(part))
    }),
    ("subsetof", |left, right| items(left).is_some_and(|all| all.iter().all(|item| is_in(item, right)))),
    ("anyof", |left, right| items(left).is_some_and(|all| all.iter().any(|item| is_in(item, right)))),
    ("noneof", |left, right| items(left).is_some_and(|all| !all.iter().any(|item| is_in(item, right)))),
    ("size", |left, right| size(left).is_some_and(|size| right.as_i64() == Some(size as i64))),
    ("empty", |left, right| size(left).is_some_and(|size| *right == Value::Boolean(size == 0))),
];

impl Path {
    /// The selected values. It is `None` if there are none because a field is missing. The filter transform treats that
    /// differently from an empty list, which means that nothing has matched.
    pub(super) fn select<'a>(&self, root: &'a Value) -> Result<Option<Vec<&'a Value>>> {
        // This is usually JSON that the converter has not parsed. Every field would count as missing.
        if matches!(root, Value::String(_) | Value::Bytes(_)) && !self.steps.is_empty() {
            return Err(Error::data(format!(
                "a JSONPath needs fields, but got {}; check the converter",
                root.type_name()
            )));
        }
        self.select_from(root, root)
    }

    /// Like `select`. A relative path starts at `current`, the item that a filter tests, and any other at `root`.
    fn select_from<'a>(&self, current: &'a Value, root: &'a Value) -> Result<Option<Vec<&'a Value>>> {
        let mut found = vec![if self.is_relative { current } else { root }];
        let mut is_missing = false;
        for step in &self.steps {
            for value in std::mem::take(&mut found) {
                match (step, value) {
                    (Step::Children, Value::Array(items)) => found.extend(items),
                    (Step::Children, Value::Struct(row)) => found.extend(&row.values),
                    (Step::Children, Value::Map(entries)) => found.extend(entries.iter().map(|(_, value)| value)),
                    (Step::Filter(condition), _) if !value.is_null() => {
                        // A value that is no array is tested as a single item.
                        for item in items(value).unwrap_or(std::slice::from_ref(value)) {
                            let outcome = condition.test(item, root)?;
                            is_missing |= outcome.is_none();
                            if outcome == Some(true) {
                                found.push(item);
                            }
                        }
                    }
                    // A name or an index selects one child. A wildcard on a scalar and a filter on null count as
                    // missing.
                    _ => match step.child(value) {
                        Some(child) => found.push(child),
                        None => is_missing = true,
                    },
                }
            }
        }
        Ok((!is_missing || !found.is_empty()).then_some(found))
    }
}

impl Step {
    /// The value that a name or an index selects. `None` if it is missing, and for all other steps.
    fn child<'a>(&self, value: &'a Value) -> Option<&'a Value> {
        match (self, value) {
            (Step::Field(name), _) => value.get(name),
            (Step::Index(index @ 0..), Value::Array(items)) => items.get(index.unsigned_abs()),
            (Step::Index(index), Value::Array(items)) => items.get(items.len().checked_add_signed(*index)?),
            _ => None,
        }
    }
}

impl Condition {
    /// `None` if the result depends on a missing field.
    fn test(&self, current: &Value, root: &Value) -> Result<Option<bool>> {
        Ok(match self {
            Condition::Any(parts) | Condition::All(parts) => {
                // One true part decides an OR, and one false part an AND, even if other parts are unknown.
                let decisive = matches!(self, Condition::Any(_));
                let mut is_known = true;
                for part in parts {
                    match part.test(current, root)? {
                        Some(outcome) if outcome == decisive => return Ok(Some(outcome)),
                        outcome => is_known &= outcome.is_some(),
                    }
                }
                is_known.then_some(!decisive)
            }
            Condition::Not(inner) => inner.test(current, root)?.map(|outcome| !outcome),
            Condition::Exists(path) => Some(path.select_from(current, root)?.is_some_and(|found| !found.is_empty())),
            Condition::Matches(operand, pattern) => match operand.value(current, root) {
                Some(Value::Null) => Some(false),
                value => value.map(|value| pattern.matches(&value.to_string())).transpose()?,
            },
            Condition::Compare(left, operator, right) => {
                left.value(current, root).zip(right.value(current, root)).map(|(left, right)| operator(left, right))
            }
        })
    }
}

impl Operand {
    /// `None` if a field of the path is missing.
    fn value<'a>(&'a self, current: &'a Value, root: &'a Value) -> Option<&'a Value> {
        match self {
            Operand::Literal(value) => Some(value),
            Operand::Path(Path { is_relative, steps }) => {
                steps.iter().try_fold(if *is_relative { current } else { root }, |value, step| step.child(value))
            }
        }
    }
}

fn items(value: &Value) -> Option<&[Value]> {
    if let Value::Array(items) = value { Some(items) } else { None }
}

/// The length of an array, or of a string in UTF-16 units, as Java counts it.
fn size(value: &Value) -> Option<usize> {
    value.as_str().map(|text| text.encode_utf16().count()).or(items(value).map(<[Value]>::len))
}

fn is_in(value: &Value, list: &Value) -> bool {
    items(list).is_some_and(|items| items.iter().any(|item| equals(value, item)))
}

fn equals(left: &Value, right: &Value) -> bool {
    match items(left).zip(items(right)) {
        Some((left, right)) => left.len() == right.len() && left.iter().zip(right).all(|(a, b)| equals(a, b)),
        None => compare(left, right).map_or_else(|| left == right, Ordering::is_eq),
    }
}

/// Compares two strings as text, and anything else as numbers. The comparison is exact.
/// It is `None` if a value is no number.
fn compare(left: &Value, right: &Value) -> Option<Ordering> {
    if let (Some(left), Some(right)) = (left.as_str(), right.as_str()) {
        return Some(left.cmp(right));
    }
    let [left, right] = [left, right].map(|value| match value {
        Value::Date(number) | Value::Time(number) => number.to_string(),
        Value::Timestamp(number) => number.to_string(),
        // The empty text fails to parse, so these values have no order.
        Value::Bytes(_) | Value::Array(_) | Value::Map(_) | Value::Struct(_) => String::new(),
        value => value.to_string(),
    });
    match left.parse::<f64>().ok()?.partial_cmp(&right.parse().ok()?)? {
        Ordering::Equal if left != right => compare_digits(&left, &right),
        order => Some(order),
    }
}

/// Compares numbers that round to the same float.
fn compare_digits(left: &str, right: &str) -> Option<Ordering> {
    let [left, right]: [Decimal; 2] = [left.parse().ok()?, right.parse().ok()?];
    // At a common scale, the unscaled integers have the order of the numbers.
    let scale = left.scale().max(right.scale());
    let [left, right] = [left.with_scale(scale).ok()?, right.with_scale(scale).ok()?];
    let width = left.unscaled().len().max(right.unscaled().len());
    // They are big-endian two's complement. After sign extension to one width, they sort by sign and then by bytes.
    let [left, right] = [left.unscaled(), right.unscaled()].map(|bytes| {
        let is_negative = bytes.first().is_some_and(|byte| *byte >= 0x80);
        (!is_negative, [&vec![if is_negative { 0xff } else { 0 }; width - bytes.len()][..], &bytes[..]].concat())
    });
    Some(left.cmp(&right))
}
