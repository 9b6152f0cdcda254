//! Mirror requests and tasks, which travel in tagged fields of DescribeActivity.
//!
//! A mirror copies topics from another cluster. They are read-only until a switch (a promotion or a failover) makes
//! them writable. A request comes from an operator or a service, and a task from another broker.
//!
//! Authorization: Describe on the cluster to describe mirrors, DescribeConfigs to see their settings, Alter to change
//! them, and ClusterAction for a task. Without Alter, topics without Describe are omitted. A failback's query needs no
//! permission on the cluster, and always omits those topics.
//! Read or Write on a topic shows which mirror makes it read-only, as a Produce request does.

use activity_reports::changes::kind;
use broker_state::activity::shortened;
use metadata::Refusal;
use metadata::image::mirror::settings_resource;
use mirrors::Action;
use request_path::request::{Context, PendingChanges};
use security::{Operation, Resource};
use types::ErrorCode;
use wire::{
    DecodeError, DescribeActivityRequest, DescribeActivityResponse, MirrorReport, MirrorRequest, MirrorResponse,
};

pub(super) async fn handle(context: &Context, request: &DescribeActivityRequest) -> DescribeActivityResponse {
    let mut response = DescribeActivityResponse::default();
    if request.has_mirror_task() {
        let failed = |refusal: Refusal| MirrorReport {
            error_code: refusal.code.code(),
            error_message: refusal.message,
            ..Default::default()
        };
        response.set_mirror_report(&task(context, request).await.unwrap_or_else(failed));
    } else {
        let failed = |refusal: Refusal| MirrorResponse {
            error_code: refusal.code.code(),
            error_message: refusal.message,
            ..Default::default()
        };
        response.set_mirror_response(&administer(context, request).await.unwrap_or_else(failed));
    }
    response
}

fn invalid(error: DecodeError) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, error.to_string())
}

async fn task(context: &Context, request: &DescribeActivityRequest) -> Result<MirrorReport, Refusal> {
    context
        .require_cluster_action()
        .map_err(|code| Refusal::new(code, "the brokers' principal needs ClusterAction"))?;
    context.node.broker().mirrors.perform(&request.mirror_task().map_err(invalid)?).await
}

/// The mirror that maintains a topic, while the topic is read-only or its failover is only rehearsed.
fn owner(context: &Context, topic: &str) -> Result<MirrorResponse, Refusal> {
    // Connect needs this for topics that it writes, and the writer of an Iceberg table for topics that it only reads.
    let resource = Resource::topic(topic);
    // Only `allows` counts a denial as a rejected request, so it checks the last permission that would suffice.
    if !context.would_allow(Operation::Read, resource) && !context.allows(Operation::Write, resource) {
        return Err(Refusal::new(ErrorCode::TopicAuthorizationFailed, "this needs Read or Write on the topic"));
    }

    let image = context.node.cluster.image();
    // The claim is the metadata record of the object store that the cluster uses. It is read-only while the cluster
    // rehearses a restore, and no topic is writable then.
    if image.store_claim().is_some_and(|claim| claim.is_read_only) {
        return Err(Refusal::new(ErrorCode::PolicyViolation, "the cluster is the read-only rehearsal of a restore"));
    }

    let copy = image.read_only_topic(topic).map(|mirrored| (mirrored, "read-only"));
    let copy = copy
        .or_else(|| image.mirrored_topic(topic).filter(mirrors::is_rehearsal).map(|mirrored| (mirrored, "rehearsal")));
    let mirror = copy.map(|(mirrored, state)| wire::mirror_response::Mirror {
        name: mirrored.mirror().into(),
        state: state.into(),
        ..Default::default()
    });
    Ok(MirrorResponse { mirrors: mirror.into_iter().collect(), ..Default::default() })
}

/// Handles a mirror request. If it can change the mirror, it is recorded with its outcome in the history of changes,
/// the cluster's record of who has changed what.
async fn administer(context: &Context, request: &DescribeActivityRequest) -> Result<MirrorResponse, Refusal> {
    let request = request.mirror_request().map_err(invalid)?;
    // This action only asks which mirror maintains a topic, so `name` is a topic instead of a mirror.
    if Action::of(&request) == Some(Action::Owner) {
        return owner(context, &request.name);
    }
    // Each change of the mirror in the metadata changes its version, which thus shows whether a failed request has had
    // an effect.
    let version = || context.node.cluster.image().mirror_version(&request.name);
    let version_before = version();
    let pending = begin_change(context, &request);

    let result = perform(context, &request).await;
    if let Some(mut pending) = pending {
        // The history gets a definite outcome only after a success, or after an error that has changed nothing.
        // `blockers` are the reasons why the action has not happened or is not complete.
        let code = match &result {
            Ok(response) if response.blockers.is_empty() => ErrorCode::None,
            // Authorization precedes the action, so any change of the version is from another request.
            Err(error) if error.code == ErrorCode::ClusterAuthorizationFailed => error.code,
            Err(error) if version() == version_before => error.code,
            // An action has several steps, and the first ones may have taken effect. The history shows this code as
            // the outcome "unconfirmed".
            _ => ErrorCode::RequestTimedOut,
        };
        pending.settle_all(code.code());
    }
    result
}

/// Starts the history's entry for a request, with the settings that it changes. `None` if the history does not take the
/// request.
fn begin_change(context: &Context, request: &MirrorRequest) -> Option<PendingChanges> {
    let only_reads =
        request.dry_run || matches!(Action::of(request), Some(Action::Describe | Action::Origins | Action::Passwords));
    let mut pending = (context.keeps_history() && !only_reads).then(|| context.begin_changes())??;
    // The key only distinguishes the changes of one request, and this request has one.
    let only_change_key = "";
    let change = pending.change(only_change_key, shortened(&request.action), kind::MIRROR, &request.name)?;

    let image = context.node.cluster.image();
    let stored = image.configs_of(&settings_resource(&request.name));
    for setting in &request.settings {
        let shown = |value: &str| mirrors::shown_setting(&setting.name, value);
        let before = stored.and_then(|stored| stored.get(setting.name.as_str())).map(|value| shown(value));
        // An empty value is recorded as a removal. `set_requested` also records a value that seems unchanged.
        change.set_requested(&setting.name, before, (!setting.value.is_empty()).then(|| shown(&setting.value)));
    }
    // `None` is the value before the change, which these options of the request do not have.
    change.set("only topics", None, (!request.topics.is_empty()).then(|| request.topics.to_string()));
    change.set("truncate", None, request.truncate.then(|| "true".to_owned()));
    Some(pending)
}

/// Authorizes and runs the action, and removes from the response what the caller may not see.
async fn perform(context: &Context, request: &MirrorRequest) -> Result<MirrorResponse, Refusal> {
    // With `Passwords`, `vltava apply` queries which passwords the source had.
    let only_describes = matches!(Action::of(request), Some(Action::Describe | Action::Passwords));
    let operation = if only_describes { Operation::Describe } else { Operation::Alter };
    // `Origins` is the failback's query: another cluster requests the topics that this one has taken over from it.
    if Action::of(request) != Some(Action::Origins) && !context.allows(operation, Resource::CLUSTER) {
        return Err(Refusal::new(
            ErrorCode::ClusterAuthorizationFailed,
            format!("this needs {operation:?} on the cluster"),
        ));
    }

    let mut response = context.node.broker().mirrors.handle(request).await?;
    // A principal that may alter the cluster can grant itself any right, and must see all that a switch loses.
    if Action::of(request) == Some(Action::Origins) || !context.would_allow(Operation::Alter, Resource::CLUSTER) {
        for mirror in &mut response.mirrors {
            mirror.topics.retain(|topic| context.would_allow(Operation::Describe, Resource::topic(&topic.name)));
            if !context.would_allow(Operation::DescribeConfigs, Resource::CLUSTER) {
                mirror.settings.clear();
                // One placeholder still shows that the mirror has a problem.
                mirror.problems.truncate(1);
                mirror.problems.fill("the details need DescribeConfigs on the cluster".into());
            }
        }
    }
    Ok(response)
}
