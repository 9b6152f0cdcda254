//! GSSAPI on a listener: its keytab and name rules, and the state of one connection's exchange.

use std::sync::Arc;

use arc_swap::ArcSwap;
use config::Settings;
use kerberos::{Acceptor, Login, NameRules, Rejection, ServerExchange, ServerStep};
use security::jaas::LoginModule;

pub const RULES_KEY: &str = "sasl.kerberos.principal.to.local.rules";

/// Verifies the tickets of one listener.
#[derive(Debug)]
pub(super) struct Gssapi(ArcSwap<Configured>);

#[derive(Debug)]
struct Configured {
    /// The login and the rules that the acceptor was made from.
    source: (Login, Vec<String>),
    acceptor: Arc<Acceptor>,
}

impl Gssapi {
    /// Reads the keytab. The error names the key to correct.
    pub(super) fn of(settings: &Settings, listener: &str, module: Option<&LoginModule>) -> Result<Gssapi, String> {
        Ok(Gssapi(ArcSwap::from_pointee(configure(source(settings, listener, module)?, listener)?)))
    }

    /// Applies a dynamic change of the login or the rules to new authentications. Returns whether there was one.
    pub(super) fn reload(
        &self,
        settings: &Settings,
        listener: &str,
        module: Option<&LoginModule>,
    ) -> Result<bool, String> {
        let source = source(settings, listener, module)?;
        let is_changed = source != self.0.load().source;
        if is_changed {
            self.0.store(Arc::new(configure(source, listener)?));
        }
        Ok(is_changed)
    }

    pub(super) fn acceptor(&self) -> Arc<Acceptor> {
        self.0.load().acceptor.clone()
    }
}

/// The listener's Kerberos login, and the rules that map Kerberos principals to user names.
fn source(settings: &Settings, listener: &str, module: Option<&LoginModule>) -> Result<(Login, Vec<String>), String> {
    let key = format!("listener.name.{}.gssapi.sasl.jaas.config", listener.to_lowercase());
    let module = module.ok_or_else(|| {
        format!(
            "sasl.enabled.mechanisms has GSSAPI (the default) for listener {listener}, but the listener has no keytab: \
             set {key}, or set sasl.enabled.mechanisms to SCRAM-SHA-512, SCRAM-SHA-256, OAUTHBEARER or PLAIN"
        )
    })?;
    let login = Login::of(module).map_err(|error| format!("{key}: {error}"))?;
    // `None` stands for no SASL mechanism: the key has at most the listener's prefix.
    Ok((login, settings.listener_value(listener, None, RULES_KEY).items().to_vec()))
}

/// Builds the acceptor, which verifies tickets with the login's keytab.
fn configure(source: (Login, Vec<String>), listener: &str) -> Result<Configured, String> {
    let rules = NameRules::parse(&source.1).map_err(|error| format!("{RULES_KEY}: {error}"))?;
    let acceptor =
        Acceptor::new(&source.0, rules).map_err(|error| format!("GSSAPI on listener {listener}: {error}"))?;
    Ok(Configured { source, acceptor: Arc::new(acceptor) })
}

/// One connection's exchange. Its first token is verified on a blocking thread, before `respond` is called for it.
#[derive(Debug, Default)]
pub(super) enum GssapiExchange {
    #[default]
    Unverified,
    /// The result for the first token.
    Verified(Result<(ServerExchange, Vec<u8>), Rejection>),
    Negotiating(ServerExchange),
}

impl GssapiExchange {
    /// Handles a token from the client, and returns the exchange's next step: a challenge, the authenticated user, or a
    /// rejection. Returns `None` if the first token has not been verified yet. A rejected first token resets the state
    /// to `Unverified`.
    pub(super) fn respond(&mut self, token: &[u8]) -> Option<Result<ServerStep, Rejection>> {
        let (exchange, step) = match std::mem::take(self) {
            GssapiExchange::Unverified => return None,
            GssapiExchange::Verified(Err(rejection)) => return Some(Err(rejection)),
            // `token` is the first one. The verification has already processed it and made the response.
            GssapiExchange::Verified(Ok((exchange, response))) => (exchange, Ok(ServerStep::Challenge(response))),
            GssapiExchange::Negotiating(mut exchange) => {
                let step = exchange.respond(token);
                (exchange, step)
            }
        };
        *self = GssapiExchange::Negotiating(exchange);
        Some(step)
    }
}
