//! The conditions that services report to a broker, so that a client of the cluster sees them without the services' URLs.
//!
//! A report is untrusted. The broker takes only the names, subjects, causes and values from it, and renders the remedies from
//! its own table.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Active, Condition, Source, table};

/// A service with conditions reports this often.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The size of one report as JSON.
pub const MAX_REPORT_BYTES: usize = 256 << 10;
/// A report that is not repeated expires, because its service may have stopped.
const LIFETIME: Duration = Duration::from_secs(8);
/// The memory of all reports on one broker, and of those with one owner.
const MAX_BYTES: usize = 4 << 20;
const MAX_OWNER_BYTES: usize = MAX_BYTES / 4;
/// The memory of a condition or a value, without its texts.
const CONDITION_BYTES: usize = 512;
const VALUE_BYTES: usize = 128;

/// The resource whose ACLs control access to a service's conditions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Owner {
    /// Reporting needs Read on this group, and seeing needs Describe.
    Group(String),
    /// Reporting needs Write on this topic, and seeing needs Describe.
    Topic(String),
}

/// All conditions of one process of a service. It replaces the previous one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The service's resource.
    pub owner: Owner,
    /// The process.
    pub reporter: String,
    /// The current conditions.
    pub conditions: Vec<Active>,
}

/// The broker has no memory left for a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the services' reports have reached their memory limit")]
pub struct Rejected;

/// The latest report of each process, by its owner and its reporter's name.
#[derive(Debug, Default)]
pub(crate) struct Reports(BTreeMap<(Owner, String), Kept>);

#[derive(Debug)]
struct Kept {
    conditions: Vec<Active>,
    bytes: usize,
    expires: Duration,
}

impl Reports {
    /// Replaces the previous report of the same process, so an empty report clears its conditions. At a memory limit,
    /// it keeps the conditions before the first that does not fit, and returns `Rejected`. `now` is the monotonic time.
    pub(crate) fn accept(&mut self, report: Report, now: Duration) -> Result<(), Rejected> {
        self.expire(now);
        let Report { owner, reporter, conditions } = report;
        let key = (owner, reporter);
        // Remove the previous report first, so that its memory is available to this one.
        self.0.remove(&key);

        let of_owner: usize = self.0.iter().filter(|((owner, _), _)| *owner == key.0).map(|(_, kept)| kept.bytes).sum();
        let of_all: usize = self.0.values().map(|kept| kept.bytes).sum();
        let available_bytes = MAX_OWNER_BYTES.saturating_sub(of_owner).min(MAX_BYTES.saturating_sub(of_all));

        let mut kept = Kept { conditions: Vec::new(), bytes: 0, expires: now + LIFETIME };
        let mut result = Ok(());
        for active in conditions.into_iter().filter_map(|condition| rendered(condition, &key)) {
            if kept.bytes + bytes(&active) > available_bytes {
                result = Err(Rejected);
                break;
            }
            kept.bytes += bytes(&active);
            kept.conditions.push(active);
        }

        if !kept.conditions.is_empty() {
            self.0.insert(key, kept);
        }
        result
    }

    pub(crate) fn expire(&mut self, now: Duration) {
        self.0.retain(|_, kept| kept.expires > now);
    }

    pub(crate) fn conditions(&self) -> impl Iterator<Item = &Active> {
        self.0.values().flat_map(|kept| &kept.conditions)
    }
}

/// Rebuilds a reported condition with the severity, problem and remedy of this broker's own table.
/// `None` for a name that is not a service's, or that this version does not know.
fn rendered(reported: Active, (owner, reporter): &(Owner, String)) -> Option<Active> {
    let kind = table::kind(&reported.name).filter(|kind| kind.source == Source::Service || kind.is_also_in_services)?;
    // `because` creates a condition of this kind with the given cause.
    let condition = Condition { subject: reported.subject, values: reported.values, ..kind.because(reported.cause) };
    // `describe` fills the row's templates. The reporter is a service, so it has no node id.
    Some(Active { owner: Some(owner.clone()), ..condition.describe(reporter, None, reported.since_ms) })
}

/// Estimates the memory of a condition. `rendered` gives every stored condition an owner.
fn bytes(active: &Active) -> usize {
    let (Some(Owner::Group(owner)) | Some(Owner::Topic(owner))) = &active.owner else { return CONDITION_BYTES };
    let texts = [owner, &active.reporter, &active.problem, &active.cause, &active.remedy, &active.command];
    let values: usize = active.values.iter().map(|(name, value)| VALUE_BYTES + name.len() + value.len()).sum();
    CONDITION_BYTES + texts.iter().map(|text| text.len()).sum::<usize>() + active.subject.to_string().len() + values
}
