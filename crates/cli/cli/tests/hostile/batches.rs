//! Record batches: headers that contradict their records, compression bombs, and gaps in sequence numbers.

use batch::{BatchBuilder, Codec, Compression, HEADER_LENGTH, Header, LOG_OVERHEAD, with_producer};
use bytes::Bytes;
use wire::{ListOffsetsRequest, list_offsets_request as offsets};

use crate::hostile::stage::{COMPACTED, Row, Stage, TOPIC, row};

/// Where fields of a batch's header begin.
const BASE_OFFSET: usize = 0;
const LENGTH: usize = 8;
const LEADER_EPOCH: usize = 12;
const MAGIC: usize = 16;
const CRC: usize = 17;
const RESERVED: usize = 21;
const ATTRIBUTES: usize = 22;
const LAST_OFFSET_DELTA: usize = 23;
const COUNT: usize = 57;

/// The gzip encoding of empty input.
const EMPTY_GZIP: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\x02\x03\x03\0\0\0\0\0\0\0\0\0";

/// 2100, in milliseconds.
const FAR: i64 = 4_102_444_800_000;

pub const ROWS: &[Row] = &[
    row!("no batch", "INVALID_RECORD", async |it: &Stage| it.produce(Bytes::new()).await),
    row!("two batches for one partition", "INVALID_RECORD", async |it: &Stage| it
        .produce([good(), good()].concat())
        .await),
    row!("a batch that is cut off", "INVALID_RECORD", async |it: &Stage| it.produce(good().slice(..60)).await),
    row!("a batch of length -1", "CORRUPT_MESSAGE", async |it: &Stage| it.produce(raw(LENGTH, &[0xff; 4])).await),
    row!("a batch shorter than its header", "CORRUPT_MESSAGE", async |it: &Stage| it
        .produce(raw(LENGTH, &48i32.to_be_bytes()))
        .await),
    row!("a batch of 2 GiB", "INVALID_RECORD", kafka("UNKNOWN_SERVER_ERROR"), async |it: &Stage| it
        .produce(raw(LENGTH, &i32::MAX.to_be_bytes()))
        .await),
    row!("a batch that claims three bytes fewer than it has", "CORRUPT_MESSAGE", async |it: &Stage| {
        let length = (good().len() - LOG_OVERHEAD - 3) as i32;
        it.produce(raw(LENGTH, &length.to_be_bytes())).await
    }),
    row!("batches that begin at offset 1, -1 and 2^63-1", "INVALID_RECORD", async |it: &Stage| {
        let mut seen = Vec::new();
        for offset in [1, -1, i64::MAX] {
            seen.push(it.produce(raw(BASE_OFFSET, &offset.to_be_bytes())).await);
        }
        seen.dedup();
        seen.join(", ")
    }),
    row!("the format before the present one", "INVALID_RECORD", async |it: &Stage| it.produce(raw(MAGIC, &[1])).await),
    row!("a format to come", "CORRUPT_MESSAGE", async |it: &Stage| it.produce(raw(MAGIC, &[3])).await),
    row!("a checksum that is wrong", "CORRUPT_MESSAGE", async |it: &Stage| it.produce(raw(CRC, &[1, 2, 3, 4])).await),
    row!("more records counted than there are", "INVALID_RECORD", async |it: &Stage| it.produce(counted(4, 3)).await),
    row!("2^31-1 records counted", "INVALID_RECORD", async |it: &Stage| it
        .produce(counted(i32::MAX, i32::MAX - 1))
        .await),
    row!("-1 records counted", "INVALID_RECORD", async |it: &Stage| it.produce(counted(-1, -2)).await),
    row!("a count that does not fit the offsets", "INVALID_RECORD", async |it: &Stage| it.produce(counted(3, 7)).await),
    row!("a record of length -1", "INVALID_RECORD", async |it: &Stage| it.produce(record(&[1])).await),
    row!("a record longer than the batch", "INVALID_RECORD", async |it: &Stage| it
        .produce(record(&[0x80, 0x7f, 0, 0, 0]))
        .await),
    row!("a record with a key of length -2", "INVALID_RECORD", kafka("NONE"), async |it: &Stage| it
        .produce(record(&[12, 0, 0, 0, 3, 1, 0]))
        .await),
    row!("a record with a million headers in seven bytes", "INVALID_RECORD", async |it: &Stage| it
        .produce(record(&[16, 0, 0, 0, 1, 1, 0x80, 0x89, 0x7a]))
        .await),
    row!("a header without a key", "INVALID_RECORD", async |it: &Stage| it
        .produce(record(&[16, 0, 0, 0, 1, 1, 2, 1, 1]))
        .await),
    row!("offsets that go back", "NONE", writes("t"), async |it: &Stage| {
        let records = [&[12, 0, 0, 2, 1, 1, 0][..], &[12, 0, 0, 0, 1, 1, 0]].concat();
        it.produce(batch_of(2, 1, Codec::None, &records)).await
    }),
    row!("a record from the year 2100", "INVALID_TIMESTAMP", async |it: &Stage| {
        let mut builder = BatchBuilder::new(0);
        builder.append(FAR, None, Some(b"x"), &[]);
        it.produce(builder.build().expect("a batch")).await
    }),
    row!("a record 2^63-1 ms behind the first", "INVALID_TIMESTAMP", async |it: &Stage| {
        let delta = [[0xfe].as_slice(), &[0xff; 8], &[1]].concat();
        it.produce(record(&[&[30, 0], &delta[..], &[0, 1, 1, 0]].concat())).await
    }),
    row!("a record from before 1970, and a search by time", "NONE, NONE", writes("t"), async |it: &Stage| {
        let mut builder = BatchBuilder::new(0);
        builder.append(-5, None, Some(b"x"), &[]);
        let written = it.produce(builder.build().expect("a batch")).await;
        let partition = offsets::Partition { timestamp: 0, ..Default::default() };
        let topic = offsets::Topic { name: TOPIC.into(), partitions: vec![partition], ..Default::default() };
        let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
        format!("{written}, {}", it.ask(7, &request, |answer| answer.topics[0].partitions[0].error_code).await)
    }),
    row!(
        "a codec that nobody has",
        "UNSUPPORTED_COMPRESSION_TYPE",
        kafka("UNKNOWN_SERVER_ERROR"),
        async |it: &Stage| it.produce(changed(ATTRIBUTES, &[5])).await
    ),
    row!(
        "two more codecs that nobody has",
        "UNSUPPORTED_COMPRESSION_TYPE",
        kafka("UNKNOWN_SERVER_ERROR"),
        async |it: &Stage| {
            let mut seen =
                vec![it.produce(changed(ATTRIBUTES, &[6])).await, it.produce(changed(ATTRIBUTES, &[7])).await];
            seen.dedup();
            seen.join(", ")
        }
    ),
    row!("attributes that mean nothing yet", "NONE", writes("t"), async |it: &Stage| it
        .produce(changed(RESERVED, &[0x7f, 0x80]))
        .await),
    row!("the mark of a compaction set by a client", "NONE", writes("t"), async |it: &Stage| it
        .produce(changed(ATTRIBUTES, &[0x40]))
        .await),
    row!(
        "garbage that claims to be compressed",
        "INVALID_RECORD",
        kafka("UNKNOWN_SERVER_ERROR"),
        async |it: &Stage| it.produce(changed(ATTRIBUTES, &[2])).await
    ),
    row!("a control batch of a client", "INVALID_RECORD", async |it: &Stage| it
        .produce(changed(ATTRIBUTES, &[0x20]))
        .await),
    row!("the log's time claimed by a client", "NONE", writes("t"), async |it: &Stage| it
        .produce(changed(ATTRIBUTES, &[8]))
        .await),
    row!("a transaction of nobody", "TRANSACTIONAL_ID_AUTHORIZATION_FAILED", async |it: &Stage| it
        .produce(changed(ATTRIBUTES, &[0x10]))
        .await),
    row!("a leader's epoch set by a client", "NONE", writes("t"), async |it: &Stage| it
        .produce(raw(LEADER_EPOCH, &99i32.to_be_bytes()))
        .await),
    row!("a record without a key for a compacted topic", "INVALID_RECORD", async |it: &Stage| it
        .produce_to(COMPACTED, 0, good())
        .await),
    row!("a producer without an epoch", "INVALID_RECORD", kafka("NONE"), async |it: &Stage| it
        .produce(by(7_000_001, -1, 0))
        .await),
    row!("a producer without a sequence", "INVALID_RECORD", async |it: &Stage| it.produce(by(7_000_001, 0, -1)).await),
    row!("a sequence that jumps", "OUT_OF_ORDER_SEQUENCE_NUMBER", writes("t"), async |it: &Stage| {
        it.produce(by(7_000_002, 0, 0)).await;
        it.produce(by(7_000_002, 0, 50)).await
    }),
    row!(
        "a sequence that goes on behind 2^31-1",
        "NONE, OUT_OF_ORDER_SEQUENCE_NUMBER, NONE",
        writes("t"),
        async |it: &Stage| {
            // The second of the three records has the highest number, and the third has 0.
            let first = it.produce(by(7_000_005, 0, i32::MAX - 1)).await;
            let wrong = it.produce(by(7_000_005, 0, 0)).await;
            format!("{first}, {wrong}, {}", it.produce(by(7_000_005, 0, 1)).await)
        }
    ),
    row!("two batches of a producer for one partition", "INVALID_RECORD", async |it: &Stage| it
        .produce([by(7_000_006, 0, 0), by(7_000_006, 0, 3)].concat())
        .await),
    row!("no record, compressed", "INVALID_RECORD", async |it: &Stage| it
        .produce(batch_of(0, -1, Codec::Gzip, EMPTY_GZIP))
        .await),
    row!("a record that is not there, compressed", "INVALID_RECORD", async |it: &Stage| it
        .produce(packed(Codec::Gzip, EMPTY_GZIP))
        .await),
    row!("the same sequence with other records", "NONE", writes("t"), async |it: &Stage| {
        it.produce(by(7_000_003, 0, 0)).await;
        let mut other = by(7_000_003, 0, 0).to_vec();
        let last = other.len() - 2;
        other[last] ^= 1;
        it.produce(seal(other)).await
    }),
    row!(
        "a producer that comes back with an older epoch",
        "INVALID_PRODUCER_EPOCH",
        writes("t"),
        async |it: &Stage| {
            it.produce(by(7_000_004, 5, 0)).await;
            it.produce(by(7_000_004, 4, 0)).await
        }
    ),
    row!(
        "a thousand times as much in a batch as it is long, by gzip",
        "MESSAGE_TOO_LARGE",
        kafka("NONE"),
        async |it: &Stage| it.produce(bomb(Codec::Gzip)).await
    ),
    row!("ten thousand times as much, by zstd", "MESSAGE_TOO_LARGE", kafka("NONE"), async |it: &Stage| it
        .produce(bomb(Codec::Zstd))
        .await),
    row!("two hundred and fifty times as much, by lz4", "MESSAGE_TOO_LARGE", kafka("NONE"), async |it: &Stage| it
        .produce(bomb(Codec::Lz4))
        .await),
    row!(
        "4 GiB declared by snappy in front of five bytes",
        "INVALID_RECORD",
        kafka("UNKNOWN_SERVER_ERROR"),
        async |it: &Stage| { it.produce(packed(Codec::Snappy, &[0xff, 0xff, 0xff, 0xff, 0x0f])).await }
    ),
    row!(
        "a chunk of -1 bytes in snappy's frames",
        "INVALID_RECORD",
        kafka("UNKNOWN_SERVER_ERROR"),
        async |it: &Stage| {
            let framed = [b"\x82SNAPPY\0".as_slice(), &1i32.to_be_bytes(), &1i32.to_be_bytes(), &[0xff; 4]].concat();
            it.produce(packed(Codec::Snappy, &framed)).await
        }
    ),
    row!("zstd with a window of 2 GiB", "INVALID_RECORD", kafka("UNKNOWN_SERVER_ERROR"), async |it: &Stage| {
        it.produce(packed(Codec::Zstd, &[0x28, 0xb5, 0x2f, 0xfd, 0, 0xa8, 1, 0, 0])).await
    }),
    row!("a batch larger than the topic takes", "MESSAGE_TOO_LARGE", async |it: &Stage| {
        let mut builder = BatchBuilder::new(0);
        builder.append(1, None, Some(&vec![7; 2 << 20]), &[]);
        it.produce(builder.build().expect("a batch")).await
    }),
];

/// A valid batch of three records.
pub fn good() -> Bytes {
    let mut builder = BatchBuilder::new(0);
    for value in ["a", "b", "c"] {
        builder.append(1_700_000_000_000, None, Some(value.as_bytes()), &[]);
    }
    builder.build().expect("a batch")
}

/// The same with changed bytes at a position that the CRC does not cover.
fn raw(at: usize, bytes: &[u8]) -> Bytes {
    let mut batch = good().to_vec();
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    batch.into()
}

/// The same at a position that the CRC covers, with a valid CRC.
fn changed(at: usize, bytes: &[u8]) -> Bytes {
    seal(raw(at, bytes).to_vec())
}

fn counted(count: i32, last_offset_delta: i32) -> Bytes {
    let mut batch = raw(COUNT, &count.to_be_bytes()).to_vec();
    batch[LAST_OFFSET_DELTA..LAST_OFFSET_DELTA + 4].copy_from_slice(&last_offset_delta.to_be_bytes());
    seal(batch)
}

/// A batch with a single record, given as its bytes.
fn record(bytes: &[u8]) -> Bytes {
    batch_of(1, 0, Codec::None, bytes)
}

/// A batch with what claims to be a single record, compressed.
pub fn packed(codec: Codec, bytes: &[u8]) -> Bytes {
    batch_of(1, 0, codec, bytes)
}

/// A batch with this record count in its header, this body, and a valid CRC.
pub fn batch_of(count: i32, last_offset_delta: i32, codec: Codec, body: &[u8]) -> Bytes {
    let mut batch = [&counted(count, last_offset_delta)[..HEADER_LENGTH], body].concat();
    let length = (batch.len() - LOG_OVERHEAD) as i32;
    batch[LENGTH..LENGTH + 4].copy_from_slice(&length.to_be_bytes());
    batch[ATTRIBUTES] = codec.id();
    seal(batch)
}

/// Sets the correct CRC of a batch.
pub fn seal(mut batch: Vec<u8>) -> Bytes {
    let (head, body) = batch.split_first_chunk_mut::<HEADER_LENGTH>().expect("a header");
    let mut header = Header::from_bytes(*head);
    header.seal(body);
    *head = *header.as_bytes();
    batch.into()
}

/// A good batch of an idempotent producer.
fn by(producer: i64, epoch: i16, sequence: i32) -> Bytes {
    with_producer(&good(), producer, epoch, sequence).expect("a batch")
}

/// 128 MiB of zeros, which take a few hundred kilobytes.
pub fn bomb(codec: Codec) -> Bytes {
    let mut builder = BatchBuilder::new(0).compression(Compression::new(codec));
    builder.append(1, None, Some(&vec![0; 128 << 20]), &[]);
    builder.build().expect("a batch")
}
