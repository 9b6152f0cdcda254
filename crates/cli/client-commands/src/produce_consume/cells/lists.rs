//! Arrays as PostgreSQL and Python write them: `{a,"b c",NULL}` and `['a', None]`.

use crate::csv::Cell;

/// The items of an array with one dimension. `None` among them is null.
/// The outer `None` means that the text is not such an array.
/// A `Cell` keeps whether the item had quotes, which can tell text from a number.
pub(super) fn items(text: &str) -> Option<Vec<Option<Cell<'_>>>> {
    // The opening bracket tells PostgreSQL's notation from Python's, with their quotes and their word for null.
    let (mut rest, quotes, null): (_, &[char], _) = match text.split_at_checked(1)? {
        ("{", rest) => (rest.strip_suffix('}')?.trim(), &['"'], "NULL"),
        ("[", rest) => (rest.strip_suffix(']')?.trim(), &['"', '\''], "None"),
        _ => return None,
    };
    let mut items = Vec::new();
    while let Some(first) = rest.chars().next() {
        let after = if quotes.contains(&first) {
            let (text, after) = unescaped(&rest[1..], first)?;
            items.push(Some(Cell { text: text.into(), is_quoted: true }));
            after.trim_start()
        } else {
            let (word, after) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
            let word = word.trim_end();
            // These mark a form that is not supported: a bracket starts another dimension, NumPy separates its items by
            // spaces, and PostgreSQL quotes each item that has a quote or a backslash.
            if word.is_empty() || word.contains(['{', '[', '"', '\\', ' ']) {
                return None;
            }
            items.push((word != null).then(|| Cell { text: word.into(), is_quoted: false }));
            after
        };
        rest = if after.is_empty() { after } else { after.strip_prefix(',')?.trim_start() };
    }
    Some(items)
}

/// The text up to the closing quote, and what follows. Only a quote and a backslash may be escaped.
fn unescaped(text: &str, quote: char) -> Option<(String, &str)> {
    let mut content = String::new();
    let mut characters = text.chars();
    loop {
        match characters.next()? {
            '\\' => content.push(characters.next().filter(|character| *character == quote || *character == '\\')?),
            character if character == quote => return Some((content, characters.as_str())),
            character => content.push(character),
        }
    }
}
