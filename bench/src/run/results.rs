//! Collects the results of a run. The report is rewritten after each one, so an interrupted run keeps what it has.

use std::fs::{self, File};
use std::path::Path;

use super::Run;
use crate::failure::{Failure, Within};
use crate::leg::Measurement;
use crate::machine;
use crate::report::{Report, Round, RowResult, markdown, plot, raw};
use crate::rows::Row;

/// Reads a file of raw results, or creates it, so that a wrong path fails before the run.
pub(super) fn earlier_runs(path: &Path) -> Result<String, Failure> {
    File::options().create(true).append(true).open(path).within(path.display())?;
    let text = fs::read_to_string(path).within(path.display())?;
    raw::Results::parse(&text).within(path.display())?;
    Ok(if text.is_empty() { text } else { text + "\n" })
}

impl Run<'_> {
    /// Adds a round of one contestant.
    pub(super) fn record(&mut self, row: &Row, index: usize, outcome: Result<Measurement, Failure>) {
        if let Some(disturbed) = outcome.iter().find(|it| it.is_disturbed()) {
            let percent = disturbed.stolen_share * 100.0;
            self.warn(row, index, &format!("during a timed run, the host took {percent:.0} % of the machine"));
        }
        let text = outcome.as_ref().map_or_else(|it| format!("FAILED: {it}"), |it| markdown::figures(row, it));
        let (seconds, label) = (self.begin.elapsed().as_secs(), &self.contestants[index].label);
        let rounds = self.outcomes.entry((row.name, index)).or_default();
        rounds.push(outcome);
        eprintln!(
            "{seconds:>5} s {:<17} {}/{} {label:<10} {text}",
            row.name,
            rounds.len(),
            self.options.rounds_of(row)
        );
        if let Err(failure) = self.save() {
            eprintln!("warning: {failure}");
        }
    }

    pub(super) fn warn(&mut self, row: &Row, index: usize, problem: &str) {
        let warning = format!("{}, {}: {problem}", row.name, self.contestants[index].label);
        eprintln!("warning: {warning}");
        self.warnings.push(warning);
    }

    /// Prints the targets, and then the page or its path.
    pub(super) fn publish(&self) -> Result<(), Failure> {
        eprint!("\n{}\n", markdown::targets(&self.main_report()));
        match &self.options.report {
            Some(path) => println!("{}", path.display()),
            None => print!("{}", self.page(&self.main_report(), None)),
        }
        self.save()
    }

    fn save_raw(&self) -> Result<(), Failure> {
        let Some(path) = &self.options.raw else { return Ok(()) };
        let notes = self.facts.get_or_init(|| self.facts()).iter().chain(&self.warnings);
        let mut text = self.earlier_runs.clone() + &raw::header(notes);
        for row in Row::all() {
            for (index, contestant) in self.contestants.iter().enumerate() {
                if let Some(rounds) = self.outcomes.get(&(row.name, index)) {
                    text += &raw::lines(row, &contestant.label, rounds);
                }
            }
        }

        // An interruption must not destroy the earlier runs.
        let temporary = path.with_extension("partial");
        fs::write(&temporary, text).within(temporary.display())?;
        fs::rename(&temporary, path).within(path.display())
    }

    fn save(&self) -> Result<(), Failure> {
        self.save_raw()?;
        let Some(path) = &self.options.report else { return Ok(()) };
        let (report, image) = (self.main_report(), path.with_extension("svg"));
        let plot = plot::bars(&report);
        let name = plot.as_ref().and_then(|_| image.file_name()).map(|name| name.to_string_lossy());
        let mut page = self.page(&report, name.as_deref());

        if let Some(plot) = plot::over_time::lines(&report) {
            let image = path.with_extension("p99.svg");
            fs::write(&image, plot).within(image.display())?;
            page += &markdown::over_time(&image.file_name().unwrap_or_default().to_string_lossy());
        }

        fs::write(path, page).within(path.display())?;
        plot.map_or(Ok(()), |plot| fs::write(&image, plot).within(image.display()))
    }

    fn page(&self, report: &Report, plot: Option<&str>) -> String {
        let baseline = self.options.baseline.as_ref().map(|_| self.report(Some(self.contestants.len() - 2)));
        markdown::page(report, plot) + &baseline.as_ref().map(markdown::against_baseline).unwrap_or_default()
    }

    fn main_report(&self) -> Report {
        self.report((!self.options.alone).then_some(0))
    }

    /// Compares the last contestant with the one at this index.
    fn report(&self, reference: Option<usize>) -> Report {
        let subject = self.contestants.len() - 1;
        let result = |row: &'static Row| {
            let mut references = reference.and_then(|it| self.outcomes.get(&(row.name, it))).into_iter().flatten();
            let subjects = self.outcomes.get(&(row.name, subject))?.iter().cloned();
            let rounds = subjects.map(|subject| Round { reference: references.next().cloned(), subject }).collect();
            Some(RowResult { row, rounds })
        };
        Report {
            reference: reference.map(|index| self.contestants[index].label.clone()),
            subject: self.contestants[subject].label.clone(),
            facts: self.facts.get_or_init(|| self.facts()).clone(),
            warnings: self.warnings.clone(),
            rows: Row::all().filter_map(result).collect(),
        }
    }

    fn facts(&self) -> Vec<String> {
        let (options, arguments) = (self.options, std::env::args().skip(1).collect::<Vec<_>>().join(" "));
        let mut facts = vec![
            format!("Command: `bench {arguments}`."),
            format!("Machine: {}. The brokers and the clients share it.", machine::describe(self.scratch.directory())),
        ];
        facts.extend(self.contestants.iter().map(|it| format!("{}: {}.", it.label, it.program.description())));
        facts.push(format!(
            "Up to {} rounds of {} s for each broker, after a warm-up on the same load{}{}{}.",
            options.rounds(),
            options.leg_duration().unwrap_or_default().as_secs_f64(),
            if options.pin { "; broker pinned to one CPU, client to another" } else { "" },
            if options.quick { "; a quick look, not for publication" } else { "" },
            if cfg!(debug_assertions) {
                "; bench is a debug build, which slows its client and bare server"
            } else {
                ""
            },
        ));
        facts
    }
}
