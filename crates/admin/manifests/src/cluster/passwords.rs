//! Lets a broker compare the documents' passwords with its SCRAM credentials, so that nothing else must remember them.
//!
//! Apache Kafka cannot do that, and Vltava does it only for a caller that may replace the credentials. A password
//! that was not compared is set again. A document is a Strimzi resource, here a `KafkaUser`.

use std::collections::BTreeMap;

use security::sasl::{MAX_ITERATIONS, MIN_ITERATIONS, ScramCredential, ScramHash};
use types::NodeId;
use vltava_client::{DescribeActivityRequest, ScramMechanism};
use wire::{PasswordQuery, password_query, password_report};

use super::{BATCH, Cluster};
use crate::{Mode, Request, Snapshot, Spec};

/// One stored credential, and the password that it should have.
struct Candidate<'a> {
    user: &'a str,
    hash: ScramHash,
    password: &'a str,
}

impl Cluster {
    /// Records for each existing user whether all of its credentials have its document's password.
    pub(super) async fn compare_passwords(&self, request: &Request, snapshot: &mut Snapshot) {
        let candidates = candidates(request, snapshot);
        if candidates.is_empty() {
            return;
        }
        // One broker's comparison is enough. If none can compare, the passwords stay unknown.
        let mut results = None;
        for node in self.admin.nodes().await.unwrap_or_default() {
            results = self.compare_on(node.id, &candidates).await;
            if results.is_some() {
                break;
            }
        }

        for (candidate, compared) in candidates.iter().zip(results.unwrap_or_default()) {
            let state = snapshot.users.get_mut(&format!("User:{}", candidate.user)).expect("a candidate has a user");
            *state.has_same_password.get_or_insert(true) &= compared.is_equal;
            // Only a credential in a rotation has an end time for its old password, which it accepts until then.
            state.has_old_password |= compared.has_old_password_end_ms();
        }
    }

    /// Returns one result for each candidate.
    /// `None` if this broker cannot compare passwords, or does not respond.
    async fn compare_on(
        &self,
        broker: NodeId,
        candidates: &[Candidate<'_>],
    ) -> Option<Vec<password_report::Credential>> {
        let mut results = Vec::new();
        for batch in candidates.chunks(BATCH) {
            let mut query = PasswordQuery::default();
            query.credentials.extend(batch.iter().map(|check| password_query::Credential {
                name: check.user.into(),
                mechanism: check.hash.code(),
                ..password_query::Credential::default()
            }));
            // The first query has no check values, and returns the salt and the iteration count of each credential.
            let stored = self.query_passwords(broker, &query).await?;

            // The second query has a check value for each password: a one-way hash of the SCRAM stored key. The broker
            // compares it with that of its credential, and an eavesdropper cannot authenticate with it.
            for ((queried, candidate), stored) in query.credentials.iter_mut().zip(batch).zip(stored) {
                // A credential that has just been deleted has no valid iteration count. Its check value stays empty,
                // so it differs.
                let iterations = u32::try_from(stored.iterations).unwrap_or_default();
                if (MIN_ITERATIONS..=MAX_ITERATIONS).contains(&iterations) {
                    let own =
                        ScramCredential::of_password(candidate.hash, candidate.password, &stored.salt, iterations);
                    queried.check_value = own.check_value().into();
                }
                // Hashing takes milliseconds. In the Kubernetes operator, this thread also renews the Lease for the
                // leader election, which must not be delayed.
                tokio::task::yield_now().await;
            }
            results.extend(self.query_passwords(broker, &query).await?);
        }
        Some(results)
    }

    /// Returns one result for each queried credential, or `None` if the request fails or the broker ignores the query.
    async fn query_passwords(&self, broker: NodeId, query: &PasswordQuery) -> Option<Vec<password_report::Credential>> {
        let mut request = DescribeActivityRequest::default();
        request.set_password_query(query);
        let response = self.admin.describe_activity(&[broker], &request).await.remove(&broker)?.ok()?;
        let reported = response.password_report().ok()?.credentials;
        (reported.len() == query.credentials.len()).then_some(reported)
    }
}

/// Pairs each stored credential of a managed user with its document's password. A dry run may lack the password's text.
fn candidates<'a>(request: &'a Request, snapshot: &Snapshot) -> Vec<Candidate<'a>> {
    // Of several documents for one user, the first with a password counts.
    let mut passwords = BTreeMap::new();
    // A document is not `Managed` if an annotation pauses or disables its reconciliation.
    for document in request.documents.iter().filter(|document| document.mode == Mode::Managed) {
        let Spec::User(user) = &document.spec else { continue };
        if let Some(password) = &user.password {
            passwords.entry(&document.id).or_insert(password);
        }
    }

    let mut candidates = Vec::new();
    for (id, password) in passwords {
        let (Some(user), Some(password)) = (id.user_name(), password.text.as_deref()) else { continue };
        for mechanism in snapshot.users.get(&id.name).into_iter().flat_map(|state| &state.mechanisms) {
            let hash = if *mechanism == ScramMechanism::Sha256 { ScramHash::Sha256 } else { ScramHash::Sha512 };
            candidates.push(Candidate { user, hash, password });
        }
    }
    candidates
}
