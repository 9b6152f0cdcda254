//! The leader's incremental cooperative assignment. It does no I/O, and the time is an argument.
//!
//! Connectors and tasks are balanced separately. A job moves in two rounds: its worker stops it in the first, and
//! another worker gets it in the second. The jobs of a lost worker wait for `scheduled.rebalance.max.delay.ms`, or
//! until a worker with the same URL joins.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::SharedSort;

use super::protocol::Metadata;
use crate::job::Job;

/// How one worker's jobs change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) added: BTreeSet<Job>,
    pub(super) revoked: BTreeSet<Job>,
}

/// The outcome of one round.
#[derive(Debug)]
pub(super) struct Round {
    /// One entry for each member, in the members' order.
    pub(super) changes: Vec<Change>,
    /// When the next round is due, if jobs wait for a lost worker.
    pub(super) delay: Option<Duration>,
}

/// What the leader remembers between rounds.
#[derive(Debug, Default)]
pub(super) struct Assignor {
    max_delay: Duration,
    /// The jobs of each worker after the last round, by URL.
    previous: BTreeMap<String, BTreeSet<Job>>,
    /// The jobs of lost workers and the end of their wait, by URL.
    waiting: BTreeMap<String, (BTreeSet<Job>, Duration)>,
}

impl Assignor {
    pub(super) fn new(max_delay: Duration) -> Assignor {
        Assignor { max_delay, ..Assignor::default() }
    }

    /// Divides `jobs`, which are all connectors and tasks that should run, among `members`. Each member has reported
    /// its URL, and in `owned` the jobs that it runs. `now` is a monotonic time.
    pub(super) fn assign(&mut self, now: Duration, members: &[Metadata], jobs: &BTreeSet<Job>) -> Round {
        // All workers of the last round are added to `waiting`. A worker then stays there only if it is not a member,
        // its wait is not over, and at least one of its jobs still exists.
        for (url, lost) in std::mem::take(&mut self.previous) {
            self.waiting.insert(url, (lost, now + self.max_delay));
        }
        self.waiting.retain(|url, (lost, until)| {
            *until > now && !lost.is_disjoint(jobs) && members.iter().all(|member| member.url != *url)
        });

        // A job that was deleted, or that an earlier member runs too, is revoked.
        let mut free: BTreeSet<&Job> = jobs.iter().collect();
        let mut changes = vec![Change::default(); members.len()];
        let mut kept: Vec<Vec<&Job>> = Vec::new();
        for (member, change) in members.iter().zip(&mut changes) {
            let (valid, invalid): (Vec<&Job>, Vec<&Job>) = member.owned.iter().partition(|job| free.remove(job));
            change.revoked.extend(invalid.into_iter().cloned());
            kept.push(valid);
        }
        // `free` is left with the jobs that no member runs. Those of a lost worker are not assigned during its wait.
        free.retain(|job| self.waiting.values().all(|(lost, _)| !lost.contains(job)));

        // Connectors are balanced first, and then tasks. Revoked jobs do not become free in this round, because their
        // workers must stop them first.
        for is_task in [false, true] {
            let of_kind = |job: &&Job| job.task.is_some() == is_task;
            let mut loads: Vec<Vec<&Job>> =
                kept.iter().map(|jobs| jobs.iter().copied().filter(of_kind).collect()).collect();
            let free_of_kind: Vec<&Job> = free.iter().copied().filter(of_kind).collect();
            revoke_excess(&mut loads, free_of_kind.len(), &mut changes);
            distribute(&mut loads, &free_of_kind, &mut changes);
        }

        // If a member is absent in the next round, these are the jobs that wait for it.
        for (member, change) in members.iter().zip(&changes) {
            self.previous.insert(member.url.clone(), &(&member.owned - &change.revoked) | &change.added);
        }
        Round { changes, delay: self.waiting.values().map(|(_, until)| *until - now).min() }
    }

    /// The jobs that the last round has left to lost workers, each with its worker's URL.
    pub(super) fn waiting(&self) -> impl Iterator<Item = (&str, &Job)> {
        self.waiting.iter().flat_map(|(url, (lost, _))| lost.iter().map(move |job| (url.as_str(), job)))
    }
}

/// Revokes what each worker has above its quota. The busiest workers get the larger quotas, so that few jobs move.
/// `loads` and `changes` have one entry for each worker, and `free` is the number of jobs that no worker has.
fn revoke_excess(loads: &mut [Vec<&Job>], free: usize, changes: &mut [Change]) {
    let total = free + loads.iter().map(Vec::len).sum::<usize>();
    let workers = loads.len();
    let mut busiest_first: Vec<usize> = (0..workers).collect();
    busiest_first.shared_sort_by_key(|worker| Reverse(loads[*worker].len()));
    for (rank, worker) in busiest_first.into_iter().enumerate() {
        let quota = total / workers + usize::from(rank < total % workers);
        let load = &mut loads[worker];
        // Keep the first job of each connector, then the second, and so on, which spreads every connector.
        // The load is in the order of a `BTreeSet`, so the jobs of one connector are adjacent.
        let by_connector = load.chunk_by(|left, right| left.connector == right.connector);
        let mut ranked: Vec<(usize, &Job)> = by_connector.flat_map(|jobs| jobs.iter().copied().enumerate()).collect();
        ranked.sort();
        *load = ranked.into_iter().map(|(_, job)| job).collect();
        changes[worker].revoked.extend(load.drain(quota.min(load.len())..).cloned());
    }
}

/// Gives each free job to the worker that has the fewest.
fn distribute<'a>(loads: &mut [Vec<&'a Job>], free: &[&'a Job], changes: &mut [Change]) {
    for job in free {
        let Some(worker) = (0..loads.len()).min_by_key(|worker| loads[*worker].len()) else { return };
        loads[worker].push(job);
        changes[worker].added.insert((*job).clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jobs(connectors: &[(&str, u32)]) -> BTreeSet<Job> {
        let of = |&(name, tasks): &(&str, u32)| {
            (0..tasks).map(|task| Job::task(name, task)).chain([Job::connector(name)]).collect::<Vec<_>>()
        };
        connectors.iter().flat_map(of).collect()
    }

    fn worker(url: &str) -> Metadata {
        Metadata { url: url.to_owned(), ..Metadata::default() }
    }

    /// Runs and applies one round, and checks that no job is added while another worker runs it.
    fn round(assignor: &mut Assignor, seconds: u64, members: &mut [Metadata], jobs: &BTreeSet<Job>) -> Round {
        let round = assignor.assign(Duration::from_secs(seconds), members, jobs);
        for change in &round.changes {
            assert!(members.iter().all(|member| member.owned.is_disjoint(&change.added)));
        }
        for (member, change) in members.iter_mut().zip(&round.changes) {
            member.owned = &(&member.owned - &change.revoked) | &change.added;
        }
        round
    }

    #[test]
    fn new_worker_gets_half_of_each_connector_in_two_rounds() {
        let (mut assignor, jobs) = (Assignor::default(), jobs(&[("a", 2), ("b", 2)]));
        let mut members = vec![worker("1")];
        round(&mut assignor, 0, &mut members, &jobs);
        assert_eq!(members[0].owned, jobs);
        members.push(worker("2"));
        round(&mut assignor, 0, &mut members, &jobs);
        assert!(members[1].owned.is_empty());
        round(&mut assignor, 0, &mut members, &jobs);
        assert_eq!(members[1].owned, [Job::task("a", 1), Job::connector("b"), Job::task("b", 1)].into());
    }

    #[test]
    fn any_group_is_balanced_and_stable_after_two_rounds() {
        let (mut assignor, mut members) = (Assignor::default(), Vec::new());
        for step in 0..60_u32 {
            if step % 3 == 2 {
                members.remove(step as usize % members.len());
            } else {
                members.push(worker(&step.to_string()));
            }
            let jobs = jobs(&[("a", step * 7 % 23), ("b", step % 5), (&format!("c{}", step / 4), 3)]);
            round(&mut assignor, 0, &mut members, &jobs);
            round(&mut assignor, 0, &mut members, &jobs);
            assert!(round(&mut assignor, 0, &mut members, &jobs).changes.iter().all(|it| *it == Change::default()));
            let mut all: Vec<&Job> = members.iter().flat_map(|member| &member.owned).collect();
            all.sort();
            assert!(all.into_iter().eq(&jobs));
            let tasks = || members.iter().map(|member| member.owned.iter().filter(|job| job.task.is_some()).count());
            assert!(tasks().max().unwrap() - tasks().min().unwrap() <= 1);
        }
    }

    #[test]
    fn jobs_of_a_lost_worker_wait_for_the_delay_or_its_return() {
        for returns in [false, true] {
            let (mut assignor, jobs) = (Assignor::new(Duration::from_secs(10)), jobs(&[("a", 2)]));
            let mut members = vec![worker("1"), worker("2")];
            round(&mut assignor, 0, &mut members, &jobs);
            members.pop();
            assert_eq!(round(&mut assignor, 1, &mut members, &jobs).delay, Some(Duration::from_secs(10)));
            assert_eq!(round(&mut assignor, 5, &mut members, &jobs).delay, Some(Duration::from_secs(6)));
            assert!(!members[0].owned.contains(&Job::task("a", 1)));
            members.extend(returns.then(|| worker("2")));
            assert_eq!(round(&mut assignor, if returns { 6 } else { 11 }, &mut members, &jobs).delay, None);
            assert!(members.last().unwrap().owned.contains(&Job::task("a", 1)));
        }
    }

    #[test]
    fn job_with_two_owners_is_revoked_from_one() {
        let jobs = jobs(&[("a", 0)]);
        let mut members = ["1", "2"].map(|url| Metadata { owned: jobs.clone(), ..worker(url) });
        round(&mut Assignor::default(), 0, &mut members, &jobs);
        assert_eq!(members.map(|member| member.owned.len()), [1, 0]);
    }
}
