//! DescribeClientQuotas (48), versions 0–1: the quotas in the metadata log (KIP-546).
//!
//! Behaviour: an entity is returned if it matches every component of the request. With a strict request, it must also
//! have no other components.
//! Authorization: DescribeConfigs on the cluster.

use std::collections::BTreeMap;

use metadata::ClusterImage;
use metadata::image::QuotaEntity;
use metadata::image::quota::{CLIENT_ID, IP, USER};
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::describe_client_quotas_request::Component;
use wire::describe_client_quotas_response::{Entity, Entry, Value};
use wire::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};

/// How a component matches the name that an entity has for the component's type.
#[derive(Debug)]
enum Match {
    Exactly(Str),
    Default,
    Any,
}

/// The types of entities that quotas can limit.
const TYPES: &[&str] = &[USER, CLIENT_ID, IP];

type Refused = (ErrorCode, Str);

pub(crate) async fn handle(context: Context, request: DescribeClientQuotasRequest) -> DescribeClientQuotasResponse {
    if !context.allows(Operation::DescribeConfigs, Resource::CLUSTER) {
        return rejected((ErrorCode::ClusterAuthorizationFailed, "Cluster authorization failed.".into()));
    }
    match filter(request.components) {
        Ok(filter) => {
            let entries = entries(&context.node.cluster.image(), &filter, request.strict);
            DescribeClientQuotasResponse { entries: Some(entries), ..DescribeClientQuotasResponse::default() }
        }
        Err(reason) => rejected(reason),
    }
}

fn rejected((code, message): Refused) -> DescribeClientQuotasResponse {
    DescribeClientQuotasResponse {
        error_code: code.code(),
        error_message: Some(message),
        entries: None,
        ..DescribeClientQuotasResponse::default()
    }
}

/// Validates the request's components, and returns how each entity type must match.
fn filter(components: Vec<Component>) -> Result<BTreeMap<Str, Match>, Refused> {
    let invalid = |message: String| Err((ErrorCode::InvalidRequest, Str::from(message)));
    let mut filter = BTreeMap::new();
    for component in components {
        let kind = component.entity_type;
        if kind.is_empty() {
            return invalid("Invalid empty entity type.".to_owned());
        }
        // Apache Kafka reports an unknown entity type with this code too.
        if !TYPES.contains(&kind.as_str()) {
            return Err((ErrorCode::UnsupportedVersion, format!("Unsupported entity type {kind}").into()));
        }
        // The protocol's match types are 0 for an exact name, 1 for the default entity and 2 for any name. Only the
        // first takes a name.
        let wanted = match (component.match_type, component.match_) {
            (0, Some(name)) => Match::Exactly(name),
            (1, None) => Match::Default,
            (2, None) => Match::Any,
            (other, _) => return invalid(format!("The match value of {kind} is not valid for match type {other}.")),
        };
        if filter.insert(kind.clone(), wanted).is_some() {
            return invalid(format!("Entity type {kind} cannot appear more than once in the filter."));
        }
    }
    if filter.len() > 1 && filter.contains_key(IP) {
        return invalid("Invalid entity filter component combination: ip excludes user and client-id.".to_owned());
    }
    Ok(filter)
}

/// The entities that fit the filter, with their quotas. An entity maps each of its types to a name, or to `None` for
/// the type's default.
fn entries(image: &ClusterImage, filter: &BTreeMap<Str, Match>, strict: bool) -> Vec<Entry> {
    let fitting = image.client_quotas().iter().filter(|(entity, _)| fits(entity, filter, strict));
    fitting
        .map(|(entity, quotas)| Entry {
            entity: entity.0.iter().map(|(kind, name)| to_entity(kind, name.as_ref())).collect(),
            values: quotas
                .iter()
                .map(|(key, value)| Value { key: key.clone(), value: *value, ..Value::default() })
                .collect(),
            ..Entry::default()
        })
        .collect()
}

/// Whether an entity matches every component of the filter and, if `strict`, has no other component.
fn fits(entity: &QuotaEntity, filter: &BTreeMap<Str, Match>, strict: bool) -> bool {
    let every = filter.iter().all(|(kind, wanted)| match (wanted, entity.0.get(kind)) {
        (_, None) => false,
        (Match::Any, Some(_)) => true,
        // The default entity of a type has no name.
        (Match::Default, Some(name)) => name.is_none(),
        (Match::Exactly(wanted), Some(name)) => name.as_ref() == Some(wanted),
    });
    every && (!strict || entity.0.len() == filter.len())
}

fn to_entity(kind: &Str, name: Option<&Str>) -> Entity {
    Entity { entity_type: kind.clone(), entity_name: name.cloned(), ..Entity::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use internal_records::client_quota_record::Entity as Part;
    use internal_records::{ClientQuotaRecord, MetadataRecord};

    fn image(quotas: &[&[(&str, Option<&str>)]]) -> ClusterImage {
        let mut image = ClusterImage::new();
        for parts in quotas {
            let part = |(kind, name): &(&str, Option<&str>)| Part {
                entity_type: (*kind).into(),
                entity_name: name.map(Str::from),
                ..Part::default()
            };
            let record = ClientQuotaRecord {
                entity: parts.iter().map(part).collect(),
                key: "producer_byte_rate".into(),
                value: 1.0,
                ..ClientQuotaRecord::default()
            };
            image.apply(&MetadataRecord::ClientQuota(record)).expect("it fits");
        }
        image
    }

    fn component(kind: &str, match_type: i8, name: Option<&str>) -> Component {
        Component { entity_type: kind.into(), match_type, match_: name.map(Str::from), ..Component::default() }
    }

    #[test]
    fn components_select_entities() {
        let image = image(&[
            &[("user", Some("alice"))],
            &[("user", None)],
            &[("user", Some("alice")), ("client-id", Some("a"))],
            &[("ip", Some("10.0.0.1"))],
        ]);
        let count =
            |components: Vec<Component>, strict| entries(&image, &filter(components).expect("valid"), strict).len();
        assert_eq!(count(vec![], false), 4);
        assert_eq!(count(vec![], true), 0);
        assert_eq!(count(vec![component("user", 2, None)], false), 3);
        assert_eq!(count(vec![component("user", 2, None)], true), 2);
        assert_eq!(count(vec![component("user", 0, Some("alice"))], false), 2);
        assert_eq!(count(vec![component("user", 1, None)], false), 1);
        assert_eq!(count(vec![component("user", 0, Some("alice")), component("client-id", 2, None)], true), 1);
    }

    #[test]
    fn invalid_filters_are_rejected() {
        let code = |components| filter(components).expect_err("it means nothing").0;
        assert_eq!(code(vec![component("", 2, None)]), ErrorCode::InvalidRequest);
        assert_eq!(code(vec![component("topic", 2, None)]), ErrorCode::UnsupportedVersion);
        assert_eq!(code(vec![component("user", 0, None)]), ErrorCode::InvalidRequest);
        assert_eq!(code(vec![component("user", 1, Some("a"))]), ErrorCode::InvalidRequest);
        assert_eq!(code(vec![component("user", 2, None), component("user", 1, None)]), ErrorCode::InvalidRequest);
        let (code, message) = filter(vec![component("user", 2, None), component("ip", 2, None)]).unwrap_err();
        assert!(
            code == ErrorCode::InvalidRequest && message.starts_with("Invalid entity filter component combination")
        );
    }
}
