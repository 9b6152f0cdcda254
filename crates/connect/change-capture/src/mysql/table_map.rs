//! Reads a table's definition from its TABLE_MAP event, which describes the table at that point of the binlog.
//!
//! Every such event has the types. `binlog_row_metadata=MINIMAL` adds signedness and character sets, and `FULL` adds the
//! names, the labels and the key. A [`Shape`], which is the connector's own record of the table's definition, supplies
//! what is missing. Labels are the members of an ENUM or a SET.

use connect_api::{Bytes, Error, Result};

use super::catalog::{Catalog, Column, Definition, Name, SqlType};
use super::input::{Input, bit, text};
use super::rows::Layout;
use super::shape::{Shape, ShapeColumn, family};
use super::source_type;

/// MySQL's id of the collation `binary`, which marks a string as bytes.
const BINARY_COLLATION: usize = 63;
const MAX_COLUMNS: usize = 4096;
/// The type bytes of the fields of the optional metadata. The field after each default character set lists the
/// character set of each column instead.
const SIGNEDNESS: usize = 1;
const DEFAULT_CHARSET: usize = 2;
const COLUMN_NAMES: usize = 4;
const SET_LABELS: usize = 5;
const ENUM_LABELS: usize = 6;
const GEOMETRY_TYPES: usize = 7;
const SIMPLE_KEY: usize = 8;
const KEY_WITH_PREFIXES: usize = 9;
const LABELS_DEFAULT_CHARSET: usize = 10;

pub(super) struct TableMap {
    /// How the rows store each column.
    pub layouts: Vec<Layout>,
    /// It lacks the labels and the lengths in characters, which `define` adds once it has the character sets.
    definition: Definition,
    /// A bitmap of the columns that allow null.
    nullable: Vec<u8>,
    /// Whether the event has the signedness of its numbers.
    has_signs: bool,
    has_charsets: bool,
}

/// Reads the start of the event's body.
pub(super) fn name(input: &mut Input<'_>) -> Option<Name> {
    let _id_and_flags = input.take(8)?;
    // The argument is the width of the name's length prefix, in bytes.
    let database = input.prefixed(1)?;
    // Each name ends with a zero byte.
    let _ = input.byte()?;
    let table = input.prefixed(1)?;
    let _ = input.byte()?;
    Some(Name { database: text(database), table: text(table) })
}

/// All length-encoded integers of a metadata field.
fn numbers(mut input: Input<'_>) -> Vec<usize> {
    std::iter::from_fn(|| input.packed()).collect()
}

/// The collations of one group of columns: a default with exceptions, or a list.
/// `fields` starts with the metadata fields of these two forms, and an event has at most one of them.
fn collations(fields: &[Input<'_>]) -> impl Iterator<Item = usize> + use<> {
    let default = numbers(fields[0]);
    let list = numbers(fields[1]);
    (0..).map(move |index| match &default[..] {
        // Each exception is a column's index within the group, and its collation.
        [usual, others @ ..] => {
            others.as_chunks::<2>().0.iter().find(|pair| pair[0] == index).map_or(*usual, |pair| pair[1])
        }
        // Without metadata, strings count as binary until `complete` gives them a character set.
        [] => list.get(index).copied().unwrap_or(BINARY_COLLATION),
    })
}

impl TableMap {
    /// Parses the event's body. Returns `None` if the event is corrupt, or has a column of an unknown type.
    pub(super) fn parse(body: &[u8], is_mariadb: bool) -> Option<TableMap> {
        let mut input = Input(body);
        let name = name(&mut input)?;
        // `packed` consumes a length-encoded integer, and `string` consumes the bytes after such a length.
        // There is one type code for each column. `details` has their parameters, such as lengths.
        let codes = input.string().filter(|codes| (1..=MAX_COLUMNS).contains(&codes.len()))?;
        let mut details = Input(input.string()?);
        let nullable = input.take(codes.len().div_ceil(8))?;

        // The optional metadata follows, and is indexed here by its field's type byte. An absent field stays empty, so
        // each read from it returns `None`.
        let mut fields = [Input::default(); 256];
        while let Some(field) = input.byte() {
            fields[usize::from(field)] = Input(input.string()?);
        }

        let has_signs = !fields[SIGNEDNESS].0.is_empty();
        let has_charsets = fields[DEFAULT_CHARSET..COLUMN_NAMES].iter().any(|field| !field.0.is_empty());
        // The signedness has one bit for each numeric column, from the highest bit on. A set bit means unsigned.
        let mut signs = fields[SIGNEDNESS].0.iter().flat_map(|byte| (0..8).map(move |shift| byte << shift >= 0x80));
        let mut of_texts = collations(&fields[DEFAULT_CHARSET..]);
        let mut of_labels = collations(&fields[LABELS_DEFAULT_CHARSET..]);

        let mut layouts = Vec::new();
        let mut columns = Vec::new();
        for (index, code) in codes.iter().enumerate() {
            let mut layout = layout(*code, &mut details)?;
            // Each list of metadata has entries only for certain types. A column must consume its entry even if it
            // needs none.
            match layout.sql {
                SqlType::Integer { ref mut is_unsigned, .. } => *is_unsigned = signs.next() == Some(true),
                SqlType::Float | SqlType::Double | SqlType::Decimal { .. } | SqlType::Year => _ = signs.next(),
                SqlType::Vector => _ = of_texts.next(),
                SqlType::Text => {
                    layout.collation = of_texts.next().filter(|id| *id != BINARY_COLLATION);
                    layout.sql = if layout.collation.is_some() { SqlType::Text } else { SqlType::Binary };
                }
                SqlType::Enum | SqlType::Set => {
                    // Each column's entry is the number of its labels, followed by the labels.
                    let labels = &mut fields[if layout.sql == SqlType::Set { SET_LABELS } else { ENUM_LABELS }];
                    for _ in 0..labels.packed().unwrap_or(0) {
                        layout.labels.push(Bytes::copy_from_slice(labels.string()?));
                    }
                    layout.collation = of_labels.next();
                }
                SqlType::Geometry => {
                    // Only MariaDB lists a collation for a geometry.
                    if is_mariadb {
                        of_texts.next();
                    }
                    // The geometry type 1 is POINT.
                    layout.sql = if fields[GEOMETRY_TYPES].packed() == Some(1) { SqlType::Point } else { layout.sql };
                }
                _ => {}
            }

            // Only `FULL` has the names. Without them, `columns` stays empty until `complete` fills it.
            if let Some(name) = fields[COLUMN_NAMES].string().map(text) {
                let sql = layout.sql;
                let length = layout.length;
                let is_optional = bit(nullable, index);
                columns.push(Column { name, sql, length, is_optional, ..Column::default() });
            }
            layouts.push(layout);
        }

        let mut key = numbers(fields[SIMPLE_KEY]);
        // The event has the primary key in one of two fields. The first lists column indexes, and this one has pairs of
        // a column and the length of its indexed prefix.
        key.extend(numbers(fields[KEY_WITH_PREFIXES]).into_iter().step_by(2));
        let is_valid = key.iter().all(|index| *index < columns.len());
        let definition = Definition { name, columns, key, ..Definition::default() };
        is_valid.then(|| TableMap { layouts, definition, nullable: nullable.to_vec(), has_signs, has_charsets })
    }

    /// Whether the names of the columns are known, from the event or from `complete`.
    pub(super) fn has_names(&self) -> bool {
        self.definition.columns.len() == self.layouts.len()
    }

    /// Whether `shape` agrees with all that the event has, and has all that it lacks.
    pub(super) fn fits(&self, shape: &Shape) -> bool {
        let fits = |(column, layout): (&ShapeColumn, &Layout)| {
            let has_sign = match layout.sql {
                SqlType::Integer { is_unsigned, .. } => !self.has_signs || is_unsigned == column.is_unsigned,
                _ => true,
            };
            // Without character sets in the event, each string looks binary, so the shape must have its character set.
            let has_charset = self.has_charsets || layout.sql != SqlType::Binary || !column.charset.is_empty();
            // A family groups the types that the event cannot distinguish without metadata.
            column.sql().map(family) == Some(family(layout.sql)) && has_sign && has_charset
        };
        // The server can add hidden columns for indexes, and they come last: any type for an index on an expression,
        // and in MariaDB a 64-bit hash for a unique key.
        let is_hidden = |layout: &Layout| shape.has_expression || (shape.has_unique && family(layout.sql) == "int8");
        !shape.columns.is_empty()
            && self.layouts.get(shape.columns.len()..).is_some_and(|rest| rest.iter().all(is_hidden))
            && shape.columns.iter().zip(&self.layouts).all(fits)
    }

    /// Adds what `binlog_row_metadata=FULL` would have, from a shape that [`fits`](TableMap::fits).
    pub(super) async fn complete(&mut self, shape: &Shape, catalog: &mut Catalog) -> Result<()> {
        let mut columns = Vec::new();
        for (index, layout) in self.layouts.iter_mut().enumerate() {
            if let Some(column) = shape.columns.get(index) {
                let unknown =
                    || Error::data(format!("the character set or a label of the column {} is not known", column.name));
                match &mut layout.sql {
                    SqlType::Integer { is_unsigned, .. } => *is_unsigned = column.is_unsigned,
                    SqlType::Geometry if column.sql() == Some(SqlType::Point) => layout.sql = SqlType::Point,
                    SqlType::Binary if !self.has_charsets && column.charset != "binary" => {
                        layout.collation = Some(catalog.collation_of(&column.charset).ok_or_else(unknown)?);
                        layout.sql = SqlType::Text;
                    }
                    SqlType::Enum | SqlType::Set => {
                        // Rows have only the numbers of labels, so any character set decodes them correctly.
                        let collation =
                            catalog.collation_of(&column.charset).or_else(|| catalog.collation_of("utf8mb4"));
                        let charset = catalog.charset(collation.ok_or_else(unknown)?).await?.0;
                        layout.labels = column
                            .labels
                            .iter()
                            .map(|label| charset.encode(label))
                            .collect::<Option<_>>()
                            .ok_or_else(unknown)?;
                        layout.collation = collation;
                    }
                    _ => {}
                }
            }

            // A column beyond the shape is the hidden column of an index. Records leave out the names with this prefix.
            let name =
                shape.columns.get(index).map_or_else(|| format!("!hidden!{index}"), |column| column.name.clone());
            let sql = layout.sql;
            let length = layout.length;
            let is_optional = bit(&self.nullable, index);
            columns.push(Column { name, sql, length, is_optional, ..Column::default() });
        }

        self.definition.key = shape.key.iter().filter_map(|name| shape.position(name)).collect();
        self.definition.columns = columns;
        Ok(())
    }

    /// The table's definition, with decoded labels and with lengths in characters. `known` has columns from the
    /// catalog. One with the same name and type adds what the event lacks.
    pub(super) async fn define(&mut self, catalog: &mut Catalog, known: &[Column]) -> Result<Definition> {
        let mut definition = self.definition.clone();
        for (column, layout) in definition.columns.iter_mut().zip(&mut self.layouts) {
            if let Some(collation) = layout.collation {
                // `width` is the most bytes of one character.
                let (charset, width) = catalog.charset(collation).await?;
                column.labels =
                    layout.labels.iter().map(|label| charset.decode(label).unwrap_or_default().to_string()).collect();
                // The comma separates the labels of a SET value, and is encoded in the column's character set.
                layout.comma = charset.comma();
                column.charset = charset;
                column.length = layout.length.map(|bytes| bytes / width);
            }
            // MariaDB logs its own types as binary strings.
            let fits = |known: &Column| match (known.sql, layout.sql) {
                (SqlType::Uuid | SqlType::Inet, _) => layout.may_be_plugin_type(),
                (SqlType::Vector, SqlType::Binary) => known.length == layout.length,
                (known, logged) => known == logged,
            };
            if let Some(known) = known.iter().find(|known| known.name == column.name && fits(known)) {
                column.sql = known.sql;
                column.declared = known.declared.clone();
                column.default = known.default.clone();
            }
            // `declared` is the catalog's type in DDL. `logged` is that of this event, for where the former is missing
            // or may be newer.
            column.logged = source_type::logged(column, layout);
        }
        Ok(definition)
    }
}

/// Reads the details of a type code, which is MySQL's `enum_field_types`. The result has no signedness and no character
/// set yet. Returns `None` for an unknown code.
fn layout(code: u8, details: &mut Input<'_>) -> Option<Layout> {
    let mut byte = || details.byte().map(usize::from);
    // The codes 140 and 141 are MariaDB's compressed BLOB and VARCHAR.
    let of = |sql, width| Layout { sql, width, is_compressed: matches!(code, 140 | 141), ..Layout::default() };
    let integer = |width| of(SqlType::Integer { width, is_unsigned: false }, width);
    // A value's length takes two bytes if the column can hold more than 255.
    let string = |length| Layout { length: Some(length), ..of(SqlType::Text, 1 + usize::from(length > 255)) };
    Some(match code {
        1 => integer(1),
        2 => integer(2),
        9 => integer(3),
        3 => integer(4),
        8 => integer(8),
        4 => of(SqlType::Float, byte()?),
        5 => of(SqlType::Double, byte()?),
        246 => of(SqlType::Decimal { precision: byte()?, scale: byte()? }, 0),
        // A BIT has the bits beyond its whole bytes, and then the number of those bytes.
        16 => of(SqlType::Bit((byte()? + 8 * byte()?).min(64)), 0),
        13 => of(SqlType::Year, 0),
        10 | 14 => of(SqlType::Date, 0),
        // The detail is the number of digits after the point.
        17 => of(SqlType::Timestamp(byte()?.min(6)), 0),
        18 => of(SqlType::DateTime(byte()?.min(6)), 0),
        19 => of(SqlType::Time(byte()?.min(6)), 0),
        // VARCHAR has its length in two bytes. The next types have the width of their values' lengths.
        15 | 141 => string(byte()? | byte()? << 8),
        252 | 140 => of(SqlType::Text, byte()?),
        242 => of(SqlType::Vector, byte()?),
        245 => of(SqlType::Json, byte()?),
        255 => of(SqlType::Geometry, byte()?),
        // CHAR, ENUM and SET share this code. The first detail is the real type.
        254 => match (byte()?, byte()?) {
            (247, width) => of(SqlType::Enum, width),
            (248, width) => of(SqlType::Set, width),
            // Two inverted bits of the type are the high bits of the length.
            (real, low) => Layout { is_fixed: true, ..string((!real & 0x30) << 4 | low) },
        },
        _ => return None,
    })
}
