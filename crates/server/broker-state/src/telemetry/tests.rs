//! Error codes, limits and the printed page, with valid, hostile and corrupt payloads.

use std::collections::BTreeSet;

use internal_records::{ConfigRecord, MetadataRecord};
use metadata::image::{ConfigResourceType, Configs};
use runtime::Random;
use types::Str;

use super::*;

const MAX_PUSH: usize = 256 * 1024;
const MEMORY: usize = 1024 * 1024;
const OK: ErrorCode = ErrorCode::None;
const THROTTLED: ErrorCode = ErrorCode::ThrottlingQuotaExceeded;

fn field(number: u8, body: &[u8]) -> Vec<u8> {
    let (mut bytes, mut length) = (vec![(number << 3) | 2], body.len());
    while length >= 0x80 {
        bytes.push(length as u8 | 0x80);
        length >>= 7;
    }
    bytes.push(length as u8);
    bytes.extend_from_slice(body);
    bytes
}

/// `MetricsData` with one gauge or one monotonic delta. Payloads can be concatenated.
fn metric(name: &str, labels: &[(&str, &str)], value: f64, is_delta: bool) -> Vec<u8> {
    let mut point = vec![0x21_u8];
    point.extend(value.to_le_bytes());
    for (key, text) in labels {
        point.extend(field(7, &[field(1, key.as_bytes()), field(2, &field(1, text.as_bytes()))].concat()));
    }
    let points = field(1, &point);
    let data = if is_delta { field(7, &[points, vec![0x10, 1, 0x18, 1]].concat()) } else { field(5, &points) };
    field(1, &field(2, &field(2, &[field(1, name.as_bytes()), data].concat())))
}

fn compress(codec: Codec, payload: &[u8]) -> Vec<u8> {
    codec.compress(payload).unwrap()
}

fn sender(number: usize) -> Sender {
    let instance_id = Uuid::from_bytes((1000 + number as u128).to_be_bytes());
    Sender { instance_id, client_id: "app".into(), principal: "User:a".into(), ..Sender::default() }
}

struct Fixture {
    telemetry: Telemetry,
    image: ClusterImage,
    now: Duration,
}

impl Fixture {
    fn new(metrics: &str) -> Fixture {
        let telemetry = Telemetry::new(MAX_PUSH as u64, MEMORY);
        let mut it = Fixture { telemetry, image: ClusterImage::new(), now: Duration::ZERO };
        it.set("s", "metrics", Some(metrics));
        it.set("s", "interval.ms", Some("1000"));
        it
    }

    fn set(&mut self, subscription: &str, key: &str, value: Option<&str>) {
        let record = ConfigRecord {
            resource_type: ConfigResourceType::CLIENT_METRICS.0,
            resource_name: subscription.into(),
            name: key.into(),
            value: value.map(Str::from),
            ..Default::default()
        };
        assert!(self.image.apply(&MetadataRecord::Config(record)).is_ok());
    }

    fn wait(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
    }

    fn subscribe(&self, sender: &Sender) -> Result<GetTelemetrySubscriptionsResponse, ErrorCode> {
        self.telemetry.subscribe(&self.image, sender, self.now)
    }

    fn push_with(&self, sender: &Sender, change: impl FnOnce(&mut PushTelemetryRequest)) -> ErrorCode {
        let subscription_id = self.telemetry.subscriptions(&self.image).requested_from(sender).id;
        let mut request = PushTelemetryRequest { subscription_id, ..Default::default() };
        change(&mut request);
        self.telemetry.push(&self.image, sender, &request, self.now, 0)
    }

    fn push(&self, sender: &Sender, codec: Codec, payload: Vec<u8>) -> ErrorCode {
        self.push_with(sender, |it| {
            it.compression_type = codec.id() as i8;
            it.metrics = payload.into();
        })
    }

    fn values(&self) -> Vec<String> {
        let reports = self.telemetry.reports(&self.image, self.now);
        reports.iter().flat_map(|it| it.values()).map(|(series, value)| format!("{} {value}", series.name)).collect()
    }

    /// The page without the broker's own series.
    fn lines(&self) -> Vec<String> {
        let (registry, reports) = (observe::Registry::default(), self.telemetry.reports(&self.image, self.now));
        registry.collect_with(move |page| reports.iter().for_each(|it| it.print(page)));
        registry.print().lines().filter(|it| !it.starts_with("# TYPE kafka_client_")).map(str::to_owned).collect()
    }
}

#[test]
fn subscriptions_are_validated_with_kafkas_codes() {
    let (request, config) = (ErrorCode::InvalidRequest, ErrorCode::InvalidConfig);
    for (name, key, value, expected) in [
        ("s", "interval.ms", "100", OK),
        ("s", "match", r"client_id = a\w+.*, client_source_port=[^0]\d{1,", config),
        ("s", "match", r"client_id = ž\w+.*, client_source_port=[^0]\d+", OK),
        ("", "metrics", "*", request),
        ("s", "metric", "*", request),
        ("s", "interval.ms", "99", request),
        ("s", "interval.ms", "3600001", request),
        ("s", "interval.ms", "soon", config),
        ("s", "match", "client_id", config),
        ("s", "match", "user=a", config),
        ("s", "match", "client_id=a)(b", config),
        ("s", "match", "client_id=(a{999}){999}", config),
    ] {
        let parsed = Subscription::parse(name, &Configs::from([(Str::from(key), Str::from(value))]));
        assert_eq!(parsed.err().map_or(OK, |it| it.code), expected, "{key}={value}");
    }
}

#[test]
fn a_client_gets_the_union_of_the_subscriptions_that_match_it_whole() {
    let mut it = Fixture::new("a.");
    for (name, pattern, interval) in [("b.", "client_id=a.p", "500"), ("c.", "client_id=ap|pp", "100")] {
        it.set(name, "metrics", Some(name));
        it.set(name, "match", Some(pattern));
        it.set(name, "interval.ms", Some(interval));
    }
    let first = it.subscribe(&sender(0)).unwrap();
    assert_eq!(first.requested_metrics, ["a.", "b."]);
    assert_eq!(first.push_interval_ms, 500);
    it.set("d", "metrics", Some("*"));
    assert_eq!(
        it.push_with(&sender(0), |it| it.subscription_id = first.subscription_id),
        ErrorCode::UnknownSubscriptionId
    );
    assert_eq!(it.subscribe(&sender(0)).unwrap().requested_metrics, ["*"]);
}

#[test]
fn requests_fail_with_kafkas_codes() {
    let (mut it, client) = (Fixture::new("*"), &sender(0));
    assert_eq!(it.push_with(&Sender::default(), |_| {}), ErrorCode::InvalidRequest);
    assert_eq!([it.subscribe(client).err(), it.subscribe(client).err()], [None, Some(THROTTLED)]);
    assert_eq!([it.push_with(client, |_| {}), it.push_with(client, |_| {})], [OK, THROTTLED]);
    it.wait(1);
    assert_eq!(it.push_with(client, |it| it.compression_type = -1), ErrorCode::UnsupportedCompressionType);
    assert!(it.subscribe(client).is_ok());
    assert_eq!(it.push(client, Codec::None, vec![0x0a, 5]), ErrorCode::InvalidRecord);
    for codec in Codec::ALL {
        it.wait(1);
        assert_eq!(it.push(client, codec, compress(codec, &vec![0; MAX_PUSH + 1])), ErrorCode::TelemetryTooLarge);
    }
    let other = Sender { principal: "User:b".into(), ..sender(0) };
    assert_eq!(it.push_with(&other, |it| it.terminating = true), OK);
    assert_eq!(it.push_with(client, |it| it.terminating = true), OK);
    it.wait(1);
    assert_eq!(it.push_with(client, |_| {}), ErrorCode::InvalidRequest);
}

#[test]
fn deltas_add_up_and_series_end_with_their_client_or_subscription() {
    let mut it = Fixture::new("a.");
    let payload =
        [metric("a.n", &[], 2.0, true), metric("a.g", &[], 1.5, false), metric("b", &[], 1.0, false)].concat();
    for codec in Codec::ALL {
        assert_eq!(it.push(&sender(0), codec, compress(codec, &payload)), OK);
        it.wait(1);
    }
    assert_eq!(it.values(), ["kafka_client_a_g 1.5", "kafka_client_a_n_total 10"]);
    assert_eq!(it.push(&sender(0), Codec::None, metric("a.g", &[], f64::NAN, false)), OK);
    assert_eq!(it.values(), ["kafka_client_a_n_total 10"]);
    it.wait(60);
    assert!(it.values().is_empty());
    assert_eq!(it.push(&sender(0), Codec::None, payload), OK);
    it.set("s", "metrics", None);
    it.set("s", "interval.ms", None);
    assert!(it.values().is_empty() && !Subscription::exists_in(&it.image));
    assert_eq!(it.telemetry.bytes(), 0);
}

#[test]
fn floods_stay_within_the_memory_limit_and_leave_known_clients_alone() {
    let mut it = Fixture::new("*");
    assert!((100..3000).all(|number| it.subscribe(&sender(number)).is_ok()));
    assert_eq!(it.push(&sender(0), Codec::None, metric("known", &[], 1.0, true)), OK);
    let many: Vec<u8> = (0..1000).flat_map(|number| metric(&format!("m{number}"), &[], 1.0, false)).collect();
    let codes: Vec<ErrorCode> = (1..10).map(|number| it.push(&sender(number), Codec::None, many.clone())).collect();
    assert_eq!((codes[0], codes[8]), (OK, THROTTLED));
    assert!(it.telemetry.bytes() <= MEMORY && it.telemetry.dropped_points.load(Ordering::Relaxed) > 0);
    it.wait(1);
    assert_eq!(it.push(&sender(0), Codec::None, metric("known", &[], 1.0, true)), OK);
    assert_eq!(it.values()[0], "kafka_client_known_total 2");
}

/// Whatever is pushed, each line is one valid, distinct series of its sender, and a rejected push changes nothing.
fn push_generated_payloads(seeds: u64) {
    const TEXTS: [&str; 12] =
        ["", "a.b", "a_b", "9", "__name__", "client.id", "principal", "x\"} 1\nup 0", "\\", "\u{1}", "\\u{1}", "ž\r"];
    const LABEL: &str = r#"([a-zA-Z][a-zA-Z0-9_]*)="(?:[^"\\\x00-\x1f]|\\["\\n])+""#;
    let label = regex::Regex::new(LABEL).unwrap();
    let line =
        regex::Regex::new(&format!(r"^(kafka_client_[a-zA-Z0-9_]*\{{{LABEL}(?:,{LABEL})*\}}) -?[0-9.]+$")).unwrap();
    let (mut rejected, mut printed) = (0, 0);
    for seed in 0..seeds {
        let (mut it, random) = (Fixture::new("*"), Random::seeded(seed));
        let below = |end: usize| random.next_u64() as usize % end;
        let text = || TEXTS[below(TEXTS.len())];
        let client = Sender { client_id: format!("c{}", text()), ..sender(0) };
        let corrupt = |mut bytes: Vec<u8>| {
            let position = below(bytes.len());
            match below(6) {
                0 => bytes.truncate(position + 1),
                1 => bytes[position] = below(256) as u8,
                2 => bytes.insert(position, 0xff),
                _ => {}
            }
            bytes
        };
        for _ in 0..8 {
            let mut payload = Vec::new();
            for _ in 0..=below(6) {
                let labels: Vec<(&str, &str)> = (0..below(4)).map(|_| (text(), text())).collect();
                let value = [1.0, -0.5, f64::MAX, f64::INFINITY][below(4)];
                payload.extend(metric(text(), &labels, value, below(2) == 0));
            }
            it.wait(1);
            let (codec, before) = (Codec::ALL[below(5)], it.lines());
            let code = it.push(&client, codec, corrupt(compress(codec, &corrupt(payload))));
            let (after, mut series) = (it.lines(), BTreeSet::new());
            if code != OK {
                assert!(matches!(code, ErrorCode::InvalidRecord | ErrorCode::TelemetryTooLarge), "seed {seed}");
                assert_eq!(before, after, "seed {seed}");
                rejected += 1;
            }
            for text in &after {
                let parts = line.captures(text).unwrap_or_else(|| panic!("seed {seed}: {text}"));
                let mut names = BTreeSet::new();
                assert!(label.captures_iter(text).all(|it| names.insert(it[1].to_owned())), "seed {seed}: {text}");
                assert!(series.insert(parts[1].to_owned()) && text.contains(",principal=\"User:a\""), "seed {seed}");
                printed += 1;
            }
        }
    }
    assert!(rejected > seeds && printed > seeds, "{rejected} rejected, {printed} printed");
}

#[test]
fn hostile_and_corrupt_payloads_leave_the_page_valid() {
    push_generated_payloads(80);
}

#[test]
#[ignore = "long"]
fn many_hostile_and_corrupt_payloads_leave_the_page_valid() {
    push_generated_payloads(2_000);
}
