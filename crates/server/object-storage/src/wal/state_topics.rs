//! Names the state that the backup lacks: as a condition beforehand, and in the report of a restore.

use std::sync::Arc;
use std::time::Duration;

use conditions::Condition;
use conditions::table::state::STATE_NOT_BACKED_UP;
use metadata::ClusterImage;
use metadata::state::{StateKind, StateTopic};
use metadata_link::live_config::is_enabled;

use super::{Wal, first_active_broker};

/// The pause between two looks at all topics, while the metadata keeps changing.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Wal {
    pub(super) async fn watch_state_topics(self: Arc<Self>) {
        let cluster = &self.logs.cluster;
        let raiser = self.logs.conditions.raiser();
        while self.logs.settings.get_bool("vltava.backup.enable") {
            let offset = cluster.published_offset();
            let is_first = first_active_broker(&cluster.image()) == Some(self.logs.node);
            raiser.set(if is_first { unprotected(&cluster.image()) } else { Vec::new() });
            tasks::sleep(CHECK_INTERVAL).await;
            cluster.reached(offset + 1).await;
        }
    }
}

/// With `diskless.enable=false`, the operator has accepted the loss. The source still has a mirrored topic.
fn unprotected(image: &ClusterImage) -> Vec<Condition> {
    let topics = StateTopic::all(image)
        .filter(|(name, _, configs)| !configs.contains_key("diskless.enable") && image.read_only_topic(name).is_none());
    let conditions = topics.map(|(name, kind, _)| {
        let cause = format!("it is not diskless, so after a restore {}", kind.effect_of_loss());
        STATE_NOT_BACKED_UP.because(cause).topic(name)
    });
    conditions.collect()
}

/// What a restore of this metadata does not bring back, with the effect on applications.
pub(super) fn not_carried(image: &ClusterImage, share_offsets: usize) -> Vec<String> {
    let mut lines = StateKind::losses(|kind| kind.restore);
    // An earlier release has written the backup, or the groups are newer than it.
    if share_offsets == 0 && image.topic(types::SHARE_GROUP_STATE).is_some() {
        lines.push(
            "share groups: they skip their backlog if share.auto.offset.reset is latest; before their members start, run \
             `vltava groups reset-offsets GROUP --share --topic TOPIC --to-earliest --execute`"
                .to_owned(),
        );
    }
    for (name, kind, _) in StateTopic::all(image) {
        if !is_enabled(image, name, "diskless.enable") {
            let is_tiered = is_enabled(image, name, "remote.storage.enable");
            let part = if is_tiered { "the newest records" } else { "the records" };
            lines.push(format!("{part} of {name}: {}", kind.effect_of_loss()));
        } else if kind == StateTopic::Changelog {
            lines.push(format!(
                "the latest offsets that belong to {name}: the Streams application applies the input since the last \
                 backup of its offsets to that state again; with exactly-once, Vltava's library rolls the state back \
                 and repeats the results, or stops and prints `vltava kafka-streams-application-reset`"
            ));
        } else if kind == StateTopic::ConnectOffsets {
            lines.push(format!(
                "what source connectors wrote to topics that are not diskless: they continue at their offsets in {name}, \
                 so reset those to write it again"
            ));
        }
    }
    lines
}
