//! Scans JSON text straight into the columns, and infers the types of members that have none.

use data::Result;
use data::json::Scanner;
use iceberg::{Field, Kind};

use super::Row;
use super::evolve::{MAX_COLUMNS, SchemaChange};
use super::scalar::{kind_of_number, push_number};
use crate::values::{VALUE_COLUMN, scanner};

pub(super) const OTHER_TYPE: &str = "the value has another type, or the column cannot hold it exactly";
pub(super) const NO_COLUMN: &str =
    "it has no column: it is empty or recursive, its name is taken, or the table is full";

impl Row<'_> {
    pub(super) fn json_root(&mut self, root: &Field, text: &str) -> Result<()> {
        let mut scanner = scanner(text);
        if scanner.peek() == Some(b'{') {
            self.object(root, &mut scanner, 0)?;
        } else {
            let column = root.child(VALUE_COLUMN);
            match column {
                Some(field) => self.json(field, &mut scanner, 0)?,
                None => self.unknown(root, VALUE_COLUMN, &mut scanner)?,
            }
            let kafka_id = self.kafka_id;
            let others = root.children.iter().filter(|it| it.name != VALUE_COLUMN && it.id != kafka_id);
            others.for_each(|field| self.null(field, 0));
        }
        scanner.finish()
    }

    #[inline]
    fn json(&mut self, field: &Field, scanner: &mut Scanner<'_>, repetition: i16) -> Result<()> {
        let column = &mut self.columns[field.columns.start];
        match (scanner.peek(), field.kind) {
            (Some(b'"'), Kind::String) => column.push_bytes(scanner.string()?.as_bytes()),
            (Some(b'-' | b'0'..=b'9'), kind) => {
                let (text, is_integer) = scanner.number()?;
                if push_number(column, kind, text).is_none() {
                    return self.other_number(field, kind_of_number(text, is_integer), repetition);
                }
            }
            (Some(b't'), Kind::Boolean) => scanner.word("true").map(|()| column.push_word(1))?,
            (Some(b'f'), Kind::Boolean) => scanner.word("false").map(|()| column.push_word(0))?,
            (Some(b'n'), _) => return scanner.word("null").map(|()| self.null(field, repetition)),
            (Some(b'{'), Kind::Struct) => return self.object(field, scanner, repetition),
            (Some(b'['), Kind::List) => return self.items(field, scanner, b']', repetition),
            (Some(b'{'), Kind::Map) if field.children[0].kind == Kind::String => {
                return self.items(field, scanner, b'}', repetition);
            }
            _ => return scanner.skip().and_then(|_| self.reject(field, repetition, OTHER_TYPE)),
        }
        column.push_levels(field.definition, repetition);
        Ok(())
    }

    #[cold]
    fn other_number(&mut self, field: &Field, needed: Option<Kind>, repetition: i16) -> Result<()> {
        let is_new_long = field.kind == Kind::Long && field.id > self.last_written_id;
        let needed = needed.filter(|kind| kind.includes(field.kind) || (is_new_long && *kind == Kind::Double));
        if let Some(kind) = needed.filter(|kind| *kind != field.kind && self.changes.len() < MAX_COLUMNS) {
            self.changes.push(SchemaChange::Widen(field.id, kind));
        }
        self.reject(field, repetition, OTHER_TYPE)
    }

    /// The elements of a list, or the entries of a map.
    fn items(&mut self, field: &Field, scanner: &mut Scanner<'_>, close: u8, mut repetition: i16) -> Result<()> {
        let mut has_more = scanner.open(close)?;
        if !has_more {
            self.levels(field, field.definition, repetition);
        }
        while has_more {
            self.count_item()?;
            if let [key, _] = &field.children[..] {
                let column = &mut self.columns[key.columns.start];
                column.push_bytes(scanner.name()?.as_bytes());
                column.push_levels(key.definition, repetition);
            }
            self.json(&field.children[field.children.len() - 1], scanner, repetition)?;
            repetition = field.depth + 1;
            has_more = scanner.more(close)?;
        }
        Ok(())
    }

    fn object(&mut self, field: &Field, scanner: &mut Scanner<'_>, repetition: i16) -> Result<()> {
        let (children, first) = (&field.children, self.seen.len());
        self.seen.resize(first + children.len(), false);
        // Members mostly come in the order of the columns.
        let mut next = 0;
        let mut has_more = scanner.open(b'}')?;
        while has_more {
            let name = scanner.name()?;
            let found = (next..children.len()).chain(0..next).find(|index| children[*index].name == name);
            match found.filter(|index| children[*index].id != self.kafka_id) {
                Some(index) if self.seen[first + index] => {
                    scanner.skip()?;
                    self.note(&children[index], None, "the object has this name twice");
                }
                Some(index) => {
                    self.seen[first + index] = true;
                    next = index + 1;
                    self.json(&children[index], scanner, repetition)?;
                }
                None => self.unknown(field, &name, scanner)?,
            }
            has_more = scanner.more(b'}')?;
        }
        for (index, child) in children.iter().enumerate() {
            if !self.seen[first + index] && child.id != self.kafka_id {
                self.null(child, repetition);
            }
        }
        self.seen.truncate(first);
        Ok(())
    }

    /// A member without a column. A null needs none.
    fn unknown(&mut self, parent: &Field, name: &str, scanner: &mut Scanner<'_>) -> Result<()> {
        if scanner.peek() == Some(b'n') {
            return scanner.word("null");
        }
        self.note(parent, Some(name), NO_COLUMN);
        if self.changes.len() >= MAX_COLUMNS || self.columns.len() >= MAX_COLUMNS {
            return scanner.skip().map(drop);
        }
        self.changes.extend(infer(name, scanner)?.map(|field| SchemaChange::Add(parent.id, field)));
        Ok(())
    }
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
        _ => scanner.number().map(|(text, is_integer)| kind_of_number(text, is_integer))?,
    };
    Ok(kind.map(|kind| Field::new(name, kind)))
}
