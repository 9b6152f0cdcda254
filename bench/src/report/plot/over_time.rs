//! The p99 of a long run over time on a logarithmic scale: a line for each program, and a band for each catch-up.

use super::{GOOD, GRID, POOR, WIDTH, canvas, escaped, put};
use crate::failure::Failure;
use crate::leg::{Measurement, Timeline};
use crate::report::{Report, Spread};

const LEFT: f64 = 70.0;
const RIGHT: f64 = WIDTH - 30.0;
const TOP: f64 = 56.0;
const BOTTOM: f64 = 356.0;
const HEIGHT: f64 = BOTTOM + 30.0;
const LEGEND_WIDTH: f64 = 110.0;
const TIME_STEPS: u32 = 6;

struct Line<'a> {
    label: &'a str,
    colour: &'static str,
    timeline: Timeline,
}

/// The first round that has a timeline; `None` if there is none.
pub fn lines(report: &Report) -> Option<String> {
    let mut rounds = report.rows.iter().flat_map(|it| it.rounds.iter().map(|round| (it.row.name, round)));
    let (name, lines) = rounds.find_map(|(name, round)| {
        let reference = report.reference.as_ref().zip(round.reference.as_ref());
        let reference = reference.and_then(|(label, outcome)| line(label, POOR, outcome));
        let lines: Vec<_> = reference.into_iter().chain(line(&report.subject, GOOD, &round.subject)).collect();
        (!lines.is_empty()).then_some((name, lines))
    })?;
    let axes = Axes::around(&lines)?;

    let interval = lines[0].timeline.interval_seconds;
    let title =
        format!("{name}: end-to-end p99 of each {interval:.1} s. In the bands, a consumer catches up from disk.");
    let mut svg = canvas(&title, HEIGHT);
    axes.draw(&mut svg);
    for (index, line) in lines.iter().enumerate() {
        draw(&mut svg, line, LEFT + LEGEND_WIDTH * index as f64, &axes);
    }
    svg.push_str("</svg>\n");
    Some(svg)
}

fn line<'a>(label: &'a str, colour: &'static str, outcome: &Result<Measurement, Failure>) -> Option<Line<'a>> {
    let timeline = outcome.as_ref().ok()?.timeline;
    (!timeline.p99_us.is_empty()).then_some(Line { label, colour, timeline })
}

struct Axes {
    seconds: f64,
    /// The powers of ten, in milliseconds, between which the lines lie.
    low: f64,
    high: f64,
}

impl Axes {
    fn around(lines: &[Line<'_>]) -> Option<Axes> {
        let lengths = lines.iter().map(|it| it.timeline.interval_seconds * it.timeline.p99_us.len() as f64);
        let powers = Spread::of(lines.iter().flat_map(|it| it.timeline.p99_us).map(|us| (us / 1e3).log10()))?;
        Some(Axes {
            seconds: lengths.fold(0.0, f64::max),
            low: powers.lowest.floor(),
            high: powers.highest.floor() + 1.0,
        })
    }

    fn x(&self, seconds: f64) -> f64 {
        LEFT + (RIGHT - LEFT) * (seconds / self.seconds).min(1.0)
    }

    fn y(&self, ms: f64) -> f64 {
        BOTTOM - (BOTTOM - TOP) * (ms.log10() - self.low) / (self.high - self.low)
    }

    fn draw(&self, svg: &mut String) {
        let powers = (self.low as i32..self.high as i32).map(|power| 10f64.powi(power));
        for ms in powers.flat_map(|it| [it, 2.0 * it, 5.0 * it]).chain([10f64.powi(self.high as i32)]) {
            let y = self.y(ms);
            put(
                svg,
                format_args!(
                    "<line x1=\"{LEFT}\" y1=\"{y:.1}\" x2=\"{RIGHT}\" y2=\"{y:.1}\" stroke=\"{GRID}\"/>\
                     <text x=\"{}\" y=\"{:.1}\" text-anchor=\"end\">{ms} ms</text>\n",
                    LEFT - 6.0,
                    y + 4.0,
                ),
            );
        }

        for step in 0..=TIME_STEPS {
            let seconds = self.seconds * f64::from(step) / f64::from(TIME_STEPS);
            let x = self.x(seconds);
            let y = BOTTOM + 18.0;
            let whole = seconds.round() as u64;
            let label = format!("{}:{:02}", whole / 60, whole % 60);
            put(svg, format_args!("<text x=\"{x:.1}\" y=\"{y}\" text-anchor=\"middle\">{label} min</text>\n"));
        }
    }
}

fn draw(svg: &mut String, Line { label, colour, timeline }: &Line<'_>, legend_x: f64, axes: &Axes) {
    for catch_up in timeline.catch_ups {
        let x = axes.x(catch_up.start);
        let width = (axes.x(catch_up.end) - x).max(2.0);
        put(
            svg,
            format_args!(
                "<rect x=\"{x:.1}\" y=\"{TOP}\" width=\"{width:.1}\" height=\"{}\" fill=\"{colour}\" opacity=\"0.2\"/>\n",
                BOTTOM - TOP
            ),
        );
    }

    // Each point is in the middle of its interval.
    let point = |(index, us): (usize, &f64)| {
        format!("{:.1},{:.1}", axes.x((index as f64 + 0.5) * timeline.interval_seconds), axes.y(us / 1e3))
    };
    let points = timeline.p99_us.iter().enumerate().map(point).collect::<Vec<_>>().join(" ");
    put(
        svg,
        format_args!(
            "<polyline points=\"{points}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"1.5\"/>\n\
             <text x=\"{legend_x}\" y=\"{}\" fill=\"{colour}\" font-weight=\"bold\">{}</text>\n",
            TOP - 12.0,
            escaped(label),
        ),
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Round, RowResult};
    use crate::rows::Row;

    fn report(reference: Result<Measurement, Failure>, subject: Result<Measurement, Failure>) -> Report {
        let rounds = vec![Round { reference: Some(reference), subject }];
        Report {
            reference: Some("Kafka".to_owned()),
            subject: "Vltava".to_owned(),
            facts: Vec::new(),
            warnings: Vec::new(),
            rows: vec![RowResult { row: Row::all().next().unwrap(), rounds }],
        }
    }

    fn measured(p99_us: &'static [f64]) -> Result<Measurement, Failure> {
        let timeline = Timeline { interval_seconds: 10.0, p99_us, catch_ups: &[0.0..2.0, 10.0..15.0] };
        Ok(Measurement { timeline, ..Measurement::default() })
    }

    #[test]
    fn points_and_bands_lie_where_their_values_are_on_the_axes() {
        // The axes span 20 s in 790 units, and 10 ms to 1 s in 300 units.
        let svg = lines(&report(measured(&[100e3, 100e3]), measured(&[10e3, 100e3]))).unwrap();
        assert!(svg.contains("\"267.5,206.0 662.5,206.0\"") && svg.contains("\"267.5,356.0 662.5,206.0\""), "{svg}");
        assert_eq!(svg.matches("<rect x=\"465.0\" y=\"56\" width=\"197.5\"").count(), 2, "{svg}");
    }

    #[test]
    fn only_programs_with_a_timeline_are_drawn() {
        let svg = lines(&report(Err(Failure::new("it exited")), measured(&[50e3]))).unwrap();
        assert!(svg.contains(">Vltava<") && !svg.contains(">Kafka<"), "{svg}");
        assert!(lines(&report(measured(&[]), measured(&[]))).is_none());
    }
}
