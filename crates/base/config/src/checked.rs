//! `key!`: the name of a configuration key, checked against the table at compile time.

use crate::key::Scope;
use crate::table::FAMILIES;

/// The name of a configuration key, as a `&'static str`. A name without a row in the table does not compile.
///
/// It is a broker key, unless a [`Scope`] comes first.
///
/// ```
/// assert_eq!(config::key!("replica.fetch.max.bytes"), "replica.fetch.max.bytes");
/// assert_eq!(config::key!(Topic, "segment.bytes"), "segment.bytes");
/// ```
///
/// ```compile_fail,E0080
/// let misspelt = config::key!("replica.fetch.max.byte");
/// ```
#[macro_export]
macro_rules! key {
    ($name:literal) => {
        $crate::key!(Broker, $name)
    };
    ($scope:ident, $name:literal) => {{
        // Unlike a `const` block, an item is also evaluated by `cargo check`, and in generic code that is never used.
        const _: () = assert!(
            $crate::is_key($crate::Scope::$scope, $name),
            concat!("`", $name, "` is not a configuration key of the scope ", stringify!($scope)),
        );
        $name
    }};
}

/// Whether the key table has this key. The table is `FAMILIES`, in which a family is one section of the documentation.
/// This is a linear search for [`key!`]. At run time, use [`find`](crate::find).
pub const fn is_key(scope: Scope, name: &str) -> bool {
    // Iterators and `==` on strings and enums are not available in a `const fn`.
    let mut families = FAMILIES;
    while let [family, later_families @ ..] = families {
        let mut keys = family.keys;
        while let [key, later_keys @ ..] = keys {
            if key.scope as u8 == scope as u8 && are_equal(key.name.as_bytes(), name.as_bytes()) {
                return true;
            }
            keys = later_keys;
        }
        families = later_families;
    }
    false
}

const fn are_equal(left: &[u8], right: &[u8]) -> bool {
    if left.len() != right.len() {
        return false;
    }

    let mut index = 0;
    while index < left.len() && left[index] == right[index] {
        index += 1;
    }
    index == left.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::find;

    #[test]
    fn compile_time_search_agrees_with_find() {
        for key in FAMILIES.iter().flat_map(|family| family.keys) {
            let shortened = &key.name[..key.name.len() - 1];
            let misspelt = format!("{shortened}_");

            for scope in [Scope::Broker, Scope::Topic, Scope::Group] {
                for name in [key.name, shortened, misspelt.as_str()] {
                    assert_eq!(is_key(scope, name), find(scope, name).is_some(), "{name} in {scope:?}");
                }
            }
        }
    }
}
