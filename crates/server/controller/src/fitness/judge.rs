//! Turns symptoms into problems: a symptom must last to count, and a node must stay well for a while to return.
//! The node reports its problems to the controller, which moves leaderships and ISR memberships to fitter replicas.
//!
//! ```text
//!  fit ─▶ suspected ─▶ confirmed ⇄ recovering ─▶ fit
//!            └─▶ fit
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use types::{SharedSort, Str, Uuid};
use wire::fitness::{Cause, MAX_PROBLEMS, Problem, Stage};

/// A shorter symptom is not reported.
const SUSPECTED_AFTER: Duration = Duration::from_millis(700);
/// How long a node still counts as unfit after the cause has ended. Each relapse doubles this, up to the maximum.
const FIRST_HOLD: Duration = Duration::from_secs(4);
const MAX_HOLD: Duration = Duration::from_secs(24);
/// A problem is a relapse if the node has been fit for less than this.
const RELAPSE_WITHIN: Duration = Duration::from_secs(30);

/// Something that is wrong now.
#[derive(Clone, Debug)]
pub struct Symptom {
    pub cause: Cause,
    /// The id of the affected log directory. Zero if it has all replicas, or if the cause is not a disk.
    pub directory: Uuid,
    /// The path of that directory. Empty if the cause is not a disk.
    pub path: Str,
    /// How long it has lasted.
    pub age: Duration,
}

/// The problems of this node.
#[derive(Debug)]
pub struct Judge {
    timeout: Duration,
    /// Each with the last moment at which it was confirmed.
    problems: BTreeMap<(Cause, Str), (Problem, Duration)>,
    hold: Duration,
    last_unfit: Option<Duration>,
}

impl Judge {
    /// `timeout` is how long a symptom must last until it is confirmed (`vltava.fitness.timeout.ms`).
    pub fn new(timeout: Duration) -> Judge {
        Judge { timeout, problems: BTreeMap::new(), hold: FIRST_HOLD, last_unfit: None }
    }

    /// Takes all symptoms that the node has at this moment, and returns its problems. The established ones come first:
    /// those that are confirmed or recovering, and so more than a suspicion.
    pub fn judge(&mut self, now: Duration, symptoms: &[Symptom]) -> Vec<Problem> {
        let was_confirmed = self.problems.values().any(|(problem, _)| problem.stage == Stage::Confirmed);
        // Suspicions are dropped. An established problem becomes recovering, and stays while it has a symptom or until
        // `hold` has passed. The loop below confirms problems and adds suspicions from the current symptoms.
        self.problems.retain(|(cause, path), (problem, confirmed_at)| {
            let is_present = symptoms.iter().any(|symptom| symptom.cause == *cause && symptom.path == *path);
            let stays = problem.is_established() && (is_present || now < *confirmed_at + self.hold);
            problem.stage = Stage::Recovering;
            stays
        });

        for Symptom { cause, directory, path, age } in symptoms.iter().cloned() {
            let key = (cause, path.clone());
            let problem = Problem { cause, stage: Stage::Confirmed, directory, path };
            if age >= self.timeout_of(cause) {
                self.problems.insert(key, (problem, now));
            } else if age >= SUSPECTED_AFTER {
                // A short symptom does not turn a recovering problem into a suspicion.
                self.problems.entry(key).or_insert((Problem { stage: Stage::Suspected, ..problem }, now));
            }
        }

        let mut problems: Vec<Problem> = self.problems.values().map(|(problem, _)| problem.clone()).collect();
        // The node has just got a confirmed problem, so `hold` is chosen now: how long a problem outlasts its symptom.
        if !was_confirmed && problems.iter().any(|problem| problem.stage == Stage::Confirmed) {
            let is_relapse = self.last_unfit.is_some_and(|at| now < at + RELAPSE_WITHIN);
            self.hold = if is_relapse { (self.hold * 2).min(MAX_HOLD) } else { FIRST_HOLD };
        }
        if problems.iter().any(Problem::is_established) {
            self.last_unfit = Some(now);
        }

        // A report has a limited size, and the suspicions are dropped first. This sorts as `sort_by_key` does.
        problems.shared_sort_by_key(|problem| !problem.is_established());
        problems.truncate(MAX_PROBLEMS);
        problems
    }

    /// How long a symptom of this cause must last until it is confirmed.
    fn timeout_of(&self, cause: Cause) -> Duration {
        match cause {
            Cause::HungDisk | Cause::DeniedStore => self.timeout,
            // A lack of free space is measured and not inferred, and the measurement is already up to a second old.
            Cause::FullDisk => self.timeout / 2,
            // A metadata fetch that was lost is repeated after two seconds.
            Cause::StaleMetadata => self.timeout + self.timeout / 5,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The stage at each half second, if the disk hangs in the half seconds marked `x`.
    fn stages(hangs: &str) -> String {
        let (mut judge, mut age) = (Judge::new(Duration::from_millis(2_500)), Duration::ZERO);
        let step = Duration::from_millis(500);
        let stages = hangs.chars().zip(0..).map(|(mark, index)| {
            age = if mark == 'x' { age + step } else { Duration::ZERO };
            let symptom = Symptom { cause: Cause::HungDisk, directory: Uuid::ZERO, path: "/data".into(), age };
            let problems = judge.judge(step * index, Some(symptom).filter(|_| mark == 'x').as_slice());
            problems.first().map_or('.', |it| ['s', 'C', 'r'][it.stage as usize])
        });
        stages.collect()
    }

    #[test]
    fn short_stalls_are_never_confirmed() {
        assert_eq!(stages("xxxx.xxxx.xxxx."), ".sss..sss..sss.");
    }

    #[test]
    fn relapse_doubles_the_time_until_the_node_returns() {
        assert_eq!(stages("xxxxxx.........xxxxx................."), ".sssCCrrrrrrr...sssCrrrrrrrrrrrrrrr..");
    }
}
