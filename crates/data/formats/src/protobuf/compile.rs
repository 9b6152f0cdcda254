//! Compiles Protobuf text with its imports. They come from the references and the built-in files, never from disk.

use std::collections::HashMap;

use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use protox::file::{FileResolver, GoogleFileResolver};

use super::link::{self, Linker};
use super::parse::parse;
use super::print::{self, Style};
use super::{ProtobufSchema, builtin};
use crate::schema::limits::MAX_REFERENCE_DEPTH;
use crate::schema::{ResolvedReference, SchemaError};

/// The file name of the schema itself, which Confluent's registry also uses.
const ROOT: &str = "default";
const META: &str = "confluent/meta.proto";
/// The field number of a file's imports in descriptor.proto.
const DEPENDENCY: i32 = 3;

/// Parses a schema, links it after all its imports, and keeps the text that the registry stores.
pub(super) fn compile(text: &str, references: &[&ResolvedReference]) -> Result<ProtobufSchema, SchemaError> {
    let root = parse(ROOT, text)?;
    // The text is printed first, so that it lacks the import that `with_meta_import` may add.
    let stored = print::print(&root, Style::AsWritten);
    let root = with_meta_import(root, text);
    let mut files = Files { references, linker: Linker::default(), depths: HashMap::new(), chain: Vec::new() };
    files.add_imports(&root)?;
    // The linker returns the descriptor for clients, and keeps the one for the codecs in `finished`.
    let descriptor = files.linker.add(root)?.encode_to_vec();
    let file = files.linker.finished.get_file_by_name(ROOT);
    let file = file.ok_or_else(|| SchemaError::new("the compiled descriptor is invalid"))?;
    Ok(ProtobufSchema { file, descriptor, text: stored })
}

/// The paths that the text of a Protobuf file imports, except those of the built-in files. Each needs a reference.
pub fn imports(text: &str) -> Result<Vec<String>, SchemaError> {
    let is_built_in = |name: &str| GoogleFileResolver::new().open_file(name).is_ok() || builtin::source(name).is_some();
    let mut names = parse(ROOT, text)?.dependency;
    names.retain(|name| !is_built_in(name));
    Ok(names)
}

/// Confluent's converter uses options such as `confluent.field_meta` without importing their file.
/// This adds the import if the text uses one.
fn with_meta_import(mut file: FileDescriptorProto, text: &str) -> FileDescriptorProto {
    let is_used = ["file", "message", "field", "enum", "enum_value"]
        .iter()
        .any(|kind| text.contains(&format!("confluent.{kind}_meta)")));
    if is_used && !file.dependency.iter().any(|import| import == META) {
        file.dependency.push(META.to_owned());
    }
    file
}

struct Files<'a> {
    references: &'a [&'a ResolvedReference],
    linker: Linker,
    /// The length of the longest chain of imports of each added file.
    depths: HashMap<String, usize>,
    /// The files whose imports are being added.
    chain: Vec<String>,
}

impl Files<'_> {
    /// Links the imports of `file`, transitively, but not the file itself. To link a file is to resolve its type names
    /// and add it to `linker`. Fails on a cycle, on a missing import, and on imports that nest too deeply.
    fn add_imports(&mut self, file: &FileDescriptorProto) -> Result<(), SchemaError> {
        let too_deep = || SchemaError::new(format!("imports nest deeper than the limit of {MAX_REFERENCE_DEPTH}"));
        self.chain.push(file.name().to_owned());
        let mut depth = 0;

        for (index, import) in (0..).zip(&file.dependency) {
            if self.chain.contains(import) {
                let chain = self.chain.join(" -> ");
                return Err(SchemaError::new(format!("the imports form a cycle: {chain} -> {import}")));
            }
            if self.chain.len() > MAX_REFERENCE_DEPTH {
                return Err(too_deep());
            }
            // A file in `depths` is already linked. `add` links any other, and is false if it does not exist.
            // `in_reference` attributes an error to the innermost imported file that has caused it.
            if !self.depths.contains_key(import) && !self.add(import).map_err(|error| error.in_reference(import))? {
                // This is the line and column of the import statement.
                let position = link::position(file.source_code_info.as_ref(), &[DEPENDENCY, index]);
                let reason = format!("import '{import}' not found; add a reference with that name");
                return Err(SchemaError { position, ..SchemaError::new(reason) });
            }
            depth = depth.max(self.depths.get(import).map_or(0, |depth| depth + 1));
        }

        self.depths.extend(self.chain.pop().map(|name| (name, depth)));
        // `chain` does not cover imports that were linked earlier, so their recorded depths are checked too.
        if depth > MAX_REFERENCE_DEPTH { Err(too_deep()) } else { Ok(()) }
    }

    /// Links one of Google's files, a reference or a built-in file, in this order of preference, with its imports.
    /// Returns whether the file exists.
    fn add(&mut self, name: &str) -> Result<bool, SchemaError> {
        // The JSON mapping relies on the real definitions of Google's types, so a reference cannot replace them.
        if let Ok(file) = GoogleFileResolver::new().open_file(name) {
            self.add_imports(file.file_descriptor_proto())?;
            return self.linker.add_linked(file.into()).map(|()| true);
        }
        let referenced =
            self.references.iter().find(|reference| reference.name == name).map(|reference| reference.text.clone());
        let Some(text) = referenced.or_else(|| builtin::source(name)) else { return Ok(false) };
        let file = with_meta_import(parse(name, &text)?, &text);
        self.add_imports(&file)?;
        self.linker.add(file).map(|_| true)
    }
}
