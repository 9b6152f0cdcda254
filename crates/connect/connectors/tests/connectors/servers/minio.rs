//! One MinIO server for all tests of this binary, with a bucket for each test.

use std::collections::BTreeMap;
use std::process::Child;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::{ObjectStore, ObjectStoreExt, RetryConfig};

use super::supervisor;

pub const ACCESS_KEY: &str = "tester";
pub const SECRET_KEY: &str = "test-secret";
const BUCKETS: u32 = 20;

/// MinIO adopts the directories that exist at its start as buckets.
const START: &str = r#"
for number in $(seq "$3"); do mkdir -p "data/bucket-$number"; done
MINIO_UPDATE=off MINIO_BROWSER=off MINIO_ROOT_USER=$4 MINIO_ROOT_PASSWORD=$5 \
  "$1" --certs-dir certs server data --address "127.0.0.1:$2" >log 2>&1 &
"#;

/// An empty bucket.
pub struct Bucket {
    pub url: String,
    pub name: String,
    client: AmazonS3,
}

impl Bucket {
    /// If MinIO is not installed, it reports the test as skipped and returns `None`.
    pub async fn create() -> Option<Bucket> {
        static SERVER: OnceLock<Option<(u16, Child)>> = OnceLock::new();
        static COUNT: AtomicU32 = AtomicU32::new(1);
        let Some((port, _)) = SERVER.get_or_init(start) else {
            testkit::skipped("MinIO is not installed (conda-forge's package minio-server)");
            return None;
        };
        let url = format!("http://127.0.0.1:{port}");
        let name = format!("bucket-{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let builder = AmazonS3Builder::new().with_endpoint(&url).with_allow_http(true).with_bucket_name(&name);
        let client = builder
            .with_access_key_id(ACCESS_KEY)
            .with_secret_access_key(SECRET_KEY)
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .build()
            .unwrap();
        let ready = async {
            while client.list_with_delimiter(None).await.is_err() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(testkit::DEADLINE, ready).await.expect("MinIO did not start");
        Some(Bucket { url, name, client })
    }

    /// All objects by name.
    pub async fn objects(&self) -> BTreeMap<String, Bytes> {
        let mut objects = BTreeMap::new();
        for object in self.client.list(None).try_collect::<Vec<_>>().await.unwrap() {
            let content = self.client.get(&object.location).await.unwrap().bytes().await.unwrap();
            objects.insert(object.location.to_string(), content);
        }
        objects
    }
}

fn start() -> Option<(u16, Child)> {
    let (program, port) = (supervisor::find("minio")?, testkit::free_port());
    Some((port, supervisor::start(START, &[&program, &port.to_string(), &BUCKETS.to_string(), ACCESS_KEY, SECRET_KEY])))
}
