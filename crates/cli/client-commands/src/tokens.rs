//! `vltava tokens create|list|renew|expire`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::input;
use terminal::output::{Report, Table, time};
use vltava_client::{Admin, DelegationToken, NewDelegationToken};

/// Manage delegation tokens, which let a client act as a user without the user's password.
#[derive(Debug, Args)]
pub struct Tokens {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Create(Create),
    List(List),
    Renew(Renew),
    Expire(Expire),
}

/// Create a token, and show how to authenticate with it.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava tokens create --command-config alice.properties
  vltava tokens create --renewer User:scheduler --max-lifetime-ms 3600000 --command-config alice.properties --json")]
struct Create {
    /// The token's owner, such as User:alice [default: the authenticated principal].
    #[arg(long, value_name = "KIND:NAME")]
    owner: Option<String>,
    /// Another principal that may renew and expire the token; may be repeated.
    #[arg(long, value_name = "KIND:NAME")]
    renewer: Vec<String>,
    /// Maximum lifetime of the token, including renewals [default: the cluster's maximum].
    #[arg(long, value_name = "MS", value_parser = terminal::parse::millis_from::<1_000>)]
    max_lifetime_ms: Option<u64>,
}

/// List tokens. Their secrets are shown only with --json.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava tokens list --command-config alice.properties
  vltava tokens list --owner User:bob --command-config alice.properties --json")]
struct List {
    /// Only tokens that this principal owns or may renew; may be repeated.
    #[arg(long, value_name = "KIND:NAME")]
    owner: Vec<String>,
}

/// Renew a token.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava tokens renew --secret-file token.secret --command-config alice.properties")]
struct Renew {
    #[command(flatten)]
    secret: Secret,
    /// Renewal period, counted from now [default: the longest that the cluster allows].
    #[arg(long, value_name = "MS", value_parser = terminal::parse::millis_from::<1_000>)]
    period_ms: Option<u64>,
}

/// Expire a token.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava tokens expire --secret-file token.secret --command-config alice.properties")]
struct Expire {
    #[command(flatten)]
    secret: Secret,
    /// Expire the token after this period [default: immediately].
    #[arg(long, value_name = "MS", value_parser = terminal::parse::millis_from::<1_000>)]
    after_ms: Option<u64>,
}

/// The token to renew or expire.
#[derive(Debug, Args)]
struct Secret {
    /// A file with the token's secret (HMAC) in Base64; - reads standard input.
    #[arg(long, value_name = "FILE")]
    secret_file: PathBuf,
}

impl Secret {
    /// Reads and decodes the token's HMAC. White space, such as a line break, is ignored.
    fn read(&self) -> Result<Vec<u8>, Failure> {
        let bytes = input::secret_bytes(&self.secret_file)?;
        let text =
            config::text::decode(&bytes).map_err(|error| Failure::new(error).about(self.secret_file.display()))?;
        STANDARD.decode(text.split_whitespace().collect::<String>()).map_err(|_| {
            Failure::new(format!("{} does not contain a token secret: expected Base64", self.secret_file.display()))
        })
    }
}

impl Tokens {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Tokens { connect, verb } = self;
        connect.run(async |admin: Admin| match verb {
            Verb::Create(verb) => verb.run(&admin, mechanism(&connect.pairs()?)).await,
            Verb::List(verb) => verb.run(&admin).await,
            Verb::Renew(verb) => {
                let secret = verb.secret.read()?;
                let period = verb.period_ms.map(Duration::from_millis);
                Ok(valid_until(admin.renew_delegation_token(&secret, period).await?))
            }
            Verb::Expire(verb) => {
                let secret = verb.secret.read()?;
                let after = verb.after_ms.map(Duration::from_millis);
                Ok(valid_until(admin.expire_delegation_token(&secret, after).await?))
            }
        })
    }
}

/// The mechanism for the printed client properties. A token works with either SCRAM mechanism, but only the one that
/// the command's own client settings (`pairs`) use is known to be enabled.
fn mechanism(pairs: &[(String, String)]) -> &'static str {
    let is_512 = |(key, value): &(String, String)| key.starts_with("sasl.mechanism") && value.ends_with("SHA-512");
    if pairs.iter().any(is_512) { "SCRAM-SHA-512" } else { "SCRAM-SHA-256" }
}

fn valid_until(until_ms: i64) -> Report {
    let mut report = Report::new();
    report.line(format!("valid until {}", time::format(until_ms)));
    report.set("expires_ms", until_ms);
    report
}

impl Create {
    /// Creates the token, and prints the client properties that authenticate with it.
    async fn run(self, admin: &Admin, mechanism: &str) -> Result<Report, Failure> {
        let max_lifetime = self.max_lifetime_ms.map(Duration::from_millis);
        let new = NewDelegationToken { owner: self.owner, renewers: self.renewer, max_lifetime };
        let token = admin.create_delegation_token(new).await?;
        let mut report = Report::new();
        // `lines` splits at line breaks, so an empty line follows. `line` would escape the `\n`.
        report.lines(format!("token of {}, valid until {}\n", token.owner, time::format(token.expires_ms)));
        report.line(format!("sasl.mechanism={mechanism}"));
        report.line(format!(
            "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{}\" password=\"{}\" tokenauth=\"true\";",
            token.id,
            token.password()
        ));
        // `set` adds a field to the output of `--json`.
        report.set("token", document(&token));
        Ok(report)
    }
}

impl List {
    /// Lists the tokens that the caller may describe. Without `--owner`, it lists all of those.
    async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let tokens = admin.describe_delegation_tokens(self.owner.iter().map(String::as_str)).await?;
        // The requester created the token, possibly for another owner. No renewal extends a token beyond "LAST DAY".
        let mut table = Table::new(&["TOKEN", "OWNER", "REQUESTER", "RENEWERS", "VALID UNTIL", "LAST DAY"]);
        for token in &tokens {
            table.row([
                token.id.clone(),
                token.owner.clone(),
                token.requester.clone(),
                token.renewers.join(","),
                time::format(token.expires_ms),
                time::format(token.last_ms),
            ]);
        }
        let mut report = Report::new();
        // The second argument is printed instead of an empty table. `set` fills the output of `--json`.
        report.table(&table, "no tokens");
        report.set("tokens", tokens.iter().map(document).collect::<Vec<_>>());
        Ok(report)
    }
}

/// A token for `--json`, with its secret. `last_ms` is the time beyond which it cannot be renewed.
fn document(token: &DelegationToken) -> Value {
    json!({
        "id": token.id, "secret": token.password(), "owner": token.owner, "requester": token.requester,
        "renewers": token.renewers, "issued_ms": token.issued_ms, "expires_ms": token.expires_ms, "last_ms": token.last_ms,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_gets_the_scram_mechanism_of_its_creator() {
        let of = |own: &str| mechanism(&[("sasl.mechanism".to_owned(), own.to_owned())]);
        assert_eq!([of("SCRAM-SHA-512"), of("PLAIN")], ["SCRAM-SHA-512", "SCRAM-SHA-256"]);
    }
}
