//! Validates JSON payloads with the `jsonschema` crate, and removes their white space.

use std::error::Error;

use jsonschema::{Retrieve, Uri, Validator};
use serde_json::Value;

use super::JsonSchema;
use super::documents::{DEFAULT_BASE, Draft};
use super::metered::{self, Metered, MeteredJson, STEPS_PER_ERROR};
use crate::DataError;
use crate::schema::limits::{MAX_DATA_DEPTH, MAX_VALIDATION_STEPS, VALIDATION_STEPS_PER_BYTE};
use crate::schema::{ResolvedReference, SchemaError};
use crate::tree::shorten;

/// The validator recurses once for each subschema that applies at each level of a document.
const MAX_VALIDATION_DEPTH: usize = 600;

impl JsonSchema {
    /// Checks that a JSON document is valid under this schema. `format` is not checked.
    ///
    /// The error is [`crate::Error::InvalidValue`], or [`crate::Error::InvalidSchema`] if the schema breaks a rule of
    /// its draft that registration does not enforce.
    pub fn validate(&self, json: &[u8]) -> Result<(), crate::Error> {
        let validator = self.validator.get_or_init(|| self.build_validator()).as_ref().map_err(SchemaError::clone)?;
        let invalid = |reason: &dyn std::fmt::Display| crate::Error::InvalidValue(DataError::new(reason));
        let document: Value = serde_json::from_slice(json).map_err(|error| invalid(&error))?;
        let limit = MAX_DATA_DEPTH.min(MAX_VALIDATION_DEPTH / self.model.height);
        if depth(&document) > limit {
            return Err(invalid(&format_args!("the value nests deeper than the limit of {limit}")));
        }
        let steps = MAX_VALIDATION_STEPS.saturating_add(json.len().saturating_mul(VALIDATION_STEPS_PER_BYTE));
        match metered::within(steps, || validator.is_valid(Metered(&document))) {
            Some(true) => Ok(()),
            Some(false) => {
                Err(crate::Error::InvalidValue(self.explain(validator, &document, steps).unwrap_or_else(|| {
                    DataError::new(format_args!(
                        "the value does not match the schema; finding the cause could exceed the limit of {steps} steps"
                    ))
                })))
            }
            None => Err(invalid(&format_args!("validating the value exceeds the limit of {steps} steps"))),
        }
    }

    /// The first error in an invalid document. `None` if finding it could take more than `steps`.
    ///
    /// The validator caches verdicts but not errors. It collects those of each branch of each failed `anyOf` and
    /// `oneOf`, so their number can be exponential.
    fn explain(&self, validator: &Validator<MeteredJson>, document: &Value, steps: usize) -> Option<DataError> {
        // After the last step, the validator still completes the subschemas of each value that it has entered.
        let errors_after_last_step = self.model.width * (depth(document) + 1);
        if self.model.has_dynamic_references || errors_after_last_step > steps / STEPS_PER_ERROR {
            return None;
        }
        let error = metered::within(steps, || validator.validate(Metered(document)))?.err()?;
        let reason = error.masked_with(shorten(error.instance().to_string())).to_string();
        Some(DataError::new(reason).within(error.instance_path().as_str()))
    }

    fn build_validator(&self) -> Result<Validator<MeteredJson>, SchemaError> {
        let draft = match Draft::of(&self.tree).unwrap_or(Draft::Seven) {
            Draft::Four => jsonschema::Draft::Draft4,
            Draft::Six => jsonschema::Draft::Draft6,
            Draft::Seven => jsonschema::Draft::Draft7,
            Draft::Of2019 => jsonschema::Draft::Draft201909,
            Draft::Of2020 => jsonschema::Draft::Draft202012,
        };
        let text = self.print(false);
        if self.model.has_dynamic_references {
            // A cycle that reads no value spends no step. Registration accepts it, so that stored schemas load.
            super::model(&text, &crate::tree::parse(&text)?, &Vec::from_iter(&self.references), true)?;
        }
        let schema = serde_json::from_str(&text).map_err(|error| SchemaError::new(error.to_string()))?;
        let mut references = self.references.iter().filter_map(|reference| serde_json::from_str(&reference.text).ok());
        if has_zero_divisor(&schema) || references.any(|reference| has_zero_divisor(&reference)) {
            return Err(SchemaError::new("cannot validate with this schema: multipleOf must be greater than 0"));
        }
        let options =
            jsonschema::options_for().with_draft(draft).with_base_uri(DEFAULT_BASE).should_validate_formats(false);
        let built = options.with_retriever(References(self.references.clone())).build(&schema);
        built.map_err(|error| {
            SchemaError::new(format!("cannot validate with this schema: {}", shorten(error.to_string())))
        })
    }
}

/// Serves the schema's references, and nothing else.
struct References(Vec<ResolvedReference>);

impl Retrieve for References {
    fn retrieve(&self, uri: &Uri<String>) -> Result<Value, Box<dyn Error + Send + Sync>> {
        let uri = uri.as_str();
        let is_named = |reference: &&ResolvedReference| {
            let name = reference.name.trim_start_matches(['.', '/']).trim_end_matches('#');
            uri.strip_suffix(name).is_some_and(|base| base.is_empty() || base.ends_with('/'))
        };
        if let Some(reference) = self.0.iter().filter(is_named).max_by_key(|reference| reference.name.len()) {
            return Ok(serde_json::from_str(&reference.text)?);
        }
        let mut documents = self.0.iter().filter_map(|reference| serde_json::from_str::<Value>(&reference.text).ok());
        documents.find(|document| document["$id"] == uri).ok_or_else(|| "it is not among the references".into())
    }
}

/// The validator panics on `"multipleOf": 0` where its draft's meta-schema does not look, as in `$defs` in draft 7.
fn has_zero_divisor(schema: &Value) -> bool {
    match schema {
        Value::Array(items) => items.iter().any(has_zero_divisor),
        Value::Object(members) => schema["multipleOf"].as_f64() == Some(0.0) || members.values().any(has_zero_divisor),
        _ => false,
    }
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// Checks the syntax of `json`, and appends it without white space, so that it is one line.
pub(crate) fn compact(json: &[u8], out: &mut Vec<u8>) -> Result<(), DataError> {
    let text = std::str::from_utf8(json).map_err(|_| DataError::new("the JSON text is not UTF-8"))?;
    let mut scanner = data::json::Scanner::new(text, data::json::Syntax::Strict, MAX_VALIDATION_DEPTH);
    scanner.skip().and_then(|_| scanner.finish()).map_err(DataError::new)?;
    let (mut is_in_string, mut is_escaped) = (false, false);
    out.extend(json.iter().filter(|&&byte| {
        is_in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_in_string || !byte.is_ascii_whitespace()
    }));
    Ok(())
}
