//! SASL: authentication by password, ticket or token.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "sasl.enabled.mechanisms" List = Is("GSSAPI"), Any, Medium, PerBroker, Yes;
        "The SASL mechanisms that clients can use. A dynamic update is rejected if it would change the mechanisms of \
         a SASL listener."
    "sasl.mechanism.inter.broker.protocol" Str = Is("GSSAPI"), Any, Medium, PerBroker, Yes;
        "The SASL mechanism used between brokers."
    "sasl.mechanism.controller.protocol" Str = Is("GSSAPI"), Any, High, ReadOnly, Yes;
        "The SASL mechanism used to connect to controllers."
    "sasl.jaas.config" Password = Null, Any, Medium, PerBroker, Yes;
        "The login module and its options, as one JAAS entry. A dynamic update changes only PLAIN and GSSAPI; \
         OAUTHBEARER uses the value in the configuration file."
    "sasl.client.callback.handler.class" Class = Null, Any, Medium, ReadOnly, JVM;
        "The SASL client callback handler class."
    "sasl.server.callback.handler.class" Class = Null, Any, Medium, ReadOnly, Yes;
        "The SASL server callback handler. Only Kafka's own classes and Strimzi's OAUTHBEARER validator are recognized."
    "sasl.login.callback.handler.class" Class = Null, Any, Medium, ReadOnly, Yes;
        "The OAUTHBEARER login callback handler for connections to other nodes. Only Kafka's own two classes and \
         Strimzi's are recognized."
    "sasl.login.class" Class = Null, Any, Medium, ReadOnly, JVM;
        "The class that implements the SASL login."
    "sasl.server.max.receive.size" Int = Is("524288"), Any, Medium, ReadOnly, Yes;
        "The maximum size of a message before the client has authenticated, in bytes."
    "sasl.login.connect.timeout.ms" Int = Null, Any, Low, ReadOnly, Yes;
        "The timeout for connecting to the identity provider, in milliseconds."
    "sasl.login.read.timeout.ms" Int = Null, Any, Low, ReadOnly, Yes;
        "The timeout for reading from the identity provider, in milliseconds."
    "sasl.login.retry.backoff.ms" Long = Is("100"), Any, Low, ReadOnly, Yes;
        "The initial backoff after a failed request to the identity provider, in milliseconds."
    "sasl.login.retry.backoff.max.ms" Long = Is("10000"), Any, Low, ReadOnly, Yes;
        "The maximum backoff after a failed request to the identity provider, in milliseconds."
    "sasl.login.refresh.buffer.seconds" Short = Is("300"), Any, Medium, PerBroker, Yes;
        "The minimum time before its expiry at which a credential is refreshed, in seconds."
    "sasl.login.refresh.min.period.seconds" Short = Is("60"), Any, Medium, PerBroker, Yes;
        "The minimum time that a credential is used before it is refreshed, in seconds."
    "sasl.login.refresh.window.factor" Double = Is("0.8"), Any, Medium, PerBroker, Yes;
        "The fraction of its lifetime after which a credential is refreshed, from 0.5 to 1."
    "sasl.login.refresh.window.jitter" Double = Is("0.05"), Any, Medium, PerBroker, Yes;
        "The maximum random jitter added to `sasl.login.refresh.window.factor`, from 0 to 0.25."
    "sasl.kerberos.kinit.cmd" Str = Is("/usr/bin/kinit"), Any, Medium, PerBroker, KERBEROS;
        "The path of the kinit command."
    "sasl.kerberos.min.time.before.relogin" Long = Is("60000"), Any, Medium, PerBroker, KERBEROS;
        "The minimum time between two logins, in milliseconds."
    "sasl.kerberos.principal.to.local.rules" List = Is("DEFAULT"), Any, Medium, PerBroker, Yes;
        "Rules that map a Kerberos principal to a user name."
    "sasl.kerberos.service.name" Str = Null, Any, Medium, PerBroker, Yes;
        "The first part of the other nodes' Kerberos principals, such as `kafka`."
    "sasl.kerberos.ticket.renew.jitter" Double = Is("0.05"), Any, Medium, PerBroker, KERBEROS;
        "The random jitter added to the ticket renewal time."
    "sasl.kerberos.ticket.renew.window.factor" Double = Is("0.8"), Any, Medium, PerBroker, KERBEROS;
        "The fraction of its lifetime after which a ticket is renewed."
    "sasl.oauthbearer.allow.unverified.audience" Bool = Is("false"), Any, Low, ReadOnly, Yes;
        "Whether tokens for any audience are accepted when `sasl.oauthbearer.expected.audience` is empty."
    "sasl.oauthbearer.allow.unverified.issuer" Bool = Is("false"), Any, Medium, ReadOnly, Yes;
        "Whether tokens from any issuer are accepted when `sasl.oauthbearer.expected.issuer` is not set."
    "sasl.oauthbearer.clock.skew.seconds" Int = Is("30"), Any, Low, ReadOnly, Yes;
        "The allowed clock skew between the broker and the identity provider, in seconds."
    "sasl.oauthbearer.expected.audience" List = Is(""), Any, High, ReadOnly, Yes;
        "The accepted audiences. A token must contain at least one of them."
    "sasl.oauthbearer.expected.issuer" Str = Null, Any, High, ReadOnly, Yes;
        "The issuer that a token must contain."
    "sasl.oauthbearer.scope" Str = Null, Any, Medium, ReadOnly, Yes;
        "The scope to request when fetching a token."
    "sasl.oauthbearer.scope.claim.name" Str = Is("scope"), Any, Low, ReadOnly, Yes;
        "The name of the token claim that contains the scope."
    "sasl.oauthbearer.sub.claim.name" Str = Is("sub"), Any, Low, ReadOnly, Yes;
        "The name of the token claim that contains the subject."
    "sasl.oauthbearer.token.endpoint.url" Str = Null, Any, Medium, ReadOnly, Yes;
        "The URL of the identity provider's token endpoint."
    "sasl.oauthbearer.jwks.endpoint.url" Str = Null, Any, Medium, ReadOnly, Yes;
        "The URL of the identity provider's JWKS, the keys that verify token signatures."
    "sasl.oauthbearer.jwks.endpoint.refresh.ms" Long = Is("3600000"), Any, Low, ReadOnly, Yes;
        "How often the JWKS is refreshed, in milliseconds."
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms" Long = Is("100"), Any, Low, ReadOnly, Yes;
        "The initial backoff after a failed JWKS request, in milliseconds."
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms" Long = Is("10000"), Any, Low, ReadOnly, Yes;
        "The maximum backoff after a failed JWKS request, in milliseconds."
    "sasl.oauthbearer.jwt.retriever.class" Class =
        Is("org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever"), Any, Medium, ReadOnly, Yes;
        "Which of Kafka's classes fetches tokens."
    "sasl.oauthbearer.jwt.validator.class" Class =
        Is("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator"), Any, Medium, ReadOnly, Yes;
        "The class that validates tokens. Only Kafka's own classes are accepted."
    "sasl.oauthbearer.client.credentials.client.id" Str = Null, Any, Medium, ReadOnly, Yes;
        "The client id used to fetch tokens."
    "sasl.oauthbearer.client.credentials.client.secret" Password = Null, Any, Medium, ReadOnly, Yes;
        "The client secret used to fetch tokens."
    "sasl.oauthbearer.assertion.algorithm" Str = Is("RS256"), OneOfAnyCase(&["ES256", "RS256"]),
        Medium, ReadOnly, Yes;
        "The algorithm used to sign assertions."
    "sasl.oauthbearer.assertion.claim.aud" Str = Null, Any, Medium, ReadOnly, Yes;
        "The audience (`aud`) claim of an assertion."
    "sasl.oauthbearer.assertion.claim.exp.seconds" Int = Is("300"), Between(0, 86400), Low, ReadOnly, Yes;
        "How long an assertion is valid, in seconds."
    "sasl.oauthbearer.assertion.claim.iss" Str = Null, Any, Medium, ReadOnly, Yes;
        "The issuer (`iss`) claim of an assertion."
    "sasl.oauthbearer.assertion.claim.jti.include" Bool = Is("false"), Any, Medium, ReadOnly, Yes;
        "Whether each assertion includes a unique id (`jti`) claim."
    "sasl.oauthbearer.assertion.claim.nbf.seconds" Int = Is("60"), Between(0, 3600), Low, ReadOnly, Yes;
        "How long before its creation an assertion becomes valid (`nbf`), in seconds."
    "sasl.oauthbearer.assertion.claim.sub" Str = Null, Any, Medium, ReadOnly, Yes;
        "The subject (`sub`) claim of an assertion."
    "sasl.oauthbearer.assertion.file" Str = Null, Any, Medium, ReadOnly, Yes;
        "A file that contains a pre-generated assertion."
    "sasl.oauthbearer.assertion.private.key.file" Str = Null, Any, Medium, ReadOnly, Yes;
        "The file with the private key that signs assertions."
    "sasl.oauthbearer.assertion.private.key.passphrase" Password = Null, Any, Medium, ReadOnly, Yes;
        "The passphrase of the private key that signs assertions."
    "sasl.oauthbearer.assertion.template.file" Str = Null, Any, Medium, ReadOnly, Yes;
        "A file with additional claims for assertions."
};
