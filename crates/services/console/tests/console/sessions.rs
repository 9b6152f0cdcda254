//! Logging in and out, and the path prefix.

use reqwest::Method;
use security::{Operation, ResourceType};
use testkit::{IdentityProvider, TestBroker, eventually, eventually_eq};
use vltava_client::{Admin, AdminConfig, ScramChange, ScramMechanism};

use crate::support::{client_of, create_topic, secured, start};

#[tokio::test(flavor = "multi_thread")]
async fn each_session_has_the_permissions_of_its_user() {
    let broker = TestBroker::secured_with(&[]).await;
    let console = secured(&broker, &[]).await;
    let (admin, alice) = (console.login("admin").await, console.login("alice").await);
    for name in ["open", "private"] {
        admin.submit("/create-topic", &[("name", name)]).await;
    }
    broker.allow("alice", Operation::Describe, ResourceType::Topic, "open").await;
    eventually_eq("alice sees one topic", async || alice.json("/topics").await["listing"]["total"].clone(), 1).await;
    assert_eq!(alice.post("/topics/open/delete", &[("confirm", "open")]).await.status, 403);
    assert_eq!(admin.json("/topics").await["listing"]["total"], 2);

    let with_old_cookie = admin.request(Method::GET, "/topics?as=json");
    admin.post("/logout", &[]).await;
    assert_eq!(admin.send(with_old_cookie).await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_sets_a_strict_cookie_and_returns_to_a_page_of_the_console() {
    let broker = TestBroker::secured_with(&[]).await;
    let browser = secured(&broker, &[]).await;
    assert_eq!(browser.get("/topics?q=a").await.header("location"), "/login?next=topics%3Fq%3Da");
    for (next, location) in [("topics?q=a", "/topics?q=a"), ("/other.invalid", "/"), ("\\other.invalid", "/")] {
        let page = browser.post("/login", &[("user", "alice"), ("password", "alice-secret"), ("next", next)]).await;
        assert_eq!(page.header("location"), location);
        assert!(page.header("set-cookie").contains("; HttpOnly; SameSite=Strict"), "{page:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_logins_are_limited_and_never_show_the_password() {
    let broker = TestBroker::secured_with(&[("connection.failed.authentication.delay.ms", "0")]).await;
    let browser = secured(&broker, &[]).await;
    for status in [401, 401, 401, 401, 401, 429] {
        let page = browser.post("/login", &[("user", "alice"), ("password", "guessed")]).await;
        assert!(page.status == status && !page.text.contains("guessed"), "{page:?}");
    }
    browser.login("bob").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refreshes_do_not_keep_an_idle_session_alive() {
    let broker = TestBroker::secured_with(&[]).await;
    let alice = secured(&broker, &[("session.idle.timeout.ms", "200")]).await.login("alice").await;
    eventually_eq(
        "the session ends",
        async || alice.send(alice.request(Method::GET, "/topics").header("x-refresh", "1")).await.status,
        401,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mechanism_of_a_password_is_found() {
    let broker = TestBroker::secured_with(&[("connection.failed.authentication.delay.ms", "0")]).await;
    let admin = Admin::new(AdminConfig::new(client_of(&broker, "admin"))).expect("valid settings");
    let change =
        ScramChange::Set { mechanism: ScramMechanism::Sha256, iterations: None, password: "carol-secret".into() };
    assert!(admin.alter_scram_credentials([("carol".to_owned(), change)]).await["carol"].is_ok());
    // The broker applies changes in order, so the user exists once the topic does.
    create_topic(&admin, "marker", 1).await;
    eventually("the topic exists", async || admin.list_topics().await.is_ok_and(|it| !it.is_empty())).await;
    let console = secured(&broker, &[("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512,SCRAM-SHA-256")]).await;
    assert!(console.login("carol").await.html("/topics").await.contains("carol"));
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_and_password_change_end_sessions_and_their_live_tails() {
    let broker = TestBroker::secured_with(&[]).await;
    let admin = Admin::new(AdminConfig::new(client_of(&broker, "admin"))).expect("valid settings");
    create_topic(&admin, "orders", 1).await;
    let console = secured(&broker, &[("sasl.enabled.mechanisms", "SCRAM-SHA-256")]).await;
    let mechanism = ScramMechanism::Sha256;
    let set = |password: &str| ScramChange::Set { mechanism, iterations: None, password: password.into() };
    let alter = async |user: &str, change| {
        assert!(admin.alter_scram_credentials([(user.to_owned(), change)]).await[user].is_ok());
    };
    let mut sessions = Vec::new();
    for user in ["kept", "deleted", "changed"] {
        alter(user, set(&format!("{user}-secret"))).await;
        broker.allow(user, Operation::Read, ResourceType::Topic, "orders").await;
        let mut own = client_of(&broker, user);
        own.sasl_mechanism = "SCRAM-SHA-256".to_owned();
        eventually("the user sees the topic", async || {
            Admin::new(AdminConfig::new(own.clone())).unwrap().list_topics().await.is_ok_and(|it| !it.is_empty())
        })
        .await;
        let browser = console.login(user).await;
        let mut tail = browser.request(Method::GET, "/records/orders/tail").send().await.unwrap();
        while !tail.chunk().await.unwrap().unwrap().starts_with(b"event: records") {}
        sessions.push((browser, tail));
    }
    alter("deleted", ScramChange::Delete(mechanism)).await;
    alter("changed", set("other")).await;
    for (browser, tail) in sessions.split_off(1) {
        tokio::time::timeout(testkit::DEADLINE, tail.text()).await.expect("the tail ends").unwrap();
        assert_eq!(browser.get("/records/orders?as=json").await.status, 401);
    }
    sessions[0].0.html("/records/orders").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bearer_token_logs_in() {
    let provider = IdentityProvider::start().await;
    let broker = provider.broker(&[]).await;
    let browser = secured(&broker, &[("sasl.enabled.mechanisms", "OAUTHBEARER")]).await;
    let token = provider.token("carol");
    let (unsigned, _) = token.rsplit_once('.').expect("a signature");
    assert_eq!(browser.post("/login", &[("token", &format!("{unsigned}.AAAA"))]).await.status, 401);
    let page = browser.submit("/login", &[("token", &token), ("next", "topics")]).await;
    assert!(page.contains("carol") && !page.contains(&token));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_needs_certificates_gets_an_explanation_and_no_page() {
    let broker = TestBroker::in_memory().await;
    let browser = start(&broker.address().to_string(), &[("http.authentication", "required")]).await;
    assert_eq!(browser.get("/topics").await.status, 303);
    assert!(browser.post("/login", &[("user", "a"), ("password", "b")]).await.text.contains("Login is not possible"));
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_assets_and_redirects_stay_under_the_path_prefix() {
    let broker = TestBroker::in_memory().await;
    let browser = start(&broker.address().to_string(), &[("path.prefix", "kafka/")]).await;
    let page = browser.post("/create-topic", &[("name", "orders")]).await;
    assert!(page.header("location") == "/kafka/topics/orders" && page.header("set-cookie").contains("Path=/kafka/;"));
    let html = browser.html("/topics/orders").await;
    assert_eq!(html.matches("=\"/").count(), 1, "only <base> is absolute: {html}");
    let script = html.split("<script src=\"").nth(1).and_then(|rest| rest.split('"').next()).expect("a script");
    assert!(browser.get(&format!("/{script}")).await.header("cache-control").contains("immutable"));
    assert_eq!(browser.get("").await.header("location"), "/kafka/");
}
