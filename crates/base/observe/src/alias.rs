//! `Alias`: a rule that prints metrics under further names, for dashboards that expect another naming.
//!
//! The rules work on the finished page, so the code that measures knows only one name for each metric.

use std::collections::BTreeMap;

/// The type and the lines of each metric name.
pub(crate) type Families = BTreeMap<String, (&'static str, String)>;

/// The JMX exporter drops these endings from its version 1.0 on, so dashboards use both spellings.
const OPTIONAL_ENDINGS: [&str; 2] = ["_total", "_info"];

/// A further name for the counters and gauges that match a pattern. Its label names are in lower case.
#[derive(Clone, Copy, Debug)]
pub struct Alias {
    from: &'static str,
    to: &'static str,
    renamed_labels: &'static [(&'static str, &'static str)],
    added_label: Option<&'static str>,
}

impl Alias {
    /// A `*` in `from` matches any text, which then replaces the `*` in `to`.
    pub const fn new(from: &'static str, to: &'static str) -> Alias {
        Alias { from, to, renamed_labels: &[], added_label: None }
    }

    /// The metrics get no further name. Only their label names change.
    pub const fn same_name(pattern: &'static str) -> Alias {
        Alias::new(pattern, pattern)
    }

    /// Replaces label names: each pair is the old and the new one.
    #[must_use]
    pub const fn renaming(self, labels: &'static [(&'static str, &'static str)]) -> Alias {
        Alias { renamed_labels: labels, ..self }
    }

    /// Adds a label, given as `name="value"`.
    #[must_use]
    pub const fn adding(self, label: &'static str) -> Alias {
        Alias { added_label: Some(label), ..self }
    }

    /// The further name of a metric. `None` if this rule does not match it.
    fn name_for(&self, name: &str) -> Option<String> {
        let Some((prefix, suffix)) = self.from.split_once('*') else {
            return (name == self.from).then(|| self.to.to_owned());
        };
        let matched = name.strip_prefix(prefix)?.strip_suffix(suffix)?;
        Some(self.to.replace('*', matched))
    }

    /// Appends `lines` to `text`, with another name and this rule's labels.
    fn copy(&self, lines: &str, name: &str, text: &mut String) {
        // A line is `name{label="value",...} number`, and has no braces if it has no labels.
        for (series, value) in lines.lines().filter_map(|line| line.rsplit_once(' ')) {
            text.push_str(name);
            // The first label is preceded by a brace, and the others by a comma. So if `separator` is a comma after the
            // last label, the brace has been written and must be closed.
            let mut separator = '{';
            let mut rest = series.split_once('{').map_or("", |(_, labels)| labels);
            while let Some((label, quoted, after)) = split_label(rest) {
                text.push(std::mem::replace(&mut separator, ','));
                match self.renamed_labels.iter().find(|(old, _)| *old == label) {
                    Some((_, new)) => text.push_str(new),
                    None => text.extend(label.chars().map(|character| character.to_ascii_lowercase())),
                }
                text.extend(["=", quoted]);
                rest = after;
            }
            if let Some(label) = self.added_label {
                text.push(std::mem::replace(&mut separator, ','));
                text.push_str(label);
            }
            text.extend([if separator == ',' { "} " } else { " " }, value, "\n"]);
        }
    }
}

/// Splits off the first label. Returns its name, its value with the quotation marks, and the labels after it.
fn split_label(labels: &str) -> Option<(&str, &str, &str)> {
    let (name, rest) = labels.split_once('=')?;
    let mut is_escaped = false;
    let length = rest.bytes().skip(1).position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    })?;
    // The two extra bytes are the quotation marks.
    let (quoted, after) = rest.split_at_checked(length + 2)?;
    // Skip the comma or the closing brace.
    Some((name, quoted, after.get(1..)?))
}

/// Applies the first matching rule to each counter and gauge.
pub(crate) fn apply(aliases: &[Alias], families: &mut Families) {
    let mut copies: BTreeMap<String, String> = BTreeMap::new();
    for (name, (_, lines)) in families.iter_mut().filter(|(_, (kind, _))| *kind != "summary") {
        let Some((alias, new_name)) = aliases.iter().find_map(|alias| Some((alias, alias.name_for(name)?))) else {
            continue;
        };
        // A rule that keeps the name rewrites the labels in place.
        if new_name == *name {
            alias.copy(&std::mem::take(lines), name, lines);
            continue;
        }
        let short_name = OPTIONAL_ENDINGS.iter().find_map(|ending| new_name.strip_suffix(ending));
        for spelling in [new_name.as_str()].into_iter().chain(short_name) {
            alias.copy(lines, spelling, copies.entry(spelling.to_owned()).or_default());
        }
    }

    // The JMX exporter declares no type for most of these names, so the copies are untyped. A copy never replaces a
    // metric that has the name already.
    for (name, lines) in copies {
        families.entry(name).or_insert(("untyped", lines));
    }
}
