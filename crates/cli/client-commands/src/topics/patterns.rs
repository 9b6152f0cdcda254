//! Topic arguments that are patterns. As in kcat, one that starts with `^` is a regular expression.

use regex::Regex;
use terminal::exit::Failure;
use vltava_client::TopicListing;

pub(crate) fn is_pattern(argument: &str) -> bool {
    argument.starts_with('^')
}

/// The topics that a pattern matches. Only a pattern that starts with `^_` matches internal topics.
pub(crate) fn matching(pattern: &str, existing: &[TopicListing]) -> Result<Vec<String>, Failure> {
    let regex = Regex::new(pattern).map_err(Failure::usage)?;
    let candidates = existing.iter().filter(|topic| !topic.is_internal || pattern.starts_with("^_"));
    Ok(candidates.filter(|candidate| regex.is_match(&candidate.name)).map(|candidate| candidate.name.clone()).collect())
}

pub(crate) fn no_match(pattern: &str) -> Failure {
    Failure::new(format!("no topic matches '{pattern}'; `vltava topics list` shows the topics"))
}
