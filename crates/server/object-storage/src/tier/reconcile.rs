//! An unclean election of `__remote_log_metadata` can lose the records of a compaction. The catalog then has no gap, but
//! lists deleted segments, and their replacements as unfinished or not at all. The leader finds these in the store.

use tiering::{Chain, Segment, State};

use super::leader::Leader;
use crate::remote::RemoteError;

impl Leader<'_> {
    fn is_reconciled(&self) -> bool {
        self.reconciled_at == Some(self.remote.catalog.reset_count())
    }

    /// Lists the store once in each leader epoch, and again after the catalog has lost records.
    pub(super) async fn reconcile(&mut self) -> Result<bool, RemoteError> {
        if self.is_reconciled() || !self.partition.log().is_tiered() {
            return Ok(false);
        }
        let (remote, key) = (self.remote, self.id.key());
        let (resets, chain) = (remote.catalog.reset_count(), self.chain()?);
        let mut missing: Vec<_> = chain.pieces().iter().collect();
        if !missing.is_empty() {
            let paths = remote.list_paths(&self.id).await?;
            missing.retain(|it| !paths.contains(&it.segment.path(&self.id)));
        }
        if !missing.is_empty() {
            remote.catch_up(key).await?;
            missing.retain(|it| matches!(remote.catalog.state(key, &it.segment), Ok(Some(State::Finished))));
        }
        if !missing.is_empty() {
            remote.owner().await?;
            let mut stored = remote.list_segments(&self.id).await?;
            stored.retain(|it| it.generation > 0 && it.end > chain.pieces()[0].start);
            self.check()?;
            remote.register(&self.id, &stored).await?;
        }
        self.reconciled_at = Some(resets);
        Ok(false)
    }

    /// Do other segments or the disk have the records of a replacement that the catalog lists as unfinished?
    pub(super) fn can_abort(&self, chain: &Chain, segment: &Segment) -> bool {
        let covered = chain.covered_from(segment.start.max(chain.log().start));
        self.is_reconciled() && covered >= segment.end.min(self.partition.local_start())
    }
}
