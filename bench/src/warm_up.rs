//! Repeats a load until it stops getting faster or cheaper, and until the JIT compilers of any JVM are nearly idle.

use std::time::{Duration, Instant};

use crate::failure::Failure;
use crate::leg::Measurement;
use crate::machine;

const NATIVE_STEP: Duration = Duration::from_secs(1);
const JVM_STEP: Duration = Duration::from_secs(4);
/// A step that beats all earlier ones by this factor is an improvement.
const MIN_GAIN: f64 = 1.05;
const MAX_COMPILER_CORES: f64 = 0.1;
const NATIVE_STEADY_STEPS: u32 = 2;
/// A minute. A JVM's cost can stay level for half a minute, and then fall by a third when its compilers catch up.
const JVM_STEADY_STEPS: u32 = 15;

/// Warms these processes up. Returns a warning if the limit came first.
pub fn run(
    pids: &[u32],
    limit: Duration,
    mut step: impl FnMut(Duration) -> Result<Measurement, Failure>,
) -> Result<Option<String>, Failure> {
    let compiler_seconds = || pids.iter().map(|&pid| machine::compiler_cpu_seconds(pid)).sum::<f64>();
    let (duration, needed_steps) =
        if compiler_seconds() > 0.0 { (JVM_STEP, JVM_STEADY_STEPS) } else { (NATIVE_STEP, NATIVE_STEADY_STEPS) };
    let begin = Instant::now();
    let mut trend = Trend { needed_steps, ..Trend::default() };
    loop {
        let (step_begin, before) = (Instant::now(), compiler_seconds());
        let measurement = step(duration.min(limit))?;
        let cores = (compiler_seconds() - before) / step_begin.elapsed().as_secs_f64();
        if trend.is_steady_after(&measurement, cores) {
            eprintln!("  steady after {} s", begin.elapsed().as_secs());
            return Ok(None);
        }
        if begin.elapsed() >= limit {
            let seconds = limit.as_secs();
            return Ok(Some(format!(
                "the warm-up ended at its limit of {seconds} s; JIT compilers used {cores:.2} cores"
            )));
        }
    }
}

#[derive(Default)]
struct Trend {
    /// Work per second, and per second of broker CPU.
    best: [f64; 2],
    steady_steps: u32,
    needed_steps: u32,
}

impl Trend {
    fn is_steady_after(&mut self, step: &Measurement, compiler_cores: f64) -> bool {
        let work = step.records.max(step.requests) as f64;
        self.steady_steps += 1;
        for (best, rate) in self.best.iter_mut().zip([work / step.seconds, work / step.broker_cpu_seconds]) {
            if rate > *best * MIN_GAIN {
                (*best, self.steady_steps) = (rate, 0);
            }
        }
        self.steady_steps >= self.needed_steps && compiler_cores < MAX_COMPILER_CORES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A step is its records, its CPU seconds and the cores of the compilers.
    fn last_step(needed_steps: u32, step: fn(u32) -> (u32, u32, f64)) -> Option<usize> {
        let mut trend = Trend { needed_steps, ..Trend::default() };
        (0..40).map(step).position(|(records, cpu, compiler)| {
            let (records, broker_cpu_seconds) = (records.into(), cpu.into());
            let step = Measurement { records, broker_cpu_seconds, seconds: 1.0, ..Measurement::default() };
            trend.is_steady_after(&step, compiler)
        })
    }

    #[test]
    fn warm_up_continues_while_the_rate_rises_the_cost_falls_or_the_compiler_runs() {
        let ends_at = |step| last_step(NATIVE_STEADY_STEPS, step);
        assert_eq!(ends_at(|_| (100, 1, 0.0)), Some(2));
        assert_eq!(ends_at(|n| (100 + 4 * n.min(6), 1, 0.0)), Some(8));
        assert_eq!(ends_at(|n| (100, 10 - n.min(5), 0.0)), Some(7));
        assert_eq!(ends_at(|n| (100, 1, if n < 9 { 0.5 } else { 0.0 })), Some(9));
    }

    #[test]
    fn warm_up_of_a_jvm_outlasts_a_level_of_half_a_minute() {
        assert_eq!(last_step(JVM_STEADY_STEPS, |n| (100, if n < 8 { 3 } else { 2 }, 0.0)), Some(23));
    }
}
