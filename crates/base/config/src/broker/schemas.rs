//! The registry with which a broker validates schema ids. The keys have the names of Confluent's server.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "confluent.schema.registry.url" Password = Null, Any, Medium, ReadOnly, Yes;
        "The URLs of the Schema Registry, separated by commas. They may contain `user:password@`, so the value is \
         hidden. Without this key, the broker uses the registry of `vltava.registry.listener`."
    "confluent.basic.auth.user.info" Password = Null, Any, Low, ReadOnly, Yes;
        "The `user:password` with which the broker authenticates at the registry."
    "confluent.bearer.auth.token" Password = Null, Any, Low, ReadOnly, Yes;
        "The bearer token with which the broker authenticates at the registry."
};
