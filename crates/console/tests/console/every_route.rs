//! Walks the table of routes, so that a new page is covered without a test of its own.

use console::RouteKind;
use reqwest::{Method, RequestBuilder};
use testkit::TestBroker;

use crate::support::{Browser, open, secured};

/// The name of the topic, group, subject and connector that the requests address.
const TARGET: &str = "target";

/// The values of all forms, so that most requests get as far as the cluster.
const FIELDS: &[(&str, &str)] =
    &[("confirm", TARGET), ("name", "created"), ("partitions", "5"), ("key", "retention.ms"), ("value", "1")];

/// A request for each route, with the route's description.
fn requests(browser: &Browser) -> Vec<(RouteKind, String, RequestBuilder)> {
    let request = |(kind, pattern): (RouteKind, &str)| {
        let segments = pattern.split('/').map(|segment| match segment {
            "{partition}" | "{offset}" | "{task}" => "0",
            "{version}" | "{node}" | "{id}" => "1",
            _ if segment.starts_with('{') => TARGET,
            _ => segment,
        });
        let path = segments.collect::<Vec<_>>().join("/");
        let request =
            if kind == RouteKind::Get { browser.request(Method::GET, &path) } else { browser.form(&path, FIELDS) };
        (kind, format!("{kind:?} {path}"), request)
    };
    console::routes().into_iter().map(request).collect()
}

#[tokio::test]
async fn every_route_needs_a_login() {
    let broker = TestBroker::secured_with(&[]).await;
    let browser = secured(&broker, &[]).await;
    for (_, route, request) in requests(&browser) {
        let page = browser.send(request).await;
        assert!(page.status == 303 && page.header("location").starts_with("/login"), "{route}: {page:?}");
        assert!(page.header("content-security-policy").starts_with("default-src 'none'; script-src 'self';"));
        assert_eq!([page.header("x-content-type-options"), page.header("cache-control")], ["nosniff", "no-store"]);
    }
}

#[tokio::test]
async fn read_only_mode_rejects_every_change_of_a_super_user() {
    let broker = TestBroker::secured_with(&[]).await;
    let admin = secured(&broker, &[("read.only", "true")]).await.login("admin").await;
    for (_, route, request) in requests(&admin).into_iter().filter(|(kind, ..)| *kind == RouteKind::Change) {
        let page = admin.send(request).await;
        assert!(page.status == 403 && page.text.contains("read-only"), "{route}: {page:?}");
    }
}

#[tokio::test]
async fn every_route_rejects_other_sites() {
    let (_broker, browser) = open().await;
    for (name, value) in [
        ("origin", "http://other.invalid"),
        ("origin", "null"),
        ("host", "rebound.invalid"),
        ("sec-fetch-site", "cross-site"),
        ("sec-fetch-site", "same-site"),
    ] {
        for (_, route, request) in requests(&browser) {
            let page = browser.send(request.header(name, value)).await;
            assert!(page.status == 403 && page.header("access-control-allow-origin").is_empty(), "{route}: {name}");
        }
    }
}
