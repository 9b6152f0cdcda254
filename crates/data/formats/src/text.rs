//! Formats schemas and decoded records for display: indentation, and line diffs.

/// With more pairs, the length of a common subsequence could overflow 16 bits.
const MAX_LINE_PAIRS: usize = 1 << 31;

/// Puts each member of a JSON text on its own line. Order and digits are kept, and the syntax is not checked.
pub fn indent_json(text: &str) -> String {
    let mut out = String::new();
    let mut depth = 0_usize;
    let mut nesting = data::json::Nesting::default();
    let mut previous = ' ';

    for character in text.chars() {
        let was_in_string = nesting.is_in_string();
        // Only ASCII characters change the nesting.
        nesting.advance(u8::try_from(character).unwrap_or(u8::MAX));
        if was_in_string {
            out.push(character);
            continue;
        }
        if character.is_whitespace() {
            continue;
        }

        // An opening bracket takes effect at the next character, so that an empty `{}` or `[]` stays on one line.
        let has_opened = matches!(previous, '{' | '[');
        let closes = matches!(character, '}' | ']');
        depth = (depth + usize::from(has_opened)).saturating_sub(usize::from(closes));
        if has_opened != closes || previous == ',' {
            out.push('\n');
            out.push_str(&"  ".repeat(depth));
        } else if previous == ':' {
            out.push(' ');
        }

        out.push(character);
        previous = character;
    }
    out
}

/// All lines, each with `-` if only `old` has it, `+` if only `new` has it, or a space. The lines with a space are a
/// longest common subsequence.
///
/// At most `max_pairs` pairs of lines are compared, with two bytes of memory each. Beyond that, all lines between the
/// first and the last change are replaced.
pub fn diff_lines<'a>(old: &'a str, new: &'a str, max_pairs: usize) -> Vec<(char, &'a str)> {
    let old: Vec<_> = old.lines().collect();
    let new: Vec<_> = new.lines().collect();

    // The common lines at the start and at the end need no comparison of pairs.
    let same = |(old, new): &(&&str, &&str)| old == new;
    let head = old.iter().zip(&new).take_while(same).count();
    let tail = old[head..].iter().rev().zip(new[head..].iter().rev()).take_while(same).count();
    let removed = &old[head..old.len() - tail];
    let added = &new[head..new.len() - tail];

    let marked = |mark: char, lines: &[&'a str]| lines.iter().map(|line| (mark, *line)).collect::<Vec<_>>();
    let mut edits = marked(' ', &old[..head]);
    // `i` is the next line of `removed`, and `j` that of `added`. Of two different lines, the loop marks the one
    // without which the common subsequence of the rest is longer. At a tie, the removal comes first.
    let mut i = 0;
    let mut j = 0;
    if removed.len().saturating_mul(added.len()) <= max_pairs.min(MAX_LINE_PAIRS) {
        let common = common_lengths(removed, added);
        while i < removed.len() && j < added.len() {
            if removed[i] == added[j] {
                edits.push((' ', removed[i]));
                i += 1;
                j += 1;
            } else if common[i + 1][j] >= common[i][j + 1] {
                edits.push(('-', removed[i]));
                i += 1;
            } else {
                edits.push(('+', added[j]));
                j += 1;
            }
        }
    }

    // The lines that the loop has not reached are removed or added. Beyond the limit, it has not run at all.
    [edits, marked('-', &removed[i..]), marked('+', &added[j..]), marked(' ', &old[old.len() - tail..])].concat()
}

/// At `[i][j]`, the length of the longest common subsequence of `old[i..]` and `new[j..]`.
fn common_lengths(old: &[&str], new: &[&str]) -> Vec<Vec<u16>> {
    let mut common = vec![vec![0; new.len() + 1]; old.len() + 1];
    for i in (0..old.len()).rev() {
        for j in (0..new.len()).rev() {
            common[i][j] =
                if old[i] == new[j] { common[i + 1][j + 1] + 1 } else { common[i + 1][j].max(common[i][j + 1]) };
        }
    }
    common
}
