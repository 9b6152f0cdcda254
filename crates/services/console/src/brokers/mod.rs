//! The pages of brokers: their state and configuration, and the plans that move replicas between them.

mod broker;
mod plan;
mod preview;
mod run;

use askama::Template;
use serde::Serialize;
use vltava_client::DescribeActivityRequest;

pub(crate) use self::run::{Runs, Status};
use crate::frame::{Context, Outcome, Route, fmt};
use crate::overview::nodes::{self, Node};
use crate::survey::Survey;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/brokers", list),
        Route::get("/brokers/{node}", broker::show),
        Route::change("/brokers/{node}/config", broker::change),
        Route::get("/move-replicas", preview::show),
        Route::change("/move-replicas", preview::start),
    ]
}

#[derive(Serialize, Template)]
#[template(path = "brokers/list.html")]
struct List {
    brokers: Vec<Node>,
}

fn status_request() -> DescribeActivityRequest {
    DescribeActivityRequest { include_status: true, ..DescribeActivityRequest::default() }
}

async fn list(context: Context) -> Outcome {
    let survey = Survey::take(&context, &status_request()).await?;
    survey.report_missing(&context, "replicas and disks");
    context.page("Brokers", &List { brokers: nodes::list(&survey, None) })
}
