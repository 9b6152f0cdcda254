//! Records the cluster's object store. The first claim of an incarnation wins, and brokers read the result from the
//! log.

use super::alter_configs::check_value;
use super::draft::Draft;
use crate::Refusal;
use crate::image::StoreClaim;

pub(super) fn remember(draft: &mut Draft<'_>, claim: &StoreClaim) -> Result<(), Refusal> {
    check_value("the store's URL", &claim.encode())?;
    let present = draft.image().store_claim().filter(|present| present.cluster_id == claim.cluster_id);
    // A present claim is written again, because the broker that asks lacks it. Apache Kafka leaves the record out of
    // its snapshots, so a node that ran Kafka before would never see it otherwise.
    let winner = present.as_ref().filter(|present| present.incarnation >= claim.incarnation).unwrap_or(claim);
    draft.push(winner.to_record());
    Ok(())
}
