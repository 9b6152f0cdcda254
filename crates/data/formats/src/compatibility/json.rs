//! JSON Schema compatibility with Confluent's rules: the reader must accept what the writer accepts.

use std::cmp::Ordering;
use std::collections::HashMap;

use fancy_regex::{Regex, RegexBuilder};

use super::matching::maximum_matching;
use super::{Checked, Policy, Report};
use crate::json::JsonSchema;
use crate::json::model::{ANY, Array, Bound, Combinator, Id, Model, Object, Shape};
use crate::schema::SchemaError;
use crate::tree::shorten;

const MAX_PATTERN_BYTES: usize = 1 << 20;
const MAX_PATTERN_BACKTRACKING: usize = 10_000;
/// What compiling and matching a pattern count against the limit on steps.
const COMPILE_STEPS: usize = 5000;
const MATCH_STEPS: usize = 10;

/// Adds to `report` each reason why `reader` may reject a document of `writer`. It fails if the check exceeds a limit
/// or a pattern cannot be matched.
pub(super) fn check(reader: &JsonSchema, writer: &JsonSchema, policy: Policy, report: &mut Report) -> Checked {
    // A model is the schema reduced to a list of shapes, one for each subschema. An `Id` is an index into that list.
    let reader = &reader.model;
    let writer = &writer.model;
    Comparison { reader, writer, policy, report, patterns: HashMap::new() }.compare(
        "$".to_owned(),
        reader.root,
        writer.root,
    )
}

struct Comparison<'a> {
    reader: &'a Model,
    writer: &'a Model,
    policy: Policy,
    report: &'a mut Report,
    /// The compiled keys of `patternProperties`, by their original text.
    patterns: HashMap<&'a str, Regex>,
}

impl<'a> Comparison<'a> {
    /// Compares two subschemas. `segment` extends the path that differences are reported at, and may be empty.
    fn compare(&mut self, segment: String, reader: Id, writer: Id) -> Checked {
        self.report.enter(segment)?;
        // The report remembers each pair. A known pair is not compared again, which also ends recursive schemas.
        if let Some(visit) = self.report.begin_pair(self.reader.shape(reader), self.writer.shape(writer)) {
            self.shapes(reader, writer)?;
            self.report.end_pair(visit);
        }
        self.report.leave();
        Ok(())
    }

    /// Whether `reader` accepts all that `writer` accepts. This is a trial, whose differences are not reported.
    fn accepts(&mut self, reader: Id, writer: Id) -> Checked<bool> {
        let trial = self.report.begin_trial();
        self.compare(String::new(), reader, writer)?;
        Ok(self.report.end_trial(trial))
    }

    /// Reports a broken rule. `None` is a side that lacks the subschema. The report replaces `{reader}` and `{writer}`
    /// with "the new schema" and "the old schema", or the reverse.
    fn fail(&mut self, rule: &'static str, reader: Option<Id>, writer: Option<Id>, explanation: &str) {
        // The descriptions are built only if the difference is listed and not just counted.
        let is_listing = self.report.is_listing();
        let [reader, writer] = [(self.reader, reader), (self.writer, writer)]
            .map(|(model, id)| id.filter(|_| is_listing).map(|id| describe(model, id)));
        self.report.add(rule, writer, reader, explanation);
    }

    /// Applies the rule for the shapes of two subschemas.
    /// A shape is what a subschema describes, such as a number with its bounds. A broken rule goes to the report, and
    /// is not an `Err`.
    fn shapes(&mut self, reader: Id, writer: Id) -> Checked {
        let mut broken_rule = None;
        match (self.reader.shape(reader), self.writer.shape(writer)) {
            // `Any` is the schema `true`, and `Never` is `false`.
            (Shape::Any, _) | (_, Shape::Never) => {}
            // The subschemas of `if`, `then` and `else` are not compared.
            (Shape::Null, Shape::Null)
            | (Shape::Boolean, Shape::Boolean)
            | (Shape::Conditional(_), Shape::Conditional(_)) => {}
            (Shape::Combined(read_as, read), Shape::Combined(written_as, written)) => {
                broken_rule = self.combinations((*read_as, read), (*written_as, written))?;
            }
            // The reader has alternatives, or an `allOf` with a single part, and one of them must accept the writer.
            (Shape::Combined(combinator, read), _) if *combinator != Combinator::All || read.len() == 1 => {
                self.any_pair(read.iter().map(|branch| (*branch, writer)).collect(), reader, writer)?;
            }
            // The writer's values satisfy all its parts, so it is enough that the reader accepts one part.
            (_, Shape::Combined(combinator, written)) if *combinator == Combinator::All || written.len() == 1 => {
                self.any_pair(written.iter().map(|part| (reader, *part)).collect(), reader, writer)?;
            }
            (
                Shape::Number { is_integer, bounds, multiple_of },
                Shape::Number { is_integer: was_integer, bounds: written, multiple_of: written_multiple },
            ) => {
                self.bounds(bounds, written);
                self.keyword(
                    "MULTIPLE_OF_NARROWED",
                    "multipleOf",
                    multiple_of.as_deref(),
                    written_multiple.as_deref(),
                    divides,
                );
                broken_rule =
                    (*is_integer && !was_integer).then_some(("TYPE_NARROWED", "{reader} accepts only integers"));
            }
            (Shape::String { bounds, pattern }, Shape::String { bounds: written, pattern: written_pattern }) => {
                self.bounds(bounds, written);
                self.keyword("PATTERN_CHANGED", "pattern", pattern.as_deref(), written_pattern.as_deref(), str::eq);
            }
            (Shape::Array(read), Shape::Array(written)) => self.arrays(read, written)?,
            (Shape::Object(read), Shape::Object(written)) => self.objects(read, written)?,
            // An enum maps each value's comparable text to its text for messages. A const has the same two texts.
            (Shape::Enum(read), Shape::Enum(written)) => {
                // `spend` counts work against the check's limit on steps.
                self.report.spend(written.len())?;
                if let Some((_, value)) = written.iter().find(|(value, _)| !read.contains_key(*value)) {
                    self.fail(
                        "ENUM_NARROWED",
                        Some(reader),
                        Some(writer),
                        &format!("the enum in {{reader}} lacks {value}"),
                    );
                }
            }
            (Shape::Const(read, _), Shape::Const(written, _)) => {
                broken_rule = (read != written).then_some(("CONST_CHANGED", "a const cannot change"));
            }
            // `not` reverses the direction: the writer must exclude all that the reader excludes. So the roles are
            // swapped.
            (Shape::Not(read), Shape::Not(written)) => {
                std::mem::swap(&mut self.reader, &mut self.writer);
                let is_narrowed = self.accepts(*written, *read)?;
                std::mem::swap(&mut self.reader, &mut self.writer);
                broken_rule = (!is_narrowed).then_some(("NOT_TYPE_EXTENDED", "\"not\" excludes more in {reader}"));
            }
            _ => broken_rule = Some(TYPE_CHANGED),
        }

        if let Some((rule, explanation)) = broken_rule {
            self.fail(rule, Some(reader), Some(writer), explanation);
        }
        Ok(())
    }

    /// One of the pairs of a reader's and a writer's subschema must be compatible.
    fn any_pair(&mut self, pairs: Vec<(Id, Id)>, reader: Id, writer: Id) -> Checked {
        for &(read, written) in &pairs {
            if self.accepts(read, written)? {
                return Ok(());
            }
        }
        self.fail(TYPE_CHANGED.0, Some(reader), Some(writer), TYPE_CHANGED.1);
        // This adds details, if a pair has any.
        self.explain(pairs.into_iter())
    }

    /// Lists the differences of the first pair that has the same shape on both sides.
    fn explain(&mut self, mut pairs: impl Iterator<Item = (Id, Id)>) -> Checked {
        match pairs.find(|(read, written)| self.reader.shape(*read).label() == self.writer.shape(*written).label()) {
            Some((read, written)) if self.report.is_listing() => self.compare(String::new(), read, written),
            _ => Ok(()),
        }
    }

    /// Compares two of `allOf`, `anyOf` and `oneOf`, each with its subschemas. Returns the broken rule, or `None` if
    /// they are compatible.
    fn combinations(&mut self, reader: (Combinator, &[Id]), writer: (Combinator, &[Id])) -> Checked<Option<Rule>> {
        let (read_as, read) = reader;
        let (written_as, written) = writer;
        // The keyword may change if the reader has `anyOf`, the most permissive one, or if a side with a single
        // subschema makes the difference irrelevant.
        let may_change = read_as == Combinator::Any
            || (written.len() == 1 && (read.len() == 1 || read_as == Combinator::One))
            || (read.len() == 1 && written_as == Combinator::All);
        if read_as != written_as && !may_change {
            return Ok(Some(("COMBINED_TYPE_CHANGED", "{reader} combines its subschemas in a way that accepts less")));
        }
        if read.len() > written.len() && read_as == Combinator::All {
            return Ok(Some(("PRODUCT_TYPE_EXTENDED", "{reader} has more conditions than {writer}")));
        }
        if read.len() < written.len() && written_as != Combinator::All {
            return Ok(Some(("SUM_TYPE_NARROWED", "{reader} has fewer alternatives than {writer}")));
        }

        // Most changes keep the order, which needs no matching.
        let mut is_in_order = true;
        for (read, written) in read.iter().zip(written) {
            is_in_order = is_in_order && self.accepts(*read, *written)?;
        }
        if is_in_order {
            return Ok(None);
        }

        // For each subschema of the writer, the indexes of the reader's subschemas that accept it.
        let mut edges = vec![Vec::new(); written.len()];
        for (edges, written) in edges.iter_mut().zip(written) {
            for (index, read) in read.iter().enumerate() {
                if self.accepts(*read, *written)? {
                    edges.push(index);
                }
            }
        }

        // Each subschema of the shorter list needs a partner of its own in the other list.
        if maximum_matching(&edges, read.len(), self.report)? == read.len().min(written.len()) {
            return Ok(None);
        }
        if let Some((_, unmatched)) = edges.iter().zip(written).find(|(edges, _)| edges.is_empty()) {
            self.explain(read.iter().map(|read| (*read, *unmatched)))?;
        }
        Ok(Some(("COMBINED_TYPE_SUBSCHEMAS_CHANGED", "a subschema of {writer} has no compatible one in {reader}")))
    }

    /// A reader's constraint needs a writer's constraint that `implies` it.
    /// `reader` and `writer` are the values of `keyword`. `implies` gets them in that order.
    fn keyword(
        &mut self,
        rule: &'static str,
        keyword: &str,
        reader: Option<&str>,
        writer: Option<&str>,
        implies: fn(&str, &str) -> bool,
    ) {
        if reader.is_some_and(|read| writer.is_none_or(|written| !implies(read, written))) {
            let [writer, reader] = [writer, reader].map(|value| Some(shorten(format!("{keyword} {}", value?))));
            self.report.add(
                rule,
                writer,
                reader,
                &format!("{keyword} in {{reader}} can reject values that {{writer}} allows"),
            );
        }
    }

    /// Each limit of the reader, such as `maxLength`, needs the same keyword in the writer with a limit at least as
    /// tight.
    fn bounds(&mut self, reader: &[Bound], writer: &[Bound]) {
        for Bound { keyword, value } in reader {
            let written = writer.iter().find(|bound| bound.keyword == *keyword).map(|bound| bound.value.as_str());
            let rule = if written.is_some() { "BOUND_TIGHTENED" } else { "BOUND_ADDED" };
            if keyword.starts_with("max") || keyword.ends_with("Maximum") {
                self.keyword(rule, keyword, Some(value), written, |read, written| order(read, written).is_ge());
            } else {
                self.keyword(rule, keyword, Some(value), written, |read, written| order(read, written).is_le());
            }
        }
    }

    /// Compares two arrays: their limits, each position of a tuple (`prefix`), and all further items (`rest`).
    fn arrays(&mut self, reader: &Array, writer: &Array) -> Checked {
        self.bounds(&reader.bounds, &writer.bounds);
        let [read, written] = [reader, writer].map(|array| array.is_unique.then_some("true"));
        self.keyword("UNIQUE_ITEMS_ADDED", "uniqueItems", read, written, str::eq);
        for index in 0..reader.prefix.len().max(writer.prefix.len()) {
            let [read, written] = [reader, writer].map(|array| *array.prefix.get(index).unwrap_or(&array.rest));
            self.compare(format!("[{index}]"), read, written)?;
        }
        self.compare("[]".to_owned(), reader.rest, writer.rest)
    }

    /// Compares two objects: the reader's properties, those that only the writer lists, and then all other names.
    fn objects(&mut self, reader: &'a Object, writer: &'a Object) -> Checked {
        self.bounds(&reader.bounds, &writer.bounds);
        for (name, &read) in &reader.properties {
            self.report.enter(format!(".{name}"))?;
            self.read_property(name, read, reader, writer)?;
            self.report.leave();
        }
        for (name, &written) in writer.properties.iter().filter(|(name, _)| !reader.properties.contains_key(*name)) {
            self.report.enter(format!(".{name}"))?;
            self.removed_property(name, written, reader, writer)?;
            self.report.leave();
        }

        // A reader that closes an open object breaks a rule of its own, with a clearer message than a change of type.
        if matches!(self.reader.shape(reader.additional), Shape::Never)
            && !self.accepts(reader.additional, writer.additional)?
        {
            let explanation = "{writer} allows additional properties and {reader} does not";
            self.fail("ADDITIONAL_PROPERTIES_REMOVED", Some(reader.additional), Some(writer.additional), explanation);
        } else {
            self.compare(".*".to_owned(), reader.additional, writer.additional)?;
        }
        self.dependencies(reader, writer)
    }

    /// Checks a property that the reader lists, with the subschema `read`.
    fn read_property(&mut self, name: &str, read: Id, reader: &Object, writer: &'a Object) -> Checked {
        let must_be_written = reader.required.contains(name) && !self.reader.has_default(read);
        let listed = writer.properties.get(name).copied();
        let written = match listed {
            Some(written) => written,
            None => self.unlisted(writer, name)?,
        };

        // The writer's object is open, so its documents may have any value under this name. The lenient policy
        // tolerates that for a property that the reader does not need.
        if listed.is_none() && matches!(self.writer.shape(written), Shape::Any) {
            let is_excused = self.policy == Policy::Lenient && !must_be_written;
            if !is_excused && !self.accepts(read, written)? {
                let explanation = "{writer} allows any value under this name and {reader} restricts it; close objects \
                                   with \"additionalProperties\": false, or set compatibilityPolicy to LENIENT \
                                   (vltava schemas config --policy) to allow optional properties";
                self.fail("PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", Some(read), None, explanation);
            }
            return Ok(());
        }
        if must_be_written && (listed.is_none() || !writer.required.contains(name)) {
            let explanation =
                "{reader} requires the property and has no default for it, and {writer} does not require it";
            self.fail("REQUIRED_PROPERTY_ADDED", Some(read), listed, explanation);
        }
        self.compare(String::new(), read, written)
    }

    /// Checks a property that only the writer lists, with the subschema `written`.
    fn removed_property(&mut self, name: &str, written: Id, reader: &'a Object, writer: &Object) -> Checked {
        let read = self.unlisted(reader, name)?;
        if !matches!(self.reader.shape(read), Shape::Never) {
            return self.compare(String::new(), read, written);
        }
        // The reader's object is closed. The lenient policy tolerates the removal of an optional property.
        let is_excused = self.policy == Policy::Lenient && !writer.required.contains(name);
        if !is_excused && !self.accepts(read, written)? {
            let explanation = "{writer} has the property, and {reader} allows neither it nor additional properties";
            self.fail("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", None, Some(written), explanation);
        }
        Ok(())
    }

    /// The schema of a property that `properties` does not list.
    /// That is the first of `patternProperties` that matches the name, or else `additionalProperties`.
    fn unlisted(&mut self, object: &'a Object, name: &str) -> Checked<Id> {
        for (pattern, id) in &object.patterns {
            let failed =
                |error| SchemaError::new(format!("cannot match the pattern {:?}: {error}", shorten(pattern.clone())));
            if !self.patterns.contains_key(pattern.as_str()) {
                self.report.spend(COMPILE_STEPS)?;
                // JSON Schema's patterns are ECMA-262's, and are translated to the syntax of the engine.
                let translated = crate::json::pattern::translate(pattern).map_err(SchemaError::new)?;
                let mut builder = RegexBuilder::new(&translated.text);
                builder.backtrack_limit(MAX_PATTERN_BACKTRACKING).delegate_size_limit(MAX_PATTERN_BYTES);
                self.patterns.insert(pattern, builder.build().map_err(failed)?);
            }
            self.report.spend(MATCH_STEPS + name.len())?;
            if self.patterns[pattern.as_str()].is_match(name).map_err(failed)? {
                return Ok(*id);
            }
        }
        Ok(object.additional)
    }

    /// Checks what the presence of a property requires in the reader: other properties, or a subschema.
    fn dependencies(&mut self, reader: &Object, writer: &Object) -> Checked {
        for (name, read) in &reader.dependent_required {
            self.report.spend(1 + read.len())?;
            let written = writer.dependent_required.get(name);
            // `min` picks the same name on every run, although the set is unordered.
            if let Some(added) =
                read.iter().filter(|other| written.is_none_or(|written| !written.contains(*other))).min()
            {
                let explanation = "a property requires another one in {reader} but not in {writer}";
                self.report.add(
                    "DEPENDENCY_ADDED",
                    None,
                    Some(shorten(format!("{name} requires {added}"))),
                    explanation,
                );
            }
        }
        for (name, read) in &reader.dependent_schemas {
            // A writer without this dependency allows anything, which `ANY` stands for.
            self.compare(format!("(with {name})"), *read, *writer.dependent_schemas.get(name).unwrap_or(&ANY))?;
        }
        Ok(())
    }
}

/// The name of a rule and its explanation.
type Rule = (&'static str, &'static str);

const TYPE_CHANGED: Rule = ("TYPE_CHANGED", "{reader} does not accept the type in {writer}");

/// A short text of a subschema for messages, with at most 20 of its parts or values.
fn describe(model: &Model, id: Id) -> String {
    let shape = model.shape(id);
    let details: Vec<_> = match shape {
        Shape::Combined(_, parts) => parts.iter().take(20).map(|part| model.shape(*part).label()).collect(),
        Shape::Not(inner) => vec![model.shape(*inner).label()],
        Shape::Enum(values) => values.values().take(20).map(String::as_str).collect(),
        Shape::Const(_, value) => vec![value],
        _ => return shape.label().to_owned(),
    };
    shorten(format!("{} [{}]", shape.label(), details.join(", ")))
}

fn float(number: &str) -> f64 {
    number.parse().unwrap_or(f64::NAN)
}

/// Compares the texts of two numbers: exactly if both are integers, and otherwise as doubles.
fn order(a: &str, b: &str) -> Ordering {
    match (a.parse::<i128>(), b.parse::<i128>()) {
        (Ok(a), Ok(b)) => a.cmp(&b),
        _ => float(a).partial_cmp(&float(b)).unwrap_or(Ordering::Equal),
    }
}

/// Whether `number` is a multiple of `divisor`.
fn divides(divisor: &str, number: &str) -> bool {
    if let (Ok(divisor), Ok(number)) = (divisor.parse::<u128>(), number.parse::<u128>()) {
        return number.is_multiple_of(divisor);
    }
    let quotient = float(number) / float(divisor);
    // Decimal fractions are not exact as doubles, so the quotient may be off by a few rounding errors.
    divisor == number || (quotient - quotient.round()).abs() <= quotient.abs() * 4.0 * f64::EPSILON
}
