//! Several registries on one topic.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use testkit::TestBroker;
use tokio::sync::{mpsc, watch};

use crate::harness::{Api, assert_fresh, record, start};

const CLIENTS: usize = 4;

/// Registers schemas through all registries in turn, and reads each id from the next one at once.
async fn client(number: usize, count: usize, apis: watch::Receiver<Vec<Api>>, done: mpsc::Sender<(i64, String)>) {
    let mut turn = number;
    let mut call = async |method: &str, path: &str, body: &Value| loop {
        turn += 1;
        let api = apis.borrow()[turn % 3].clone();
        match api.call(method, path, body).await {
            Ok(response) => return response,
            // The registry was killed, or waited too long for one that was.
            Err((0 | 50002, _)) => {}
            Err(error) => panic!("{method} {path}: {error:?}"),
        }
    };
    for index in 0..count {
        let field = format!("f{number}_{index}");
        let registered = call("POST", &format!("/subjects/{field}/versions"), &record(&[&field])).await;
        let id = registered["id"].as_i64().expect("an id");
        assert_eq!(call("GET", &format!("/schemas/ids/{id}"), &Value::Null).await["schema"], registered["schema"]);
        done.send((id, field)).await.expect("the test waits");
    }
}

async fn register_while_killing(count: usize, set: &[(&str, &str)]) {
    let broker = TestBroker::in_memory().await;
    let mut registries = vec![start(&broker, set).await, start(&broker, set).await, start(&broker, set).await];
    let (apis, seen) = watch::channel(registries.iter().map(Api::of).collect::<Vec<_>>());
    let (done, mut registered) = mpsc::channel(1);
    let clients: Vec<_> = (0..CLIENTS).map(|it| tokio::spawn(client(it, count, seen.clone(), done.clone()))).collect();
    drop(done);
    let mut subjects = BTreeMap::new();
    while let Some((id, subject)) = registered.recv().await {
        assert_eq!(subjects.insert(id, subject), None, "the id {id} was given out twice");
        if subjects.len() % 7 == 0 {
            let victim = subjects.len() / 7 % 3;
            registries[victim] = start(&broker, set).await;
            apis.send_modify(|apis| apis[victim] = Api::of(&registries[victim]));
        }
    }
    for client in clients {
        client.await.expect("the client succeeds");
    }
    assert_eq!(subjects.len(), CLIENTS * count);
    for registry in &registries {
        let api = Api::of(registry);
        let entry =
            |it: &Value| (it["id"].as_i64().expect("an id"), it["subject"].as_str().expect("a name").to_owned());
        let listed = async || {
            let schemas = api.get("/schemas").await;
            schemas.as_array().expect("a list").iter().map(entry).collect::<BTreeMap<_, _>>()
        };
        assert_fresh(listed, &subjects).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_id_is_lost_or_given_twice_while_registries_are_killed() {
    register_while_killing(10, &[]).await;
}

/// The announced URL is invalid, so no forwarded write arrives and every registry keeps fencing the others.
#[tokio::test(flavor = "multi_thread")]
async fn registries_that_cannot_reach_each_other_stay_consistent() {
    register_while_killing(4, &[("host.name", "not a host name")]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repetition"]
async fn no_id_is_lost_or_given_twice_in_a_long_run() {
    register_while_killing(250, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ineligible_registry_only_forwards() {
    let broker = TestBroker::in_memory().await;
    let (writer, follower) = (start(&broker, &[]).await, start(&broker, &[("leader.eligibility", "false")]).await);
    let api = Api::of(&follower);
    api.fails("POST /subjects/s/versions", record(&[]), 50004).await;
    Api::of(&writer).register("s", record(&["a"])).await;
    assert_eq!(api.register("s", record(&[])).await, 2);
    assert_fresh(async || api.get("/subjects/s/versions").await, &json!([1, 2])).await;
    writer.stop().await;
    api.fails("DELETE /subjects/s", Value::Null, 50003).await;
}
