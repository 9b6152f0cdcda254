//! Times in the letters of Java's `SimpleDateFormat`, in UTC.

use terminal::output::time;

/// A format whose letters are known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DateFormat(String);

/// Letters that stand for a part of a time: year, month, day, hour, minute, second, millisecond.
const LETTERS: &str = "yMdHmsS";

impl DateFormat {
    /// Parses a format, and rejects unknown letters.
    pub(crate) fn parse(text: &str) -> Result<DateFormat, String> {
        let mut quoted = false;
        for letter in text.chars() {
            quoted ^= letter == '\'';
            if !quoted && letter.is_ascii_alphabetic() && !LETTERS.contains(letter) {
                return Err(format!("unsupported pattern letter '{letter}': use y, M, d, H, m, s or S"));
            }
        }
        Ok(DateFormat(text.to_owned()))
    }

    /// A time in this format.
    pub(crate) fn text(&self, timestamp_ms: i64) -> String {
        let time = time::in_utc(timestamp_ms);
        let part = |letter: char| match letter {
            'y' => time.year(),
            'M' => time.month().into(),
            'd' => time.day().into(),
            'H' => time.hour().into(),
            'm' => time.minute().into(),
            's' => time.second().into(),
            _ => time.millisecond(),
        };
        let mut text = String::new();
        let mut rest = self.0.chars().peekable();
        let mut quoted = false;
        while let Some(letter) = rest.next() {
            if letter == '\'' {
                quoted = !quoted;
            } else if quoted || !LETTERS.contains(letter) {
                text.push(letter);
            } else {
                let mut count = 1;
                while rest.next_if_eq(&letter).is_some() {
                    count += 1;
                }
                let number = if (letter, count) == ('y', 2) { part(letter) % 100 } else { part(letter) };
                text.push_str(&format!("{number:0count$}"));
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_printed_in_the_letters_of_java() {
        let text = |format: &str| DateFormat::parse(format).expect("known").text(951_827_696_007);
        assert_eq!(text("yyyy-MM-dd HH:mm:ss:SSS"), "2000-02-29 12:34:56:007");
        assert_eq!(text("yy/M/d 'at' H"), "00/2/29 at 12");
        assert!(DateFormat::parse("EEE").is_err());
    }
}
