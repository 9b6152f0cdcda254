//! The syntax of the topic keys that describe an Iceberg table: its name, its columns and its partitioning.

/// In `vltava.table.name`, this variable is the topic's name with `_` in place of `.` and `-`.
const TOPIC_VARIABLE: &str = "{topic}";
const MAX_TYPE_DEPTH: usize = 8;
const MAX_DECIMAL_PRECISION: u32 = 38;
const PRIMITIVES: [&str; 12] = [
    "boolean",
    "int",
    "long",
    "float",
    "double",
    "date",
    "time",
    "timestamp",
    "timestamptz",
    "string",
    "uuid",
    "binary",
];

/// The name that `vltava.table.name` gives a topic's table. `None` if that name is invalid.
pub fn table_name(value: &str, topic: &str) -> Option<String> {
    let name = match value.trim() {
        "" => topic.to_owned(),
        template => template.replace(TOPIC_VARIABLE, &topic.replace(['.', '-'], "_")),
    };
    // The name becomes a directory, and a table without a topic has the ACLs of a topic with its name. So it must be a
    // valid topic name.
    types::validate_topic_name(&name).is_ok().then_some(name)
}

/// A type in `vltava.table.columns`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ColumnType {
    /// Iceberg's name of the type, such as `decimal(10, 2)`.
    Primitive(String),
    /// `list<TYPE>`.
    List(Box<ColumnType>),
    /// `map<string, TYPE>`.
    Map(Box<ColumnType>),
}

/// An item of `vltava.table.columns`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredColumn {
    /// The names from the top-level field to this one.
    pub path: Vec<String>,
    /// Its type.
    pub kind: ColumnType,
}

impl DeclaredColumn {
    /// Parses a list such as `price decimal(10, 2), address.zip string, "unit price" double`.
    /// `None` if an item is malformed, or if two items declare the same column.
    pub fn parse_list(text: &str) -> Option<Vec<DeclaredColumn>> {
        let parse = |item: &str| {
            let (path, kind) = item.split_at(find_outside(item, char::is_whitespace)?);
            Some(DeclaredColumn { path: parse_path(path)?, kind: parse_type(kind, 0)? })
        };
        let columns: Vec<DeclaredColumn> = split(text, ',').into_iter().map(parse).collect::<Option<_>>()?;

        // Two columns also conflict if one is nested in the other, as `address.zip` is in `address`.
        let overlaps = |(index, column): (usize, &DeclaredColumn)| {
            columns[..index]
                .iter()
                .any(|earlier| earlier.path.starts_with(&column.path) || column.path.starts_with(&earlier.path))
        };
        (!columns.iter().enumerate().any(overlaps)).then_some(columns)
    }
}

impl std::fmt::Display for ColumnType {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            ColumnType::Primitive(name) => out.write_str(name),
            ColumnType::List(element) => write!(out, "list<{element}>"),
            ColumnType::Map(value) => write!(out, "map<string, {value}>"),
        }
    }
}

impl std::fmt::Display for DeclaredColumn {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let quote = |name: &String| {
            let is_plain = !name.is_empty() && name.chars().all(|char| char.is_alphanumeric() || char == '_');
            if is_plain { name.clone() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
        };
        let names: Vec<String> = self.path.iter().map(quote).collect();
        write!(out, "{} {}", names.join("."), self.kind)
    }
}

/// An item of `vltava.table.partition.by`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionBy {
    /// Iceberg's name of the transform, such as `day` or `bucket[16]`.
    pub transform: String,
    /// The path of a column. It is empty for the record's timestamp.
    pub path: Vec<String>,
}

impl PartitionBy {
    /// Parses `none`, or a list such as `day, identity(region), month(created), bucket(16, id)`.
    pub fn parse_list(text: &str) -> Option<Vec<PartitionBy>> {
        if text.trim() == "none" {
            return Some(Vec::new());
        }
        let items: Vec<PartitionBy> = split(text, ',').into_iter().map(PartitionBy::parse).collect::<Option<_>>()?;
        let has_repeats = items.iter().enumerate().any(|(index, item)| items[..index].contains(item));
        (!items.is_empty() && !has_repeats).then_some(items)
    }

    /// Parses one transform. A time unit without a column applies to the record's timestamp.
    fn parse(item: &str) -> Option<PartitionBy> {
        let is_time = |name: &str| matches!(name, "hour" | "day" | "month" | "year");
        let Some((name, arguments)) = item.split_once('(') else {
            return is_time(item).then(|| PartitionBy { transform: item.to_owned(), path: Vec::new() });
        };
        let (transform, column) = match (name, &split(arguments.strip_suffix(')')?, ',')[..]) {
            (_, [column]) if is_time(name) || name == "identity" => (name.to_owned(), *column),
            ("bucket" | "truncate", [width, column]) => {
                let width = width.parse::<i32>().ok().filter(|width| *width > 0)?;
                (format!("{name}[{width}]"), *column)
            }
            _ => return None,
        };
        Some(PartitionBy { transform, path: parse_path(column)? })
    }
}

/// Parses an Iceberg type. `depth` is the number of lists and maps around it, which bounds the recursion.
fn parse_type(text: &str, depth: usize) -> Option<ColumnType> {
    let text = text.trim().to_ascii_lowercase();
    if PRIMITIVES.contains(&text.as_str()) {
        return Some(ColumnType::Primitive(text));
    }
    if let Some(numbers) = text.strip_prefix("decimal(") {
        let (precision, scale) = numbers.strip_suffix(')')?.split_once(',')?;
        let precision: u32 = precision.trim().parse().ok()?;
        let scale: u32 = scale.trim().parse().ok()?;
        let is_valid = (1..=MAX_DECIMAL_PRECISION).contains(&precision) && scale <= precision;
        return is_valid.then(|| ColumnType::Primitive(format!("decimal({precision}, {scale})")));
    }

    let (name, parts) = text.strip_suffix('>').filter(|_| depth < MAX_TYPE_DEPTH)?.split_once('<')?;
    match (name, &split(parts, ',')[..]) {
        ("list", [element]) => Some(ColumnType::List(Box::new(parse_type(element, depth + 1)?))),
        ("map", ["string", value]) => Some(ColumnType::Map(Box::new(parse_type(value, depth + 1)?))),
        _ => None,
    }
}

/// Names with dots between them. As in SQL, double quotes allow any name.
fn parse_path(text: &str) -> Option<Vec<String>> {
    let parse = |name: &str| match name.strip_prefix('"') {
        Some(quoted) => Some(quoted.strip_suffix('"')?.replace("\"\"", "\"")),
        None => (!name.is_empty() && !name.contains(['"', ' ', '(', ')', '<', '>'])).then(|| name.to_owned()),
    };
    let path: Vec<String> = split(text, '.').into_iter().map(parse).collect::<Option<_>>()?;
    (!path.is_empty()).then_some(path)
}

/// The trimmed parts between the separators that are outside of quotes and brackets. An empty text has none.
fn split(text: &str, separator: char) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut rest = text.trim();
    while let Some(end) = find_outside(rest, |letter| letter == separator) {
        parts.push(rest[..end].trim());
        rest = &rest[end + 1..];
    }
    if !parts.is_empty() || !rest.is_empty() {
        parts.push(rest.trim());
    }
    parts
}

/// The position of the first wanted character that is outside of double quotes, parentheses and angle brackets.
fn find_outside(text: &str, is_wanted: impl Fn(char) -> bool) -> Option<usize> {
    let mut is_quoted = false;
    let mut depth = 0_i64;
    for (position, letter) in text.char_indices() {
        match letter {
            '"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            '(' | '<' => depth += 1,
            ')' | '>' => depth -= 1,
            _ if depth == 0 && is_wanted(letter) => return Some(position),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_printed_as_they_are_parsed() {
        let text = r#"price decimal(10, 2), a."b.c, ""d""" list<map<string, long>>, "" uuid"#;
        let columns = DeclaredColumn::parse_list(text).unwrap();
        assert_eq!(columns[1].path, ["a", r#"b.c, "d""#]);
        assert_eq!(Vec::from_iter(columns.iter().map(ToString::to_string)).join(", "), text);
        assert_eq!(DeclaredColumn::parse_list(" "), Some(Vec::new()));
    }

    #[test]
    fn invalid_values_are_rejected() {
        for text in ["a", "a text", "a long,", "a decimal(39, 0)", "a map<int, int>", "a int, a.b int", "a. int"] {
            assert_eq!(DeclaredColumn::parse_list(text), None, "{text}");
        }
        for text in ["", "week", "region", "bucket(0, id)", "day()", "day, day", "none, day", "identity(a"] {
            assert_eq!(PartitionBy::parse_list(text), None, "{text}");
        }
        assert_eq!(table_name("a/b", "t"), None);
    }

    #[test]
    fn partitioning_has_icebergs_transforms() {
        let items = PartitionBy::parse_list("day, bucket(16, user.id)").unwrap();
        assert_eq!(items[0], PartitionBy { transform: "day".into(), path: Vec::new() });
        assert_eq!(items[1], PartitionBy { transform: "bucket[16]".into(), path: vec!["user".into(), "id".into()] });
    }
}
