//! Describes and alters the quotas of users, client ids and IP addresses (KIP-546).

use std::collections::BTreeMap;
use std::fmt;

use wire::alter_client_quotas_request::{Entity, Entry, Op};
use wire::describe_client_quotas_request::Component;
use wire::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use super::collect::CollectMap;
use super::rounds::{Call, Route, is_controller_retry, key_result};
use super::{Admin, AdminError, Each, Execution, only};
use crate::cluster::error_of;
use crate::join_all::Boxed;

/// The entity type of a quota. The variants sort in the order in which Kafka's tools print them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum QuotaEntityKind {
    /// A user principal.
    User,
    /// A `client.id`.
    ClientId,
    /// A client IP address.
    Ip,
}

impl QuotaEntityKind {
    const ALL: [QuotaEntityKind; 3] = [QuotaEntityKind::User, QuotaEntityKind::ClientId, QuotaEntityKind::Ip];

    /// Kafka's name: `user`, `client-id` or `ip`.
    pub fn name(self) -> &'static str {
        match self {
            QuotaEntityKind::User => "user",
            QuotaEntityKind::ClientId => "client-id",
            QuotaEntityKind::Ip => "ip",
        }
    }

    fn named(name: &str) -> Option<QuotaEntityKind> {
        QuotaEntityKind::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// The entity that a quota applies to, like Java's `ClientQuotaEntity`: a user, a client id, both, or an IP address.
///
/// The name `None` is the default entity, which applies to all clients without a more specific quota.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct QuotaEntity(pub BTreeMap<QuotaEntityKind, Option<String>>);

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (kind, name)) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            match name {
                Some(name) => write!(f, "{separator}{} {name}", kind.name())?,
                None => write!(f, "{separator}any {}", kind.name())?,
            }
        }
        Ok(())
    }
}

/// How a [`QuotaFilter`] matches the name of an entity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuotaMatch {
    /// Matches this name.
    Exactly(String),
    /// Matches the default entity.
    Default,
    /// Matches any name, and the default entity.
    Any,
}

/// Selects the quotas whose entities match every component, like Java's `ClientQuotaFilter`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaFilter {
    /// The condition for each entity type.
    pub parts: BTreeMap<QuotaEntityKind, QuotaMatch>,
    /// Whether to exclude entities that also have a type that is not in `parts`.
    pub is_strict: bool,
}

/// The quota values of an entity, by key, such as `producer_byte_rate`.
pub type Quotas = BTreeMap<String, f64>;

/// The new value of each quota; `None` removes it.
type QuotaChanges = Vec<(String, Option<f64>)>;

impl Admin {
    /// Returns the quotas of the entities that match the filter.
    ///
    /// Java's equivalent is `Admin.describeClientQuotas`.
    pub async fn describe_client_quotas(
        &self,
        filter: &QuotaFilter,
    ) -> Result<BTreeMap<QuotaEntity, Quotas>, AdminError> {
        self.describe_client_quotas_boxed(filter).await
    }

    /// The body of the public method, boxed so that it is compiled once, in this crate.
    fn describe_client_quotas_boxed<'a>(
        &'a self,
        filter: &'a QuotaFilter,
    ) -> Boxed<'a, Result<BTreeMap<QuotaEntity, Quotas>, AdminError>> {
        Box::pin(async move {
            const CALL: &str = "describe_client_quotas";
            // `rounds` runs a call for a set of keys, such as topics, and returns a result for each. This call has one
            // result, so it uses the single key `()`, whose result `only` extracts. `build` gets the keys of one
            // request and the request's version.
            let build = |_: &[()], _| {
                let components = filter.parts.iter().map(|(kind, wanted)| {
                    // The numbers are the wire codes of `MatchType` in DescribeClientQuotas.
                    let (match_type, name) = match wanted {
                        QuotaMatch::Exactly(name) => (0, Some(name.into())),
                        QuotaMatch::Default => (1, None),
                        QuotaMatch::Any => (2, None),
                    };
                    Component { entity_type: kind.name().into(), match_type, match_: name, ..Component::default() }
                });
                Ok(DescribeClientQuotasRequest {
                    components: components.collect(),
                    strict: filter.is_strict,
                    ..DescribeClientQuotasRequest::default()
                })
            };

            // The request goes to any broker, and the last closure turns the response into the keys' results.
            // `|_| false` means that no error code is retried.
            let outcome = self.rounds(Call::new(CALL, |_| false), Route::Any, [()], build, |_, response| {
                if let Some(rejection) = error_of(response.error_code, response.error_message.as_ref()) {
                    return vec![((), Err(rejection))];
                }
                // An entity with a type that this client does not know is skipped.
                let found = response.entries.into_iter().flatten().filter_map(|entry| {
                    let parts = entry.entity.into_iter();
                    let parts = parts.map(|part| {
                        Some((QuotaEntityKind::named(&part.entity_type)?, part.entity_name.map(Into::into)))
                    });
                    let values = entry.values.into_iter().map(|value| (value.key.into(), value.value));
                    Some((QuotaEntity(parts.collect::<Option<_>>()?), values.collect()))
                });
                vec![((), Ok(found.collect_map()))]
            });
            only(CALL, outcome.await)
        })
    }

    /// Sets quotas. The value `None` removes a quota, and keys that are not listed keep their values.
    ///
    /// Java's equivalent is `Admin.alterClientQuotas`.
    pub async fn alter_client_quotas(
        &self,
        changes: impl IntoIterator<Item = (QuotaEntity, Vec<(String, Option<f64>)>)>,
        execution: Execution,
    ) -> Each<QuotaEntity, ()> {
        self.alter_client_quotas_boxed(changes.into_iter().collect(), execution).await
    }

    fn alter_client_quotas_boxed(
        &self,
        changes: Vec<(QuotaEntity, QuotaChanges)>,
        execution: Execution,
    ) -> Boxed<'_, Each<QuotaEntity, ()>> {
        Box::pin(async move {
            let changes: BTreeMap<QuotaEntity, Vec<(String, Option<f64>)>> = changes.into_iter().collect_map();
            let build = |entities: &[QuotaEntity], _| {
                let entries = entities.iter().map(|entity| Entry {
                    entity: entity.0.iter().map(|(kind, name)| part(*kind, name.as_deref())).collect(),
                    ops: changes[entity].iter().map(|(key, value)| op(key, *value)).collect(),
                    ..Entry::default()
                });
                Ok(AlterClientQuotasRequest {
                    entries: entries.collect(),
                    validate_only: execution == Execution::ValidateOnly,
                    ..AlterClientQuotasRequest::default()
                })
            };

            // Any broker forwards the request to the controller. The call is retried after a controller change or
            // throttling.
            let call = Call::new("alter_client_quotas", is_controller_retry);
            self.rounds(call, Route::Any, changes.keys().cloned(), build, |_, response| {
                // The response repeats each entity, which is rebuilt here as the key of its result.
                let altered = response.entries.into_iter().filter_map(|entry| {
                    let parts = entry.entity.into_iter();
                    let parts = parts.map(|part| {
                        Some((QuotaEntityKind::named(&part.entity_type)?, part.entity_name.map(Into::into)))
                    });
                    let entity = QuotaEntity(parts.collect::<Option<_>>()?);
                    Some((entity, key_result(entry.error_code, entry.error_message.as_ref(), ())))
                });
                altered.collect()
            })
            .await
        })
    }
}

/// One component of an entity on the wire. The name `None` is the default entity.
fn part(kind: QuotaEntityKind, name: Option<&str>) -> Entity {
    Entity { entity_type: kind.name().into(), entity_name: name.map(Into::into), ..Entity::default() }
}

/// The wire form of one change. For a removal, the broker ignores the value.
fn op(key: &str, value: Option<f64>) -> Op {
    Op { key: key.into(), value: value.unwrap_or(0.0), remove: value.is_none(), ..Op::default() }
}
