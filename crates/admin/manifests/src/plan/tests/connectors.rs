//! Tests of the steps for connectors.

use super::*;

#[test]
fn connector_is_resent_unless_its_secret_is_known_to_be_the_same() {
    let spec = json!({ "class": "C", "state": "stopped", "config": { "password": "secret" } });
    let request = Request { owner: None, ..as_shop(vec![document(Kind::Connector, spec)]) };
    let mut snapshot = Snapshot { connect_url: Some("http://first".to_owned()), ..Snapshot::default() };
    let config = snapshot.masker.mask_all(&only_step(&request, &snapshot).change.connector.config.unwrap());

    for result in [Some(true), Some(false), None] {
        let is_same = result.map(|it| ("password".to_owned(), it)).into_iter().collect();
        let status = ConnectorStatus { config: config.clone(), state: None, has_failed: true, is_same };
        snapshot.connectors.insert("a".to_owned(), status);
        let step = only_step(&request, &snapshot);
        assert_eq!(step.change.connector.config.is_none(), result == Some(true));
        assert_eq!(lines(&step).contains(&"~ password: another secret".to_owned()), result == Some(false));
        assert!(step.change.connector.state.is_some());
    }
}

#[test]
fn connector_that_is_taken_over_or_deleted_is_marked() {
    let mut snapshot = Snapshot { connect_url: Some("http://first".to_owned()), ..Snapshot::default() };
    let config = BTreeMap::from([("connector.class".to_owned(), "Other".to_owned())]);
    snapshot.connectors.insert("a".to_owned(), ConnectorStatus { config, ..ConnectorStatus::default() });
    let request = as_shop(vec![document(Kind::Connector, json!({ "class": "C" }))]);
    let adoption = only_step(&request, &snapshot);
    assert!(adoption.is_risky() && adoption.problem.is_some());

    let Ownership::Claim(claim) = adoption.ownership else { panic!("a claim") };
    snapshot.claims.insert(ObjectId::new(Kind::Connector, "a"), claim);
    assert!(!only_step(&request, &snapshot).is_risky());
    assert!(only_step(&as_shop(Vec::new()), &snapshot).is_risky());
}

/// Connect clusters, and the claims of their one owner.
#[derive(Default)]
struct ConnectWorld {
    clusters: [BTreeMap<String, BTreeMap<String, String>>; 2],
    claims: BTreeMap<ObjectId, Claim>,
}

impl ConnectWorld {
    /// Applies connectors with these names to a cluster. Returns whether it has adopted any.
    fn run(&mut self, cluster: usize, url: &str, names: &[&str]) -> bool {
        let named = |name: &&str| Document {
            id: ObjectId::new(Kind::Connector, name),
            ..document(Kind::Connector, json!({ "class": "C" }))
        };
        let request = as_shop(names.iter().map(named).collect());
        let mut snapshot = Snapshot { claims: self.claims.clone(), ..Snapshot::default() };
        snapshot.connect_url = Some(url.to_owned());
        for (name, config) in self.clusters[cluster].clone() {
            snapshot.connectors.insert(name, ConnectorStatus { config, ..ConnectorStatus::default() });
        }
        snapshot.recognize_connect_cluster(&request);

        for (id, step) in plan(&request, &snapshot).steps {
            assert_eq!(step.problem, None);
            self.clusters[cluster].extend(step.change.connector.config.map(|it| (id.name.clone(), it)));
            if step.change.connector.is_deleted {
                self.clusters[cluster].remove(&id.name);
            }
            match (step.ownership, step.remaining_claim) {
                (Ownership::Claim(claim), _) | (Ownership::Release, Some(claim)) => _ = self.claims.insert(id, claim),
                (Ownership::Release, None) => _ = self.claims.remove(&id),
                (Ownership::Keep, _) => {}
            }
        }
        request.documents.iter().any(|it| snapshot.connectors.contains_key(&it.id.name) && snapshot.is_adoption(&it.id))
    }
}

/// The rule: after a run, its Connect cluster has exactly the run's connectors, whatever the other cluster has and
/// whichever URL the run uses. The first cluster has a new URL in some runs, and always has the connector `own`.
#[test]
fn each_connect_cluster_follows_its_own_runs_through_any_url() {
    let random = runtime::Random::seeded(1);
    let mut world = ConnectWorld::default();
    world.run(0, "http://0", &["own"]);
    for round in 0..300 {
        let cluster = usize::from(random.next_u64().is_multiple_of(2));
        let mut names: Vec<&str> = ["a", "b"].into_iter().filter(|_| random.next_u64().is_multiple_of(2)).collect();
        names.extend(if cluster == 0 { &["own"][..] } else { &["x", "y", "z"] });
        let is_forwarded = cluster == 0 && random.next_u64().is_multiple_of(3);
        let url = if is_forwarded { format!("http://localhost:{round}") } else { format!("http://{cluster}") };

        assert!(!world.run(cluster, &url, &names), "round {round}");
        assert_eq!(world.clusters[cluster].keys().collect::<Vec<_>>(), names, "round {round}");
    }
    world.run(0, "http://0", &[]);
    world.run(1, "http://1", &[]);
    assert!(world.claims.is_empty() && world.clusters.iter().all(BTreeMap::is_empty));
}

#[test]
fn connector_that_stays_in_another_cluster_is_orphaned() {
    let mut world = ConnectWorld::default();
    world.run(0, "http://0", &["a"]);
    world.run(1, "http://1", &[]);
    assert!(world.claims[&ObjectId::new(Kind::Connector, "a")].is_orphaned());
}
