//! The SASL users that Bitnami's image takes from variables of its own.

use config::{Elsewhere, Settings};
use internal_records::MetadataRecord;
use security::jaas::LoginModule;
use security::sasl::Mechanism;
use terminal::exit::Failure;

use super::Keys;
use super::variables::Variables;

pub(super) const VARIABLES: &[&str] = &[
    "KAFKA_CLIENT_USERS",
    "KAFKA_CLIENT_PASSWORDS",
    "KAFKA_CLIENT_LISTENER_NAME",
    "KAFKA_CONTROLLER_USER",
    "KAFKA_CONTROLLER_PASSWORD",
    "KAFKA_INTER_BROKER_USER",
    "KAFKA_INTER_BROKER_PASSWORD",
];

/// A user name and its password.
type User<'a> = (&'a str, &'a str);

/// The users that the variables define: those of clients, and the node's own for brokers and for controllers.
struct Users<'a> {
    clients: Vec<User<'a>>,
    inter_broker: Option<User<'a>>,
    controller: Option<User<'a>>,
}

impl<'a> Users<'a> {
    fn of(variables: &'a Variables) -> Result<Users<'a>, Failure> {
        let list = |name: &str| -> Vec<&'a str> {
            variables.get(name).unwrap_or_default().split([',', ';', ' ']).filter(|item| !item.is_empty()).collect()
        };
        let names = list("KAFKA_CLIENT_USERS");
        let passwords = list("KAFKA_CLIENT_PASSWORDS");
        if names.len() != passwords.len() {
            return Err(Failure::new("KAFKA_CLIENT_PASSWORDS needs one password for each of KAFKA_CLIENT_USERS"));
        }
        // `default` is the user name that applies without a variable. Without a password there is no such user.
        let node_user = |role: &str, default: &'static str| -> Option<User<'a>> {
            let name = variables.get(&format!("KAFKA_{role}_USER")).unwrap_or(default);
            Some((name, variables.get(&format!("KAFKA_{role}_PASSWORD"))?))
        };
        Ok(Users {
            clients: names.into_iter().zip(passwords).collect(),
            inter_broker: node_user("INTER_BROKER", "user"),
            controller: node_user("CONTROLLER", "controller_user"),
        })
    }
}

/// The `sasl.jaas.config` of each SASL listener and mechanism for which the variables have users, as configuration keys
/// with their values. A controller listener with a user also gets its `sasl.enabled.mechanisms`.
pub(super) fn logins(variables: &Variables, settings: &Settings) -> Result<Keys, Failure> {
    let users = Users::of(variables)?;
    let listeners = settings.listeners();
    let mut keys = Keys::new();

    // A broker connects to the controllers' listener without having it, and needs credentials for that too. On a
    // controller, that name occurs twice, and the second pass sets the same keys.
    let names = listeners.all.iter().map(|listener| &listener.name).chain(&listeners.controller_names);
    for name in names.filter(|name| listeners.protocol_of(name).is_some_and(|protocol| protocol.has_sasl())) {
        let prefix = format!("listener.name.{}", name.to_lowercase());
        // `None` means that the key has no prefix for a mechanism. The key with the listener's prefix overrides the one
        // without it.
        let mut mechanisms = settings.listener_value(name, None, "sasl.enabled.mechanisms").items().to_vec();
        // `own` is the user as which this node authenticates at the listener, and `clients` are the further users it
        // accepts.
        let (own, clients) = if listeners.is_controller(name) {
            (users.controller, &[][..])
        } else {
            (users.inter_broker.filter(|_| *name == listeners.inter_broker_name), &users.clients[..])
        };
        if own.is_none() && clients.is_empty() {
            continue;
        }

        // Nodes use a single mechanism with the controllers, so that listener enables only this one.
        if listeners.is_controller(name) {
            let mechanism = settings.get_str("sasl.mechanism.controller.protocol").to_owned();
            keys.insert(format!("{prefix}.sasl.enabled.mechanisms"), mechanism.clone());
            mechanisms = vec![mechanism];
        }
        for mechanism in mechanisms.iter().filter_map(|name| Mechanism::parse(name)) {
            let key = format!("{prefix}.{}.sasl.jaas.config", mechanism.name().to_lowercase());
            keys.extend(login(mechanism, own, clients).map(|login| (key, login)));
        }
    }
    Ok(keys)
}

/// The value of `sasl.jaas.config` with which the node authenticates as `own`, and accepts `own` and `clients`. `None`
/// for a mechanism without passwords.
fn login(mechanism: Mechanism, own: Option<User<'_>>, clients: &[User<'_>]) -> Option<String> {
    let mut options = Keys::new();
    if let Some((name, password)) = own {
        options.extend([("username".to_owned(), name.to_owned()), ("password".to_owned(), password.to_owned())]);
    }
    match mechanism {
        Mechanism::Plain => {
            let accepted = clients.iter().copied().chain(own);
            options.extend(accepted.map(|(name, password)| (format!("user_{name}"), password.to_owned())));
        }
        // SCRAM credentials are in the metadata log, not in the login module. See `scram_users`.
        Mechanism::Scram(_) => {}
        Mechanism::OAuthBearer | Mechanism::Gssapi | Mechanism::AwsMskIam => return None,
    }
    Some(LoginModule { class: mechanism.login_module().to_owned(), options }.to_text())
}

/// The SCRAM credentials with which a new cluster starts.
pub(super) fn scram_users(variables: &Variables, settings: &Settings) -> Result<Vec<MetadataRecord>, Failure> {
    let users = Users::of(variables)?;
    let mut records = Vec::new();
    for mechanism in settings.get_list("sasl.enabled.mechanisms").iter().filter(|name| name.starts_with("SCRAM-")) {
        // The controllers' user is left out, because controllers cannot use SCRAM among themselves.
        for (name, password) in users.clients.iter().copied().chain(users.inter_broker) {
            // `scram_user` parses an argument of `--add-scram`. The name and the password are placeholders that the
            // closure resolves, so that they may contain commas and brackets.
            let argument = format!("{mechanism}=[name=${{env:NAME}},password=${{env:PASSWORD}}]");
            let record = broker::scram_user(&argument, &|what| match what {
                Elsewhere::Variable("NAME") => Ok(name.into()),
                _ => Ok(password.into()),
            });
            records.push(record.map_err(|reason| Failure::new(format!("cannot create the user {name}: {reason}")))?);
        }
    }
    Ok(records)
}
