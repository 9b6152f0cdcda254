//! Finds out whether the source hides topics or groups that a mirror selects.
//!
//! Metadata and ListGroups omit what the caller may not describe, without a trace. But a request for one name fails
//! with an authorization error, whether or not that name exists. So the mirror requests each name that its patterns
//! spell out, and an invented name for each prefix. If it may read the source's ACLs, it also tries their names,
//! because an ACL can hide a single topic below an allowed prefix.

use std::collections::BTreeSet;

use config::shell_word;
use security::{PatternType, ResourceType};
use types::{ErrorCode, Str};

use super::leftovers::add_pattern;
use super::patterns::{self, Names};
use super::source::{GRANT, Source, metadata_request};
use super::view::View;
use super::{Result, acls, source_groups};

/// Follows a prefix, to give a name that no ACL spells out.
const INVENTED: &str = "vltava-mirror-check";
/// The maximum number of names or prefixes that are reported for topics, and for groups.
const MAX_NAMED: usize = 20;

/// A name that the source denies if it hides all of `names`.
fn sample(names: &Names) -> Str {
    match names {
        Names::One(name) => name.as_str().into(),
        Names::Prefix(prefix) => format!("{prefix}{INVENTED}").into(),
    }
}

/// Describes the selected topics and groups that the mirror's principal may not describe, each with its remedies.
pub(super) async fn find(source: &mut Source, view: &View) -> Result<Vec<Str>> {
    let settings = source.settings.clone();
    let described = acls::read(source).await;
    let acls = match &described {
        Ok(response) if response.error_code == ErrorCode::SecurityDisabled.code() => return Ok(Vec::new()),
        Ok(response) => Some(response).filter(|response| response.error_code == 0),
        // Some vendors lack this API.
        Err(error) if error.code == ErrorCode::UnsupportedVersion => None,
        Err(error) => return Err(error.clone()),
    };

    let mut topics: BTreeSet<Names> = settings.included_topics();
    for resource in acls.iter().flat_map(|response| &response.resources) {
        let name = resource.resource_name.to_string();
        let is_prefix = resource.pattern_type == PatternType::Prefixed.code();
        let names = if is_prefix { Names::Prefix(name) } else { Names::One(name) };
        let is_named_topic = resource.resource_type == ResourceType::Topic.code() && resource.resource_name != "*";
        if is_named_topic && settings.selects_topic(&sample(&names)) {
            topics.insert(names);
        }
    }
    topics.retain(|names| !settings.excludes_topic(&sample(names)));
    let samples: Vec<Str> = topics.iter().map(sample).collect();
    let response = source.ask(&source.any.clone(), &metadata_request(Some(&samples))).await?;
    let is_denied = |code: i16| code == ErrorCode::TopicAuthorizationFailed.code();
    let denied: BTreeSet<Str> = response
        .topics
        .into_iter()
        .filter(|topic| is_denied(topic.error_code))
        .filter_map(|topic| topic.name)
        .collect();
    let hidden = topics.iter().filter(|names| denied.contains(&sample(names)));
    let mut found: Vec<Str> = hidden.take(MAX_NAMED).map(|names| describe(view, "topic", names)).collect();

    // DescribeAcls needs Describe on the cluster, with which ListGroups returns all groups.
    if acls.is_none() {
        let mut groups = settings.included_groups();
        groups.retain(|names| !settings.excludes_group(&sample(names)));
        let samples: Vec<Str> = groups.iter().map(sample).collect();
        let denied = source_groups::denied(source, &samples).await?;
        let hidden = groups.iter().filter(|names| denied.contains(&sample(names)));
        found.extend(hidden.take(MAX_NAMED).map(|names| describe(view, "group", names)));
    }
    Ok(found)
}

/// `noun` is `topic` or `group`.
fn describe(view: &View, noun: &str, names: &Names) -> Str {
    // The version is 0 while the mirror is being created.
    let exclude = |pattern: &str| add_pattern(view, view.version != 0, &format!("{noun}s.exclude"), pattern);
    let text = match names {
        Names::One(name) => format!(
            "the source hides whether it has the {noun} {name}: {GRANT} Describe on it; to leave it out, {}",
            exclude(&patterns::literal(name))
        ),
        Names::Prefix(prefix) => {
            let (which, resource) = match prefix.as_str() {
                "" => (String::new(), "'*'".to_owned()),
                _ => (format!(" that start with {prefix}"), format!("the prefix {}", shell_word(prefix))),
            };
            format!(
                "the source may hide {noun}s{which}: {GRANT} Describe on {resource}, or list the {noun}s by name in \
                 --{noun}s, with \\. for a dot; to leave them all out, {}",
                exclude(&format!("{}.*", patterns::literal(prefix)))
            )
        }
    };
    text.into()
}
