//! Tagged fields of a DescribeActivity request. Their values are UTF-8 text.

/// Lists only the groups that read this topic. A broker that supports the field returns it empty.
pub const GROUPS_OF_TOPIC: u32 = 10_051;
/// Topics to leave out, separated by commas.
pub const EXCLUDED_TOPICS: u32 = 10_052;
/// Empty in the request. The response has the caller's principal.
pub const PRINCIPAL: u32 = 10_053;

/// The value of a field, if it is present and valid.
pub fn text(tags: &crate::UnknownTags, tag: u32) -> Option<&str> {
    str::from_utf8(&tags.as_slice().iter().find(|(found, _)| *found == tag)?.1).ok()
}
