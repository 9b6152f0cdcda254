//! Validates JSON payloads with the `jsonschema` crate, and removes their white space.

use std::collections::HashMap;

use jsonschema::{Draft, PatternOptions, PatternSyntax, Validator};
use serde_json::Value;

use super::JsonSchema;
use super::bundle::{Bundle, bundle};
use super::metered::{self, Metered, MeteredJson, STEPS_PER_ERROR};
use super::model::Model;
use super::pattern::MAX_COMPILED_BYTES;
use crate::DataError;
use crate::schema::SchemaError;
use crate::schema::limits::{MAX_DATA_DEPTH, MAX_PATTERN_BYTES, MAX_VALIDATION_STEPS, VALIDATION_STEPS_PER_BYTE};
use crate::tree::shorten;

/// The validator recurses once for each subschema that applies at each level of a document.
const MAX_VALIDATION_DEPTH: usize = 600;

#[derive(Debug)]
pub(super) struct Compiled {
    validator: Validator<MeteredJson>,
    /// The original of each translated pattern, for error messages.
    patterns: HashMap<String, String>,
}

impl JsonSchema {
    /// Checks that this schema can validate values. A registry requires that of a new version.
    pub fn check_usable(&self) -> Result<(), SchemaError> {
        self.compile(MAX_PATTERN_BYTES).map(drop)
    }

    /// Checks that a JSON document is valid under this schema. `format` is not checked.
    ///
    /// The error is [`crate::Error::InvalidValue`], or [`crate::Error::InvalidSchema`] if the schema fails
    /// [`Self::check_usable`].
    pub fn validate(&self, json: &[u8]) -> Result<(), crate::Error> {
        // The limit on compiled patterns applies to new versions only, so a stored schema stays usable.
        let compiled = self.validator.get_or_init(|| self.compile(usize::MAX)).as_ref().map_err(SchemaError::clone)?;
        let invalid = |reason: &dyn std::fmt::Display| crate::Error::InvalidValue(DataError::new(reason));
        let document: Value = serde_json::from_slice(json).map_err(|error| invalid(&error))?;

        // `height` is the longest chain of subschemas that apply to one value.
        let limit = MAX_DATA_DEPTH.min(MAX_VALIDATION_DEPTH / self.model.height);
        if depth(&document) > limit {
            return Err(invalid(&format_args!("the value nests deeper than the limit of {limit}")));
        }

        let steps = MAX_VALIDATION_STEPS.saturating_add(json.len().saturating_mul(VALIDATION_STEPS_PER_BYTE));
        // `Metered` counts each access to the document as a step, and `within` gives `None` if the steps run out.
        match metered::within(steps, || compiled.validator.is_valid(Metered(&document))) {
            Some(true) => Ok(()),
            Some(false) => {
                Err(crate::Error::InvalidValue(self.explain(compiled, &document, steps).unwrap_or_else(|| {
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
    fn explain(&self, compiled: &Compiled, document: &Value, steps: usize) -> Option<DataError> {
        // After the last step, the validator still completes the subschemas of each value that it has entered.
        // `width` is the highest number of subschemas for one value. It does not cover dynamic references.
        let errors_after_last_step = self.model.width * (depth(document) + 1);
        if self.model.has_dynamic_references || errors_after_last_step > steps / STEPS_PER_ERROR {
            return None;
        }
        let error = metered::within(steps, || compiled.validator.validate(Metered(document)))?.err()?;
        // The message quotes the invalid value, which may be large, so a truncated text replaces it.
        let reason = error.masked_with(shorten(error.instance().to_string())).to_string();
        Some(DataError::new(with_original_pattern(reason, &compiled.patterns)).within(error.instance_path().as_str()))
    }

    /// Builds the validator from a bundle: the schema and its references, rewritten as one schema of draft 2020-12.
    /// Fails if the estimated size of its compiled patterns exceeds `max_pattern_bytes`.
    fn compile(&self, max_pattern_bytes: usize) -> Result<Compiled, SchemaError> {
        let unusable = |reason: String| SchemaError::new(format!("cannot validate with this schema: {reason}"));
        // `print` returns the schema's text. Normalizing would sort its keys.
        let normalize = false;
        let text = self.print(normalize);
        let references = Vec::from_iter(&self.references);
        // `with_documents` parses the references, and gives the closure an index that resolves `$ref` across them.
        let Bundle { schema, patterns, pattern_bytes } =
            super::with_documents(&text, &crate::tree::parse(&text)?, &references, |documents| {
                if self.model.has_dynamic_references {
                    // A cycle of references that reads no part of a document escapes the limit on validation steps.
                    // Parsing accepts one through dynamic references, so that stored schemas load. Building the
                    // schema's model with those references followed fails for such a cycle, and the model itself is not
                    // needed.
                    let follows_dynamic = true;
                    Model::build(documents, follows_dynamic)?;
                }
                bundle(documents)
            })?;

        if pattern_bytes > max_pattern_bytes {
            return Err(unusable(format!("its compiled patterns could exceed the limit of {max_pattern_bytes} bytes")));
        }

        // The bundle has translated the patterns into the regex engine's syntax, so the validator must not do that
        // again. `MAX_COMPILED_BYTES` limits each single pattern.
        let engine = PatternOptions::fancy_regex().syntax(PatternSyntax::Engine).size_limit(MAX_COMPILED_BYTES);
        let options = jsonschema::options_for().with_draft(Draft::Draft202012).should_validate_formats(false);
        // `offline` keeps the validator from fetching references, all of which are in the bundle. If an error is about
        // a translated pattern, the message shows the original.
        match options.with_pattern_options(engine).offline().build(&schema) {
            Ok(validator) => Ok(Compiled { validator, patterns }),
            Err(error) => Err(unusable(match error.instance().as_str().and_then(|text| patterns.get(text)) {
                Some(pattern) => format!("invalid or unsupported regular expression {}", shorten(pattern.clone())),
                None => shorten(error.to_string()),
            })),
        }
    }
}

/// Replaces the translated pattern in the validator's message with the one that the schema has.
fn with_original_pattern(reason: String, patterns: &HashMap<String, String>) -> String {
    let restored = reason.rsplit_once(" does not match \"").and_then(|(value, pattern)| {
        Some(format!("{value} does not match \"{}\"", patterns.get(pattern.strip_suffix('"')?)?))
    });
    restored.unwrap_or(reason)
}

/// The nesting of arrays and objects. A scalar has the depth 0.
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
    data::json::compact(text, |piece| out.extend_from_slice(piece.as_bytes()));
    Ok(())
}
