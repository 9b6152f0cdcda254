//! ListTransactions (66), versions 0–2: the transactional ids that this node coordinates (KIP-664).
//!
//! Behaviour: names of states that there are not are told back. While a coordinator is loading, COORDINATOR_LOAD_IN_PROGRESS
//! instead of half a list. Version notes: 1+ only those open for longer (KIP-994); 2+ only those whose whole id matches a
//! regular expression (KIP-1152). Authorization: Describe on each transactional id; others are left out.

use std::collections::BTreeSet;

use regex::{Regex, RegexBuilder};
use security::{Operation, Resource};
use transactions::{Answer, Command, ListTransactions, TransactionState as State};
use types::{ErrorCode, Str};
use wire::list_transactions_response::TransactionState;
use wire::{ListTransactionsRequest, ListTransactionsResponse};

use crate::router::Context;

/// The most memory that a client's expression may take, in bytes.
const PATTERN_BYTES: usize = 1024 * 1024;
/// That limit holds for what it is made into. Before, each `\w` takes six kilobytes.
const PATTERN_LENGTH: usize = 1024;

pub(crate) async fn handle(context: Context, request: ListTransactionsRequest) -> ListTransactionsResponse {
    let pattern = match pattern(request.transactional_id_pattern.as_deref()) {
        Ok(pattern) => pattern,
        Err(code) => return ListTransactionsResponse { error_code: code.code(), ..Default::default() },
    };
    let (known, unknown): (Vec<Str>, Vec<Str>) =
        request.state_filters.into_iter().partition(|name| State::from_name(name).is_some());
    let filtered = !known.is_empty() || !unknown.is_empty();
    let states: BTreeSet<State> = known.iter().filter_map(|name| State::from_name(name)).collect();
    let command = Command::List(ListTransactions {
        states: filtered.then_some(states),
        producer_ids: request.producer_id_filters.into_iter().collect(),
        longer_than_ms: (request.duration_filter >= 0).then_some(request.duration_filter),
    });
    let (answers, loading) = context.node.transactions.ask_all(command).await;
    if loading {
        let error_code = ErrorCode::CoordinatorLoadInProgress.code();
        return ListTransactionsResponse { error_code, ..Default::default() };
    }
    let listed = answers.into_iter().filter_map(|answer| match answer {
        Answer::Listed(listed) => listed.ok(),
        _ => None,
    });
    let listed = listed.flatten().filter(|it| {
        pattern.as_ref().is_none_or(|pattern| pattern.is_match(&it.transactional_id))
            && context.allows(Operation::Describe, Resource::transactional_id(&it.transactional_id))
    });
    let transaction_states = listed.map(|it| TransactionState {
        transactional_id: it.transactional_id,
        producer_id: it.producer_id,
        transaction_state: Str::from_static(it.state.name()),
        ..TransactionState::default()
    });
    ListTransactionsResponse {
        unknown_state_filters: unknown,
        transaction_states: transaction_states.collect(),
        ..ListTransactionsResponse::default()
    }
}

/// The expression, which must match the whole id; none where it is empty.
fn pattern(text: Option<&str>) -> Result<Option<Regex>, ErrorCode> {
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(None) };
    if text.len() > PATTERN_LENGTH {
        return Err(ErrorCode::InvalidRegularExpression);
    }
    let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(PATTERN_BYTES).build();
    // Checked alone first: what is put around it must not close a group that it has left open.
    let built = build(text).and_then(|_| build(&format!("^(?:{text})$")));
    built.map(Some).map_err(|_| ErrorCode::InvalidRegularExpression)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_ids() {
        let matches = |text, id| pattern(Some(text)).unwrap().unwrap().is_match(id);
        assert!(matches("pay.*", "payments") && !matches("pay", "payments") && !matches("a|b", "ab"));
        assert!(pattern(None).unwrap().is_none() && pattern(Some("")).unwrap().is_none());
        assert_eq!(pattern(Some(&"a".repeat(2_000))).unwrap_err(), ErrorCode::InvalidRegularExpression);
        assert_eq!(pattern(Some("(")).unwrap_err(), ErrorCode::InvalidRegularExpression);
        assert_eq!(pattern(Some("a)|(b")).unwrap_err(), ErrorCode::InvalidRegularExpression);
        assert_eq!(pattern(Some("(?:a{1000}){1000}")).unwrap_err(), ErrorCode::InvalidRegularExpression);
    }
}
