//! Seeded random sequences of log operations.

use runtime::Random;

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Append {
        count: usize,
        bytes: usize,
    },
    /// Several batches that wait for one write.
    Queue {
        batches: usize,
    },
    Idempotent {
        producer: i64,
    },
    Transactional {
        producer: i64,
    },
    EndTransaction {
        producer: i64,
        committed: bool,
    },
    Sync,
    /// Runs a journal round, followed by a direct fsync if the round skips the log.
    Journal {
        runs_flush: bool,
    },
    /// A minute passes, so the next checkpoint changes the journal's files.
    Wait,
    Checkpoint,
    Roll,
    /// Deletes a fraction of the log's records, in 256ths.
    DeleteRecords(u8),
    /// Applies `retention.bytes` after committing at least the given fraction of the log, in 256ths.
    Retain {
        bytes: i64,
        committed: u8,
    },
    /// Truncates the log to a fraction of its length, in 256ths, and starts a new leader epoch.
    Truncate(u8),
    TruncateFully {
        ahead: i64,
    },
    /// Moves the log to the other directory, and runs `concurrent_steps` other steps during the copy.
    Move {
        seed: u64,
        concurrent_steps: usize,
    },
    Restart,
    Delete,
}

/// A script with a move to the other directory after every few steps.
pub(super) fn with_moves(seed: u64, length: usize) -> Vec<Step> {
    let random = Random::seeded(seed ^ 0x30fe);
    let moves = |step| {
        let moved = Step::Move { seed: random.next_u64(), concurrent_steps: random.next_u64() as usize % 5 };
        if random.next_u64().is_multiple_of(3) { vec![step, moved] } else { vec![step] }
    };
    script(seed, length).into_iter().flat_map(moves).collect()
}

/// A script with retention after every few steps. The size limit would also delete uncommitted records.
pub(super) fn with_retention(seed: u64, length: usize) -> Vec<Step> {
    let random = Random::seeded(seed ^ 0x4e7a);
    let below = |limit: u64| random.next_u64() % limit;
    let retains = |step| {
        if below(3) > 0 {
            return vec![step];
        }
        let retain = Step::Retain { bytes: below(1000) as i64, committed: below(256) as u8 };
        vec![step, Step::Append { count: 2, bytes: 300 }, Step::Roll, retain]
    };
    // Every script starts with a case in which nothing is committed and all records exceed the limit.
    let first = [Step::Append { count: 2, bytes: 300 }, Step::Roll, Step::Retain { bytes: 0, committed: 0 }];
    first.into_iter().chain(script(seed, length).into_iter().flat_map(retains)).collect()
}

/// A script with journal rounds between most steps.
pub(super) fn with_journal(seed: u64, length: usize) -> Vec<Step> {
    let random = Random::seeded(seed ^ 0x10a1);
    let below = |limit: u64| random.next_u64() % limit;
    let mut steps = Vec::new();
    for step in script(seed, length) {
        for _ in 0..below(4) {
            steps.push(Step::Append { count: 1, bytes: below(400) as usize });
            steps.push(Step::Journal { runs_flush: below(3) > 0 });
        }
        if matches!(step, Step::Checkpoint) {
            steps.push(Step::Wait);
        }
        steps.push(step);
    }
    steps
}

pub(super) fn script(seed: u64, length: usize) -> Vec<Step> {
    let random = Random::seeded(seed ^ 0x5c21);
    let below = |limit: u64| random.next_u64() % limit;
    (0..length)
        .map(|_| match below(43) {
            0..=7 => Step::Append { count: 1 + below(3) as usize, bytes: below(700) as usize },
            8..=11 => Step::Queue { batches: 1 + below(4) as usize },
            12..=14 => Step::Idempotent { producer: 1 + below(2) as i64 },
            15..=17 => Step::Transactional { producer: 10 + below(2) as i64 },
            18..=19 => Step::EndTransaction { producer: 10 + below(2) as i64, committed: below(2) == 0 },
            20..=23 => Step::Sync,
            24..=26 => Step::Checkpoint,
            27..=28 => Step::Roll,
            29..=30 => Step::DeleteRecords(below(256) as u8),
            31..=32 => Step::Retain { bytes: below(3000) as i64, committed: 255 },
            33..=35 => Step::Truncate(below(256) as u8),
            36 => Step::TruncateFully { ahead: below(20) as i64 },
            37..=38 => Step::Restart,
            39..=41 => Step::Move { seed: random.next_u64(), concurrent_steps: below(8) as usize },
            _ => Step::Delete,
        })
        .collect()
}
