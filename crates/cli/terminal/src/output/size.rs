//! Sizes with units, such as `1.5 GiB`, in arguments and in tables.

pub use config::units::{bytes as parse, is_size_key};

const BINARY_UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

/// A size in the largest binary unit that it reaches, with at most one decimal.
pub fn format(bytes: u64) -> String {
    let power = (bytes.max(1).ilog2() / 10) as usize;
    let number = format!("{:.1}", bytes as f64 / 1024_f64.powi(power as i32));
    format!("{} {}", number.trim_end_matches(".0"), BINARY_UNITS[power])
}

/// The value of a key as it is displayed: on a terminal, a large size is followed by its short form.
pub fn annotated(key: &str, value: &str) -> String {
    match value.parse::<u64>() {
        Ok(bytes) if bytes >= 1024 && is_size_key(key) && crate::screen::is_displayed() => {
            format!("{value} ({})", format(bytes))
        }
        _ => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_printed_in_binary_units() {
        let printed = [0, 1023, 1024, 1536 << 20, u64::MAX].map(format);
        assert_eq!(printed, ["0 B", "1023 B", "1 KiB", "1.5 GiB", "16 EiB"]);
    }

    #[test]
    fn sizes_are_read_with_binary_and_decimal_units() {
        let sizes = ["7", "7b", "64KiB", "1.5 GB", "2m", "1Gi", "0.25kib"].map(parse);
        assert_eq!(sizes, [7, 7, 65_536, 1_500_000_000, 2 << 20, 1 << 30, 256].map(Some));
        for wrong in ["", "MB", "-1", "1.5", "1,5GB", "1.000KB", "1 parsec", "99999999PiB"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
        assert!(is_size_key("retention.bytes") && is_size_key("producer_byte_rate") && !is_size_key("retention.ms"));
    }
}
