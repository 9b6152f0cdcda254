//! The search for the first record that a consumer has yet to process.

use super::*;

/// Appends a generated mix of plain batches and interleaved transactions. Returns for each offset whether a
/// `read_committed` consumer gets a record there.
fn fill(log: &Log, mut seed: u64) -> Vec<bool> {
    let mut is_record = Vec::new();
    let mut open: [Vec<usize>; 2] = Default::default();
    let mut sequences = [0; 2];
    for _ in 0..60 {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let producer = (seed >> 40) as usize % 2;
        let choice = (seed >> 50) % 6;
        if choice == 0 {
            log.append(Append::from_client(plain(2, 5, 1000), 0)).unwrap();
            is_record.extend([true; 2]);
        } else if choice < 3 || open[producer].is_empty() {
            let batch = from_producer(producer as i64, 0, sequences[producer], 2, true);
            log.append(Append::from_client(batch, 0)).unwrap();
            sequences[producer] += 2;
            open[producer].extend(is_record.len()..is_record.len() + 2);
            is_record.extend([true; 2]);
        } else {
            let is_committed = choice == 3;
            end_transaction(log, producer as i64, 0, is_committed).unwrap();
            for offset in open[producer].drain(..) {
                is_record[offset] = is_committed;
            }
            is_record.push(false);
        }
    }
    log.advance_high_watermark(log.log_end_offset());
    is_record
}

#[test]
fn search_skips_only_markers_and_aborted_records_and_can_resume_after_its_limit() {
    for seed in 0..8 {
        let fixture = LogFixture::new(LogOptions { segment_bytes: 1024, ..unverified() });
        let is_record = fill(fixture.log(), seed);
        let end = is_record.len() as Offset;
        for from in 0..=end {
            let first = (from..end).find(|offset| is_record[*offset as usize]);
            let expected = (first.unwrap_or(end), first.map(|_| 1000));
            assert_eq!(fixture.log().first_unread(from, &mut 1000).unwrap(), expected, "seed {seed}, from {from}");

            let mut resumed = (from, None);
            for _ in from..end {
                if resumed.1.is_none() {
                    resumed = fixture.log().first_unread(resumed.0, &mut 1).unwrap();
                }
            }
            assert_eq!(resumed, expected, "seed {seed}, from {from}, in steps");
        }
    }
}
