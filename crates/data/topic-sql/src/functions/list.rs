//! The list of the functions that queries have besides SQLite's own, or in place of them.

/// A function, as users look it up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Function {
    /// Its name, in lower case.
    pub name: &'static str,
    /// What stands between its parentheses. Square brackets mark what may be left out.
    pub arguments: &'static str,
    /// One sentence about its result.
    pub description: &'static str,
    /// Whether it computes one value from the rows of a group, or of a window with `OVER`.
    pub is_aggregate: bool,
}

const fn aggregate(name: &'static str, arguments: &'static str, description: &'static str) -> Function {
    Function { name, arguments, description, is_aggregate: true }
}

const fn scalar(name: &'static str, arguments: &'static str, description: &'static str) -> Function {
    Function { name, arguments, description, is_aggregate: false }
}

/// The functions for numbers, text and times, with related ones together. Those for JSON are SQLite's.
pub const FUNCTIONS: &[Function] = &[
    aggregate("sum", "X", "The total, which is exact for amounts."),
    aggregate("avg", "X", "The mean."),
    aggregate("total", "X", "The total as a double, which is 0.0 without values and never overflows."),
    aggregate("median", "X", "The middle value, or the mean of the two middle values."),
    aggregate("percentile_cont", "X, FRACTION", "The percentile, such as 0.99, interpolated between two values."),
    aggregate("percentile_disc", "X, FRACTION", "The first value at or above the percentile."),
    aggregate("quantile_cont", "X, FRACTION", "The same as percentile_cont."),
    aggregate("quantile_disc", "X, FRACTION", "The same as percentile_disc."),
    aggregate("stddev", "X", "The standard deviation of a sample."),
    aggregate("stddev_samp", "X", "The same as stddev."),
    aggregate("stddev_pop", "X", "The standard deviation of a whole population."),
    aggregate("variance", "X", "The variance of a sample."),
    aggregate("var_samp", "X", "The same as variance."),
    aggregate("var_pop", "X", "The variance of a whole population."),
    // Times
    scalar("ago", "DURATION", "The time that long ago, such as '15m', in milliseconds since 1970."),
    scalar("duration", "DURATION", "A length such as '5s', in milliseconds."),
    scalar("epoch_ms", "TIME [, ZONE]", "The time in milliseconds since 1970."),
    scalar("iso_time", "TIME [, ZONE]", "The time as text in ISO 8601."),
    scalar("time_bucket", "DURATION, TIME [, ZONE]", "The start of the time's interval of that length, as text."),
    scalar("date_trunc", "UNIT, TIME [, ZONE]", "The start of the time's 'hour', 'month' or other unit, as text."),
    scalar("date", "TIME [, ZONE] [, MODIFIER…]", "The date, such as 2026-01-31."),
    scalar("time", "TIME [, ZONE] [, MODIFIER…]", "The time of day, such as 12:00:00."),
    scalar("datetime", "TIME [, ZONE] [, MODIFIER…]", "The date and the time of day."),
    scalar("strftime", "FORMAT, TIME [, ZONE] [, MODIFIER…]", "The time in a format such as '%H:%M'."),
    scalar("unixepoch", "TIME [, MODIFIER…]", "The time in seconds since 1970."),
    scalar("julianday", "TIME [, MODIFIER…]", "The time as a Julian day number."),
    // Text
    scalar("split_part", "TEXT, SEPARATOR, N", "The Nth part of the text; a negative N counts from the end."),
    scalar("from_base64", "TEXT", "The bytes that the text stands for."),
    scalar("regexp_like", "TEXT, PATTERN [, FLAGS]", "Whether the regular expression matches a part of the text."),
    scalar("regexp_matches", "TEXT, PATTERN [, FLAGS]", "The same as regexp_like."),
    scalar("regexp", "PATTERN, TEXT", "The same as regexp_like, for the operator in TEXT REGEXP PATTERN."),
    scalar("regexp_full_match", "TEXT, PATTERN [, FLAGS]", "Whether the regular expression matches the whole text."),
    scalar("regexp_extract", "TEXT, PATTERN [, GROUP [, FLAGS]]", "The first match or its group, or else empty text."),
    scalar("regexp_substr", "TEXT, PATTERN", "The first match, or else null."),
    scalar(
        "regexp_replace",
        "TEXT, PATTERN, REPLACEMENT [, FLAGS]",
        r"Replaces the first match, or all with the flag 'g'; \1 stands for a group.",
    ),
    // Numbers
    scalar("greatest", "X, …", "The largest of the values that are not null."),
    scalar("least", "X, …", "The smallest of the values that are not null."),
    scalar("try_cast", "X AS TYPE", "The value as an INTEGER or a REAL, or null if it is no number."),
    scalar("round", "X [, PLACES]", "The number rounded in decimal, with halves away from zero."),
    scalar("trunc", "X [, PLACES]", "The number rounded toward zero."),
    scalar("floor", "X", "The number rounded down."),
    scalar("ceil", "X", "The number rounded up."),
    scalar("ceiling", "X", "The same as ceil."),
    scalar("abs", "X", "The number without its sign."),
    scalar("sign", "X", "The sign of the number, as -1, 0 or 1."),
    scalar("mod", "X, Y", "The remainder of X divided by Y, with its fraction."),
    scalar("power", "X, Y", "X to the power of Y."),
    scalar("pow", "X, Y", "The same as power."),
    scalar("sqrt", "X", "The square root."),
    scalar("cbrt", "X", "The cube root."),
    scalar("exp", "X", "The number e to the power of X."),
    scalar("ln", "X", "The natural logarithm."),
    scalar("log", "[BASE,] X", "The logarithm, by default to base 10."),
    scalar("log10", "X", "The logarithm to base 10."),
    scalar("log2", "X", "The logarithm to base 2."),
    scalar("pi", "", "The number π."),
    scalar("degrees", "X", "An angle in radians, converted to degrees."),
    scalar("radians", "X", "An angle in degrees, converted to radians."),
    scalar("sin", "X", "The sine of an angle in radians."),
    scalar("cos", "X", "The cosine of an angle in radians."),
    scalar("tan", "X", "The tangent of an angle in radians."),
    scalar("asin", "X", "The inverse sine, in radians."),
    scalar("acos", "X", "The inverse cosine, in radians."),
    scalar("atan", "X", "The inverse tangent, in radians."),
    scalar("atan2", "Y, X", "The angle of the point (X, Y), in radians."),
];
