//! Tests of the inventory of resources.

use proptest::prelude::*;
use serde_json::json;

use super::*;

const RESYNC: Duration = Duration::from_secs(120);
const DELAY: Duration = Duration::from_secs(10);

fn resource(kind: Kind, name: &str, object: &str, generation: u64) -> Resource {
    let metadata = json!({ "name": name, "generation": generation, "resourceVersion": generation.to_string() });
    Resource::new(
        kind,
        &json!({ "metadata": metadata, "spec": { "topicName": object }, "status": { "topicName": object } }),
    )
}

fn names(tasks: &[Task]) -> Vec<&str> {
    tasks.iter().map(|task| task.resource.name.as_str()).collect()
}

#[test]
fn changed_resource_goes_before_a_resync_and_a_status_update_causes_no_task() {
    let now = Instant::now();
    let mut inventory = Inventory::new(RESYNC, DELAY);
    let topic =
        |index: usize, generation| resource(Kind::Topic, &format!("t{index}"), &format!("t{index}"), generation);
    inventory.apply(Kind::Topic, Event::Listed((0..=BATCH_SIZE).map(|index| topic(index, 1)).collect()), now);
    inventory.apply(Kind::Topic, Event::Changed(topic(7, 2)), now);
    assert_eq!(names(&inventory.take_tasks(Lane::Kafka, now)), ["t7"]);
    assert_eq!(inventory.take_tasks(Lane::Kafka, now).len(), BATCH_SIZE);

    let mut updated = topic(7, 2).json();
    updated["status"]["conditions"] = json!([{ "type": "Ready" }]);
    updated["metadata"]["resourceVersion"] = json!("99");
    inventory.apply(Kind::Topic, Event::Changed(Resource::new(Kind::Topic, &updated)), now);
    assert_eq!(inventory.take_sweep(Lane::Kafka, now), Some(Kind::Topic));
    assert_eq!(inventory.deadline(Lane::Kafka), Some(now + RESYNC));
}

#[test]
fn older_resource_manages_a_topic_and_its_rival_follows_it() {
    let now = Instant::now();
    let mut inventory = Inventory::new(RESYNC, DELAY);
    let created = |name: &str, time: &str| {
        let metadata = json!({ "name": name, "creationTimestamp": time });
        Resource::new(Kind::Topic, &json!({ "metadata": metadata, "spec": { "topicName": "t" } }))
    };
    let older = created("z", "2020-01-01T00:00:00Z");
    inventory.apply(Kind::Topic, Event::Listed(vec![created("a", "2021-01-01T00:00:00Z"), older.clone()]), now);
    let rivals: Vec<_> = inventory.take_tasks(Lane::Kafka, now).into_iter().map(|task| task.rival).collect();
    assert_eq!(rivals, [Some("z".to_owned()), None]);

    inventory.apply(Kind::Topic, Event::Deleted(older), now);
    let tasks = inventory.take_tasks(Lane::Kafka, now);
    assert_eq!((names(&tasks), &tasks[0].rival), (vec!["a"], &None));
}

#[derive(Clone, Debug)]
enum Step {
    Put {
        name: u8,
        object: u8,
    },
    Delete {
        name: u8,
    },
    /// The watch stops, and misses what follows.
    Fail {
        is_undefined: bool,
    },
    List,
    /// Kafka stops or starts accepting the records of deletions.
    Outage(bool),
    /// Another replica takes over, and knows only what is recorded.
    Restart,
    Wait {
        seconds: u64,
    },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..4_u8, 0..3_u8).prop_map(|(name, object)| Step::Put { name, object }),
        3 => (0..4_u8).prop_map(|name| Step::Delete { name }),
        1 => any::<bool>().prop_map(|is_undefined| Step::Fail { is_undefined }),
        2 => Just(Step::List),
        1 => any::<bool>().prop_map(Step::Outage),
        1 => Just(Step::Restart),
        4 => (0..15_u64).prop_map(|seconds| Step::Wait { seconds }),
    ]
}

/// An API server with one kind of resource, and a worker that does whatever the inventory says.
struct World {
    kind: Kind,
    now: Instant,
    inventory: Inventory,
    is_watching: bool,
    generation: u64,
    resources: BTreeMap<String, Resource>,
    /// The inputs of each resource at its last task.
    reconciled: BTreeMap<String, u64>,
    owned: BTreeSet<String>,
    /// The owned objects that a sweep has kept.
    orphaned: BTreeSet<String>,
    /// Whether all resources were gone at some time since the last sweep.
    was_empty: bool,
    /// When the watch last saw the deletion of a resource of each object.
    watched_deletions: BTreeMap<String, Instant>,
    /// The objects whose claims record a deletion.
    recorded: BTreeSet<String>,
    is_kafka_down: bool,
    /// The objects whose last resource this term has seen deleted.
    doomed: BTreeSet<String>,
}

impl World {
    fn take(&mut self, step: &Step) {
        let event = match *step {
            Step::Put { name, object } => {
                let name = format!("r{name}");
                let object = self.resources.get(&name).map_or(format!("t{object}"), |it| it.object.clone());
                self.generation += 1;
                let resource = resource(self.kind, &name, &object, self.generation);
                self.resources.insert(name, resource.clone());
                self.doomed.remove(&resource.object);
                self.is_watching.then_some(Event::Changed(resource))
            }
            Step::Delete { name } => {
                let deleted = self.resources.remove(&format!("r{name}")).filter(|_| self.is_watching);
                self.watched_deletions.extend(deleted.iter().map(|it| (it.object.clone(), self.now)));
                let is_last = |object: &String| self.resources.values().all(|it| it.object != *object);
                self.doomed.extend(deleted.iter().map(|it| it.object.clone()).filter(is_last));
                deleted.map(Event::Deleted)
            }
            Step::Fail { is_undefined } => {
                self.is_watching = false;
                Some(if is_undefined { Event::Undefined } else { Event::Unavailable })
            }
            Step::List => {
                self.is_watching = true;
                Some(Event::Listed(self.resources.values().cloned().collect()))
            }
            Step::Outage(is_down) => {
                self.is_kafka_down = is_down;
                None
            }
            Step::Restart => {
                self.doomed.retain(|object| self.recorded.contains(object));
                self.is_watching = false;
                self.inventory = Inventory::new(RESYNC, DELAY);
                None
            }
            Step::Wait { seconds } => {
                self.now += Duration::from_secs(seconds);
                None
            }
        };
        self.was_empty |= self.resources.is_empty();
        event.into_iter().for_each(|event| self.inventory.apply(self.kind, event, self.now));
        self.work();
    }

    fn work(&mut self) {
        let lanes = [Lane::Kafka, Lane::Deletions];
        while lanes.iter().any(|lane| self.inventory.deadline(*lane).is_some_and(|due| due <= self.now)) {
            let deletions = self.inventory.take_deletions(self.now);
            assert!(self.is_watching || !deletions.is_empty(), "nothing else is due after a failed listing");
            if !self.is_kafka_down {
                self.recorded.extend(deletions.iter().map(|it| it.object.clone()));
                self.inventory.end_recording(&deletions, self.now);
            }
            for Task { resource, .. } in self.inventory.take_tasks(Lane::Kafka, self.now) {
                self.inventory.finish(&resource, Next::Resync, self.now);
                self.reconciled.insert(resource.name, resource.inputs);
                self.orphaned.remove(&resource.object);
                self.owned.insert(resource.object);
            }
            if let Some(kind) = self.inventory.take_sweep(Lane::Kafka, self.now) {
                self.recorded.retain(|object| !self.inventory.has_resource(kind, object));
                for object in &self.recorded {
                    let removal = Removal::new(kind, object.clone(), self.now);
                    self.inventory.resume_deletion(Removal { version: Some(1), ..removal });
                }
                if kind != Kind::Topic {
                    let owned = self.owned.difference(&self.orphaned).cloned().collect();
                    let spared = self.inventory.sweep(kind, owned, self.now);
                    assert!(spared.is_empty() || self.was_empty);
                    self.orphaned.extend(spared);
                    self.inventory.end_sweep(kind);
                    self.was_empty = self.resources.is_empty();
                }
            }
            for removal in self.inventory.take_removals(Lane::Kafka, self.now) {
                assert!(self.resources.values().all(|it| it.object != removal.object), "{removal:?} has a resource");
                let is_watched = self.watched_deletions.get(&removal.object).is_some_and(|at| *at + DELAY <= self.now);
                assert!(is_watched || self.kind != Kind::Topic, "{removal:?} was not watched");
                self.owned.remove(&removal.object);
                self.orphaned.remove(&removal.object);
                self.recorded.remove(&removal.object);
                self.doomed.remove(&removal.object);
                self.inventory.end_removal(&removal, self.now);
            }
        }
    }
}

proptest! {
    #[test]
    fn only_objects_without_a_resource_are_removed_and_every_change_is_reconciled(
        is_topic: bool,
        steps in prop::collection::vec(step(), 0..60),
    ) {
        let mut world = World {
            kind: if is_topic { Kind::Topic } else { Kind::User },
            now: Instant::now(),
            inventory: Inventory::new(RESYNC, DELAY),
            is_watching: false,
            generation: 0,
            resources: BTreeMap::new(),
            reconciled: BTreeMap::new(),
            owned: BTreeSet::new(),
            orphaned: BTreeSet::new(),
            was_empty: true,
            watched_deletions: BTreeMap::new(),
            recorded: BTreeSet::new(),
            is_kafka_down: false,
            doomed: BTreeSet::new(),
        };
        let recovery = [Step::Outage(false), Step::List, Step::Wait { seconds: RECORDING_RETRY.as_secs() }];
        steps.iter().chain(&recovery).for_each(|step| world.take(step));
        for (name, resource) in &world.resources {
            prop_assert_eq!(world.reconciled.get(name), Some(&resource.inputs));
        }

        world.take(&Step::Wait { seconds: DELAY.as_secs() });
        prop_assert!(world.recorded.is_empty(), "{:?} are not deleted", world.recorded);
        prop_assert!(world.doomed.is_empty(), "{:?} are forgotten", world.doomed);
        if !is_topic && !world.resources.is_empty() {
            prop_assert_eq!(&world.owned - &world.orphaned, world.resources.into_keys().collect::<BTreeSet<_>>());
        }
    }
}

#[test]
fn removal_waits_for_a_pause_in_the_deletions_but_not_for_ever() {
    let start = Instant::now();
    let mut inventory = Inventory::new(RESYNC, DELAY);
    inventory.apply(Kind::Topic, Event::Listed(Vec::new()), start);
    for index in 0..2 * MAX_DELAYS {
        let now = start + DELAY / 2 * index;
        inventory.apply(Kind::Topic, Event::Deleted(resource(Kind::Topic, "r", &format!("t{index}"), 1)), now);
        assert!(inventory.take_removals(Lane::Kafka, now).is_empty());
    }
    let removals = inventory.take_removals(Lane::Kafka, start + DELAY * MAX_DELAYS);
    assert_eq!(removals.iter().map(|it| it.object.as_str()).collect::<Vec<_>>(), ["t0"]);

    inventory.apply(Kind::Topic, Event::Interrupted, start);
    assert!(!inventory.is_pending(&removals[0]));
    assert!(inventory.take_deletions(start).iter().any(|it| it.object == "t0" && it.is_doubted));
    let later = start + DELAY * 2 * MAX_DELAYS;
    assert!(inventory.take_removals(Lane::Kafka, later).is_empty());

    inventory.resume_deletion(Removal::new(Kind::Topic, "t0".to_owned(), start));
    assert!(inventory.take_removals(Lane::Kafka, later)[0].is_doubted);
}

#[test]
fn unmanaged_user_or_connector_is_released_when_its_resource_goes() {
    for (kind, is_watched) in [(Kind::User, true), (Kind::User, false), (Kind::Connector, true)] {
        let now = Instant::now();
        let mut inventory = Inventory::new(RESYNC, DELAY);
        let metadata = json!({ "name": "a", "annotations": { "strimzi.io/managed": "false" } });
        let unmanaged = Resource::new(kind, &json!({ "metadata": metadata }));
        let other = resource(kind, "b", "b", 1);
        inventory.apply(kind, Event::Listed(vec![unmanaged.clone(), other.clone()]), now);
        inventory.apply(kind, if is_watched { Event::Deleted(unmanaged) } else { Event::Listed(vec![other]) }, now);
        inventory.sweep(kind, vec!["a".to_owned()], now);

        // A release that fails is due again after the delay.
        for (time, expected) in [(now, &[true][..]), (now, &[]), (now + DELAY, &[true])] {
            let removals = inventory.take_removals(Lane::of(kind), time);
            assert_eq!(removals.iter().map(|it| it.is_release).collect::<Vec<_>>(), expected);
        }
    }
}

#[test]
fn objects_stay_while_their_resources_return_in_stages() {
    let now = Instant::now();
    let applied = resource(Kind::User, "first", "first", 1);
    let created = Resource::new(Kind::User, &json!({ "metadata": { "name": "first" } }));
    for (listed, is_spared) in [(vec![], true), (vec![created], true), (vec![applied.clone()], false)] {
        let mut inventory = Inventory::new(RESYNC, DELAY);
        inventory.apply(Kind::User, Event::Listed(listed), now);
        inventory.apply(Kind::User, Event::Changed(applied.clone()), now);
        assert_eq!(inventory.emptied_kinds(Lane::Kafka).len(), usize::from(is_spared));
        assert_eq!(inventory.sweep(Kind::User, vec!["later".to_owned()], now).len(), usize::from(is_spared));
    }
}

#[test]
fn deleting_a_paused_user_removes_it_unless_it_is_also_unmanaged() {
    for (managed, is_release) in [(None, false), (Some("false"), true), (Some("flase"), true)] {
        let now = Instant::now();
        let mut inventory = Inventory::new(RESYNC, DELAY);
        let annotations = json!({ "strimzi.io/pause-reconciliation": "true", "strimzi.io/managed": managed });
        let paused = Resource::new(Kind::User, &json!({ "metadata": { "name": "a", "annotations": annotations } }));
        inventory.apply(Kind::User, Event::Listed(vec![paused.clone()]), now);
        inventory.apply(Kind::User, Event::Deleted(paused), now);
        assert_eq!(inventory.take_removals(Lane::Kafka, now + DELAY)[0].is_release, is_release);
    }
}

#[test]
fn deletion_is_recorded_during_a_batch_and_again_after_its_own_task() {
    let now = Instant::now();
    let mut inventory = Inventory::new(RESYNC, DELAY);
    let topic = resource(Kind::Topic, "a", "a", 1);
    inventory.apply(Kind::Topic, Event::Listed(vec![topic.clone()]), now);
    assert_eq!(inventory.take_tasks(Lane::Kafka, now).len(), 1);
    inventory.apply(Kind::Topic, Event::Deleted(topic.clone()), now);
    assert_eq!(inventory.deadline(Lane::Deletions), Some(now));
    let deletions = inventory.take_deletions(now);
    inventory.end_recording(&deletions, now);
    assert!(!inventory.has_unrecorded());

    inventory.finish(&topic, Next::Resync, now);
    assert_eq!(inventory.take_deletions(now).len(), 1);
}

#[test]
fn new_connector_waits_for_the_first_task_of_each_topic() {
    let now = Instant::now();
    let topic = |name| resource(Kind::Topic, name, name, 1);
    let mut inventory = Inventory::new(RESYNC, DELAY);
    inventory.apply(Kind::Connector, Event::Listed(vec![resource(Kind::Connector, "c", "c", 1)]), now);
    assert!(inventory.take_tasks(Lane::Connect, now).is_empty());

    inventory.apply(Kind::Topic, Event::Listed(vec![topic("first")]), now);
    let tasks = inventory.take_tasks(Lane::Kafka, now);
    assert!(inventory.take_tasks(Lane::Connect, now).is_empty());
    inventory.finish(&tasks[0].resource, Next::Retry, now);
    let tasks = inventory.take_tasks(Lane::Connect, now);
    assert_eq!(names(&tasks), ["c"]);

    // A connector that runs can be stopped at any time.
    inventory.finish(&tasks[0].resource, Next::Resync, now);
    inventory.apply(Kind::Topic, Event::Changed(topic("second")), now);
    inventory.apply(Kind::Connector, Event::Changed(resource(Kind::Connector, "c", "c", 2)), now);
    assert_eq!(names(&inventory.take_tasks(Lane::Connect, now)), ["c"]);
}
