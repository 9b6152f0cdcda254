//! Tests with providers that respond normally, time out, send invalid responses or rotate their keys.

#[path = "providers/http.rs"]
mod http;
#[path = "providers/mock.rs"]
mod mock;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use oauth::{
    ClientCredentials, Endpoint, EndpointTimes, Grant, KeyTimes, Keys, Location, RenewalTimes, Source, Tokens,
};
use runtime::{Clock, Disk, Random};
use testkit::{Authority, IdentityProvider, SigningKey, jwk_set};

const KEY_TIMES: KeyTimes = KeyTimes {
    refresh: Duration::from_secs(3_600),
    backoff: Duration::from_millis(1),
    backoff_max: Duration::from_secs(1),
};
const RENEWAL_TIMES: RenewalTimes = RenewalTimes {
    window_factor: 0.8,
    window_jitter: 0.0,
    least_use: Duration::ZERO,
    buffer: Duration::ZERO,
    backoff: Duration::from_millis(1),
    backoff_max: Duration::from_millis(100),
};

fn source(url: &str, options: &BTreeMap<String, String>, disk: &Disk) -> Source {
    let location = Location::parse(url).expect("an address");
    Source::new(&location, options, disk, EndpointTimes::default()).expect("the options fit")
}

fn trusting(authority: &Authority) -> BTreeMap<String, String> {
    BTreeMap::from([("ssl.truststore.certificates".to_owned(), authority.certificate())])
}

#[tokio::test]
async fn keys_are_read_only_from_a_trusted_provider() {
    let authority = Authority::default();
    let provider = IdentityProvider::encrypted(&authority).await;
    let token = provider.token("alice");
    let keys = |authority: &Authority| {
        Keys::new(source(&provider.keys_url(), &trusting(authority), &Disk::memory()), KEY_TIMES)
    };
    let known = keys(&authority);
    assert!(known.now().may_lack_key_of(&token), "none yet");
    known.read().await.expect("they are there");
    assert!(!known.now().may_lack_key_of(&token));
    let untrusted = keys(&Authority::default()).read().await.expect_err("the CA is not trusted");
    assert!(untrusted.contains("certificate"), "{untrusted}");
}

#[tokio::test]
async fn invalid_response_keeps_the_old_keys() {
    let provider = IdentityProvider::start().await;
    let keys = Keys::new(source(&provider.keys_url(), &BTreeMap::new(), &Disk::memory()), KEY_TIMES);
    keys.read().await.expect("they are there");
    let token = provider.token("alice");
    for nonsense in ["", "{}", r#"{"keys":7}"#, &"x".repeat(2 << 20)] {
        provider.answer_instead(Some(nonsense));
        keys.read().await.expect_err("no keys");
        assert!(!keys.now().may_lack_key_of(&token), "the old ones are still there");
    }
}

#[tokio::test]
async fn withdrawn_keys_are_dropped() {
    let provider = IdentityProvider::start().await;
    let keys = Keys::new(source(&provider.keys_url(), &BTreeMap::new(), &Disk::memory()), KEY_TIMES);
    for withdrawn in [r#"{"keys":[]}"#, r#"{"keys":[{"kty":"oct","k":"AAAA"}]}"#] {
        provider.answer_instead(None);
        keys.read().await.expect("they are there");
        provider.answer_instead(Some(withdrawn));
        assert!(keys.read().await.expect_err("no keys").contains("no signing key"));
        assert!(keys.now().may_lack_key_of(&provider.token("alice")));
    }
}

#[tokio::test]
async fn keys_in_a_file_are_read_again() {
    let (disk, first, second) = (Disk::memory(), SigningKey::ec("a"), SigningKey::ec("b"));
    let path = std::path::Path::new("/keys.json");
    disk.create_dir_all(std::path::Path::new("/")).expect("made");
    let keys = Keys::new(source("file:///keys.json", &BTreeMap::new(), &disk), KEY_TIMES);
    for key in [&first, &second] {
        disk.write_replacing(path, jwk_set(&[key]).as_bytes()).expect("written");
        keys.read().await.expect("they are there");
        assert!(!keys.now().may_lack_key_of(&key.sign("{}")));
    }
    assert!(keys.now().may_lack_key_of(&first.sign("{}")), "it is no longer in the file");
}

/// A new key is found immediately, but any number of tokens with unknown keys causes only rate-limited requests.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refreshes_for_unknown_keys_are_rate_limited() {
    let provider = IdentityProvider::start().await;
    let source = source(&provider.keys_url(), &BTreeMap::new(), &Disk::memory());
    let keys = Arc::new(Keys::new(source, KEY_TIMES).least_between(Duration::from_millis(200)));
    let reading = tokio::spawn({
        let keys = keys.clone();
        async move { keys.keep_current().await }
    });
    keys.hear_of_unknown().await;
    provider.change_key(SigningKey::ec("second"));
    let token = provider.token("alice");
    let mut waiting = Vec::new();
    for _ in 0..500 {
        let keys = keys.clone();
        waiting.push(tokio::spawn(async move { keys.hear_of_unknown().await }));
    }
    for one in waiting {
        one.await.expect("no panic");
    }
    while keys.now().may_lack_key_of(&token) {
        keys.hear_of_unknown().await;
    }
    assert!(provider.asked_for_keys() < 10, "{}", provider.asked_for_keys());
    reading.abort();
}

fn tokens(provider: &IdentityProvider, secret: &str, clock: &Clock) -> Tokens {
    tokens_from(&provider.tokens_url(), &BTreeMap::new(), secret, clock)
}

fn tokens_from(url: &str, options: &BTreeMap<String, String>, secret: &str, clock: &Clock) -> Tokens {
    let Location::Web(uri) = Location::parse(url).expect("an address") else { panic!("a file") };
    let credentials =
        ClientCredentials { id: "alice".to_owned(), secret: secret.to_owned(), scope: None, encodes_header: false };
    let endpoint = Endpoint::new(&uri, options, &Disk::memory(), EndpointTimes::default()).expect("it fits");
    Tokens::new(Grant::Credentials(endpoint, credentials), RENEWAL_TIMES, clock.clone(), Random::seeded(1))
}

#[tokio::test]
async fn token_is_cached_and_renewed_before_it_expires() {
    let provider = IdentityProvider::start().await;
    let clock = Clock::manual(Clock::system().now_ms());
    let tokens = tokens(&provider, "alice-secret", &clock);
    let (first, same) = tokio::join!(tokens.get(), tokens.get());
    assert_eq!(first.expect("a token"), same.expect("the same"));
    assert_eq!(provider.asked_for_tokens(), 1);

    clock.advance(Duration::from_secs(3_000));
    provider.answer_instead(Some("nonsense"));
    tokens.get().await.expect("the old one is still valid");
    tokens.get().await.expect("the old token is used until the next attempt");
    assert_eq!(provider.asked_for_tokens(), 2);
    clock.advance(Duration::from_secs(700));
    tokens.get().await.expect_err("it has expired");
    provider.answer_instead(None);
    provider.set_lifetime(Duration::from_secs(10_000));
    tokens.get().await.expect("a new one");
}

#[tokio::test]
async fn outage_delays_a_renewal_only_briefly_and_yields_no_expired_token() {
    let provider = IdentityProvider::start().await;
    let clock = Clock::manual(Clock::system().now_ms());
    let Ok(Location::Web(uri)) = Location::parse(&provider.tokens_url()) else { panic!("no URL") };
    let credentials = ClientCredentials {
        id: "alice".to_owned(),
        secret: "alice-secret".to_owned(),
        scope: None,
        encodes_header: false,
    };
    let endpoint = Endpoint::new(&uri, &BTreeMap::new(), &Disk::memory(), EndpointTimes::default()).expect("valid");
    let times = RenewalTimes { backoff_max: Duration::from_secs(60), ..RENEWAL_TIMES };
    let tokens = Tokens::new(Grant::Credentials(endpoint, credentials), times, clock.clone(), Random::seeded(1));
    let first = tokens.get().await.expect("a token");
    let end_ms = security::jwt::expires_at_ms(&first).expect("a JWT");
    let advance_to = |left_ms: i64| clock.advance(Duration::from_millis((end_ms - left_ms - clock.now_ms()) as u64));

    drop(provider);
    tokio::time::pause();
    let start = tokio::time::Instant::now();
    advance_to(60_000);
    assert_eq!(tokens.get().await.as_ref(), Ok(&first));
    assert!(start.elapsed() < Duration::from_secs(6));
    advance_to(1_000);
    assert_eq!(tokens.get().await.as_ref(), Ok(&first));
    advance_to(0);
    tokens.get().await.expect_err("the token has expired");
}

#[tokio::test]
async fn wrong_secret_is_reported_without_showing_it() {
    let provider = IdentityProvider::start().await;
    let refused = tokens(&provider, "guess", &Clock::system()).get().await.expect_err("refused");
    assert!(refused.is_final && refused.to_string().contains("invalid_client"), "{refused}");
    assert!(!refused.to_string().contains("guess"));
    assert_eq!(provider.asked_for_tokens(), 1, "it is not asked again");
}

#[test]
fn a_trust_store_has_a_size_limit() {
    let (disk, path) = (Disk::memory(), "/ca.pem");
    disk.create_dir_all(std::path::Path::new("/")).expect("made");
    disk.write_replacing(std::path::Path::new(path), &vec![b'\n'; tls::store::MAX_STORE_BYTES + 1]).expect("written");
    let Location::Web(uri) = Location::parse("https://id.test/token").expect("an address") else { panic!("a file") };
    let options = BTreeMap::from([("ssl.truststore.location".to_owned(), path.to_owned())]);
    let error = Endpoint::new(&uri, &options, &disk, EndpointTimes::default()).expect_err("it is too large");
    assert!(error.contains("larger than the limit of 16777216 bytes"), "{error}");
}
