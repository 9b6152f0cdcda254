//! ListTransactions (66), versions 0–2: the transactional ids that this node coordinates (KIP-664).
//!
//! Behaviour: the response lists unknown state filters. While a coordinator is loading, the request fails with
//! COORDINATOR_LOAD_IN_PROGRESS instead of returning a partial list. Version notes: 1+ only those open for longer
//! (KIP-994); 2+ only those whose whole id matches a regular expression (KIP-1152). Authorization: Describe on each
//! transactional id; others are left out.
//!
//! A crafted expression can take seconds on crafted ids. So expressions are compiled and matched on a blocking thread,
//! one request at a time. One that takes too long fails with INVALID_REGULAR_EXPRESSION.

use std::collections::BTreeSet;
use std::time::Duration;

use regex::{Regex, RegexBuilder};
use request_path::request::Context;
use security::{Operation, Resource};
use transactions::{Answer, Command, ListTransactions, ListedTransaction, TransactionState as State};
use types::{ErrorCode, Str};
use wire::list_transactions_response::TransactionState;
use wire::{ListTransactionsRequest, ListTransactionsResponse};

/// The most memory that a client's expression may take, in bytes.
const PATTERN_BYTES: usize = 1024 * 1024;
/// The limit above applies to the compiled expression. Before compilation each `\w` takes 6 KB, so the length is
/// limited too.
const PATTERN_LENGTH: usize = 1024;
/// Matching stops after this time.
const MATCH_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn handle(context: Context, request: ListTransactionsRequest) -> ListTransactionsResponse {
    let rejected = |code: ErrorCode| ListTransactionsResponse { error_code: code.code(), ..Default::default() };
    // A request with an expression first waits for the node's permit for slow work, which one request has at a time.
    let pattern = match expression(request.transactional_id_pattern) {
        Ok(Some(text)) => Some((text, context.node.memory.work.reserve_blocking_thread().await)),
        Ok(None) => None,
        Err(code) => return rejected(code),
    };

    let (known, unknown): (Vec<Str>, Vec<Str>) =
        request.state_filters.into_iter().partition(|name| State::from_name(name).is_some());
    // A filter with only unknown states matches nothing, whereas no filter matches everything.
    let filtered = !known.is_empty() || !unknown.is_empty();
    let states: BTreeSet<State> = known.iter().filter_map(|name| State::from_name(name)).collect();
    // A negative duration means that there is no such filter.
    let command = Command::List(ListTransactions {
        states: filtered.then_some(states),
        producer_ids: request.producer_id_filters.into_iter().collect(),
        longer_than_ms: (request.duration_filter >= 0).then_some(request.duration_filter),
    });

    // The node runs one coordinator for each partition of `__transaction_state` that it leads. `answers` has their
    // lists, and `loading` says whether any of them is still loading.
    let (answers, loading) = context.node.broker().transactions.ask_all(command).await;
    if loading {
        return rejected(ErrorCode::CoordinatorLoadInProgress);
    }

    let listed = match merge(answers) {
        Ok(listed) => listed,
        Err(code) => return rejected(code),
    };
    let is_visible = |transaction: &ListedTransaction| {
        context.allows(Operation::Describe, Resource::transactional_id(&transaction.transactional_id))
    };
    let mut listed: Vec<ListedTransaction> = listed.into_iter().filter(is_visible).collect();

    if let Some((text, turn)) = pattern {
        let clock = context.node.clock.clone();
        let matched = tasks::blocking(move || {
            // The permit moves to the blocking thread, so that it is held until the matching ends.
            let _turn = turn;
            let until = clock.monotonic() + MATCH_TIMEOUT;
            matching(&text, listed, || clock.monotonic() > until)
        });
        match matched.await {
            Ok(Some(matched)) => listed = matched,
            Ok(None) => return rejected(ErrorCode::InvalidRegularExpression),
            // The blocking task has panicked or was cancelled.
            Err(_) => return rejected(ErrorCode::UnknownServerError),
        }
    }

    let transaction_states = listed.into_iter().map(|listed| TransactionState {
        transactional_id: listed.transactional_id,
        producer_id: listed.producer_id,
        transaction_state: Str::from_static(listed.state.name()),
        ..TransactionState::default()
    });
    ListTransactionsResponse {
        unknown_state_filters: unknown,
        transaction_states: transaction_states.collect(),
        ..ListTransactionsResponse::default()
    }
}

/// The transactions of all coordinators. One that has failed fails the request, because the list would lack some.
fn merge(answers: Vec<Answer>) -> Result<Vec<ListedTransaction>, ErrorCode> {
    let mut all = Vec::new();
    for answer in answers {
        let Answer::Listed(listed) = answer else { return Err(ErrorCode::UnknownServerError) };
        all.extend(listed?);
    }
    Ok(all)
}

/// Returns the request's expression, or `None` if it is empty.
fn expression(text: Option<Str>) -> Result<Option<Str>, ErrorCode> {
    match text.filter(|text| !text.is_empty()) {
        Some(text) if text.len() > PATTERN_LENGTH => Err(ErrorCode::InvalidRegularExpression),
        text => Ok(text),
    }
}

/// Returns the transactions whose id matches; `None` if the expression is invalid or the time is up.
fn matching(text: &str, listed: Vec<ListedTransaction>, is_late: impl Fn() -> bool) -> Option<Vec<ListedTransaction>> {
    let pattern = pattern(text)?;
    let mut matched = Vec::new();
    for transaction in listed {
        if is_late() {
            return None;
        }
        if pattern.is_match(&transaction.transactional_id) {
            matched.push(transaction);
        }
    }
    Some(matched)
}

/// The expression, which must match the whole id.
fn pattern(text: &str) -> Option<Regex> {
    let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(PATTERN_BYTES).build().ok();
    // Compile it alone first, so that the wrapper cannot close a group that the expression leaves open.
    build(text).and_then(|_| build(&format!("^(?:{text})$")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_ids() {
        let matches = |text, id| pattern(text).unwrap().is_match(id);
        assert!(matches("pay.*", "payments") && !matches("pay", "payments") && !matches("a|b", "ab"));
        assert_eq!((expression(None), expression(Some(Str::EMPTY))), (Ok(None), Ok(None)));
        assert_eq!(expression(Some("a".repeat(2_000).into())), Err(ErrorCode::InvalidRegularExpression));
        for text in ["(", "a)|(b", "(?:a{1000}){1000}"] {
            assert!(pattern(text).is_none(), "{text}");
        }
    }

    #[test]
    fn timeout_returns_no_partial_list() {
        let one = |id: &str| ListedTransaction { transactional_id: id.into(), producer_id: 0, state: State::Empty };
        assert_eq!(matching("a", vec![one("a"), one("b")], || false), Some(vec![one("a")]));
        assert_eq!(matching("a", vec![one("a"), one("b")], || true), None);
    }

    #[test]
    fn failure_of_one_coordinator_fails_the_list() {
        let answers = vec![Answer::Listed(Ok(Vec::new())), Answer::Listed(Err(ErrorCode::CoordinatorNotAvailable))];
        assert_eq!(merge(answers).err(), Some(ErrorCode::CoordinatorNotAvailable));
    }
}
