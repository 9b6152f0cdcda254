//! Records the cluster's object store. The first claim of an incarnation wins, and brokers read the result from the
//! log.
//!
//! A claim names the store and its incarnation, a number that rises with every restore and every `vltava store claim`.

use super::alter_configs::check_value;
use super::draft::Draft;
use crate::Refusal;
use crate::image::StoreClaim;

/// Adds a metadata record with the claim to `draft`, which collects the records of the controller's current decision.
/// If the cluster has a claim of the same or a later incarnation, that one is written instead.
pub(super) fn remember(draft: &mut Draft<'_>, claim: &StoreClaim) -> Result<(), Refusal> {
    // The claim is stored as one config value, so it must fit into one. The first argument names it in the error.
    check_value("the store's URL", &claim.encode())?;
    // A claim of another cluster was copied by a restore, and does not count.
    let present = draft.image().store_claim().filter(|present| present.cluster_id == claim.cluster_id);
    // A present claim is written again, because the broker that has sent this one lacks it. Apache Kafka leaves the
    // record out of its snapshots, so a node that ran Kafka before would never see it otherwise.
    let winner = present.as_ref().filter(|present| present.incarnation >= claim.incarnation).unwrap_or(claim);
    draft.push(winner.to_record());
    Ok(())
}
