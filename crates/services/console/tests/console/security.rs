//! The pages of SCRAM users, ACLs and quotas.
#![allow(clippy::unwrap_used, reason = "a helper fails its test by panicking")]

use http_server::encode_segment;
use serde_json::{Value, json};
use testkit::{TestBroker, eventually_eq};
use vltava_client::{Admin, AdminConfig};

use crate::support::{self, Browser, MARKUP};

async fn as_admin() -> (TestBroker, Browser) {
    let broker = TestBroker::secured_with(&[]).await;
    let browser = support::secured(&broker, &[]).await.login("admin").await;
    (broker, browser)
}

/// Waits until a list has this number of rows, because a broker learns of a change after the controller.
async fn rows(browser: &Browser, path: &str, field: &str, count: usize) -> Value {
    eventually_eq(path, async || browser.json(path).await[field].as_array().unwrap().len(), count).await;
    assert!(!browser.html(path).await.contains("<img"));
    browser.json(path).await[field].take()
}

/// The fields that have errors. The empty name is the form as a whole.
async fn wrong_fields(browser: &Browser, path: &str, fields: &[(&str, &str)]) -> Vec<String> {
    let page = browser.post(&format!("{path}?as=json"), fields).await;
    assert_eq!(page.status, 422, "{}", page.text);
    serde_json::from_str::<Value>(&page.text).unwrap()["form"]["errors"].as_object().unwrap().keys().cloned().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_is_created_gets_a_new_password_and_is_deleted() {
    let (broker, browser) = as_admin().await;
    let both = [("name", MARKUP), ("SCRAM-SHA-256", "true"), ("SCRAM-SHA-512", "true"), ("password", "first-pass")];
    let mistyped = [&both[..], &[("repeat", "other-pass"), ("iterations", "1")]].concat();
    assert_eq!(wrong_fields(&browser, "/security/create-user", &mistyped).await, ["iterations", "repeat"]);
    let html = browser.post("/security/create-user", &mistyped).await.text;
    assert!(html.contains("onerror") && !html.contains("<img") && !html.contains("-pass\""), "{html}");

    let form = [&both[..], &[("repeat", "first-pass")]].concat();
    browser.submit("/security/create-user", &form).await;
    assert_eq!(rows(&browser, "/security", "users", 1).await[0]["name"], MARKUP);
    assert_eq!(wrong_fields(&browser, "/security/create-user", &form).await, ["name"]);

    let path = format!("/security/users/{}", encode_segment(MARKUP));
    browser.submit(&path, &[("SCRAM-SHA-512", "true"), ("password", " new "), ("repeat", " new ")]).await;
    let only_512 = json!({"SCRAM-SHA-512": 4096});
    eventually_eq("one mechanism", async || browser.json(&path).await["user"]["credentials"].clone(), only_512).await;
    let mut client = support::client_of(&broker, MARKUP);
    (client.sasl_mechanism, client.sasl_password) = ("SCRAM-SHA-512".to_owned(), Some(" new ".to_owned().into()));
    Admin::new(AdminConfig::new(client)).unwrap().nodes().await.unwrap();

    assert_eq!(wrong_fields(&browser, &format!("{path}/delete"), &[("confirm", "other")]).await, ["confirm"]);
    browser.submit(&format!("{path}/delete"), &[("confirm", MARKUP)]).await;
    rows(&browser, "/security", "users", 0).await;
    assert_eq!(browser.get(&path).await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn acls_are_added_and_exactly_one_is_deleted() {
    let (_broker, browser) = as_admin().await;
    let choices = [("permission", "Allow"), ("resource_type", "Group"), ("pattern", "Prefixed")];
    let wrong = [("principal", "alice"), ("host", "10.0.0.0/99"), ("resource", "app*"), ("WRITE", "true")];
    let errors = wrong_fields(&browser, "/security/create-acl", &[&choices[..], &wrong].concat()).await;
    assert_eq!(errors, ["host", "operations", "principal", "resource"]);

    let acl = [&choices[..], &[("principal", "User:alice"), ("host", "*"), ("resource", MARKUP)]].concat();
    browser.submit("/security/create-acl", &[&acl[..], &[("READ", "true"), ("ALL", "true")]].concat()).await;
    rows(&browser, "/security/acls", "acls", 2).await;
    rows(&browser, "/security/acls?q=alice+read", "acls", 1).await;

    let delete = |more: &[(&'static str, &'static str)]| [&acl[..], more].concat();
    assert_eq!(browser.post("/security/delete-acl", &delete(&[("confirm", "User:alice")])).await.status, 400);
    assert_eq!(wrong_fields(&browser, "/security/delete-acl", &delete(&[("operation", "ALL")])).await, ["confirm"]);
    browser.submit("/security/delete-acl", &delete(&[("operation", "ALL"), ("confirm", "User:alice")])).await;
    assert_eq!(rows(&browser, "/security/acls", "acls", 1).await[0]["operation"], "READ");

    let bob = browser.login("bob").await;
    for path in ["/security", "/security/acls", "/security/quotas"] {
        assert_eq!(bob.get(path).await.status, 403, "{path}");
    }
    assert_eq!(bob.post("/security/create-acl", &delete(&[("ALL", "true")])).await.status, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_is_added_changed_and_deleted() {
    let (_broker, browser) = support::open().await;
    assert!(browser.html("/security/acls").await.contains("no authorizer"));
    let wrong = [("ip", "host"), ("connection_creation_rate", "0"), ("producer_byte_rate", "1")];
    let errors = wrong_fields(&browser, "/security/create-quota", &wrong).await;
    assert_eq!(errors, ["connection_creation_rate", "ip", "producer_byte_rate"]);

    let form = [("user-default", "true"), ("client-id", MARKUP), ("producer_byte_rate", "1.5 MiB")];
    browser.submit("/security/create-quota", &form).await;
    let quota = rows(&browser, "/security/quotas", "quotas", 1).await[0].take();
    assert_eq!(quota["limits"], json!({"producer_byte_rate": 1_572_864.0}));
    assert_eq!(wrong_fields(&browser, "/security/create-quota", &form).await, [""]);

    let path = format!("/{}", quota["link"].as_str().unwrap());
    assert!(browser.html(&path).await.contains("value=\"1572864\""));
    assert_eq!(wrong_fields(&browser, &path, &[]).await, [""]);
    browser.submit(&path, &[("request_percentage", "12.5")]).await;
    let changed = json!({"request_percentage": 12.5});
    eventually_eq("the new limit", async || browser.json(&path).await["quota"]["limits"].clone(), changed).await;

    assert_eq!(wrong_fields(&browser, &format!("{path}/delete"), &[]).await, ["confirm"]);
    browser.submit(&format!("{path}/delete"), &[("confirm", quota["name"].as_str().unwrap())]).await;
    rows(&browser, "/security/quotas", "quotas", 0).await;
}
