//! Tries every kind of request that a node sends, in a directory of its own.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use runtime::Random;
use tokio::time::Instant;

use crate::soft_delete::Kept;
use crate::{Backend, ErrorKind, Object, PART_BYTES, Result, Store, StoreConfig, StoreError, StoreProvider};

/// The number of requests whose median is reported.
const SAMPLES: usize = 5;
const SAMPLE_BYTES: usize = 64 << 10;
/// Some servers check the condition of a write without a lock.
const RACING_WRITERS: u8 = 4;

/// One step of [`Store::check`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Step {
    /// What was tried.
    pub name: &'static str,
    /// The latency, or why the step failed.
    pub result: Result<Duration>,
}

impl Store {
    /// Checks permissions and semantics, and measures latency. If nothing can be written, that is the only step.
    pub async fn check(&self) -> Vec<Step> {
        let random = Random::seeded(Random::system().next_u64());
        // The random name keeps concurrent checks apart.
        let directory = format!("vltava-check-{:016x}", random.next_u64());
        let names = ["small", "raced", "large"].map(|name| format!("{directory}/{name}"));
        let [small, raced, large] = &names;
        // `next_16` returns 16 random bytes.
        let content: Bytes = (0..SAMPLE_BYTES / 16).flat_map(|_| random.next_16()).collect();

        let write = timed("write", SAMPLES, || self.put(small, content.clone())).await;
        if write.result.is_err() {
            return vec![write];
        }

        let listed = [Object { name: small.clone(), size: SAMPLE_BYTES as u64 }];
        let read = || async {
            // The range is arbitrary. It lies inside the object, so that a store which ignores either bound fails.
            ensure(self.get_range(small, 7..5000).await? == content[7..5000], "a read returned other bytes")
        };
        let list = || async { ensure(self.list(&directory).await? == listed, "a listing lacks a new object") };
        vec![
            write,
            timed("read", SAMPLES, read).await,
            timed("list", SAMPLES, list).await,
            timed("conditional write", 1, || self.race(raced)).await,
            timed("multipart upload", 1, || self.upload_two_parts(large, &content)).await,
            timed("delete", 1, || self.delete_and_verify(&names)).await,
        ]
    }

    /// The settings of the bucket and of the client that cost money without need, as far as a client can see them.
    pub async fn cost_warnings(&self) -> Vec<&'static str> {
        // The other backend is the simulated store.
        let Backend::Real(client) = &self.backend else { return Vec::new() };
        let mut version = None;
        // Google gives every object a generation, with or without versioning.
        // The response to a write has a version id if the bucket keeps versions.
        if matches!(client.config.provider, StoreProvider::S3 | StoreProvider::Azure) {
            let name = format!("vltava-check-{:016x}/versioned", Random::system().next_u64());
            // Errors of the write and of the deletion are ignored, because `check` reports failed requests.
            version = client.put_for_version(&name).await.unwrap_or_default();
            let _ = self.delete(&name).await;
        }
        cost_warnings(&client.config, version.as_deref(), client.read_soft_delete().await)
    }

    /// Checks that at most one conditional write creates the object, among several concurrent writers and a late one.
    pub(crate) async fn race(&self, name: &str) -> Result<()> {
        let mut results = join_all((0..RACING_WRITERS).map(|writer| self.create(name, vec![writer].into()))).await;
        let write_late = || self.create(name, Bytes::from_static(b"late"));
        let mut late = write_late().await;

        // MinIO may close the connection of each writer that lost, and the client does not retry a conditional write.
        for _ in 0..RACING_WRITERS {
            if late.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable) {
                late = write_late().await;
            }
        }

        // The late write must be rejected because the object exists. If it has succeeded, it counts as a further
        // winner.
        match late {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            late => results.push(late),
        }

        // Only the successes count. A concurrent writer that has lost may fail with any error.
        let winners = results.iter().flatten().count();
        ensure(winners <= 1, "the store ignores If-None-Match, so two clusters could both claim one prefix")
    }

    /// Uploads one full part and one more `piece`, which has `SAMPLE_BYTES`, and reads the second part back.
    async fn upload_two_parts(&self, name: &str, piece: &Bytes) -> Result<()> {
        let mut upload = self.upload(name);
        for _ in 0..=PART_BYTES / SAMPLE_BYTES {
            upload.write(piece.clone()).await?;
        }
        upload.finish().await?;
        let last = self.get_range(name, PART_BYTES as u64..(PART_BYTES + SAMPLE_BYTES) as u64).await?;
        ensure(last == *piece, "a multipart upload changed the content")
    }

    /// Deletes the objects, and checks that the first one is gone.
    async fn delete_and_verify(&self, names: &[String]) -> Result<()> {
        join_all(names.iter().map(|name| self.delete(name))).await.into_iter().collect::<Result<()>>()?;
        match self.size(&names[0]).await {
            // Deleting a missing object must succeed, because nodes repeat a deletion whose result they do not know.
            Err(error) if error.is_not_found() => self.delete(&names[0]).await,
            Err(error) => Err(error),
            Ok(_) => ensure(false, "a deleted object still exists"),
        }
    }
}

/// `version` is the version id that a test object has got, if any. `kept` says whether the bucket keeps old versions,
/// or keeps deleted objects (soft delete). It is `None` if these settings could not be read, or the provider has none.
/// The warnings mention diskless topics, whose records are written directly to the object store.
pub(crate) fn cost_warnings(config: &StoreConfig, version: Option<&str>, kept: Option<Kept>) -> Vec<&'static str> {
    // The key `vltava.store.option.a.b` is the option `a_b` here. Its name may have the prefix `aws_`.
    let option = |name: &str| {
        config.options.iter().find(|(key, _)| key.trim_start_matches("aws_") == name).map(|(_, value)| value.as_str())
    };
    let uses_kms = option("server_side_encryption") == Some("aws:kms");
    // Each warning follows its condition. S3 reports the version id "null" while versioning is suspended.
    let candidates = [
        (
            version.is_some_and(|version| version != "null") || kept.is_some_and(|kept| kept.versions),
            "the bucket keeps versions, so deleted records stay and are billed; turn versioning off, or add a lifecycle \
             rule that expires noncurrent versions and delete markers",
        ),
        (
            uses_kms && option("sse_bucket_key_enabled") != Some("true"),
            "with aws:kms, every request also calls KMS; set vltava.store.option.sse.bucket.key.enabled=true",
        ),
        (
            kept.is_some_and(|kept| kept.deleted_objects),
            "soft delete is on, so deleted objects stay and are billed, which for diskless topics is a second copy of \
             all records; turn it off",
        ),
        (
            config.provider == StoreProvider::Google && kept.is_none(),
            "by default Google keeps and bills deleted objects for seven days, which for diskless topics is a second copy \
             of all records; turn soft delete off, and allow storage.buckets.get to have that checked",
        ),
    ];
    candidates.into_iter().filter_map(|(holds, warning)| holds.then_some(warning)).collect()
}

/// Sends the request `count` times, one after another. The step has the median latency, or the first error.
async fn timed<F: Future<Output = Result<()>>>(name: &'static str, count: usize, request: impl Fn() -> F) -> Step {
    let mut times = Vec::new();
    for _ in 0..count {
        let start = Instant::now();
        if let Err(error) = request().await {
            return Step { name, result: Err(error) };
        }
        times.push(start.elapsed());
    }
    times.sort_unstable();
    Step { name, result: Ok(times[count / 2]) }
}

/// Fails with `problem` unless the store has behaved as required.
fn ensure(holds: bool, problem: &str) -> Result<()> {
    let remedy = "use a store with strong consistency and conditional writes, and no cache in front of it";
    if holds { Ok(()) } else { Err(StoreError::new(ErrorKind::Misconfigured, problem).with_remedy(remedy)) }
}
