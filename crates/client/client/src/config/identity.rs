//! Authentication mechanisms that can use the process's own credentials: Kerberos and MSK IAM.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws::{Environment, Form, MskLogin};
use kerberos::Initiator;
use runtime::Clock;
use security::jaas::{KERBEROS_LOGIN_MODULE, LoginModule};
use security::sasl::Mechanism;

use super::{AdminConfig, ClientConfig, Table, with_java_names};

/// The package of the classes in AWS's library.
const AWS_PACKAGE: &str = "software.amazon.msk.auth.iam.";
const AWS_BEARER_HANDLER: &str = "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler";
const SERVICE_NAME: &str = "sasl.kerberos.service.name";

/// Describes how a configuration would use this process's AWS role, keytab or ticket cache. A program that accepts
/// client configurations from its users must check for such use, because a broker can reuse the token that it receives.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProcessLogin {
    /// The bootstrap addresses, as `host:port`.
    pub servers: Vec<String>,
    /// The keytab or the ticket cache, if the configuration names one.
    pub file: Option<String>,
    /// Whether the configuration uses the default keytab or ticket cache.
    pub uses_default_file: bool,
}

impl ProcessLogin {
    /// Returns `None` if the configuration does not use the process's own credentials. Does not read any file.
    pub fn of<K: AsRef<str>, V: AsRef<str>>(pairs: impl IntoIterator<Item = (K, V)>) -> Option<ProcessLogin> {
        // `AdminConfig` is used because it has both kinds of bootstrap addresses. librdkafka's keys are translated
        // first.
        let mut admin = AdminConfig::default();
        for (key, value) in with_java_names(pairs) {
            // An invalid value can be ignored here, because it prevents the client from starting.
            let _ = admin.set(&key, value.trim());
        }

        let config = Some(&admin.client).filter(|config| config.security_protocol.has_sasl())?;
        let servers = config.bootstrap_servers.iter().chain(&admin.bootstrap_controllers);
        let servers = servers.map(|address| super::without_scheme(address).to_owned()).collect();

        // Invalid login options give `None` in both cases below, because no client can log in with them.
        if msk_form(config).is_some() {
            // With an access key in the login module's options, the process's AWS role is not used.
            let has_own_keys = aws::has_own_keys(&options(config).ok()?);
            return (!has_own_keys).then_some(ProcessLogin { servers, file: None, uses_default_file: false });
        }

        if config.sasl_mechanism != Mechanism::Gssapi.name() {
            return None;
        }
        // The first element is the Kerberos login. Its path is `None` for the default keytab or ticket cache.
        let file = kerberos_login(config).ok()?.0.path().map(str::to_owned);
        Some(ProcessLogin { servers, uses_default_file: file.is_none(), file })
    }

    /// Returns the first bootstrap address that is not listed in `allowed`, either as `host:port` or as `host`.
    pub fn unlisted_server(&self, allowed: &[String]) -> Option<&str> {
        self.servers.iter().map(String::as_str).find(|server| !is_listed_server(server, allowed))
    }
}

/// Whether `server` is listed in `allowed`, either as `host:port` or as `host`.
#[doc(hidden)]
pub fn is_listed_server(server: &str, allowed: &[String]) -> bool {
    let is_listed = |name: &str| allowed.iter().any(|entry| entry.eq_ignore_ascii_case(name));
    is_listed(server) || server.rsplit_once(':').is_some_and(|(host, _)| is_listed(host))
}

/// Returns the keytab or ticket cache path in a client property or a login module option, if there is one.
#[doc(hidden)]
pub fn kerberos_file<'a>(name: &str, value: &'a str) -> Option<&'a str> {
    // `option_file` knows only the options of the login module, so librdkafka's key is mapped to its equivalent.
    kerberos::option_file(if name.ends_with("sasl.kerberos.keytab") { "keyTab" } else { name }, value)
}

/// True for the handler key that AWS's library requires. The mechanism already implies it, so it gets no warning.
pub(super) fn is_aws_handler(key: &str, value: &str) -> bool {
    key == "sasl.client.callback.handler.class" && value.starts_with(AWS_PACKAGE)
}

/// The login modules in `sasl.jaas.config`; none if the key is not set.
fn modules(config: &ClientConfig) -> Result<Vec<LoginModule>, String> {
    let Some(text) = &config.sasl_jaas_config else { return Ok(Vec::new()) };
    LoginModule::parse(text.reveal()).map_err(jaas_error)
}

/// The options of all login modules, merged into one map.
fn options(config: &ClientConfig) -> Result<BTreeMap<String, String>, String> {
    Ok(modules(config)?.into_iter().flat_map(|module| module.options).collect())
}

fn jaas_error(error: impl std::fmt::Display) -> String {
    format!("`sasl.jaas.config`: {error}")
}

/// How the IAM signature for Amazon MSK is sent: as JSON for AWS_MSK_IAM, or as an OAUTHBEARER token. Returns `None` if
/// the configuration does not use IAM.
pub(super) fn msk_form(config: &ClientConfig) -> Option<Form> {
    let handler = config.sasl_login_callback_handler_class.as_deref();
    match Mechanism::parse_for_client(&config.sasl_mechanism)? {
        Mechanism::AwsMskIam => Some(Form::Json),
        Mechanism::OAuthBearer if handler == Some(AWS_BEARER_HANDLER) => Some(Form::Bearer),
        _ => None,
    }
}

/// Builds the MSK IAM login from the login module's options and the process's environment.
pub(super) fn msk(config: &ClientConfig, form: Form) -> Result<Arc<MskLogin>, String> {
    MskLogin::new(form, &options(config)?, Environment::of_process(), Clock::system()).map(Arc::new).map_err(jaas_error)
}

/// Builds the client's side of Kerberos authentication, which obtains the tickets for the brokers' service.
pub(super) fn kerberos(config: &ClientConfig) -> Result<Arc<Initiator>, String> {
    let (login, service) = kerberos_login(config)?;
    Initiator::new(login, &service)
}

/// The login and the service name, from Java's login module or from librdkafka's keys.
fn kerberos_login(config: &ClientConfig) -> Result<(kerberos::Login, String), String> {
    let gssapi_error = |problem: &str| {
        format!(
            "`sasl.mechanism` is GSSAPI (the default), but {problem}: set it to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, \
             OAUTHBEARER or AWS_MSK_IAM, or configure Kerberos with Krb5LoginModule and `{SERVICE_NAME}`"
        )
    };

    // Kerberos ignores both values. Without this error, a program that checks its users' passwords by connecting with
    // them would accept any password.
    if config.sasl_username.is_some() || config.sasl_password.is_some() {
        return Err(gssapi_error("a user name or a password is set"));
    }

    let modules = modules(config)?;
    // These are the client's `sasl.kerberos.*` keys, as opposed to the options of a login module.
    let keys = config.login_config();
    let service = keys.kerberos_service_name.as_ref();
    let Some(module) = modules.iter().find(|module| module.class == KERBEROS_LOGIN_MODULE) else {
        // Without Java's Kerberos module, librdkafka's keys apply.
        let principal = keys.kerberos_principal.clone();
        // `option_file` strips a `file:` prefix, and returns `None` for an empty path.
        let keytab = keys.kerberos_keytab.as_deref().and_then(|path| kerberos::option_file("keyTab", path));
        let login = match (keytab, principal) {
            _ if !modules.is_empty() => return Err(gssapi_error("`sasl.jaas.config` has another login module")),
            (Some(path), Some(principal)) => kerberos::Login::Keytab { principal, path: Some(path.to_owned()) },
            (Some(_), None) => return Err("`sasl.kerberos.keytab` needs `sasl.kerberos.principal`".to_owned()),
            (None, None) if service.is_none() => return Err(gssapi_error("no Kerberos key is set")),
            // Use the default ticket cache, with whichever principal it has.
            (None, _) => kerberos::Login::TicketCache { principal: None, path: None },
        };
        // `kafka` is librdkafka's default service name. With Java's module, the name is required.
        return Ok((login, service.map_or("kafka", String::as_str).to_owned()));
    };

    let service = match (module.options.get("serviceName"), service) {
        (Some(option), Some(key)) if option != key => {
            return Err(format!(
                "`{SERVICE_NAME}` is {key}, but the login module's serviceName is {option}: remove one"
            ));
        }
        (Some(name), _) | (_, Some(name)) => name.clone(),
        (None, None) => {
            return Err(format!("`{SERVICE_NAME}` is not set: set it to the brokers' service, such as kafka"));
        }
    };
    Ok((kerberos::Login::of(module).map_err(jaas_error)?, service))
}
