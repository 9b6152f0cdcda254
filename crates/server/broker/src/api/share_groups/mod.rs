//! Share groups (KIP-932): membership, the administration of offsets, and the share coordinator's APIs.

pub(crate) mod alter_offsets;
pub(super) mod ask;
pub(crate) mod delete_offsets;
pub(crate) mod describe;
pub(crate) mod describe_offsets;
pub(crate) mod heartbeat;
pub(crate) mod state;
