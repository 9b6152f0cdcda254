//! The six uses: their topics, their standing queries, and the records of one tick.
//!
//! The topics without a schema are the input of the Streams demos in `crates/streams/streams/examples/demos` and
//! `python/examples/demos.py`, so their names and fields must stay as they are.

use formats::schema::SchemaType;
use serde_json::json;
#[cfg(feature = "sql")]
use topic_sql::demo::{self, Standing};

use super::generator::Generator;

/// The topic of payments to review, which the demo's workers consume as a queue.
pub(super) const QUEUE: &str = "fraud-reviews";
pub(super) const DEAD_LETTERS: &str = "dlq.fraud-reviews";
/// The queue's workers reject the payments of this card.
pub(super) const UNKNOWN_CARD: &str = "9999";

pub(super) struct Use {
    pub(super) name: &'static str,
    pub(super) topics: &'static [Topic],
    /// Produces the records of one tick, of which a second has five. In it, `send` takes a topic, a key and a value,
    /// `every(n)` is true in every n-th tick, starting with the first, and `below(n)` and `pick` choose at random.
    pub(super) generate: fn(&mut Generator),
}

pub(super) struct Topic {
    pub(super) name: &'static str,
    /// What its records are, for the user.
    pub(super) records: &'static str,
    pub(super) kind: Kind,
    pub(super) schema: Option<(SchemaType, &'static str)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Events,
    /// Compacted.
    Table,
    /// Written by the broker.
    DeadLetters,
    /// Written by a standing query.
    #[cfg(feature = "sql")]
    Results(&'static Standing),
}

impl Topic {
    /// Whether it has a schema, or is computed from a topic that has one.
    pub(super) fn needs_registry(&self) -> bool {
        #[cfg(feature = "sql")]
        if let Kind::Results(standing) = self.kind {
            return topics().any(|topic| topic.schema.is_some() && standing.text.contains(topic.name));
        }
        self.schema.is_some()
    }
}

#[cfg(feature = "sql")]
const fn results(name: &'static str, records: &'static str, standing: &'static Standing) -> Topic {
    Topic { name, records, kind: Kind::Results(standing), schema: None }
}

const fn events(name: &'static str, records: &'static str) -> Topic {
    Topic { name, records, kind: Kind::Events, schema: None }
}

const REFUND: &str = r#"{"title": "Refund", "type": "object", "additionalProperties": false,
  "properties": {"product": {"type": "string"}, "cents": {"type": "integer"}, "reason": {"type": "string"}},
  "required": ["product", "cents"]}"#;
const SEARCH: &str = r#"syntax = "proto3";
package demo;
message Search {
  string query = 1;
  int32 results = 2;
}"#;
const READING: &str = r#"{"type": "record", "name": "Reading", "namespace": "demo", "fields": [
  {"name": "celsius", "type": "double"}, {"name": "battery_percent", "type": "int"}]}"#;

/// The demo's own node runs the query for this topic as a connector.
#[cfg(feature = "sql")]
pub(super) const CONNECTOR_TOPIC: &str = "analytics-revenue";

pub(super) static USES: [Use; 6] = [
    Use {
        name: "Log aggregation",
        topics: &[
            events("logs-frontend", "lines of text, by service"),
            events("logs-backend", "lines of text, by service"),
            #[cfg(feature = "sql")]
            results("logs-error-counts", "result: errors by service", &demo::ERRORS),
        ],
        generate: logs,
    },
    Use {
        name: "Real-time analytics",
        topics: &[
            events("analytics-sales", "JSON, by shop"),
            Topic { schema: Some((SchemaType::Json, REFUND)), ..events("analytics-refunds", "JSON Schema, by shop") },
            events("transform-orders", "JSON, by order"),
            #[cfg(feature = "sql")]
            results(CONNECTOR_TOPIC, "result: revenue by shop", &demo::REVENUE),
        ],
        generate: analytics,
    },
    Use {
        name: "Metrics and alerts",
        topics: &[
            events("alerts-samples", "JSON, by host"),
            #[cfg(feature = "sql")]
            results("alerts-cpu", "result: an alert fires or ends", &demo::CPU),
        ],
        generate: metrics,
    },
    Use {
        name: "Activity tracking",
        topics: &[
            events("sessions-clicks", "pages, by user"),
            Topic { schema: Some((SchemaType::Protobuf, SEARCH)), ..events("sessions-searches", "Protobuf, by user") },
            #[cfg(feature = "sql")]
            results("sessions-funnel", "result: visitors, carts, checkouts", &demo::FUNNEL),
        ],
        generate: activity,
    },
    Use {
        name: "Fraud detection",
        topics: &[
            events("fraud-payments", "JSON, by card"),
            events("fraud-withdrawals", "JSON, by card"),
            Topic { kind: Kind::Table, ..events("fraud-holders", "names, by card; compacted") },
            events(QUEUE, "a queue of large payments"),
            Topic { kind: Kind::DeadLetters, ..events(DEAD_LETTERS, "the queue's dead letters") },
            #[cfg(feature = "sql")]
            results("fraud-alerts", "result: a card in two countries", &demo::FRAUD),
        ],
        generate: fraud,
    },
    Use {
        name: "IoT",
        topics: &[
            Topic { schema: Some((SchemaType::Avro, READING)), ..events("iot-readings", "Avro, by sensor") },
            Topic { kind: Kind::Table, ..events("iot-devices", "JSON, by sensor; compacted") },
            #[cfg(feature = "sql")]
            results("iot-too-warm", "result: a fridge that is too warm", &demo::FRIDGE),
        ],
        generate: iot,
    },
];

pub(super) fn topics() -> impl Iterator<Item = &'static Topic> {
    USES.iter().flat_map(|case| case.topics)
}

/// Two log lines in each tick, of which 5% are errors and 10% warnings.
fn logs(data: &mut Generator) {
    let frontend = data.pick(&["web", "mobile", "admin", "cdn", "kiosk"]);
    let backend = data.pick(&["cart", "billing", "search", "mail"]);
    for (topic, service) in [("logs-frontend", frontend), ("logs-backend", backend)] {
        let request = data.ticks;
        let line = match data.below(20) {
            0 => format!("ERROR request {request} timed out"),
            1 | 2 => format!("WARN request {request} was retried"),
            _ => format!("INFO request {request} took {} ms", data.below(200)),
        };
        data.send(topic, service, line);
    }
}

/// A sale in each tick, a refund every five seconds, and an order every two.
fn analytics(data: &mut Generator) {
    let (product, cents) = data.pick(&[("tea", 250), ("coffee", 320), ("cocoa", 290), ("juice", 410)]);
    let shop = data.pick(&["prague", "brno", "ostrava", "plzen"]);
    data.send("analytics-sales", shop, json!({ "product": product, "cents": cents }).to_string());

    if data.every(25) {
        let refund =
            json!({ "product": product, "cents": cents, "reason": data.pick(&["cold", "late", "wrong size"]) });
        data.send("analytics-refunds", shop, refund.to_string());
    }
    if data.every(10) {
        let items: Vec<_> =
            (0..data.below(4)).map(|_| json!([data.pick(&["Tea", "Cocoa"]), 1 + data.below(5)])).collect();
        let order = json!({ "email": format!("user{}@example.com", data.below(100)), "items": items });
        data.send("transform-orders", &format!("order-{}", data.now_ms), order.to_string());
    }
}

/// The database is above the alerts' limit of 80% for 15 seconds of every 30.
fn metrics(data: &mut Generator) {
    // 150 ticks are 30 seconds.
    let database = if data.ticks % 150 < 75 { 86 } else { 40 };
    let (host, base) = [("web-1", 20), ("web-2", 50), ("db-1", database)][(data.ticks % 3) as usize];
    let sample = json!({ "measured_at": data.now_ms, "percent": base + data.below(14) });
    data.send("alerts-samples", host, sample.to_string());
}

/// A visit takes four ticks, and many end before the checkout.
fn activity(data: &mut Generator) {
    // How many of the four pages each visit reaches.
    const PAGES_OF_VISITS: [u64; 7] = [4, 2, 3, 1, 2, 4, 3];

    let visit = data.ticks / 4;
    let step = data.ticks % 4;
    let user = format!("user-{}", visit % 100);
    if step < PAGES_OF_VISITS[(visit % 7) as usize] {
        let page = ["/", data.pick(&["/tea", "/coffee"]), "/cart", "/checkout"][step as usize];
        data.send("sessions-clicks", &user, page.to_owned());
    }
    if data.every(8) {
        data.send("sessions-clicks", &user, "/search".to_owned());
        let search = json!({ "query": data.pick(&["green tea", "espresso", "gift card"]), "results": data.below(30) });
        data.send("sessions-searches", &user, search.to_string());
    }
}

/// Every ten seconds, a card that has just paid at home withdraws cash abroad, which the fraud query detects.
fn fraud(data: &mut Generator) {
    const CARDS: [(&str, &str); 4] = [("4001", "Ada"), ("4002", "Bela"), ("4003", "Cyril"), ("4004", "Dana")];

    if data.ticks == 0 {
        for (card, holder) in CARDS.iter() {
            data.send("fraud-holders", card, (*holder).to_owned());
        }
    }
    // A payment every second.
    if !data.every(5) {
        return;
    }

    let (card, _) = data.pick(&CARDS);
    let cents = 100 * (1 + data.below(200));
    let payment = json!({ "country": "CZ", "cents": cents }).to_string();
    data.send("fraud-payments", card, payment.clone());

    // The queue gets the payments above 10,000 cents. Once a minute, it instead gets one that its workers reject,
    // which becomes a dead letter.
    if data.every(300) {
        data.send(QUEUE, UNKNOWN_CARD, payment);
    } else if cents > 10_000 {
        data.send(QUEUE, card, payment);
    }
    // There is a withdrawal every five seconds, and every second one is abroad.
    if data.every(25) {
        let country = if data.every(50) { data.pick(&["AU", "BR", "CA"]) } else { "CZ" };
        data.send("fraud-withdrawals", card, json!({ "country": country, "cents": 5_000 }).to_string());
    }
}

/// The door of one fridge is open for a few seconds of every minute.
fn iot(data: &mut Generator) {
    const SENSORS: [(&str, &str); 4] =
        [("fridge-1", "prague"), ("fridge-2", "prague"), ("fridge-3", "brno"), ("fridge-4", "ostrava")];

    let index = (data.ticks % 4) as usize;
    let (sensor, shop) = SENSORS[index];
    let is_open = sensor == "fridge-3" && data.ticks % 300 < 25;
    let tenths = data.below(20) + if is_open { 100 } else { 30 };
    let reading = json!({ "celsius": tenths as f64 / 10.0, "battery_percent": 95 - 20 * index });
    data.send("iot-readings", sensor, reading.to_string());

    // Once a minute, four ticks in a row update each of the four sensors.
    if data.ticks % 300 < 4 {
        data.send("iot-devices", sensor, json!({ "shop": shop, "last_seen": data.now_ms }).to_string());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use runtime::Random;

    use super::*;

    #[test]
    fn first_tick_writes_exactly_the_declared_topics() {
        let records = Generator::new(Random::seeded(1)).tick(0);
        let written: BTreeSet<&str> = records.iter().map(|record| record.topic).collect();
        let declared =
            topics().filter(|topic| matches!(topic.kind, Kind::Events | Kind::Table)).map(|topic| topic.name);
        assert_eq!(written, declared.collect());
    }
}
