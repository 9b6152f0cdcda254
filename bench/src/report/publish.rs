//! Regenerates the tables of a page from [raw results](super::raw). `bench/README.md` shows the markers.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;

use super::markdown::spread;
use super::raw::{self, Results};
use super::{Comparison, Round, Spread};
use crate::failure::{Failure, Within};
use crate::leg::Measurement;
use crate::rows::{Figure, Row};

const PAGE: &str = "docs/explanation/benchmarks.md";
const START: &str = "<!-- results:";
const END: &str = "<!-- end of results -->";
const HEADER: &str = "| Benchmark | Figure | Kafka | Vltava | Ratio |\n|---|---|--:|--:|--:|\n";

/// Which page is regenerated.
#[derive(Args, Debug)]
pub struct Options {
    /// The page.
    #[arg(default_value = PAGE)]
    page: PathBuf,
    /// Changes nothing, and fails if a table differs from its raw results.
    #[arg(long)]
    check: bool,
}

/// Rewrites or checks the page.
pub fn run(options: &Options) -> Result<(), Failure> {
    let path = &options.page;
    let directory = path.parent().unwrap_or(Path::new(""));
    let page = fs::read_to_string(path).within(path.display())?;
    let read = |file: &str| fs::read_to_string(directory.join(file)).within(file);
    let regenerated = regenerate(&page, read).within(path.display())?;

    if regenerated == page {
        return Ok(());
    }
    if options.check {
        return Err(Failure::new(format!("{} differs from its raw results; run `bench publish`", path.display())));
    }
    fs::write(path, regenerated).within(path.display())
}

fn regenerate(page: &str, read: impl Fn(&str) -> Result<String, Failure>) -> Result<String, Failure> {
    let mut parts = page.split(START);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let unclosed = || Failure::new(format!("each '{START}' needs a '-->', and then '{END}'"));
        let (block, rest) = part.split_once(END).ok_or_else(unclosed)?;
        let (marker, _) = block.split_once("-->").ok_or_else(unclosed)?;
        let (files, selection) = marker.split_once('\n').unwrap_or((marker, ""));

        let runs = files.split_whitespace().map(&read).collect::<Result<Vec<_>, _>>()?.join("\n");
        let table = table(selection, &Results::parse(&runs)?)?;
        text += &format!("{START}{marker}-->\n\n{table}\n{END}{rest}");
    }
    Ok(text)
}

/// Each line of the selection is `BENCHMARK: FIGURE; FIGURE`, or a benchmark alone for all its figures.
fn table(selection: &str, results: &Results<'_>) -> Result<String, Failure> {
    let unknown = |name: &str| Failure::new(format!("unknown name '{name}'; `bench list` shows the names"));
    let mut table = HEADER.to_owned();
    for line in selection.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (name, names) = line.split_once(':').unwrap_or((line, ""));
        let row = Row::all().find(|row| row.name == name).ok_or_else(|| unknown(name))?;

        let mut figures = Vec::new();
        for name in names.split(';').map(str::trim).filter(|name| !name.is_empty()) {
            figures.push(row.figures.iter().find(|it| it.name == name).ok_or_else(|| unknown(name))?);
        }
        if figures.is_empty() {
            figures.extend(row.figures);
        }
        for figure in figures {
            table += &table_line(row, figure, results)?;
        }
    }
    Ok(table)
}

fn table_line(row: &Row, figure: &Figure, results: &Results<'_>) -> Result<String, Failure> {
    let label = raw::label(figure);
    let kafka = results.values(row, "Kafka", figure)?;
    let vltava = results.values(row, "Vltava", figure)?;
    if vltava.is_empty() {
        return Err(Failure::new(format!("the raw results lack '{label}' of {}; run that benchmark", row.name)));
    }

    // A comparison reads its values from measurements, so `seconds` carries them.
    let carrier = Figure { of: |leg| leg.seconds, ..*figure };
    let measured = |seconds: f64| Measurement { seconds, ..Measurement::default() };
    let round = |(index, &value): (usize, &f64)| Round {
        reference: kafka.get(index).map(|&it| Ok(measured(it))),
        subject: Ok(measured(value)),
    };
    let rounds: Vec<_> = vltava.iter().enumerate().map(round).collect();
    let comparison = Comparison::of(&carrier, &rounds);

    let noise = relative_range(&kafka).hypot(relative_range(&vltava));
    let ratio = comparison.claimed().map_or_else(|| "–".to_owned(), |ratio| rounded(ratio, noise));
    let (kafka, vltava) = (spread(comparison.reference), spread(comparison.subject));
    Ok(format!("| {} | {label} | {kafka} | {vltava} | {ratio} |\n", row.name))
}

/// The range of the rounds as a fraction of their median. A single value sets no limit on the noise.
fn relative_range(values: &[f64]) -> f64 {
    let count = values.iter().filter(|it| it.is_finite()).count();
    let spread = Spread::of(values.iter().copied()).filter(|_| count > 1);
    spread.map_or(f64::INFINITY, |it| (it.highest - it.lowest) / it.median)
}

/// Two significant digits, or one if the relative noise spans a whole step of the first. It rounds down, so that a
/// ratio never claims more than was measured.
fn rounded(ratio: f64, noise: f64) -> String {
    let first = ratio.log10().floor() as i32;
    let last = if ratio * noise < 10f64.powi(first) { first - 1 } else { first };
    let step = 10f64.powi(last);
    // The margin keeps 0.3 / 0.1 from becoming 2.
    let value = (ratio / step + 1e-9).floor() * step;
    let decimals = usize::try_from(-last).unwrap_or(0);
    format!("{value:.decimals$}x")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tool::source;

    const RAW: &str = "run\nproduce-1mb\tKafka\tthroughput, MB/s\t100 104 98\n\
                       produce-1mb\tVltava\tthroughput, MB/s\t319 330 315\n";

    fn regenerated(page: &str) -> Result<String, Failure> {
        regenerate(page, |_| Ok(RAW.to_owned()))
    }

    fn page(selection: &str) -> String {
        format!("Before.\n{START} raw.txt\n{selection}\n-->\nstale\n{END}\nAfter.\n")
    }

    #[test]
    fn ratio_is_rounded_down_to_what_the_noise_allows() {
        let cases = [(3.19, 0.09), (3.19, 0.5), (38.4, 0.0), (38.4, 0.3), (0.869, 0.05), (0.3, 0.9), (126.0, 0.1)];
        let texts = cases.map(|(ratio, noise)| rounded(ratio, noise));
        assert_eq!(texts, ["3.1x", "3x", "38x", "30x", "0.86x", "0.3x", "120x"]);
        assert_eq!(rounded(4.35, relative_range(&[7.0, f64::NAN])), "4x");
    }

    #[test]
    fn only_the_table_between_the_markers_changes() {
        let stale = page("produce-1mb: throughput");
        let line = "| produce-1mb | throughput, MB/s | 100 (98.0–104) | 319 (315–330) | 3.1x |";
        let fresh = stale.replace("stale", &format!("\n{HEADER}{line}\n"));
        assert_eq!(regenerated(&stale).unwrap(), fresh);
        assert_eq!(regenerated(&fresh).unwrap(), fresh);
    }

    #[test]
    fn unknown_name_missing_result_and_open_marker_are_rejected() {
        for selection in ["produce-2mb", "produce-1mb: speed", "produce-16kb"] {
            assert!(regenerated(&page(selection)).is_err(), "{selection}");
        }
        assert!(regenerated(&page("produce-1mb: throughput").replace(END, "")).is_err());
    }

    #[test]
    fn published_tables_match_their_raw_results() {
        assert_eq!(run(&Options { page: source("..").join(PAGE), check: true }), Ok(()));
    }
}
