//! UpdateFeatures (57), versions 0–2: raises or lowers the levels of the cluster's features (KIP-584, KIP-1022).
//!
//! Behaviour: the updates are applied atomically. Version notes: 0 has only "allow downgrade"; 1+ upgrade types; 2 has
//! a top-level error and no results. Authorization: Alter on the cluster.
//!
//! The controller decides all features but `kraft.version`, which the quorum keeps in its own records (KIP-853).

use metadata::controller::{FeatureUpdate, UpdateFeatures, UpgradeType};
use metadata::features::KRAFT_VERSION;
use metadata::image::FeatureRange;
use metadata::{Answer, Command, Refusal};
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::update_features_response::Result as FeatureResult;
use wire::{UpdateFeaturesRequest, UpdateFeaturesResponse};

pub(crate) async fn handle(context: Context, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    if !context.allows(Operation::Alter, Resource::CLUSTER) {
        return to_response(&context, &request, ErrorCode::ClusterAuthorizationFailed, None);
    }

    let updates = request.feature_updates.iter().map(|update| {
        let upgrade_type = match (context.version(), update.allow_downgrade) {
            (0, true) => Some(UpgradeType::SafeDowngrade),
            (0, false) => Some(UpgradeType::Upgrade),
            _ => UpgradeType::from_code(update.upgrade_type),
        };
        Some(FeatureUpdate {
            feature: update.feature.clone(),
            level: update.max_version_level,
            upgrade_type: upgrade_type?,
        })
    });
    let Some(updates) = updates.collect::<Option<Vec<_>>>() else {
        return to_response(&context, &request, ErrorCode::InvalidRequest, Some("unknown upgrade type".into()));
    };

    match update(&context, updates, request.validate_only).await {
        Ok(()) => to_response(&context, &request, ErrorCode::None, None),
        Err((code, message)) => to_response(&context, &request, code, message),
    }
}

/// An error code with an optional message.
type Failure = (ErrorCode, Option<Str>);

/// Applies the updates, or only validates them.
async fn update(context: &Context, mut updates: Vec<FeatureUpdate>, validate_only: bool) -> Result<(), Failure> {
    // A second entry for `kraft.version` stays in the list, and the controller rejects it.
    if let Some(index) = updates.iter().position(|update| update.feature == KRAFT_VERSION) {
        let of_quorum = updates.remove(index);
        // The quorum's upgrade cannot be undone, so the controller first validates the other updates in a dry run.
        let is_dry_run = true;
        submit(context, updates.clone(), is_dry_run).await?;
        upgrade_quorum(context, &of_quorum, validate_only).await?;
    }
    // The controller responds when its whole log is committed, which includes the quorum's records.
    submit(context, updates, validate_only).await
}

async fn submit(context: &Context, updates: Vec<FeatureUpdate>, validate_only: bool) -> Result<(), Failure> {
    let voters = context.node.kraft.status().voter_ids();
    match context.ask_controller(Command::UpdateFeatures(UpdateFeatures { updates, validate_only, voters })).await {
        Ok(Answer::UpdateFeatures(result)) => result.map_err(|Refusal { code, message }| (code, Some(message))),
        // Only a bug can make the controller return the result of another command.
        Ok(_) => Err((ErrorCode::UnknownServerError, None)),
        Err(code) => Err((code, None)),
    }
}

/// Raises `kraft.version` in the quorum, unless the metadata rules that level out.
async fn upgrade_quorum(context: &Context, update: &FeatureUpdate, validate_only: bool) -> Result<(), Failure> {
    let level = update.level;
    let rejected = |reason: &str| {
        (ErrorCode::InvalidUpdateVersion, Some(format!("{KRAFT_VERSION} cannot be set to {level}: {reason}.").into()))
    };
    if let Some(reason) = obstacle(context, update) {
        return Err(rejected(&reason));
    }
    context.node.kraft.upgrade(level, validate_only).await.map_err(|code| match code {
        ErrorCode::InvalidUpdateVersion => rejected(
            "a voter has not reported its directory id and versions to the active controller; start all voters, and \
             try again after a few seconds",
        ),
        // Any other failure is reported as NOT_CONTROLLER, which clients retry.
        _ => (ErrorCode::NotController, None),
    })
}

/// Why the published metadata rules out this level of `kraft.version`, if it does.
fn obstacle(context: &Context, update: &FeatureUpdate) -> Option<String> {
    let cluster = &context.node.cluster;
    let level = update.level;
    if level == cluster.kraft_version() {
        return None;
    }
    if level < cluster.kraft_version() || update.upgrade_type != UpgradeType::Upgrade {
        return Some("it can only be upgraded".to_owned());
    }

    let supports = |range: &FeatureRange| range.name == KRAFT_VERSION && range.contains(level);
    if !cluster.supported_features().any(supports) {
        return Some("this controller does not support that level".to_owned());
    }

    let image = cluster.image();
    let brokers = image.brokers().values().map(|broker| (broker.id, &broker.features));
    let voters = context.node.kraft.status().voter_ids();
    let controllers = image.voting_controllers(&voters).map(|controller| (controller.id, &controller.features));
    let mut nodes = brokers.chain(controllers);
    // `?` returns no obstacle if every node supports the level.
    let (id, _) = nodes.find(|(_, features)| !features.iter().any(supports))?;
    Some(format!("node {id} does not support that level"))
}

/// Builds the response. The updates are atomic, so every feature has the same result.
fn to_response(
    context: &Context,
    request: &UpdateFeaturesRequest,
    code: ErrorCode,
    message: Option<Str>,
) -> UpdateFeaturesResponse {
    let results = request.feature_updates.iter().map(|update| FeatureResult {
        feature: update.feature.clone(),
        error_code: code.code(),
        error_message: message.clone(),
        ..FeatureResult::default()
    });
    let has_results = context.version() <= 1;
    UpdateFeaturesResponse {
        error_code: code.code(),
        error_message: message.clone(),
        results: if has_results { results.collect() } else { Vec::new() },
        ..UpdateFeaturesResponse::default()
    }
}
