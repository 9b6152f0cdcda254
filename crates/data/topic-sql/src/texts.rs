//! Finds what the texts of a column or of an expression stand for, although some of them are odd.

use std::mem::discriminant;

use crate::operand::Sort;

/// As many as a column's sample has.
const SAMPLED_TEXTS: u32 = 1_000;

#[derive(Default)]
pub(crate) struct Texts {
    /// What the texts of each kind are, and their number.
    kinds: Vec<(Option<Sort>, u32)>,
    /// The number of sampled texts, without placeholders such as `NA`.
    count: u32,
}

impl Texts {
    /// Counts a text under its kind, such as number or time. Placeholders are ignored.
    pub(crate) fn add(&mut self, text: &str) {
        // After the sample, a text can only show that numbers have different lengths.
        if self.count >= SAMPLED_TEXTS {
            for (known, _) in &mut self.kinds {
                Sort::add_later_text(known, text);
            }
            return;
        }

        let mut found = None;
        Sort::add_text(&mut found, text);
        let Some(kind) = found.as_ref().map(discriminant) else { return };
        self.count += 1;
        match self.kinds.iter().position(|(known, _)| known.as_ref().map(discriminant) == Some(kind)) {
            Some(position) => {
                let (known, count) = &mut self.kinds[position];
                Sort::add_text(known, text);
                *count += 1;
            }
            None => self.kinds.push((found, 1)),
        }
    }

    /// What at least three of four texts are. One `timeout` must not make latencies sort by their bytes.
    pub(crate) fn sort(&self) -> Option<Sort> {
        let (usual, count) = self.kinds.iter().max_by_key(|(_, count)| *count)?;
        if 4 * *count >= 3 * self.count { usual.clone() } else { Some(Sort::Text) }
    }
}
