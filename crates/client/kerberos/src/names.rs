//! `sasl.kerberos.principal.to.local.rules`, as Kafka's `KerberosShortNamer` applies them.
//!
//! `RULE:[n:format](pattern)s/from/to/g/L` applies to principals with n components. In the format, `$0` is the realm,
//! and `$1` and `$2` are the components. `DEFAULT` gives the first component of a principal in the default realm.

use std::sync::LazyLock;

use config::java_pattern::{self, JavaPattern, UnknownGroup};
use regex::Regex;

/// Kafka's pattern for a rule.
static SYNTAX: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^RULE:\[([0-9]+):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?(L|U)?$").expect("valid")
});

/// The rules in their order. The first one that applies decides.
#[derive(Clone, Debug)]
pub struct NameRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Pattern(PatternRule),
}

#[derive(Clone, Debug)]
struct PatternRule {
    components: usize,
    format: String,
    /// The pattern that the filled format must match for the rule to apply.
    filter: Option<Regex>,
    substitution: Option<(Regex, String)>,
    replaces_all: bool,
    change_case: fn(&str) -> String,
}

impl NameRules {
    /// The error names the invalid rule.
    pub fn parse(rules: &[impl AsRef<str>]) -> Result<NameRules, String> {
        let parse = |text: &str| match text {
            "DEFAULT" => Ok(Rule::Default),
            _ => PatternRule::parse(text).map(Rule::Pattern).ok_or_else(|| {
                format!(
                    "the rule `{text}` is invalid: use DEFAULT or RULE:[n:format](pattern)s/from/to/ with an optional \
                     g, /L or /U; patterns do not support look-around, back-references or possessive quantifiers"
                )
            }),
        };
        rules.iter().map(|text| parse(text.as_ref())).collect::<Result<_, _>>().map(NameRules)
    }

    /// Maps a Kerberos principal to a user name with the first rule that applies. The error says why it has none.
    pub fn user_name(&self, principal: &str, default_realm: &str) -> Result<String, String> {
        let malformed = || format!("the principal {principal:?} is not of the form name@REALM or name/host@REALM");
        let (name, realm) = principal.split_once('@').ok_or_else(malformed)?;
        // The realm comes first, so that an index equals the number after `$` in a format.
        let parts: Vec<&str> = [realm].into_iter().chain(name.split('/')).collect();
        // A rule could treat these characters differently than in Kafka, so they are rejected: Java and the GSSAPI
        // library escape them differently, and `.` in Java's patterns does not match line separators.
        let is_special =
            |character: char| character.is_control() || matches!(character, '\\' | '\u{2028}' | '\u{2029}');
        // A principal has its realm and at most two components.
        if parts.len() > 3 || realm.contains(['/', '@']) || principal.contains(is_special) {
            return Err(malformed());
        }

        // Anyone can get such a ticket (RFC 8062), and a rule could map it to a user.
        if name == "WELLKNOWN/ANONYMOUS" {
            return Err("the ticket is anonymous".to_owned());
        }

        for (index, rule) in self.0.iter().enumerate() {
            // `Ok(None)` means that the rule does not apply. An error ends the search.
            let result = match rule {
                Rule::Default => Ok((realm == default_realm).then(|| parts[1].to_owned())),
                Rule::Pattern(rule) => rule.apply(&parts),
            };
            if let Some(name) = result.map_err(|cause| format!("rule {} fails for {principal}: {cause}", index + 1))? {
                return Ok(name);
            }
        }
        Err(format!("no rule applies to {principal}; the default realm is {default_realm:?}"))
    }
}

impl PatternRule {
    /// Returns `None` if the rule is invalid, or has a pattern that would match differently than in Java (`exact`).
    fn parse(text: &str) -> Option<PatternRule> {
        let groups = SYNTAX.captures(text)?;
        let group = |index| groups.get(index).map(|group| group.as_str());
        // The groups are: 1 the number of components, 2 the format, 3 the filter, 4 and 5 the substitution, 6 `g`, and
        // 7 `L` or `U`. The filter must match the whole name, and the substitution any part of it.
        Some(PatternRule {
            components: group(1)?.parse().ok()?,
            format: group(2)?.to_owned(),
            filter: match group(3) {
                Some(pattern) => Some(JavaPattern::new(pattern).exact()?.matcher()?),
                None => None,
            },
            substitution: match group(4) {
                Some(pattern) => Some((JavaPattern::new(pattern).exact()?.finder()?, group(5)?.to_owned())),
                None => None,
            },
            replaces_all: group(6).is_some(),
            change_case: match group(7) {
                Some("L") => str::to_lowercase,
                Some(_) => str::to_uppercase,
                None => str::to_owned,
            },
        })
    }

    /// `parts` are the realm and the components.
    /// Returns the user name, or `None` if the rule does not apply.
    fn apply(&self, parts: &[&str]) -> Result<Option<String>, &'static str> {
        if parts.len() - 1 != self.components {
            return Ok(None);
        }
        let mut name = fill(&self.format, parts).ok_or("its format names a component that does not exist")?;
        if self.filter.as_ref().is_some_and(|filter| !filter.is_match(&name)) {
            return Ok(None);
        }
        if let Some((from, to)) = &self.substitution {
            // As in Java, a `$` without the number of a group makes the replacement malformed.
            let replaced = java_pattern::replace(from, &name, to, UnknownGroup::Malformed, self.replaces_all);
            name = replaced.ok_or("its replacement is malformed")?;
        }
        // Kafka also rejects a result that is not a simple name.
        if name.contains(['/', '@']) {
            return Err("the result contains / or @");
        }
        Ok(Some((self.change_case)(&name)))
    }
}

/// Replaces each `$n` in `format` with `parts[n]`. Returns `None` if a number is missing or out of range.
fn fill(format: &str, parts: &[&str]) -> Option<String> {
    let mut pieces = format.split('$');
    let mut filled = pieces.next()?.to_owned();
    for piece in pieces {
        let (number, text) = piece.split_at(piece.bytes().take_while(u8::is_ascii_digit).count());
        filled.push_str(parts.get(number.parse::<usize>().ok()?)?);
        filled.push_str(text);
    }
    Some(filled)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(rules: &str, principal: &str) -> Option<String> {
        NameRules::parse(&rules.split(',').collect::<Vec<_>>()).unwrap().user_name(principal, "HOME").ok()
    }

    #[test]
    fn rules_apply_as_in_kafka() {
        for (rules, principal, expected) in [
            ("DEFAULT", "kafka/host@HOME", Some("kafka")),
            ("DEFAULT", "alice@OTHER", None),
            ("DEFAULT", "a/b/c@HOME", None),
            ("DEFAULT", r"alice\@OTHER@HOME", None),
            (r"RULE:[1:$1@$0](.*@OTHER)s/@.*///L,DEFAULT", "Alice@OTHER", Some("alice")),
            (r"RULE:[1:$1@$0](.*@OTHER),DEFAULT", "alice@OTHER", None),
            (r"RULE:[2:$2-$1](a|b-.*)s/(.)-(.*)/$2$1/U", "x/b@R", Some("XB")),
            (r"RULE:[1:$1](\w+)", "jiří@HOME", None),
            ("RULE:[1:$1]s/b*/-/g", "abc@HOME", Some("-a--c-")),
            ("RULE:[1:$2],DEFAULT", "alice@HOME", None),
            ("DEFAULT", "WELLKNOWN/ANONYMOUS@HOME", None),
            ("RULE:[2:$2]", "WELLKNOWN/ANONYMOUS@WELLKNOWN:ANONYMOUS", None),
        ] {
            assert_eq!(name(rules, principal).as_deref(), expected, "{rules} {principal}");
        }
    }

    #[test]
    fn rules_that_would_match_differently_are_rejected() {
        for rule in ["default", "RULE:[:$1]", "RULE:[1:$1]x", "RULE:[1:$1](a*+a)", "RULE:[1:$1]s/(?=a)//"] {
            assert!(NameRules::parse(&[rule]).is_err_and(|error| error.contains(rule)), "{rule}");
        }
    }
}
