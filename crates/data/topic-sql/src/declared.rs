//! What a schema says about a field, in the types of SQL.

use record_types::{Detail, Encoding, Kind, Shape};

use crate::Type;
use crate::conversion::ByteText;
use crate::operand::Sort;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Declared {
    pub(crate) kind: Type,
    /// Whether it is a decimal with a fraction.
    pub(crate) is_decimal: bool,
    /// What its texts stand for, if they are times or durations.
    pub(crate) texts: Option<Sort>,
    /// How its texts stand for bytes, if they do.
    pub(crate) bytes: Option<ByteText>,
}

impl Declared {
    /// The SQL type of a field, or `None` if the schema does not give it a single one. `bytes` is how the field's
    /// format writes bytes in JSON.
    ///
    /// `shape` is the declared type. Its `kind` is the nearest Iceberg type, if there is one, and its `detail` is what
    /// that type cannot express. Its `encoding` is how the values are written.
    pub(crate) fn of(shape: &Shape, bytes: ByteText) -> Option<Declared> {
        let plain = |kind| Declared { kind, is_decimal: false, texts: None, bytes: None };
        let text = |sort| Declared { texts: Some(sort), ..plain(Type::Text) };
        let kind = match (shape.detail, shape.kind) {
            // With `Substitute`, the kind does not describe the JSON, as when a struct stands in for a union.
            (Some(Detail::Substitute), _) | (None, None) => return None,
            (Some(Detail::Duration), _) => return Some(text(Sort::Duration)),
            // `Nanos` and `Iso` are longs and strings in the schema. A query sees them as the times that they stand
            // for.
            (Some(Detail::Nanos(kind) | Detail::Iso(kind)), _) | (None, Some(kind)) => kind,
        };
        Some(match (kind, shape.encoding) {
            // A decimal without a fraction is an integer. `Unscaled` has a decimal's scale, and also covers one whose
            // kind is a string because of its size. With `VariableScale`, each value has its own scale.
            (Kind::Decimal { scale: 0, .. }, _) | (_, Encoding::Unscaled(..=0)) => plain(Type::Integer),
            (Kind::Decimal { .. }, _) | (_, Encoding::Unscaled(_) | Encoding::VariableScale) => {
                Declared { is_decimal: true, ..plain(Type::Real) }
            }
            (Kind::Boolean, _) => plain(Type::Boolean),
            (Kind::Int | Kind::Long, _) => plain(Type::Integer),
            (Kind::Float | Kind::Double, _) => plain(Type::Real),
            // `None` means that the texts may have several forms.
            (Kind::Date | Kind::Timestamp | Kind::TimestampTz, _) => text(Sort::Time(None)),
            (Kind::Time, _) => text(Sort::TimeOfDay),
            (Kind::String | Kind::Uuid, _) => plain(Type::Text),
            (Kind::Fixed(_) | Kind::Binary, _) => Declared { bytes: Some(bytes), ..plain(Type::Text) },
            (Kind::Struct | Kind::List | Kind::Map, _) => plain(Type::Json),
        })
    }
}
