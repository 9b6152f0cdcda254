//! `each_error` finds all error codes of a response, and nothing else.

use crate::{CreateTopicsResponse, FetchResponse, Message, create_topics_response, fetch_response};

fn errors_of<M: Message>(message: &M) -> Vec<i16> {
    let mut seen = Vec::new();
    message.each_error(&mut |code| seen.push(code));
    seen
}

#[test]
fn the_code_of_the_request_and_those_of_its_parts_are_seen() {
    let partition = |error_code| fetch_response::Partition { error_code, ..Default::default() };
    let topic = fetch_response::Response { partitions: vec![partition(0), partition(3)], ..Default::default() };
    let response = FetchResponse { error_code: 70, responses: vec![topic.clone(), topic], ..Default::default() };
    assert_eq!(errors_of(&response), [70, 3, 3]);
    assert!(errors_of(&FetchResponse::default()).is_empty());
}

#[test]
fn a_code_that_explains_a_missing_field_is_no_error() {
    let topic = create_topics_response::Topic { topic_config_error_code: 29, ..Default::default() };
    let response = CreateTopicsResponse { topics: vec![topic], ..Default::default() };
    assert!(errors_of(&response).is_empty());
}
