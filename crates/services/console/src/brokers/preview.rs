//! The preview of a plan, and its start. Plans depend on sizes, which change, so the previewed moves are kept and run.
//!
//! A *plan* is the list of partition moves for a `Goal`: a rebalance, the drain of a broker, a new replication factor,
//! or the cancellation of the reassignments in progress. A *run* executes a plan in the background of this node. The
//! *balancer* is the active controller's own mechanism that moves replicas.

use std::collections::VecDeque;

use askama::Template;
use health::snapshot::{Parts, Snapshot};
use parking_lot::Mutex;
use reassignment::placement::Placement;
use reassignment::plan::Move;
use reassignment::run::{Throttle, in_progress, loads, targets};
use serde::Serialize;
use vltava_client::{AdminError, ErrorCode, TopicPartition};

use super::plan::{self, Goal};
use super::run::{Job, Runs};
use crate::findings::{Findings, STYLE};
use crate::frame::{Context, Error, Form, Link, Listing, Outcome, fmt, url};
use crate::topics::only;

/// The fields that select a plan. The first four give the goal, and the last two the placement.
const FIELDS: [&str; 6] = ["goal", "broker", "topic", "factor", "exclude", "ignore_racks"];
const MAX_PREVIEWS: usize = 32;
const MAX_PREVIEWS_PER_USER: usize = 8;
const OUTDATED: &str = "The preview is out of date, and nothing was changed. Review this one.";
const DEFAULT_THROTTLE_MIB: u32 = 50;

/// The node's recent previews. Only the page that has shown one has its random id.
#[derive(Default)]
struct Previews(Mutex<VecDeque<Preview>>);

#[derive(Clone)]
struct Preview {
    id: String,
    user: Option<String>,
    goal: Goal,
    moves: Vec<Move>,
    /// The run that was in progress.
    run: Option<[u8; 8]>,
}

/// One request at a time reads the cluster and plans.
#[derive(Default)]
struct Planning(tokio::sync::Mutex<()>);

/// The snapshot from which a plan was made, its moves, and its findings.
type Planned = (Snapshot, Vec<Move>, Vec<health::finding::Finding>);

/// Plans on a blocking thread, so that other requests continue. An invalid `exclude` becomes an error of the form.
async fn make_plan(goal: &Goal, snapshot: Snapshot, form: &mut Form) -> Result<Planned, Error> {
    let goal = goal.clone();
    let placement = placement(&snapshot, form);
    let planned = tokio::task::spawn_blocking(move || {
        goal.plan(&snapshot, &placement).map(|(moves, findings)| (snapshot, moves, findings))
    });
    planned.await.map_err(|error| Error::unavailable(format!("The planner failed: {error}")))?
}

#[derive(Serialize, Template)]
#[template(path = "brokers/plan.html")]
struct Page {
    title: String,
    plan: String,
    findings: Findings,
    /// The reassignments that are in progress already. The run waits for them.
    resumed: usize,
    copied_bytes: u64,
    deleted_replicas: usize,
    loads: Vec<Load>,
    moves: Vec<Row>,
    listing: Listing,
    form: Form,
}

/// Each pair is the value before and after the run.
#[derive(Serialize)]
struct Load {
    broker: i32,
    replicas: [u64; 2],
    leaders: [u64; 2],
    bytes: [u64; 2],
    traffic: [u64; 2],
}

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    from: Vec<i32>,
    to: Vec<i32>,
    bytes: u64,
    reason: &'static str,
}

impl Page {
    /// Builds the page. If the plan can start, this also keeps its moves under the page's random id, for `start`.
    fn new(context: &Context, goal: Goal, (snapshot, moves, findings): Planned, form: Form) -> Page {
        let resumed = in_progress(&snapshot);
        // The list has no default sort column. Its links to further pages repeat the fields, so that they show the same
        // kind of plan.
        let mut listing = Listing::new(context, "");
        listing.link = FIELDS.iter().fold(Link::to("move-replicas"), |link, field| link.with(field, form.get(field)));
        let loads = loads(&snapshot, &targets(&resumed, &moves)).into_iter().map(|(broker, both)| Load {
            broker,
            replicas: both.map(|load| load.replicas),
            leaders: both.map(|load| load.leaders),
            bytes: both.map(|load| load.bytes),
            traffic: both.map(|load| load.traffic),
        });
        let rows = listing.page_of(moves.iter().collect()).into_iter().map(|moving: &Move| Row {
            topic: moving.key.topic.to_string(),
            partition: moving.key.partition,
            from: moving.from.clone(),
            to: moving.to.clone(),
            bytes: moving.bytes,
            reason: moving.reason.name(),
        });
        let page = Page {
            title: goal.title(),
            plan: format!("{:x}", u128::from_be_bytes(runtime::random_bytes())),
            findings: Findings::new(context, findings),
            resumed: resumed.len(),
            copied_bytes: moves.iter().map(Move::copied_bytes).sum(),
            // A move deletes its old and added replicas, except those that remain.
            deleted_replicas: moves
                .iter()
                .map(|moving| moving.from.len() + moving.added().count() - moving.to.len())
                .sum(),
            loads: loads.collect(),
            moves: rows.collect(),
            listing,
            form: form.or("goal", "rebalance").or("throttle", DEFAULT_THROTTLE_MIB),
        };
        if page.can_start() {
            let previews = context.shared::<Previews>();
            let mut previews = previews.0.lock();
            let user = context.user().map(str::to_owned);
            let run = context.shared::<Runs>().active();
            // The newest previews come first. A user at the limit loses the oldest own one.
            if let Some(oldest) =
                (0..previews.len()).filter(|index| previews[*index].user == user).nth(MAX_PREVIEWS_PER_USER - 1)
            {
                previews.remove(oldest);
            }
            previews.push_front(Preview { id: page.plan.clone(), user, goal, moves, run });
            previews.truncate(MAX_PREVIEWS);
        }
        page
    }

    fn can_start(&self) -> bool {
        !self.findings.has_error() && self.form.error("exclude").is_none()
    }
}

/// Reads where replicas may go. A list with an unknown broker is an error of the form, and excludes none.
fn placement(snapshot: &Snapshot, form: &mut Form) -> Placement {
    let ids = form.get("exclude").split([',', ' ']).filter(|id| !id.is_empty());
    let ids: Option<Vec<i32>> = ids.map(|id| id.parse().ok().filter(|id| snapshot.brokers.contains_key(id))).collect();
    if ids.is_none() {
        form.reject("exclude", "Enter the ids of brokers of this cluster, separated by commas.");
    }
    Placement { exclude: ids.unwrap_or_default(), ignore_racks: form.is_checked("ignore_racks") }
}

/// Reads the cluster, plans, and shows the result with the form's errors.
async fn preview(context: &Context, goal: Goal, mut form: Form) -> Outcome {
    let planning = context.shared::<Planning>();
    let _turn = planning.0.lock().await;
    // A broker handles a connection's requests in order, so two clients read the layout faster.
    let clients = [context.admin(), context.second_admin()?];
    let mut snapshot = Snapshot::read_layout_with(clients.each_ref(), goal.topic(), STYLE).await?;
    // A cancellation places no replicas, and so needs no traffic.
    if goal != Goal::Cancel {
        reassignment::rates::read(&clients[0], &mut snapshot, context.now_ms()).await;
    }
    let planned = make_plan(&goal, snapshot, &mut form).await?;
    let page = Page::new(context, goal, planned, form);
    if page.form.is_valid() { context.page(&page.title, &page) } else { context.rejected(&page.title, &page) }
}

pub(super) async fn show(context: Context) -> Outcome {
    preview(&context, Goal::read(&context.form())?, context.form()).await
}

/// Starts the previewed moves if they are still safe. Otherwise it shows a new preview with the reason.
pub(super) async fn start(context: Context) -> Outcome {
    check_permission(&context).await?;
    let mut form = context.form();
    let runs = context.shared::<Runs>();
    let goal = Goal::read(&form)?;
    // The field is in MiB per second. `rate` is `None` if it is empty, and an invalid value is an error of the form.
    let rate = form.number::<std::num::NonZeroU32>("throttle").map(|mebibytes| u64::from(mebibytes.get()) << 20);

    // A preview does not count if another run has started since, because the user has not seen that one.
    let active = runs.active();
    let previewed = context
        .shared::<Previews>()
        .0
        .lock()
        .iter()
        .find(|shown| shown.id == form.get("plan") && shown.goal == goal && (active.is_none() || shown.run == active))
        .cloned();
    if previewed.is_none() {
        form.fail(OUTDATED);
    }
    if let Some(topic) = goal.topic() {
        // To change a replication factor, the user must type the topic's name. A mismatch is an error of the form.
        form.confirm(topic);
    }

    let Some(Preview { mut moves, .. }) = previewed.filter(|_| form.is_valid()) else {
        return preview(&context, goal, form).await;
    };
    // This node's run must stop first, or it would start further moves.
    if goal == Goal::Cancel {
        runs.interrupt().await;
    }
    if goal != Goal::Cancel {
        // A plan that was made without the balancer's status could fill a broker that it is draining. So the request
        // fails if that status cannot be read.
        reassignment::balancer::status_for_drain(&context.admin()).await?;
    }

    // The plan is made again for its findings, which are the problems of the cluster as it is now. Only a cancellation
    // also takes the new moves, so that it covers what is in progress now.
    let parts = Parts { disks: true, broker_configs: true, reassignments: true };
    let snapshot = Snapshot::read(&context.admin(), parts, STYLE).await?;
    let (snapshot, current, mut findings) = make_plan(&goal, snapshot, &mut form).await?;
    // These are the final replicas of the previewed moves alone, without the reassignments in progress.
    let shown = targets(&[], &moves);
    match goal {
        // Unseen moves outdate the preview, unless this node's run has started them. That run starts new moves
        // all the time, and the preview has said that it stops.
        Goal::Cancel if active.is_none() && !current.iter().all(|moving| shown.contains_key(&moving.key)) => {
            form.fail(OUTDATED)
        }
        Goal::Cancel => moves = current,
        _ => {
            // `check` finds what makes the previewed moves unsafe now. `conflict` is a rate that an administrator has
            // set on a broker, which this run would overwrite.
            findings.extend(plan::check(&snapshot, &moves).into_iter().chain(Throttle::new(&snapshot, rate).conflict()))
        }
    }

    if let Some(error) = findings.iter().find(|finding| finding.severity == health::finding::Severity::Error) {
        form.fail(format!("Nothing was changed, because {}: {}.", error.problem, error.remedy.replace('`', "")));
    }
    if !form.is_valid() {
        return preview(&context, goal, form).await;
    }

    // A run may leave a drain to the balancer. That would ignore the user's choice of brokers and racks, so with
    // `has_placement` the run moves the replicas itself.
    let has_placement = !form.get("exclude").is_empty() || form.is_checked("ignore_racks");
    runs.start(&context, Job { goal, snapshot, moves, rate, has_placement })?;
    context.redirect("operations/reassignments", "")
}

/// A run continues after its request, and can stop another user's. So the controller authorizes it first: this cancels
/// the move of a partition that cannot exist, which needs Alter on the cluster and changes nothing.
async fn check_permission(context: &Context) -> Result<(), AdminError> {
    let probe = [(TopicPartition::new(types::CONSUMER_OFFSETS, -1), None)];
    match only(context.admin().alter_partition_reassignments(probe).await) {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(()),
        result => result,
    }
}
