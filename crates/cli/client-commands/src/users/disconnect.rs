//! Closes the connections that a user has opened with an earlier password. They would outlast it, as in Kafka.

use std::time::Duration;

use activity::disconnect::{self, Disconnected};
use activity::passwords::{self, PasswordError, Stored};
use terminal::connect::settings::{self, Settings};
use terminal::exit::Failure;
use terminal::output::{Report, counted};
use vltava_client::{Admin, AdminConfig, ScramMechanism};

/// How often the command tries its own new password, which a broker rejects until it has learned of it.
const OWN_LOGIN_ATTEMPTS: usize = 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A password that the cluster has just got for these mechanisms, and that has ended their earlier ones.
pub(super) struct NewPassword<'a> {
    pub(super) user: &'a str,
    pub(super) password: &'a str,
    pub(super) mechanisms: &'a [ScramMechanism],
}

impl NewPassword<'_> {
    /// Closes the user's connections, once no broker accepts another password. `settings` are those of `admin`.
    /// The result has the number of closed connections, and the reasons why others may still be open.
    pub(super) async fn close_connections(&self, admin: &Admin, settings: &Settings) -> Result<Disconnected, Failure> {
        let NewPassword { user, password, mechanisms } = *self;
        // If the command has changed its own password, `admin` cannot authenticate again, so it needs another client.
        let own = self.own_client(settings)?;
        // Both wait until every broker has the new password. They return the user's SCRAM credentials, each compared
        // with that password by the brokers.
        let credentials = match &own {
            Some(own) => self.wait_as_user(own).await,
            None => passwords::wait_for(admin, user, password, mechanisms).await,
        };
        let credentials = credentials.map_err(|error| match error {
            PasswordError::CannotCompare(id) => Failure::new(format!(
                "broker {id} runs Apache Kafka or an earlier version of Vltava, which cannot close them; restart the \
                 brokers"
            )),
            PasswordError::Request(error) => Failure::from(error),
            error => Failure::new(format!("{error}; repeat this command")),
        })?;

        // Clients could reconnect through a credential with another password. They also could with the old password of
        // a rotation, which stays valid beside the new one until `old_end_ms`.
        if let Some(other) = credentials.iter().find(|stored| !stored.is_equal || stored.old_end_ms.is_some()) {
            return Err(Failure::new(format!(
                "the user can still authenticate with another password for {}; set that mechanism too, with --mechanism",
                other.mechanism.name()
            )));
        }
        // The request identifies the new credentials, so that a broker closes the connections only once the user has no
        // others there.
        Ok(disconnect::user_with_new_password(own.as_ref().unwrap_or(admin), user, password, &credentials).await?)
    }

    /// Expires the user's delegation tokens, and adds the result to the report. Close the connections first, because
    /// they could create new tokens.
    pub(super) async fn expire_tokens(&self, admin: &Admin, settings: &Settings, report: &mut Report) {
        let expired = match self.own_client(settings) {
            Ok(own) => super::tokens::expire_all(own.as_ref().unwrap_or(admin), self.user).await,
            Err(failure) => Err(failure),
        };
        match expired {
            Ok(count) => {
                if count > 0 {
                    report.line(format!("user {}: expired {}", self.user, counted(count, "delegation token")));
                }
                report.set("expired_tokens", count);
            }
            Err(failure) => report.refuse("delegation tokens of", self.user, failure),
        }
    }

    /// A client with the new password, if the command itself authenticates as this user with a changed mechanism.
    fn own_client(&self, settings: &Settings) -> Result<Option<Admin>, Failure> {
        let mechanism = terminal::pairs::value(&settings.pairs, "sasl.mechanism").and_then(ScramMechanism::named);
        let is_changed = mechanism.is_some_and(|own| self.mechanisms.contains(&own));
        if !is_changed || settings::user_name(&settings.pairs).as_deref() != Some(self.user) {
            return Ok(None);
        }
        let mut pairs = settings.pairs.clone();
        settings::overlay(&mut pairs, vec![("sasl.password".to_owned(), self.password.to_owned())]);
        let (config, _) = AdminConfig::from_properties(pairs)?;
        settings.admin(config.client).map(Some)
    }

    /// Waits until every broker has the password, as a client that authenticates with it. Failed requests are retried,
    /// because a broker rejects that client until it has learned of the password.
    async fn wait_as_user(&self, own: &Admin) -> Result<Vec<Stored>, PasswordError> {
        let mut attempts = 1;
        loop {
            match passwords::wait_for(own, self.user, self.password, self.mechanisms).await {
                Err(PasswordError::Request(_)) if attempts < OWN_LOGIN_ATTEMPTS => attempts += 1,
                result => return result,
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}
