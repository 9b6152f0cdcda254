//! `.kafka_cleanshutdown`: marks that all logs were flushed to disk. It holds the broker epoch at shutdown, which the
//! broker sends in its next registration (KIP-966).

pub(crate) fn encode(broker_epoch: i64) -> Vec<u8> {
    format!(r#"{{"version":0,"brokerEpoch":{broker_epoch}}}"#).into_bytes()
}

/// Returns the broker epoch. `None` if the file does not parse, which counts as an unclean shutdown.
pub(crate) fn decode(content: &[u8]) -> Option<i64> {
    let value: serde_json::Value = serde_json::from_slice(content).ok()?;
    (value.get("version")?.as_i64()? == 0).then_some(())?;
    value.get("brokerEpoch")?.as_i64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marker_matches_kafka_format() {
        assert_eq!(encode(7), br#"{"version":0,"brokerEpoch":7}"#);
        assert_eq!(decode(&encode(7)), Some(7));
        assert_eq!(decode(br#"{"brokerEpoch": -1, "version": 0}"#), Some(-1));
        for broken in ["", "{", "[]", r#"{"version":1,"brokerEpoch":7}"#, r#"{"version":0}"#] {
            assert_eq!(decode(broken.as_bytes()), None, "{broken}");
        }
    }
}
