//! The HTTP side of requests to a provider: headers, redirects, proxies and error responses.

use super::mock::{Mock, redirect, response};
use super::*;

type Options = BTreeMap<String, String>;

async fn read_keys(url: &str, options: &Options) -> Result<(), String> {
    Keys::new(source(url, options, &Disk::memory()), KEY_TIMES).read().await
}

async fn get_token(url: &str, options: &Options) -> Result<String, String> {
    tokens_from(url, options, "alice-secret", &Clock::system()).get().await.map_err(|error| error.to_string())
}

/// Serves both keys and a token at `/new`, and redirects from `/old` with the status 302.
async fn moved_provider(authority: Option<&Authority>) -> Mock {
    let key = SigningKey::ec("a");
    let (keys, token) = (jwk_set(&[&key]), format!(r#"{{"access_token":"{}"}}"#, key.sign(r#"{"exp":99999999999}"#)));
    Mock::start(authority, move |head| match head {
        _ if !head.contains("user-agent: vltava/") => response(403, ""),
        _ if head.contains(" /old ") => redirect(302, "/new"),
        _ if head.starts_with("post") && head.contains("\nauthorization: basic") => response(200, &token),
        _ => response(200, &keys),
    })
    .await
}

async fn redirecting_to(authority: Option<&Authority>, target: String) -> Mock {
    Mock::start(authority, move |_| redirect(307, &target)).await
}

#[tokio::test]
async fn requests_have_a_user_agent_and_follow_redirects_within_the_origin() {
    let provider = moved_provider(None).await;
    for path in ["/new", "/old"] {
        assert_eq!(read_keys(&provider.url(path), &Options::new()).await, Ok(()));
        get_token(&provider.url(path), &Options::new()).await.expect("a token");
    }
}

#[tokio::test]
async fn credentials_do_not_follow_a_redirect_to_another_origin() {
    let authority = Authority::default();
    let other = moved_provider(Some(&authority)).await;
    let configured = redirecting_to(Some(&authority), other.url("/new")).await;
    let (key, chain) = authority.issue("alice");
    let mut options = trusting(&authority);
    options.extend([("ssl.keystore.key".to_owned(), key), ("ssl.keystore.certificate.chain".to_owned(), chain)]);

    let error = get_token(&configured.url("/token"), &options).await.expect_err("another port is another origin");
    assert!(error.contains("another origin") && error.contains(&other.url("/new")), "{error}");
    assert_eq!((configured.requests().len(), other.requests().len()), (1, 0));

    assert_eq!(read_keys(&configured.url("/keys"), &options).await, Ok(()));
    assert!(configured.requests()[1].ends_with("client certificate"));
    assert!(!other.requests()[0].ends_with("client certificate"));
}

#[tokio::test]
async fn redirect_may_lead_from_http_to_https_but_not_back() {
    let authority = Authority::default();
    let (plain, secure) = (moved_provider(None).await, moved_provider(Some(&authority)).await);
    let upgrade = redirecting_to(None, secure.url("/new")).await;
    assert_eq!(read_keys(&upgrade.url("/"), &trusting(&authority)).await, Ok(()));

    let downgrade = redirecting_to(Some(&authority), plain.url("/new")).await;
    let error = read_keys(&downgrade.url("/"), &trusting(&authority)).await.expect_err("a downgrade");
    assert!(error.contains("must lead to https"), "{error}");
    assert!(plain.requests().is_empty());
}

#[tokio::test]
async fn redirect_loop_ends() {
    let provider = redirecting_to(None, "/again".to_owned()).await;
    let error = read_keys(&provider.url("/"), &Options::new()).await.expect_err("a loop");
    assert!(error.contains("too many redirects"), "{error}");
    assert_eq!(provider.requests().len(), 6);
}

fn through(proxy: &Mock, scheme: &str, mut options: Options) -> Options {
    let port = proxy.port.to_string();
    for (name, value) in [("Host", "127.0.0.1"), ("Port", &port), ("User", "user"), ("Password", "password")] {
        options.insert(format!("{scheme}.proxy{name}"), value.to_owned());
    }
    options.insert("http.nonProxyHosts".to_owned(), String::new());
    options
}

#[tokio::test]
async fn https_is_tunneled_through_the_proxy() {
    let authority = Authority::default();
    let provider = moved_provider(Some(&authority)).await;
    let proxy = Mock::start(None, |_| "HTTP/1.1 200 Connection established\r\n\r\n".to_owned()).await;
    let options = through(&proxy, "https", trusting(&authority));
    assert_eq!(read_keys(&provider.url("/new"), &options).await, Ok(()));
    get_token(&provider.url("/new"), &options).await.expect("a token");
    assert_eq!(proxy.requests().len(), 2);
    for head in proxy.requests() {
        assert!(head.starts_with("connect ") && head.contains("\nproxy-authorization: basic"), "{head}");
        assert!(!head.contains("\nauthorization"), "{head}");
    }
    assert!(provider.requests().iter().all(|head| !head.contains("proxy-authorization")));
}

#[tokio::test]
async fn http_is_sent_to_the_proxy() {
    let (provider, proxy) = (moved_provider(None).await, moved_provider(None).await);
    assert_eq!(read_keys(&provider.url("/new"), &through(&proxy, "http", Options::new())).await, Ok(()));
    assert!(proxy.requests()[0].starts_with(&format!("get {} ", provider.url("/new"))));
    assert!(provider.requests().is_empty());
}

#[tokio::test]
async fn token_error_has_the_description_and_a_remedy_that_fits() {
    for (body, ending) in [
        (
            r#"{"error":"invalid_scope","error_description":"No\nscope"}"#,
            "invalid_scope (No scope); check sasl.oauthbearer.scope",
        ),
        (
            r#"{"error":"invalid_client","error_description":"Not alice-secret"}"#,
            "(Not [hidden]); check the client id and secret",
        ),
        (r#"{"error":"unsupported_grant_type"}"#, "400: unsupported_grant_type"),
        ("<html>", "status 400"),
    ] {
        let provider = Mock::start(None, move |_| response(400, body)).await;
        let error = get_token(&provider.url("/"), &Options::new()).await.expect_err("status 400");
        assert!(error.ends_with(ending), "{error}");
    }
}
