//! Decodes the rows of binlog events into the same cells that a query returns.

use connect_api::{Bytes, Decimal};
use flate2::bufread::{DeflateDecoder, ZlibDecoder};

use super::binlog::{Event, inflate};
use super::catalog::SqlType;
use super::input::{Input, bit};
use super::json;
use crate::debezium::time::{Date, SECOND_US};
use crate::debezium::values;

const ZERO_DATE: Date = Date { year: 0, month: 0, day: 0 };

/// A value as the database has it.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Cell {
    Null,
    Integer(i128),
    Float(f64),
    Decimal(Decimal),
    /// Microseconds.
    Time(i64),
    /// A date, which can be invalid, and the microseconds of its day.
    DateTime(Date, i64),
    /// Text has the character set of its column.
    Bytes(Bytes),
}

/// How the binlog stores a column.
#[derive(Default)]
pub(super) struct Layout {
    pub sql: SqlType,
    /// The bytes of a number, or of a string's length.
    pub width: usize,
    /// The most bytes of a CHAR or VARCHAR.
    pub length: Option<usize>,
    /// Whether it is a CHAR or a BINARY.
    pub is_fixed: bool,
    /// Whether it has MariaDB's column compression.
    pub is_compressed: bool,
    pub collation: Option<usize>,
    /// The members of an ENUM or SET, in the column's character set.
    pub labels: Vec<Bytes>,
    /// What separates the labels of a SET in its character set.
    pub comma: &'static [u8],
}

/// The rows of an event, and whether they have all of the table's `count` columns.
/// `op` is `c`, `u` or `d` for an insert, an update or a delete.
pub(super) fn images(event: &Event, op: &str, count: usize) -> Option<(Bytes, bool)> {
    // The table id and the flags take 8 bytes.
    let mut input = Input(event.body.get(8..)?);
    // These type codes are version 2 of the row events. It has extra data, whose length includes its own 2 bytes.
    if matches!(event.code, 30..=32 | 39 | 169..=171) {
        let extra = input.le(2)?.checked_sub(2)?;
        input.take(extra as usize)?;
    }
    // The event's number of columns is a length-encoded integer.
    let mut is_full = input.packed()? == count;
    // A bitmap lists the columns that the rows have. An update has one for its old rows and one for its new rows.
    for _ in 0..if op == "u" { 2 } else { 1 } {
        let present = input.take(count.div_ceil(8))?;
        is_full &= (0..count).all(|index| bit(present, index));
    }
    // `tail` decompresses the rows if MariaDB has compressed them.
    Some((event.tail(input)?, is_full))
}

/// Reads one row from `input`, which is a part of `buffer`.
/// Returns `None` if the row is corrupt.
pub(super) fn read(layouts: &[Layout], input: &mut Input<'_>, buffer: &Bytes, cells: &mut Vec<Cell>) -> Option<()> {
    let nulls = input.take(layouts.len().div_ceil(8))?;
    cells.clear();
    for (index, layout) in layouts.iter().enumerate() {
        cells.push(if bit(nulls, index) { Cell::Null } else { layout.read(input, buffer)? });
    }
    Some(())
}

impl Layout {
    /// Whether it looks like MariaDB's UUID, INET4 or INET6.
    pub(super) fn may_be_plugin_type(&self) -> bool {
        self.sql == SqlType::Binary && self.is_fixed && matches!(self.length, Some(4 | 16))
    }

    /// Decodes one value that is not null from its format in the binlog. `input` is a part of `buffer`, which strings
    /// share. `le` and `be` read a little-endian and a big-endian integer of a number of bytes. Returns `None` if the
    /// value is corrupt.
    fn read(&self, input: &mut Input<'_>, buffer: &Bytes) -> Option<Cell> {
        Some(match self.sql {
            SqlType::Integer { width, is_unsigned } => Cell::Integer(input.integer(width, is_unsigned)?),
            SqlType::Float => Cell::Float(f32::from_bits(input.le(4)? as u32).into()),
            SqlType::Double => Cell::Float(f64::from_bits(input.le(8)?)),
            SqlType::Decimal { precision, scale } => Cell::Decimal(decimal(input, precision, scale)?),
            SqlType::Bit(bits) => Cell::Integer(input.be(bits.div_ceil(8))?.into()),
            // The byte counts the years since 1900, and 0 is the year 0000.
            SqlType::Year => {
                Cell::Integer(input.byte().map(|year| if year == 0 { 0 } else { 1900 + i128::from(year) })?)
            }
            // From the lowest bit on: 5 bits for the day, 4 for the month, and the year.
            SqlType::Date => {
                let packed = input.le(3)? as i64;
                Cell::DateTime(Date { year: packed >> 9, month: packed >> 5 & 15, day: packed & 31 }, 0)
            }
            SqlType::Time(digits) => {
                // The time and its fraction are one number, with half of its range added so that it is never negative.
                // Each byte of the fraction holds two decimal digits, so three bytes are microseconds.
                let width = digits.div_ceil(2);
                let packed = input.be(3 + width)? as i64 - (0x80_0000 << (8 * width));
                let whole = packed.abs() >> (8 * width);
                let fraction = packed.abs() % (1 << (8 * width));
                Cell::Time(packed.signum() * (clock(whole) + fraction * 100_i64.pow(3 - width as u32)))
            }
            SqlType::DateTime(digits) => {
                // The mask removes the sign bit, which is always set.
                let (date, us) = date_time(input.be(5)? as i64 & 0x7f_ffff_ffff);
                Cell::DateTime(date, us + fraction(input, digits)?)
            }
            // A TIMESTAMP has the seconds since 1970 in UTC. The value 0 stands for the date 0000-00-00.
            SqlType::Timestamp(digits) => match (input.be(4)? as i64, fraction(input, digits)?) {
                (0, 0) => Cell::DateTime(ZERO_DATE, 0),
                (seconds, us) => {
                    let day = jiff::tz::Offset::UTC.to_datetime(jiff::Timestamp::from_second(seconds).ok()?);
                    let date = Date { year: day.year().into(), month: day.month().into(), day: day.day().into() };
                    Cell::DateTime(date, seconds % 86_400 * SECOND_US + us)
                }
            },
            // An ENUM is the number of its label, from 1. The number 0 is the empty string.
            SqlType::Enum => Cell::Bytes(
                self.labels.get((input.le(self.width)? as usize).wrapping_sub(1)).cloned().unwrap_or_default(),
            ),
            SqlType::Set => {
                // A SET has one bit for each label.
                let members = input.take(self.width)?;
                let labels = self.labels.iter().enumerate().filter(|(index, _)| bit(members, *index));
                // The server writes no comma after an empty first member.
                let labels = labels.map(|(_, label)| &label[..]).skip_while(|label| label.is_empty());
                Cell::Bytes(Vec::from_iter(labels).join(self.comma).into())
            }
            // `prefixed` reads a length of `width` bytes, and then that many bytes.
            SqlType::Json => Cell::Bytes(json::to_text(input.prefixed(self.width)?)?.into()),
            // The remaining types are stored as strings of text or bytes.
            _ => Cell::Bytes(self.string(input.prefixed(self.width)?, buffer)?),
        })
    }

    /// The value of a string or binary column. It shares `buffer`, unless it needs decompression or padding.
    fn string(&self, stored: &[u8], buffer: &Bytes) -> Option<Bytes> {
        match (stored, self.length) {
            // A compressed column starts with a header byte, which is 0 if this value is not compressed.
            ([0, plain @ ..], _) if self.is_compressed => Some(buffer.slice_ref(plain)),
            ([header, rest @ ..], _) if self.is_compressed => {
                let mut rest = Input(rest);
                // The header's low 3 bits are the width of the original length. The next bit marks deflate without
                // zlib's wrapper.
                let size = rest.be((header & 7).into())?;
                if header & 8 == 0 {
                    inflate(size, ZlibDecoder::new(rest.0))
                } else {
                    inflate(size, DeflateDecoder::new(rest.0))
                }
            }
            // The binlog leaves out the trailing zeros of a BINARY.
            (_, Some(length)) if self.is_fixed && self.sql == SqlType::Binary && stored.len() < length => {
                Some(stored.iter().copied().chain(std::iter::repeat(0)).take(length).collect())
            }
            _ => Some(buffer.slice_ref(stored)),
        }
    }
}

/// Reads a fraction of a second as microseconds. Each byte holds two of the column's `digits`.
fn fraction(input: &mut Input<'_>, digits: usize) -> Option<i64> {
    let width = digits.div_ceil(2);
    Some(input.be(width)? as i64 * 100_i64.pow(3 - width as u32))
}

/// The microseconds of packed hours, minutes and seconds.
pub(super) fn clock(packed: i64) -> i64 {
    ((packed >> 12) * 3600 + (packed >> 6 & 63) * 60 + (packed & 63)) * SECOND_US
}

/// Unpacks a date and the microseconds of its day. From the lowest bit on, `packed` has 17 bits for the time, 5 for the
/// day, and then `year * 13 + month`.
pub(super) fn date_time(packed: i64) -> (Date, i64) {
    (Date { year: (packed >> 22) / 13, month: (packed >> 22) % 13, day: packed >> 17 & 31 }, clock(packed & 0x1_ffff))
}

pub(super) fn date_text(Date { year, month, day }: &Date) -> String {
    format!("{year:04}-{month:02}-{day:02}")
}

pub(super) fn time_text(us: i64) -> String {
    let sign = if us < 0 { "-" } else { "" };
    let seconds = us.abs() / SECOND_US;
    format!("{sign}{:02}:{:02}:{:02}.{:06}", seconds / 3600, seconds / 60 % 60, seconds % 60, us.abs() % SECOND_US)
}

/// A decimal has groups of nine digits from the point outwards. The first bit is set, and a negative number is inverted.
pub(super) fn decimal(input: &mut Input<'_>, precision: usize, scale: usize) -> Option<Decimal> {
    let whole = precision.checked_sub(scale)?;
    let is_negative = *input.0.first()? < 0x80;

    // The digits in each group. The first and the last group have what is left over, and can be empty.
    let groups = [whole % 9].into_iter().chain(std::iter::repeat_n(9, whole / 9 + scale / 9)).chain([scale % 9]);
    let mut small = 0_i128;
    let mut large = String::new();
    // A decimal that may be too large for the integer arithmetic is built as text.
    let is_large = precision > 36;
    for (index, digits) in groups.filter(|digits| *digits > 0).enumerate() {
        // A group takes one byte for two digits, and 4 bytes for nine. The mask removes the sign bit of the first
        // group.
        let width = digits.div_ceil(2).min(4);
        let mask = (1 << (8 * width - usize::from(index == 0))) - 1;
        let group = input.be(width).map(|group| if is_negative { !group } else { group })? & mask;
        if is_large {
            large += &format!("{group:0digits$}");
        } else {
            small = small * 10_i128.pow(digits as u32) + i128::from(group);
        }
    }

    if is_large {
        return format!("{}{large}e-{scale}", if is_negative { "-" } else { "" }).parse().ok();
    }
    // `values::small` makes the decimal from its unscaled value and its scale.
    values::small(if is_negative { -small } else { small }, scale as i32)
}
