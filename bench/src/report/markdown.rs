//! The report as a page of Markdown: facts, settings, tables of figures, what the rows mean, warnings and failed runs.
//!
//! The page has no targets. [`targets`] compares the figures with those.

use std::fmt::Write;

use super::{Comparison, Report, RowResult, Spread, Verdict};
use crate::failure::Failure;
use crate::leg::Measurement;
use crate::rows::{Figure, Must, Row};

/// The whole page; `plot` is the file name of the plot beside it.
pub fn page(report: &Report, plot: Option<&str>) -> String {
    let mut page = String::from("# Benchmarks\n\nAll figures on this page come from one run.\n\n");
    for fact in &report.facts {
        put(&mut page, format_args!("- {fact}\n"));
    }
    page.push_str(HOW_TO_READ);
    if let Some(plot) = plot {
        put(&mut page, format_args!("\n![The ratio of each benchmark's first figure]({plot})\n"));
    }
    if let Some(reference) = &report.reference {
        section(&mut page, &format!("Where {reference} is ahead"), &losses(report));
    }
    for (heading, on_three_nodes) in [(THREE_NODES, true), (ONE_NODE, false)] {
        let rows: Vec<_> = report.rows.iter().filter(|it| it.row.cluster_load().is_some() == on_three_nodes).collect();
        if !rows.is_empty() {
            page.push_str(heading);
            page.push_str(&table(report, &rows));
        }
    }
    page.push_str("\n## The benchmarks\n\n| Benchmark | Load | Rounds |\n|---|---|--:|\n");
    for RowResult { row, rounds } in &report.rows {
        put(&mut page, format_args!("| {} | {} | {} |\n", row.name, row.what, rounds.len()));
    }
    section(&mut page, "Failed runs", &failures(report));
    section(&mut page, "Warnings", &report.warnings);
    page
}

/// The section for a second reference.
pub fn against_baseline(report: &Report) -> String {
    let mut text = format!("\n## Against the baseline\n\n{}", table(report, &report.rows.iter().collect::<Vec<_>>()));
    section(&mut text, "Failed runs against the baseline", &failures(report));
    text
}

/// The section for the plot of a long run, which has this file name.
pub fn over_time(plot: &str) -> String {
    format!("\n## Latency over time\n\n![The end-to-end p99 of each interval of a long run]({plot})\n")
}

const HOW_TO_READ: &str = "
Each figure is the median of the rounds, with the lowest and highest in brackets. A ratio above 1 means that the second broker is
better. It is the smaller of the ratio of the medians and the median of each round's ratio. Absolute figures depend on the
machine. All records are read back and verified. [The method](benchmarks.md#method) has the details.
";

const ONE_NODE: &str = "
## One node

**Vltava runs with `vltava.durability=kafka`, so that neither broker waits for an fsync.** The `default`, `durable` and `window`
benchmarks use Vltava's default instead, which [fsyncs](durability.md) before it acknowledges `acks=all` on a single replica. Both brokers
have `log.segment.delete.delay.ms=1000`, `group.initial.rebalance.delay.ms=3`, `group.consumer.assignment.interval.ms=0`, no
automatic topic creation, and internal topics with one replica. All other settings are the defaults.

";

const THREE_NODES: &str = "
## Three nodes

Three combined nodes have the default settings, Vltava's durability included, except for `log.segment.delete.delay.ms=1000`.
Topics have `min.insync.replicas=2`. A killed process closes its sockets, and Vltava reacts to that. A frozen process and
dropped packets close nothing.

";

/// The figures that have a target, and whether they reach it.
pub fn targets(report: &Report) -> String {
    let mut table =
        String::from("| Benchmark | Figure | Value | Ratio | Target | Verdict |\n|---|---|--:|--:|--:|---|\n");
    for (row, figure, comparison) in comparisons(&report.rows).filter(|(_, figure, _)| figure.must != Must::Nothing) {
        let (value, ratio) = (spread(comparison.subject), ratio(comparison.claimed()));
        let (target, verdict) = (promise(figure.must), verdict(comparison.verdict));
        put(
            &mut table,
            format_args!("| {} | {} | {value} | {ratio} | {target} | {verdict} |\n", row.name, figure.name),
        );
    }
    table
}

fn comparisons<'r>(
    rows: impl IntoIterator<Item = &'r RowResult>,
) -> impl Iterator<Item = (&'static Row, &'static Figure, Comparison)> {
    rows.into_iter()
        .flat_map(|it| it.row.figures.iter().map(|figure| (it.row, figure, Comparison::of(figure, &it.rounds))))
}

fn losses(report: &Report) -> Vec<String> {
    let loss = |(row, figure, comparison): (&Row, &Figure, Comparison)| {
        let times = comparison.claimed().filter(|&times| times < 1.0)?;
        Some(format!("{}, {}: {}", row.name, figure.name, ratio(Some(times))))
    };
    comparisons(&report.rows).filter_map(loss).collect()
}

/// Every row, what it does, and what it must reach.
pub fn row_list() -> String {
    let mut list = String::new();
    for row in Row::all() {
        put(&mut list, format_args!("{}\n    {}\n", row.name, row.what));
        for Figure { name, unit, must, .. } in row.figures {
            let goal = match must {
                Must::Nothing => String::new(),
                Must::Times(times) => format!(", must be {} times better than Kafka", number(*times)),
                Must::AtMost(most) => format!(", must be at most {}", number(*most)),
                Must::AtLeast(least) => format!(", must be at least {}", number(*least)),
            };
            put(&mut list, format_args!("    {name} in {unit}{goal}\n"));
        }
    }
    list
}

/// What a leg found, in one line.
pub fn figures(row: &Row, measurement: &Measurement) -> String {
    let figure = |figure: &Figure| format!("{} {} {}", figure.name, number((figure.of)(measurement)), figure.unit);
    row.figures.iter().map(figure).collect::<Vec<_>>().join(", ")
}

fn table(report: &Report, rows: &[&RowResult]) -> String {
    let (reference, subject) = (report.reference.as_deref().unwrap_or("–"), &report.subject);
    let mut table = format!("| Benchmark | Figure | {reference} | {subject} | Ratio |\n|---|---|--:|--:|--:|\n");
    for (row, Figure { name, unit, .. }, comparison) in comparisons(rows.iter().copied()) {
        let (reference, subject) = (spread(comparison.reference), spread(comparison.subject));
        let ratio = ratio(comparison.claimed());
        put(&mut table, format_args!("| {} | {name}, {unit} | {reference} | {subject} | {ratio} |\n", row.name));
    }
    table
}

fn failures(report: &Report) -> Vec<String> {
    let mut failures = Vec::new();
    for RowResult { row, rounds } in &report.rows {
        for (index, round) in rounds.iter().enumerate() {
            let mut note = |who: &str, outcome: &Result<Measurement, Failure>| {
                if let Err(failure) = outcome {
                    failures.push(format!("{}, round {}, {who}: {failure}", row.name, index + 1));
                }
            };
            if let (Some(label), Some(outcome)) = (&report.reference, &round.reference) {
                note(label, outcome);
            }
            note(&report.subject, &round.subject);
        }
    }
    failures
}

fn section(page: &mut String, title: &str, items: &[String]) {
    if items.is_empty() {
        return;
    }
    put(page, format_args!("\n## {title}\n\n"));
    for item in items {
        put(page, format_args!("- {item}\n"));
    }
}

/// The median, with the range in brackets.
pub(super) fn spread(spread: Option<Spread>) -> String {
    match spread {
        None => "–".to_owned(),
        Some(Spread { median, lowest, highest }) if lowest == highest => number(median),
        Some(Spread { median, lowest, highest }) => {
            format!("{} ({}–{})", number(median), number(lowest), number(highest))
        }
    }
}

fn ratio(ratio: Option<f64>) -> String {
    ratio.map_or_else(|| "–".to_owned(), |ratio| format!("{}x", number(ratio)))
}

fn promise(must: Must) -> String {
    match must {
        Must::Nothing => "–".to_owned(),
        Must::Times(times) => ratio(Some(times)),
        Must::AtMost(most) => format!("≤ {}", number(most)),
        Must::AtLeast(least) => format!("≥ {}", number(least)),
    }
}

fn verdict(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Open => "–",
        Verdict::Pass => "PASS",
        Verdict::Below => "below",
        Verdict::Disturbed => "disturbed",
        Verdict::Failed => "FAILED",
    }
}

/// Formats a number with three significant digits and thousands separators.
pub fn number(value: f64) -> String {
    match value.abs() {
        size if size.is_nan() => "–".to_owned(),
        size if size >= 99.95 => grouped(value.round()),
        size if size >= 9.995 => format!("{value:.1}"),
        size if size >= 0.9995 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

fn grouped(value: f64) -> String {
    let digits = format!("{value:.0}");
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index) % 3 == 0 {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

fn put(text: &mut String, arguments: std::fmt::Arguments<'_>) {
    // Writing to a String does not fail.
    let _ = text.write_fmt(arguments);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Round;

    #[test]
    fn numbers_keep_three_digits() {
        let texts = [1_234_567.0, 100.0, 99.94, 12.345, 1.0, 0.0512].map(number);
        assert_eq!(texts, ["1,234,567", "100", "99.9", "12.3", "1.00", "0.051"]);
    }

    #[test]
    fn failed_leg_is_named_and_not_judged() {
        let good = || Ok(Measurement { seconds: 1.0, bytes: 1_000_000, ..Measurement::default() });
        let report = Report {
            reference: Some("Kafka".to_owned()),
            subject: "Vltava".to_owned(),
            facts: vec!["Machine: small.".to_owned()],
            warnings: Vec::new(),
            rows: vec![RowResult {
                row: Row::all().next().unwrap(),
                rounds: vec![
                    Round { reference: Some(good()), subject: good() },
                    Round { reference: Some(good()), subject: Err(Failure::new("a batch is corrupt")) },
                ],
            }],
        };
        let page = page(&report, Some("plot.svg"));
        assert!(page.contains("- produce-1mb, round 2, Vltava: a batch is corrupt\n"), "{page}");
        assert!(page.contains("| produce-1mb | throughput, MB/s | 1.00 | 1.00 |"), "{page}");
        let targets = targets(&report);
        assert!(targets.contains("| FAILED |") && !targets.contains("PASS"), "{targets}");
        assert!(page.contains("(plot.svg)") && !page.contains("## Warnings"), "{page}");
    }

    #[test]
    fn page_lists_losses_and_has_no_verdict() {
        let leg = |bytes| Ok(Measurement { seconds: 1.0, bytes, ..Measurement::default() });
        let rounds = vec![Round { reference: Some(leg(4_000_000)), subject: leg(1_000_000) }];
        let report = Report {
            reference: Some("Kafka".to_owned()),
            subject: "Vltava".to_owned(),
            facts: Vec::new(),
            warnings: Vec::new(),
            rows: vec![RowResult { row: Row::all().next().unwrap(), rounds }],
        };
        let page = page(&report, None);
        assert!(page.contains("## Where Kafka is ahead\n\n- produce-1mb, throughput: 0.250x\n"), "{page}");
        assert!(page.contains("vltava.durability=kafka") && !page.contains("below"), "{page}");
        assert!(targets(&report).contains("| 0.250x | 1.50x | below |"));
    }

    #[test]
    fn list_names_every_row_and_its_goal() {
        let list = row_list();
        assert!(Row::all().all(|row| list.contains(row.name)));
        assert!(list.contains("throughput in requests/s, must be 10.0 times better than Kafka"));
    }
}
