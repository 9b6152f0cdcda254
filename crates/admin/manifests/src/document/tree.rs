//! YAML and JSON as a tree in which each value has its line, and each scalar keeps its text.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::str::Chars;

use serde_json::Value;
use yaml_rust2::parser::{Event, Parser, Tag};
use yaml_rust2::scanner::TScalarStyle;

use crate::Problem;

/// Limit on the nesting of values. The reader is recursive.
const MAX_DEPTH: usize = 64;
/// Limit on the bytes that the aliases of one file stand for. A few nested aliases could stand for terabytes.
const MAX_ALIASED_BYTES: usize = 64 * 1024 * 1024;
/// What a value counts towards that limit, besides its text.
const NODE_BYTES: usize = 16;
const TEMPLATE_ADVICE: &str = "if this is a Helm template, apply the output of `helm template`";

#[derive(Clone)]
pub(super) struct Node {
    /// 0 for JSON from the Kubernetes API. A value in a mapping has the line of its key.
    pub(super) line: usize,
    pub(super) content: Rc<Content>,
}

pub(super) enum Content {
    Null,
    /// A scalar without quotes, which may be a number.
    Plain(String),
    Quoted(String),
    List(Vec<Node>),
    /// It may have a key twice, until [`Node::reject_repeated_keys`] has checked it.
    Map(Vec<(String, Node)>),
    /// A value with a tag that another tool would have resolved, such as `!vault`. The tag may be a password.
    Tagged,
}

impl Node {
    fn new(line: usize, content: Content) -> Node {
        Node { line, content: Rc::new(content) }
    }

    pub(super) fn from_json(value: &Value) -> Node {
        let content = match value {
            Value::Null => Content::Null,
            Value::Bool(_) | Value::Number(_) => Content::Plain(value.to_string()),
            Value::String(text) => Content::Quoted(text.clone()),
            Value::Array(items) => Content::List(items.iter().map(Node::from_json).collect()),
            Value::Object(map) => {
                Content::Map(map.iter().map(|(key, value)| (key.clone(), Node::from_json(value))).collect())
            }
        };
        Node::new(0, content)
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(*self.content, Content::Null)
    }

    pub(super) fn scalar(&self) -> Option<&str> {
        match &*self.content {
            Content::Plain(text) | Content::Quoted(text) => Some(text),
            _ => None,
        }
    }

    /// The entries of a mapping. Other values have none.
    pub(super) fn entries(&self) -> &[(String, Node)] {
        if let Content::Map(entries) = &*self.content { entries } else { &[] }
    }

    pub(super) fn get(&self, key: &str) -> Option<&Node> {
        self.entries().iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// The scalar at the end of a path of keys.
    pub(super) fn text_at(&self, path: &[&str]) -> Option<&str> {
        path.iter().try_fold(self, |node, key| node.get(key))?.scalar()
    }

    /// Fails if this mapping repeats a key for which `is_checked` is true. Nested mappings are not checked.
    pub(super) fn reject_repeated(&self, is_checked: &dyn Fn(&str) -> bool) -> Result<(), Problem> {
        let mut keys = BTreeSet::new();
        let Some((key, value)) = self.entries().iter().find(|(key, _)| is_checked(key) && !keys.insert(key)) else {
            return Ok(());
        };
        let is_header = matches!(key.as_str(), "apiVersion" | "kind");
        let remedy = if is_header { "put `---` between documents" } else { "remove one" };
        Err(Problem::at_line(value.line, format!("`{key}` appears twice; {remedy}")))
    }

    /// Fails if any mapping within this value has a key twice.
    pub(super) fn reject_repeated_keys(&self) -> Result<(), Problem> {
        self.reject_repeated(&|_| true)?;
        match &*self.content {
            Content::List(items) => items.iter().try_for_each(Node::reject_repeated_keys),
            _ => self.entries().iter().try_for_each(|(_, value)| value.reject_repeated_keys()),
        }
    }
}

/// Parses all documents of a file.
pub(super) fn parse(text: &str) -> Result<Vec<Node>, Problem> {
    let parser = Parser::new_from_str(text);
    let mut reader = Reader { parser, anchors: BTreeMap::new(), bytes: 0, aliased_bytes: 0, deepest: 0 };
    let mut documents = Vec::new();
    loop {
        match reader.next().map_err(|problem| with_advice(problem, text))? {
            (Event::StreamEnd, _) => return Ok(documents),
            (Event::StreamStart | Event::DocumentStart | Event::DocumentEnd | Event::Nothing, _) => {}
            // A document's root has the depth 0.
            (event, line) => documents.push(reader.node(event, line, 0).map_err(|error| with_advice(error, text))?),
        }
    }
}

/// Adds the likely cause of a syntax error. It never quotes the line, which may have a password.
fn with_advice(mut problem: Problem, text: &str) -> Problem {
    let line = text.lines().nth(problem.origin.line.saturating_sub(1)).unwrap_or_default();
    let indent = &line[..line.len() - line.trim_start().len()];
    if line.contains("{{") {
        problem.message += &format!("; {TEMPLATE_ADVICE}");
    } else if line.starts_with("```") {
        problem.message += "; remove the Markdown fence";
    } else if text.contains(":\u{a0}") {
        problem.message += "; the file has a no-break space after a colon, where YAML needs a plain space";
    } else if indent.contains(|letter| letter != ' ') {
        problem.message += "; indent with plain spaces";
    } else if line.trim_end().ends_with(" *") {
        problem.message += "; put * in quotes";
    }
    problem
}

/// Builds nodes from the parser's events, and limits their depth and the size that aliases expand to.
struct Reader<'a> {
    parser: Parser<Chars<'a>>,
    /// By the parser's anchor number: the value, its size, and the number of levels below it.
    anchors: BTreeMap<usize, (Node, usize, usize)>,
    /// The size of all values so far, with aliases expanded.
    bytes: usize,
    /// The part of `bytes` that aliases have added.
    aliased_bytes: usize,
    /// The greatest depth within the current value, with aliases expanded.
    deepest: usize,
}

impl Reader<'_> {
    /// The next event and its line.
    fn next(&mut self) -> Result<(Event, usize), Problem> {
        match self.parser.next_token() {
            Ok((event, mark)) => Ok((event, mark.line())),
            Err(error) => Err(Problem::at_line(error.marker().line(), format!("invalid YAML: {}", error.info()))),
        }
    }

    /// Reads the value that starts with `event`.
    fn node(&mut self, event: Event, line: usize, depth: usize) -> Result<Node, Problem> {
        self.descend(depth, line)?;
        let bytes_before = self.bytes;
        self.bytes += NODE_BYTES;
        if let Event::Alias(anchor) = event {
            return self.alias(anchor, line, depth);
        }

        // The depth is measured for this value alone, because its anchor must record how many levels an alias adds.
        let deepest_before = std::mem::replace(&mut self.deepest, depth);
        let (content, anchor, tag) = match event {
            Event::Scalar(text, style, anchor, tag) => {
                self.bytes += text.len();
                (scalar(text, style, tag.as_ref()), anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => (self.list(depth)?, anchor, tag),
            Event::MappingStart(anchor, tag) => (self.map(depth)?, anchor, tag),
            _ => return Err(Problem::at_line(line, "invalid YAML: expected a value".to_owned())),
        };

        let is_standard = |tag: &Tag| ["str", "int", "float", "bool", "null", "map", "seq"].contains(&&*tag.suffix);
        let node = match tag {
            Some(tag) if !is_standard(&tag) => Node::new(line, Content::Tagged),
            _ => Node::new(line, content),
        };
        // The parser numbers anchors from 1, and reports 0 for a value without one.
        if anchor > 0 {
            self.anchors.insert(anchor, (node.clone(), self.bytes - bytes_before, self.deepest - depth));
        }
        self.deepest = self.deepest.max(deepest_before);
        Ok(node)
    }

    /// Records that a value has this depth, and fails beyond `MAX_DEPTH`.
    fn descend(&mut self, depth: usize, line: usize) -> Result<(), Problem> {
        if depth > MAX_DEPTH {
            return Err(Problem::at_line(line, format!("values are nested more than {MAX_DEPTH} levels deep")));
        }
        self.deepest = self.deepest.max(depth);
        Ok(())
    }

    /// The value of an anchor, at the alias's line. It shares the content, but counts towards the limits like a copy.
    fn alias(&mut self, anchor: usize, line: usize, depth: usize) -> Result<Node, Problem> {
        // An anchor is recorded only at the end of its value. The parser itself rejects an unknown one.
        let Some((node, bytes, levels)) = self.anchors.get(&anchor).cloned() else {
            return Err(Problem::at_line(line, "an alias stands inside its own anchor".to_owned()));
        };
        self.descend(depth + levels, line)?;
        self.bytes += bytes;
        self.aliased_bytes += bytes;
        if self.aliased_bytes > MAX_ALIASED_BYTES {
            return Err(Problem::at_line(line, "the aliases expand to more than 64 MiB; split the file".to_owned()));
        }
        Ok(Node { line, content: node.content })
    }

    fn list(&mut self, depth: usize) -> Result<Content, Problem> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(Content::List(items)),
                (event, line) => items.push(self.node(event, line, depth + 1)?),
            }
        }
    }

    /// Reads a mapping up to its end. YAML's merge key `<<` adds the entries of other mappings.
    fn map(&mut self, depth: usize) -> Result<Content, Problem> {
        let mut entries = Vec::new();
        let mut keys = BTreeSet::new();
        let mut merged = Vec::new();
        loop {
            let (event, line) = self.next()?;
            if event == Event::MappingEnd {
                break;
            }
            let key = self.node(event, line, depth + 1)?;
            let Some(key) = key.scalar() else {
                return Err(Problem::at_line(line, "a key must be text".to_owned()));
            };
            // The value gets the line of its key, so its own line is not needed.
            let (event, _) = self.next()?;
            let value = self.node(event, line, depth + 1)?;

            match (key, &*value.content) {
                ("<<", Content::Map(_)) => merged.push(value),
                ("<<", Content::List(maps)) => merged.extend_from_slice(maps),
                _ => {
                    keys.insert(key.to_owned());
                    entries.push((key.to_owned(), value));
                }
            }
        }

        // The keys written in this mapping take precedence over merged ones, and an earlier merged mapping over a later
        // one. A key that is repeated within one mapping stays repeated, so that `reject_repeated_keys` finds it.
        for map in &merged {
            entries.extend(map.entries().iter().filter(|(key, _)| !keys.contains(key)).cloned());
            keys.extend(map.entries().iter().map(|(key, _)| key.clone()));
        }
        Ok(Content::Map(entries))
    }
}

/// Classifies a scalar. A block scalar and one with the tag `!!str` count as quoted, because they are certainly text.
fn scalar(text: String, style: TScalarStyle, tag: Option<&Tag>) -> Content {
    if style != TScalarStyle::Plain || tag.is_some_and(|tag| tag.suffix == "str") {
        return Content::Quoted(text);
    }
    match text.as_str() {
        "" | "~" | "null" | "Null" | "NULL" => Content::Null,
        _ => Content::Plain(text),
    }
}
