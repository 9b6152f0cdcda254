//! The additional cost of encryption: a load in plaintext, and then the same load over TLS to the same server.

use crate::failure::{Failure, Within};
use crate::leg::{Door, Leg, Measurement};
use crate::pages;

/// Measures the load over TLS, and its cost in plaintext for comparison.
pub fn run(leg: &Leg<'_>, load: impl Fn(&Leg<'_>) -> Result<Measurement, Failure>) -> Result<Measurement, Failure> {
    let clear = load(leg).within("in plaintext")?;
    pages::back(leg.scratch.directory(), clear.written_bytes)?;
    let encrypted = load(&Leg { door: Door::Tls, ..*leg }).within("through TLS")?;
    Ok(Measurement { clear_cpu_seconds: clear.broker_cpu_seconds, clear_bytes: clear.bytes, ..encrypted })
}
