//! Prints an Avro schema as Java's `Schema.toString()` does, which is the text that the registry stores.

use std::collections::HashMap;

use types::SharedSort;

use super::schema::{AvroSchema, Field, Kind, Name, Node, NodeId};
use crate::schema::limits::MAX_JSON_NESTING;
use crate::tree::{Members, Numbers, Tree, Value, java_double, quote};

impl AvroSchema {
    /// Prints the schema, with the types of its references only by name. `normalize` is the registry's parameter of
    /// that name: it sorts properties and aliases, and unifies the numbers in defaults.
    pub(crate) fn print(&self, normalize: bool) -> String {
        // The nodes before `first_own` come from references.
        self.run_printer(normalize, self.first_own).out
    }

    /// The normalized text, with each referenced type defined at its first use, as in a generated Java class. `None` if
    /// its definitions nest deeper than [`MAX_JSON_NESTING`].
    pub fn inlined_text(&self) -> Option<String> {
        let normalize = true;
        let first_printed = 0;
        let printer = self.run_printer(normalize, first_printed);
        (!printer.is_too_deep).then_some(printer.out)
    }

    /// The nodes before `first_printed` appear only by name.
    fn run_printer(&self, normalize: bool, first_printed: usize) -> Printer<'_> {
        let is_defined = (0..self.nodes.len()).map(|index| index < first_printed).collect();
        let mut short_names = HashMap::new();
        for name in self.nodes.iter().filter_map(Node::name) {
            *short_names.entry(name.short()).or_default() += 1;
        }
        let mut printer = Printer {
            schema: self,
            normalize,
            is_defined,
            short_names,
            depth: 0,
            is_too_deep: false,
            out: String::new(),
        };
        // The root has no enclosing namespace.
        printer.node(self.root, "");
        printer
    }
}

struct Printer<'a> {
    schema: &'a AvroSchema,
    normalize: bool,
    /// By node: whether a use prints only the name.
    is_defined: Vec<bool>,
    /// The number of types with each short name.
    short_names: HashMap<&'a str, usize>,
    /// The open definitions. Only inlined references can exceed the parser's limit.
    depth: usize,
    is_too_deep: bool,
    out: String,
}

impl Printer<'_> {
    /// Starts a member that is not the first of its object.
    fn key(&mut self, key: &str) {
        self.out.push(',');
        quote(key, &mut self.out);
        self.out.push(':');
    }

    /// Prints a member with a string, unless the value is `None`.
    fn text(&mut self, key: &str, value: Option<&str>) {
        if let Some(value) = value {
            self.key(key);
            quote(value, &mut self.out);
        }
    }

    fn list<T>(&mut self, items: &[T], mut print: impl FnMut(&mut Self, &T)) {
        self.out.push('[');
        for (index, item) in items.iter().enumerate() {
            self.out.push_str(if index == 0 { "" } else { "," });
            print(self, item);
        }
        self.out.push(']');
    }

    /// Prints a use of a type within `namespace`. A named type is defined at its first use.
    fn node(&mut self, id: NodeId, namespace: &str) {
        let node = self.schema.node(id);
        match (&node.kind, node.name()) {
            (Kind::Union(branches), _) => self.list(branches, |printer, branch| printer.node(*branch, namespace)),
            (_, Some(name)) if self.is_defined[id.0] => quote(relative(name, namespace), &mut self.out),
            (Kind::Array(_) | Kind::Map(_), _) | (_, Some(_)) => self.definition(id, namespace),
            // A primitive needs the object form only if it has properties, such as a logical type.
            (kind, None) if node.properties.is_empty() => quote(kind.type_name(), &mut self.out),
            (_, None) => self.definition(id, namespace),
        }
    }

    /// Prints a type in the object form. Beyond the limit on nesting, it only sets `is_too_deep`.
    fn definition(&mut self, id: NodeId, namespace: &str) {
        if self.depth == MAX_JSON_NESTING {
            self.is_too_deep = true;
            return;
        }

        self.depth += 1;
        let node = self.schema.node(id);
        // The type is marked before its fields are printed, so that a recursive use prints only the name.
        self.is_defined[id.0] = true;

        self.out.push_str("{\"type\":");
        let is_error = matches!(&node.kind, Kind::Record(record) if record.is_error);
        quote(if is_error { "error" } else { node.kind.type_name() }, &mut self.out);
        if let Some(name) = node.name() {
            self.text("name", Some(name.short()));
            // An empty namespace takes a nested type out of the enclosing one. Confluent's normalization drops it, so
            // the type inherits that namespace. It stays here if another type has the same short name, because the two
            // could then get the same full name.
            let is_dropped = self.normalize && name.namespace().is_empty() && self.short_names[name.short()] == 1;
            // A namespace that equals the enclosing one is inherited, and is left out.
            self.text("namespace", Some(name.namespace()).filter(|own| *own != namespace && !is_dropped));
            self.text("doc", node.doc.as_deref());
        }

        match &node.kind {
            Kind::Array(inner) | Kind::Map(inner) => {
                self.key(if matches!(node.kind, Kind::Array(_)) { "items" } else { "values" });
                self.node(*inner, namespace);
            }
            Kind::Record(record) => {
                self.key("fields");
                self.list(&record.fields, |printer, field| printer.field(field, record.name.namespace()));
            }
            Kind::Enum(enumeration) => {
                self.key("symbols");
                self.list(&enumeration.symbols, |printer, symbol| quote(symbol, &mut printer.out));
                self.text("default", enumeration.default.as_deref());
            }
            Kind::Fixed(fixed) => {
                self.key("size");
                self.out.push_str(&fixed.size.to_string());
            }
            _ => {}
        }

        self.properties(&node.properties);
        let mut aliases: Vec<_> = node.aliases.iter().collect();
        if self.normalize {
            aliases.sort();
        }
        let own_namespace = node.name().map_or("", Name::namespace);
        self.aliases(&aliases.into_iter().map(|alias| relative(alias, own_namespace)).collect::<Vec<_>>());

        self.out.push('}');
        self.depth -= 1;
    }

    /// Prints a field. Unlike those of a type, its aliases come before its properties.
    fn field(&mut self, field: &Field, namespace: &str) {
        self.out.push_str("{\"name\":");
        quote(&field.name, &mut self.out);
        self.key("type");
        self.node(field.node, namespace);
        self.text("doc", field.doc.as_deref());
        if let Some(default) = &field.default {
            self.key("default");
            self.default(field.node, default);
        }
        self.text("order", field.order);
        let mut aliases: Vec<_> = field.aliases.iter().map(String::as_str).collect();
        if self.normalize {
            aliases.sort_unstable();
        }
        self.aliases(&aliases);
        self.properties(&field.properties);
        self.out.push('}');
    }

    /// Prints the default of the type `id`. Normalization prints the numbers of floats as Java does, so `1` becomes
    /// `1.0`.
    fn default(&mut self, id: NodeId, value: &Tree) {
        let kind = match &self.schema.node(id).kind {
            // Avro defines a union's default as a value of its first branch.
            Kind::Union(branches) if self.normalize && !branches.is_empty() => &self.schema.node(branches[0]).kind,
            kind => kind,
        };
        let number = match (kind, &value.value) {
            (Kind::Float | Kind::Double, Value::Number(digits)) if self.normalize => digits.parse().ok(),
            (Kind::Float | Kind::Double, Value::String(digits)) => super::parse::java_float(digits),
            (Kind::Array(inner), Value::Array(items)) if self.normalize => {
                return self.list(items, |printer, item| printer.default(*inner, item));
            }
            _ => None,
        };

        match number.filter(|number: &f64| number.is_finite()) {
            Some(number) => self.out.push_str(&java_double(number)),
            // Any other value is printed with its keys unsorted (`false`), and its fractions as Java's
            // `Double.toString` does.
            None => value.print(Numbers::Double, false, &mut self.out),
        }
    }

    fn aliases(&mut self, aliases: &[&str]) {
        if !aliases.is_empty() {
            self.key("aliases");
            self.list(aliases, |printer, alias| quote(alias, &mut printer.out));
        }
    }

    fn properties(&mut self, properties: &Members) {
        let mut properties: Vec<_> = properties.iter().collect();
        if self.normalize {
            // `logicalType` comes first, and the other keys follow in alphabetical order.
            properties.shared_sort_by_key(|(key, _)| (*key != "logicalType", *key));
        }
        for (key, value) in properties {
            self.key(key);
            value.print(Numbers::Double, self.normalize, &mut self.out);
        }
    }
}

/// The shortest text that means `name` within `namespace`.
fn relative<'a>(name: &'a Name, namespace: &str) -> &'a str {
    const TYPE_NAMES: [&str; 14] = [
        "null", "boolean", "int", "long", "float", "double", "bytes", "string", "array", "map", "union", "record",
        "enum", "fixed",
    ];
    // A short name that is also one of Avro's own words could be read as that type, so it keeps its namespace.
    let is_ambiguous = TYPE_NAMES.iter().any(|word| word.eq_ignore_ascii_case(name.short()));
    if name.namespace() == namespace && !is_ambiguous { name.short() } else { name.full() }
}
