//! Real-time analytics: sums the sales of each product, and serves the totals at `GET /totals/{product}`.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use serde::{Deserialize, Serialize};
use vltava_streams::codec::{Json, Str};
use vltava_streams::{BoxError, Streams, Topology};

use crate::generator::Generator;
use crate::runner::Demo;

pub const DEMO: Demo = Demo {
    name: "analytics",
    inputs: &["analytics-sales"],
    outputs: &["analytics-totals"],
    topology,
    generate,
    routes: Some(routes),
};

/// The key is the shop.
#[derive(Clone, Serialize, Deserialize)]
struct Sale {
    product: String,
    cents: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Total {
    sales: u64,
    cents: u64,
}

fn topology() -> Topology {
    let topology = Topology::new("demo-analytics");
    topology
        .stream::<String, Sale>("analytics-sales", Str, Json)
        .group_by(Str, Json, |_, sale| sale.product.clone())
        .aggregate("totals", Json, Total::default, |total, _, sale| {
            total.sales += 1;
            total.cents += u64::from(sale.cents);
        })
        .to("analytics-totals", Str, Json);
    topology
}

fn routes(streams: Streams) -> Router {
    Router::new().route("/totals/{product}", get(get_total)).with_state(streams)
}

async fn get_total(State(streams): State<Streams>, Path(product): Path<String>, uri: Uri) -> Response {
    query(&streams, product, &uri)
        .unwrap_or_else(|error| (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")).into_response())
}

/// Reads the local store, or redirects to the instance that has the product's partition.
fn query(streams: &Streams, product: String, uri: &Uri) -> Result<Response, BoxError> {
    let location = streams.locate_key("totals", &product)?;
    if !location.is_local {
        let server = location.active.ok_or("the group is rebalancing; retry")?;
        return Ok(Redirect::temporary(&format!("http://{server}{}", uri.path())).into_response());
    }
    Ok(match streams.stores().key_value::<String, Total>("totals")?.get(&product)? {
        Some(total) => ([("content-type", "application/json")], serde_json::to_string(&total)? + "\n").into_response(),
        None => (StatusCode::NOT_FOUND, "the product has no sales\n").into_response(),
    })
}

fn generate(data: &mut Generator) {
    let (product, cents) = data.pick(&[("tea", 250), ("coffee", 320), ("cocoa", 290), ("juice", 410)]);
    let shop = data.pick(&["prague", "brno", "ostrava"]);
    data.send_json("analytics-sales", shop, &Sale { product: product.to_owned(), cents });
}

#[cfg(test)]
mod tests {
    use vltava_streams::testing::{TestDriver, TestTopic};

    use super::*;

    #[test]
    fn totals_include_the_sales_of_all_shops() {
        let mut driver = TestDriver::new(&topology()).unwrap();
        let sales = TestTopic::<String, Sale>::new("analytics-sales", Str, Json);
        for (shop, product, cents) in [("prague", "tea", 250), ("brno", "tea", 200), ("brno", "juice", 410)] {
            driver.send(&sales, shop, Sale { product: product.to_owned(), cents }, 0).unwrap();
        }

        let totals = driver.stores().key_value::<String, Total>("totals").unwrap().all().unwrap();
        let total = |product: &str, sales, cents| (product.to_owned(), Total { sales, cents });
        assert_eq!(totals, [total("juice", 1, 410), total("tea", 2, 450)]);
    }
}
