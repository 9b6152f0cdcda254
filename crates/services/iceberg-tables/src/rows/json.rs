//! Scans JSON text straight into the columns, and infers the types of members that have none.
//!
//! The columns are Parquet's. Each entry has a definition level, which says how much of its path is not null, and a
//! repetition level, which says in which enclosing list it begins an item, or is 0 at the start of a row.
//!
//! A value that does not fit becomes a null, and the row collects the schema changes that would make it fit. The caller
//! applies them and scans the text again. A column is "chosen" if a user has set its type.

use data::Result;
use data::json::Scanner;
use iceberg::{Column, Field, Kind};

use super::Row;
use super::convert::{Fit, is_numeric, is_temporal, push_text};
use super::evolve::{MAX_COLUMNS, SchemaChange};
use super::json_type::JsonType;
use super::renames::present_name;
use super::scalar::{kind_of_number, push_number};
use super::sources::source_name;
use crate::values::{VALUE_COLUMN, scanner};

pub(super) const OTHER_TYPE: &str = "the value has another type, or the column cannot hold it exactly";
pub(super) const NO_COLUMN: &str =
    "it has no column: it is nested too deeply, no type can hold it, or the table is full";

impl Row<'_> {
    /// Appends a record's JSON text as one row. A value that is no object goes to the single column `VALUE_COLUMN`.
    pub(super) fn json_root(&mut self, root: &Field, text: &str) -> Result<()> {
        let mut scanner = scanner(text);
        if scanner.peek() == Some(b'{') {
            self.object(root, &mut scanner, 0)?;
        } else {
            // This does what `object` does for one member. The root starts at position 0 of `seen`, and at repetition
            // level 0.
            self.seen.resize(root.children.len(), false);
            self.member(root, VALUE_COLUMN, &mut scanner, 0, &mut 0, 0)?;
            self.end_object(root, 0, 0);
        }
        scanner.finish()
    }

    /// Appends the next value to a column. The common types are handled here, and all others in `other_number` and
    /// `other_type`.
    #[inline]
    fn json(&mut self, field: &Field, scanner: &mut Scanner<'_>, repetition: i16) -> Result<()> {
        // `field.columns` is the range of the field's leaf columns, and a primitive field has exactly one.
        let column = &mut self.columns[field.columns.start];
        match (scanner.peek(), field.kind) {
            (Some(b'"'), Kind::String) => column.push_bytes(scanner.string()?.as_bytes()),
            (Some(b'-' | b'0'..=b'9'), kind) => {
                let (text, is_integer) = scanner.number()?;
                if push_number(column, kind, text).is_none() {
                    return self.other_number(field, text, is_integer, repetition);
                }
            }
            (Some(b't'), Kind::Boolean) => scanner.word("true").map(|()| column.push_word(1))?,
            (Some(b'f'), Kind::Boolean) => scanner.word("false").map(|()| column.push_word(0))?,
            (Some(b'n'), _) => return scanner.word("null").map(|()| self.null(field, repetition)),
            (Some(b'{'), Kind::Struct) => return self.object(field, scanner, repetition),
            (Some(b'['), Kind::List) => return self.list(field, scanner, repetition),
            (Some(b'{'), Kind::Map) if field.children[0].kind == Kind::String => {
                return self.items(field, scanner, b'}', repetition);
            }
            _ => return self.other_type(field, scanner.skip()?, repetition),
        }
        column.push_levels(field.definition, repetition);
        Ok(())
    }

    /// Handles a number that its column cannot hold exactly. It becomes a null, and the row requests a type that holds
    /// it.
    fn other_number(&mut self, field: &Field, text: &str, is_integer: bool, repetition: i16) -> Result<()> {
        if !is_numeric(field.kind) {
            return self.other_type(field, text, repetition);
        }
        let needed = kind_of_number(text, is_integer);
        // A promotion is a change to a wider type that Iceberg allows for an existing column.
        let is_promotion = needed.is_some_and(|kind| kind.includes(field.kind));
        if self.layout.is_chosen(field.id) && !is_promotion {
            self.suggest(field, needed.map(|kind| Field::new("", kind)));
        } else {
            // JSON has one type of number, so only a user's choice makes this one an error.
            self.ask_for(Some(SchemaChange::Widen(field.id, needed.unwrap_or(Kind::String))));
        }
        self.reject_json(field, (JsonType::Number, needed), repetition)
    }

    /// A value whose JSON type is not that of its column.
    fn other_type(&mut self, field: &Field, text: &str, repetition: i16) -> Result<()> {
        let converts = self.converts_to(field, text);
        let column = &mut self.columns[field.columns.start];
        if let Some(fit) = push_json(column, field.kind, text, converts) {
            column.push_levels(field.definition, repetition);
            // The row keeps the record's raw value beside the columns if a time has lost its nanoseconds.
            self.keeps_raw |= fit == Fit::Rounded;
            return Ok(());
        }
        // Some languages write an empty object as `[]`.
        if is_empty(&mut scanner(text))? {
            self.keeps_raw = true;
            self.null(field, repetition);
            return Ok(());
        }

        self.suggest(field, infer_field("", text)?);
        let found = JsonType::of_next(&mut scanner(text)).expect("a null fits each column");
        self.reject_json(field, (found, None), repetition)
    }

    /// Appends a null in place of a value that does not fit. The row's error gets the type of the first such value.
    fn reject_json(&mut self, field: &Field, found: (JsonType, Option<Kind>), repetition: i16) -> Result<()> {
        // `misfit` is set once the row has an error.
        if self.misfit.is_none() {
            self.found = Some(found);
        }
        self.reject(field, repetition, OTHER_TYPE)
    }

    /// Whether a value of another JSON type is converted: for a type that a user has chosen, for a record without a
    /// schema that is older than the schema of a rebuilt table (`is_replayed`), and for some values in a string column.
    fn converts_to(&self, field: &Field, text: &str) -> bool {
        self.layout.is_chosen(field.id)
            || (self.is_replayed && !self.has_schema)
            || (field.kind == Kind::String && self.becomes_text(field, text))
    }

    /// Whether a string column takes a value as its JSON text. Any other value reaches it through a further column, in
    /// which a placeholder is recognized, and which a read can keep.
    fn becomes_text(&self, field: &Field, text: &str) -> bool {
        let takes_scalars = !self.has_schema && !self.needs_exact_types;
        match text.as_bytes() {
            [b'-' | b'0'..=b'9', ..] => {
                let has_no_type = || kind_of_number(text, !text.contains(['.', 'e', 'E'])).is_none();
                takes_scalars || self.union_ids.contains(&field.id) || has_no_type()
            }
            [b't' | b'f', ..] => takes_scalars,
            _ => is_mixed_list(text),
        }
    }

    /// Proposes a further column for a field. After the scan, the proposal is dropped if the value is an error.
    fn suggest(&mut self, field: &Field, new: Option<Field>) {
        self.further.extend(new.filter(|_| self.further.len() < MAX_COLUMNS).map(|new| (field.id, new)));
    }

    /// Requests a change of the schema. The number of requests is limited, because a table cannot have more columns.
    fn ask_for(&mut self, change: Option<SchemaChange>) {
        self.changes.extend(change.filter(|_| self.changes.len() < MAX_COLUMNS));
    }

    /// Whether a column can hold the next value. The members of a struct have their own columns.
    fn accepts(&self, field: &Field, scanner: &mut Scanner<'_>) -> Result<bool> {
        let close = match (scanner.peek(), field.kind) {
            (Some(b'n'), _) | (Some(b'{'), Kind::Struct) => return scanner.skip().map(|_| true),
            (Some(b'['), Kind::List) => b']',
            (Some(b'{'), Kind::Map) => b'}',
            _ => {
                let text = scanner.skip()?;
                return Ok(push_json(&mut Column::default(), field.kind, text, self.converts_to(field, text)).is_some());
            }
        };
        let mut has_more = scanner.open(close)?;
        while has_more {
            if field.kind == Kind::Map {
                scanner.name()?;
            }
            // The last child is a list's element or a map's value.
            if !self.accepts(&field.children[field.children.len() - 1], scanner)? {
                return Ok(false);
            }
            has_more = scanner.more(close)?;
        }
        Ok(true)
    }

    /// Appends a list. If its elements need further columns because their types are mixed, it asks for one string
    /// column instead.
    #[inline]
    fn list(&mut self, field: &Field, scanner: &mut Scanner<'_>, repetition: i16) -> Result<()> {
        let mut start = scanner.clone();
        let suggested = self.further.len();
        self.items(field, scanner, b']', repetition)?;

        if self.further.len() > suggested && is_mixed_list(start.skip()?) {
            self.further.truncate(suggested);
            self.suggest(field, Some(Field::new("", Kind::String)));
        }
        Ok(())
    }

    /// The elements of a list, or the entries of a map.
    fn items(&mut self, field: &Field, scanner: &mut Scanner<'_>, close: u8, mut repetition: i16) -> Result<()> {
        let mut has_more = scanner.open(close)?;
        // The field's own definition level marks it as empty, but not null.
        if !has_more {
            self.levels(field, field.definition, repetition);
        }
        while has_more {
            // This fails if the row has too many values.
            self.count_item()?;
            // Only a map has two children.
            if let [key, _] = &field.children[..] {
                let column = &mut self.columns[key.columns.start];
                column.push_bytes(scanner.name()?.as_bytes());
                column.push_levels(key.definition, repetition);
            }
            self.json(&field.children[field.children.len() - 1], scanner, repetition)?;
            // Each further item repeats this list or map. `depth` counts the lists and maps that enclose it.
            repetition = field.depth + 1;
            has_more = scanner.more(close)?;
        }
        Ok(())
    }

    /// Appends an object to a struct. `seen` is a stack with a flag for each child of each open struct, and this one's
    /// flags begin at `first_seen`.
    fn object(&mut self, field: &Field, scanner: &mut Scanner<'_>, repetition: i16) -> Result<()> {
        let first_seen = self.seen.len();
        self.seen.resize(first_seen + field.children.len(), false);
        let mut next = 0;
        let mut has_more = scanner.open(b'}')?;
        while has_more {
            let name = scanner.name()?;
            self.member(field, &name, scanner, first_seen, &mut next, repetition)?;
            has_more = scanner.more(b'}')?;
        }
        self.end_object(field, first_seen, repetition);
        Ok(())
    }

    /// Appends one member of an object to its column among the children of the struct `parent`. The scanner is at the
    /// member's value, and `first_seen` is as in `object`. Members mostly come in the order of the columns, so the
    /// search starts at the child with the index `next`.
    #[inline]
    fn member(
        &mut self,
        parent: &Field,
        name: &str,
        scanner: &mut Scanner<'_>,
        first_seen: usize,
        next: &mut usize,
        repetition: i16,
    ) -> Result<()> {
        // Only top-level fields, whose parent has the id 0, are translated to the names that they have after later
        // renames.
        let name = if parent.id == 0 { present_name(self.present_names, name) } else { name };
        let children = &parent.children;
        // A field whose type has changed gets a further column for the new type, and a column can have another name
        // than its field. Only a struct with such a field has routes, which give the indexes of the columns for each
        // name.
        let found = match self.layout.routes(parent) {
            None => (*next..children.len()).chain(0..*next).find(|index| children[*index].name == name),
            Some(routes) => {
                let chosen = routes.get(name).map(|columns| self.choose(parent, columns, scanner));
                chosen.filter(|index| !is_for_later_member(&children[*index], name, scanner))
            }
        };
        // A member named `_kafka` must not fill the column in which the service stores the record's Kafka metadata.
        match found.filter(|index| children[*index].id != self.kafka_id) {
            // The column is filled, and `name` is not its field's present name (`source_name`) but a former one. So
            // this member is a new field that has taken that name.
            Some(index) if self.seen[first_seen + index] && source_name(&children[index]) != name => {
                self.unknown(parent, name, scanner)
            }
            Some(index) if self.seen[first_seen + index] => {
                // The first value stays, and this becomes the row's error unless it has one.
                self.note(&children[index], None, "the object has this name twice");
                scanner.skip().map(drop)
            }
            Some(index) => {
                self.seen[first_seen + index] = true;
                *next = index + 1;
                self.json(&children[index], scanner, repetition)
            }
            None => self.unknown(parent, name, scanner),
        }
    }

    /// The first of a field's columns that can hold the next value.
    /// If none can, it is the first column, which then rejects the value.
    fn choose(&self, parent: &Field, columns: &[usize], scanner: &Scanner<'_>) -> usize {
        let accepts = |index: &&usize| self.accepts(&parent.children[**index], &mut scanner.clone()).unwrap_or(false);
        if columns.len() == 1 { columns[0] } else { *columns.iter().find(accepts).unwrap_or(&columns[0]) }
    }

    /// Appends nulls for the children that the object has lacked, and removes its flags from `seen`.
    #[inline]
    fn end_object(&mut self, field: &Field, first_seen: usize, repetition: i16) {
        for (index, child) in field.children.iter().enumerate() {
            if !self.seen[first_seen + index] && child.id != self.kafka_id {
                self.null(child, repetition);
            }
        }
        self.seen.truncate(first_seen);
    }

    /// A member without a column. A null or an empty value needs none.
    fn unknown(&mut self, parent: &Field, name: &str, scanner: &mut Scanner<'_>) -> Result<()> {
        if scanner.peek() == Some(b'n') {
            return scanner.word("null");
        }
        let text = scanner.skip()?;
        if is_empty(&mut crate::values::scanner(text))? {
            // It shows no type for a column, so only the raw value tells it from a null.
            self.keeps_raw = true;
            return Ok(());
        }

        // The note becomes the row's error only if the next attempt has no column for the member either.
        self.note(parent, Some(name), NO_COLUMN);
        if self.changes.len() < MAX_COLUMNS && self.columns.len() < MAX_COLUMNS {
            self.ask_for(infer_field(name, text)?.map(|field| SchemaChange::Add(parent.id, field)));
        }
        Ok(())
    }
}

/// Whether a member has only a former name of a column, and a later one of its object has the present name. The scanner
/// is at the member's value.
fn is_for_later_member(column: &Field, name: &str, scanner: &Scanner<'_>) -> bool {
    let present = source_name(column);
    let search = |mut scanner: Scanner<'_>| -> Result<bool> {
        loop {
            scanner.skip()?;
            if !scanner.more(b'}')? {
                return Ok(false);
            }
            if scanner.name()? == present {
                return Ok(true);
            }
        }
    };
    present != name && search(scanner.clone()).unwrap_or(false)
}

/// Appends one JSON value that is no null. Inference gives no column a time or a UUID, so those always take text.
/// `converts` allows a string to be parsed as the column's type, and any value to become a string. Returns `None` if
/// the value does not fit.
fn push_json(column: &mut Column, kind: Kind, text: &str, converts: bool) -> Option<Fit> {
    let is_own_type = match text.as_bytes().first()? {
        b'"' if converts || is_temporal(kind) || matches!(kind, Kind::String | Kind::Uuid) => {
            return push_text(column, kind, &scanner(text).string().ok()?);
        }
        b't' | b'f' => kind == Kind::Boolean,
        b'-' | b'0'..=b'9' => is_numeric(kind),
        _ => false,
    };
    if is_own_type || (converts && kind == Kind::String) { push_text(column, kind, text) } else { None }
}

/// Whether a value consists of nulls, objects and lists only. It stops at anything else.
fn is_empty(scanner: &mut Scanner<'_>) -> Result<bool> {
    let close = match scanner.peek() {
        Some(b'n') => return scanner.word("null").map(|()| true),
        Some(b'[') => b']',
        Some(b'{') => b'}',
        _ => return Ok(false),
    };
    let mut has_more = scanner.open(close)?;
    while has_more {
        if close == b'}' {
            scanner.name()?;
        }
        if !is_empty(scanner)? {
            return Ok(false);
        }
        has_more = scanner.more(close)?;
    }
    Ok(true)
}

/// No list can hold the elements of a tuple such as `["a", 1]`, so it becomes JSON text.
fn is_mixed_list(text: &str) -> bool {
    text.starts_with('[') && is_mixed(&mut scanner(text), 0, &mut Vec::new()).unwrap_or(false)
}

/// Whether the values at one depth of nested lists have several types. `types` has the first one at each depth.
fn is_mixed(scanner: &mut Scanner<'_>, depth: usize, types: &mut Vec<JsonType>) -> Result<bool> {
    let Some(found) = JsonType::of_next(scanner) else { return scanner.skip().map(|_| false) };
    if depth == types.len() {
        types.push(found);
    }
    if types[depth] != found {
        return Ok(true);
    }
    if found != JsonType::List {
        return scanner.skip().map(|_| false);
    }

    let mut has_more = scanner.open(b']')?;
    while has_more {
        if is_mixed(scanner, depth + 1, types)? {
            return Ok(true);
        }
        has_more = scanner.more(b']')?;
    }
    Ok(false)
}

/// The text with nulls in place of `NaN` and `Infinity` outside of strings. `None` if it has neither.
pub(super) fn without_nan(text: &str) -> Option<String> {
    let mut finite = String::new();
    let mut rest = text;
    while let Some(start) = rest.find(['"', 'N', 'I', '-']) {
        finite += &rest[..start];
        rest = &rest[start..];
        if let Some(after) = ["NaN", "Infinity", "-Infinity"].into_iter().find_map(|word| rest.strip_prefix(word)) {
            finite += "null";
            rest = after;
        } else {
            // A string is copied as a whole, so that its content is not replaced.
            let length = if rest.starts_with('"') { scanner(rest).skip().ok()?.len() } else { 1 };
            finite += &rest[..length];
            rest = &rest[length..];
        }
    }
    finite += rest;
    (finite != text).then_some(finite)
}

fn infer_field(name: &str, text: &str) -> Result<Option<Field>> {
    if is_mixed_list(text) { Ok(Some(Field::new(name, Kind::String))) } else { infer(name, &mut scanner(text)) }
}

/// The field for a value. `None` if it has only nulls and empty containers. Of a list, the first element with a type
/// decides; further rounds add what the others need.
fn infer(name: &str, scanner: &mut Scanner<'_>) -> Result<Option<Field>> {
    let kind = match scanner.peek() {
        Some(b'n') => scanner.word("null").map(|()| None)?,
        Some(b't' | b'f') => scanner.skip().map(|_| Some(Kind::Boolean))?,
        Some(b'"') => scanner.string().map(|_| Some(Kind::String))?,
        Some(b'[') => {
            let mut element = None;
            let mut has_more = scanner.open(b']')?;
            while has_more {
                match element {
                    None => element = infer("", scanner)?,
                    Some(_) => drop(scanner.skip()?),
                }
                has_more = scanner.more(b']')?;
            }
            return Ok(element.map(|element| Field::nested(name, Kind::List, vec![element])));
        }
        Some(b'{') => {
            let mut members = Vec::new();
            let mut has_more = scanner.open(b'}')?;
            while has_more {
                let member = infer(&scanner.name()?, scanner)?;
                members.extend(member.filter(|_| members.len() < MAX_COLUMNS));
                has_more = scanner.more(b'}')?;
            }
            return Ok((!members.is_empty()).then(|| Field::nested(name, Kind::Struct, members)));
        }
        _ => scanner.number().map(|(text, is_integer)| kind_of_number(text, is_integer).or(Some(Kind::String)))?,
    };
    Ok(kind.map(|kind| Field::new(name, kind)))
}
