//! Applications on `vltava-client` and Streams, under the faults of the other runs. Their instances also close, crash
//! and lose their network.
//!
//! ```text
//!  producers ─▶ input ─┬─▶ readers, one group for each protocol
//!                      ├─▶ transactional copiers, one group for each protocol ─▶ copy-classic, copy-consumer
//!                      └─▶ Streams, exactly once ─▶ counts
//!  an administrator creates and deletes topics, and moves replicas and leaders
//! ```
//!
//! | name | what must hold |
//! |---|---|
//! | A1 | an acknowledged record is at its offset, no record is there twice, and each producer's records are in order |
//! | A2 | each group of readers gets every record, and only what the log has at that offset |
//! | A3 | the committed records of each copy are those of the input, once and in order |
//! | A4 | the committed counts of each key are 1, 2, 3 and so on, up to the number of its records |
//! | A5 | a topic exists after its acknowledged creation, and not after its acknowledged deletion |
//! | A6 | no application stops with an error, and all catch up once the faults have ended |

mod checks;
mod programs;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use runtime::Random;
use simulation::Clients;
use tokio::task::{JoinHandle, spawn_local};
use tokio_util::sync::CancellationToken;
use types::test_size::is_short;
use vltava_client::{ClientConfig, GroupProtocol};

use self::checks::Observations;
use self::programs::Program;
use super::history::{SharedHistory, violated};
use super::network::BROKER_PORT;
use super::script::{Deed, Step};
use super::shape::Shape;
use super::world::World;
use super::{LENGTH, script_of, seeds_for_minutes};

const INPUT: &str = "input";
const COUNTS: &str = "counts";
const PARTITIONS: i32 = 3;
const PROTOCOLS: [GroupProtocol; 2] = [GroupProtocol::Classic, GroupProtocol::Consumer];
/// Without faults, everything catches up within this time.
const RECOVERY: Duration = Duration::from_mins(4);

/// What must happen now and then, or the runs test less than they seem to.
const SOMETIMES: &[&str] = &["a transaction failed", "a record was read again", "an instance crashed"];

fn copy_topic(protocol: GroupProtocol) -> String {
    format!("copy-{protocol:?}").to_lowercase()
}

/// What the instances of one run share.
struct Context {
    servers: String,
    brokers: Vec<i32>,
    history: SharedHistory,
    observed: RefCell<Observations>,
    state_directory: tempfile::TempDir,
}

impl Context {
    fn client(&self, name: &str) -> ClientConfig {
        ClientConfig::new(&self.servers).client_id(name)
    }

    fn note(&self, who: &str, what: impl AsRef<str>) {
        self.history.lock().note(who, what);
    }
}

/// A program that is restarted under the same name.
struct Instance {
    program: Program,
    name: String,
    sigterm: CancellationToken,
    task: JoinHandle<()>,
}

impl Instance {
    fn start(context: &Rc<Context>, program: Program, name: String) -> Instance {
        let sigterm = CancellationToken::new();
        let task = spawn_local(program.run(context.clone(), name.clone(), sigterm.clone()));
        Instance { program, name, sigterm, task }
    }

    /// Starts a successor once this process has ended.
    fn restart(self, context: &Rc<Context>) -> Instance {
        let Instance { program, name, task: previous, .. } = self;
        let sigterm = CancellationToken::new();
        let successor = program.run(context.clone(), name.clone(), sigterm.clone());
        // A crash of the successor also ends a predecessor that is still closing.
        let previous = tokio_util::task::AbortOnDropHandle::new(previous);
        let task = spawn_local(async move {
            propagate_panic(previous.await);
            successor.await;
        });
        Instance { program, name, sigterm, task }
    }
}

fn propagate_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
        std::panic::resume_unwind(panic);
    }
}

struct Run {
    world: World,
    clients: Clients,
    context: Rc<Context>,
    instances: Vec<Instance>,
}

impl Run {
    /// Lets the clients and the nodes take turns for this time.
    async fn pass(&mut self, ms: u64) {
        let mut passed = 0;
        while passed < ms {
            let turn = self.clients.take_turn().await.as_millis() as u64;
            self.world.run_for(turn);
            passed += turn;
        }
        for instance in &mut self.instances {
            if instance.task.is_finished() && !instance.sigterm.is_cancelled() {
                propagate_panic((&mut instance.task).await);
                violated(format!("A6: {} has ended", instance.name));
            }
        }
    }

    /// Lets time pass until the task has ended.
    async fn finish<T>(&mut self, what: &str, task: JoinHandle<T>) -> T {
        let deadline = self.world.clock.monotonic() + RECOVERY;
        while !task.is_finished() {
            if self.world.clock.monotonic() > deadline {
                violated(format!("A6: {what} does not end; {}", self.context.observed.borrow().last_obstacle));
            }
            self.pass(20).await;
        }
        task.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    fn start_instances(&mut self) {
        let mut programs = vec![Program::Producer, Program::Counter];
        programs.extend(PROTOCOLS.into_iter().flat_map(|it| [Program::Reader(it), Program::Copier(it)]));
        for program in programs {
            for number in 1..=2 {
                self.instances.push(Instance::start(&self.context, program, format!("{}-{number}", program.name())));
            }
        }
        self.instances.push(Instance::start(&self.context, Program::Administrator, "administrator".to_owned()));
    }

    /// Carries out a step of the scripts. The scripted clients do not run, so some of their steps become faults of an
    /// instance.
    async fn step(&mut self, step: &Step) {
        self.pass(step.pause_ms).await;
        match step.deed {
            Deed::Consume { .. } | Deed::Join { .. } | Deed::Watch => self.disturb_instance(&Random::seeded(step.seed)),
            // It checks the cluster with scripted clients.
            Deed::StepAside(_) => {}
            deed if deed.is_fault() => self.world.inject(step.seed, deed),
            _ => {}
        }
    }

    fn disturb_instance(&mut self, random: &Random) {
        let index = random.next_u64() as usize % self.instances.len();
        let name = self.instances[index].name.clone();
        match random.next_u64() % 3 {
            0 => {
                self.world.note(format!("{name} is closed"));
                self.instances[index].sigterm.cancel();
            }
            1 => {
                self.world.note(format!("{name} crashes"));
                self.world.history.lock().sometimes("an instance crashed");
                self.instances[index].task.abort();
            }
            _ => return self.isolate(&name, Duration::from_millis(random.next_u64() % 20_000)),
        }
        let successor = self.instances.remove(index).restart(&self.context);
        self.instances.insert(index, successor);
    }

    /// Delays all traffic of an instance. It becomes a zombie if its group replaces it meanwhile.
    fn isolate(&self, name: &str, time: Duration) {
        let Some(&host) = self.clients.hosts().get(name) else { return };
        self.world.note(format!("{name} is cut off for {time:?}"));
        for node in self.world.shape.nodes() {
            self.world.network.cut(host, node, time);
            self.world.network.cut(node, host, time);
        }
    }

    async fn close_instances(&mut self, is_closed: impl Fn(Program) -> bool) {
        let closing: Vec<Instance> = self.instances.extract_if(.., |it| is_closed(it.program)).collect();
        closing.iter().for_each(|instance| instance.sigterm.cancel());
        for instance in closing {
            self.finish(&format!("the close of {}", instance.name), instance.task).await;
        }
    }
}

/// Plays a script, and returns its history.
fn play(shape: &Shape, steps: &[Step]) -> SharedHistory {
    eprintln!("applications of seed {}: {shape:?}", shape.seed);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build_local(Default::default()).unwrap();
    let mut world = World::new(shape);
    world.settle();
    let (clients, _entered) = Clients::enter(shape.seed, &world.network, &world.executor, &world.clock);
    let servers: Vec<String> = shape.brokers.iter().map(|id| format!("node-{id}:{BROKER_PORT}")).collect();
    let context = Rc::new(Context {
        servers: servers.join(","),
        brokers: shape.brokers.clone(),
        history: world.history.clone(),
        observed: RefCell::default(),
        state_directory: tempfile::tempdir().unwrap(),
    });
    let mut run = Run { world, clients, context: context.clone(), instances: Vec::new() };

    // The nodes poll tokio's channels inside this future, which must not make them yield to tokio's scheduler.
    runtime.block_on(tokio::task::unconstrained(async {
        run.finish("the creation of the topics", spawn_local(programs::create_topics(context.clone()))).await;
        run.start_instances();
        for step in steps {
            run.step(step).await;
        }

        run.world.end_faults();
        let is_writer = |program| matches!(program, Program::Producer | Program::Administrator);
        let writers = run.instances.iter().filter(|it| is_writer(it.program)).map(|it| it.name.clone()).collect();
        run.finish("the recovery", spawn_local(checks::await_successes(context.clone(), writers))).await;
        run.close_instances(is_writer).await;
        run.finish("the final check", spawn_local(checks::await_results(context.clone()))).await;
        context.observed.borrow_mut().has_caught_up = true;
        run.close_instances(|_| true).await;
        run.world.settle();
    }));
    context.history.clone()
}

/// Sessions that end within a run, so that crashed and isolated members are replaced.
fn with_short_sessions(mut shape: Shape) -> Shape {
    shape.settings.extend([
        ("group.streams.min.session.timeout.ms", "5000"),
        ("group.streams.session.timeout.ms", "10000"),
        ("group.streams.min.heartbeat.interval.ms", "1000"),
        ("group.streams.heartbeat.interval.ms", "1000"),
    ]);
    shape
}

fn first_steps(shape: &Shape, count: usize) -> Vec<Step> {
    script_of(shape).into_iter().take(count).collect()
}

/// Every third seed has one node.
fn shape_of(seed: u64) -> Shape {
    with_short_sessions(if seed.is_multiple_of(3) { Shape::single(seed) } else { Shape::cluster(seed) })
}

/// Runs `least` seeds, and further ones until every required situation has occurred.
fn run_all(seeds: impl Iterator<Item = u64>, least: usize, length: usize, sometimes: &[&str]) {
    let mut never = sometimes.to_vec();
    for (index, shape) in seeds.map(shape_of).enumerate() {
        if index >= least && never.is_empty() {
            break;
        }
        let history = play(&shape, &first_steps(&shape, length));
        never.retain(|what| !history.lock().seen().contains_key(what));
    }
    assert!(never.is_empty(), "this has never happened: {never:?}");
}

#[test]
fn applications_keep_their_guarantees_under_faults() {
    let (least, length) = if is_short() { (1, LENGTH / 2) } else { (6, LENGTH) };
    run_all(2..16, least, length, SOMETIMES);
}

#[test]
fn same_seed_gives_the_same_trace() {
    let (seed, length) = if is_short() { (3, LENGTH / 5) } else { (4, LENGTH) };
    let shape = shape_of(seed);
    let [first, second] = [(); 2].map(|()| play(&shape, &first_steps(&shape, length)).lock().trace().to_vec());
    for (one, other) in first.iter().zip(&second) {
        assert_eq!(one, other);
    }
    assert_eq!(first.len(), second.len());
}

#[test]
#[ignore = "takes minutes"]
fn applications_keep_their_guarantees_for_a_long_time() {
    run_all(seeds_for_minutes(), usize::MAX, LENGTH, &[]);
}
