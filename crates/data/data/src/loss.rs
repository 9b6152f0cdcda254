//! The ways in which a conversion may change a value instead of failing, for compatibility with Apache and Confluent.
//!
//! A conversion calls [`Loss::note`], and its caller collects the notes with [`Losses::of`] to warn or to reject the
//! value. Conversions are synchronous, so the notes are kept for each thread, like floating-point status flags.

use std::cell::Cell;

thread_local! {
    /// The notes of the current conversion: one bit for each variant of `Loss`.
    static NOTED: Cell<u32> = const { Cell::new(0) };
}

macro_rules! losses {
    ($($name:ident $message:literal,)*) => {
        /// A change to a value.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
        #[non_exhaustive]
        pub enum Loss {
            $(#[doc = $message] #[error($message)] $name,)*
        }

        impl Loss {
            /// The name of the variant, which identifies a warning.
            pub fn name(self) -> &'static str {
                [$(stringify!($name)),*][self as usize]
            }
        }

        const ALL: &[Loss] = &[$(Loss::$name),*];
    };
}

losses! {
    NullToDefault "a null was replaced by its schema's default",
    NullToZero "a null was written to a Protobuf field without presence, and will be read as 0, false or empty",
    NullToEmpty "a null array or map will be read as empty, because Protobuf has no null for it",
    NullKey "a null key of a map was written as the string `null`",
    DuplicateKey "a JSON object has a key twice, and only its last value was kept",
    DroppedField "a field was dropped because the schema lacks it",
    Rounded "a number was rounded to the schema's floating-point type",
    Unsigned "a number changed its sign between uint64 and int64; its bits are unchanged",
    TruncatedTime "a time lost digits of its fraction of a second",
    DecimalScale "a decimal was written as bytes without its scale",
    OtherBranch "a value will be read as another branch of its union",
    InvalidText "invalid text was replaced by U+FFFD",
    Reformatted "the text of a header was read as a number that is printed differently",
    AsText "values without a common column type were written as strings of JSON",
    Shortened "a JSON number of 16 or 17 digits was read as a float64 that is printed with other last digits",
}

impl Loss {
    /// Records that the current conversion has made this change.
    pub fn note(self) {
        NOTED.set(NOTED.get() | 1 << self as u32);
    }

    /// Records the change if `has_happened`.
    #[inline]
    pub fn note_if(self, has_happened: bool) {
        if has_happened {
            self.note();
        }
    }
}

/// The changes that a conversion has made.
#[derive(Clone, Debug, Default)]
pub struct Losses(u32);

impl Losses {
    /// Runs a conversion and takes its notes. An enclosing call does not see them.
    #[inline]
    pub fn of<T>(convert: impl FnOnce() -> T) -> (T, Losses) {
        let outer = NOTED.replace(0);
        let result = convert();
        (result, Losses(NOTED.replace(outer)))
    }

    /// Whether nothing was changed.
    pub fn is_empty(&self) -> bool {
        self.0 == 0
    }

    /// Adds `others`, and returns those that are new.
    #[inline]
    pub fn merge(&mut self, others: Losses) -> Losses {
        let new = others.0 & !self.0;
        self.0 |= new;
        Losses(new)
    }

    /// Converts with the first of `choices` that notes no loss, or else with the first that succeeds. If none does,
    /// the result is the first error, or `None` without choices. The choices are, for example, the branches of a union.
    /// Each call of `convert` must first undo the side effects of the previous one, such as the input that it has read.
    pub fn avoid<C: Copy, T, E>(
        choices: impl Iterator<Item = C>,
        mut convert: impl FnMut(C) -> Result<T, E>,
    ) -> Option<Result<T, E>> {
        let mut choices = choices.peekable();
        // The first choice that succeeded with a loss, and the first error.
        let mut lossy = None;
        let mut failure = None;
        while let Some(choice) = choices.next() {
            match Losses::of(|| convert(choice)) {
                // If the last choice is the first to succeed, it is the result despite its losses, and need not run
                // again.
                (Ok(done), losses) if losses.is_empty() || (lossy.is_none() && choices.peek().is_none()) => {
                    // `of` has taken the notes, so they are passed on to the enclosing conversion.
                    losses.for_each(Loss::note);
                    return Some(Ok(done));
                }
                (Ok(_), _) => lossy = lossy.or(Some(choice)),
                (Err(error), _) => failure = failure.or(Some(error)),
            }
        }
        // Later attempts have undone the lossy choice, so it runs again. That also notes its losses.
        lossy.map(convert).or(failure.map(Err))
    }
}

impl Iterator for Losses {
    type Item = Loss;

    #[inline]
    fn next(&mut self) -> Option<Loss> {
        // Takes the lowest bit. Without one, the index is 32, which is beyond `ALL`.
        let loss = *ALL.get(self.0.trailing_zeros() as usize)?;
        self.0 &= self.0 - 1;
        Some(loss)
    }
}
