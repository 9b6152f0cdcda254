//! `kafka-delegation-tokens`.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{ArgAction, Parser};
use terminal::exit::Failure;
use terminal::output::time;
use vltava_client::{Admin, AdminError, DelegationToken, NewDelegationToken};

use super::arguments::connect;
use super::exceptions::exception;
use super::printed::Printed;

/// Create, renew, expire and describe delegation tokens.
#[derive(Debug, Parser)]
pub(crate) struct DelegationTokens {
    /// The server to connect to.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// A file with Kafka client properties. Token requests require an authenticated connection.
    #[arg(long, value_name = "FILE")]
    command_config: std::path::PathBuf,
    /// Create a token.
    #[arg(long)]
    create: bool,
    /// Renew a token.
    #[arg(long)]
    renew: bool,
    /// Expire a token.
    #[arg(long)]
    expire: bool,
    /// Describe tokens.
    #[arg(long)]
    describe: bool,
    /// The token's owner.
    #[arg(long, value_name = "KIND:NAME", action = ArgAction::Append)]
    owner_principal: Vec<String>,
    /// Another principal that may renew and expire the token.
    #[arg(long, value_name = "KIND:NAME", action = ArgAction::Append)]
    renewer_principal: Vec<String>,
    /// Maximum lifetime in milliseconds; -1 uses the cluster's maximum.
    #[arg(long, value_name = "MS", allow_negative_numbers = true, required_if_eq("create", "true"))]
    #[arg(value_parser = terminal::parse::millis::<i64>)]
    max_life_time_period: Option<i64>,
    /// Renewal period in milliseconds; -1 uses the longest that the cluster allows.
    #[arg(long, value_name = "MS", allow_negative_numbers = true, required_if_eq("renew", "true"))]
    #[arg(value_parser = terminal::parse::millis::<i64>)]
    renew_time_period: Option<i64>,
    /// Milliseconds until the token expires; -1 expires it immediately.
    #[arg(long, value_name = "MS", allow_negative_numbers = true, required_if_eq("expire", "true"))]
    #[arg(value_parser = terminal::parse::millis::<i64>)]
    expiry_time_period: Option<i64>,
    /// The token's secret, in Base64.
    #[arg(long, value_name = "HMAC", required_if_eq_any([("renew", "true"), ("expire", "true")]))]
    hmac: Option<String>,
}

impl DelegationTokens {
    /// Runs the chosen action, and returns its output, which the caller prints. An error of the action is part of that
    /// output, so the lines before it are printed too.
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        if [self.create, self.renew, self.expire, self.describe].into_iter().filter(|is_given| *is_given).count() != 1 {
            let words = "Command must include exactly one action: --create, --renew, --expire or --describe";
            return Err(Failure::new(words));
        }
        // This tool has no `--bootstrap-controller`.
        let no_controller = None;
        let admin =
            connect(Some(self.bootstrap_server.clone()), no_controller, Some(self.command_config.clone())).admin()?;
        let mut printed = Printed::new();
        let done = if self.create {
            self.create(&admin, &mut printed).await
        } else if self.describe {
            self.describe(&admin, &mut printed).await
        } else {
            self.change(&admin, &mut printed).await
        };
        if let Err(error) = done {
            // The error is printed as Java's exception would be, and the exit code is 1.
            printed.error(exception(&error));
            printed.fail();
        }
        Ok(printed)
    }

    async fn create(&self, admin: &Admin, printed: &mut Printed) -> Result<(), AdminError> {
        let renewers = self.renewer_principal.clone();
        // The lifetime -1 selects the cluster's maximum.
        let life = self.max_life_time_period.unwrap_or(-1);
        let listed = renewers.join(", ");
        printed
            .line(format!("Calling create token operation with renewers :[{listed}] , max-life-time-period :{life}"));
        let owner = self.owner_principal.first().cloned();
        let token = NewDelegationToken { owner, renewers, max_lifetime: period(life) };
        let token = admin.create_delegation_token(token).await?;
        printed.line(format!("Created delegation token with tokenId : {}", token.id));
        table(&[token], printed);
        Ok(())
    }

    async fn describe(&self, admin: &Admin, printed: &mut Printed) -> Result<(), AdminError> {
        printed.line(match self.owner_principal.as_slice() {
            [] => "Calling describe token operation for current user.".to_owned(),
            owners => format!("Calling describe token operation for owners: [{}]", owners.join(", ")),
        });
        let tokens = admin.describe_delegation_tokens(self.owner_principal.iter().map(String::as_str)).await?;
        // `text` writes no newline. Each row of the table starts with one.
        printed.text(format!("Total number of tokens : {}", tokens.len()));
        table(&tokens, printed);
        Ok(())
    }

    /// Renews the token, or with `--expire` expires it, and prints its new expiry time.
    async fn change(&self, admin: &Admin, printed: &mut Printed) -> Result<(), AdminError> {
        let text = self.hmac.as_deref().unwrap_or_default();
        let hmac = STANDARD.decode(text).map_err(|_| AdminError::Invalid("the hmac is not valid Base64".to_owned()))?;
        // clap requires the period of the chosen action, so the fallback of -1 is not reached.
        let (verb, name, ms) = match self.renew {
            true => ("renew", "renew-time-period", self.renew_time_period.unwrap_or(-1)),
            false => ("expire", "expire-time-period", self.expiry_time_period.unwrap_or(-1)),
        };
        printed.line(format!("Calling {verb} token operation with hmac :{text} , {name} :{ms}"));
        let until_ms = match self.renew {
            true => admin.renew_delegation_token(&hmac, period(ms)).await?,
            false => admin.expire_delegation_token(&hmac, period(ms)).await?,
        };
        printed.text(format!("Completed {verb} operation. New expiry date : {}", date(until_ms)));
        Ok(())
    }
}

/// `None` for a negative time. The broker then uses its default, or for `--expire` expires the token immediately.
fn period(ms: i64) -> Option<Duration> {
    u64::try_from(ms).ok().map(Duration::from_millis)
}

/// `yyyy-MM-dd'T'HH:mm`.
fn date(timestamp_ms: i64) -> String {
    time::in_utc(timestamp_ms).strftime("%Y-%m-%dT%H:%M").to_string()
}

/// Prints the tokens, with their secrets, in the columns of Kafka's tool.
fn table(tokens: &[DelegationToken], printed: &mut Printed) {
    let mut row = |cells: [&str; 8]| {
        let [id, hmac, owner, requester, renewers, issued, expires, last] = cells;
        printed.line(format!(
            "\n{id:<15} {hmac:<30} {owner:<15} {requester:<15} {renewers:<25} {issued:<15} {expires:<15} {last:<15}"
        ));
    };
    row(["TOKENID", "HMAC", "OWNER", "REQUESTER", "RENEWERS", "ISSUEDATE", "EXPIRYDATE", "MAXDATE"]);
    for token in tokens {
        // The SCRAM password of a token is its HMAC in Base64.
        let hmac = token.password();
        let renewers = format!("[{}]", token.renewers.join(", "));
        // `last_ms` is the latest expiry time that a renewal can set.
        let [issued, expires, last] = [token.issued_ms, token.expires_ms, token.last_ms].map(date);
        row([&token.id, &hmac, &token.owner, &token.requester, &renewers, &issued, &expires, &last]);
    }
}
