//! Kafka's unsigned tokens (`alg: none`), with which any client can claim any principal. They are for development, and
//! are accepted only if explicitly configured.
//!
//! Both the client and the server are configured by Kafka's login module options.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value, json};

use super::{Accepted, Jwt, TokenError};

/// The default lifetime of a token, in seconds.
const DEFAULT_LIFETIME_SECONDS: u32 = 3_600;

/// The name of a login module option that has an invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the option {0} has an invalid value")]
pub struct UnsecuredOption(pub String);

/// Which unsigned tokens are accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsecuredRules {
    subject_claim: String,
    scope_claim: String,
    required_scope: Vec<String>,
    clock_skew: Duration,
}

impl UnsecuredRules {
    /// Reads the rules from a login module's `unsecuredValidator…` options.
    pub fn of(options: &BTreeMap<String, String>) -> Result<UnsecuredRules, UnsecuredOption> {
        let option = |name: &str| options.get(&format!("unsecuredValidator{name}")).map(|value| value.trim());
        let claim =
            |name: &str, default: &str| option(name).filter(|value| !value.is_empty()).unwrap_or(default).to_owned();
        let skew = option("AllowableClockSkewMs").filter(|value| !value.is_empty()).unwrap_or("0").parse();
        Ok(UnsecuredRules {
            subject_claim: claim("PrincipalClaimName", "sub"),
            scope_claim: claim("ScopeClaimName", "scope"),
            required_scope: option("RequiredScope").unwrap_or("").split_whitespace().map(str::to_owned).collect(),
            clock_skew: Duration::from_millis(
                skew.map_err(|_| UnsecuredOption("unsecuredValidatorAllowableClockSkewMs".to_owned()))?,
            ),
        })
    }

    /// Validates the token's claims and returns the user that it names.
    pub fn judge(&self, token: &str, now_ms: i64) -> Result<Accepted, TokenError> {
        let Jwt { algorithm, claims, signature, .. } = Jwt::parse(token)?;
        if algorithm != "none" || !signature.is_empty() {
            return Err(TokenError::Algorithm);
        }
        let valid_for = claims.valid_for(now_ms, self.clock_skew)?;
        let scopes: Vec<&str> =
            claims.texts(&self.scope_claim)?.iter().flat_map(|text| text.split_whitespace()).collect();
        if !self.required_scope.iter().all(|required| scopes.contains(&required.as_str())) {
            return Err(TokenError::Scope(self.required_scope.join(" ")));
        }
        Ok(Accepted { subject: claims.text(&self.subject_claim)?.to_owned(), valid_for })
    }
}

/// Builds a token from a login module's `unsecuredLogin…` options.
pub fn unsecured_token(options: &BTreeMap<String, String>, now_ms: i64) -> Result<String, UnsecuredOption> {
    let invalid = |name: &str| UnsecuredOption(name.to_owned());
    let mut claims = Map::new();
    // The option `unsecuredLogin<Kind>Claim_<name>` sets the claim `name`. Options of no known kind set no claim.
    for (name, value) in options {
        let Some(option) = name.strip_prefix("unsecuredLogin") else { continue };
        let (kind, claim) = option.split_once("Claim_").unwrap_or((option, ""));
        let value: Value = match kind {
            "String" => value.as_str().into(),
            "Number" => value.parse::<f64>().map_err(|_| invalid(name))?.into(),
            // The first character is the delimiter.
            "List" => value.chars().next().map_or(Vec::new(), |by| value.split(by).skip(1).collect()).into(),
            _ => continue,
        };
        // The issue time and the expiry are computed below, so no option may set them.
        if claim.is_empty() || matches!(claim, "iat" | "exp") {
            return Err(invalid(name));
        }
        claims.insert(claim.to_owned(), value);
    }

    let lifetime = "unsecuredLoginLifetimeSeconds";
    let seconds = options.get(lifetime).map_or(Ok(DEFAULT_LIFETIME_SECONDS), |text| text.trim().parse());
    let now = now_ms as f64 / 1_000.0;
    claims.insert("iat".to_owned(), now.into());
    claims.insert("exp".to_owned(), (now + f64::from(seconds.map_err(|_| invalid(lifetime))?)).into());

    // The claim that names the user must be a string that is not blank. The error names the option that sets it.
    let subject = "unsecuredLoginPrincipalClaimName";
    let claim = options.get(subject).map_or("sub", |name| name.trim());
    if claims.get(claim).and_then(Value::as_str).is_none_or(|name| name.trim().is_empty()) {
        return Err(invalid(&format!("unsecuredLoginStringClaim_{claim}")));
    }

    // The signature after the last dot is empty.
    let encode = |part: Value| URL_SAFE_NO_PAD.encode(part.to_string());
    Ok(format!("{}.{}.", encode(json!({ "alg": "none" })), encode(Value::Object(claims))))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_700_000_000_000;

    fn options(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn validator_accepts_a_generated_token() {
        let login = options(&[
            ("unsecuredLoginStringClaim_sub", "alice"),
            ("unsecuredLoginListClaim_scope", "|read|write"),
            ("unsecuredLoginNumberClaim_level", "3"),
            ("unsecuredLoginLifetimeSeconds", "60"),
        ]);
        let token = unsecured_token(&login, NOW_MS).unwrap();
        let judge = |pairs: &[(&str, &str)], now_ms| UnsecuredRules::of(&options(pairs)).unwrap().judge(&token, now_ms);
        let accepted = Accepted { subject: "alice".to_owned(), valid_for: Duration::from_secs(60) };
        assert_eq!(judge(&[], NOW_MS), Ok(accepted.clone()));
        assert_eq!(judge(&[("unsecuredValidatorRequiredScope", "write read")], NOW_MS), Ok(accepted));
        let missing = judge(&[("unsecuredValidatorRequiredScope", "read own")], NOW_MS);
        assert_eq!(missing, Err(TokenError::Scope("read own".to_owned())));
        assert_eq!(judge(&[], NOW_MS + 60_000), Err(TokenError::Expired));
        assert!(judge(&[("unsecuredValidatorAllowableClockSkewMs", "1000")], NOW_MS + 60_000).is_ok());
        assert!(judge(&[("unsecuredValidatorPrincipalClaimName", "name")], NOW_MS).is_err());
    }

    #[test]
    fn error_names_the_invalid_option() {
        let refused = |pairs: &[(&str, &str)]| unsecured_token(&options(pairs), NOW_MS).unwrap_err().0;
        assert_eq!(refused(&[]), "unsecuredLoginStringClaim_sub");
        assert_eq!(refused(&[("unsecuredLoginNumberClaim_a", "x")]), "unsecuredLoginNumberClaim_a");
        assert_eq!(refused(&[("unsecuredLoginStringClaim_exp", "1")]), "unsecuredLoginStringClaim_exp");
        assert_eq!(refused(&[("unsecuredLoginLifetimeSeconds", "-1")]), "unsecuredLoginLifetimeSeconds");
        assert!(UnsecuredRules::of(&options(&[("unsecuredValidatorAllowableClockSkewMs", "-1")])).is_err());
    }
}
