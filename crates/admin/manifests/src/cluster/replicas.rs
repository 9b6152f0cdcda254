//! Changes replication factors with the planner, under a throttle.
//!
//! A killed run leaves reassignments and a throttle that look like those of a rebalance. So a record in
//! `_vltava_owners` marks each topic until its change is complete, and only marked topics are resumed.

use std::num::NonZeroUsize;

use activity::owners::moving_record;
use config::units::format_size;
use health::Style;
use health::finding::Finding;
use health::snapshot::{Parts, Snapshot};
use reassignment::placement::{Placement, explain, planner_input, stuck};
use reassignment::plan::{Move, change_factor};
use reassignment::run::{self, Progress, Throttle};
use types::NodeId;

use super::{Cluster, Observer};
use crate::{Kind, ObjectId, Plan, Problem};

/// The partitions that are copied at a time.
const MAX_MOVES: usize = 50;

/// Each topic and its new replication factor.
type Targets = Vec<(String, i16)>;

/// The new factors of the steps without a problem. `is_selected` gets whether the factor shrinks.
fn targets(plan: &Plan, is_selected: &dyn Fn(bool) -> bool) -> Targets {
    let mut targets = Vec::new();
    for (id, step) in plan.runnable() {
        let change = step.change.topic.replicas.filter(|(_, shrinks)| is_selected(*shrinks));
        targets.extend(change.map(|(factor, _)| (id.name.clone(), factor)));
    }
    targets
}

fn fail(plan: &mut Plan, targets: &[(String, i16)], problem: &Problem) {
    for (name, _) in targets {
        let step = plan.steps.get_mut(&ObjectId::new(Kind::Topic, name)).expect("the topic is from the plan");
        step.fail(problem.clone().during("cannot change replicas"));
    }
}

fn problem_of(finding: &Finding) -> Problem {
    Problem::new(format!("{}: {}; {}", finding.problem, finding.cause, finding.remedy))
}

impl Cluster {
    /// Plans all moves without starting them, only to record the problems in the steps.
    pub(super) async fn validate_replicas(&self, plan: &mut Plan) {
        let targets = targets(plan, &|_| true);
        if !targets.is_empty() {
            self.plan_moves(plan, &targets).await;
        }
    }

    /// Changes the factors that shrink if `shrinks` is set, and otherwise those that grow.
    /// A run changes the configurations in between, so that `min.insync.replicas` never exceeds the factor.
    pub(super) async fn change_replicas(&mut self, plan: &mut Plan, shrinks: bool, observer: &dyn Observer) {
        let selected = |plan: &Plan| targets(plan, &|is_shrinking| is_shrinking == shrinks);
        let targets = selected(plan);
        if targets.is_empty() {
            return;
        }
        let Some((layout, moves)) = self.plan_moves(plan, &targets).await else { return };

        // Planning has failed the steps of the topics that cannot change, so these are no targets any more.
        let targets = selected(plan);
        if !targets.is_empty()
            && let Err(problem) = self.run_moves(&targets, &layout, &moves, observer).await
        {
            fail(plan, &targets, &problem);
        }
    }

    /// Returns the moves of the topics that can change. For each other topic, its step in `plan`, which is the change
    /// that the run intends for it, fails. The snapshot is the layout from which the moves were planned. Returns `None`
    /// if `read_layout` fails, which fails all targets.
    async fn plan_moves(&self, plan: &mut Plan, targets: &Targets) -> Option<(Snapshot, Vec<Move>)> {
        let layout = self.read_layout().await.map_err(|problem| fail(plan, targets, &problem)).ok()?;
        // The default placement excludes no broker, and respects racks.
        let (mut brokers, mut partitions) = planner_input(&layout, &Placement::default());

        let mut all_moves = Vec::new();
        for target @ (name, factor) in targets {
            let of_topic: Vec<_> = partitions.extract_if(.., |partition| *partition.key.topic == **name).collect();
            let factor = NonZeroUsize::new(*factor as usize).expect("a document's factor is positive");
            // `explain` gives a finding for each kind of obstacle, and the topic fails with the first.
            let planned = change_factor(&brokers, &of_topic, factor)
                .map_err(|obstacles| {
                    explain(obstacles, &brokers, format_size).first().map(problem_of).unwrap_or_default()
                })
                .and_then(|moves| check_isr(&layout, name, &moves).map(|()| moves));
            match planned {
                Ok(moves) => all_moves.extend(moves.into_iter().inspect(|planned| reserve(&mut brokers, planned))),
                Err(problem) => fail(plan, std::slice::from_ref(target), &problem),
            }
        }
        Some((layout, all_moves))
    }

    /// Reads the brokers and the partitions, and checks that no other run is moving replicas.
    async fn read_layout(&self) -> Result<Snapshot, Problem> {
        let parts = Parts { disks: true, broker_configs: true, reassignments: true };
        // The style formats the errors and sizes in findings. The progress of reading is not shown.
        let style = Style { error: self.explain, size: format_size, progress: |_, _, _| {} };
        let layout = Snapshot::read(&self.admin, parts, style).await.map_err(|error| self.problem(&error.error))?;

        // The planner would wait for another client's moves, and then remove their throttle.
        if let Some(other) = run::in_progress(&layout).iter().find(|running| !self.owners.is_moving(&running.key.topic))
        {
            return Err(Problem::new(format!("{} is being reassigned; apply again when that has finished", other.key)));
        }
        // A conflict is a rate that an administrator has set on a broker, which this run would overwrite.
        if let Some(finding) = Throttle::new(&layout, self.throttle).conflict() {
            return Err(Problem::new(format!("{}, or use --throttle none", problem_of(&finding))));
        }
        // A reassignment is stuck if it adds a replica on a broker that is down.
        stuck(&layout).map_or(Ok(layout), |finding| Err(problem_of(&finding)))
    }

    /// Marks the topics in `_vltava_owners`, waits for the moves, and removes the marks. After a failure the marks
    /// stay.
    async fn run_moves(
        &mut self,
        targets: &Targets,
        layout: &Snapshot,
        moves: &[Move],
        observer: &dyn Observer,
    ) -> Result<(), Problem> {
        let marks = |is_moving| targets.iter().map(|(name, _)| moving_record(name, is_moving)).collect::<Vec<_>>();
        self.write_owners(&marks(true)).await?;

        let mut throttle = Throttle::new(layout, self.throttle);
        // After the moves, `execute` elects the preferred leaders of only the moved partitions.
        let elects_all_leaders = false;
        let moved =
            run::execute(&self.admin, &Relay(observer), &mut throttle, moves, MAX_MOVES, elects_all_leaders).await;
        moved.map_err(|error| self.problem(&error.error))?;
        self.write_owners(&marks(false)).await
    }
}

/// Later topics must not count on the disk space that this move takes.
fn reserve(brokers: &mut [reassignment::plan::Broker], planned: &Move) {
    for broker in brokers.iter_mut().filter(|broker| planned.added().any(|id| id == broker.id)) {
        broker.free_bytes = broker.free_bytes.saturating_sub(planned.bytes);
    }
}

/// Rejects a move that would delete a complete replica and keep an incomplete one.
fn check_isr(layout: &Snapshot, topic: &str, moves: &[Move]) -> Result<(), Problem> {
    let partitions: Vec<_> = layout.partitions.iter().filter(|partition| *partition.key.topic == *topic).collect();
    for planned in moves.iter().filter(|planned| planned.to.len() < planned.from.len()) {
        // A partition with a reassignment in progress is not checked.
        let settled =
            partitions.iter().find(|partition| partition.key == planned.key && partition.reassignment.is_none());
        if let Some(id) = settled.and_then(|settled| planned.to.iter().find(|id| !settled.isr.contains(id))) {
            let key = &planned.key;
            return Err(Problem::new(format!("broker {id} would keep {key} but is not in its ISR; wait until it is")));
        }
    }
    Ok(())
}

/// Passes the progress of the moves on to the run's observer.
struct Relay<'a>(&'a dyn Observer);

impl run::Observer for Relay<'_> {
    fn progress(&self, progress: Progress) {
        // `moves` has the number of finished partitions and their total.
        self.0.progress(progress.moves.0 as u64, progress.moves.1 as u64, "changing the replicas of partitions");
    }

    fn warn(&self, text: &str) {
        self.0.warn(text);
    }

    fn unreachable(&self, broker: NodeId) {
        self.0.warn(&format!("broker {broker} does not respond, and the new replicas on it wait until it does"));
    }
}
