//! Finds the instance that has a key of a store.

use std::collections::BTreeMap;

use streams_plan::{Assignment, TaskId};

use super::Streams;
use crate::codec::{Codec, Field, Serde, SharedCodec};
use crate::store::{StoreInfo, key_route};
use crate::task::Route;
use crate::{Data, QueryError};

/// The tasks at each `application.server`.
pub(super) type Hosts = BTreeMap<String, Assignment>;

#[derive(Default)]
pub(super) struct Routes {
    /// The number of tasks of each sub-topology.
    pub task_counts: Vec<i32>,
    pub hosts: Hosts,
}

/// The instances that have a key, as of the last heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyLocation {
    /// The key's partition of the store.
    pub partition: i32,
    /// Whether [`Streams::stores`] has that partition now.
    pub is_local: bool,
    /// The `application.server` of the instance with the active task. `None` during a rebalance, or if it has none.
    pub active: Option<String>,
    /// The `application.server` of each instance with a standby.
    pub standbys: Vec<String>,
}

impl Streams {
    /// Finds the instances that have `key` of a store. For a windowed store, this is the key without a window. The
    /// input topic must have been partitioned by Kafka's default partitioner.
    pub fn locate_key<K: Data>(&self, store: &str, key: &K) -> Result<KeyLocation, QueryError> {
        // A store without codecs is internal to an operator, and cannot be queried.
        let codecs = self.find_store(store)?.0.codecs.as_ref();
        let codecs = codecs.ok_or_else(|| QueryError::UnknownStore(store.to_owned()))?;
        let serde = codecs.key.downcast_ref::<Serde<K>>().ok_or_else(|| QueryError::WrongType {
            store: store.to_owned(),
            expected: format!("store with keys of type {}", std::any::type_name::<K>()),
        })?;
        self.locate_route(store, key_route(serde, key)?)
    }

    /// Like [`locate_key`](Streams::locate_key), with another codec than the store's.
    pub fn locate<K: Data>(&self, store: &str, key: &K, codec: impl Codec<K>) -> Result<KeyLocation, QueryError> {
        // A codec may depend on its topic, as with a schema registry, so it is bound to the keys that the changelog
        // stores.
        let field = Field::key(&format!("{}-{store}-changelog", self.instance.id)).written();
        self.locate_route(store, key_route(&SharedCodec::new(codec).bound(field), key)?)
    }

    /// Finds the partition that `route`, the hash of a key, selects, and the instances that have that partition.
    fn locate_route(&self, store: &str, route: Route) -> Result<KeyLocation, QueryError> {
        let (info, subtopology) = self.find_store(store)?;
        let routes = self.instance.routes.lock();
        let count = subtopology.and_then(|index| routes.task_counts.get(index));
        // A global store has no task count, and is kept under partition 0. The result is also 0 for a key that encodes
        // to null, and before this instance has determined the task counts.
        let partition = count.and_then(|count| route.partition(*count)).unwrap_or(0);
        // The endpoints whose tasks satisfy `has`. Every instance has a global store, so all match for that.
        let hosts = |has: fn(&Assignment, &TaskId) -> bool| -> Vec<String> {
            let task = subtopology.map(|subtopology| TaskId { subtopology, partition });
            let hosts = routes.hosts.iter().filter(|(_, tasks)| task.is_none_or(|task| has(tasks, &task)));
            hosts.map(|(host, _)| host.clone()).collect()
        };
        let is_local = self.instance.stores.has(info.id, partition);
        // This instance's own state is newer than `routes`, which is from the last heartbeat. A task is active on one
        // host only, but any host will do for a global store.
        let active = match is_local {
            true => self.instance.config.application_server.clone(),
            false => hosts(|tasks, task| tasks.active.contains(task)).pop(),
        };
        let standbys = if info.is_global { Vec::new() } else { hosts(|tasks, task| tasks.standby.contains(task)) };
        Ok(KeyLocation { partition, is_local, active, standbys })
    }

    /// Returns the `application.server` of each instance that has an active partition of a store. A query over all keys
    /// must go to all of them, or to any one of them for a global table.
    pub fn hosts(&self, store: &str) -> Result<Vec<String>, QueryError> {
        let (_, subtopology) = self.find_store(store)?;
        let has = |tasks: &Assignment| {
            subtopology.is_none_or(|subtopology| tasks.active.iter().any(|task| task.subtopology == subtopology))
        };
        Ok(self
            .instance
            .routes
            .lock()
            .hosts
            .iter()
            .filter(|(_, tasks)| has(tasks))
            .map(|(host, _)| host.clone())
            .collect())
    }

    /// Returns a store and its sub-topology. A global store has none.
    fn find_store(&self, name: &str) -> Result<(&StoreInfo, Option<usize>), QueryError> {
        let plan = &self.instance.plan;
        let info = plan.stores.iter().find(|info| info.name == name);
        let info = info.ok_or_else(|| QueryError::UnknownStore(name.to_owned()))?;
        Ok((
            info,
            plan.subtopologies.iter().position(|subtopology| !info.is_global && subtopology.stores.contains(&info.id)),
        ))
    }
}
