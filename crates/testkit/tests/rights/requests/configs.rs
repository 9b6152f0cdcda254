//! Requests that describe configs, or alter them without any effect.

use types::Str;
use wire::{
    AlterConfigsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
    alter_configs_request, describe_configs_request, incremental_alter_configs_request,
};

use crate::rights::question::{Question, in_version};
use crate::rights::things::Things;

/// The type and the name of a config resource.
type Whose = (i8, Str);

fn topic(it: &Things) -> Whose {
    (2, it.topic.clone())
}

/// The defaults for all brokers.
const BROKERS: Whose = (4, Str::EMPTY);
/// The levels of the only broker's loggers.
const LOGGERS: Whose = (8, Str::from_static("1"));
const CLIENT_METRICS: Whose = (16, Str::from_static("subscription"));

fn group(it: &Things) -> Whose {
    (32, it.group.clone())
}

fn describe((resource_type, resource_name): Whose) -> Question {
    let resource = describe_configs_request::Resource { resource_type, resource_name, ..Default::default() };
    in_version(4, DescribeConfigsRequest { resources: vec![resource], ..Default::default() })
}

pub fn describe_of_topic(it: &Things) -> Question {
    describe(topic(it))
}

pub fn describe_of_group(it: &Things) -> Question {
    describe(group(it))
}

pub fn describe_of_broker(_: &Things) -> Question {
    describe(BROKERS)
}

pub fn describe_of_loggers(_: &Things) -> Question {
    describe(LOGGERS)
}

fn alter((resource_type, resource_name): Whose) -> Question {
    let resource = alter_configs_request::Resource { resource_type, resource_name, ..Default::default() };
    in_version(2, AlterConfigsRequest { resources: vec![resource], validate_only: true, ..Default::default() })
}

pub fn alter_of_topic(it: &Things) -> Question {
    alter(topic(it))
}

pub fn alter_of_group(it: &Things) -> Question {
    alter(group(it))
}

pub fn alter_of_broker(_: &Things) -> Question {
    alter(BROKERS)
}

pub fn alter_of_client_metrics(_: &Things) -> Question {
    alter(CLIENT_METRICS)
}

fn incrementally_alter((resource_type, resource_name): Whose) -> Question {
    let resource = incremental_alter_configs_request::Resource { resource_type, resource_name, ..Default::default() };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: true, ..Default::default() };
    in_version(1, request)
}

pub fn incrementally_alter_of_topic(it: &Things) -> Question {
    incrementally_alter(topic(it))
}

pub fn incrementally_alter_of_group(it: &Things) -> Question {
    incrementally_alter(group(it))
}

pub fn incrementally_alter_of_broker(_: &Things) -> Question {
    incrementally_alter(BROKERS)
}

pub fn incrementally_alter_of_client_metrics(_: &Things) -> Question {
    incrementally_alter(CLIENT_METRICS)
}

pub fn incrementally_alter_of_loggers(_: &Things) -> Question {
    incrementally_alter(LOGGERS)
}

pub fn list(_: &Things) -> Question {
    in_version(1, ListConfigResourcesRequest::default())
}
