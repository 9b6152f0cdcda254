//! The ways in which the original's JSON and structs differ from the BSON that they stand for.

/// The kind of a warning, and its message.
pub(crate) type Change = (&'static str, &'static str);

pub(super) const NAN: Change = ("NaN", "JSON lacks the sign and the payload of a NaN");
pub(super) const POINTER: Change = ("DBPointer", "a DBPointer becomes a document, except in ExtendedJson");
pub(super) const WRAPPER: Change = ("name", "a field with a name such as `$date` will be read as a type");
pub(super) const SUBTYPE: Change = ("subtype", "a schema's bytes lack the binary subtype, such as UUID");
pub(super) const NEGATIVE_ZERO: Change = ("-0", "a schema's decimals and integers lack the sign of -0");
pub(super) const INCREMENT: Change = ("increment", "a schema's times lack the increment of a BSON timestamp");
pub(super) const DUPLICATE: Change = ("duplicate", "a struct has only the last of several fields with one name");

/// The changes of one conversion, each once.
#[derive(Default)]
pub(crate) struct Changes(pub Vec<Change>);

impl Changes {
    #[inline]
    pub(super) fn note_if(&mut self, has_happened: bool, change: Change) {
        if has_happened && !self.0.contains(&change) {
            self.0.push(change);
        }
    }
}
