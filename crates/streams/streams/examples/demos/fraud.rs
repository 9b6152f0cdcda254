//! Card fraud detection: reports a card that pays in one country and withdraws cash in another within five seconds.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use vltava_streams::codec::{Json, Str};
use vltava_streams::{JoinWindows, StreamJoin, Topology};

use crate::generator::Generator;
use crate::runner::Demo;

/// The key of every topic is the card. The value of `fraud-holders` is the cardholder's name.
pub const DEMO: Demo = Demo {
    name: "fraud",
    inputs: &["fraud-payments", "fraud-withdrawals", "fraud-holders"],
    outputs: &["fraud-suspects"],
    topology,
    generate,
    routes: None,
};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Charge {
    country: String,
    cents: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Suspect {
    holder: Option<String>,
    payment: Charge,
    withdrawal: Charge,
}

fn topology() -> Topology {
    let topology = Topology::new("demo-fraud");
    let payments = topology.stream::<String, Charge>("fraud-payments", Str, Json);
    let withdrawals = topology.stream::<String, Charge>("fraud-withdrawals", Str, Json);
    let holders = topology.table("fraud-holders", "holders", Str, Str);
    let windows = JoinWindows::within(Duration::from_secs(5)).grace(Duration::from_secs(1));
    payments
        .join(&withdrawals, StreamJoin::new("charges", windows, Str, Json, Json), |payment, withdrawal| Suspect {
            holder: None,
            payment: payment.clone(),
            withdrawal: withdrawal.clone(),
        })
        .filter(|_, suspect| suspect.payment.country != suspect.withdrawal.country)
        .left_join_table(&holders, |suspect, holder| Suspect { holder: holder.cloned(), ..suspect.clone() })
        .to("fraud-suspects", Str, Json);
    topology
}

fn generate(data: &mut Generator) {
    const CARDS: [(&str, &str); 4] = [("4001", "Ada"), ("4002", "Bela"), ("4003", "Cyril"), ("4004", "Dana")];
    if data.ticks == 0 {
        for (card, holder) in CARDS {
            data.send_text("fraud-holders", card, holder.to_owned());
        }
    }
    let (topic, country) = match data.ticks % 40 {
        39 => ("fraud-withdrawals", data.pick(&["AU", "BR", "CA"])),
        19 => ("fraud-withdrawals", "CZ"),
        tick if tick.is_multiple_of(5) => ("fraud-payments", "CZ"),
        _ => return,
    };
    let (card, _) = data.pick(&CARDS);
    let charge = Charge { country: country.to_owned(), cents: 100 * (1 + data.below(200)) };
    data.send_json(topic, card, &charge);
}

#[cfg(test)]
mod tests {
    use vltava_streams::testing::{TestDriver, TestTopic};

    use super::*;

    #[test]
    fn only_a_withdrawal_abroad_within_the_window_is_reported() {
        let mut driver = TestDriver::new(&topology()).unwrap();
        let charges = |topic: &str| TestTopic::<String, Charge>::new(topic, Str, Json);
        let charge = |country: &str| Charge { country: country.to_owned(), cents: 500 };
        driver.send(&TestTopic::new("fraud-holders", Str, Str), "4001", "Ada", 0).unwrap();
        driver.send(&charges("fraud-payments"), "4001", charge("CZ"), 1_000).unwrap();
        for (card, country, time) in
            [("4001", "CZ", 2_000), ("4002", "AU", 3_000), ("4001", "BR", 4_000), ("4001", "CA", 7_000)]
        {
            driver.send(&charges("fraud-withdrawals"), card, charge(country), time).unwrap();
        }

        let suspects = driver.read(&TestTopic::<String, Suspect>::new("fraud-suspects", Str, Json)).unwrap();
        let suspect = Suspect { holder: Some("Ada".to_owned()), payment: charge("CZ"), withdrawal: charge("BR") };
        assert_eq!(suspects, [("4001".to_owned(), suspect, 4_000)]);
    }
}
