//! Authorization and delegation tokens.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "authorizer.class.name" Str = Is(""), Any, Low, ReadOnly, Yes;
        "The authorizer class. If empty, all requests are allowed."
    "super.users" Str = Is(""), Any, Medium, ReadOnly, Yes;
        "Principals that are allowed all operations, as a semicolon-separated list of `User:name`. Read by the \
         authorizer."
    "allow.everyone.if.no.acl.found" Bool = Is("false"), Any, Medium, ReadOnly, Yes;
        "Whether all principals can access a resource that has no ACLs. Read by the authorizer."
    "principal.builder.class" Class = Is("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"),
        Any, Medium, PerBroker, Yes;
        "The class that builds the principal of a connection. Only Kafka's default and Strimzi's are recognized."
    "security.providers" Str = Null, Any, Low, ReadOnly, JVM;
        "Additional JVM security providers."
    "delegation.token.secret.key" Password = Null, Any, Medium, ReadOnly, Yes;
        "The secret used to sign delegation tokens. It must be the same on every node."
    "delegation.token.max.lifetime.ms" Long = Is("604800000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum lifetime of a delegation token, in milliseconds."
    "delegation.token.expiry.time.ms" Long = Is("86400000"), AtLeast(1), Medium, ReadOnly, Yes;
        "How long a delegation token is valid before it must be renewed, in milliseconds."
    "delegation.token.expiry.check.interval.ms" Long = Is("3600000"), AtLeast(1), Low, ReadOnly, Yes;
        "How often expired delegation tokens are removed, in milliseconds."
};
