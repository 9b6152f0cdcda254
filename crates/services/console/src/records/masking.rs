//! Hides configured fields from chosen principals.
//!
//! The reader masks a record before anything else gets it, so filters, columns, downloads and exports see only the
//! result. In doubt it hides more. Only JSON and the registry's formats are masked field by field, because a user who
//! chooses the decoder also chooses the names of the fields.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use formats::data::json::{MAX_DEPTH, Scanner, Syntax};
use http_server::{ConfigError, Properties};
use types::SharedSort;
use vltava_client::ConsumerRecord;

use super::decode::{Decoding, MAX_JSON_BYTES, Origin};
use crate::frame::config::{invalid, list};

const MASK: &str = "[hidden]";
/// The mask of a payload that the registry could not decode. The cause can quote the data, so it is not shown.
const UNDECODED_MASK: &str = "[hidden] (not decoded)";
const SETTINGS: [&str; 4] = ["topics", "fields", "principals", "exempt.principals"];
/// The members that hold Protobuf fields which the schema does not name.
const UNNAMED: [&str; 2] = ["@unknown", "@trailing"];
/// The headers of Connect's dead letters that can quote the record.
const ERROR_HEADERS: [&str; 2] = ["__connect.errors.exception.message", "__connect.errors.exception.stacktrace"];
/// A compacted dead letter topic gets the copy of a key in this header.
const COPIED_KEY_HEADER: &str = "vltava.dlq.key";
/// A key or a value with more hidden fields is hidden as a whole.
const MAX_HIDDEN_FIELDS: usize = 100_000;

/// The keys `masking.NAME.*`.
#[derive(Clone, Default)]
pub(crate) struct MaskingRules(Vec<Rule>);

#[derive(Clone)]
struct Rule {
    topics: Vec<String>,
    principals: Vec<String>,
    exempt: Vec<String>,
    mask: Mask,
}

/// What is hidden in one topic from one principal.
#[derive(Clone, Default)]
pub(super) struct Mask {
    /// The paths in the key and in the value. An empty path is the whole.
    paths: [Vec<Vec<String>>; 2],
    headers: Vec<String>,
}

impl MaskingRules {
    /// A mistake is an error, because a rule without effect would show the data.
    pub(crate) fn read(keys: &Properties) -> Result<MaskingRules, ConfigError> {
        let mut names = BTreeSet::new();
        for key in keys.keys().filter_map(|key| key.strip_prefix("masking.")) {
            let known = key.split_once('.').filter(|(_, setting)| SETTINGS.contains(setting));
            let expected = SETTINGS.join(", ");
            names.insert(
                known
                    .ok_or_else(|| {
                        ConfigError(format!("`masking.{key}` is unknown: after the rule's name, use one of {expected}"))
                    })?
                    .0,
            );
        }
        names.into_iter().map(|name| Rule::read(keys, name)).collect::<Result<_, _>>().map(MaskingRules)
    }

    /// The rules that apply to a principal, if there are any. Every rule applies to an unknown one.
    pub(super) fn of_principal(&self, principal: Option<&str>) -> Option<MaskingRules> {
        let rules: Vec<Rule> = self.0.iter().filter(|rule| rule.applies_to(principal)).cloned().collect();
        (!rules.is_empty()).then_some(MaskingRules(rules))
    }

    /// Whether a rule hides something in one of these topics from the principal. `None` stands for any topic.
    pub(crate) fn hides(&self, principal: Option<&str>, topics: Option<&BTreeSet<String>>) -> bool {
        self.0.iter().any(|rule| rule.applies_to(principal) && rule.covers(topics))
    }

    /// The mask of a topic's own rules, without those of any source. `None` if no rule applies.
    pub(super) fn mask(&self, topic: &str, principal: Option<&str>) -> Option<Mask> {
        self.of_principal(principal)?.mask_with_sources(topic, Some(&BTreeSet::new()))
    }

    /// The mask for a record of `topic` that was copied from `sources`, whatever the principal.
    /// It is the union of the rules that cover any of these topics. With `sources` of `None`, that is every rule.
    pub(super) fn mask_with_sources(&self, topic: &str, sources: Option<&BTreeSet<String>>) -> Option<Mask> {
        let rules = self.0.iter().filter(|rule| matches(&rule.topics, topic) || rule.covers(sources));
        rules.map(|rule| rule.mask.clone()).reduce(|mut all, mask| {
            for (all, paths) in all.paths.iter_mut().zip(mask.paths) {
                all.extend(paths);
            }
            all.headers.extend(mask.headers);
            all
        })
    }
}

impl Rule {
    /// A rule without principals applies to all that are not exempt. Every rule applies to an unknown principal.
    fn applies_to(&self, principal: Option<&str>) -> bool {
        principal.is_none_or(|name| {
            (self.principals.is_empty() || matches(&self.principals, name)) && !matches(&self.exempt, name)
        })
    }

    /// Whether the rule names one of these topics. `None` stands for any topic.
    fn covers(&self, topics: Option<&BTreeSet<String>>) -> bool {
        topics.is_none_or(|topics| topics.iter().any(|topic| matches(&self.topics, topic)))
    }

    /// Reads the keys `masking.NAME.*` of one rule.
    fn read(keys: &Properties, name: &str) -> Result<Rule, ConfigError> {
        // This reads the comma-separated list of one setting, and checks each item with `is_valid`. `expected`
        // describes a valid item for the error. Only the two lists of principals may be empty.
        let items = |setting: &str, expected: &str, is_valid: &mut dyn FnMut(&str) -> bool| {
            let key = format!("masking.{name}.{setting}");
            let items = list(keys, &key);
            match items.iter().find(|item| !is_valid(item)) {
                Some(item) => Err(invalid(&key, item, expected)),
                None if items.is_empty() && !setting.ends_with("principals") => {
                    Err(ConfigError(format!("`{key}` is required")))
                }
                None => Ok(items.into_iter().map(str::to_owned).collect::<Vec<_>>()),
            }
        };

        // A `*` at the end makes a topic or a principal a prefix. The stem is the item without it.
        let stem = |item: &str| item.strip_suffix('*').unwrap_or(item).to_owned();
        // `.*` would pass as a prefix, but is a regular expression that would not match as intended.
        let mut is_topic = |item: &str| {
            item != ".*" && stem(item).chars().all(|char| char.is_ascii_alphanumeric() || "._-".contains(char))
        };
        // An item must start with `User:`. A second `User:` or a semicolon means that several principals are not
        // separated by commas. A `*` before the end would not work as a wildcard.
        let mut is_principal = |item: &str| item.rfind("User:") == Some(0) && !stem(item).contains(['*', ';']);

        let mut mask = Mask::default();
        let principals = "principals such as User:alice or User:support-*, separated by commas";
        // Checking a field also adds it to the mask, so the returned list is not needed.
        items("fields", "key, value, a path such as value.card.number, or header.NAME", &mut |field| mask.add(field))?;
        Ok(Rule {
            topics: items("topics", "a topic's name, or a prefix followed by *", &mut is_topic)?,
            principals: items("principals", principals, &mut is_principal)?,
            exempt: items("exempt.principals", principals, &mut is_principal)?,
            mask,
        })
    }
}

/// Whether a pattern is the name itself, or a prefix of it followed by `*`.
fn matches(patterns: &[String], name: &str) -> bool {
    patterns.iter().any(|pattern| pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix)))
}

/// `card_number` and `cardNumber` are the same field, as in Protobuf.
fn normalized(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|character| !matches!(character, '_' | '-')).flat_map(char::to_lowercase)
}

impl Mask {
    /// Hides the texts in Connect's status topic that can quote a record.
    pub(super) fn of_connect_status() -> Mask {
        let paths = ["trace", "details"].map(|field| vec![field.to_owned()]).into();
        Mask { paths: [Vec::new(), paths], headers: Vec::new() }
    }

    /// Adds a field such as `value.card.number` or `header.NAME`.
    /// Returns false for an invalid field.
    fn add(&mut self, field: &str) -> bool {
        // A path looks through arrays anyway.
        let field = field.replace("[*]", "");
        let steps: Vec<&str> = field.split('.').collect();
        match steps[..] {
            // These are several fields without a comma between them.
            _ if field
                .split_whitespace()
                .skip(1)
                .any(|word| matches!(word.split('.').next(), Some("key" | "value" | "header"))) =>
            {
                return false;
            }
            _ if steps.iter().any(|step| step.is_empty() || step.contains(['[', '*', ';', '"', '\''])) => return false,
            ["header", _, ..] => self.headers.push(steps[1..].join(".")),
            [part @ ("key" | "value"), ..] => {
                self.paths[usize::from(part == "value")]
                    .push(steps[1..].iter().map(|step| normalized(step).collect()).collect());
            }
            _ => return false,
        }
        true
    }

    /// Whether the key and the value are masked.
    pub(super) fn parts(&self) -> [bool; 2] {
        self.paths.each_ref().map(|paths| !paths.is_empty())
    }

    /// Replaces the masked parts with JSON or with the mask. Returns whether the record has changed.
    pub(super) async fn apply(&self, decoding: &mut Decoding, record: &mut ConsumerRecord) -> bool {
        let decoded = decoding.decode(record, self.parts()).await;
        // Each part becomes its masked JSON, or the mask alone if it cannot be masked field by field.
        let mut has_changed = false;
        for ((part, decoded), paths) in [&mut record.key, &mut record.value].into_iter().zip(decoded).zip(&self.paths) {
            // `or` gives the decoded JSON, or else the record's own bytes. A null part and one without paths stay as
            // they are.
            let Some(bytes) = decoded.or(part.as_deref()).filter(|_| !paths.is_empty()) else { continue };
            let whole = if let Some(Err(_)) = decoded.outcome { UNDECODED_MASK } else { MASK };
            let masked = Some(mask_json(bytes, paths).map_or(whole.into(), Bytes::from));
            has_changed |= masked != *part;
            *part = masked;
        }

        for header in &mut record.headers {
            let key = String::from_utf8_lossy(&header.key);
            let has_data = ERROR_HEADERS.contains(&&*key) || (key == COPIED_KEY_HEADER && self.parts()[0]);
            if has_data || self.headers.iter().any(|name| normalized(&key).eq(normalized(name))) {
                header.value = Some(MASK.into());
                has_changed = true;
            }
        }
        has_changed
    }
}

/// The decoder of what [`Mask::apply`] has left.
/// It drops line breaks, which in JSON can only be white space between tokens.
pub(super) fn decode(masked: &[u8], out: &mut Vec<u8>) -> Result<Origin, String> {
    out.extend(masked.iter().filter(|byte| !matches!(byte, b'\n' | b'\r')));
    match str::from_utf8(masked) {
        Ok(UNDECODED_MASK) => Err("its schema is not available or does not fit, so all of it is masked".to_owned()),
        Ok(MASK) => Ok(Origin::Text("masked")),
        _ => Ok(Origin::Json("masked")),
    }
}

/// The JSON with the mask in place of each value that a path selects. `None` if all of it must be hidden: it is not a
/// valid JSON object or array, it exceeds a limit, or a path selects the whole.
fn mask_json(bytes: &[u8], paths: &[Vec<String>]) -> Option<String> {
    let text = str::from_utf8(bytes).ok().filter(|text| text.len() <= MAX_JSON_BYTES && is_container(text))?;
    let mut masked = String::new();
    let mut copied = 0;
    let is_embedded = false;
    for range in find(text, &Vec::from_iter(paths.iter().map(Vec::as_slice)), is_embedded)? {
        masked.extend([&text[copied..range.start], "\"", MASK, "\""]);
        copied = range.end;
    }
    // An empty path selects the whole.
    Some(masked + &text[copied..]).filter(|_| paths.iter().all(|path| !path.is_empty()))
}

fn is_container(text: &str) -> bool {
    text.trim_start().starts_with(['{', '['])
}

/// The positions of the values to hide, or `None` for invalid JSON. `is_embedded` is set for JSON inside a string.
fn find(text: &str, paths: &[&[String]], is_embedded: bool) -> Option<Vec<Range<usize>>> {
    let mut search = Search { scanner: Scanner::new(text, Syntax::Strict, MAX_DEPTH), is_embedded, found: Vec::new() };
    let is_opaque = false;
    search.value(paths, is_opaque)?;
    // A packed value is noted at the end of its object, and may have been found before.
    search.found.shared_sort_by_key(|range| range.start);
    search.found.dedup();
    search.scanner.finish().ok().map(|()| search.found)
}

struct Search<'a> {
    scanner: Scanner<'a>,
    is_embedded: bool,
    found: Vec<Range<usize>>,
}

impl Search<'_> {
    /// `paths` are the steps that are left. Other members may lie between them, such as envelopes and Avro's unions.
    /// `is_opaque` hides a string, because it may be an encoded form of the fields below.
    /// Returns `None` for invalid JSON, and if there are more than `MAX_HIDDEN_FIELDS` values to hide.
    fn value(&mut self, paths: &[&[String]], is_opaque: bool) -> Option<()> {
        let first = self.scanner.peek()?;
        let start = self.scanner.position();
        let is_hidden = match first {
            // A path is used up, so this is the value that it selects.
            _ if paths.iter().any(|path| path.is_empty()) => self.scanner.skip().map(|_| true).ok()?,
            b'{' => return self.items(b'}', paths, is_opaque),
            b'[' => return self.items(b']', paths, is_opaque),
            b'"' => {
                let text = self.scanner.string().ok()?;
                // A string may itself hold JSON. It is hidden as a whole if that has a selected field or cannot be
                // parsed. Only one such level is searched, and a deeper one is always hidden.
                let has_fields = text.contains('{') && text.contains('"');
                is_opaque
                    || has_fields
                        && (self.is_embedded || find(&text, paths, true).is_none_or(|found| !found.is_empty()))
            }
            _ => self.scanner.skip().map(|_| false).ok()?,
        };
        if is_hidden {
            self.found.push(start..self.scanner.position());
        }
        (self.found.len() <= MAX_HIDDEN_FIELDS).then_some(())
    }

    /// Searches the elements of an array or the members of an object, up to the bracket `close`. An array takes no step
    /// of a path.
    fn items(&mut self, close: u8, paths: &[&[String]], is_opaque: bool) -> Option<()> {
        let mut has_more = self.scanner.open(close).ok()?;
        // Protobuf's `Any` of an unknown type has a `typeUrl`, and its fields are packed into the string `value`. That
        // string is hidden at the end, because the two members can come in either order.
        let mut is_any = false;
        let mut packed = None;

        while has_more {
            if close == b']' {
                self.value(paths, is_opaque)?;
            } else {
                let name = self.scanner.name().ok()?;
                let rest = Vec::from_iter(paths.iter().map(|path| below(path, &name)));
                is_any |= normalized(&name).eq("typeurl".chars());
                if name == "value" && self.scanner.peek() == Some(b'"') {
                    let start = self.scanner.position();
                    packed = Some(start..start + self.scanner.clone().skip().ok()?.len());
                }
                // `string` and `bytes` are branches of an Avro union, and stand for the member above them.
                let is_packed = is_opaque && matches!(&*name, "string" | "bytes");
                // A member that has taken a step of a path is opaque: if it is a string, it may encode the rest.
                self.value(&rest, is_packed || rest.iter().zip(paths).any(|(rest, path)| rest.len() < path.len()))?;
            }
            has_more = self.scanner.more(close).ok()?;
        }

        self.found.extend(packed.filter(|_| is_any));
        Some(())
    }
}

/// The steps that are left inside a member. A flattened name such as `card[0].number` or `card_number` takes
/// several.
fn below<'a>(path: &'a [String], name: &str) -> &'a [String] {
    name.split(['.', '[', ']']).fold(path, |path, piece| {
        // A piece takes as many steps as it spells together, or none. Unnamed Protobuf fields could be any field, so
        // they take all.
        let spells = |count: &usize| normalized(piece).eq(path[..*count].iter().flat_map(|step| step.chars()));
        &path[if UNNAMED.contains(&piece) { path.len() } else { (1..=path.len()).find(spells).unwrap_or(0) }..]
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(further: (&str, &str)) -> Result<MaskingRules, ConfigError> {
        let keys = [("topics", "pay*"), ("fields", "value.card.pin_code"), further];
        MaskingRules::read(
            &keys.into_iter().map(|(key, value)| (format!("masking.a.{key}"), value.to_owned())).collect(),
        )
    }

    #[test]
    fn rules_select_topics_and_principals_and_mistakes_are_errors() {
        let chosen = rules(("principals", "User:a*")).unwrap();
        let cases =
            [("payments", Some("User:al")), ("payments", Some("User:bo")), ("payments", None), ("orders", None)];
        assert_eq!(cases.map(|(topic, principal)| chosen.mask(topic, principal).is_some()), [true, false, true, false]);
        for wrong in [
            ("field", "value"),
            ("fields", "card"),
            ("fields", "value.a[0]"),
            ("topics", ""),
            ("topics", ".*"),
            ("principals", "al"),
            ("principals", "User:a User:b"),
            ("fields", "value.a value.b"),
            ("fields", "value.\"a\""),
        ] {
            assert!(rules(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn no_generated_wrapping_or_truncation_reveals_a_field() {
        let [_, paths] = rules(("principals", "")).unwrap().mask("pay", None).unwrap().paths;
        for json in [
            r#"{"card[0][pin_code]":"4711"}"#,
            r#"{"card_pin_code":"4711"}"#,
            r#"{"value":"4711","typeUrl":"t"}"#,
            r#"{"card":["4711"]}"#,
            r#"{"card":{"bytes":"4711"}}"#,
            r#"{"a":{"type_url":"t","value":"4711"}}"#,
        ] {
            assert_eq!(mask_json(json.as_bytes(), &paths).unwrap(), json.replace("4711", MASK));
        }
        let random = runtime::Random::seeded(8);
        let pick = |count: usize| random.next_u64() as usize % count;
        let wrap = |json: String| {
            (0..pick(4)).fold(json, |json, _| match pick(5) {
                3 => serde_json::Value::from(format!("body={json}")).to_string(),
                0 => format!("[1, {json} ,{json}]"),
                1 => format!(r#"{{"a": {json}, "a": {json}}}"#),
                2 => format!(r#"{{"shop.Union":{json}}}"#),
                _ => serde_json::Value::from(json).to_string(),
            })
        };
        for _ in 0..500 {
            let name = ["pin_code", "pinCode", r"\u0070in_code", "@unknown", "[shop.pin_code]"][pick(5)];
            let card = wrap(format!(r#"{{"{name}":{}}}"#, wrap("4711".to_owned())));
            let json = format!(r#"{{"total":0.10,"x":{}}}"#, wrap(format!(r#"{{"card":{card}}}"#)));
            let masked = mask_json(json.as_bytes(), &paths).unwrap();
            assert!(!masked.contains("4711") && masked.starts_with(r#"{"total":0.10,"#), "{json}");
            assert!(serde_json::from_str::<serde_json::Value>(&masked).is_ok(), "{json}");
            assert_eq!(mask_json(&json.as_bytes()[..pick(json.len())], &paths), None, "{json}");
        }
    }
}
