//! Finds where a statement compares, orders and computes, so that [`Operand::objection`] can judge each place.

use crate::Column;
use crate::expressions::{ARITHMETIC, Names, SEPARATORS, without_alias};
use crate::operand::{Operand, Usage, mirrored};
use crate::tokens::{self, Piece, Token, inside, is_among, items, split};

const COMPARISONS: &str = "= == != <> < <= > >=";
/// An operand that follows one of these belongs to it, and not to a later comparison.
const BINDING: &str = "= == != <> < <= > >= BETWEEN COLLATE ESCAPE GLOB IN IS LIKE MATCH REGEXP";
/// What ends the terms of `ORDER BY`.
const AFTER_ORDER: &str = "LIMIT ROWS RANGE GROUPS";

/// The usages of the operands whose sort is known. SQLite must have accepted the statement, which limits its depth.
pub(crate) fn find(text: &str, tables: &[(&str, &[Column])]) -> Vec<(Operand, Usage)> {
    let tokens = tokens::of(text);
    let mut search = Search { names: Names::new(text, &tokens, tables), found: Vec::new() };
    search.visit(&tokens);
    search.found
}

struct Search<'a> {
    names: Names<'a>,
    found: Vec<(Operand, Usage)>,
}

impl<'a> Search<'a> {
    fn visit(&mut self, tokens: &'a [Token<'a>]) {
        let pieces = split(tokens, SEPARATORS);
        self.add_comparisons(&pieces);
        self.add_order(&pieces);

        for piece in &pieces {
            let expression = without_alias(piece.tokens).map_or(piece.tokens, |(expression, _)| expression);
            let terms = split(expression, ARITHMETIC);
            terms.iter().filter(|_| terms.len() > 1).for_each(|term| self.add(term.tokens, Usage::Arithmetic));
            for pair in terms.windows(2).filter(|pair| pair[1].follows("%")) {
                pair.iter().for_each(|term| self.add(term.tokens, Usage::Truncated));
            }

            let mut function = String::new();
            for item in items(piece.tokens) {
                if let Some(contents) = inside(item) {
                    if is_among(&function, "min max") {
                        self.add(contents, Usage::Ordered);
                    }
                    if let [value, Piece { tokens: [target], .. }] = split(contents, "AS")[..]
                        && function == "cast"
                        && is_among(target.as_str(), "INTEGER INT BIGINT SMALLINT")
                    {
                        self.add(value.tokens, Usage::Truncated);
                    }
                    self.visit(contents);
                }
                function = tokens::name(item).unwrap_or_default();
            }
        }
    }

    fn add_comparisons(&mut self, pieces: &[Piece<'a>]) {
        // The operand of each open CASE, which is empty in `CASE WHEN`.
        let mut cases = Vec::new();
        for (position, piece) in pieces.iter().enumerate().skip(1) {
            let is_negated =
                position > 1 && pieces[position - 1].follows("NOT") && pieces[position - 1].tokens.is_empty();
            let before = &pieces[position - 1 - usize::from(is_negated)];
            let left = if before.follows(BINDING) { &[][..] } else { before.tokens };
            let next = pieces.get(position + 1);
            let right = if next.is_some_and(|next| next.follows(BINDING)) { &[][..] } else { piece.tokens };

            if piece.follows(COMPARISONS) {
                self.compare(left, mirrored(mirrored(piece.separator)), right);
            } else if let Some(high) = next.filter(|next| piece.follows("BETWEEN") && next.follows("AND")) {
                self.compare(left, ">=", right);
                self.compare(left, "<=", high.tokens);
            } else if let (true, [list]) = (piece.follows("IN"), &items(right)[..]) {
                let values = split(inside(list).unwrap_or_default(), ",");
                values.iter().for_each(|value| self.compare(left, "=", value.tokens));
            } else if piece.follows("CASE") {
                cases.push(right);
            } else if let Some(operand) = cases.last().filter(|_| piece.follows("WHEN")) {
                self.compare(operand, "=", right);
            } else if piece.follows("END") {
                cases.pop();
            }
        }
    }

    fn add_order(&mut self, pieces: &[Piece<'a>]) {
        let Some(order) = pieces.iter().position(|piece| piece.follows("ORDER")) else { return };
        let clause = pieces[order..].iter().take_while(|piece| !piece.follows(AFTER_ORDER));
        for term in clause.filter(|piece| piece.follows("BY ,")) {
            let number = if let [token] = term.tokens { token.as_str().parse::<usize>().ok() } else { None };
            let expression = number.map_or(Some(term.tokens), |number| selected(pieces, number));
            self.add(expression.unwrap_or_default(), Usage::Ordered);
        }
    }

    fn compare(&mut self, left: &'a [Token<'a>], operator: &'static str, right: &'a [Token<'a>]) {
        if let Some((left, right)) = self.names.operand(left).zip(self.names.operand(right)) {
            self.found.push((left.clone(), Usage::Compared(operator, right.clone())));
            self.found.push((right, Usage::Compared(mirrored(operator), left)));
        }
    }

    fn add(&mut self, expression: &'a [Token<'a>], usage: Usage) {
        self.found.extend(self.names.operand(expression).map(|operand| (operand, usage)));
    }
}

/// The result's column with this number, if it is one operand.
fn selected<'a>(pieces: &[Piece<'a>], number: usize) -> Option<&'a [Token<'a>]> {
    let start = pieces.iter().position(|piece| piece.follows("SELECT"))?;
    let list = pieces[start..].split(|piece| piece.follows("FROM")).next()?;
    if list.iter().any(|piece| piece.tokens.last().is_some_and(|token| token.as_str() == "*")) {
        return None;
    }

    let column = list.chunk_by(|_, next| !next.follows(",")).nth(number.checked_sub(1)?)?;
    let mut operands = column.iter().filter(|piece| !piece.follows("AS") && !piece.tokens.is_empty());
    let only = operands.next().filter(|_| operands.next().is_none())?.tokens;
    Some(without_alias(only).map_or(only, |(expression, _)| expression))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operand::Sort;
    use crate::{Type, columns};

    fn objections(text: &str) -> Vec<String> {
        let fields = [("n", Type::Integer), ("price", Type::Text), ("at", Type::Text), ("value", Type::Text)];
        let fields = fields.map(|(name, kind)| (name.to_owned(), kind)).into();
        let mut columns = columns::of_fields([Type::Text; 2], fields, &[]);
        for (name, text) in [("price", "9.5"), ("price", "NA"), ("price", "10.5"), ("at", "2026-01-31T12:00:00Z")] {
            Sort::add_text(&mut columns.iter_mut().find(|it| it.name == name).unwrap().texts, text);
        }
        find(text, &[("t", &columns)]).iter().filter_map(|(operand, usage)| operand.objection(usage)).collect()
    }

    #[test]
    fn misleading_usages_are_found_in_every_clause() {
        for (text, remedy) in [
            ("SELECT sum(CASE WHEN _timestamp >= '2026-01-01' THEN 1 END) FROM t", "epoch_ms('2026"),
            ("SELECT count(*) FILTER (WHERE at > ago('7d')) FROM t", "epoch_ms(at)"),
            ("SELECT n FROM t GROUP BY 1 HAVING max(price) > 200", "CAST(max(price) AS REAL)"),
            ("SELECT 1 FROM t WHERE strftime('%H', at) NOT BETWEEN 9 AND 17", "CAST(strftime('%H', at) AS REAL)"),
            ("WITH h AS (SELECT strftime('%m', at) m FROM t) SELECT 1 FROM h WHERE m IN (3, 4)", "CAST(m AS REAL)"),
            ("SELECT CASE strftime('%w', at) WHEN 0 THEN 'Sunday' END FROM t", "CAST(strftime"),
            (
                "SELECT 1 FROM t AS u HAVING max(u.at) >= '2026-01-31 12:00'",
                "epoch_ms(max(u.at)) with epoch_ms('2026-01-31 12:00')",
            ),
            ("SELECT 1 FROM t WHERE iso_time(at) BETWEEN '2026-01-01' AND '2026-01-31'", "epoch_ms('2026-01-31')"),
            ("SELECT 1 FROM t WHERE _timestamp >= current_date - 7", "epoch_ms(current_date)"),
            ("SELECT 1 FROM t WHERE _timestamp > unixepoch() - 3600", "1000 * (unixepoch() - 3600)"),
            ("SELECT CAST(n * 0.5 AS INTEGER) FROM t", "fraction of n * 0.5"),
            ("SELECT max(at) - min(at) span FROM t", "epoch_ms(max(at))"),
            ("SELECT DISTINCT n, price AS p FROM t ORDER BY 2 DESC", "CAST(price AS REAL)"),
            ("SELECT rank() OVER (PARTITION BY n ORDER BY price) FROM t", "CAST(price AS REAL)"),
            ("SELECT 1 FROM t WHERE price > '100'", "CAST(price AS REAL)"),
            ("SELECT 1 FROM t GROUP BY n HAVING count(*) > '5'", "without quotes"),
        ] {
            let found = objections(text);
            assert!(found.iter().any(|it| it.contains(remedy)), "{text}: {found:?}");
        }
    }

    #[test]
    fn sound_statements_get_no_objection() {
        for text in [
            "SELECT * FROM t WHERE at >= '2026-01-01' AND '2026-02' > at AND at <= '2026-01-31T12:00:00Z' ORDER BY at, 2",
            "SELECT 1 FROM t WHERE n = '5' AND price = 10 AND n > price AND CAST(price AS REAL) > 1e-5 AND price * 1 > 2",
            "SELECT 1 FROM t WHERE strftime('%H', at) BETWEEN '09' AND '17' AND date(at) = '2026-01-31'",
            "SELECT 1 FROM (SELECT epoch_ms(at) at, CASE WHEN n THEN 1 END price FROM t) WHERE at > 5 AND price > 5",
            "WITH u(price, at) AS (VALUES (1, 2)) SELECT at - 1 FROM u WHERE price > 0",
            "SELECT 1 FROM t, json_each(_value) j WHERE j.value > 5",
            "SELECT price LIKE '9%' = 1, n > 1 = (price = 'it''s > 1'), at IS NULL AS at2 FROM t ORDER BY at2 -- at > 1",
            "SELECT 1 FROM t a JOIN t b ON a.at < b.at WHERE epoch_ms(b.at) - epoch_ms(a.at) < duration('5s')",
            "SELECT CAST(round(n * 0.5) AS INT) % 2 FROM t WHERE _timestamp > 1000 * (unixepoch() - 60)",
            "SELECT a AS b, b AS a, max(at) AS at FROM t WHERE a > b",
        ] {
            assert_eq!(objections(text), [""; 0], "{text}");
        }
    }
}
