//! Records the cluster's object store. The first claim of an incarnation wins, and brokers read the result from the log.

use super::alter_configs::check_value;
use super::draft::Draft;
use crate::Refusal;
use crate::image::StoreClaim;

pub(super) fn remember(draft: &mut Draft<'_>, claim: &StoreClaim) -> Result<(), Refusal> {
    check_value("the store's URL", &claim.encode())?;
    let present = draft.image().store_claim().filter(|it| it.cluster_id == claim.cluster_id);
    if present.is_none_or(|it| it.incarnation < claim.incarnation) {
        draft.push(claim.to_record());
    }
    Ok(())
}
