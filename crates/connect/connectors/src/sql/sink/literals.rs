//! PostgreSQL's text for values that other databases lack: infinities, distant years and geometric types.

use connect_api::Value;

use crate::sql::database::Kind;

/// The numbers and texts by which Debezium and the JDBC driver represent `infinity` and `-infinity`.
/// Returns PostgreSQL's text for such a value, and `None` for any other. `is_event` says that the value is from a
/// change event.
pub(super) fn infinity(value: &Value, kind: &Kind, is_event: bool) -> Option<&'static str> {
    let is_positive = match (kind, value) {
        // The two long numbers are the JDBC driver's milliseconds for the infinities.
        (Kind::Date | Kind::Timestamp { .. } | Kind::Interval, Value::Int64(number) | Value::Timestamp(number))
            if matches!(*number, i64::MAX | i64::MIN | 9_223_372_036_825_200_000 | -9_223_372_036_832_400_000) =>
        {
            *number > 0
        }
        (Kind::Date | Kind::Timestamp { .. }, Value::String(text)) => match &**text {
            "+5877611-06-21Z" | "+292278994-08-16T23:00:00Z" => true,
            "-5877611-06-22Z" | "-292275055-05-16T23:00:00Z" => false,
            _ => return None,
        },
        (Kind::Date, Value::Date(days @ (i32::MAX | i32::MIN))) => *days > 0,
        // These are what the infinities become as 32-bit numbers of days.
        (Kind::Date, Value::Date(days) | Value::Int32(days)) if matches!(days, 2_146_033_979 | -2_147_472_691) => {
            *days > 0
        }
        // In an event without a schema, the same days arrive as an int64.
        (Kind::Date, Value::Int64(days @ (2_146_033_979 | -2_147_472_691))) if is_event => *days > 0,
        (Kind::Decimal(_), Value::String(text)) if matches!(&**text, "POSITIVE_INFINITY" | "NEGATIVE_INFINITY") => {
            text.starts_with('P')
        }
        _ => return None,
    };
    Some(if is_positive { "infinity" } else { "-infinity" })
}

/// A date or timestamp from its year in ISO 8601, where 1 BC is 0, and the text after that.
pub(super) fn with_year(year: i128, rest: &str) -> String {
    if year > 0 { format!("{year:04}{rest}") } else { format!("{:04}{rest} BC", 1 - year) }
}

/// Converts ISO 8601 whose year is outside 1 to 9999.
pub(super) fn distant_date(text: &str) -> Option<String> {
    if !text.starts_with(['+', '-']) && !text.starts_with("0000-") {
        return None;
    }
    // The search skips the first character, which may be the year's sign.
    let (year, rest) = text.split_at(text[1..].find('-')? + 1);
    Some(with_year(year.parse::<i64>().ok()?.into(), &rest.replace('T', " ").replace('Z', " Z")))
}

/// Converts Debezium's struct for one of PostgreSQL's geometric types to PostgreSQL's text, such as `(1,2)` for a
/// point. Returns `None` if the value is no such struct.
pub(super) fn geometry(value: &Value) -> Option<String> {
    let field = |name| value.get(name);
    // The forms with fields of their own are a point, a line and a circle.
    if let (Some(x), Some(y)) = (field("x"), field("y")) {
        return Some(format!("({x},{y})"));
    }
    if let (Some(a), Some(b), Some(c)) = (field("a"), field("b"), field("c")) {
        return Some(format!("{{{a},{b},{c}}}"));
    }
    if let (Some(center), Some(radius)) = (field("center"), field("radius")) {
        return Some(format!("<{},{radius}>", geometry(center)?));
    }

    // Boxes, line segments, paths and polygons share one struct. `wkb` has the points, and the map `extensions` has
    // PostgreSQL's type and whether a path is closed.
    let extension = |name| field("extensions")?.get(name)?.as_str();
    let Value::Bytes(wkb) = field("wkb")? else { return None };
    // A line string, or a polygon with one ring, in little-endian well-known binary.
    // The header has the byte order (1), the type (2 or 3), a polygon's number of rings, and the number of points. Each
    // point is two doubles.
    let ([1, 2, 0, 0, 0, _, _, _, _, body @ ..] | [1, 3, 0, 0, 0, 1, 0, 0, 0, _, _, _, _, body @ ..]) = &wkb[..] else {
        return None;
    };

    let point = |[x, y]: &[[u8; 8]; 2]| format!("({:e},{:e})", f64::from_le_bytes(*x), f64::from_le_bytes(*y));
    let points: Vec<String> = body.as_chunks::<8>().0.as_chunks::<2>().0.iter().map(point).collect();
    // A box is given by two opposite corners. The ring of a polygon repeats its first point at the end, which
    // PostgreSQL's form omits.
    Some(match (extension("type")?, &points[..]) {
        ("box", [first, _, opposite, ..]) => format!("{first},{opposite}"),
        ("polygon", [ring @ .., _]) if !ring.is_empty() => format!("({})", ring.join(",")),
        // An open path has square brackets. A closed path and a line segment take the last arm.
        ("path", _) if extension("closed") == Some("false") => format!("[{}]", points.join(",")),
        _ => format!("({})", points.join(",")),
    })
}
