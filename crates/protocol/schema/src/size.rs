//! The minimum encoded size of a value, which is used to validate the declared length of an array.

use crate::model::{Field, Message, Type, Versions};

/// The minimum size of a struct with these fields, for each range of versions in which it is constant.
pub fn minimum_sizes(message: &Message, fields: &[Field], versions: Versions) -> Vec<(Versions, usize)> {
    let mut runs: Vec<(Versions, usize)> = Vec::new();
    for version in versions.first..=versions.last {
        let size = struct_size(message, fields, version);
        match runs.last_mut() {
            Some((run, same)) if *same == size => run.last = version,
            _ => runs.push((Versions { first: version, last: version }, size)),
        }
    }
    runs
}

fn struct_size(message: &Message, fields: &[Field], version: i16) -> usize {
    let flexible = message.flexible.contains(version);
    // In a flexible version, a struct ends with the count of its tagged fields, which takes at least one byte.
    let tagged_fields = usize::from(flexible);
    let plain = fields.iter().filter(|field| field.versions.contains(version) && !field.tagged().contains(version));
    tagged_fields + plain.map(|field| field_size(message, field, version, flexible)).sum::<usize>()
}

/// The minimum size of one untagged field. An empty string, byte sequence or array has only its length, which takes one
/// byte in the compact form.
fn field_size(message: &Message, field: &Field, version: i16, flexible: bool) -> usize {
    // The compact form has a varint length. A message's definition can exempt a field from it in flexible versions.
    let compact = flexible && !field.never_compact;
    match &field.kind {
        Type::Bool | Type::Int8 => 1,
        Type::Int16 | Type::Uint16 => 2,
        Type::Int32 | Type::Uint32 => 4,
        Type::Int64 | Type::Float64 => 8,
        Type::Uuid => 16,
        Type::String => {
            if compact {
                1
            } else {
                2
            }
        }
        Type::Bytes | Type::Records | Type::Array(_) => {
            if compact {
                1
            } else {
                4
            }
        }
        // A null struct is only its marker byte.
        Type::Struct if field.nullable.contains(version) => 1,
        Type::Struct => struct_size(message, &field.children, version),
    }
}
