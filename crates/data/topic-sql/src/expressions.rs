//! Finds what is known of each expression, and passes each use of an operand to `usages.rs`.
//!
//! A `Term` is what is known of an expression's values before the query runs: its `class` is their certain type, and
//! its `sort` what they stand for, such as times. The default term knows nothing. An *opaque* term has a collation of
//! its own, or is a row of values, so it cannot be compared in a guard.
//!
//! A *guard* is a call that is added around an operand, and checks each of its values. Each `use_…` method decides
//! whether one use needs nothing, a warning, an error or a guard. `is_among` takes a list of words, and ignores case.

use sqlite3_parser::ast::{
    Expr, FrameBound, FrameMode, FunctionCallOrder, FunctionTail, Literal, Operator, Over, SortOrder, SortedColumn,
    UnaryOperator, Window,
};

use crate::analysis::Walk;
use crate::guards::{Need, Place};
use crate::operand::{Origin, Scale, Sort};
use crate::scopes::Scope;
use crate::term::{Class, Term};
use crate::tokens::{self, is_among};
use crate::units::Unit;
use crate::usages::Visited;
use crate::{Value, signatures, tree};

/// The result of a comparison.
fn truth() -> Term {
    Term::of_class(Class::Integer)
}

fn of_literal(literal: &Literal<'_>) -> Term {
    let term = match literal {
        Literal::Numeric(text) => {
            let value = text.parse().map(Value::Integer).or_else(|_| text.parse().map(Value::Real));
            // Rust cannot parse some of SQLite's numbers, such as hexadecimal ones.
            value.map_or_else(|_| Term::of_class(Class::Number), Term::of_literal)
        }
        Literal::String(text) => Term::of_literal(Value::Text(tokens::unquoted(text))),
        Literal::Null => Term::of_literal(Value::Null),
        // These keywords are calls of `date` and `datetime`, whose results do not depend on the arguments.
        Literal::CurrentDate => signatures::result("date", &[]),
        Literal::CurrentTimestamp => signatures::result("datetime", &[]),
        Literal::Blob(_) => Term { is_binary: true, ..Term::default() },
        Literal::CurrentTime | Literal::Keyword(_) => Term::default(),
    };
    Term { is_constant: true, ..term }
}

/// The term of a column or an alias. As in SQLite, `true` and `false` are literals only if no column has that name.
fn of_name(qualifier: Option<&str>, name: &str, scope: &Scope<'_>) -> Term {
    match scope.resolve(qualifier.map(tokens::name).as_deref(), &tokens::name(name)) {
        Some(term) => term,
        None if is_among(name, "true false") => Term::of_literal(Value::Boolean(is_among(name, "true"))),
        None => Term::default(),
    }
}

/// The result of an arithmetic or a bitwise operator.
fn of_arithmetic(left: &Term, operator: Operator, right: &Term) -> Term {
    use Operator::{Add, Divide, Modulus, Multiply, Subtract};

    let class = match (left.class, right.class) {
        // A bitwise operator always gives an integer.
        _ if !matches!(operator, Add | Subtract | Multiply | Divide | Modulus) => Class::Integer,
        (Class::Integer, Class::Integer) => Class::Integer,
        (Class::Real, _) | (_, Class::Real) => Class::Real,
        _ => Class::Number,
    };
    // The scale says whether the numbers have fractions, or look like times in seconds or milliseconds.
    let scale = |term: &Term| if let Some(Sort::Number(scale)) = term.sort { scale } else { Scale::Other };
    // A time stays one if a length is added to it. What is subtracted may be another time, unless it is a constant.
    let is_length = right.unit.is_none() && matches!(scale(right), Scale::Other | Scale::Fractions);
    let is_shifted = is_length && (operator == Add || (operator == Subtract && right.is_constant));
    let scale = match scale(left) {
        first if first == Scale::Fractions || scale(right) == Scale::Fractions => Scale::Fractions,
        first if is_shifted => first,
        _ => Scale::Other,
    };
    Term {
        sort: Some(Sort::Number(scale)),
        class,
        unit: left.unit.filter(|_| is_shifted),
        is_constant: left.is_constant && right.is_constant,
        is_computed: true,
        // Only these operators are computed exactly if an operand comes from a column of decimals.
        is_decimal: (left.is_decimal || right.is_decimal) && matches!(operator, Add | Subtract | Multiply),
        ..Term::default()
    }
}

/// The distance in a frame such as `RANGE 1000 PRECEDING`.
fn range_distance<'a>(window: &'a Window<'a>) -> Option<&'a Expr<'a>> {
    let frame = window.frame_clause.as_ref().filter(|frame| frame.mode == FrameMode::Range)?;
    [&frame.start].into_iter().chain(&frame.end).find_map(|bound| match bound {
        FrameBound::Preceding(distance) | FrameBound::Following(distance) => Some(distance),
        _ => None,
    })
}

impl Walk<'_> {
    /// Visits an expression and its operands, adds the guards that they need, and returns what is known of it.
    /// `scope` resolves the names of columns and aliases. Warnings and errors go to `self.found`.
    pub(crate) fn term(&mut self, expression: &Expr<'_>, scope: &Scope<'_>) -> Term {
        match expression {
            // The query was cancelled or has reached a limit, so the result is not used. Nothing checks the use of a
            // null, so this ends the walk quickly.
            _ if (self.must_stop)() => Term::of_literal(Value::Null),
            Expr::Literal(literal) => of_literal(literal),
            // The only parameters are `:start` and `:end`, the bounds of the query's time range.
            Expr::Variable(_) => Term { class: Class::Integer, is_constant: true, ..Term::of_time(Unit::Milliseconds) },
            Expr::Id(name) => of_name(None, name.0, scope),
            Expr::Qualified(table, name) | Expr::DoublyQualified(_, table, name) => {
                of_name(Some(table.0), name.0, scope)
            }
            Expr::Parenthesized(items) if items.len() == 1 => self.term(&items[0], scope),
            Expr::Collate(inner, _) => Term { is_opaque: true, ..self.term(inner, scope) },
            Expr::Unary(operator, operand) => self.unary(*operator, operand, scope),
            Expr::Binary(left, operator, right) => self.binary(expression, left, *operator, right, scope),
            Expr::Between { lhs, not, start, end } => {
                let operands = [lhs, start, end].map(|operand| self.visit(operand, scope));
                self.use_between(expression, operands, *not, scope);
                truth()
            }
            Expr::InList { lhs, rhs, .. } => {
                let value = self.visit(lhs, scope);
                let items: Vec<_> = rhs.unwrap_or_default().iter().map(|item| self.visit(item, scope)).collect();
                // `x IN (items)` compares with the whole JSON text of an array, and not with its items. A single item
                // that is such a text gets a warning with this remedy.
                if let [item] = &items[..] {
                    self.use_as_one_text(item, "write IN (SELECT value FROM json_each(…))");
                }
                self.use_in_list(value, &items, scope);
                truth()
            }
            Expr::InSelect { lhs, rhs, .. } => {
                let value = self.visit(lhs, scope);
                // `select` visits a subquery and returns its columns, or `None` if they are unknown.
                if let Some([column]) = self.select(rhs, Some(scope)).as_deref() {
                    self.use_in_query(&value, rhs, column);
                }
                truth()
            }
            Expr::Like { lhs, rhs, escape, .. } => {
                let mut text = self.visit(lhs, scope);
                let pattern = self.term(rhs, scope);
                if let Some(escape) = escape {
                    self.term(escape, scope);
                }
                // `->` gives a string with its quotes. Unless the pattern is written for JSON, the operand is rewritten
                // to give the content.
                if matches!(&pattern.literal, Some(Value::Text(pattern)) if !pattern.contains(['"', '{', '['])) {
                    self.open_json_string(&mut text, scope);
                }
                truth()
            }
            Expr::Case { base, when_then_pairs, else_expr } => self.case(*base, when_then_pairs, *else_expr, scope),
            Expr::Cast { expr, type_name } => {
                self.cast(expr, signatures::class_of_type(type_name.as_ref().map_or("", |kind| kind.name)), scope)
            }
            Expr::FunctionCall { name, args, order_by, filter_over, .. } => {
                let name = tokens::name(name.0);
                let arguments = args.unwrap_or_default();
                let mut result = self.call(&name, arguments, scope);
                // A pattern may cut numbers out of a text. A guard samples the results, so that sorting them as text
                // gets a warning.
                if is_among(&name, "regexp_extract regexp_substr regexp_replace split_part") {
                    result.sampling_guard = self.sample(expression);
                }
                // If the statement gives one time in several forms, such as a day from `date` and from `date_trunc`,
                // these results must be compared as instants. `collate_by_time` adds a COLLATE clause that does so.
                if self.mixes_time_forms && signatures::gives_time_without_offset(&name, arguments.len()) {
                    self.collate_by_time(expression);
                    result = Term { is_ordered_by_time: true, has_time_collation: true, ..result };
                }

                if let Some(FunctionCallOrder::SortList(order)) = order_by {
                    for sorted in order.iter() {
                        self.sorted(sorted, scope);
                    }
                    let is_descending = order.iter().any(|sorted| sorted.order == Some(SortOrder::Desc));
                    if is_descending && is_among(&name, "percentile_cont percentile_disc quantile_cont quantile_disc") {
                        self.found.errors.push(format!(
                            "{name} counts from the smallest value, whatever ORDER BY says; to count from the \
                             largest, write -{name}(-x, FRACTION)"
                        ));
                    }
                }
                self.visit_tail(filter_over.as_ref(), scope);
                // With FILTER or OVER, the result depends on the rows, even if the arguments do not.
                Term { is_constant: result.is_constant && filter_over.is_none(), ..result }
            }
            Expr::FunctionCallStar { name, filter_over } => {
                self.visit_tail(filter_over.as_ref(), scope);
                signatures::result(&tokens::name(name.0), &[])
            }
            Expr::Subquery(select) => match self.select(select, Some(scope)).as_deref() {
                // `passed_on` keeps the values, but forgets that they are a literal or a bare column.
                Some([column]) => Term { is_constant: false, ..column.term.clone().passed_on() },
                _ => Term { is_opaque: true, ..Term::default() },
            },
            Expr::Exists(select) => {
                // Only the checks within the subquery matter, and not its columns.
                self.select(select, Some(scope));
                truth()
            }
            // The operands of any other expression are visited only for their own checks.
            _ => {
                for operand in tree::operands(expression) {
                    self.term(operand, scope);
                }
                let is_test = matches!(expression, Expr::IsNull(_) | Expr::NotNull(_) | Expr::InTable { .. });
                if is_test { truth() } else { Term { is_opaque: true, ..Term::default() } }
            }
        }
    }

    /// Like `term`, and keeps the expression with the result, so that a guard can be put around it.
    pub(crate) fn visit<'e>(&mut self, expression: &'e Expr<'e>, scope: &Scope<'_>) -> Visited<'e> {
        Visited { expression, term: self.term(expression, scope) }
    }

    /// Visits an expression that SQLite takes as true or false, which it does by reading it as a number.
    pub(crate) fn condition(&mut self, expression: &Expr<'_>, scope: &Scope<'_>) {
        let condition = self.visit(expression, scope);
        self.use_as_number(&condition, Need::Condition, scope);
    }

    /// Visits a term of ORDER BY.
    pub(crate) fn sorted(&mut self, sorted: &SortedColumn<'_>, scope: &Scope<'_>) {
        let term = self.term(&sorted.expr, scope);
        self.use_for_order(&sorted.expr, &term, tree::written(&sorted.expr));
    }

    /// Visits the expressions of a window's PARTITION BY and ORDER BY.
    pub(crate) fn window(&mut self, window: &Window<'_>, scope: &Scope<'_>) {
        for partition in window.partition_by.unwrap_or_default() {
            self.term(partition, scope);
        }
        match (window.order_by.unwrap_or_default(), range_distance(window)) {
            // SQLite would give each text a frame of its own, so a value that is ordered by distance must be a number.
            ([sorted], Some(distance)) => {
                let value = self.visit(&sorted.expr, scope);
                let distance = Visited { expression: distance, term: Term::of_class(Class::Number) };
                self.use_beside_number(&value, &distance, scope);
            }
            (order, _) => order.iter().for_each(|sorted| self.sorted(sorted, scope)),
        }
    }

    /// Visits the FILTER and OVER clauses of a call.
    fn visit_tail(&mut self, tail: Option<&FunctionTail<'_>>, scope: &Scope<'_>) {
        let Some(tail) = tail else { return };
        if let Some(filter) = tail.filter_clause {
            self.condition(filter, scope);
        }
        if let Some(Over::Window(window)) = tail.over_clause {
            self.window(window, scope);
        }
    }

    fn unary(&mut self, operator: UnaryOperator, operand: &Expr<'_>, scope: &Scope<'_>) -> Term {
        let operand = self.visit(operand, scope);
        match (operator, &operand.term.literal) {
            // SQLite's unary plus changes no value, not even text.
            (UnaryOperator::Positive, _) => operand.term.passed_on(),
            (UnaryOperator::Not, _) => {
                self.use_as_number(&operand, Need::Condition, scope);
                truth()
            }
            // A negated literal stays a literal.
            (UnaryOperator::Negative, Some(Value::Integer(integer))) => {
                Term::of_literal(Value::Integer(integer.saturating_neg()))
            }
            (UnaryOperator::Negative, Some(Value::Real(real))) => Term::of_literal(Value::Real(-real)),
            (UnaryOperator::Negative, _) => {
                self.use_as_number(&operand, Need::Number, scope);
                let negated = of_arithmetic(&Term::of_literal(Value::Integer(-1)), Operator::Multiply, &operand.term);
                // Unlike other arithmetic, a negation adds no rounding error.
                Term { is_computed: operand.term.is_computed, ..negated }
            }
            (UnaryOperator::BitwiseNot, _) => {
                self.use_as_number(&operand, Need::Integer, scope);
                Term::of_class(Class::Integer)
            }
        }
    }

    /// Visits a binary operator. `whole` is the expression with both operands, because a guard may replace the
    /// operator.
    fn binary(
        &mut self,
        whole: &Expr<'_>,
        left: &Expr<'_>,
        operator: Operator,
        right: &Expr<'_>,
        scope: &Scope<'_>,
    ) -> Term {
        // Two rows, as in `(a, b) < (1, 2)`, are ordered pair by pair.
        if let (Expr::Parenthesized(left), Expr::Parenthesized(right)) = (left, right)
            && left.len() > 1
            && left.len() == right.len()
            && tree::is_ordering(operator)
        {
            for (left, right) in left.iter().zip(right.iter()) {
                let pair = [self.visit(left, scope), self.visit(right, scope)];
                self.use_in_ranking(&pair, scope);
            }
            return truth();
        }

        let left = self.visit(left, scope);
        let right = self.visit(right, scope);
        let comparison = match operator {
            Operator::Equals => "=",
            Operator::NotEquals => "<>",
            Operator::Is => "IS",
            Operator::IsNot => "IS NOT",
            Operator::Less => "<",
            Operator::LessEquals => "<=",
            Operator::Greater => ">",
            Operator::GreaterEquals => ">=",
            Operator::And | Operator::Or => {
                self.use_as_number(&left, Need::Condition, scope);
                self.use_as_number(&right, Need::Condition, scope);
                return truth();
            }
            Operator::Concat => {
                self.use_as_text(&left);
                self.use_as_text(&right);
                let is_constant = left.term.is_constant && right.term.is_constant;
                let is_opaque = left.term.is_opaque || right.term.is_opaque;
                // If the text is a time, nothing says in which zone it is.
                return Term { is_constant, is_opaque, lacks_zone: true, ..Term::of_class(Class::Text) };
            }
            Operator::ArrowRight => return self.extraction(left.term, "->", right.expression),
            Operator::ArrowRightShift => return self.extraction(left.term, "->>", right.expression),
            _ => {
                self.use_in_arithmetic(whole, &left, operator, &right, scope);
                return of_arithmetic(&left.term, operator, &right.term);
            }
        };
        self.use_in_comparison(whole, left, comparison, right, scope);
        truth()
    }

    /// The result of `->` or `->>` on `json`. It records a literal path, so that the query can warn if no record has
    /// it.
    fn extraction(&mut self, json: Term, operator: &str, path: &Expr<'_>) -> Term {
        let written_path = tree::written(path);
        // A place is an expression with which the record of a rejected value is searched later. Each gets the same
        // path, unless it becomes too long.
        let inner =
            |place: Place| Place { expression: format!("({}) {operator} {written_path}", place.expression), ..place };
        let places = json.places.into_iter().map(inner).filter(Place::is_short).collect();

        let path = tree::string(path);
        self.found.paths.extend(path.clone());
        // A quirk is why comparing a value as text may mislead, as for an enum. The result has that of the member at
        // the path.
        let outer = json.quirk.as_ref().zip(path.as_deref());
        // `of_path` warns if the value is a key with an envelope, and the path misses that envelope.
        self.found.warnings.extend(outer.and_then(|(quirk, path)| quirk.of_path(path)));
        let quirk = outer.and_then(|(quirk, path)| quirk.at(path));
        Term { is_json: operator == "->", is_constant: json.is_constant, quirk, places, ..Term::nested(path) }
    }

    /// Visits a CASE. With a `base`, its WHEN values are compared as in `IN`, and otherwise they are conditions.
    fn case(
        &mut self,
        base: Option<&Expr<'_>>,
        branches: &[(Expr<'_>, Expr<'_>)],
        otherwise: Option<&Expr<'_>>,
        scope: &Scope<'_>,
    ) -> Term {
        if let Some(base) = base {
            let value = self.visit(base, scope);
            let items: Vec<_> = branches.iter().map(|(when, _)| self.visit(when, scope)).collect();
            self.use_in_list(value, &items, scope);
        } else {
            for (when, _) in branches.iter() {
                self.condition(when, scope);
            }
        }
        let results = branches.iter().map(|(_, then)| then).chain(otherwise);
        let results: Vec<_> = results.map(|result| self.visit(result, scope)).collect();
        // A literal time or duration among the results gets the collation of the others, because its form may differ.
        self.use_as_choices(&results);
        // The conditions may depend on the record, even if all results are constant.
        Term { is_constant: false, ..one_of(results, scope) }
    }

    /// Visits a CAST to a type of this class.
    fn cast(&mut self, operand: &Expr<'_>, class: Class, scope: &Scope<'_>) -> Term {
        let warnings_before = self.found.warnings.len();
        let operand = self.visit(operand, scope);
        match class {
            Class::Integer => {
                // The cast drops the fraction on purpose, so the operand's warning of an integer division is withdrawn.
                self.accept_truncation(operand.expression, warnings_before);
                self.use_as_number(&operand, Need::Integer, scope);
            }
            Class::Real => self.use_as_number(&operand, Need::Number, scope),
            Class::Text => self.use_as_text(&operand),
            _ => {}
        }
        let Term { unit, is_constant, is_computed, .. } = operand.term;
        let unit = unit.filter(|_| class.is_number());
        // As with a column, SQLite converts the other side of a comparison to the type of a CAST.
        Term { origin: Origin::Column, unit, is_constant, is_computed, ..Term::of_class(class) }
    }

    /// Visits the arguments of a function, checks each for what the function takes, and returns what is known of the
    /// result.
    fn call(&mut self, name: &str, arguments: &[Expr<'_>], scope: &Scope<'_>) -> Term {
        let warnings_before = self.found.warnings.len();
        let format = arguments.first().filter(|_| is_among(name, "printf format")).and_then(tree::string);
        let formatted_numbers = format.as_deref().map(signatures::numbers_in_format).unwrap_or_default();
        if name == "strftime" && arguments.first().and_then(tree::string).is_some_and(|text| text.contains("%S.%f")) {
            let warning = "in strftime, %f has the seconds and three digits of their fraction; write %f for %S.%f";
            self.found.warnings.push(warning.to_owned());
        }

        let mut visited = Vec::new();
        for (position, argument) in arguments.iter().enumerate() {
            let argument = self.visit(argument, scope);
            // These drop the fraction on purpose, so the argument's warning of an integer division is withdrawn.
            if is_among(name, "floor trunc") {
                self.accept_truncation(argument.expression, warnings_before);
            }
            // The format is the argument 0, and `formatted_numbers` has a flag for each argument after it.
            let is_formatted_number = position.checked_sub(1).and_then(|at| formatted_numbers.get(at)) == Some(&true);
            if signatures::takes_number(name, position) || is_formatted_number {
                self.use_as_number(&argument, Need::Argument(name.to_owned()), scope);
            } else if signatures::takes_condition(name, position, arguments.len()) {
                self.use_as_number(&argument, Need::Condition, scope);
            } else if signatures::takes_time(name, position) {
                self.use_as_time(&argument, name, scope);
            } else if position == 0 && signatures::takes_json(name) {
                self.use_as_json(&argument, scope);
            } else if is_among(name, "hex length octet_length") && argument.term.bytes.is_some() {
                // A schema says that the text stands for bytes, so a guard decodes it first.
                self.use_as_bytes(&argument);
            // `is_nested` means that the value comes from inside a field.
            } else if name == "hex" && argument.term.is_nested {
                let written = tree::written(argument.expression);
                self.found.warnings.push(format!(
                    "hex gives the digits of the text {written}; for bytes in Base64, write hex(from_base64({written}))"
                ));
            } else if name == "length" {
                self.use_as_one_text(&argument, "write json_array_length; octet_length gives the size of the text");
            } else if is_among(name, "min max") {
                self.use_for_order(argument.expression, &argument.term, tree::written(argument.expression));
            }
            visited.push(argument);
        }
        if is_among(name, "min max") {
            self.use_in_ranking(&visited, scope);
        }

        let is_constant = !signatures::is_aggregate(name) && visited.iter().all(|argument| argument.term.is_constant);
        // The positions of the arguments that the function may return unchanged, as `coalesce` does.
        let passed = signatures::passed_arguments(name, visited.len());
        if !passed.is_empty() {
            self.use_as_choices(&visited);
        }

        let result = match (name, &visited[..]) {
            ("json_extract", [json, path]) => self.extraction(json.term.clone(), "->>", path.expression),
            ("try_cast", [_, kind]) => {
                let class = signatures::class_of_type(&tree::string(kind.expression).unwrap_or_default());
                Term { origin: Origin::Column, ..Term::of_class(class) }
            }
            _ if !passed.is_empty() => one_of(passed.into_iter().map(|at| visited[at].clone()).collect(), scope),
            _ => {
                let terms: Vec<Term> = visited.iter().map(|argument| argument.term.clone()).collect();
                signatures::result(name, &terms)
            }
        };

        // A collation reaches through a call, so an opaque argument makes any result but a number opaque.
        let is_opaque = !result.class.is_number() && visited.iter().any(|argument| argument.term.is_opaque);
        let keeps_decimal =
            is_among(name, "sum total abs round trunc") && visited.first().is_some_and(|first| first.term.is_decimal);
        Term { is_constant, is_opaque, is_decimal: result.is_decimal || keeps_decimal, ..result }
    }
}

/// An expression that has the value of one of these.
/// It keeps the places of all choices, so that the record of a rejected value can still be found.
fn one_of(choices: Vec<Visited<'_>>, scope: &Scope<'_>) -> Term {
    let placed = |choice: Visited<'_>| Term { places: scope.places(choice.expression, &choice.term), ..choice.term };
    Term::any_of(choices.into_iter().map(placed)).passed_on()
}
