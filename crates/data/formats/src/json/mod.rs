//! JSON Schema, drafts 4 to 2020-12. A schema without `$schema` is draft 7.

mod bundle;
mod data;
mod documents;
mod metered;
pub(crate) mod model;
mod outline;
pub(crate) mod pattern;

use std::sync::OnceLock;

pub(crate) use self::data::compact;
use self::documents::Documents;
use self::model::Model;
pub use self::outline::Types;
use crate::schema::{ResolvedReference, SchemaError};
use crate::tree::{Numbers, Tree};

/// A parsed JSON Schema with its references. [`crate::schema::Schema::parse`] makes one.
#[derive(Debug)]
pub struct JsonSchema {
    tree: Tree,
    /// The form in which schemas are compared for compatibility.
    pub(crate) model: Model,
    references: Vec<ResolvedReference>,
    /// Built on first use, since a registry validates no data.
    validator: OnceLock<Result<data::Compiled, SchemaError>>,
}

impl JsonSchema {
    pub(crate) fn parse(text: &str, references: &[&ResolvedReference]) -> Result<Self, SchemaError> {
        let tree = crate::tree::parse(text)?;
        // With `true`, a dynamic reference would count as all of its possible targets. Such a model is not used to
        // compare schemas.
        let follows_dynamic = false;
        let model = with_documents(text, &tree, references, |documents| Model::build(documents, follows_dynamic))?;
        Ok(Self { tree, model, references: references.iter().copied().cloned().collect(), validator: OnceLock::new() })
    }

    /// The text that the registry stores. Fractions are printed as by Java's `BigDecimal`. Normalizing sorts the keys.
    pub(crate) fn print(&self, normalize: bool) -> String {
        let mut text = String::new();
        self.tree.print(Numbers::BigDecimal, normalize, &mut text);
        text
    }

    pub(crate) fn title(&self) -> Option<&str> {
        self.tree.get("title")?.as_str()
    }
}

/// Parses the references, and calls `build` with the index that resolves `$ref` across them and the schema.
///
/// `text` and `tree` are the schema's source and its parsed JSON. The references are the other registered schemas that
/// it names. The index borrows their trees, which are local to this function, so it cannot be returned.
fn with_documents<T>(
    text: &str,
    tree: &Tree,
    references: &[&ResolvedReference],
    build: impl FnOnce(&Documents<'_>) -> Result<T, SchemaError>,
) -> Result<T, SchemaError> {
    let parse = |reference: &&ResolvedReference| {
        crate::tree::parse(&reference.text).map_err(|error| error.in_reference(&reference.name))
    };
    let trees = references.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    build(&Documents::index(text, tree, references, &trees)?)
}
