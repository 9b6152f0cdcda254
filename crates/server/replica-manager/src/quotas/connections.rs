//! Connection limits: the number of open connections and the creation rate, for the node, each listener and each
//! address.
//!
//! A connection above a count limit is closed. Above the rate of a listener or the node, new connections wait to be
//! accepted. Above the rate of an address they are delayed and then closed, as in Kafka. The limits can change at run
//! time, which does not affect open connections. Controller listeners are exempt from the node-wide limits, so that a
//! flood of clients cannot lock out the administrators. As in Kafka, so is the inter-broker listener if clients have
//! another one.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use config::{Settings, key};
use net::AcceptDecision;
use observe::{Page, Recent};
use parking_lot::Mutex;

use super::Quotas;
use super::rate::{Rate, Windows};
use super::usage::Usage;

/// The connections of a node; clones share them.
#[derive(Clone, Debug)]
pub struct Connections(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    quotas: Arc<Quotas>,
    windows: Windows,
    rules: ArcSwap<Rules>,
    open: Mutex<Open>,
    /// New connections from addresses that have a quota.
    from: Usage<IpAddr>,
}

/// The configured limits.
#[derive(Debug)]
struct Rules {
    node: Bounds,
    listeners: HashMap<String, Bounds>,
    per_address: usize,
    of_address: HashMap<IpAddr, usize>,
    /// The inter-broker listener, if clients have another one.
    protected: Option<String>,
}

#[derive(Clone, Copy, Debug)]
struct Bounds {
    at_once: usize,
    per_second: f64,
}

/// The open connections and the recent creation rates.
#[derive(Debug, Default)]
struct Open {
    node: Count,
    listeners: HashMap<Arc<str>, Count>,
    addresses: HashMap<IpAddr, usize>,
    rejection: Option<Rejection>,
}

/// A connection that was closed at a limit.
#[derive(Clone, Debug)]
pub struct Rejection {
    /// The limit's key.
    pub key: &'static str,
    /// Its value.
    pub limit: usize,
    /// The listener, if the limit is its own.
    pub listener: Option<Arc<str>>,
    /// The client.
    pub address: IpAddr,
    /// The time of the monotonic clock.
    pub at: Duration,
}

#[derive(Debug, Default)]
struct Count {
    open: usize,
    /// The number of connections so far, including the open ones.
    created: u64,
    rate: Rate,
    /// The recent rate at which connections close.
    ended: Recent,
    /// How long the last connection waited to be accepted.
    waits: Duration,
    /// How long the last connection was delayed by the rate limit of its address.
    waits_for_address: Duration,
}

/// The slot of an open connection. Dropping it frees the slot.
#[derive(Debug)]
pub struct ConnectionSlot {
    shared: Arc<Shared>,
    listener: Arc<str>,
    counts_for_node: bool,
    address: IpAddr,
}

impl Connections {
    pub fn new(settings: &Settings, quotas: Arc<Quotas>) -> Connections {
        let windows = Windows::new(
            settings.get_int(key!("quota.window.num")),
            settings.get_int(key!("quota.window.size.seconds")),
        );
        // When the table is full, further addresses share the entry of 0.0.0.0.
        let from = Usage::new(windows, |_| IpAddr::from([0; 4]));
        let rules = ArcSwap::from_pointee(Rules::of(settings));
        Connections(Arc::new(Shared { quotas, windows, rules, open: Mutex::default(), from }))
    }

    /// Applies changed settings.
    pub fn take_up(&self, settings: &Settings) {
        self.0.rules.store(Arc::new(Rules::of(settings)));
        // The last rejection refers to the old limits.
        self.0.open.lock().rejection = None;
    }

    /// Is this a broker listener to which the node's limits do not apply?
    pub fn is_protected(&self, listener: &str) -> bool {
        self.0.rules.load().protected.as_deref() == Some(listener)
    }

    /// Checks a new connection against the limits, and gives it a slot unless it exceeds a count limit. The text in a
    /// `Reject` says whose limit that is. `for_controllers` marks a controller listener, which is exempt from the
    /// node-wide limits.
    pub fn enter(
        &self,
        listener: &Arc<str>,
        for_controllers: bool,
        address: IpAddr,
        now: Duration,
    ) -> AcceptDecision<ConnectionSlot> {
        let shared = &self.0;
        let rules = self.0.rules.load();
        // An IPv4 address counts as the same one when it is mapped into IPv6.
        let address = address.to_canonical();
        let bounds = rules.listeners.get(&**listener).copied().unwrap_or(rules.node);
        let per_address = rules.of_address.get(&address).copied().unwrap_or(rules.per_address);
        let counts_for_node = !for_controllers && !self.is_protected(listener);

        let mut open = shared.open.lock();
        let Open { node, listeners, addresses, rejection } = &mut *open;
        let on_listener = listeners.entry(listener.clone()).or_default();
        let from_address = addresses.get(&address).copied().unwrap_or(0);
        let rejected = |key, limit, listener| Some(Rejection { key, limit, listener, address, at: now });

        if from_address >= per_address {
            // The node reports the last `rejection` as a problem. An entry in `max.connections.per.ip.overrides`, or a
            // limit of zero beside such entries, is meant to keep this address out, so it is not recorded.
            if per_address > 0 && !rules.of_address.contains_key(&address) {
                *rejection = rejected(key!("max.connections.per.ip"), per_address, None);
            }
            return AcceptDecision::Reject("of the address");
        } else if counts_for_node && node.open >= rules.node.at_once {
            *rejection = rejected(key!("max.connections"), rules.node.at_once, None);
            // Unlike `Reject`, this also evicts unauthenticated connections, so that a retry succeeds.
            return AcceptDecision::NodeFull;
        } else if on_listener.open >= bounds.at_once {
            *rejection = rejected(key!("max.connections"), bounds.at_once, Some(listener.clone()));
            return AcceptDecision::Reject("of the listener");
        }

        on_listener.open += 1;
        on_listener.created += 1;
        node.open += usize::from(counts_for_node);
        *addresses.entry(address).or_default() += 1;
        let slot = ConnectionSlot { shared: shared.clone(), listener: listener.clone(), counts_for_node, address };

        // Above the rate of its address, the connection keeps its slot for the delay and is then closed.
        let address_delay = shared.pause_of(address, now);
        on_listener.waits_for_address = address_delay;
        if !address_delay.is_zero() {
            return AcceptDecision::Throttle(slot, address_delay);
        }

        // Above the rate of the listener or the node, this connection is served after the listener has stopped
        // accepting for the throttle time.
        let mut pause = on_listener.record_arrival(bounds.per_second, now, shared.windows);
        if counts_for_node {
            pause = pause.max(node.record_arrival(rules.node.per_second, now, shared.windows));
        }
        AcceptDecision::Accept(slot, pause)
    }

    /// The last connection that was closed at a limit.
    pub fn last_rejection(&self) -> Option<Rejection> {
        self.0.open.lock().rejection.clone()
    }

    /// The open connections of each listener.
    pub fn open_by_listener(&self) -> Vec<(Arc<str>, usize)> {
        self.0.open.lock().listeners.iter().map(|(listener, count)| (listener.clone(), count.open)).collect()
    }

    /// Prints the connection counts and rates, under Kafka's names.
    pub fn print(&self, now: Duration, page: &mut Page) {
        const GROUP: &str = "kafka_server_socket_server_metrics";
        let mut open = self.0.open.lock();
        let windows = self.0.windows;
        let rate = open.node.rate.per_second(now, windows);
        page.gauge(&format!("{GROUP}_broker_connection_accept_rate"), &[], rate);

        for (listener, count) in &mut open.listeners {
            let labels = [("listener", &**listener)];
            let ended = count.created - count.open as u64;
            page.counter(&format!("{GROUP}_connection_creation_total"), &labels, count.created);
            page.counter(&format!("{GROUP}_connection_close_total"), &labels, ended);
            let rate = count.rate.per_second(now, windows);
            let mut gauge = |name: &str, value: f64| page.gauge(&format!("{GROUP}_{name}"), &labels, value);
            gauge("connection_count", count.open as f64);
            gauge("connection_accept_rate", rate);
            gauge("connection_creation_rate", rate);
            // This divides the recent increase of the closed connections by that of the time.
            gauge("connection_close_rate", count.ended.ratio(now, ended as f64, now.as_secs_f64()));
            gauge("connection_accept_throttle_time", count.waits.as_secs_f64() * 1_000.0);
            gauge("ip_connection_accept_throttle_time", count.waits_for_address.as_secs_f64() * 1_000.0);
        }
    }
}

impl Shared {
    /// The delay before a connection is closed because its address exceeds the rate. Zero means that it is accepted.
    fn pause_of(&self, address: IpAddr, now: Duration) -> Duration {
        let Some(limit) = self.quotas.connection_rate(address) else { return Duration::ZERO };
        self.from.of(&address, now, |used, windows| {
            used.rate.record(1.0, now, windows);
            // As in Kafka, the delay is at most one quota window.
            let pause = used.rate.pause(limit, now, windows).min(windows.length());
            if !pause.is_zero() {
                // A rejected connection does not count towards the rate.
                used.rate.record(-1.0, now, windows);
            }
            pause
        })
    }
}

impl Count {
    /// Records a new connection, and returns how long the listener must stop accepting, which is at most one window.
    fn record_arrival(&mut self, per_second: f64, now: Duration, windows: Windows) -> Duration {
        self.rate.record(1.0, now, windows);
        self.waits = self.rate.pause(per_second, now, windows).min(windows.length());
        self.waits
    }
}

impl Rules {
    fn of(settings: &Settings) -> Rules {
        let bounds = |value: &dyn Fn(&str) -> i32| Bounds {
            at_once: usize::try_from(value(key!("max.connections"))).unwrap_or(0),
            // A limit of zero is raised to a small rate, so that every delay ends.
            per_second: f64::from(value(key!("max.connection.creation.rate"))).max(0.01),
        };
        // `None` stands for no SASL mechanism: the key has at most the listener's prefix.
        let of_listener = |name: &str| bounds(&|key| settings.listener_value(name, None, key).int() as i32);
        let listeners = settings.listeners().all.iter();
        // The inter-broker listener is exempt from the node's limits only if clients have another one.
        let broker_listeners =
            listeners.clone().filter(|listener| !settings.listeners().is_controller(&listener.name)).count();
        Rules {
            protected: (broker_listeners > 1).then(|| settings.listeners().inter_broker_name.clone()),
            node: bounds(&|key| settings.get_int(key)),
            listeners: listeners.map(|listener| (listener.name.clone(), of_listener(&listener.name))).collect(),
            per_address: usize::try_from(settings.get_int(key!("max.connections.per.ip"))).unwrap_or(0),
            of_address: settings.connections_of_addresses().into_iter().collect(),
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut open = self.shared.open.lock();
        open.node.open -= usize::from(self.counts_for_node);
        if let Some(count) = open.listeners.get_mut(&self.listener) {
            count.open -= 1;
        }
        if let Some(count) = open.addresses.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                open.addresses.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{limited, seconds, with_default};
    use super::*;
    use metadata::image::QuotaKey;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn connections(set: &[(&str, &str)], quotas: Quotas) -> Connections {
        let mut properties = Settings::zero_configuration_properties();
        properties.extend(set.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        let (settings, _) = Settings::from_properties(&properties).expect("valid");
        Connections::new(&settings, Arc::new(quotas))
    }

    fn unlimited() -> Quotas {
        limited(QuotaKey::ProducerByteRate, 1.0)
    }

    fn enter(
        connections: &Connections,
        listener: &str,
        address: IpAddr,
    ) -> Result<(ConnectionSlot, Duration), &'static str> {
        match connections.enter(&listener.into(), listener == "CONTROLLER", address, seconds(100)) {
            AcceptDecision::Accept(place, pause) => Ok((place, pause)),
            AcceptDecision::Throttle(..) => Err("later"),
            AcceptDecision::NodeFull => Err("of the node"),
            AcceptDecision::Reject(why) => Err(why),
        }
    }

    #[test]
    fn slot_is_freed_when_its_connection_closes() {
        let few = connections(&[("max.connections", "1")], unlimited());
        let first = enter(&few, "PLAINTEXT", HERE).expect("empty");
        assert_eq!(enter(&few, "PLAINTEXT", HERE).unwrap_err(), "of the node");
        let helper = enter(&few, "CONTROLLER", HERE).expect("controllers have a door of their own");
        assert_eq!(enter(&few, "CONTROLLER", HERE).unwrap_err(), "of the listener");
        drop((first, helper));
        enter(&few, "PLAINTEXT", HERE).expect("empty again");
        assert!(few.0.open.lock().addresses.is_empty());
    }

    #[test]
    fn listeners_and_addresses_have_limits_of_their_own() {
        let other = IpAddr::from([10, 0, 0, 1]);
        let set = [
            ("listener.name.plaintext.max.connections", "3"),
            ("max.connections.per.ip", "1"),
            ("max.connections.per.ip.overrides", "10.0.0.1:2"),
        ];
        let few = connections(&set, unlimited());
        let _first = enter(&few, "PLAINTEXT", HERE).expect("empty");
        assert_eq!(enter(&few, "PLAINTEXT", HERE).unwrap_err(), "of the address");
        let _others = [enter(&few, "PLAINTEXT", other), enter(&few, "PLAINTEXT", "::ffff:10.0.0.1".parse().unwrap())];
        assert_eq!(enter(&few, "PLAINTEXT", IpAddr::from([10, 0, 0, 2])).unwrap_err(), "of the listener");
    }

    #[test]
    fn connections_above_the_rate_wait_and_those_above_an_address_quota_are_closed() {
        let slow = connections(&[("max.connection.creation.rate", "1")], unlimited());
        let pauses: Vec<Duration> = (0..11).map(|_| enter(&slow, "PLAINTEXT", HERE).expect("in time").1).collect();
        assert!(pauses[..10].iter().all(Duration::is_zero) && pauses[10] == seconds(1), "{pauses:?}");
        // A quota of all users says nothing about addresses.
        assert_eq!(slow.0.pause_of(HERE, seconds(100)), Duration::ZERO);
    }

    #[test]
    fn address_with_one_connection_a_second_gets_a_burst_of_ten() {
        let limited = connections(&[], with_default("ip", QuotaKey::ConnectionCreationRate, 1.0));
        let connect = || limited.0.pause_of(HERE, seconds(100));
        assert!((0..10).all(|_| connect().is_zero()));
        assert_eq!(connect(), seconds(1));
    }
}
