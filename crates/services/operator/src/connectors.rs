//! Reports a connector's state, and restarts it after a failure if `autoRestart` asks for that.

use jiff::Timestamp;
use manifests::{ConnectClient, Connector, Scrubber};
use serde_json::{Value, json};
use tracing::info;
use vltava_client::JobState;

use crate::kubernetes::text;
use crate::status::{Failure, Outcome, Verdict};

/// Reads a connector's state from Connect after its KafkaConnector resource has been applied, and restarts what has
/// failed if `autoRestart` allows that. `old` is the resource's status, and `outcome` collects the fields to change in
/// it. Fails if Connect cannot be reached, or if the connector or one of its tasks has failed, even if that is
/// restarted.
pub(crate) async fn observe(
    connect: &ConnectClient,
    name: &str,
    connector: &Connector,
    old: &Value,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let Some(mut state) = connect.status(name).await.map_err(|problem| Failure::of_cluster(&problem))? else {
        outcome.verdict = Verdict::InProgress(Failure::new("Starting", "no worker has started the connector yet"));
        return Ok(());
    };
    // A stack trace can quote the configuration's secrets, and the status is visible to every reader of the resource.
    scrub_traces(&mut state, &Scrubber::new(&connector.config));
    let failure = failure_of(&state);
    let configured = connector.config.get("tasks.max").and_then(|text| text.parse::<usize>().ok());
    outcome.set("tasksMax", configured.or(state["tasks"].as_array().map(Vec::len)));
    outcome.set("connectorStatus", state);

    let now = crate::now();
    let count = old["autoRestart"]["count"].as_u64().unwrap_or(0);
    let has_waited = has_waited(&old["autoRestart"], now);
    match (&connector.auto_restart, &failure) {
        (Some(limit), Some(_)) if has_waited && limit.max_restarts.is_none_or(|max| count < max.into()) => {
            connect.restart_failed(name).await.map_err(|problem| Failure::of_cluster(&problem))?;
            info!("restarted the failed connector {name}");
            // The format `.0` omits the fractions of a second.
            outcome.set("autoRestart", json!({ "count": count + 1, "lastRestartTimestamp": format!("{now:.0}") }));
        }
        // Nothing has failed, and the back-off since the last restart is over, so the count starts again. A null
        // removes the field from the status.
        (Some(_), None) if has_waited => outcome.set("autoRestart", Value::Null),
        // The old count stays: the back-off is not over, or the limit on restarts is reached.
        (Some(_), _) => {}
        (None, _) => outcome.set("autoRestart", Value::Null),
    }
    failure.map_or(Ok(()), Err)
}

/// Hides the secrets in the stack traces of the connector and of its tasks.
fn scrub_traces(state: &mut Value, scrubber: &Scrubber) {
    let scrub = |part: &mut Value| {
        if let Some(Value::String(trace)) = part.get_mut("trace") {
            *trace = scrubber.scrub(trace);
        }
    };
    if let Some(connector) = state.get_mut("connector") {
        scrub(connector);
    }
    for task in state.get_mut("tasks").and_then(Value::as_array_mut).into_iter().flatten() {
        scrub(task);
    }
}

/// The first failure in Connect's status, of the connector or else of a task, with the first line of its trace.
fn failure_of(state: &Value) -> Option<Failure> {
    let mut parts = [&state["connector"]].into_iter().chain(state["tasks"].as_array().into_iter().flatten());
    let failed = parts.find(|part| part["state"] == JobState::Failed.as_str())?;
    let what = failed["id"].as_u64().map_or_else(|| "the connector".to_owned(), |id| format!("task {id}"));
    let cause = text(&failed["trace"]).lines().next().unwrap_or("see status.connectorStatus");
    Some(Failure::new("ConnectorFailed", format!("{what} has failed: {cause}")))
}

/// Whether Strimzi's back-off since the last restart is over: 0, 2, 6, 12, … minutes, and at most 60.
fn has_waited(restarts: &Value, now: Timestamp) -> bool {
    // From 8 restarts on, the back-off is at its maximum, so the clamp only prevents an overflow.
    let count = restarts["count"].as_i64().unwrap_or(0).clamp(0, 8);
    // Without an earlier restart, the time is 0, so the back-off is over.
    let last = text(&restarts["lastRestartTimestamp"]).parse().map_or(0, Timestamp::as_second);
    now.as_second() - last >= (count * count + count).min(60) * 60
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarts_back_off_as_in_strimzi() {
        for (count, minutes) in [(1, 2), (2, 6), (3, 12), (7, 56), (8, 60), (i64::MAX, 60)] {
            let restarts = json!({ "count": count, "lastRestartTimestamp": "1970-01-01T00:00:00.5Z" });
            let after = |seconds| has_waited(&restarts, Timestamp::from_second(seconds).unwrap());
            assert!(!after(minutes * 60 - 1) && after(minutes * 60), "{count}");
        }
        assert!(has_waited(&Value::Null, Timestamp::UNIX_EPOCH));
    }
}
