//! The value of `--date-format`: a pattern of Java's `SimpleDateFormat`, for times in UTC.

use config::DatePattern;
use jiff::tz::TimeZone;

#[derive(Clone, Debug)]
pub(crate) struct DateFormat(DatePattern);

impl DateFormat {
    pub(crate) fn parse(text: &str) -> Result<DateFormat, String> {
        DatePattern::new(text).map(DateFormat)
    }

    /// A time in this format. One beyond the calendar is printed as a number.
    pub(crate) fn text(&self, timestamp_ms: i64) -> String {
        self.0.format(timestamp_ms, &TimeZone::UTC).unwrap_or_else(|_| timestamp_ms.to_string())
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
        assert_eq!(text("EEE d MMM"), "Tue 29 Feb");
        assert!(DateFormat::parse("yyyyTHH").is_err());
    }
}
