//! The elements of a file descriptor as dynamic messages. Unlike `prost_types`, these keep custom options and features.

use prost_reflect::{DynamicMessage, ReflectMessage, Value};

/// Calls `visit` for an element, and then for its messages, fields, enums and other descendants.
pub(super) fn walk(element: &mut DynamicMessage, visit: &mut dyn FnMut(&mut DynamicMessage)) {
    visit(element);
    for child in children(element) {
        walk(child, visit);
    }
}

/// The messages in the repeated members of an element, such as the fields of a message.
pub(super) fn children(element: &mut DynamicMessage) -> impl Iterator<Item = &mut DynamicMessage> {
    element.fields_mut().filter_map(|(_, value)| value.as_list_mut()).flatten().filter_map(Value::as_message_mut)
}

/// The items of a repeated member. An element without that member has none.
pub(super) fn items<'a>(element: &'a mut DynamicMessage, name: &str) -> impl Iterator<Item = &'a mut DynamicMessage> {
    get_mut(element, name).and_then(Value::as_list_mut).into_iter().flatten().filter_map(Value::as_message_mut)
}

/// The member at a path such as `options.packed`, if it is set.
pub(super) fn get<'a>(element: &'a DynamicMessage, path: &str) -> Option<&'a Value> {
    match path.split_once('.') {
        Some((name, rest)) => get(get(element, name)?.as_message()?, rest),
        None => element.fields().find(|(field, _)| field.name() == path).map(|(_, value)| value),
    }
}

pub(super) fn get_mut<'a>(element: &'a mut DynamicMessage, path: &str) -> Option<&'a mut Value> {
    match path.split_once('.') {
        Some((name, rest)) => get_mut(get_mut(element, name)?.as_message_mut()?, rest),
        // Taking a mutable reference would set an absent member, so its presence is checked first.
        None if element.has_field_by_name(path) => element.get_field_by_name_mut(path),
        None => None,
    }
}

/// The string at a path. It is empty if the member is not set.
pub(super) fn text<'a>(element: &'a DynamicMessage, path: &str) -> &'a str {
    get(element, path).and_then(Value::as_str).unwrap_or_default()
}

pub(super) fn is_true(element: &DynamicMessage, path: &str) -> bool {
    get(element, path) == Some(&Value::Bool(true))
}

pub(super) fn enum_number(element: &DynamicMessage, path: &str) -> Option<i32> {
    get(element, path)?.as_enum_number()
}

/// The bundled descriptor.proto predates the release of editions. It has 1 for `utf8_validation = NONE`, which is now 3.
pub(super) const UTF8_NONE: [i32; 2] = [1, 3];

/// Replaces the number `from` with `to` in the feature `utf8_validation`, throughout a file.
pub(super) fn renumber_utf8_validation(file: &mut DynamicMessage, from: i32, to: i32) {
    walk(file, &mut |element| {
        let value = get_mut(element, "options.features.utf8_validation").and_then(Value::as_enum_number_mut);
        if let Some(number) = value.filter(|number| **number == from) {
            *number = to;
        }
    });
}

/// Whether the element is this message of descriptor.proto, such as `FieldDescriptorProto`.
pub(super) fn is_of_type(element: &DynamicMessage, name: &str) -> bool {
    element.descriptor().name() == name
}
