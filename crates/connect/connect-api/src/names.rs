//! Debezium's adjustment of schema and field names for Avro.

/// Replaces all but letters, digits and `allowed` by underscores, and puts one before a leading digit.
pub fn avro_name(name: &str, allowed: &str) -> String {
    let lead = name.starts_with(|letter: char| letter.is_ascii_digit()).then_some('_');
    let valid = |letter: char| if letter.is_ascii_alphanumeric() || allowed.contains(letter) { letter } else { '_' };
    lead.into_iter().chain(name.chars().map(valid)).collect()
}
