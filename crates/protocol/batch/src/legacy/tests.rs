//! Record formats 0 and 1, as another implementation writes them.

use super::*;
use crate::{Records, UnpackedRecords};

/// Three records with offsets 10, 11 and 14, encoded by kafka-python 3.0.12. The wrappers have the offset that a broker
/// assigns. The LZ4 frame of format 0 has the wrong header checksum.
const SAMPLES: [(i8, Codec, &str); 8] = [
    (
        0,
        Codec::None,
        "000000000000000a000000124d193dac00000000000161000000036f6e65000000000000000b000000116732f40b0000ffffffff\
         0000000374776f000000000000000e0000000fa0f24f3700000000000163ffffffff",
    ),
    (
        0,
        Codec::Gzip,
        "000000000000000e00000057d738282b0001ffffffff000000491f8b0800a0a32f6b02ff636000032e2016f295b45d03e6312602\
         09e6fcbc5488240337100ba61b7d01d2ff81002459529e0f95e40362fe059ffccd215a93412a0086b1f3ff56000000",
    ),
    (
        0,
        Codec::Snappy,
        "000000000000000e0000006ecae6e78e0002ffffffff0000006082534e415050590000000001000000010000004c560000090120\
         0a000000124d193dac050f200161000000036f6e65050e4000000b000000116732f40b0000ffffffff011d0874776f0d1d4c0e00\
         00000fa0f24f3700000000000163ffffffff",
    ),
    (
        0,
        Codec::Lz4,
        "000000000000000e0000006dbd8f8d510003ffffffff0000005f04224d1860401a5000000012000100910a000000124d193dac0f\
         00910161000000036f6e650e00f00200000b000000116732f40b0000ffffffff1d003074776f1a00f0080000000e0000000fa0f2\
         4f3700000000000163ffffffff00000000",
    ),
    (
        1,
        Codec::None,
        "000000000000000a0000001aab5898b4010000000000000003e80000000161000000036f6e65000000000000000b00000019de6e\
         a12b010000000000000003e9ffffffff0000000374776f000000000000000e000000177fbd4c55010000000000000003ea000000\
         0163ffffffff",
    ),
    (
        1,
        Codec::Gzip,
        "000000000000000e000000653b008cb701010000000000000000ffffffff0000004f1f8b0800a0a32f6b02ff63608003a9d51133\
         b6304239cc2f8004632288959f970a1504494adecb5ba80d57f5f23f10801825e5f95031162016afdfeb130a57f40aa43519a412\
         00680849246e000000",
    ),
    (
        1,
        Codec::Snappy,
        "000000000000000e0000007efdcf5c0701020000000000000000ffffffff0000006882534e415050590000000001000000010000\
         00546e00001901141aab5898b4010d103403e80000000161000000036f6e650d15011d1019de6ea12b010901011403e9ffffffff\
         01250874776f01112c00000004000000177fbd4c55152524ea0000000163ffffffff",
    ),
    (
        1,
        Codec::Lz4,
        "000000000000000e000000822f2fe11901030000000000000000ffffffff0000006c04224d1868406e0000000000000015550000\
         0016000100631aab5898b4011000e303e80000000161000000036f6e651500001d005019de6ea12b09000002006003e9ffffffff\
         25003074776f1100c500000004000000177fbd4c552500a0ea0000000163ffffffff00000000",
    ),
];

fn bytes_of(hex: &str) -> Bytes {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn reseal(message: &mut [u8]) {
    let crc = compute_crc(message);
    message[12..16].copy_from_slice(&crc.to_be_bytes());
}

fn records_of(bytes: &Bytes) -> Vec<crate::Record> {
    let of_batch = |batch: BatchView<'_>| Records::new(&bytes.slice_ref(batch.bytes())).unwrap().map(Result::unwrap);
    Batches::stored(bytes).flat_map(|batch| of_batch(batch.unwrap())).collect()
}

#[test]
fn every_format_and_codec_yields_the_same_records() {
    for (magic, codec, hex) in SAMPLES {
        let bytes = bytes_of(hex);
        let last = Batches::stored(&bytes).last().unwrap().unwrap();
        assert_eq!((last.magic(), last.codec(), last.next_offset()), (magic, Ok(codec), 15));
        assert_eq!((last.leader_epoch(), last.has_producer_id(), last.crc_is_valid()), (NO_EPOCH, false, true));
        let records = records_of(&bytes);
        let found = records.iter().map(|it| (it.offset, it.timestamp, it.key.as_deref(), it.value.as_deref()));
        let time = |time| if magic == 0 { NO_TIMESTAMP } else { time };
        let expected = [
            (10, time(1000), Some(&b"a"[..]), Some(&b"one"[..])),
            (11, time(1001), None, Some(b"two")),
            (14, time(1002), Some(b"c"), None),
        ];
        assert_eq!(found.collect::<Vec<_>>(), expected, "format {magic}, {codec}");
    }
}

#[test]
fn log_append_time_of_a_wrapper_applies_to_its_records() {
    let mut wrapper = bytes_of(SAMPLES[5].2).to_vec();
    wrapper[17] |= TIMESTAMP_TYPE_BIT as u8;
    wrapper[18..26].copy_from_slice(&77i64.to_be_bytes());
    reseal(&mut wrapper);
    assert_eq!(records_of(&wrapper.into()).iter().map(|record| record.timestamp).collect::<Vec<_>>(), [77; 3]);
}

#[test]
fn functions_for_format_2_reject_the_old_formats() {
    let bytes = bytes_of(SAMPLES[4].2);
    assert_eq!(BatchView::parse(&bytes).unwrap_err(), BatchError::OldFormat(1));
    let (view, limit) = (BatchView::parse_stored(&bytes).unwrap(), DecompressionLimit::for_stored(0));
    assert_eq!(UnpackedRecords::default().of(&view, limit).unwrap_err(), BatchError::OldFormat(1));
    let walked = crate::walk_records(&view, limit, |_, _, _| std::ops::ControlFlow::Continue(()));
    assert_eq!(walked, Err(BatchError::OldFormat(1)));
}

#[test]
fn truncated_message_is_incomplete_and_corrupt_message_is_an_error() {
    for (_, _, hex) in SAMPLES {
        let bytes = bytes_of(hex);
        let message = BatchView::parse_stored(&bytes).unwrap().bytes();
        for at in 0..message.len() {
            assert!(matches!(BatchView::parse_stored(&message[..at]), Err(BatchError::Incomplete { .. })), "{at}");
        }
        for at in 8..message.len() {
            let mut corrupt = message.to_vec();
            corrupt[at] ^= 0x81;
            assert!(Records::new(&corrupt.clone().into()).is_err(), "{at}");
            // With a valid CRC the bytes may mean something else, but they must not cause a panic.
            reseal(&mut corrupt);
            let _ = Records::new(&corrupt.into());
        }
    }
}

#[test]
fn decompression_of_a_wrapper_is_limited() {
    let error = Records::with_limit(&bytes_of(SAMPLES[5].2), DecompressionLimit::bytes(50)).unwrap_err();
    assert_eq!(error, BatchError::UnpacksTooLarge { limit: 50 });
}
