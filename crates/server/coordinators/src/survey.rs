//! Reports the problems of a broker's coordinators and share partitions, and loads the share partitions that have work
//! but no consumer.
//!
//! Their state machines do no I/O, and many requests share their failures, so one task looks at all of them.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use conditions::Condition;
use conditions::table::queues::GROUP_UNASSIGNED;
use config::Settings;
use replica_manager::peers::BrokerClient;

use crate::coordinator::{GroupCoordinators, MarkerWriter, TransactionCoordinators};
use crate::share_partitions::SharePartitions;

const INTERVAL: Duration = Duration::from_secs(2);

/// What the survey looks at.
#[derive(Debug)]
pub struct Survey<'b> {
    pub groups: &'b GroupCoordinators,
    pub transactions: &'b TransactionCoordinators,
    pub markers: &'b MarkerWriter,
    pub shares: &'b Arc<SharePartitions>,
    pub brokers: &'b BrokerClient,
}

impl Survey<'_> {
    /// Runs until it is dropped.
    pub async fn run(&self) -> Infallible {
        // A leader that does not respond must not delay the conditions.
        tokio::select! {
            biased;
            never = self.raise_conditions() => never,
            never = self.load_unattended() => never,
        }
    }

    /// Sleeps until the next multiple of the interval. The node's other periodic work wakes up at the same moments, so
    /// an idle node wakes up less often.
    async fn pause(&self) {
        tasks::sleep(tasks::until_multiple(self.shares.parts.clock.now_ms(), INTERVAL)).await;
    }

    /// Loads the share partitions that have work, such as dead letters, but no consumer that would load them.
    async fn load_unattended(&self) -> Infallible {
        loop {
            self.pause().await;
            self.shares.load_unattended(self.brokers).await;
        }
    }

    /// Periodically collects and publishes the conditions, which are the problems that `vltava cluster health` shows.
    async fn raise_conditions(&self) -> Infallible {
        // `parts` has the broker's components that the share partitions use.
        let parts = &self.shares.parts;
        let raiser = parts.client.conditions.raiser();
        loop {
            self.pause().await;
            let mut found = self.shares.conditions();
            // The persister is the client that stores share state. Its `coordinators` are this broker's share
            // coordinators.
            found.extend(parts.persister.conditions());
            found.extend(parts.persister.coordinators.conditions());
            found.extend(self.groups.conditions());
            found.extend(self.transactions.conditions());
            found.extend(self.markers.conditions());
            found.extend(self.groups.unassigned().iter().map(|group| unassigned(group, &parts.settings)));
            // This replaces the previous round's conditions, so those that are gone end.
            raiser.set(found);
        }
    }
}

/// The condition of a group whose assignment does not fit into memory. Its remedy doubles both limits.
fn unassigned(group: &str, settings: &Settings) -> Condition {
    let doubled = |key: &str| format!("--set {key}={}", settings.get_long(key).saturating_mul(2));
    let flags = ["vltava.group.memory.bytes", "vltava.memory.bytes"].map(doubled).join(" ");
    GROUP_UNASSIGNED.because(GROUP_UNASSIGNED.usual_cause).group(group).with("flags", flags)
}
