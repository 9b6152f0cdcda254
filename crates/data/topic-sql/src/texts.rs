//! Infers what the texts of a column or of an expression stand for, such as numbers or times, and tolerates a minority
//! of other texts.
//!
//! A `Sort` is such a kind of value. For numbers and times it also has the texts' form, which is the text with `0` for
//! each digit, if all have the same one.

use std::mem::discriminant;

use crate::operand::Sort;

/// The number of texts that decide the kind. A column's sample has as many.
const SAMPLED_TEXTS: u32 = 1_000;

#[derive(Default)]
pub(crate) struct Texts {
    /// For each variant of `Sort` that has occurred, what is known of its texts, and their number. The `Option` is
    /// always `Some`. It is the type that `Sort::add_text` updates.
    kinds: Vec<(Option<Sort>, u32)>,
    /// The number of sampled texts, without placeholders such as `NA`.
    count: u32,
}

impl Texts {
    /// Counts a text under its kind, which is its variant of `Sort`, such as number or time. Placeholders for a missing
    /// value, such as `NA`, are ignored.
    pub(crate) fn add(&mut self, text: &str) {
        // After the sample, a text is not counted, but a number of another form still clears the numbers' common form.
        // That matters because only numbers of one form sort correctly as text: `9` sorts after `10`.
        if self.count >= SAMPLED_TEXTS {
            for (known, _) in &mut self.kinds {
                Sort::add_later_text(known, text);
            }
            return;
        }

        // `add_text` merges a text into what is known. From `None`, it gives the text's own kind, if it has one.
        let mut found = None;
        Sort::add_text(&mut found, text);
        let Some(kind) = found.as_ref().map(discriminant) else { return };
        self.count += 1;
        match self.kinds.iter().position(|(known, _)| known.as_ref().map(discriminant) == Some(kind)) {
            Some(position) => {
                let (known, count) = &mut self.kinds[position];
                // The text is of this kind, so this only clears the common form if the text has another.
                Sort::add_text(known, text);
                *count += 1;
            }
            None => self.kinds.push((found, 1)),
        }
    }

    /// The kind of at least three quarters of the texts, or else plain text. One `timeout` must not make latencies sort
    /// by their bytes. `None` if no text was counted.
    pub(crate) fn sort(&self) -> Option<Sort> {
        let (usual, count) = self.kinds.iter().max_by_key(|(_, count)| *count)?;
        if 4 * *count >= 3 * self.count { usual.clone() } else { Some(Sort::Text) }
    }
}
