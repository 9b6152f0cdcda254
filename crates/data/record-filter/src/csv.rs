//! Writes CSV cells: quoting, apostrophes against formulas, and detection of values that a spreadsheet would change.

use std::borrow::Cow;

/// Without it, Excel does not read a file as UTF-8.
pub const BYTE_ORDER_MARK: &str = "\u{feff}";
/// A spreadsheet that splits at one of these ignores the quotes, so a cell can also start after it.
const SEPARATORS: [char; 4] = [';', '\t', '\r', '\n'];
/// A spreadsheet keeps this many digits of a number.
const SPREADSHEET_DIGITS: usize = 15;

/// A quoted cell, and whether apostrophes were added to it. Each place where a formula could start gets one.
pub fn cell(text: &str) -> (String, bool) {
    let is_number = text.parse::<f64>().is_ok_and(f64::is_finite);
    // A number such as `-5` is harmless. A spreadsheet may also run a cell that starts with a tab or a carriage return.
    escaped(text, &|index, piece| !is_number && (is_formula(piece) || (index == 0 && piece.starts_with(['\t', '\r']))))
}

/// Like [`cell`], but text that cannot call a function, such as a phone number or an item of a list, stays as it is.
/// The flag says whether apostrophes were added.
pub fn guarded(text: &str) -> (String, bool) {
    escaped(text, &|_, piece| needs_guard(piece))
}

/// Removes the apostrophes that [`guarded`] has added.
pub fn unguarded(text: &str) -> Cow<'_, str> {
    if !text.contains('\'') {
        return text.into();
    }
    let pieces = text.split_inclusive(SEPARATORS);
    pieces.map(|piece| piece.strip_prefix('\'').filter(|rest| needs_guard(rest)).unwrap_or(piece)).collect()
}

/// A quoted cell with exactly this text.
pub fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\"\""))
}

/// A cell with exactly this text, quoted where Kafka's tools quote it: if it is long or has a character up to the
/// comma. A semicolon and other white space are quoted too, because a spreadsheet may split at the first and a reader
/// may trim the second.
pub fn quoted_if_needed(text: &str) -> String {
    const MAX_UNQUOTED_BYTES: usize = 24;
    let is_special = |character: char| character <= ',' || character == ';' || character.is_whitespace();
    if text.len() > MAX_UNQUOTED_BYTES || text.contains(is_special) { quoted(text) } else { text.to_owned() }
}

/// Whether a spreadsheet would show other characters for this text, because it takes it for a number, a date or a formula.
pub fn is_changed_by_spreadsheets(text: &str) -> bool {
    let looks_numeric = text.contains(|character: char| character.is_ascii_digit())
        && text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE/%".contains(&byte));
    if !looks_numeric {
        // A lone sign, such as `-`, is no formula.
        return is_formula(text) && text.trim().len() > 1;
    }

    let magnitude = text.strip_prefix('-').unwrap_or(text);
    if text.parse::<f64>().is_ok() {
        // A spreadsheet shows `007` as `7`, `1.50` as `1.5`, and `+1` or `1e3` in a notation of its own.
        let has_leading_zero = matches!(magnitude.as_bytes(), [b'0', b'0'..=b'9', ..]);
        // A whole number that ends in `.0`, such as `82.0`, does not count as changed.
        let has_trailing_zero = magnitude.contains('.') && magnitude.ends_with('0') && !magnitude.ends_with(".0");
        return has_leading_zero || has_trailing_zero || magnitude.contains(['+', 'e', 'E']) || loses_digits(text);
    }
    // `1-2` and `3/4` become dates. An ISO date stays the same date.
    let is_short = |part: &str| (1..=2).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit());
    is_formula(text) || text.split(['-', '/']).all(is_short)
}

/// Whether a spreadsheet would round this number before its decimal point.
pub fn loses_digits(number: &str) -> bool {
    number.trim_start_matches('-').bytes().take_while(u8::is_ascii_digit).count() > SPREADSHEET_DIGITS
}

/// A quoted cell, and whether it got an apostrophe. The text is split into *pieces* after each separator, and
/// `needs_apostrophe` gets the index and the text of each.
fn escaped(text: &str, needs_apostrophe: &dyn Fn(usize, &str) -> bool) -> (String, bool) {
    // A lone dash is text to a spreadsheet. After a separator it is not alone, because the next cells follow it.
    if text == "-" {
        return (quoted(text), false);
    }

    let mut cell = String::with_capacity(text.len());
    let mut is_escaped = false;
    for (index, piece) in text.split_inclusive(SEPARATORS).enumerate() {
        if needs_apostrophe(index, piece) {
            cell.push('\'');
            is_escaped = true;
        }
        cell += piece;
    }
    (quoted(&cell), is_escaped)
}

/// The piece from where a formula would start: after white space, quotes and a byte-order mark.
/// It also skips the text's own apostrophes. A piece such as `'=1` then gets a further one, so that `unguarded` can
/// restore it by removing one.
fn formula_start(piece: &str) -> &str {
    piece
        .trim_start_matches(|character: char| character.is_whitespace() || matches!(character, '"' | '\'' | '\u{feff}'))
}

/// Whether the piece starts with a character that begins a formula, in its ASCII or its full-width form.
fn is_formula(piece: &str) -> bool {
    formula_start(piece).starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
}

/// Whether the piece starts like a formula, and is neither an amount such as `-1,200 €` nor a complete text that cannot
/// call a function.
fn needs_guard(piece: &str) -> bool {
    let text = formula_start(piece).trim_end().trim_end_matches(';');
    let consists_of = |is_plain: fn(char) -> bool| text.chars().all(|char| is_plain(char) || " +-./@".contains(char));
    // A call needs both a name and parentheses, so letters alone and parentheses alone are harmless.
    let calls_nothing = consists_of(|character| character.is_alphanumeric() || ",:?".contains(character))
        || consists_of(|character| character.is_ascii_digit() || "()".contains(character));
    // After an operator, the formula could continue in the next cell.
    let is_complete = text.ends_with(|character: char| character.is_alphanumeric() || ".?)".contains(character));
    let is_amount = consists_of(|character| character.is_ascii_digit() || ",%$€£¥\u{a0}".contains(character))
        && text.contains(|character: char| character.is_ascii_digit())
        && text.ends_with(|character: char| character.is_ascii_digit() || "%€£¥".contains(character));
    is_formula(piece) && !(calls_nothing && is_complete) && !is_amount
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_cells_are_never_formulas() {
        let cells = ["=1+1", " @SUM(A1)", "-2+3", "\tx", "-2.5", "a,\"b\""].map(|it| cell(it).0);
        assert_eq!(cells, ["\"'=1+1\"", "\"' @SUM(A1)\"", "\"'-2+3\"", "\"'\tx\"", "\"-2.5\"", "\"a,\"\"b\"\"\""]);
    }

    #[test]
    fn no_other_separator_starts_a_formula() {
        let cells = ["a;=1;b", "a\r\n+1", "a\t@b", "a;\"=1", "a;'=1", "a;b"].map(cell);
        let expected = ["a;'=1;b", "a\r\n'+1", "a\t'@b", "a;'\"\"=1", "a;''=1", "a;b"];
        assert_eq!(cells, expected.map(|it| (format!("\"{it}\""), it != "a;b")));
    }

    #[test]
    fn only_text_that_could_call_a_function_is_guarded() {
        for text in [
            "+420 601 123 456",
            "+1 (555) 010-0100",
            "to do:\n- tea\n- jam",
            "@ada",
            "-2.5",
            "-5.9%",
            "-$1,200",
            "-1 €",
        ] {
            assert_eq!(guarded(text), (quoted(text), false));
        }
        for text in ["=1", "+SUM(A1)", "-2+cmd|' /C calc'!A0", "a\n@SUM(A1)", "a;-1+"] {
            assert!(guarded(text).1, "{text}");
        }
    }

    #[test]
    fn only_long_text_and_special_characters_need_quotes() {
        let cells = ["", "a-b.c", "a b", "a;b", "a\"b"].map(quoted_if_needed);
        assert_eq!(cells, ["", "a-b.c", "\"a b\"", "\"a;b\"", "\"a\"\"b\""]);
        assert_eq!([24, 25].map(|length| quoted_if_needed(&"a".repeat(length)).len()), [24, 27]);
    }

    #[test]
    fn a_lone_dash_gets_no_apostrophe() {
        assert_eq!([guarded("-"), cell("-")], [(quoted("-"), false), (quoted("-"), false)]);
        assert_eq!([guarded("a;-").0, guarded("'-").0], [quoted("a;'-"), quoted("''-")]);
        // Earlier exports have the apostrophe.
        assert_eq!(["-", "'-", "''-"].map(unguarded), ["-", "-", "'-"]);
    }

    #[test]
    fn generated_text_is_restored_from_its_guarded_cell() {
        const PIECES: [&str; 12] = ["'", "=", "+", "-", "\"", ";", "\n", "\t", " ", "a", "1", "("];
        for seed in 0..5_000 {
            let random = runtime::Random::seeded(seed);
            let text: String = (0..seed % 9).map(|_| PIECES[random.next_u64() as usize % PIECES.len()]).collect();
            let cell = guarded(&text).0;
            assert_eq!(unguarded(&cell[1..cell.len() - 1].replace("\"\"", "\"")), text, "seed {seed}");
        }
    }

    #[test]
    fn ids_and_phone_numbers_are_changed_by_spreadsheets() {
        for text in ["00501", "4000123412341234", "+420601", "+1 555 0100", "1E5", "1.10", "1-2", "=A1"] {
            assert!(is_changed_by_spreadsheets(text), "{text}");
        }
        for text in ["501", "0", "0.5", "-3", "2026-03-04", "10.0.0.1", "tea", "-", "", "9E", "E5", "82.0"] {
            assert!(!is_changed_by_spreadsheets(text), "{text}");
        }
    }
}
