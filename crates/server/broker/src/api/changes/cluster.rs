//! Changes of features, and of the cluster's nodes, for the history of administrative changes.
//!
//! Before a request is handled, `describe` adds the changes that it requests to `pending`. Each has an action, and the
//! kind and name of a resource. `settle` then records each with its outcome from the response.

use activity_reports::changes::{action, kind};
use request_path::request::{Context, PendingChanges};
use wire::{
    AddRaftVoterRequest, RemoveRaftVoterRequest, UnregisterBrokerRequest, UnregisterControllerRequest,
    UpdateFeaturesRequest,
};

use super::Administrative;

impl Administrative for UpdateFeaturesRequest {
    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        let image = context.node.cluster.image();
        // A request that only validates changes nothing, so it gets no entry.
        for update in self.feature_updates.iter().filter(|_| !self.validate_only) {
            // The first argument is the key under which `settle` finds the change. `None` means that the request has
            // more changes than the history records.
            let Some(change) = pending.change(&update.feature, action::ALTER, kind::CLUSTER, "features") else {
                return;
            };
            // The entry shows the feature's level before and after. `set_requested` records them even if they are
            // equal, because this node's metadata may be out of date.
            let before = image.feature_level(&update.feature).to_string();
            change.set_requested(&update.feature, Some(before), Some(update.max_version_level.to_string()));
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        // A top-level error applies to every feature, and so does a success without results.
        for result in response.results.iter().filter(|_| response.error_code == 0) {
            pending.settle(&result.feature, result.error_code);
        }
        pending.settle_all(response.error_code);
    }
}

impl Administrative for UnregisterBrokerRequest {
    fn describe(&self, _: &Context, pending: &mut PendingChanges) {
        // A request with a single change needs no key. The resource kind `BROKER` stands for any node.
        pending.change("", action::UNREGISTER, kind::BROKER, &self.broker_id.to_string());
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        pending.settle_all(response.error_code);
    }
}

impl Administrative for UnregisterControllerRequest {
    fn describe(&self, _: &Context, pending: &mut PendingChanges) {
        pending.change("", action::UNREGISTER, kind::BROKER, &self.controller_id.to_string());
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        pending.settle_all(response.error_code);
    }
}

impl Administrative for AddRaftVoterRequest {
    fn describe(&self, _: &Context, pending: &mut PendingChanges) {
        pending.change("", "add-voter", kind::BROKER, &self.voter_id.to_string());
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        pending.settle_all(response.error_code);
    }
}

impl Administrative for RemoveRaftVoterRequest {
    fn describe(&self, _: &Context, pending: &mut PendingChanges) {
        pending.change("", "remove-voter", kind::BROKER, &self.voter_id.to_string());
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        pending.settle_all(response.error_code);
    }
}
