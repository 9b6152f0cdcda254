//! A statement's syntax tree, and its text with changes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;

use sqlite3_parser::ast::fmt::{ToTokens, TokenStream};
use sqlite3_parser::ast::{Cmd, Expr, Literal, Operator, Select, Stmt};
use sqlite3_parser::dialect::TokenType;
use sqlite3_parser::lexer::sql::Parser;
use sqlite3_parser::{Bump, FallibleIterator};

use crate::tokens::{self, Token, is_among};

/// A word that the tree prints, and what a statement may have in its place.
const OTHER_SPELLINGS: [(&str, &str); 7] = [
    ("=", "=="),
    ("<>", "!="),
    ("NOTNULL", "NOT NULL"),
    ("IS", "IS NOT DISTINCT FROM"),
    // These two are IS NOT.
    ("IS", "IS DISTINCT"),
    ("NOT", "FROM"),
    ("OFFSET", ","),
];

/// SQLite must have accepted the syntax, which limits the tree's depth.
pub(crate) fn parse<'a>(arena: &'a Bump, text: &'a str) -> Option<&'a Select<'a>> {
    match Parser::new(arena, text.as_bytes()).next() {
        Ok(Some(Cmd::Stmt(Stmt::Select(select)))) => Some(select),
        _ => None,
    }
}

/// The operands of an expression, without those in its subqueries and windows.
pub(crate) fn operands<'a>(expression: &'a Expr<'a>) -> Vec<&'a Expr<'a>> {
    let list = |items: &Option<&'a [Expr<'a>]>| items.unwrap_or_default().iter();
    match expression {
        Expr::Between { lhs, start, end, .. } => vec![*lhs, *start, *end],
        Expr::Binary(left, _, right) => vec![*left, *right],
        Expr::Case { base, when_then_pairs, else_expr } => {
            let branches = when_then_pairs.iter().flat_map(|(when, then)| [when, then]);
            base.iter().copied().chain(branches).chain(*else_expr).collect()
        }
        Expr::Cast { expr: operand, .. }
        | Expr::Collate(operand, _)
        | Expr::InSelect { lhs: operand, .. }
        | Expr::IsNull(operand)
        | Expr::NotNull(operand)
        | Expr::Unary(_, operand) => vec![*operand],
        Expr::FunctionCall { args, .. } => list(args).collect(),
        Expr::InList { lhs, rhs: items, .. } | Expr::InTable { lhs, args: items, .. } => {
            [*lhs].into_iter().chain(list(items)).collect()
        }
        Expr::Like { lhs, rhs, escape, .. } => [*lhs, *rhs].into_iter().chain(*escape).collect(),
        Expr::Parenthesized(items) => items.iter().collect(),
        _ => Vec::new(),
    }
}

pub(crate) fn is_ordering(operator: Operator) -> bool {
    matches!(operator, Operator::Less | Operator::LessEquals | Operator::Greater | Operator::GreaterEquals)
}

/// The name of the column that an expression is.
pub(crate) fn column_name(expression: &Expr<'_>) -> Option<String> {
    match expression {
        Expr::Id(name) => Some(tokens::name(name.0)),
        Expr::Qualified(_, name) | Expr::DoublyQualified(_, _, name) => Some(tokens::name(name.0)),
        Expr::Collate(inner, _) => column_name(inner),
        Expr::Parenthesized(items) if items.len() == 1 => column_name(&items[0]),
        _ => None,
    }
}

/// The text of an expression that is a string.
pub(crate) fn string(expression: &Expr<'_>) -> Option<String> {
    if let Expr::Literal(Literal::String(text)) = expression { Some(tokens::unquoted(text)) } else { None }
}

/// A part of a statement as people write it. The tree does not keep its spaces.
pub(crate) fn written(node: &impl ToTokens) -> String {
    let mut text = String::new();
    // `is_joined` says that no space follows the previous word. The start counts as an opening parenthesis.
    let mut is_joined = true;
    let mut previous = TokenType::TK_LP;
    for Word { kind, text: word, .. } in words(node) {
        let is_call = kind == TokenType::TK_LP && matches!(previous, TokenType::TK_ID | TokenType::TK_CAST);
        // `is_among` takes a list of words with spaces between them.
        if !(is_joined || is_call || is_among(&word, ", ) .")) {
            text.push(' ');
        }
        text.push_str(&word);
        is_joined = is_among(&word, "( .");
        previous = kind;
    }
    text
}

/// A text that is the same for two spellings of an expression. It ignores case, quotes, spaces and qualifiers.
pub(crate) fn canonical<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let mut kept = Vec::new();
    for word in words {
        match word {
            // The word before a dot is a qualifier, and is dropped.
            "." => _ = kept.pop(),
            // A string keeps its quotes and its case.
            _ if word.starts_with('\'') => kept.push(word.to_owned()),
            // `tokens::name` removes the quotes and converts to lower case.
            _ => kept.push(tokens::name(word)),
        }
    }
    kept.join(" ")
}

pub(crate) fn canonical_of(expression: &Expr<'_>) -> String {
    canonical(words(expression).iter().map(|word| word.text.as_str()))
}

struct Word {
    kind: TokenType,
    text: String,
    /// For a name or a literal, where the tree keeps its text. No two of them have the same address.
    address: Option<usize>,
}

struct Words(Vec<Word>);

impl TokenStream for Words {
    type Error = Infallible;

    /// Collects a word that the parser prints. `value` is the text of a name or a literal, and `None` for a keyword.
    fn append(&mut self, kind: TokenType, value: Option<&str>) -> Result<(), Infallible> {
        use TokenType::{TK_BLOB, TK_FLOAT, TK_ID, TK_STRING, TK_VARIABLE};

        let text = value.or(kind.as_str()).unwrap_or_default();
        let is_leaf = matches!(kind, TK_ID | TK_STRING | TK_FLOAT | TK_VARIABLE | TK_BLOB) && !text.is_empty();
        let address = is_leaf.then(|| text.as_ptr().addr());
        // The tree has only the digits of a blob.
        let text = if kind == TK_BLOB { format!("X'{text}'") } else { text.to_owned() };
        self.0.push(Word { kind, text, address });
        Ok(())
    }
}

fn words(node: &impl ToTokens) -> Vec<Word> {
    let mut words = Words(Vec::new());
    let Ok(()) = node.to_tokens(&mut words);
    words.0
}

/// The user's text for each of `words`, which the parser has printed from its tree of the statement `text`.
///
/// The parser normalizes some spellings, so one word can stand for several of the user's tokens, or for none. The
/// result has one entry for each word all the same. It is `None` if the words cannot be matched with `text`.
fn spellings(words: &[Word], text: &str) -> Option<Vec<String>> {
    let tokens = tokens::of(text);
    let mut rest = &tokens[..];
    let mut spellings = Vec::new();
    for word in words {
        // Returns the number of tokens in a spelling if the remaining tokens start with it, in any case.
        let length = |spelling: &str| {
            let wanted = tokens::of(spelling);
            let is_equal = |(own, other): (&Token<'_>, &Token<'_>)| own.text.eq_ignore_ascii_case(other.text);
            rest.get(..wanted.len())?.iter().zip(&wanted).all(is_equal).then_some(wanted.len())
        };
        let count = match word.kind {
            // The tree keeps only the kind of a join, and not the user's keywords, such as LEFT OUTER. The printed
            // keywords therefore get an empty text, and JOIN gets all tokens up to the user's JOIN.
            TokenType::TK_JOIN_KW => 0,
            TokenType::TK_JOIN => rest.iter().position(|token| token.is("JOIN"))? + 1,
            _ => {
                // The other spellings come first, because one can start with the printed word.
                let others = OTHER_SPELLINGS.iter().filter(|(printed, _)| *printed == word.text);
                others.map(|(_, other)| *other).chain([word.text.as_str()]).find_map(length)?
            }
        };
        let (taken, after) = rest.split_at(count);
        spellings.push(taken.iter().map(|token| token.text).collect::<Vec<_>>().join(" "));
        rest = after;
    }
    // The words must account for the whole text, except for final semicolons, which the parser does not print.
    rest.iter().all(|token| token.is(";")).then_some(spellings)
}

/// The words of a statement, to which calls are added. Change an expression only after its operands.
pub(crate) struct Rewriter {
    /// These are the user's own words, because what the tree prints can differ in meaning: `LIMIT 1, 5` becomes
    /// `LIMIT 1 OFFSET 5`. It is empty if they cannot be matched with the tree's.
    words: Vec<String>,
    /// The position of each name and literal, by its address. The tree cannot be changed and has no positions, so an
    /// expression is found by one of these.
    positions: BTreeMap<usize, usize>,
}

impl Rewriter {
    pub(crate) fn new(select: &Select<'_>, text: &str) -> Rewriter {
        let printed = words(select);
        let Some(words) = spellings(&printed, text) else {
            return Rewriter { words: Vec::new(), positions: BTreeMap::new() };
        };
        let positions = printed.iter().enumerate().filter_map(|(at, word)| Some((word.address?, at))).collect();
        Rewriter { words, positions }
    }

    /// `None` if the statement cannot be rewritten.
    pub(crate) fn text(&self) -> Option<String> {
        (!self.words.is_empty()).then(|| self.words.join(" "))
    }

    /// `None` for an expression that consists of keywords, such as `NULL`.
    fn find(&self, expression: &Expr<'_>) -> Option<Range<usize>> {
        let words = words(expression);
        // The expression's first name or literal has a known position, and `offset` words come before it.
        let (offset, address) = words.iter().enumerate().find_map(|(at, word)| Some((at, word.address?)))?;
        let start = self.positions.get(&address)?.checked_sub(offset)?;
        Some(start..start + words.len())
    }

    /// Adds text around an expression. One that cannot be found stays as it is.
    pub(crate) fn wrap(&mut self, expression: &Expr<'_>, before: &str, after: &str) {
        if let Some(range) = self.find(expression) {
            self.words[range.start].insert_str(0, before);
            self.words[range.end - 1].push_str(after);
        }
    }

    /// Replaces an expression. Its other words become empty instead of being removed, so that all positions stay valid.
    pub(crate) fn replace(&mut self, expression: &Expr<'_>, text: String) {
        if let Some(range) = self.find(expression) {
            self.words[range.clone()].fill(String::new());
            self.words[range.start] = text;
        }
    }

    /// Replaces the operator of `a < b` or `a BETWEEN b AND c` with commas, and wraps the result.
    pub(crate) fn make_call(&mut self, expression: &Expr<'_>, before: &str, after: &str) {
        let Some(range) = self.find(expression) else { return };
        let lengths: Vec<usize> = operands(expression).into_iter().map(|operand| words(operand).len()).collect();
        assert!(matches!(lengths.len(), 2 | 3), "only a binary operator and BETWEEN become calls");

        // The operands are found from the end, because an operator can have several words, as `NOT BETWEEN` has.
        let mut second_start = range.end - lengths[lengths.len() - 1];
        if lengths.len() == 3 {
            // This is the `AND`.
            self.words[second_start - 1] = ",".to_owned();
            second_start -= 1 + lengths[1];
        }
        self.words[range.start + lengths[0]..second_start].fill(String::new());
        self.words[second_start - 1] = ",".to_owned();
        self.wrap(expression, before, after);
    }
}
