//! Finds the files that a Protobuf schema imports, and registers them as Confluent's serializers do: each under its path.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use formats::client::{Client, Definition, Reference};
use formats::schema::limits::{MAX_REFERENCE_DEPTH, MAX_REFERENCES};
use formats::schema::{ResolvedReference, SchemaType};
use terminal::exit::Failure;

/// An import such as `shop/money.proto` starts at the root of the packages, which is at most this far above the schema.
const MAX_PARENTS: usize = 6;

/// The files that a schema imports, directly or not.
#[derive(Default)]
pub(crate) struct Imports {
    /// Each file comes after those that it imports.
    files: Vec<Import>,
    /// The names that the schema itself imports.
    direct: Vec<String>,
    /// The import names that were visited. Skipping them ends a cycle, which the compiler then reports.
    seen: Vec<String>,
}

struct Import {
    name: String,
    text: String,
    imports: Vec<String>,
}

impl Imports {
    /// Reads the imports of the schema in `file`. Other formats have none.
    pub(crate) fn of(file: &Path, definition: &Definition) -> Result<Imports, Failure> {
        let mut imports = Imports::default();
        if definition.schema_type == SchemaType::Protobuf {
            let file = std::path::absolute(file)?;
            // An error is left to the compiler, which reports bad syntax and also accepts a descriptor in Base64.
            imports.direct = formats::protobuf::imports(&definition.schema).unwrap_or_default();
            // The schema is both the root and the importer, at depth 0.
            imports.add_all(&imports.direct.clone(), &file, &file, 0)?;
        }
        Ok(imports)
    }

    /// Reads the files with these names, and those that they import. `root` is the schema's file, and `importer` is the
    /// file whose imports `names` are.
    /// `depth` counts the imports that lead from `root` to `importer`.
    fn add_all(&mut self, names: &[String], root: &Path, importer: &Path, depth: usize) -> Result<(), Failure> {
        for name in names {
            if self.seen.contains(name) {
                continue;
            }
            // These are the limits of the schema compiler on the references of one schema.
            if self.seen.len() >= MAX_REFERENCES || depth >= MAX_REFERENCE_DEPTH {
                let limits = format!("{MAX_REFERENCES} files or {MAX_REFERENCE_DEPTH} levels");
                return Err(Failure::new(format!("the imports exceed the limit of {limits}")));
            }
            self.seen.push(name.clone());

            let path = find(name, root, importer)?;
            let text = super::file::read(&path, Some(SchemaType::Protobuf))?.schema;
            // The list omits built-in files, such as `google/protobuf/timestamp.proto`, which need no reference.
            let imports = formats::protobuf::imports(&text).map_err(|error| Failure::from(error).about(name))?;
            self.add_all(&imports, root, &path, depth + 1)?;
            self.files.push(Import { name: name.clone(), text, imports });
        }
        Ok(())
    }

    /// The files as the compiler takes them.
    pub(crate) fn texts(&self) -> Vec<ResolvedReference> {
        self.files.iter().map(|file| ResolvedReference { name: file.name.clone(), text: file.text.clone() }).collect()
    }

    /// Registers the files in the context of the schema's `subject`, and returns the schema's references.
    pub(crate) async fn register(&self, client: &Client, subject: Option<&str>) -> Result<Vec<Reference>, Failure> {
        // A subject in a context has the form `:.CONTEXT:NAME`.
        let context = subject.and_then(|subject| subject.strip_prefix(":.")?.split_once(':'));
        let prefix = context.map(|(name, _)| format!(":.{name}:")).unwrap_or_default();
        let mut registered: BTreeMap<&str, Reference> = BTreeMap::new();
        let references_to = |names: &[String], registered: &BTreeMap<&str, Reference>| -> Vec<Reference> {
            names.iter().filter_map(|name| registered.get(name.as_str()).cloned()).collect()
        };
        for file in &self.files {
            let subject = format!("{prefix}{}", file.name);
            let mut definition = Definition::new(SchemaType::Protobuf, &file.text);
            definition.references = references_to(&file.imports, &registered);
            let version = version_of(client, &subject, &definition).await;
            let version =
                version.map_err(|error| Failure::from(error).about(format_args!("the import {}", file.name)))?;
            registered.insert(&file.name, Reference { name: file.name.clone(), subject, version });
        }
        Ok(references_to(&self.direct, &registered))
    }
}

/// Registers a schema, and returns its version in the subject. Older registries return none, so it is then looked up.
async fn version_of(client: &Client, subject: &str, definition: &Definition) -> Result<i32, formats::Error> {
    let normalize = false;
    match client.register(subject, definition, normalize).await?.version {
        Some(version) => Ok(version),
        None => Ok(client.lookup(subject, definition, normalize).await?.version),
    }
}

/// Looks beside the schema, beside the importing file, and for a path with a directory also above the schema.
fn find(name: &str, root: &Path, importer: &Path) -> Result<PathBuf, Failure> {
    let shown = terminal::visible(name);
    if !Path::new(name).components().all(|component| matches!(component, Component::Normal(_))) {
        return Err(Failure::new(format!("the import '{shown}' must be a relative path without `.` and `..`")));
    }
    // The first two ancestors are the schema's file and its own directory.
    let above = root.ancestors().skip(2).take(if name.contains('/') { MAX_PARENTS } else { 0 });
    let directories = root.parent().into_iter().chain(importer.parent()).chain(above);
    directories.map(|directory| directory.join(name)).find(|path| path.is_file()).ok_or_else(|| {
        Failure::new(format!(
            "the import '{shown}' was not found; put it at {}, or register the schema with `vltava schemas register \
             --reference` and use --subject",
            root.with_file_name(name).display()
        ))
    })
}
