//! Finds the quota that applies to a client, and the clients that share it.
//!
//! The most specific quota applies, in Kafka's order: user and client id, user and default client id, user; then the
//! same for the default user; then the client id, then the default client id. A quota for a pair applies to each pair
//! separately. All clients of a user share that user's quota, and all users of a client id share that id's quota.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use metadata::ClusterImage;
use metadata::image::quota::{CLIENT_ID, IP, USER};
use metadata::image::{QuotaEntity, QuotaKey};
use types::Str;

/// The sender of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Client {
    /// The user; empty if all users of a client id share a quota.
    pub user: Str,
    /// The client id; empty if all clients of a user share a quota.
    pub client_id: Str,
}

/// The user or the client id of a quota entity.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Part {
    /// The entity does not have this part.
    Absent,
    /// The default, which applies to all names without their own quota.
    Others,
    One(Str),
}

/// Every quota of the cluster, ready to be looked up.
#[derive(Debug, Default)]
pub struct Limits {
    clients: HashMap<(QuotaKey, Part, Part), f64>,
    /// The number of entries in `clients` for each key.
    client_counts: HashMap<QuotaKey, usize>,
    /// Several entities can spell one address. The spelling that sorts last counts.
    addresses: HashMap<IpAddr, BTreeMap<Str, f64>>,
    other_addresses: Option<f64>,
}

impl Limits {
    /// Takes an entity's quotas from the image.
    pub(crate) fn update(&mut self, entity: &QuotaEntity, image: &ClusterImage) {
        let quotas = image.client_quotas().get(entity);
        // The metadata log may have values that another Kafka version accepts. A limit of zero would block a client
        // forever.
        let limit = |key: QuotaKey| quotas?.get(key.name()).copied().filter(|value| *value > 0.0);
        match entity.0.get(IP) {
            // An IP entity without a name is the default for all addresses.
            Some(None) => self.other_addresses = limit(QuotaKey::ConnectionCreationRate),
            Some(Some(address)) => self.set_address(address, limit(QuotaKey::ConnectionCreationRate)),
            None => {
                for key in QuotaKey::ALL {
                    self.set_client(entity, key, limit(key));
                }
            }
        }
    }

    /// Sets or removes the limit of an IP entity. The limits are kept by spelling, so that removing one entity leaves
    /// another one for the same address in effect.
    fn set_address(&mut self, text: &Str, limit: Option<f64>) {
        // An entity whose name is no IP address has no effect.
        let Ok(address) = text.parse::<IpAddr>().map(|address| address.to_canonical()) else { return };
        let spellings = self.addresses.entry(address).or_default();
        match limit {
            Some(limit) => spellings.insert(text.clone(), limit),
            None => spellings.remove(text),
        };
        if spellings.is_empty() {
            self.addresses.remove(&address);
        }
    }

    fn set_client(&mut self, entity: &QuotaEntity, key: QuotaKey, limit: Option<f64>) {
        let part = |kind: &str| match entity.0.get(kind) {
            None => Part::Absent,
            Some(None) => Part::Others,
            Some(Some(name)) => Part::One(name.clone()),
        };
        let limited = (key, part(USER), part(CLIENT_ID));
        let previous = match limit {
            Some(limit) => self.clients.insert(limited, limit),
            None => self.clients.remove(&limited),
        };

        let count = self.client_counts.entry(key).or_default();
        *count = *count + usize::from(limit.is_some()) - usize::from(previous.is_some());
    }

    /// Returns true if any client has a quota of this kind.
    pub(crate) fn limit_any(&self, key: QuotaKey) -> bool {
        match key.is_of_addresses() {
            true => self.other_addresses.is_some() || !self.addresses.is_empty(),
            false => self.client_counts.get(&key).is_some_and(|count| *count > 0),
        }
    }

    /// Returns a client's limit for one kind of quota, such as `producer_byte_rate`, or `None` if it has none. Clients
    /// for which it returns the same `Client` have their usage added up against that limit.
    pub(crate) fn of_client(&self, key: QuotaKey, client: &Client) -> Option<(f64, Client)> {
        let user = Part::One(client.user.clone());
        let id = Part::One(client.client_id.clone());
        let of_user = || Client { client_id: Str::EMPTY, ..client.clone() };
        let of_id = || Client { user: Str::EMPTY, ..client.clone() };
        // Each entry has the user and the client id of an entity, and the identity under which its clients share the
        // quota.
        let order: [(&Part, &Part, &dyn Fn() -> Client); 8] = [
            (&user, &id, &|| client.clone()),
            (&user, &Part::Others, &|| client.clone()),
            (&user, &Part::Absent, &of_user),
            (&Part::Others, &id, &|| client.clone()),
            (&Part::Others, &Part::Others, &|| client.clone()),
            (&Part::Others, &Part::Absent, &of_user),
            (&Part::Absent, &id, &of_id),
            (&Part::Absent, &Part::Others, &of_id),
        ];
        // As in Kafka, no quota of client ids applies to a client without one.
        let mut order =
            order.into_iter().filter(|(_, id, _)| !client.client_id.is_empty() || matches!(id, Part::Absent));
        order.find_map(|(user, id, shared)| {
            let limit = self.clients.get(&(key, user.clone(), id.clone()))?;
            Some((*limit, shared()))
        })
    }

    /// The limit on new connections per second from an address.
    pub(crate) fn of_address(&self, address: IpAddr) -> Option<f64> {
        let own = self.addresses.get(&address.to_canonical()).and_then(|spellings| spellings.values().next_back());
        own.copied().or(self.other_addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use internal_records::client_quota_record::Entity;
    use internal_records::{ClientQuotaRecord, MetadataRecord};

    const KEY: QuotaKey = QuotaKey::ProducerByteRate;

    type Parts<'a> = &'a [(&'a str, Option<&'a str>)];
    type Limit<'a> = (Parts<'a>, QuotaKey, f64);

    fn client(user: &str, client_id: &str) -> Client {
        Client { user: user.into(), client_id: client_id.into() }
    }

    fn limits(quotas: &[Limit<'_>]) -> Limits {
        let mut image = ClusterImage::new();
        for (parts, key, value) in quotas {
            let part = |(kind, name): &(&str, Option<&str>)| Entity {
                entity_type: (*kind).into(),
                entity_name: name.map(Str::from),
                ..Entity::default()
            };
            let entity = parts.iter().map(part).collect();
            let record = ClientQuotaRecord { entity, key: key.name().into(), value: *value, ..Default::default() };
            image.apply(&MetadataRecord::ClientQuota(record)).expect("it fits");
        }
        let mut limits = Limits::default();
        image.client_quotas().keys().for_each(|entity| limits.update(entity, &image));
        limits
    }

    #[test]
    fn removing_an_entity_leaves_the_others() {
        let rate = QuotaKey::ConnectionCreationRate;
        let parts = [(USER, Some("a")), (USER, Some("b")), (IP, Some("::1")), (IP, Some("0::1"))];
        let mut limits = limits(&[
            (&parts[..1], KEY, 1.0),
            (&parts[1..2], KEY, 2.0),
            (&parts[2..3], rate, 3.0),
            (&parts[3..], rate, 4.0),
        ]);
        let remove = |limits: &mut Limits, (kind, name): (&str, Option<&str>)| {
            limits.update(&QuotaEntity([(kind.into(), name.map(Str::from))].into()), &ClusterImage::new());
        };

        remove(&mut limits, parts[0]);
        remove(&mut limits, parts[2]);
        assert_eq!(limits.of_client(KEY, &client("a", "")), None);
        assert!(limits.limit_any(KEY));
        assert_eq!(limits.of_address("::1".parse().unwrap()), Some(4.0));

        remove(&mut limits, parts[1]);
        remove(&mut limits, parts[3]);
        assert!(!QuotaKey::ALL.into_iter().any(|key| limits.limit_any(key)));
    }

    #[test]
    fn most_specific_quota_applies_and_determines_who_shares_it() {
        let (a, c) = (Some("a"), Some("c"));
        // From the least to the most specific, so that each added quota overrides the earlier ones.
        let order: [(Parts<'_>, Client); 8] = [
            (&[(CLIENT_ID, None)], client("", "c")),
            (&[(CLIENT_ID, c)], client("", "c")),
            (&[(USER, None)], client("a", "")),
            (&[(USER, None), (CLIENT_ID, None)], client("a", "c")),
            (&[(USER, None), (CLIENT_ID, c)], client("a", "c")),
            (&[(USER, a)], client("a", "")),
            (&[(USER, a), (CLIENT_ID, None)], client("a", "c")),
            (&[(USER, a), (CLIENT_ID, c)], client("a", "c")),
        ];
        let mut quotas: Vec<Limit<'_>> = Vec::new();
        for (place, (parts, shared)) in order.into_iter().enumerate() {
            let value = (place + 1) as f64;
            quotas.push((parts, KEY, value));
            assert_eq!(limits(&quotas).of_client(KEY, &client("a", "c")), Some((value, shared)), "{parts:?}");
        }
        let all = limits(&quotas);
        assert_eq!(all.of_client(KEY, &client("b", "d")), Some((4.0, client("b", "d"))));
        assert_eq!(all.of_client(QuotaKey::ConsumerByteRate, &client("a", "c")), None);
        assert!(all.limit_any(KEY) && !all.limit_any(QuotaKey::ConnectionCreationRate));
    }

    #[test]
    fn client_without_an_id_has_only_the_quotas_of_its_user() {
        let mut quotas: Vec<Limit<'_>> =
            vec![(&[(CLIENT_ID, None)], KEY, 1.0), (&[(USER, None), (CLIENT_ID, None)], KEY, 2.0)];
        assert_eq!(limits(&quotas).of_client(KEY, &client("a", "")), None);

        quotas.push((&[(USER, None)], KEY, 3.0));
        assert_eq!(limits(&quotas).of_client(KEY, &client("a", "")), Some((3.0, client("a", ""))));
    }

    #[test]
    fn address_matches_in_any_spelling() {
        let key = QuotaKey::ConnectionCreationRate;
        let limits = limits(&[(&[(IP, Some("10.0.0.1"))], key, 5.0), (&[(IP, None)], key, 7.0)]);
        assert_eq!(limits.of_address("::ffff:10.0.0.1".parse().unwrap()), Some(5.0));
        assert_eq!(limits.of_address("10.0.0.2".parse().unwrap()), Some(7.0));
        assert!(limits.limit_any(key));
    }
}
