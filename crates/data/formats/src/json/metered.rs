//! JSON values that limit the work of the `jsonschema` crate's validator, which has no limit of its own.
//!
//! Each access to a value is a step. After the last step, every value appears to be null and every object and array
//! ends, so the validator descends no further. Its result is then discarded.

use std::borrow::Cow;
use std::cell::Cell;
use std::iter::{Map, TakeWhile};

use jsonschema::JsonType;
use jsonschema::json::{Array, Json, Node, NodeIdentity, Object, SerdeJson};
use serde_json::{Number, Value};

/// The validator copies a value only for an error. It keeps all errors in memory, so each costs this many steps.
pub(super) const STEPS_PER_ERROR: usize = 100;

thread_local! {
    // The validator makes values from property names without a context, so a value cannot carry the counter.
    static STEPS_LEFT: Cell<usize> = const { Cell::new(0) };
}

/// Runs a validation. `None` if it needs more steps.
pub(super) fn within<T>(steps: usize, validate: impl FnOnce() -> T) -> Option<T> {
    STEPS_LEFT.set(steps);
    // Spending nothing only tests whether the steps have run out, in which case the result is unreliable.
    Some(validate()).filter(|_| spend(0))
}

/// Whether steps are left afterwards.
fn spend(steps: usize) -> bool {
    STEPS_LEFT.set(STEPS_LEFT.get().saturating_sub(steps));
    STEPS_LEFT.get() > 0
}

/// The validator's name for this representation of JSON.
#[derive(Debug)]
pub(super) struct MeteredJson;

/// A value, an object or an array.
#[derive(Clone, Copy)]
pub(super) struct Metered<T>(pub T);

impl Json for MeteredJson {
    type Node<'a> = Metered<&'a Value>;
    type PreparedKey = String;
    type StringBuffer = ();

    const ACYCLIC: bool = true;

    fn prepare_key(key: &str) -> String {
        key.to_owned()
    }

    fn with_string_node<T>(buffer: &mut (), string: &str, visit: impl FnOnce(Metered<&Value>) -> T) -> T {
        SerdeJson::with_string_node(buffer, string, |value| visit(Metered(value)))
    }
}

impl<'a> Metered<&'a Value> {
    /// Spends a step and returns the value, or null if no steps are left.
    fn read(&self) -> &'a Value {
        if spend(1) { self.0 } else { &Value::Null }
    }
}

impl<'a> Node<'a, MeteredJson> for Metered<&'a Value> {
    type Object = Metered<&'a serde_json::Map<String, Value>>;
    type Array = Metered<&'a [Value]>;
    type Number = &'a Number;

    fn as_object(&self) -> Option<Self::Object> {
        Value::as_object(self.read()).map(Metered)
    }

    fn as_array(&self) -> Option<Self::Array> {
        Value::as_array(self.read()).map(|items| Metered(items.as_slice()))
    }

    fn as_string(&self) -> Option<Cow<'a, str>> {
        self.read().as_str().map(Cow::Borrowed)
    }

    fn as_number(&self) -> Option<&'a Number> {
        Value::as_number(self.read())
    }

    fn as_boolean(&self) -> Option<bool> {
        self.read().as_bool()
    }

    fn is_null(&self) -> bool {
        Value::is_null(self.read())
    }

    fn json_type(&self) -> JsonType {
        Node::<SerdeJson>::json_type(&self.read())
    }

    fn equals_value(&self, expected: &Value) -> bool {
        jsonschema::json::cmp::equal(self.read(), expected)
    }

    fn to_value(&self) -> Cow<'a, Value> {
        // If the steps run out here, `read` returns null, and `within` discards the result.
        spend(STEPS_PER_ERROR);
        Cow::Borrowed(self.read())
    }

    fn identity(&self) -> Option<NodeIdentity> {
        // An identity does not read the value, so it costs no step.
        Node::<SerdeJson>::identity(&self.0)
    }

    fn container_identity(&self) -> Option<NodeIdentity> {
        Node::<SerdeJson>::container_identity(&self.0)
    }
}

/// An iterator that spends a step on each item, and wraps it.
type Steps<I, T> = Map<TakeWhile<I, fn(&<I as Iterator>::Item) -> bool>, fn(<I as Iterator>::Item) -> T>;

fn steps<I: Iterator, T>(items: I, wrap: fn(I::Item) -> T) -> Steps<I, T> {
    let has_step: fn(&I::Item) -> bool = |_| spend(1);
    items.take_while(has_step).map(wrap)
}

impl<'a> Object<'a, MeteredJson> for Metered<&'a serde_json::Map<String, Value>> {
    type Node = Metered<&'a Value>;
    type MemberName = &'a str;
    type MembersIter = Steps<serde_json::map::Iter<'a>, (&'a str, Self::Node)>;

    fn len(&self) -> usize {
        self.0.len()
    }

    fn get(&self, key: &String) -> Option<Self::Node> {
        self.0.get(key).filter(|_| spend(1)).map(Metered)
    }

    fn members(&self) -> Self::MembersIter {
        steps(self.0.iter(), |(name, value)| (name.as_str(), Metered(value)))
    }
}

impl<'a> Array<'a, MeteredJson> for Metered<&'a [Value]> {
    type Node = Metered<&'a Value>;
    type ElementsIter = Steps<std::slice::Iter<'a, Value>, Self::Node>;

    fn len(&self) -> usize {
        self.0.len()
    }

    fn elements(&self) -> Self::ElementsIter {
        steps(self.0.iter(), Metered)
    }

    fn is_unique(&self) -> bool {
        spend(self.0.len()) && jsonschema::json::unique::is_unique(self.0)
    }
}
