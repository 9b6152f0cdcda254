//! Sizes with units, such as `1.5 GiB`, in arguments and in tables.

pub use config::units::{bytes as parse, format_size as format, is_size_key};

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
    fn sizes_are_read_with_binary_and_decimal_units() {
        let sizes = ["7", "7b", "64KiB", "1.5 GB", "2m", "1Gi", "0.25kib"].map(parse);
        assert_eq!(sizes, [7, 7, 65_536, 1_500_000_000, 2 << 20, 1 << 30, 256].map(Some));
        for wrong in ["", "MB", "-1", "1.5", "1,5GB", "1.000KB", "1 parsec", "99999999PiB"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
        assert!(is_size_key("retention.bytes") && is_size_key("producer_byte_rate") && !is_size_key("retention.ms"));
    }
}
