//! Prints a Protobuf file in the layout of Confluent's registry. The input has its options in uninterpreted form.

use std::collections::{HashMap, HashSet};

use indexmap::IndexMap;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, MethodDescriptorProto,
    ServiceDescriptorProto, UninterpretedOption,
};
use types::SharedSort;

use super::options::{self, bracketed, indent, quote};
use super::parse::{VISIBILITY, edition_of};

pub(super) const MAX_FIELD_NUMBER: i32 = (1 << 29) - 1;

/// The field numbers of descriptor.proto that make up the paths of source locations.
mod path {
    pub const FILE_MESSAGE: i32 = 4;
    pub const FILE_ENUM: i32 = 5;
    pub const FILE_SYNTAX: i32 = 12;
    pub const NESTED_MESSAGE: i32 = 3;
    pub const NESTED_ENUM: i32 = 4;
    pub const EXTENSION_RANGE: i32 = 5;
    /// Numbers and names.
    pub const MESSAGE_RESERVED: [i32; 2] = [9, 10];
    pub const ENUM_RESERVED: [i32; 2] = [4, 5];
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// The input comes from the parser and has source locations.
    AsWritten,
    /// The input is a compiled descriptor.
    Descriptor,
    /// The input is a compiled descriptor, and the output is sorted.
    Normalized,
}

/// The uninterpreted options of any element.
macro_rules! options_of {
    ($element:expr) => {
        $element.options.as_ref().map_or(&[][..], |options| &options.uninterpreted_option)
    };
}

/// Prints a whole file. In uninterpreted form, each option is a name and a literal, as the parser produces it.
pub(super) fn print(file: &FileDescriptorProto, style: Style) -> String {
    let mut starts: HashMap<_, Vec<_>> = HashMap::new();
    // A location's path identifies an element by field numbers and indexes. Its span starts with the line and column.
    for location in file.source_code_info.iter().flat_map(|info| &info.location) {
        starts.entry(&location.path[..]).or_default().extend(location.span.get(..2));
    }
    for starts in starts.values_mut() {
        starts.sort_unstable();
    }
    Printer { style, is_proto3: file.syntax() == "proto3", is_edition: edition_of(file).is_some(), starts }.file(file)
}

struct Printer<'a> {
    style: Style,
    is_proto3: bool,
    is_edition: bool,
    /// The line and column of the statements with each path.
    starts: HashMap<&'a [i32], Vec<&'a [i32]>>,
}

/// The messages that are declared beside a field, by name. A map or a group takes its message out.
/// Each has the path of its source location, and becomes `None` once it has been printed with its field.
type Siblings<'a> = IndexMap<&'a str, Option<(Vec<i32>, &'a DescriptorProto)>>;

impl Printer<'_> {
    fn is_sorted(&self) -> bool {
        self.style == Style::Normalized
    }

    /// Prints the syntax and the package, and then the imports, options, types, extensions and services.
    fn file(&self, file: &FileDescriptorProto) -> String {
        let mut out = String::new();
        // The parser leaves `syntax` unset for proto2, so only the source location shows that the text has the
        // statement.
        let has_syntax = file.syntax.is_some() || self.starts.contains_key(&[path::FILE_SYNTAX][..]);
        if self.is_edition {
            out += &format!("edition = \"{}\";\n", file.syntax());
        // Normalized text omits proto2, which is the default.
        } else if has_syntax && (self.is_proto3 || !self.is_sorted()) {
            out += &format!(
                "syntax = {};\n",
                quote(file.syntax.as_deref().filter(|name| !name.is_empty()).unwrap_or("proto2").as_bytes())
            );
        }
        if !file.package().is_empty() {
            out += &format!("package {};\n", file.package());
        }

        let public: HashSet<_> = file.public_dependency.iter().collect();
        let mut imports: Vec<_> =
            (0..).zip(&file.dependency).map(|(index, name)| (public.contains(&index), name)).collect();
        // Public imports come last. The sort is stable, so without normalization each group keeps its order.
        imports.shared_sort_by_key(|(is_public, name)| (*is_public, self.is_sorted().then_some(*name)));
        let imports = imports.iter().map(|(is_public, name)| {
            format!("import {}{};\n", if *is_public { "public " } else { "" }, quote(name.as_bytes()))
        });

        let mut siblings = siblings(&file.message_type, &[path::FILE_MESSAGE]);
        // Extensions are rendered first, although they follow the types: a group takes its message out of `siblings`.
        let extends = self.extends(&file.extension, &mut siblings);
        let types = self.types(siblings, &file.enum_type, &[path::FILE_ENUM]);
        let services = file.service.iter().map(|service| self.service(service)).collect();
        let sections = [imports.collect(), self.option_statements(options_of!(file)), types, extends, services];
        sections.iter().filter(|section| !section.is_empty()).fold(out, |out, section| out + "\n" + section)
    }

    /// Prints the messages that no map or group has taken, and then the enums.
    fn types(&self, messages: Siblings<'_>, enums: &[EnumDescriptorProto], enum_path: &[i32]) -> String {
        let messages = messages.into_values().flatten();
        let messages =
            messages.map(|(path, message)| self.message(&format!("message {}", message.name()), message, &path));
        let enums = (0..).zip(enums).map(|(index, values)| self.enumeration(values, &[enum_path, &[index]].concat()));
        messages.chain(enums).collect()
    }

    /// Prints a message, or the body of a group. `head` is the text before the brace, and `path` is its source
    /// location.
    fn message(&self, head: &str, message: &DescriptorProto, path: &[i32]) -> String {
        let mut siblings = siblings(&message.nested_type, &[path, &[path::NESTED_MESSAGE]].concat());
        let mut fields: Vec<_> = message.field.iter().collect();
        if self.is_sorted() {
            // `shared_sort_by_key` gives the result of `sort_by_key` with less generated code.
            fields.shared_sort_by_key(|field| field.number());
        }

        let mut plain = String::new();
        let mut oneof_bodies = IndexMap::<_, String>::new();
        for field in fields {
            // The oneof that the compiler generates for an `optional` field is not printed.
            let oneof = field.oneof_index.filter(|_| !field.proto3_optional()).map(|index| index as usize);
            // A field whose index names no declared oneof is printed as a plain one.
            match oneof.filter(|index| *index < message.oneof_decl.len()) {
                // The flag is whether the field is in a oneof, where it has no label.
                Some(index) => *oneof_bodies.entry(index).or_default() += &self.field(field, true, &mut siblings),
                None => plain += &self.field(field, false, &mut siblings),
            }
        }

        let oneofs = oneof_bodies.into_iter().map(|(index, fields)| {
            let oneof = &message.oneof_decl[index];
            block(&format!("oneof {}", oneof.name()), &[self.option_statements(options_of!(oneof)), fields])
        });

        // A descriptor stores a message's ranges with an exclusive end, but the text has an inclusive one.
        let reserved =
            message.reserved_range.iter().map(|range| (range.start(), range.end().saturating_sub(1))).collect();
        let reserved = self.reserved(reserved, MAX_FIELD_NUMBER, &message.reserved_name, path, path::MESSAGE_RESERVED);
        let ranges =
            message.extension_range.iter().map(|range| (range.start(), range.end().saturating_sub(1))).collect();
        let ranges = self.statements("extensions", self.ranges(ranges, MAX_FIELD_NUMBER), path, path::EXTENSION_RANGE);

        // Extensions are rendered before the types, because a group among them takes its message out of `siblings`.
        let extends = self.extends(&message.extension, &mut siblings);
        let types = self.types(siblings, &message.enum_type, &[path, &[path::NESTED_ENUM]].concat());
        // The source positions are dropped. Only `reserved` needs them, to interleave two kinds of statements.
        let ranges = ranges.into_iter().map(|(_, statement)| statement).collect();
        block(
            &(self.visibility(options_of!(message)) + head),
            &[reserved, self.option_statements(options_of!(message)), plain, oneofs.collect(), ranges, extends, types],
        )
    }

    /// Prints a field. The descriptor has a nested message for each map and group, which is printed as part of the
    /// field.
    fn field(&self, field: &FieldDescriptorProto, is_in_oneof: bool, siblings: &mut Siblings<'_>) -> String {
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if field.proto3_optional() || !(self.is_proto3 || self.is_edition || is_in_oneof) => {
                "optional "
            }
            Label::Optional => "",
        };
        let name = field.name();
        let number = field.number();
        let options = self.field_options(field);
        let is_group = field.r#type == Some(Type::Group.into());

        let sibling = siblings.get_mut(field.type_name().rsplit('.').next().unwrap_or_default());
        let inline =
            sibling.and_then(|sibling| sibling.take_if(|(_, message)| is_group || is_entry_of(message, field)));
        match inline {
            Some((path, group)) if is_group => {
                self.message(&format!("{label}group {} = {number}{options}", group.name()), group, &path)
            }
            Some((_, entry)) => {
                format!(
                    "map<{}, {}> {name} = {number}{options};\n",
                    type_name(&entry.field[0]),
                    type_name(&entry.field[1])
                )
            }
            None => format!("{label}{} {name} = {number}{options};\n", type_name(field)),
        }
    }

    /// The options in brackets after a field, including `default` and `json_name`, which a descriptor stores
    /// separately.
    fn field_options(&self, field: &FieldDescriptorProto) -> String {
        let mut options = self.options(options_of!(field));
        if let Some(default) = &field.default_value {
            // The `map` keeps an unset type as `None`, for which the getter alone would return a default.
            let value = match field.r#type.map(|_| field.r#type()) {
                Some(Type::String) => quote(default.as_bytes()),
                // A descriptor holds the default of bytes with its escapes.
                Some(Type::Bytes) => format!("\"{default}\""),
                _ => default.clone(),
            };
            options.push(format!("default = {value}"));
        }
        // A compiled descriptor has a JSON name for every field, so only one that differs from the default is printed.
        let is_explicit = |name: &&String| self.style == Style::AsWritten || **name != camel_case(field.name());
        options.extend(
            field.json_name.iter().filter(is_explicit).map(|name| format!("json_name = {}", quote(name.as_bytes()))),
        );
        option_list(&options)
    }

    /// Prints extensions, with one `extend` block for each run of fields that extend the same message.
    fn extends(&self, fields: &[FieldDescriptorProto], siblings: &mut Siblings<'_>) -> String {
        let mut fields: Vec<_> = fields.iter().collect();
        if self.is_sorted() {
            fields.shared_sort_by_key(|field| (field.extendee(), field.number()));
        }
        let is_in_oneof = false;
        let blocks = fields.chunk_by(|a, b| a.extendee == b.extendee).map(|fields| {
            let body = fields.iter().map(|field| self.field(field, is_in_oneof, siblings)).collect();
            block(&format!("extend {}", fields[0].extendee()), &[body])
        });
        blocks.collect()
    }

    fn enumeration(&self, enumeration: &EnumDescriptorProto, path: &[i32]) -> String {
        let mut values: Vec<_> = enumeration.value.iter().collect();
        // proto3 requires the zero value first, also before negative ones.
        if self.is_sorted() {
            // In an edition, the first value is the default, whatever its number.
            let sorted = values.get_mut(usize::from(self.is_edition)..).unwrap_or_default();
            sorted.shared_sort_by_key(|value| (self.is_proto3 && value.number() != 0, value.number(), value.name()));
        }
        // Unlike those of a message, an enum's ranges have an inclusive end, and can reach `i32::MAX`.
        let reserved = enumeration.reserved_range.iter().map(|range| (range.start(), range.end())).collect();
        let mut body = self.reserved(reserved, i32::MAX, &enumeration.reserved_name, path, path::ENUM_RESERVED);
        body += &self.option_statements(options_of!(enumeration));
        for value in values {
            body +=
                &format!("{} = {}{};\n", value.name(), value.number(), option_list(&self.options(options_of!(value))));
        }
        block(&format!("{}enum {}", self.visibility(options_of!(enumeration)), enumeration.name()), &[body])
    }

    fn service(&self, service: &ServiceDescriptorProto) -> String {
        let methods = service.method.iter().map(|method| self.method(method)).collect();
        block(&format!("service {}", service.name()), &[self.option_statements(options_of!(service)), methods])
    }

    fn method(&self, method: &MethodDescriptorProto) -> String {
        let [input, output] =
            [method.client_streaming(), method.server_streaming()].map(|is| if is { "stream " } else { "" });
        let head = format!(
            "rpc {} ({input}{}) returns ({output}{})",
            method.name(),
            method.input_type(),
            method.output_type()
        );
        match self.option_statements(options_of!(method)) {
            options if options.is_empty() => format!("{head};\n"),
            options => format!("{head} {{\n{}}};\n", indent(&options)),
        }
    }

    /// The keyword `export` or `local` with a space, or nothing. The parser keeps it in the option `VISIBILITY`.
    fn visibility(&self, options: &[UninterpretedOption]) -> String {
        let option = options.iter().find(|option| self.is_visibility(option));
        option.map(|option| format!("{} ", option.identifier_value())).unwrap_or_default()
    }

    fn is_visibility(&self, option: &UninterpretedOption) -> bool {
        self.is_edition
            && options::name(option) == VISIBILITY
            && matches!(option.identifier_value(), "export" | "local")
    }

    fn options(&self, options: &[UninterpretedOption]) -> Vec<String> {
        let mut options: Vec<_> =
            options.iter().filter(|option| !self.is_visibility(option)).map(options::option).collect();
        if self.is_sorted() {
            // Custom options are sorted by their names without the parenthesis.
            options.shared_sort_by(|a, b| a.0.trim_start_matches('(').cmp(b.0.trim_start_matches('(')));
        }
        options.into_iter().map(|(name, value)| format!("{name} = {value}")).collect()
    }

    fn option_statements(&self, options: &[UninterpretedOption]) -> String {
        self.options(options).iter().map(|option| format!("option {option};\n")).collect()
    }

    /// Both ends of a range are inclusive.
    /// `max` is the number that the keyword `max` stands for.
    fn ranges(&self, mut ranges: Vec<(i32, i32)>, max: i32) -> Vec<String> {
        if self.is_sorted() {
            ranges.sort_unstable();
        }
        let print = |(start, end): (i32, i32)| match end {
            _ if start == end => start.to_string(),
            _ if end >= max => format!("{start} to max"),
            _ => format!("{start} to {end}"),
        };
        ranges.into_iter().map(print).collect()
    }

    /// Prints the `reserved` statements of the message or enum at `path`, in the order of the source. `tags` has the
    /// field numbers of its ranges and of its names in descriptor.proto.
    fn reserved(&self, ranges: Vec<(i32, i32)>, max: i32, names: &[String], path: &[i32], tags: [i32; 2]) -> String {
        // An edition writes a name without quotes if it is an identifier.
        let is_bare = |name: &str| {
            self.is_edition
                && name.starts_with(|c: char| !c.is_ascii_digit())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        let mut names: Vec<_> =
            names.iter().map(|name| if is_bare(name) { name.clone() } else { quote(name.as_bytes()) }).collect();
        if self.is_sorted() {
            names.sort();
        }
        let mut statements = self.statements("reserved", self.ranges(ranges, max), path, tags[0]);
        statements.extend(self.statements("reserved", names, path, tags[1]));
        statements.shared_sort_by_key(|(start, _)| *start);
        statements.into_iter().map(|(_, statement)| statement).collect()
    }

    /// Groups items into the statements that the source has, or else into one each. Returns them with their starts.
    fn statements(&self, keyword: &str, items: Vec<String>, path: &[i32], tag: i32) -> Vec<(Option<&[i32]>, String)> {
        // An item belongs to the last statement that starts at or before it.
        let statement_of = |index: i32| {
            let statements = self.starts.get(&[path, &[tag]].concat()[..])?;
            let item = self.starts.get(&[path, &[tag, index]].concat()[..])?.first()?;
            statements[..statements.partition_point(|start| start <= item)].last().copied()
        };
        let items: Vec<_> = (0..).map(statement_of).zip(items).collect();
        let statements = items.chunk_by(|a, b| a.0.is_some() && a.0 == b.0).map(|items| {
            let list: Vec<_> = items.iter().map(|(_, item)| item.as_str()).collect();
            (items[0].0, format!("{keyword} {};\n", list.join(", ")))
        });
        statements.collect()
    }
}

fn siblings<'a>(messages: &'a [DescriptorProto], path: &[i32]) -> Siblings<'a> {
    (0..).zip(messages).map(|(index, message)| (message.name(), Some(([path, &[index]].concat(), message)))).collect()
}

/// Prints a definition whose sections are separated by empty lines.
fn block(head: &str, sections: &[String]) -> String {
    let body: String =
        sections.iter().filter(|section| !section.is_empty()).map(|section| format!("\n{}", indent(section))).collect();
    format!("{head} {{{body}}}\n")
}

fn option_list(options: &[String]) -> String {
    match options {
        [] => String::new(),
        [option] => format!(" [{option}]"),
        options => format!(" {}", bracketed('[', options, ']')),
    }
}

fn type_name(field: &FieldDescriptorProto) -> String {
    match field.type_name() {
        "" => field.r#type().as_str_name().trim_start_matches("TYPE_").to_ascii_lowercase(),
        name => name.to_owned(),
    }
}

/// Whether `message` is the type that the compiler generates for the map `field`.
fn is_entry_of(message: &DescriptorProto, field: &FieldDescriptorProto) -> bool {
    let is_entry = message.options.as_ref().is_some_and(|options| options.map_entry())
        || options_of!(message)
            .iter()
            .any(|option| options::option(option) == ("map_entry".to_owned(), "true".to_owned()));
    is_entry
        && message.field.len() == 2
        && field.label() == Label::Repeated
        && message.name().eq_ignore_ascii_case(&format!("{}Entry", camel_case(field.name())))
}

/// The default JSON name of a field.
pub(super) fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |mut out, word| {
        let mut letters = word.chars();
        out.extend(letters.next().map(|initial| initial.to_ascii_uppercase()));
        out + letters.as_str()
    })
}
