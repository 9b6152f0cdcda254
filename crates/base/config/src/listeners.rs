//! A node's listeners and advertised listeners, validated by Kafka's rules.
//!
//! `listener.security.protocol.map` maps each listener name to a security protocol. The listeners in
//! `controller.listener.names` serve controllers, and all others serve brokers and clients. Names are in upper case.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use crate::error::ConfigError;
use crate::value::list;

/// A listener's bind address or advertised address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The name, in upper case.
    pub name: String,
    /// The security protocol that the name maps to.
    pub security_protocol: SecurityProtocol,
    /// The host. If it is empty, the listener binds all interfaces or advertises the machine's name.
    pub host: String,
    /// The port. 0 selects any free port.
    pub port: u16,
}

/// How a connection is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// Neither encrypted nor authenticated.
    Plaintext,
    /// TLS.
    Ssl,
    /// Authenticated, not encrypted.
    SaslPlaintext,
    /// Authenticated, over TLS.
    SaslSsl,
}

impl SecurityProtocol {
    /// Whether connections use TLS.
    pub fn has_tls(self) -> bool {
        matches!(self, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
    }

    /// Whether clients authenticate with SASL.
    pub fn has_sasl(self) -> bool {
        matches!(self, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
    }

    /// Parses Kafka's name of a security protocol.
    pub fn parse(text: &str) -> Option<SecurityProtocol> {
        match text.trim().to_ascii_uppercase().as_str() {
            "PLAINTEXT" => Some(SecurityProtocol::Plaintext),
            "SSL" => Some(SecurityProtocol::Ssl),
            "SASL_PLAINTEXT" => Some(SecurityProtocol::SaslPlaintext),
            "SASL_SSL" => Some(SecurityProtocol::SaslSsl),
            _ => None,
        }
    }

    /// The protocol's code in broker registrations.
    pub fn code(self) -> i16 {
        match self {
            SecurityProtocol::Plaintext => 0,
            SecurityProtocol::Ssl => 1,
            SecurityProtocol::SaslPlaintext => 2,
            SecurityProtocol::SaslSsl => 3,
        }
    }
}

impl fmt::Display for SecurityProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SecurityProtocol::Plaintext => "PLAINTEXT",
            SecurityProtocol::Ssl => "SSL",
            SecurityProtocol::SaslPlaintext => "SASL_PLAINTEXT",
            SecurityProtocol::SaslSsl => "SASL_SSL",
        })
    }
}

/// All listeners of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listeners {
    /// The listeners to bind.
    pub all: Vec<Listener>,
    /// The listeners advertised to brokers and clients. Controller listeners are excluded.
    pub advertised: Vec<Listener>,
    /// The listeners advertised to other controllers.
    pub advertised_controllers: Vec<Listener>,
    /// Names of the listeners that serve controllers; the first one is used to reach them.
    pub controller_names: Vec<String>,
    /// The name of the inter-broker listener.
    pub inter_broker_name: String,
    protocols: BTreeMap<String, SecurityProtocol>,
}

impl Listeners {
    /// The security protocol of a listener name, also of one that this node connects to and does not listen on.
    pub fn protocol_of(&self, name: &str) -> Option<SecurityProtocol> {
        self.protocols.get(name).copied()
    }

    /// Whether a listener of this name serves controllers.
    pub fn is_controller(&self, name: &str) -> bool {
        self.controller_names.iter().any(|controller| controller == name)
    }
}

/// The values of the keys that configure listeners.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ListenerTexts<'a> {
    pub(crate) listeners: &'a str,
    pub(crate) advertised: Option<&'a str>,
    pub(crate) protocol_map: &'a str,
    /// Whether the operator has set the map. Otherwise `protocol_map` is its default.
    pub(crate) protocol_map_is_set: bool,
    pub(crate) controller_names: &'a str,
    pub(crate) inter_broker_name: Option<&'a str>,
    /// Set by the operator, not the default.
    pub(crate) inter_broker_protocol: Option<&'a str>,
    pub(crate) is_broker: bool,
    pub(crate) is_controller: bool,
}

/// Builds and validates the listeners. Returns all errors found at this stage.
pub(crate) fn resolve(texts: &ListenerTexts<'_>) -> Result<Listeners, Vec<ConfigError>> {
    let controller_names: Vec<String> = list(texts.controller_names).iter().map(|name| name.to_uppercase()).collect();
    let protocols = protocols(texts, &controller_names).map_err(|error| vec![error])?;
    let all = parse("listeners", texts.listeners, &protocols)?;
    let all_advertised = match texts.advertised {
        Some(advertised) => parse("advertised.listeners", advertised, &protocols)?,
        None => all.clone(),
    };
    let (advertised_controllers, advertised): (Vec<Listener>, Vec<Listener>) =
        all_advertised.into_iter().partition(|listener| controller_names.contains(&listener.name));
    let inter_broker_name = inter_broker_name(texts).map_err(|error| vec![error])?;
    let listeners =
        Listeners { all, advertised, advertised_controllers, controller_names, inter_broker_name, protocols };

    let mut errors = Vec::new();
    check_bound(&listeners, texts.listeners, &mut errors);
    check_roles(&listeners, texts, &mut errors);
    if texts.is_broker {
        check_advertised(&listeners, texts, &mut errors);
    }
    if errors.is_empty() { Ok(listeners) } else { Err(errors) }
}

/// Maps listener names to protocols. Without an explicit map, a controller listener defaults to PLAINTEXT.
fn protocols(
    texts: &ListenerTexts<'_>,
    controller_names: &[String],
) -> Result<BTreeMap<String, SecurityProtocol>, ConfigError> {
    let key = "listener.security.protocol.map";
    let mut protocols = BTreeMap::new();
    for item in list(texts.protocol_map).into_iter().filter(|item| !item.is_empty()) {
        let invalid = || ConfigError::Invalid {
            key: key.to_owned(),
            value: item.clone(),
            allowed: "`NAME:PROTOCOL` with PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL".to_owned(),
        };
        let (name, protocol) = item.split_once(':').ok_or_else(invalid)?;
        let protocol = SecurityProtocol::parse(protocol).ok_or_else(invalid)?;
        // The last entry of a name counts, as in Kafka.
        protocols.insert(name.trim().to_uppercase(), protocol);
    }
    if !texts.protocol_map_is_set {
        for name in controller_names {
            protocols.entry(name.clone()).or_insert(SecurityProtocol::Plaintext);
        }
    }
    Ok(protocols)
}

/// Parses the list of listeners that is the value of `key`. Returns an error for each invalid or repeated one.
fn parse(
    key: &str,
    text: &str,
    protocols: &BTreeMap<String, SecurityProtocol>,
) -> Result<Vec<Listener>, Vec<ConfigError>> {
    let mut listeners: Vec<Listener> = Vec::new();
    let mut errors = Vec::new();
    for item in list(text) {
        match parse_one(key, &item, protocols) {
            Ok(listener) if listeners.iter().any(|earlier| earlier.name == listener.name) => {
                errors.push(ConfigError::conflict(key, item, "each listener must have a unique name"));
            }
            Ok(listener) => listeners.push(listener),
            Err(error) => errors.push(error),
        }
    }
    if errors.is_empty() { Ok(listeners) } else { Err(errors) }
}

/// Parses `NAME://host:port`, and looks up the name's security protocol. `key` is only for the error.
fn parse_one(key: &str, item: &str, protocols: &BTreeMap<String, SecurityProtocol>) -> Result<Listener, ConfigError> {
    let parts = item.split_once("://").and_then(|(name, address)| {
        let (host, port) = split_address(address)?;
        Some((name.trim().to_uppercase(), host, port))
    });
    let Some((name, host, port)) = parts.filter(|(name, ..)| !name.is_empty()) else {
        let allowed = "`NAME://host:port` with a port from 0 to 65535".to_owned();
        return Err(ConfigError::Invalid { key: key.to_owned(), value: item.to_owned(), allowed });
    };
    let Some(security_protocol) = protocols.get(&name).copied() else {
        let reason =
            format!("{name} is not a security protocol; add {name}:PLAINTEXT to listener.security.protocol.map");
        return Err(ConfigError::conflict(key, item, reason));
    };
    Ok(Listener { name, security_protocol, host, port })
}

/// Parses `host:port`, with an IPv6 address in brackets. `None` if the host or the port is missing.
pub(crate) fn host_port(text: &str) -> Option<(String, u16)> {
    split_address(text).filter(|(host, _)| !host.is_empty())
}

/// As `host_port`, but the host may be empty.
fn split_address(text: &str) -> Option<(String, u16)> {
    let (host, port) = text.trim().rsplit_once(':')?;
    if port.is_empty() || !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let bare_host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?,
        None => host,
    };
    // `:` occurs in an IPv6 address, and `%` introduces its zone.
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'%' | b'.' | b'_' | b':');
    bare_host.bytes().all(allowed).then_some((bare_host.to_owned(), port.parse().ok()?))
}

/// The name of the inter-broker listener. If only a protocol is set, the listener has the protocol's name.
fn inter_broker_name(texts: &ListenerTexts<'_>) -> Result<String, ConfigError> {
    match (texts.inter_broker_name, texts.inter_broker_protocol) {
        (Some(name), Some(_)) => Err(ConfigError::conflict(
            "inter.broker.listener.name",
            name,
            "security.inter.broker.protocol is also set; remove one of the two",
        )),
        (Some(name), None) => Ok(name.to_uppercase()),
        (None, protocol) => Ok(protocol.unwrap_or("PLAINTEXT").to_uppercase()),
    }
}

/// Listeners need distinct ports, except that an IPv4 and an IPv6 address may share one.
fn check_bound(listeners: &Listeners, text: &str, errors: &mut Vec<ConfigError>) {
    if listeners.all.is_empty() {
        errors.push(ConfigError::conflict("listeners", text, "at least one listener is required"));
    }
    for (index, listener) in listeners.all.iter().enumerate() {
        let mut earlier = listeners.all[..index].iter().filter(|earlier| earlier.port == listener.port);
        // Port 0 selects a free port, so it never conflicts. A host with a colon is an IPv6 address.
        if listener.port != 0 && earlier.any(|earlier| earlier.host.contains(':') == listener.host.contains(':')) {
            let reason = format!("port {} is used by two listeners", listener.port);
            errors.push(ConfigError::conflict("listeners", text, reason));
        }
    }
}

/// Checks that a node binds a controller listener exactly if it is a controller, and that brokers neither advertise one
/// nor use one among themselves.
fn check_roles(listeners: &Listeners, texts: &ListenerTexts<'_>, errors: &mut Vec<ConfigError>) {
    let names = texts.controller_names;
    if listeners.controller_names.is_empty() {
        let remedy = "set it to the name of the controller listener, for example CONTROLLER".to_owned();
        errors.push(ConfigError::Missing { key: "controller.listener.names", remedy });
        return;
    }

    let binds_controller_listener = listeners.all.iter().any(|listener| listeners.is_controller(&listener.name));
    if texts.is_controller && !binds_controller_listener {
        let reason = "a controller needs at least one of these names in listeners";
        errors.push(ConfigError::conflict("controller.listener.names", names, reason));
    }
    if !texts.is_controller && binds_controller_listener {
        let reason = "a node without the controller role must not have these names in listeners";
        errors.push(ConfigError::conflict("controller.listener.names", names, reason));
    }

    if !texts.is_controller && !listeners.advertised_controllers.is_empty() {
        let reason = "a node without the controller role must not advertise a controller listener";
        errors.push(ConfigError::conflict("advertised.listeners", texts.advertised.unwrap_or_default(), reason));
    }
    if texts.is_broker && listeners.is_controller(&listeners.inter_broker_name) {
        let reason = "the inter-broker listener must not be a controller listener";
        errors.push(ConfigError::conflict("inter.broker.listener.name", listeners.inter_broker_name.as_str(), reason));
    }
}

/// Checks that a broker advertises only listeners that it binds, with reachable addresses, and that the inter-broker
/// listener is one of them.
fn check_advertised(listeners: &Listeners, texts: &ListenerTexts<'_>, errors: &mut Vec<ConfigError>) {
    // Without `advertised.listeners`, the bound listeners are advertised, so the errors name that key.
    let (key, text) = match texts.advertised {
        Some(text) => ("advertised.listeners", text),
        None => ("listeners", texts.listeners),
    };
    if listeners.advertised.is_empty() {
        let reason = "a broker needs a listener whose name is not in controller.listener.names";
        errors.push(ConfigError::conflict(key, text, reason));
        return;
    }
    for advertised in &listeners.advertised {
        if !listeners.all.iter().any(|listener| listener.name == advertised.name) {
            let reason = format!("{} is advertised but not in listeners", advertised.name);
            errors.push(ConfigError::conflict(key, text, reason));
        }
        // `to_canonical` also catches 0.0.0.0 in its IPv4-mapped IPv6 form.
        if advertised.host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_unspecified()) {
            let host = &advertised.host;
            let reason = format!(
                "clients cannot connect to {host}; set advertised.listeners to an address that clients can reach"
            );
            errors.push(ConfigError::conflict(key, text, reason));
        }
    }
    if !listeners.advertised.iter().any(|advertised| advertised.name == listeners.inter_broker_name) {
        let reason = format!(
            "the inter-broker listener {} is not advertised; set inter.broker.listener.name",
            listeners.inter_broker_name
        );
        errors.push(ConfigError::conflict(key, text, reason));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMBINED: ListenerTexts<'static> = ListenerTexts {
        listeners: "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
        advertised: None,
        protocol_map: "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT",
        protocol_map_is_set: false,
        controller_names: "CONTROLLER",
        inter_broker_name: None,
        inter_broker_protocol: None,
        is_broker: true,
        is_controller: true,
    };

    fn error_message(texts: ListenerTexts<'_>) -> String {
        let errors = resolve(&texts).unwrap_err();
        errors.iter().map(ConfigError::to_string).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn combined_node_advertises_only_its_broker_listener_to_clients() {
        let listeners = resolve(&COMBINED).unwrap();
        assert_eq!(listeners.all.len(), 2);
        assert_eq!(listeners.advertised.len(), 1);
        assert_eq!(listeners.advertised[0].port, 9092);
        assert_eq!(listeners.advertised_controllers[0].name, "CONTROLLER");
        assert_eq!(listeners.inter_broker_name, "PLAINTEXT");
        assert!(listeners.is_controller("CONTROLLER") && !listeners.is_controller("PLAINTEXT"));
    }

    #[test]
    fn a_combined_node_may_advertise_its_controller_listener() {
        let advertised = Some("PLAINTEXT://a:9092,CONTROLLER://a:9093");
        let listeners = resolve(&ListenerTexts { advertised, ..COMBINED }).unwrap();
        assert_eq!(listeners.advertised.len(), 1);
        assert_eq!(listeners.advertised_controllers[0].host, "a");
    }

    #[test]
    fn a_broker_must_not_advertise_a_controller_listener() {
        let texts = ListenerTexts {
            listeners: "PLAINTEXT://a:9092",
            advertised: Some("PLAINTEXT://a:9092,CONTROLLER://a:9093"),
            is_controller: false,
            ..COMBINED
        };
        assert!(error_message(texts).contains("must not advertise"));
        assert!(resolve(&ListenerTexts { advertised: None, ..texts }).is_ok());
    }

    #[test]
    fn names_are_compared_in_upper_case() {
        let texts = ListenerTexts {
            listeners: "plaintext://localhost:9092,controller://localhost:9093",
            controller_names: "controller",
            ..COMBINED
        };
        assert_eq!(resolve(&texts).unwrap(), resolve(&COMBINED).unwrap());
    }

    #[test]
    fn hosts_may_be_empty_names_or_addresses() {
        let listeners = "PLAINTEXT://:9092,CONTROLLER://[::1]:9093";
        let listeners = resolve(&ListenerTexts { listeners, ..COMBINED }).unwrap();
        assert_eq!(listeners.all[0].host, "");
        assert_eq!(listeners.all[1].host, "::1");
    }

    #[test]
    fn malformed_listener_is_rejected() {
        for broken in
            ["PLAINTEXT", "PLAINTEXT://", "PLAINTEXT://a", "://a:1", "PLAINTEXT://a:65536", "PLAINTEXT://a:-1"]
        {
            let listeners = format!("{broken},CONTROLLER://a:9093");
            let texts = ListenerTexts { listeners: &listeners, ..COMBINED };
            assert!(error_message(texts).contains("`NAME://host:port`"), "{broken}");
        }
    }

    #[test]
    fn names_and_ports_are_used_once() {
        let listeners = "PLAINTEXT://a:9092,PLAINTEXT://a:9094,CONTROLLER://a:9093";
        assert!(error_message(ListenerTexts { listeners, ..COMBINED }).contains("a unique name"));
        let listeners = "PLAINTEXT://a:9092,CONTROLLER://b:9092";
        assert!(error_message(ListenerTexts { listeners, ..COMBINED }).contains("port 9092 is used by two"));
        let listeners = "PLAINTEXT://1.2.3.4:9092,CONTROLLER://[::1]:9092";
        assert!(resolve(&ListenerTexts { listeners, ..COMBINED }).is_ok());
        let listeners = "PLAINTEXT://a:0,CONTROLLER://a:0";
        assert!(resolve(&ListenerTexts { listeners, ..COMBINED }).is_ok());
    }

    #[test]
    fn the_wildcard_address_is_not_advertised() {
        let listeners = "PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093";
        assert!(error_message(ListenerTexts { listeners, ..COMBINED }).contains("set advertised.listeners"));
        let advertised = Some("PLAINTEXT://a:9092");
        assert!(resolve(&ListenerTexts { listeners, advertised, ..COMBINED }).is_ok());
        let listeners = "PLAINTEXT://[::]:9092,CONTROLLER://[::]:9093";
        assert!(error_message(ListenerTexts { listeners, ..COMBINED }).contains("clients cannot connect to ::"));
    }

    #[test]
    fn name_without_a_protocol_is_rejected() {
        let listeners = "OUTSIDE://a:9092,CONTROLLER://a:9093";
        assert!(error_message(ListenerTexts { listeners, ..COMBINED }).contains("OUTSIDE is not a security protocol"));
    }

    #[test]
    fn every_security_protocol_is_supported() {
        let listeners = "A://a:1,B://a:2,C://a:3,D://a:4,CONTROLLER://a:9093";
        let protocol_map = "A:PLAINTEXT,B:SSL,C:SASL_PLAINTEXT,D:SASL_SSL,CONTROLLER:SSL";
        let texts = ListenerTexts {
            listeners,
            protocol_map,
            protocol_map_is_set: true,
            inter_broker_name: Some("D"),
            ..COMBINED
        };
        let all = resolve(&texts).unwrap().all;
        let shapes: Vec<_> =
            all.iter().map(|it| (it.security_protocol.has_tls(), it.security_protocol.has_sasl())).collect();
        assert_eq!(shapes, [(false, false), (true, false), (false, true), (true, true), (true, false)]);
    }

    #[test]
    fn a_map_gives_names_their_protocol() {
        let texts = ListenerTexts {
            listeners: "OUTSIDE://a:9092,INSIDE://a:9094,CONTROLLER://a:9093",
            protocol_map: "OUTSIDE:PLAINTEXT,INSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT",
            protocol_map_is_set: true,
            inter_broker_name: Some("INSIDE"),
            ..COMBINED
        };
        assert_eq!(resolve(&texts).unwrap().inter_broker_name, "INSIDE");
        assert!(
            error_message(ListenerTexts { inter_broker_name: None, ..texts })
                .contains("set inter.broker.listener.name")
        );
        assert!(error_message(ListenerTexts { protocol_map: "OUTSIDE", ..texts }).contains("`NAME:PROTOCOL`"));
    }

    #[test]
    fn inter_broker_listener_is_configured_only_once() {
        let texts = ListenerTexts {
            inter_broker_name: Some("PLAINTEXT"),
            inter_broker_protocol: Some("PLAINTEXT"),
            ..COMBINED
        };
        assert!(error_message(texts).contains("remove one of the two"));
        let texts = ListenerTexts { inter_broker_name: Some("CONTROLLER"), ..COMBINED };
        assert!(error_message(texts).contains("must not be a controller listener"));
    }

    #[test]
    fn a_controller_needs_its_listener() {
        let listeners = "PLAINTEXT://a:9092";
        assert!(error_message(ListenerTexts { listeners, ..COMBINED }).contains("a controller needs"));
        let controller_names = "";
        assert!(
            error_message(ListenerTexts { listeners, controller_names, ..COMBINED })
                .contains("controller.listener.names is not set")
        );
        let listeners = "CONTROLLER://a:9093";
        assert!(error_message(ListenerTexts { listeners, ..COMBINED }).contains("a broker needs a listener"));
        assert!(resolve(&ListenerTexts { listeners, is_broker: false, ..COMBINED }).is_ok());
    }
}
