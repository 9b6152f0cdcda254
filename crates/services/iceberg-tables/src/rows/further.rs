//! Decides whether a JSON value that does not fit its column gets a further one, or becomes a null and an error.
//!
//! It is an error only if it contradicts a type that a user or its JSON Schema has declared.

use iceberg::{Field, Kind};

use super::json_type::JsonType;
use super::{Rows, sources};
use crate::values::Shape;

impl Rows {
    /// Whether a value of the type `new`, which does not fit the column with this id, gets a further one.
    #[cold]
    pub(super) fn deserves_column(&self, id: i32, new: &Field, shape: Option<&Shape>) -> bool {
        let Some(shape) = shape else { return self.has_valid_types || !self.layout.is_chosen(id) };
        let root = self.schema.root();
        let path = [vec![root], sources::path_to(root, id)].concat();
        !self.layout.is_chosen(id) && allows(shape, &path, JsonType::of(new.kind))
    }
}

/// Whether a JSON Schema leaves a field's type open, or declares this one. `path` begins with the root.
/// It continues with the columns down to the field's own. `found` is the type of the value.
fn allows(mut shape: &Shape, path: &[&Field], found: JsonType) -> bool {
    // Each pair is a column and its child. `shape` descends with them, to the schema's type for that child.
    for pair in path.windows(2) {
        let inner = match (shape.kind, pair[0].kind) {
            (Some(Kind::Struct), Kind::Struct) => {
                let name = sources::source_name(pair[1]);
                shape.children.iter().find(|member| member.name == name)
            }
            // The last child is a list's element or a map's value. A map and a struct are both objects in JSON, so a
            // map's value also describes each member of a struct column.
            (Some(Kind::List), Kind::List) | (Some(Kind::Map), Kind::Map | Kind::Struct) => shape.children.last(),
            _ => None,
        };
        // The schema does not describe this part, so any type is allowed.
        let Some(inner) = inner else { return true };
        shape = inner;
    }

    // No list column can hold mixed values such as `["a", 1]`, so such a list arrives as its JSON text. The schema
    // allows it only if it leaves the type of the innermost elements open.
    while let (Some(Kind::List), [element], JsonType::String) = (shape.kind, &shape.children[..], found) {
        shape = element;
        if shape.kind.is_some_and(|kind| kind != Kind::List) {
            return false;
        }
    }
    let has_type = |shape: &Shape| shape.kind.is_none_or(|kind| JsonType::of(kind) == found);
    has_type(shape) || shape.alternatives.iter().any(|alternative| has_type(alternative))
}
