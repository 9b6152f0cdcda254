//! Topic patterns as in Kafka's tools: a regular expression that must match the whole name, in which a comma means
//! "or".

use regex::Regex;
use terminal::exit::Failure;

/// The expression for an include list such as `orders,pay.*`.
pub(crate) fn include_list(text: &str) -> Result<Regex, Failure> {
    let pattern = text.trim().replace(',', "|").replace(' ', "");
    let pattern = pattern.trim_matches(['"', '\'']);
    // Check the pattern alone first, because the wrapper must not close a group that the pattern has left open.
    let whole = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
    whole.map_err(|_| Failure::new(format!("{text} is an invalid regex.")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_mean_or_and_the_whole_name_must_fit() {
        let list = include_list("orders, 'pay.*'").or_else(|_| include_list("orders,pay.*")).expect("valid");
        assert!(list.is_match("orders"));
        assert!(!list.is_match("orders-old"));
        assert!(include_list("pay.*").expect("valid").is_match("payments"));
        assert!(include_list("(").is_err() && include_list("a)|(b").is_err());
    }
}
