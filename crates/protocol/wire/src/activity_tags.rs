//! Tagged fields of a DescribeActivity request. Their values are UTF-8 text.

pub use crate::tags::{
    EXCLUDED_TOPICS_TAG as EXCLUDED_TOPICS, GROUPS_OF_TOPIC_TAG as GROUPS_OF_TOPIC, PRINCIPAL_TAG as PRINCIPAL,
};

/// The value of a field, if it is present and valid.
pub fn text(tags: &crate::UnknownTags, tag: u32) -> Option<&str> {
    str::from_utf8(&tags.as_slice().iter().find(|(found, _)| *found == tag)?.1).ok()
}
