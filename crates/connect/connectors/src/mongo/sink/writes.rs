//! The statements of the commands `insert`, `update` and `delete`. A record's data never becomes an operator.

use connect_api::{Error, Result};
use mongodb::bson::{Bson, Document, RawDocument, RawDocumentBuf, Timestamp, doc};

use crate::mongo::{ID, encode};

/// The server's limit on a document, and half of the 16 KiB that a command may have beyond it.
const MAX_STATEMENT_BYTES: usize = (16 << 20) + (8 << 10);

/// The name of a command, and of its list of statements.
pub(super) type Command = (&'static str, &'static str);
pub(super) const INSERT: Command = ("insert", "documents");
pub(super) const UPDATE: Command = ("update", "updates");
pub(super) const DELETE: Command = ("delete", "deletes");

#[derive(Clone)]
pub(super) struct Write {
    pub command: Command,
    pub statement: RawDocumentBuf,
    /// Whether it updates only the paths that a change event names. In a replay, it can meet a document in which they
    /// no longer exist.
    pub is_delta: bool,
    /// It replaces or deletes its document, so the earlier writes of that document have no effect.
    pub is_whole: bool,
    /// Whether a top-level field is the timestamp 0, which the server by default replaces by the current time.
    pub has_zero_timestamp: bool,
}

/// A query for the documents with these fields.
fn equal(fields: Document) -> Result<Document> {
    if fields.is_empty() || fields.keys().any(|name| name.starts_with('$')) {
        return Err(Error::data("the document's key is empty, or has a name that starts with `$`"));
    }
    // Without `$eq`, the server would read a value such as `{"$gt": 0}` as an operator.
    Ok(fields.into_iter().map(|(name, value)| (name, doc! {"$eq": value}.into())).collect())
}

/// Whether a top-level field is the BSON timestamp 0.
fn has_zero_timestamp(document: &Document) -> bool {
    document.values().any(|value| *value == Bson::Timestamp(Timestamp { time: 0, increment: 0 }))
}

impl Write {
    fn new(command: Command, statement: &Document) -> Result<Write> {
        let has_zero_timestamp = has_zero_timestamp(statement);
        let statement = encode(statement)?;
        if statement.as_bytes().len() > MAX_STATEMENT_BYTES {
            return Err(Error::data("the document exceeds MongoDB's limit of 16 MiB"));
        }
        Ok(Write { command, statement, is_delta: false, is_whole: command == DELETE, has_zero_timestamp })
    }

    /// An insert of the document. It moves `_id` to the front, as the server does.
    pub(super) fn insert(mut document: Document) -> Result<Write> {
        let id = document.remove(ID).map(|id| (ID.to_owned(), id));
        Write::new(INSERT, &id.into_iter().chain(document).collect())
    }

    /// Replaces the document that has the fields of `key`, or inserts it.
    pub(super) fn replace(key: Document, document: Document) -> Result<Write> {
        // `Write::new` looks for the timestamp 0 only at the top level of the statement, and an update nests the
        // document below that.
        let has_zero_timestamp = has_zero_timestamp(&document);
        // The server would read a name with `$` as an operator, so such a document goes into a pipeline as a literal.
        let replacement = match document.keys().any(|name| name.starts_with('$')) {
            true => Bson::from(vec![doc! {"$replaceWith": {"$literal": document}}]),
            false => Bson::from(document),
        };
        let upsert = true;
        Ok(Write { has_zero_timestamp, is_whole: true, ..Write::update(key, replacement, upsert)? })
    }

    pub(super) fn update(key: Document, update: impl Into<Bson>, upsert: bool) -> Result<Write> {
        Write::new(UPDATE, &doc! {"q": equal(key)?, "u": update.into(), "upsert": upsert})
    }

    /// An update of some paths. It is no upsert, because the paths alone would make an incomplete document.
    pub(super) fn delta(key: Document, update: Document) -> Result<Write> {
        Ok(Write { is_delta: true, ..Write::update(key, update, false)? })
    }

    pub(super) fn delete(key: Document) -> Result<Write> {
        Write::new(DELETE, &doc! {"q": equal(key)?, "limit": 1})
    }

    /// The query that selects the write's document. An insert has none.
    pub(super) fn query(&self) -> Option<&RawDocument> {
        self.statement.get_document("q").ok().filter(|_| self.command != INSERT)
    }

    /// The same write with an expression in its query.
    pub(super) fn with_condition(&self, expression: &Document) -> Result<Write> {
        let mut statement = Document::try_from(&self.statement).map_err(Error::failed)?;
        statement.get_document_mut("q").map_err(Error::failed)?.insert("$expr", expression);
        Ok(Write { statement: encode(&statement)?, ..*self })
    }

    /// One delta for each path of this one.
    pub(super) fn split(&self) -> Result<Vec<Write>> {
        let statement = Document::try_from(&self.statement).map_err(Error::data)?;
        let mut parts = Vec::new();
        for (operator, paths) in statement.get_document("u").map_err(Error::data)? {
            for (path, value) in paths.as_document().into_iter().flatten() {
                let part = doc! {"q": statement.get("q"), "u": {operator: {path: value}}};
                parts.push(Write { is_delta: true, ..Write::new(UPDATE, &part)? });
            }
        }
        Ok(parts)
    }
}
