//! `Claims`: typed access to the claims of a token.

use std::time::Duration;

use serde_json::{Map, Value};

use super::{TokenError, json};

/// The claims of a token, or the fields of its header.
pub(super) struct Claims(Map<String, Value>);

impl Claims {
    pub(super) fn parse(bytes: &[u8]) -> Result<Claims, TokenError> {
        json::object(bytes).map(Claims).ok_or(TokenError::Malformed)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name)
    }

    /// A non-empty string. Surrounding white space is an error, because other code could confuse the value with the
    /// trimmed one.
    pub(super) fn text(&self, name: &str) -> Result<&str, TokenError> {
        let text = self.0.get(name).and_then(Value::as_str);
        text.filter(|text| !text.is_empty() && text.trim() == *text).ok_or_else(|| invalid_claim(name))
    }

    /// One string or an array of strings (RFC 7519 §4.1.3). Empty if the claim is missing or null.
    pub(super) fn texts(&self, name: &str) -> Result<Vec<&str>, TokenError> {
        match self.0.get(name) {
            None | Some(Value::Null) => Ok(Vec::new()),
            Some(Value::String(text)) => Ok(vec![text]),
            Some(Value::Array(items)) => {
                items.iter().map(|item| item.as_str().ok_or_else(|| invalid_claim(name))).collect()
            }
            Some(_) => Err(invalid_claim(name)),
        }
    }

    /// A time in milliseconds since 1970. The claim is in seconds and may have a fraction.
    pub(super) fn time_ms(&self, name: &str) -> Result<i64, TokenError> {
        let seconds = self.0.get(name).and_then(Value::as_f64).filter(|seconds| *seconds >= 0.0);
        seconds.map(|seconds| (seconds * 1_000.0).round() as i64).ok_or_else(|| invalid_claim(name))
    }

    /// The time until the token expires. A clock skew of up to `skew` is tolerated at both ends of its validity, but is
    /// not added to the lifetime of a token that has not expired.
    pub(super) fn valid_for(&self, now_ms: i64, skew: Duration) -> Result<Duration, TokenError> {
        // The claim `nbf` (not before) is optional, and `exp` (expiry) is required.
        let skew_ms = i64::try_from(skew.as_millis()).unwrap_or(i64::MAX);
        if self.has("nbf") && self.time_ms("nbf")? > now_ms.saturating_add(skew_ms) {
            return Err(TokenError::NotYet);
        }
        let end_ms = self.time_ms("exp")?;
        // A token that expired less than `skew` ago is valid for the rest of the skew.
        let ends = [end_ms, end_ms.saturating_add(skew_ms)].map(|end_ms| end_ms.saturating_sub(now_ms));
        let left_ms = ends.into_iter().find_map(|left| u64::try_from(left).ok().filter(|left| *left > 0));
        left_ms.map(Duration::from_millis).ok_or(TokenError::Expired)
    }
}

fn invalid_claim(name: &str) -> TokenError {
    TokenError::Claim(name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims(text: &str) -> Claims {
        Claims::parse(text.as_bytes()).unwrap()
    }

    #[test]
    fn times_are_seconds_and_may_be_fractional() {
        let claims = claims(r#"{"a":1.5,"b":1.7E9,"c":"1","d":-1,"e":1e300}"#);
        assert_eq!((claims.time_ms("a"), claims.time_ms("b")), (Ok(1_500), Ok(1_700_000_000_000)));
        assert_eq!(claims.time_ms("e"), Ok(i64::MAX));
        assert!(claims.time_ms("c").is_err() && claims.time_ms("d").is_err() && claims.time_ms("f").is_err());
    }

    #[test]
    fn token_is_valid_until_expiry_plus_clock_skew() {
        let claims = claims(r#"{"nbf":100,"exp":200}"#);
        let valid_for = |now_ms| claims.valid_for(now_ms, Duration::from_secs(30));
        assert_eq!(valid_for(69_999), Err(TokenError::NotYet));
        assert_eq!(valid_for(70_000), Ok(Duration::from_secs(130)));
        assert_eq!(valid_for(199_000), Ok(Duration::from_secs(1)));
        assert_eq!(valid_for(201_000), Ok(Duration::from_secs(29)));
        assert_eq!(valid_for(230_000), Err(TokenError::Expired));
    }

    #[test]
    fn strings_must_not_be_blank_and_arrays_must_contain_strings() {
        let claims = claims(r#"{"a":"x","b":" x","c":"","d":["x","y"],"e":["x",1],"f":7}"#);
        assert_eq!(claims.text("a"), Ok("x"));
        assert!(["b", "c", "d", "f", "g"].iter().all(|name| claims.text(name).is_err()));
        assert_eq!(
            (claims.texts("a"), claims.texts("d"), claims.texts("g")),
            (Ok(vec!["x"]), Ok(vec!["x", "y"]), Ok(vec![]))
        );
        assert!(claims.texts("e").is_err() && claims.texts("f").is_err());
    }
}
