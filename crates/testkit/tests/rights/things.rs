//! The resources that the table's requests name.

use security::ResourceType;
use types::{Str, Uuid};

/// The name of one resource of each type. No name is a substring of another.
#[derive(Clone, Debug)]
pub struct Things {
    pub topic: Str,
    pub topic_id: Uuid,
    pub group: Str,
    pub transactional_id: Str,
    /// A delegation token of the user `admin`.
    pub token_id: Str,
}

impl Things {
    /// The resource's name in ACLs.
    pub fn name_of(&self, kind: ResourceType) -> &str {
        match kind {
            ResourceType::Topic => &self.topic,
            ResourceType::Group => &self.group,
            ResourceType::Cluster => security::CLUSTER_NAME,
            ResourceType::TransactionalId => &self.transactional_id,
            ResourceType::DelegationToken => &self.token_id,
            ResourceType::User => "User:admin",
        }
    }

    /// Replaces the name of this type with one that does not exist. For the cluster type, replaces all names.
    pub fn without(mut self, kind: ResourceType) -> Things {
        let is_meant = |other| kind == other || kind == ResourceType::Cluster;
        if is_meant(ResourceType::Topic) {
            self.topic = "no-such-topic".into();
            self.topic_id = Uuid::from_bytes([7; 16]);
        }
        if is_meant(ResourceType::Group) {
            self.group = "no-such-group".into();
        }
        if is_meant(ResourceType::TransactionalId) {
            self.transactional_id = "no-such-id".into();
        }
        self
    }
}
