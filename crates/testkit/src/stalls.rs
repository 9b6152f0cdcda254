//! Longer timeouts for runs under `.ci/delays/run`, which stalls threads on purpose.

/// The product's defaults that a stall can exceed. Each would start an election or fail a request.
const SHORT_DEFAULTS: [(&str, u64); 4] = [
    ("broker.session.timeout.ms", 9_000),
    ("controller.quorum.fetch.timeout.ms", 2_000),
    ("offsets.commit.timeout.ms", 5_000),
    ("vltava.fitness.timeout.ms", 2_500),
];

/// The milliseconds to add to a short timeout that a test cannot avoid. It is 0 unless `MAX_DELAY_MS` is set for
/// `.ci/delays/run`. A request passes through several threads, and each can stall.
///
/// # Panics
///
/// If `MAX_DELAY_MS` is not an integer.
pub fn stall_allowance_ms() -> u64 {
    std::env::var("MAX_DELAY_MS").map_or(0, |ms| 4 * ms.parse::<u64>().expect("MAX_DELAY_MS is an integer"))
}

/// The timeout for a test on the real clock that waits for this timeout to expire, and so cannot use the deadline. It
/// is a whole number of seconds.
pub fn short_timeout_ms() -> u64 {
    (5_000 + stall_allowance_ms()).next_multiple_of(1_000)
}

/// The short defaults with the allowance, for a node on the real clock. Without stalls, the list is empty.
pub(crate) fn extended_defaults() -> Vec<(&'static str, String)> {
    match stall_allowance_ms() {
        0 => Vec::new(),
        allowance => SHORT_DEFAULTS.map(|(key, ms)| (key, (ms + allowance).to_string())).to_vec(),
    }
}
