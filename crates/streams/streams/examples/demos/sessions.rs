//! User activity sessions: summarizes each visit to a site once the user has been inactive for two seconds.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use vltava_streams::codec::{Json, Str};
use vltava_streams::{Topology, Windows};

use crate::generator::Generator;
use crate::runner::Demo;

pub const DEMO: Demo = Demo {
    name: "sessions",
    inputs: &["sessions-clicks"],
    outputs: &["sessions-visits"],
    topology,
    generate,
    routes: None,
};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Visit {
    pages: u64,
    has_purchase: bool,
    duration_ms: i64,
}

fn topology() -> Topology {
    let topology = Topology::new("demo-sessions");
    let sessions =
        Windows::session(Duration::from_secs(2)).grace(Duration::from_secs(1)).close_when_idle(Duration::from_secs(3));
    let add_click = |visit: &mut Visit, _user: &String, page: &String| {
        visit.pages += 1;
        visit.has_purchase |= page == "/checkout";
    };
    let merge = |visit: &mut Visit, _user: &String, other: &Visit| {
        visit.pages += other.pages;
        visit.has_purchase |= other.has_purchase;
    };
    topology
        .stream("sessions-clicks", Str, Str)
        .group_by_key(Str, Str)
        .windowed_by(sessions)
        .aggregate("visits", Json, Visit::default, add_click, merge)
        .updates()
        .map(|session, visit| (session.key.clone(), Visit { duration_ms: session.end - session.start, ..*visit }))
        .to("sessions-visits", Str, Json);
    topology
}

fn generate(data: &mut Generator) {
    let user = format!("user-{}", data.below(20));
    let page = data.pick(&["/", "/search", "/tea", "/coffee", "/cart", "/checkout"]);
    data.send_text("sessions-clicks", &user, page.to_owned());
}

#[cfg(test)]
mod tests {
    use vltava_streams::testing::{TestDriver, TestTopic};

    use super::*;

    #[test]
    fn out_of_order_click_merges_two_sessions() {
        let mut driver = TestDriver::new(&topology()).unwrap();
        let clicks = TestTopic::new("sessions-clicks", Str, Str);
        for (page, timestamp) in [("/", 1_000), ("/checkout", 3_500), ("/cart", 2_800), ("/", 20_000)] {
            driver.send(&clicks, "ada", page, timestamp).unwrap();
        }

        let visits = driver.read(&TestTopic::<String, Visit>::new("sessions-visits", Str, Json)).unwrap();
        assert_eq!(visits, [("ada".to_owned(), Visit { pages: 3, has_purchase: true, duration_ms: 2_500 }, 3_500)]);
    }
}
