//! The directories of WAL objects, marks, receipts and referrals, and the rebuild plan of any directory.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tiering::wal::{Directory, Mark, ObjectId, Receipt, Referral, batches_in, checksum, decode_marks, encode_marks};

fuzz_target!(|data: &[u8]| {
    // With a valid trailer too, because mutation does not find a CRC.
    let sealed = |magic: &[u8]| {
        [data, &(data.len() as u32).to_be_bytes(), &checksum(data).to_be_bytes(), &[0, 0], magic].concat()
    };
    for bytes in [data.to_vec(), sealed(b"VWAL"), sealed(b"VMRK"), sealed(b"VRCT")] {
        if let Ok(directory) = Directory::decode(ObjectId::default(), u64::MAX, &bytes) {
            assert!(bytes.ends_with(&directory.encode()));
            let plan = tiering::rebuild::plan(&[], &directory.sections, Mark::default());
            assert!(plan.pieces.is_sorted_by(|a, b| a.offsets.end == b.offsets.start));
        }
        if let Ok(receipt) = Receipt::decode(&bytes) {
            assert_eq!(Receipt::decode(&receipt.encode()), Ok(receipt));
        }
        if let Ok(marks) = decode_marks(&bytes) {
            assert_eq!(decode_marks(&encode_marks(&marks)), Ok(marks));
        }
    }
    if let Ok(referral) = Referral::decode(data) {
        assert_eq!(referral.encode(), data);
    }
    batches_in(&data.to_vec().into(), 1..100);
});
