//! A directory against the simulated store, and the HTTP clients against scripted responses. `interop/stores` has
//! the tests with real servers.

mod credentials;

use std::time::Duration;

use runtime::Random;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::*;

/// It is valid Base64, as Azure requires.
const SECRET: &str = "s3cretAA";

fn directory(prefix: &str) -> (tempfile::TempDir, Store) {
    let root = tempfile::tempdir().unwrap();
    let bucket = format!("{}/a bucket%20", root.path().display());
    (root, Store::open(&StoreConfig::new(StoreProvider::File, &bucket, prefix)).unwrap())
}

/// Sends generated requests, and returns their results.
async fn transcript(store: &Store, seed: u64) -> Vec<String> {
    fn shown<T: fmt::Debug>(result: Result<T>) -> String {
        format!("{:?}", result.map_err(|error| error.kind()))
    }
    let (random, mut results) = (Random::seeded(seed), Vec::new());
    let below = |limit: u64| random.next_u64() % limit;
    for _ in 0..200 {
        let name = ["x", "a/x", "a/b/x", "a-b/x", "ab/x y", "a/t+0=%2F"][below(6) as usize];
        let content = Bytes::copy_from_slice(&random.next_16()[..below(17) as usize]);
        results.push(match below(7) {
            0 => shown(store.put(name, content).await),
            1 => shown(store.create(name, content).await),
            2 => shown(store.get(name, 12).await),
            3 => shown(store.get_range(name, below(8)..below(16)).await),
            4 => shown(store.size(name).await),
            5 => shown(store.list(["", "a", "a/b/", "none"][below(4) as usize]).await),
            _ => shown(store.delete(name).await),
        });
    }
    results
}

#[tokio::test]
async fn a_directory_and_the_simulated_store_give_the_same_results() {
    for (seed, prefix) in [(1, ""), (2, "p/q/"), (3, "p/no-slash-")] {
        let (_root, real) = directory(prefix);
        let simulated = Simulated::instant().store();
        for (found, expected) in transcript(&real, seed).await.iter().zip(transcript(&simulated, seed).await) {
            assert_eq!(*found, expected, "prefix {prefix}");
        }
        assert_eq!(real.stats(), simulated.stats());
        assert_eq!(real.list_directories("").await.unwrap(), ["a", "a-b", "ab"]);
        for name in ["", "../x", "a//x", "/x", "x/"] {
            assert!(real.put(name, Bytes::new()).await.is_err(), "{name}");
        }
    }
}

#[tokio::test]
async fn other_users_cannot_read_the_backup_in_a_directory() {
    use std::os::unix::fs::MetadataExt;
    let (root, store) = directory("p-");
    store.put("vltava/0/metadata/1", Bytes::new()).await.unwrap();
    assert_eq!(root.path().join("a bucket%20/p-vltava").metadata().unwrap().mode() & 0o077, 0);
    store.make_private("orders-id/0/segment").await.unwrap();
    assert_eq!(root.path().join("a bucket%20/p-orders-id").metadata().unwrap().mode() & 0o077, 0);
}

#[tokio::test]
async fn a_file_with_an_invalid_name_is_named_with_its_remedy() {
    let (root, store) = directory("");
    store.put("x", Bytes::new()).await.unwrap();
    let path = |name: &str| root.path().join("a bucket%20").join(name);
    std::fs::hard_link(path("x"), path("odd\tname")).unwrap();
    let error = store.list("").await.unwrap_err().to_string();
    assert!(error.contains("odd") && error.ends_with("rename or delete that file"), "{error}");
}

#[tokio::test]
async fn a_listing_spans_pages() {
    let (root, store) = directory("");
    store.put("first", Bytes::new()).await.unwrap();
    let path = |name: &str| root.path().join("a bucket%20").join(name);
    (0..2000).for_each(|number| std::fs::hard_link(path("first"), path(&number.to_string())).unwrap());
    assert_eq!(store.list("").await.unwrap().len(), 2001);
}

#[tokio::test]
async fn faults_repeat_with_the_seed() {
    let run = async |seed| {
        let bucket = Simulated::new(seed, |_| async {});
        bucket.set_faults(Faults::all());
        transcript(&bucket.store(), 0).await
    };
    assert_eq!(run(1).await, run(1).await);
    assert_ne!(run(1).await, run(2).await);
}

#[tokio::test]
async fn a_failure_lasts_until_the_same_operation_succeeds() {
    let bucket = Simulated::instant();
    let store = bucket.store_for(1);
    bucket.set_reachable(1, false);
    assert!(store.put("x", Bytes::new()).await.is_err() && bucket.store().list("").await.unwrap().is_empty());
    bucket.set_reachable(1, true);
    assert!(store.list("").await.is_ok() && store.failure().is_some());
    assert!(store.put("x", Bytes::new()).await.is_ok() && store.failure().is_none());
}

#[tokio::test]
async fn an_upload_is_invisible_until_it_is_finished() {
    let (_root, store) = directory("");
    let content = Bytes::from(Vec::from_iter(0..251u8).repeat(3 * PART_BYTES / 250));
    for length in [0, PART_BYTES, PART_BYTES + 1, 3 * PART_BYTES] {
        let mut upload = store.upload("x");
        upload.write(content.slice(..length / 7)).await.unwrap();
        upload.write(content.slice(length / 7..length)).await.unwrap();
        assert_eq!(store.list("").await.unwrap(), []);
        tokio::spawn(upload.finish()).await.unwrap().unwrap();
        assert!(store.get("x", u64::MAX).await.unwrap() == content[..length], "{length}");
        store.delete("x").await.unwrap();
    }
}

/// A store on the loopback address that sends `response` to every request. With `None`, it never responds.
async fn scripted(provider: StoreProvider, response: Option<String>) -> Store {
    scripted_after(0, provider, response).await
}

/// The same, but the server closes its first connections without a response.
async fn scripted_after(closed: usize, provider: StoreProvider, response: Option<String>) -> Store {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut config = StoreConfig::new(provider, "bucket", "");
    config.endpoint = Some(format!("http://{}", listener.local_addr().unwrap()));
    (config.access_key_id, config.session_token) = (Some("id".to_owned()), Some(SECRET.to_owned()));
    config.secret_access_key = (provider != StoreProvider::Google).then(|| SECRET.to_owned());
    (config.uses_environment, config.retries) = (false, 0);
    config.timeout = Duration::from_millis(if response.is_some() { 60_000 } else { 20 });
    tokio::spawn(async move {
        let Some(response) = response else { return std::future::pending::<()>().await };
        for _ in 0..closed {
            drop(listener.accept().await.unwrap());
        }
        loop {
            let (mut lines, mut length) = (BufReader::new(listener.accept().await.unwrap().0).lines(), 0);
            while let Some(line) = lines.next_line().await.ok().flatten().filter(|line| !line.is_empty()) {
                length = line.strip_prefix("content-length: ").map_or(length, |it| it.parse().unwrap());
            }
            let _ = lines.get_mut().read_exact(&mut vec![0; length]).await;
            let _ = lines.get_mut().write_all(response.as_bytes()).await;
        }
    });
    Store::open(&config).unwrap()
}

fn response(status: u16, body: &str, missing_bytes: usize) -> Option<String> {
    let headers = "connection: close\r\netag: 1\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT";
    Some(format!("HTTP/1.1 {status} X\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}", body.len() + missing_bytes))
}

#[tokio::test]
async fn errors_have_a_kind_and_a_remedy_but_no_secret() {
    use ErrorKind::{Denied, Misconfigured, NotFound, Unavailable};
    let error =
        |status, code| response(status, &format!("<Error><Code>{code}</Code><Token>{SECRET}</Token></Error>"), 0);
    for provider in [StoreProvider::S3, StoreProvider::Google, StoreProvider::Azure] {
        for (response, kind, text) in [
            (error(404, "NoSuchKey"), NotFound, "bucket/x"),
            (error(404, "NoSuchBucket"), Misconfigured, "create the bucket"),
            (error(400, "ExpiredToken"), Denied, "session.token"),
            (error(403, "AccessDenied"), Denied, "allow these credentials"),
            (error(503, "SlowDown"), Unavailable, "rate limits"),
            (response(404, "from a proxy", 0), Misconfigured, "endpoint"),
            (response(301, "", 0), Misconfigured, "region"),
            (response(200, "truncated", 1), Unavailable, "network"),
            (None, Unavailable, "network"),
        ] {
            let error = scripted(provider, response).await.get("x", 100).await.unwrap_err();
            assert!(error.kind() == kind && error.to_string().contains(text), "{provider:?}, {text}: {error:?}");
            assert!(!format!("{error:?}").contains(SECRET));
        }
    }
}

#[tokio::test]
async fn a_listing_leaves_out_folder_markers_and_invalid_names() {
    let keys = ["a/", "a/b/", "a//x", "a/../x", "a/&#x1;", "a/x&amp;&#34;", "a/y"];
    let prefixes = ["a//", "a/b/", "a/./"];
    let s3 = [
        keys.map(|key| {
            format!(
                "<Contents><Key>{key}</Key><Size>0</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            )
        })
        .concat(),
        prefixes.map(|prefix| format!("<CommonPrefixes><Prefix>{prefix}</Prefix></CommonPrefixes>")).concat(),
    ];
    let s3 = format!("<ListBucketResult><Prefix>a/</Prefix>{}</ListBucketResult>", s3.concat());
    let properties = "<Properties><Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified>\
        <Content-Length>0</Content-Length><Content-Type>text/plain</Content-Type></Properties>";
    let azure = [
        keys.map(|key| format!("<Blob><Name>{key}</Name>{properties}</Blob>")).concat(),
        prefixes.map(|prefix| format!("<BlobPrefix><Name>{prefix}</Name></BlobPrefix>")).concat(),
    ];
    let azure = format!("<EnumerationResults><Blobs>{}</Blobs></EnumerationResults>", azure.concat());

    for (provider, listing) in [(StoreProvider::S3, &s3), (StoreProvider::Google, &s3), (StoreProvider::Azure, &azure)]
    {
        let store = scripted(provider, response(200, listing, 0)).await;
        let names = Vec::from_iter(store.list("a").await.unwrap().into_iter().map(|object| object.name));
        assert_eq!(names, ["a/x&\"", "a/y"], "{provider:?}");
        assert_eq!(store.list_directories("a").await.unwrap(), ["a/b"], "{provider:?}");
    }
}

#[tokio::test]
async fn each_page_of_a_listing_has_its_own_timeout() {
    const PAGES: usize = 5;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut config = StoreConfig::new(StoreProvider::S3, "bucket", "");
    config.endpoint = Some(format!("http://{}", listener.local_addr().unwrap()));
    (config.access_key_id, config.secret_access_key) = (Some("id".to_owned()), Some(SECRET.to_owned()));
    (config.uses_environment, config.retries, config.timeout) = (false, 0, Duration::from_secs(3600));
    let delay = config.timeout / 2;
    tokio::spawn(async move {
        for page in (1..=PAGES).cycle() {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
            // The clock is paused only for the jump, because a paused one would also skip the waits for the socket.
            tokio::time::pause();
            tokio::time::advance(delay).await;
            tokio::time::resume();
            let content = match page {
                PAGES => "<CommonPrefixes><Prefix>a/</Prefix></CommonPrefixes>".to_owned(),
                _ => format!("<NextContinuationToken>{page}</NextContinuationToken>"),
            };
            let listing = response(200, &format!("<ListBucketResult>{content}</ListBucketResult>"), 0).unwrap();
            lines.get_mut().write_all(listing.as_bytes()).await.unwrap();
        }
    });

    let store = Store::open_on(&config, Handle::current()).unwrap();
    assert_eq!(store.list("").await.unwrap(), []);
    assert_eq!(store.list_directories("").await.unwrap(), ["a"]);
}

#[tokio::test]
async fn a_listing_fails_if_the_server_repeats_a_page() {
    let listing = "<ListBucketResult><NextContinuationToken>1</NextContinuationToken></ListBucketResult>";
    let error = scripted(StoreProvider::S3, response(200, listing, 0)).await.list("").await.unwrap_err();
    assert!(error.problem().contains("the same page"), "{error}");
}

#[tokio::test]
async fn a_404_without_a_code_does_not_count_as_a_deletion() {
    assert!(scripted(StoreProvider::S3, response(404, "from a proxy", 0)).await.delete("x").await.is_err());
}

#[tokio::test]
async fn an_upload_cannot_finish_after_a_failed_write() {
    // This response is valid for a PUT, but not for the start of a multipart upload.
    let mut upload = scripted(StoreProvider::S3, response(200, "", 0)).await.upload("x");
    assert!(upload.write(vec![0; PART_BYTES + 1].into()).await.is_err());
    assert!(upload.finish().await.is_err());
}

#[tokio::test]
async fn the_check_passes_a_directory_and_finds_a_server_that_accepts_everything() {
    let failed = |steps: Vec<Step>| Vec::from_iter(steps.iter().filter(|it| it.result.is_err()).map(|it| it.name));
    let (_root, store) = directory("");
    assert_eq!(failed(store.check().await), [""; 0]);
    assert_eq!(store.list("").await.unwrap(), []);
    let careless = scripted(StoreProvider::S3, response(200, "", 0)).await;
    assert_eq!(failed(careless.check().await), ["read", "list", "conditional write", "multipart upload", "delete"]);
}

#[tokio::test]
async fn the_check_repeats_a_conditional_write_whose_connection_was_closed() {
    let store = scripted_after(5, StoreProvider::S3, response(412, "", 0)).await;
    store.race("name").await.unwrap();
}

#[test]
fn costly_settings_give_warnings() {
    let mut config = StoreConfig::new(StoreProvider::S3, "bucket", "");
    let count = |config: &StoreConfig, version| check::cost_warnings(config, version, None).len();
    assert_eq!([None, Some("null"), Some("3sL4kqtJ")].map(|it| count(&config, it)), [0, 0, 1]);
    config.options.insert("server_side_encryption".to_owned(), "aws:kms".to_owned());
    assert_eq!(count(&config, None), 1);
    config.options.insert("aws_sse_bucket_key_enabled".to_owned(), "true".to_owned());
    assert_eq!(count(&config, None), 0);
    assert_eq!(count(&StoreConfig::new(StoreProvider::Google, "bucket", ""), None), 1);
}

#[test]
fn denied_part_of_an_azure_batch_is_not_a_network_error() {
    let text = "Bulk delete request failed for key a/b: This request is not authorized (code: 403)";
    let error = object_store::Error::Generic { store: "MicrosoftAzure", source: text.into() };
    let config = StoreConfig::new(StoreProvider::Azure, "container", "");
    assert_eq!(error::explain(&config, Operation::Delete, "cannot delete", &error).kind(), ErrorKind::Denied);
}
