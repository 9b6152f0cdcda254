//! Stream transformation: rejects empty orders, and splits the others into line items keyed by product.

use serde::{Deserialize, Serialize};
use vltava_streams::Topology;
use vltava_streams::codec::{Json, Str};

use crate::generator::Generator;
use crate::runner::Demo;

pub const DEMO: Demo = Demo {
    name: "transform",
    inputs: &["transform-orders"],
    outputs: &["transform-items", "transform-rejected"],
    topology,
    generate,
    routes: None,
};

/// The key is the order's id.
#[derive(Clone, Serialize, Deserialize)]
struct Order {
    email: String,
    /// Each product with its quantity.
    items: Vec<(String, u32)>,
}

/// The key is the product.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Item {
    order: String,
    quantity: u32,
}

fn topology() -> Topology {
    let topology = Topology::new("demo-transform");
    let orders = topology.stream::<String, Order>("transform-orders", Str, Json);
    let (empty, valid) = orders.branch(|_, order| order.items.is_empty());
    empty.map_values(|order| format!("{} ordered nothing", order.email)).to("transform-rejected", Str, Str);
    valid
        .flat_map(|id, order, items| {
            for (product, quantity) in &order.items {
                items.emit(product.to_lowercase(), Item { order: id.clone(), quantity: *quantity });
            }
        })
        .to("transform-items", Str, Json);
    topology
}

fn generate(data: &mut Generator) {
    if !data.ticks.is_multiple_of(5) {
        return;
    }
    let item = |_| (data.pick(&["Tea", "COFFEE", "cocoa"]).to_owned(), 1 + data.below(5));
    let items = (0..data.ticks / 5 % 4).map(item).collect();
    let order = Order { email: format!("user{}@example.com", data.below(100)), items };
    data.send_json("transform-orders", &format!("order-{}", data.ticks / 5), &order);
}

#[cfg(test)]
mod tests {
    use vltava_streams::testing::{TestDriver, TestTopic};

    use super::*;

    #[test]
    fn orders_are_split_into_items_or_rejected() {
        let mut driver = TestDriver::new(&topology()).unwrap();
        let orders = TestTopic::new("transform-orders", Str, Str);
        driver.send(&orders, "o1", r#"{"email": "a@example.com", "items": [["Tea", 2], ["COCOA", 1]]}"#, 1).unwrap();
        driver.send(&orders, "o2", r#"{"email": "b@example.com", "items": []}"#, 2).unwrap();

        let items = driver.read(&TestTopic::<String, Item>::new("transform-items", Str, Json)).unwrap();
        let item = |product: &str, quantity| (product.to_owned(), Item { order: "o1".to_owned(), quantity }, 1);
        assert_eq!(items, [item("tea", 2), item("cocoa", 1)]);
        let rejected = driver.read(&TestTopic::new("transform-rejected", Str, Str)).unwrap();
        assert_eq!(rejected, [("o2".to_owned(), "b@example.com ordered nothing".to_owned(), 2)]);
    }
}
