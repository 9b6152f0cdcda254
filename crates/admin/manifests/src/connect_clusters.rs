//! Which Connect clusters a connector's claim is about, and which of them a run talks to.
//!
//! Connect's REST API reports no id of a cluster, and each worker or port forward has its own URL. So a claim lists
//! the clusters to which its connector was applied, each as its first URL and its latest other one:
//! `http://a:8083 http://localhost:8083, http://b:8083`. A cluster is recognized at a new URL by its connectors.
//! A *claim* is an owner's record for an object, and this list is its `identity`.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Claim, Kind, Mode, Request, Snapshot};

/// No URL has a space.
const SEPARATOR: &str = ", ";

fn clusters_of(claim: &Claim) -> impl Iterator<Item = &str> {
    claim.identity.split(SEPARATOR).filter(|cluster| !cluster.is_empty())
}

fn first_url(cluster: &str) -> &str {
    cluster.split_once(' ').map_or(cluster, |(first, _)| first)
}

fn has_url(cluster: &str, url: &str) -> bool {
    cluster.split(' ').any(|other| other == url)
}

/// The first URL of each cluster in a claim.
pub(crate) fn urls_of(claim: &Claim) -> Vec<&str> {
    clusters_of(claim).map(first_url).collect()
}

/// What the worker has of the owner's connectors in one recorded cluster.
#[derive(Default)]
struct Overlap {
    found: usize,
    missing: usize,
    /// One of the found connectors has a document, so the run is meant for a cluster that has it.
    is_declared: bool,
    /// A claim lists the worker's URL as another cluster.
    is_distinct: bool,
}

impl Snapshot {
    /// Finds the recorded clusters that the worker belongs to, and stores their first URLs in `first_connect_urls`. A
    /// cluster matches if a claim lists the worker's URL for it. One more can match by its connectors: the worker must
    /// have more than half of them, and meet the conditions of `Overlap`. The connectors must have been read.
    pub(crate) fn recognize_connect_cluster(&mut self, request: &Request) {
        // The URL is set when the worker's connectors are read. Without it, this run has no worker.
        let Some(url) = &self.connect_url else { return };
        // A document is a manifest with the desired state of one object. Its mode says whether the run manages that
        // object, or leaves it alone because of a Strimzi annotation.
        let modes: BTreeMap<_, _> = request.documents.iter().map(|document| (&document.id, document.mode)).collect();
        let mut same = BTreeSet::new();
        let mut overlaps: BTreeMap<&str, Overlap> = BTreeMap::new();
        for (id, claim) in &self.claims {
            let mode = modes.get(id);
            // The snapshot has no state for a connector that is paused, unmanaged or unreadable, so its absence is no
            // evidence. A claimed connector without a document has no mode, and is read.
            let is_read = mode.is_none_or(|mode| *mode == Mode::Managed) && !self.failures.contains_key(id);
            // Only the claims of the owner on whose behalf this run applies the documents count.
            if id.kind != Kind::Connector || Some(&claim.owner) != request.owner.as_ref() || !is_read {
                continue;
            }

            let is_found = self.connectors.contains_key(&id.name);
            let has_worker_url = clusters_of(claim).any(|cluster| has_url(cluster, url));
            for cluster in clusters_of(claim) {
                if has_url(cluster, url) {
                    same.insert(first_url(cluster).to_owned());
                }
                let overlap = overlaps.entry(first_url(cluster)).or_default();
                overlap.found += usize::from(is_found);
                overlap.missing += usize::from(!is_found);
                overlap.is_declared |= is_found && mode.is_some();
                overlap.is_distinct |= has_worker_url && !has_url(cluster, url);
            }
        }

        overlaps.retain(|_, overlap| overlap.found > overlap.missing && overlap.is_declared && !overlap.is_distinct);
        // Two clusters with the same connectors cannot be told apart, so only a single candidate counts.
        let candidates: Vec<&str> = overlaps.into_keys().filter(|first| !same.contains(*first)).collect();
        if let [first] = candidates[..] {
            same.insert(first.to_owned());
        }
        self.first_connect_urls = same;
    }

    /// Whether a recorded cluster is the worker's, by its URL or because it was recognized by its connectors.
    fn is_this_cluster(&self, cluster: &str) -> bool {
        self.connect_url.as_ref().is_some_and(|url| has_url(cluster, url))
            || self.first_connect_urls.contains(first_url(cluster))
    }

    /// Whether the claim's connector was applied to the worker's cluster.
    pub(crate) fn is_in_this_cluster(&self, claim: &Claim) -> bool {
        clusters_of(claim).any(|cluster| self.is_this_cluster(cluster))
    }

    /// The identity of a claim after its connector has been applied to the worker's cluster.
    /// `None` if no worker is known.
    pub(crate) fn with_this_cluster(&self, claim: Option<&Claim>) -> Option<String> {
        let url = self.connect_url.as_deref()?;
        let extended = |first: &str| if first == url { url.to_owned() } else { format!("{first} {url}") };
        let mut clusters: Vec<String> = claim.into_iter().flat_map(clusters_of).map(str::to_owned).collect();
        if !clusters.iter().any(|cluster| has_url(cluster, url)) {
            // A recognized cluster keeps its first URL and gets the worker's as its latest. A cluster that is new to
            // this claim starts with the first URL from the owner's other claims, so that all claims name it alike.
            match clusters.iter().position(|cluster| self.is_this_cluster(cluster)) {
                Some(index) => clusters[index] = extended(first_url(&clusters[index])),
                None => clusters.push(extended(self.first_connect_urls.first().map_or(url, String::as_str))),
            }
        }
        Some(clusters.join(SEPARATOR))
    }

    /// The identity of a claim after its connector has been deleted from the worker's cluster.
    pub(crate) fn without_this_cluster(&self, claim: &Claim) -> String {
        let others: Vec<&str> = clusters_of(claim).filter(|cluster| !self.is_this_cluster(cluster)).collect();
        others.join(SEPARATOR)
    }
}
