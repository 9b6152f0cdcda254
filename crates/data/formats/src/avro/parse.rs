//! Parses and validates Avro schemas by the rules of Apache Avro's Java parser.

use std::collections::{HashMap, HashSet};

use super::schema::{AvroSchema, Enum, Field, Fixed, Kind, Logical, Name, Node, NodeId, Record};
use crate::schema::limits::{MAX_COMPARISON_STEPS, MAX_JSON_NESTING, MAX_NAME_BYTES, MAX_TOTAL_NAME_BYTES};
use crate::schema::{Origin, ResolvedReference, SchemaError};
use crate::tree::{self, Members, Tree, Value};

const TYPE_ATTRIBUTES: &[&str] =
    &["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "items", "values", "size"];
const FIELD_ATTRIBUTES: &[&str] = &["name", "type", "doc", "default", "order", "aliases"];

type Parsed<T> = Result<T, SchemaError>;

impl AvroSchema {
    /// Parses `text` after its references, whose named types it may use.
    pub(crate) fn parse(text: &str, references: &[&ResolvedReference], origin: Origin) -> Parsed<Self> {
        let mut parser = Parser::default();
        for reference in references {
            parser.document(&reference.text).map_err(|error| error.in_reference(&reference.name))?;
        }
        let root = parser.document(text)?;
        let schema = Self { nodes: parser.nodes, root, first_own: parser.first_own };

        // The stored text defines each type at its first use, so it can nest deeper than this text.
        // A schema whose stored text, here without normalization, could not be parsed again is rejected.
        if parser.has_forward_references && tree::parse(&schema.print(false)).is_err() {
            return Err(SchemaError::new(format!(
                "with each type defined at its first use, the schema nests deeper than the limit of {MAX_JSON_NESTING}"
            )));
        }
        // Only a schema that is about to be registered is checked. Older registries have stored invalid defaults.
        if origin == Origin::New {
            schema.check_defaults(text)?;
        }
        Ok(schema)
    }

    /// Checks the field defaults of the schema's own records, which follow the nodes of its references.
    fn check_defaults(&self, text: &str) -> Parsed<()> {
        let mut steps = 0;
        for node in &self.nodes[self.first_own..] {
            let Kind::Record(record) = &node.kind else { continue };
            for field in &record.fields {
                let Some(default) = &field.default else { continue };
                if !self.is_valid_default(field.node, default, &mut steps) {
                    let reason = if steps > MAX_COMPARISON_STEPS {
                        format!("checking the defaults takes more than {MAX_COMPARISON_STEPS} steps")
                    } else {
                        let value = default.excerpt();
                        let expected = self.describe(field.node);
                        format!("the default {value} of the field {:?} is not of the type {expected}", field.name)
                    };
                    return Err(SchemaError::at(text, default.at, reason));
                }
            }
        }
        Ok(())
    }

    /// Whether the JSON `value` is a valid default of the type `id`. `steps` counts the work for all defaults of the
    /// schema, and the result is false once it exceeds its limit. Without a limit, nested unions could take exponential
    /// time, because each branch is tried on the same value.
    fn is_valid_default(&self, id: NodeId, value: &Tree, steps: &mut usize) -> bool {
        *steps += 1;
        match (&self.node(id).kind, &value.value) {
            _ if *steps > MAX_COMPARISON_STEPS => false,
            (Kind::Null, Value::Null) | (Kind::Boolean, Value::Bool(_)) => true,
            (Kind::Int, Value::Number(digits)) => digits.parse::<i32>().is_ok(),
            (Kind::Long, Value::Number(digits)) => digits.parse::<i64>().is_ok(),
            (Kind::Float | Kind::Double, Value::Number(_)) => true,
            // A string can express what a JSON number cannot, such as `NaN` or `Infinity`.
            (Kind::Float | Kind::Double, Value::String(text)) => java_float(text).is_some(),
            // As in Java's parser, the string need not be a symbol of the enum, or have the size of the fixed.
            (Kind::String | Kind::Bytes | Kind::Fixed(_) | Kind::Enum(_), Value::String(_)) => true,
            (Kind::Array(inner), Value::Array(items)) => {
                items.iter().all(|item| self.is_valid_default(*inner, item, steps))
            }
            (Kind::Map(inner), Value::Object(members)) => {
                members.values().all(|item| self.is_valid_default(*inner, item, steps))
            }
            // The default may fit any branch, and not only the first.
            (Kind::Union(branches), _) => branches.iter().any(|branch| self.is_valid_default(*branch, value, steps)),
            (Kind::Record(record), Value::Object(members)) => {
                // Each field is a step, because the loop also visits those that the value leaves out.
                *steps += record.fields.len();
                record.fields.iter().all(|field| match members.get(&field.name) {
                    Some(member) => self.is_valid_default(field.node, member, steps),
                    // The field's own default fills the gap. It is not checked here, because `check_defaults` visits
                    // the fields itself.
                    None => field.default.is_some(),
                })
            }
            _ => false,
        }
    }
}

/// Collects the types of a schema and of its references in one list of nodes. Each of these texts is a document.
#[derive(Default)]
struct Parser<'a> {
    text: &'a str,
    nodes: Vec<Node>,
    names: HashMap<String, NodeId>,
    /// The types that have been used but not defined yet, each with its reserved node and its first use.
    undefined: HashMap<String, (NodeId, Tree)>,
    has_forward_references: bool,
    /// The named types whose definitions have ended.
    complete: HashSet<NodeId>,
    /// The first node of the current document.
    first_own: usize,
    /// The length of all full names and aliases so far.
    name_bytes: usize,
}

impl<'a> Parser<'a> {
    /// Parses one document and returns its root. Fails at the first use of a type that is still undefined at its end.
    fn document(&mut self, text: &'a str) -> Parsed<NodeId> {
        self.text = text;
        self.first_own = self.nodes.len();
        let no_namespace = "";
        let root = self.schema(&tree::parse_with_comments(text)?, no_namespace)?;
        match self.undefined.values().map(|(_, used)| used).min_by_key(|used| used.at) {
            Some(used) => {
                Err(self.error(used, format!("unknown type {}; define it, or add a reference", used.excerpt())))
            }
            None => Ok(root),
        }
    }

    fn error(&self, at: &Tree, reason: impl Into<String>) -> SchemaError {
        SchemaError::at(self.text, at.at, reason)
    }

    fn required<'t>(&self, object: &'t Tree, key: &str) -> Parsed<&'t Tree> {
        object.get(key).ok_or_else(|| self.error(object, format!("the attribute {key:?} is missing")))
    }

    fn string<'t>(&self, tree: &'t Tree, what: &str) -> Parsed<&'t str> {
        tree.as_str().ok_or_else(|| self.error(tree, format!("{what} must be a string, not {}", tree.excerpt())))
    }

    fn array<'t>(&self, tree: &'t Tree, what: &str) -> Parsed<&'t [Tree]> {
        tree.as_array().ok_or_else(|| self.error(tree, format!("{what} must be an array, not {}", tree.excerpt())))
    }

    fn check_identifier(&self, at: &Tree, name: &str) -> Parsed<()> {
        let is_valid = name.starts_with(|c: char| c.is_alphabetic() || c == '_')
            && name.chars().all(|c| c.is_alphanumeric() || c == '_');
        if is_valid {
            return Ok(());
        }
        Err(self.error(
            at,
            format!("{} is not a valid name: use letters, digits and '_', and no digit first", at.excerpt()),
        ))
    }

    /// Appends a node. The attributes of `definition` that Avro does not define become its properties.
    fn add(&mut self, kind: Kind, definition: &Tree) -> NodeId {
        let mut properties = other_attributes(definition, TYPE_ATTRIBUTES);
        // An enum keeps its default in `Kind::Enum`, so that is not a property.
        if matches!(kind, Kind::Enum(_)) {
            properties.shift_remove("default");
        }
        let logical = Logical::of(&kind, &properties);
        self.nodes.push(Node { kind, logical, doc: None, aliases: Vec::new(), properties });
        NodeId(self.nodes.len() - 1)
    }

    /// Parses a type: a union, a name, or an object. `namespace` applies to names that have none.
    fn schema(&mut self, tree: &Tree, namespace: &str) -> Parsed<NodeId> {
        let type_name = match &tree.value {
            Value::Array(branches) => return self.union(tree, branches, namespace),
            Value::String(name) => name,
            Value::Object(_) => self.string(self.required(tree, "type")?, "\"type\"")?,
            _ => return Err(self.error(tree, format!("expected a type, found {}", tree.excerpt()))),
        };
        // Complex types need the object form. A bare word that is not a primitive refers to a named type.
        let kind = match (type_name, tree.as_object().is_some()) {
            ("record" | "error" | "enum" | "fixed", true) => return self.named(tree, type_name, namespace),
            ("array", true) => Kind::Array(self.schema(self.required(tree, "items")?, namespace)?),
            ("map", true) => Kind::Map(self.schema(self.required(tree, "values")?, namespace)?),
            _ => match Kind::primitive(type_name) {
                Some(kind) => kind,
                None => return self.lookup(tree.get("type").unwrap_or(tree), type_name, namespace),
            },
        };
        Ok(self.add(kind, tree))
    }

    /// Parses a record, an enum or a fixed, and returns the id of its first definition.
    /// Java's parser accepts a second definition of a type if it equals the first.
    fn named(&mut self, tree: &Tree, type_name: &str, namespace: &str) -> Parsed<NodeId> {
        let id = match type_name {
            "enum" => self.enumeration(tree, namespace)?,
            "fixed" => self.fixed(tree, namespace)?,
            _ => self.record(tree, type_name == "error", namespace)?,
        };

        let name = self.nodes[id.0].label();
        let first = self.names.get(name).copied().unwrap_or(id);
        // The first definition must have ended before it can be compared, so a record cannot be redefined within
        // itself.
        if first == id {
            self.complete.insert(id);
        } else if self.complete.contains(&first) && self.is_equal(first, id) {
            // Nothing refers to this node. Without its name, it does not count as another type.
            self.nodes[id.0].kind = Kind::Null;
        } else {
            return Err(self.error(tree, format!("the type {name} is defined twice, in different ways")));
        }
        Ok(first)
    }

    /// Whether two definitions are equal, apart from their docs and aliases.
    fn is_equal(&self, a: NodeId, b: NodeId) -> bool {
        // Nested named types are compared by id, which also ends the recursion of a recursive type.
        let same = |a: &NodeId, b: &NodeId| a == b || self.nodes[a.0].name().is_none() && self.is_equal(*a, *b);
        let same_field = |(a, b): (&Field, &Field)| {
            (&a.name, a.default_json(), a.order) == (&b.name, b.default_json(), b.order) && same(&a.node, &b.node)
        };
        let a = &self.nodes[a.0];
        let b = &self.nodes[b.0];
        let is_same_kind = match (&a.kind, &b.kind) {
            (Kind::Enum(a), Kind::Enum(b)) => a.symbols == b.symbols,
            (Kind::Fixed(a), Kind::Fixed(b)) => a.size == b.size,
            (Kind::Array(a), Kind::Array(b)) | (Kind::Map(a), Kind::Map(b)) => same(a, b),
            (Kind::Union(a), Kind::Union(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b)),
            (Kind::Record(a), Kind::Record(b)) => {
                a.fields.len() == b.fields.len() && a.fields.iter().zip(&b.fields).all(same_field)
            }
            (a, b) => a.type_name() == b.type_name(),
        };
        is_same_kind && a.properties().collect::<HashSet<_>>() == b.properties().collect::<HashSet<_>>()
    }

    /// Resolves a name in `namespace`, or else as it is given.
    /// A type that is not defined yet gets a node with its name, which the definition replaces.
    fn lookup(&mut self, at: &Tree, given: &str, namespace: &str) -> Parsed<NodeId> {
        let name = Name::new(given, namespace);
        let defined = self.names.get(name.full()).or_else(|| self.names.get(given));
        if let Some(id) = defined.or_else(|| self.undefined.get(name.full()).map(|(id, _)| id)) {
            return Ok(*id);
        }
        self.count_name(&name, at)?;
        // The empty fixed is only a placeholder that carries the name.
        let id = self.add(Kind::Fixed(Fixed { name: name.clone(), size: 0 }), at);
        self.undefined.insert(name.full().to_owned(), (id, at.clone()));
        self.has_forward_references = true;
        Ok(id)
    }

    fn union(&mut self, tree: &Tree, branches: &[Tree], namespace: &str) -> Parsed<NodeId> {
        let mut ids = Vec::new();
        // A label is a type's full name, or a word such as `long`. It identifies the branch, so it must be unique.
        let mut labels = HashSet::new();
        for branch in branches {
            if branch.as_array().is_some() {
                return Err(self.error(branch, "a union cannot directly contain a union"));
            }
            let id = self.schema(branch, namespace)?;
            let label = self.nodes[id.0].label();
            if !labels.insert(label.to_owned()) {
                return Err(self.error(branch, format!("the union contains {label} twice")));
            }
            ids.push(id);
        }
        Ok(self.add(Kind::Union(ids), tree))
    }

    /// The validated name of a definition. Without a namespace of its own, it is in `enclosing`.
    fn name(&self, tree: &Tree, enclosing: &str) -> Parsed<Name> {
        let given = self.required(tree, "name")?;
        let namespace = tree.get("namespace").and_then(Tree::as_str).unwrap_or(enclosing);
        let name = Name::new(self.string(given, "\"name\"")?, namespace);
        self.check_identifier(given, name.short())?;
        if name.full().len() > MAX_NAME_BYTES {
            return Err(self.error(given, format!("the full name is longer than the limit of {MAX_NAME_BYTES} bytes")));
        }
        if Kind::primitive(name.full()).is_some() {
            return Err(self.error(given, format!("the primitive type {} cannot be redefined", name.full())));
        }
        Ok(name)
    }

    fn aliases<'t>(&self, tree: &'t Tree) -> Parsed<Vec<&'t str>> {
        let Some(aliases) = tree.get("aliases") else { return Ok(Vec::new()) };
        let aliases = self.array(aliases, "\"aliases\"")?.iter().map(|alias| self.string(alias, "an alias"));
        Ok(aliases.collect::<Parsed<indexmap::IndexSet<_>>>()?.into_iter().collect())
    }

    /// Adds a named type. A document may repeat a type of an earlier one, since two references can share a type.
    fn define(&mut self, name: &Name, kind: Kind, tree: &Tree) -> Parsed<NodeId> {
        let mut id = self.add(kind, tree);
        // This document has already defined the name. The node stays unregistered, and `named` compares the two.
        if self.names.get(name.full()).is_some_and(|earlier| earlier.0 >= self.first_own) {
            return Ok(id);
        }
        // Earlier uses refer to the reserved node. `swap_remove` moves the new node, which is the last, into its place.
        if let Some((reserved, _)) = self.undefined.remove(name.full()) {
            self.nodes.swap_remove(reserved.0);
            id = reserved;
        }

        self.names.insert(name.full().to_owned(), id);
        self.nodes[id.0].doc = doc(tree);
        self.count_name(name, tree)?;
        for alias in self.aliases(tree)? {
            let alias = Name::new(alias, name.namespace());
            self.count_name(&alias, tree)?;
            self.nodes[id.0].aliases.push(alias);
        }
        Ok(id)
    }

    /// Counts a name against the limit on all names. Each repeats its namespace, so they can be far larger than the
    /// text.
    fn count_name(&mut self, name: &Name, at: &Tree) -> Parsed<()> {
        self.name_bytes += name.full().len();
        if self.name_bytes <= MAX_TOTAL_NAME_BYTES {
            return Ok(());
        }
        let what = "the names and aliases, each with its namespace,";
        Err(self.error(at, format!("{what} exceed the limit of {MAX_TOTAL_NAME_BYTES} bytes")))
    }

    /// Parses a record. `is_error` is set for Avro's type `error`, which is a record under another keyword.
    fn record(&mut self, tree: &Tree, is_error: bool, enclosing: &str) -> Parsed<NodeId> {
        let name = self.name(tree, enclosing)?;
        // The record is defined before its fields are parsed, so that they can refer to it.
        let id = self.define(&name, Kind::Record(Record { name: name.clone(), fields: Vec::new(), is_error }), tree)?;

        let mut fields = Vec::new();
        let mut names = HashSet::new();
        for definition in self.array(self.required(tree, "fields")?, "\"fields\"")? {
            let field = self.field(definition, name.namespace())?;
            if !names.insert(field.name.clone()) {
                return Err(self.error(definition, format!("{} has two fields named {:?}", name.full(), field.name)));
            }
            fields.push(field);
        }
        self.nodes[id.0].kind = Kind::Record(Record { name, fields, is_error });
        Ok(id)
    }

    fn field(&mut self, tree: &Tree, namespace: &str) -> Parsed<Field> {
        let given = self.required(tree, "name")?;
        let name = self.string(given, "\"name\"")?;
        self.check_identifier(given, name)?;
        let order = match tree.get("order").map(|order| order.as_str().unwrap_or("").to_ascii_lowercase()).as_deref() {
            // Ascending is the default, and is not printed.
            None | Some("ascending") => None,
            Some("descending") => Some("descending"),
            Some("ignore") => Some("ignore"),
            Some(_) => return Err(self.error(tree, "\"order\" must be ascending, descending or ignore")),
        };
        Ok(Field {
            name: name.to_owned(),
            node: self.schema(self.required(tree, "type")?, namespace)?,
            doc: doc(tree),
            aliases: self.aliases(tree)?.into_iter().map(str::to_owned).collect(),
            default: tree.get("default").cloned(),
            order,
            properties: other_attributes(tree, FIELD_ATTRIBUTES),
        })
    }

    fn enumeration(&mut self, tree: &Tree, enclosing: &str) -> Parsed<NodeId> {
        let name = self.name(tree, enclosing)?;
        let mut symbols = indexmap::IndexSet::new();
        for given in self.array(self.required(tree, "symbols")?, "\"symbols\"")? {
            let symbol = self.string(given, "a symbol")?;
            self.check_identifier(given, symbol)?;
            if !symbols.insert(symbol.to_owned()) {
                return Err(self.error(given, format!("the enum has the symbol {symbol} twice")));
            }
        }
        let default = tree.get("default").and_then(Tree::as_str).map(str::to_owned);
        if let Some(default) = default.as_ref().filter(|default| !symbols.contains(*default)) {
            return Err(self.error(tree, format!("the default {default:?} is not a symbol of the enum")));
        }
        self.define(
            &name,
            Kind::Enum(Enum { name: name.clone(), symbols: symbols.into_iter().collect(), default }),
            tree,
        )
    }

    fn fixed(&mut self, tree: &Tree, enclosing: &str) -> Parsed<NodeId> {
        let name = self.name(tree, enclosing)?;
        let given = self.required(tree, "size")?;
        let Some(size @ 0..=0x7fff_ffff) = given.as_i64() else {
            return Err(self.error(given, "\"size\" must be an integer from 0 to 2147483647"));
        };
        self.define(&name, Kind::Fixed(Fixed { name: name.clone(), size: size as usize }), tree)
    }
}

/// The default of a float or a double that is given as a string, in Java's syntax.
pub(super) fn java_float(text: &str) -> Option<f64> {
    // Java allows a type suffix, as in `1.5f`.
    text.trim().parse().ok().or_else(|| text.trim().strip_suffix(['f', 'F', 'd', 'D'])?.parse().ok())
}

fn doc(tree: &Tree) -> Option<String> {
    tree.get("doc")?.as_str().map(str::to_owned)
}

/// The attributes of an object other than the `defined` ones.
fn other_attributes(tree: &Tree, defined: &[&str]) -> Members {
    let others = tree.as_object().into_iter().flatten().filter(|(key, _)| !defined.contains(&key.as_str()));
    others.map(|(key, value)| (key.clone(), value.clone())).collect()
}
