//! A scan reports exactly the records whose serializer has used a schema which the judge does not accept.

use std::collections::BTreeSet;

use super::direct_tests::Seeded;
use super::*;
use crate::{BatchBuilder, RecordPart, SchemaRef, SchemaUse};

/// More than a scan remembers.
const REGISTERED_IDS: u8 = 12;
const HEADERS: [&[u8]; 3] = [b"__key_schema_id", b"__value_schema_id", b"trace"];

/// Mostly registered schemas, and each way of not being one.
fn field(random: &mut Seeded, ids: usize) -> Option<Vec<u8>> {
    let id = random.below(ids) as u8;
    Some(match random.below(40) {
        0..4 => return None,
        4 => Vec::new(),
        5 => vec![0, 0, 0, 0],
        6 => vec![2, 0, 0, 0, id, 9],
        7 => vec![0, 0, 0, 1, id],
        8 => vec![1; 16],
        9 => [&[1][..], &[REGISTERED_IDS; 16]].concat(),
        10..14 => [&[1][..], &[id; 16], b"payload"].concat(),
        _ => [&[0, 0, 0, 0, id][..], &b"payload"[..random.below(8)]].concat(),
    })
}

fn is_valid(bytes: &[u8]) -> bool {
    match bytes {
        [0, 0, 0, 0, id, ..] => *id < REGISTERED_IDS,
        [1, id, ..] => bytes.len() >= 17 && *id < REGISTERED_IDS,
        _ => false,
    }
}

#[test]
fn scan_reports_every_invalid_key_and_value_in_every_codec() {
    for seed in 0..300 {
        let mut random = Seeded(seed);
        let codec = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd][random.below(5)];
        let is_scanned = [[true, false], [false, true], [true, true]][random.below(3)];
        let ids = 1 + random.below(REGISTERED_IDS.into());

        let mut builder = BatchBuilder::new(0).compression(Compression::new(codec));
        let mut expected = BTreeSet::new();
        for index in 0..1 + random.below(60) as i32 {
            let fields = [field(&mut random, ids), field(&mut random, ids)];
            let count = [0, 0, 1, 3][random.below(4)];
            let owned: Vec<_> = (0..count).map(|_| (HEADERS[random.below(3)], field(&mut random, ids))).collect();
            let headers: Vec<_> = owned.iter().map(|(name, value)| (*name, value.as_deref())).collect();
            builder.append(0, fields[0].as_deref(), fields[1].as_deref(), &headers);

            for (number, part) in [RecordPart::Key, RecordPart::Value].into_iter().enumerate() {
                let Some(bytes) = fields[number].as_deref().filter(|_| is_scanned[number]) else { continue };
                let last = headers.iter().rfind(|(name, _)| *name == HEADERS[number]);
                if !is_valid(last.and_then(|(_, value)| *value).unwrap_or(bytes)) {
                    expected.insert((index, part));
                }
            }
        }
        let bytes = builder.build().unwrap();

        for takes_fast_path in [true, false] {
            let mut reported = BTreeSet::new();
            let mut judge = |found: SchemaUse| {
                let is_accepted = match found.schema {
                    Some(SchemaRef::Id(id)) => (0..REGISTERED_IDS.into()).contains(&id),
                    Some(SchemaRef::Guid(guid)) => guid[0] < REGISTERED_IDS,
                    None => false,
                };
                if !is_accepted {
                    reported.insert((found.index, found.part));
                }
                is_accepted
            };
            let mut scan = SchemaScan::new(is_scanned[0], is_scanned[1], &mut judge);
            let rules = ProduceRules::default();
            if takes_fast_path {
                validate_produce_scanning(&bytes, &rules, 0, u64::MAX, Some(&mut scan)).unwrap();
            } else {
                let limit = DecompressionLimit::bytes(1 << 20);
                check_records(&BatchView::parse(&bytes).unwrap(), &rules, limit, 0, Some(&mut scan)).unwrap();
            }
            assert_eq!(reported, expected, "seed {seed}, {codec}");
        }
    }
}

#[test]
fn scan_passes_markers_but_not_data_with_their_headers() {
    let marker = &b"\0\0\0\0\x07\x1a__vltava.read"[..];
    let data = &b"data"[..];
    let mut builder = BatchBuilder::new(0);
    for (field, header) in
        [(marker, "__vltava.read.end"), (marker, "__vltava.filler.key"), (data, "__vltava.read.end"), (marker, "trace")]
    {
        builder.append(0, Some(field), Some(field), &[(header.as_bytes(), None)]);
    }

    let mut reported = BTreeSet::new();
    let mut judge = |found: SchemaUse| {
        reported.insert((found.index, found.part.name()));
        false
    };
    let mut scan = SchemaScan::new(true, true, &mut judge);
    validate_produce_scanning(&builder.build().unwrap(), &ProduceRules::default(), 0, u64::MAX, Some(&mut scan))
        .unwrap();
    assert_eq!(Vec::from_iter(reported), [(1, "value"), (2, "key"), (2, "value"), (3, "key"), (3, "value")]);
}
