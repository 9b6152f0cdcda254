//! The raw results of runs, as text that is committed: every round's value of every figure.
//!
//! A run starts with the line `run`. Its facts and warnings follow behind `#`. Each further line has four fields, which
//! tabs separate: the benchmark, the program, the figure with its unit, and the rounds' values. If several runs have a
//! benchmark, the last one counts, so that a ratio never mixes runs.

use crate::failure::Failure;
use crate::leg::Measurement;
use crate::rows::{Figure, Row};

const RUN: &str = "run";
const FAILED: &str = "failed";

/// The start of a run.
pub fn header<'a>(notes: impl Iterator<Item = &'a String>) -> String {
    notes.fold(format!("{RUN}\n"), |text, note| format!("{text}# {}\n", note.replace('\n', " ")))
}

/// The lines of one program in one benchmark.
pub fn lines(row: &Row, program: &str, rounds: &[Result<Measurement, Failure>]) -> String {
    let mut text = String::new();
    for figure in row.figures {
        let values: Vec<_> = rounds
            .iter()
            .map(|it| it.as_ref().map_or_else(|_| FAILED.to_owned(), |it| digits((figure.of)(it))))
            .collect();
        text += &format!("{}\t{program}\t{}\t{}\n", row.name, label(figure), values.join(" "));
    }
    text
}

/// Six significant digits.
fn digits(value: f64) -> String {
    format!("{value:.5e}").parse::<f64>().unwrap_or(value).to_string()
}

/// A figure's name with its unit.
pub fn label(figure: &Figure) -> String {
    format!("{}, {}", figure.name, figure.unit)
}

/// The results that count.
pub struct Results<'a>(Vec<Line<'a>>);

struct Line<'a> {
    run: usize,
    row: &'a str,
    program: &'a str,
    figure: &'a str,
    values: &'a str,
}

impl<'a> Results<'a> {
    /// Reads one or more runs.
    pub fn parse(text: &'a str) -> Result<Results<'a>, Failure> {
        let mut lines: Vec<Line<'a>> = Vec::new();
        let mut run = 0;
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let fields: Vec<&str> = line.split('\t').collect();
            match fields[..] {
                [RUN] => run += 1,
                [row, program, figure, values] => {
                    lines.retain(|it| it.row != row || it.run == run);
                    lines.push(Line { run, row, program, figure, values });
                }
                _ => return Err(Failure::new(format!("'{line}' is not a line that `bench run --raw` writes"))),
            }
        }
        Ok(Results(lines))
    }

    /// The value of each round; none if the program did not run the benchmark. A failed round is an error.
    pub fn values(&self, row: &Row, program: &str, figure: &Figure) -> Result<Vec<f64>, Failure> {
        let label = label(figure);
        let line = self.0.iter().find(|it| it.row == row.name && it.program == program && it.figure == label);
        let parse = |value: &str| {
            let problem = || format!("{}, {program}: a round has '{value}'; run the benchmark again", row.name);
            value.parse::<f64>().map_err(|_| Failure::new(problem()))
        };
        line.map_or("", |it| it.values).split_whitespace().map(parse).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row() -> &'static Row {
        Row::all().next().unwrap()
    }

    fn round(bytes: u64) -> Result<Measurement, Failure> {
        (bytes > 0)
            .then(|| Measurement { seconds: 1.0, bytes, ..Measurement::default() })
            .ok_or_else(|| Failure::new("a batch is corrupt"))
    }

    /// A round with 0 bytes fails.
    fn run(program: &str, bytes: &[u64]) -> String {
        let rounds: Vec<_> = bytes.iter().copied().map(round).collect();
        header(["Machine:\nsmall.".to_owned()].iter()) + &lines(row(), program, &rounds)
    }

    fn throughput(text: &str, program: &str) -> Result<Vec<f64>, Failure> {
        Results::parse(text)?.values(row(), program, &row().figures[0])
    }

    #[test]
    fn values_survive_the_round_trip_with_six_digits() {
        assert_eq!(throughput(&run("Vltava", &[1_234_567_890, 500]), "Vltava"), Ok(vec![1234.57, 0.0005]));
        assert_eq!(digits(f64::NAN), "NaN");
    }

    #[test]
    fn later_run_replaces_a_benchmark_for_all_programs() {
        let text = run("Kafka", &[1_000_000]) + &run("Vltava", &[2_000_000]);
        assert_eq!(throughput(&text, "Vltava"), Ok(vec![2.0]));
        assert_eq!(throughput(&text, "Kafka"), Ok(Vec::new()));
    }

    #[test]
    fn failed_round_and_foreign_text_are_rejected() {
        assert!(throughput(&run("Vltava", &[1_000_000, 0]), "Vltava").is_err());
        assert!(Results::parse("| a | table |").is_err());
    }
}
