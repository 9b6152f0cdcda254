//! `ssl.principal.mapping.rules`: maps a distinguished name to a user name (KIP-371).
//!
//! `RULE:pattern/replacement/L` applies if the pattern matches the whole name. `$1` in the replacement is the first
//! capture group, and `L` or `U` changes the case. `DEFAULT` keeps the name. The first rule that applies is used.
//!
//! Existing ACLs name the principals that these rules give, so two differences from Kafka must stay. The replacement is
//! expanded once, where Kafka makes `guestguest` of `RULE:.*/guest/`. And `\w`, `\d` and `\s` match all of Unicode.

use config::java_pattern::{JavaPattern, Replacement, UnknownGroup};
use regex::Regex;

/// The text of the rule list from its first invalid rule on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the rule `{0}` is invalid: use DEFAULT or RULE:pattern/replacement/ with an optional L or U at the end; patterns \
     do not support look-around or back-references"
)]
pub struct MappingRulesError(pub String);

/// An ordered list of mapping rules.
#[derive(Clone, Debug)]
pub struct MappingRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Pattern { pattern: Regex, replacement: Replacement, case: Case },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    Kept,
    Lower,
    Upper,
}

impl MappingRules {
    /// Parses a comma-separated list of rules. It cannot split at commas first, because a pattern may contain them.
    pub fn parse(text: &str) -> Result<MappingRules, MappingRulesError> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let (rule, after) = rule(rest).ok_or_else(|| MappingRulesError(rest.to_owned()))?;
            rules.push(rule);
            let after = after.trim_start();
            rest = match after.strip_prefix(',') {
                Some(next) => next.trim_start(),
                None if after.is_empty() => after,
                None => return Err(MappingRulesError(rest.to_owned())),
            };
        }
        // An empty list keeps every name.
        if rules.is_empty() {
            rules.push(Rule::Default);
        }
        Ok(MappingRules(rules))
    }

    /// Maps a distinguished name to a user name. `None` if no rule applies.
    pub fn apply(&self, name: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(name.to_owned()),
            Rule::Pattern { pattern, replacement, case } => {
                let groups = pattern.captures(name)?;
                let mut mapped = String::new();
                replacement.expand(|number| Some(groups.get(number)?.as_str()), &mut mapped);
                Some(match case {
                    Case::Kept => mapped,
                    Case::Lower => mapped.to_lowercase(),
                    Case::Upper => mapped.to_uppercase(),
                })
            }
        })
    }
}

/// Parses the first rule, and returns it with the remaining text.
fn rule(text: &str) -> Option<(Rule, &str)> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Some((Rule::Default, rest));
    }
    let (pattern, rest) = up_to_slash(text.strip_prefix("RULE:")?)?;
    let (replacement, rest) = up_to_slash(rest)?;
    let (case, rest) = match rest.as_bytes().first() {
        Some(b'L') => (Case::Lower, &rest[1..]),
        Some(b'U') => (Case::Upper, &rest[1..]),
        _ => (Case::Kept, rest),
    };
    // `matcher` compiles a pattern that must match the whole name.
    let pattern = JavaPattern::with_unicode_classes(pattern).matcher()?;
    // A misspelt group name is an error, because it would map every client to the same principal.
    // `UnknownGroup::Literal` keeps a `$` that is not followed by the number of a group, as Kafka does.
    let replacement = Replacement::parse(replacement, &Vec::from_iter(pattern.capture_names()), UnknownGroup::Literal)?;
    Some((Rule::Pattern { pattern, replacement, case }, rest))
}

/// Splits the text at the next unescaped slash.
fn up_to_slash(text: &str) -> Option<(&str, &str)> {
    let mut escaped = false;
    for (index, byte) in text.bytes().enumerate() {
        match byte {
            b'/' if !escaped => return Some((&text[..index], &text[index + 1..])),
            b'\\' => escaped = !escaped,
            _ => escaped = false,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(rules: &str, name: &str) -> Option<String> {
        MappingRules::parse(rules).unwrap().apply(name)
    }

    #[test]
    fn groups_may_have_names() {
        assert_eq!(map("RULE:CN=(?<cn>[^,]+).*/${cn}@x/", "CN=a,O=b").as_deref(), Some("a@x"));
        assert!(MappingRules::parse("RULE:CN=(?<cn>.*)/${other}/").is_err());
    }

    #[test]
    fn first_rule_that_matches_the_whole_name_applies() {
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/, RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L, \
                     RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/U, DEFAULT";
        assert_eq!(map(rules, "CN=Duke,OU=ServiceUsers,O=Org,C=US").as_deref(), Some("Duke"));
        assert_eq!(map(rules, "CN=Duke,OU=SME,O=mycp,L=Fulton,ST=MD,C=US").as_deref(), Some("duke@sme"));
        assert_eq!(map(rules, "cn=duke").as_deref(), Some("DUKE"));
        assert_eq!(map(rules, "OU=JavaSoft").as_deref(), Some("OU=JavaSoft"));
        assert_eq!(map("RULE:CN=x/y/", "CN=xx"), None);
    }

    #[test]
    fn patterns_have_unicode_classes_and_quotations() {
        assert_eq!(map(r"RULE:CN=(\w+).*/$1/", "CN=jiří").as_deref(), Some("jiří"));
        assert_eq!(map(r"RULE:CN=\Qa.b\E,(.*)/$1/", "CN=a.b,O=c").as_deref(), Some("O=c"));
    }

    #[test]
    fn replacement_is_expanded_once_for_the_whole_name() {
        assert_eq!(map("RULE:.*/guest/", "CN=a").as_deref(), Some("guest"));
        assert_eq!(map("RULE:(.*)/ext-$1/", "CN=a").as_deref(), Some("ext-CN=a"));
        assert_eq!(map("RULE:CN=(.*?)/<$1>/", "CN=a").as_deref(), Some("<a>"));
    }

    #[test]
    fn a_text_without_rules_is_the_default() {
        for text in ["", " ", "DEFAULT"] {
            assert_eq!(map(text, "CN=a").as_deref(), Some("CN=a"));
        }
    }

    #[test]
    fn references_to_missing_groups_stay_literal() {
        assert_eq!(map("RULE:CN=(.*)/$1@$2/", "CN=a").as_deref(), Some("a@$2"));
        assert_eq!(map("RULE:CN=(.*)/$12/", "CN=a").as_deref(), Some("a2"));
        assert_eq!(map("RULE:CN=(.*)\\/b/\\$1/", "CN=a/b").as_deref(), Some("$1"));
    }

    #[test]
    fn invalid_rule_is_rejected() {
        for wrong in ["RULE:a", "RULE:a/b", "RULE:(/b/", "default", "DEFAULT DEFAULT", "RULE:a/b/Lx", "RULE:a)|(b/c/"] {
            assert!(MappingRules::parse(wrong).is_err(), "{wrong}");
        }
    }
}
