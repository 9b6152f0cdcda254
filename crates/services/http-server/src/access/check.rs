//! The logins of a service that `--check` tries.

use security::sasl::Mechanism;
use types::ErrorCode;
use vltava_client::raw::RawDialer;
use vltava_client::{ClientConfig, ConnectError, ConnectFailure, SecurityProtocol};
use wire::SaslHandshakeRequest;

use crate::access::login::{Failure, call, log_in};

/// A connection that a service needs.
#[derive(Clone, Debug)]
pub struct LoginCheck {
    /// What it is for, such as `the login`.
    pub purpose: String,
    /// Its settings.
    pub client: ClientConfig,
    /// For the verification of callers: the listener must have one of these.
    pub(crate) mechanisms: Vec<Mechanism>,
}

impl LoginCheck {
    pub(crate) fn new(purpose: &str, client: ClientConfig) -> LoginCheck {
        LoginCheck { purpose: purpose.to_owned(), client, mechanisms: Vec::new() }
    }

    /// Connects to the first server that responds. Without SASL settings, it also checks the kind of the listener: it
    /// must have one of `mechanisms`, or no SASL if that list is empty.
    pub async fn run(&self, software_name: &'static str) -> Result<(), ConnectError> {
        let servers = &self.client.bootstrap_servers;
        let mut connection = log_in(&RawDialer::for_brokers(self.client.clone(), software_name), servers).await?;
        // With SASL settings, `log_in` has authenticated, so nothing is left to check.
        if matches!(self.client.security_protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl) {
            return Ok(());
        }

        // A SASL listener responds to ApiVersions from anyone. Only a handshake shows which kind of listener this is.
        let failure = |reason| ConnectError { address: servers.join(","), reason };
        // Any mechanism will do, because the response lists the enabled ones.
        let mechanism = self.mechanisms.first().unwrap_or(&Mechanism::OAuthBearer).name().into();
        let handshake_version = 1;
        let response = match call(&mut *connection.stream, handshake_version, &SaslHandshakeRequest { mechanism }).await
        {
            Ok(response) => response,
            // `call` returns every error as `Unavailable`. With `mechanisms`, the listener must use SASL, and so must
            // respond to the handshake.
            Err(Failure::Unavailable(cause)) if !self.mechanisms.is_empty() => {
                return Err(failure(ConnectFailure::Unreachable(cause)));
            }
            // Some servers close a connection at a request that the listener does not support, so this is no failure.
            Err(_) => return Ok(()),
        };
        // Only a SASL listener responds with one of these two codes.
        let has_sasl =
            matches!(ErrorCode::from_code(response.error_code), ErrorCode::None | ErrorCode::UnsupportedSaslMechanism);
        let enabled = Vec::from_iter(response.mechanisms.iter().map(|name| name.as_str()));
        match self.problem(has_sasl.then_some(&enabled)) {
            Some(problem) => Err(failure(ConnectFailure::Authentication(problem))),
            None => Ok(()),
        }
    }

    /// `enabled` is `None` for a listener without SASL.
    /// Returns what is wrong with the listener, if anything. Without `mechanisms`, the check expects one without SASL.
    fn problem(&self, enabled: Option<&[&str]>) -> Option<String> {
        match (self.mechanisms.first(), enabled) {
            (None, None) => None,
            (None, Some(enabled)) => Some(format!(
                "the listener requires SASL ({}): set `security.protocol` to SASL_SSL or SASL_PLAINTEXT, with credentials",
                enabled.join(", ")
            )),
            (Some(_), None) => Some(
                "the listener does not use SASL: point `http.authentication.bootstrap.servers` at one that does".into(),
            ),
            (Some(_), Some(enabled)) if self.mechanisms.iter().any(|mechanism| enabled.contains(&mechanism.name())) => {
                None
            }
            (Some(wanted), Some(enabled)) => Some(format!(
                "{wanted} is not enabled on the listener: set `http.authentication.sasl.mechanism` to one of {}",
                enabled.join(", ")
            )),
        }
    }
}
