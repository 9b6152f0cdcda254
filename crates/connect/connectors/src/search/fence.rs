//! Keeps a late request from restoring a deleted document, whose version the server forgets after `index.gc_deletes`.
//!
//! A sink that deletes writes each partition's documents through an alias, with `require_alias`. A task replaces the
//! alias when it gets the partition and after a request without a result. The server then rejects all older requests,
//! except those whose alias it has resolved already. The task waits until these have ended.
//! A request without a result is "in doubt", because the server may still execute it.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};

use connect_api::{Config, Error, Result, SinkOffsets, Text, TopicPartition};
use connector_support::hex::hex;
use connector_support::inexact;
use md5::{Digest, Md5};
use reqwest::Method;
use serde_json::json;

use super::bulk::Writer;
use super::document::{Operation, Version};
use super::keys::NULLS;
use super::server::Server;

/// A full cache is emptied.
const MAX_CACHED_ALIASES: usize = 65_536;
/// Without an alias, the server must remember a delete for longer than a connection or a proxy keeps a request.
const MIN_GC_DELETES_MS: u64 = 3_600_000;

pub(super) struct Fences {
    connector: String,
    deletes: bool,
    /// By partition and index. `None` if the server allows no alias.
    aliases: BTreeMap<(TopicPartition, Text), Option<Text>>,
    /// The indices for which a request with a replaced alias may be running.
    busy: BTreeSet<Text>,
}

impl Fences {
    pub(super) fn new(connector: &str, config: &Config) -> Fences {
        Fences {
            connector: connector.to_owned(),
            deletes: config.text(NULLS) == "delete",
            aliases: BTreeMap::new(),
            busy: BTreeSet::new(),
        }
    }

    /// Whether the operation needs an alias. Only a document whose id is a key has a version and can be deleted.
    pub(super) fn covers(&self, operation: &Operation<'_>) -> bool {
        self.deletes && operation.version != Version::None
    }

    /// Gives the operation its alias, or `None` if the server allows none. If the partition has no cached alias for the
    /// index, this replaces the old one first. `start` has the first offsets of the batch, so committing them skips no
    /// record.
    pub(super) async fn guard(
        &mut self,
        writer: &Writer,
        operation: &mut Operation<'_>,
        start: &SinkOffsets,
    ) -> Result<()> {
        let key = (operation.record.origin.partition.clone(), operation.index.clone());
        if let Some(alias) = self.aliases.get(&key) {
            operation.alias.clone_from(alias);
            return Ok(());
        }

        // The commit only tests ownership: the consumer group rejects it if a newer task has the partition, and that
        // task's alias must stay.
        writer.host.commit(start.clone()).await?;
        let alias = self.replace(&writer.server, &key.0, &key.1).await;
        if alias.is_err() && writer.server.requests_in_doubt() > 0 {
            // A node that does not respond may leave the cluster with the request, which `_tasks` then omits.
            // The server must therefore remember deletes for longer. Whether or not it accepts that setting, the
            // alias's error is returned below.
            raise_gc_deletes(&writer.server, &key.1).await?;
        }

        operation.alias = alias?;
        if operation.alias.is_some() {
            // Ownership is tested again, because it may have changed during the replacement. A task that gets the
            // partition after this commit removes the new alias.
            writer.host.commit(start.clone()).await?;
        } else {
            // Without an alias, only a long `index.gc_deletes` protects a deleted document.
            check_gc_deletes(&writer.server, &key.1).await?;
        }

        // A forgotten alias is only replaced again at its next use.
        if self.aliases.len() >= MAX_CACHED_ALIASES {
            self.aliases.clear();
        }
        // A request through the old alias may still be running, so the task must wait before it writes to this index.
        self.busy.insert(operation.index.clone());
        self.aliases.insert(key, operation.alias.clone());
        Ok(())
    }

    /// Waits until the bulk requests that may have used a replaced alias have ended. Call it after `guard`, before the
    /// operations are sent.
    pub(super) async fn wait_for_older_requests(&mut self, server: &Server) -> Result<()> {
        for index in &self.busy {
            // `wait` returns false if the server does not list its running requests.
            if !super::running::wait(server, index).await? {
                check_gc_deletes(server, index).await?;
            }
        }
        self.busy.clear();
        Ok(())
    }

    /// Makes the next operation of each of these partitions replace its alias.
    pub(super) fn expire(&mut self, is_affected: impl Fn(&TopicPartition) -> bool) {
        self.aliases.retain(|(partition, _), _| !is_affected(partition));
    }

    /// Removes the partition's aliases of the index, and adds one with a random suffix. Returns it, or `None` if the
    /// server or the user's privileges allow no writes through an alias.
    async fn replace(&self, server: &Server, partition: &TopicPartition, index: &str) -> Result<Option<Text>> {
        // The hash keeps apart the aliases of different connectors and topics that share the index.
        let owner = Md5::digest(format!("{}/{}", self.connector, partition.topic));
        let prefix = format!("{index}.vltava-{}-{}-", hex(&owner[..6]), partition.partition);
        let alias = format!("{prefix}{:x}", RandomState::new().hash_one(index));
        let actions = json!({"actions": [
            {"remove": {"index": index, "alias": format!("{prefix}*")}},
            {"add": {"index": index, "alias": alias}},
        ]});

        let response = server.call(Method::POST, &["_aliases"], actions.to_string().into()).await?;
        if !response.is_success() {
            return Ok(None);
        } else if response.body["acknowledged"] == false {
            return Err(Error::failed(format!("not all nodes have acknowledged the alias {alias}; check the cluster")));
        }

        // The user may lack privileges for this name, and Elasticsearch before 7.10 lacks the parameter.
        // So an empty update of a document that does not exist tests the alias. It works if only the document is
        // missing.
        let path = [&*alias, "_update", &*alias];
        let body = br#"{"doc":{}}"#.to_vec();
        let probe = server.request(Method::POST, &path, body, &[("require_alias", "true")]).await?;
        Ok((probe.error_type() == "document_missing_exception").then(|| alias.into()))
    }
}

/// For an index whose requests cannot be fenced. Even a new task needs this: the previous one may have left a request.
/// It raises `index.gc_deletes`, and reports the risk if that fails.
async fn check_gc_deletes(server: &Server, index: &str) -> Result<()> {
    if raise_gc_deletes(server, index).await? {
        return Ok(());
    }
    let message = format!(
        "a late request could restore a deleted document of {index}. Grant `manage` and `write` on `{index}*` and \
         `monitor` on the cluster, or set `index.gc_deletes` to 1h or more"
    );
    // After a request without a result, the task stops unless `inexact.copy.handling.mode` is `warn`. The mere risk
    // stops it only in the mode `strict`.
    if server.requests_in_doubt() > 0 {
        let subject = format!("{index} (late request)");
        return inexact::report_event(&server.config, &subject, format_args!("a request got no result, and {message}"));
    }
    inexact::report_risk(&server.config, NULLS, message)
}

/// Raises `index.gc_deletes` to `MIN_GC_DELETES_MS` if it is shorter. Returns whether it is long enough afterwards.
async fn raise_gc_deletes(server: &Server, index: &str) -> Result<bool> {
    let response = server.call(Method::GET, &[index, "_settings"], Vec::new()).await?;
    let is_long = |index: &serde_json::Value| {
        index["settings"]["index"]["gc_deletes"].as_str().and_then(millis) >= Some(MIN_GC_DELETES_MS)
    };
    // The name may be an alias of several indices.
    if response.body.as_object().is_some_and(|indices| !indices.is_empty() && indices.values().all(is_long)) {
        return Ok(true);
    }

    let raise = json!({"gc_deletes": format!("{MIN_GC_DELETES_MS}ms")}).to_string();
    let is_raised = server.call(Method::PUT, &[index, "_settings"], raise.into()).await?.is_success();
    if is_raised {
        server.config.warnings().warn("read.timeout.ms", format_args!("raised `index.gc_deletes` of {index} to 1h"));
    }
    Ok(is_raised)
}

/// Parses a duration of the server, such as `60s`.
fn millis(duration: &str) -> Option<u64> {
    let units = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    units.into_iter().find_map(|(unit, ms)| Some(duration.strip_suffix(unit)?.parse::<u64>().ok()?.saturating_mul(ms)))
}
