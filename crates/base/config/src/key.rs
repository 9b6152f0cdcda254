//! `Key`: the definition of one configuration key, and the macro that declares the rows of the key table.

/// One configuration key: a row of the table.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Key {
    /// The name, as written in a file.
    pub name: &'static str,
    /// What the key belongs to.
    pub scope: Scope,
    /// The type of its values.
    pub kind: Kind,
    /// The value that applies if the key is not set.
    pub default: DefaultValue,
    /// The constraint on values, in addition to the type.
    pub valid: Valid,
    /// How much it matters to an operator.
    pub importance: Importance,
    /// How the key can be updated.
    pub update: Update,
    /// The broker keys it falls back to when it is not set, in order.
    pub synonyms: &'static [Synonym],
    /// Whether setting it has an effect.
    pub acted_on: Acted,
    /// The description, including the unit.
    pub words: &'static str,
}

impl Key {
    /// Whether its value must not be shown.
    pub fn is_sensitive(&self) -> bool {
        self.kind == Kind::Password
    }

    /// The default as text, if there is one.
    pub fn default_text(&self) -> Option<&'static str> {
        match self.default {
            DefaultValue::Is(text) => Some(text),
            DefaultValue::Null | DefaultValue::Required => None,
        }
    }
}

/// What a key belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// A node. These keys are set in its file, and some also at run time.
    Broker,
    /// A topic, set at run time.
    Topic,
    /// A group, set at run time.
    Group,
}

/// The type of a key's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `true` or `false`.
    Bool,
    /// 32 bits, signed.
    Int,
    /// 16 bits, signed.
    Short,
    /// 64 bits, signed.
    Long,
    /// A floating-point number.
    Double,
    /// Text.
    Str,
    /// Texts, comma separated.
    List,
    /// The name of a Java class.
    Class,
    /// Text that is never shown.
    Password,
}

impl Kind {
    /// The type's code in DescribeConfigs responses.
    pub fn code(self) -> i8 {
        match self {
            Kind::Bool => 1,
            Kind::Str => 2,
            Kind::Int => 3,
            Kind::Short => 4,
            Kind::Long => 5,
            Kind::Double => 6,
            Kind::List => 7,
            Kind::Class => 8,
            Kind::Password => 9,
        }
    }

    /// Kafka's name for this type.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Bool => "boolean",
            Kind::Str => "string",
            Kind::Int => "int",
            Kind::Short => "short",
            Kind::Long => "long",
            Kind::Double => "double",
            Kind::List => "list",
            Kind::Class => "class",
            Kind::Password => "password",
        }
    }
}

/// The value that applies if a key is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultValue {
    /// This text, read like a value in a file.
    Is(&'static str),
    /// No value.
    Null,
    /// The key must be set.
    Required,
}

/// The constraint on a key's values, in addition to its type. A null value is always valid.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Valid {
    /// Every value of the type.
    Any,
    /// An integer with this minimum.
    AtLeast(i64),
    /// An integer in this inclusive range.
    Between(i64, i64),
    /// As `Between`, or the third number.
    BetweenOr(i64, i64, i64),
    /// A number in this inclusive range.
    Within(f64, f64),
    /// One of these texts.
    OneOf(&'static [&'static str]),
    /// One of these strings, ignoring case.
    OneOfAnyCase(&'static [&'static str]),
    /// A list of these texts.
    EachOf(&'static [&'static str]),
    /// A text that is not empty.
    NonEmpty,
    /// `host:port`, or an empty string.
    HostPortOrEmpty,
    /// A list of `host:port`.
    HostPorts,
    /// A list of `id@host:port`.
    Voters,
    /// A list of node ids.
    NodeIds,
    /// A list of `partition:broker`, or `*`.
    ThrottledReplicas,
    /// A list of `address:count`.
    AddressCounts,
    /// An offset reset strategy of a share group.
    OffsetReset,
    /// The name of an Iceberg table.
    TableName,
    /// A list of columns with their types.
    TableColumns,
    /// A list of Iceberg's partition transforms.
    TablePartitioning,
}

/// How much a key matters to an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Importance {
    /// Look at it before the first start.
    High,
    /// Look at it when tuning.
    Medium,
    /// Rarely looked at.
    Low,
    /// Not shown to operators.
    Internal,
}

/// How a key can be updated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// In the file, with a restart.
    ReadOnly,
    /// At run time, for one broker.
    PerBroker,
    /// At run time, for one broker or for all of them.
    ClusterWide,
    /// At run time, for one topic or group.
    PerResource,
}

/// Whether setting a key has an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acted {
    /// The key works as described.
    Yes,
    /// The key is not implemented yet. The text says what is missing.
    NotYet(&'static str),
    /// The key does not apply to Vltava. The text says why.
    Inert(&'static str),
}

/// A broker key that another key falls back to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Synonym {
    /// The broker key's name.
    pub key: &'static str,
    /// The factor that converts this key's unit to the unit of the key that falls back to it.
    pub factor: i64,
}

impl Synonym {
    /// Converts a value of the broker key to the unit of the key that falls back to it. A negative time means "forever"
    /// in every unit and becomes -1.
    pub fn scaled(&self, value: &str) -> String {
        match value.trim().parse::<i64>() {
            Ok(number) if self.factor != 1 && number < 0 => "-1".to_owned(),
            Ok(number) if self.factor != 1 => number.saturating_mul(self.factor).to_string(),
            _ => value.to_owned(),
        }
    }
}

/// A minute in milliseconds.
pub(crate) const MINUTE: i64 = 60_000;
/// An hour in milliseconds.
pub(crate) const HOUR: i64 = 3_600_000;

/// A synonym with the same unit.
pub(crate) const fn same(key: &'static str) -> Synonym {
    Synonym { key, factor: 1 }
}

/// A synonym whose value is multiplied by `factor`.
pub(crate) const fn times(key: &'static str, factor: i64) -> Synonym {
    Synonym { key, factor }
}

/// A family's rows: `"name" Kind = default, valid, importance, update, acted on[, from [synonyms]]; "words"`.
macro_rules! rows {
    ($scope:ident; $(
        $name:literal $kind:ident = $default:expr, $valid:expr, $importance:ident, $update:ident, $acted_on:expr
        $(, from [$($synonym:expr),+])?; $words:literal
    )*) => {
        &[$($crate::key::Key {
            name: $name,
            scope: $crate::key::Scope::$scope,
            kind: $crate::key::Kind::$kind,
            default: $default,
            valid: $valid,
            importance: $crate::key::Importance::$importance,
            update: $crate::key::Update::$update,
            synonyms: &[$($($synonym),+)?],
            acted_on: $acted_on,
            words: $words,
        }),*]
    };
}
pub(crate) use rows;

/// The imports of the files that declare rows.
pub(crate) mod row {
    pub(crate) use super::Acted::Yes;
    pub(crate) use super::DefaultValue::{Is, Null, Required};
    pub(crate) use super::Valid::*;
    pub(crate) use super::{HOUR, Key, MINUTE, rows, same, times};
    pub(crate) use crate::reason::*;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fallback_values_are_given_in_the_unit_of_the_key_that_falls_back() {
        assert_eq!(times("log.retention.hours", 3_600_000).scaled("168"), "604800000");
        assert_eq!(same("log.retention.ms").scaled("5"), "5");
    }

    #[test]
    fn forever_stays_forever_in_every_unit() {
        assert_eq!(times("log.retention.hours", 3_600_000).scaled("-1"), "-1");
    }

    #[test]
    fn huge_fallback_values_do_not_overflow() {
        assert_eq!(times("log.roll.hours", 3_600_000).scaled("9223372036854775807"), i64::MAX.to_string());
    }
}
