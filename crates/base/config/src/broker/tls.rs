//! TLS: certificates and protocols; `listener.name.<name>.` in front of a key sets it for one listener.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "ssl.allow.dn.changes" Bool = Is("false"), Any, Low, ReadOnly, CHOSEN;
        "Whether a replacement certificate can have a different distinguished name."
    "ssl.allow.san.changes" Bool = Is("false"), Any, Low, ReadOnly, CHOSEN;
        "Whether a replacement certificate can have different subject alternative names."
    "ssl.cipher.suites" List = Is(""), Any, Medium, PerBroker, Yes;
        "The enabled cipher suites. If empty, all suites that are considered secure are enabled."
    "ssl.client.auth" Str = Is("none"), OneOf(&["required", "requested", "none"]), Medium, PerBroker, Yes;
        "Whether clients must present a certificate: `required`, `requested` or `none`."
    "ssl.enabled.protocols" List = Is("TLSv1.2,TLSv1.3"), Any, Medium, PerBroker, Yes;
        "The enabled TLS versions."
    "ssl.endpoint.identification.algorithm" Str = Is("https"), Any, Low, PerBroker, Yes;
        "The algorithm that verifies a server's host name against its certificate. An empty value disables the check."
    "ssl.engine.factory.class" Class = Null, Any, Low, PerBroker, JVM;
        "The class that creates TLS engines."
    "ssl.key.password" Password = Null, Any, Medium, PerBroker, Yes;
        "The password of the private key."
    "ssl.keymanager.algorithm" Str = Is("SunX509"), Any, Medium, PerBroker, JVM;
        "The algorithm of the JVM's key manager."
    "ssl.keystore.certificate.chain" Password = Null, Any, Medium, PerBroker, Yes;
        "The certificate chain, inline in PEM format."
    "ssl.keystore.key" Password = Null, Any, Medium, PerBroker, Yes;
        "The private key, inline in PEM format."
    "ssl.keystore.location" Str = Null, Any, Medium, PerBroker, Yes;
        "The key store file, which contains the private key and the certificate chain."
    "ssl.keystore.password" Password = Null, Any, Medium, PerBroker, Yes;
        "The password of the key store."
    "ssl.keystore.type" Str = Is("JKS"), Any, Medium, PerBroker, Yes;
        "The format of the key store: `PEM`, `PKCS12` or `JKS`."
    "ssl.principal.mapping.rules" Str = Is("DEFAULT"), Any, Low, ReadOnly, Yes;
        "Rules that map a certificate's distinguished name to a principal name."
    "ssl.protocol" Str = Is("TLSv1.3"), Any, Medium, PerBroker, CHOSEN;
        "The preferred TLS version."
    "ssl.provider" Str = Null, Any, Medium, PerBroker, JVM;
        "The JVM's security provider for TLS."
    "ssl.secure.random.implementation" Str = Null, Any, Low, PerBroker, JVM;
        "The JVM's source of random numbers for TLS."
    "ssl.trustmanager.algorithm" Str = Is("PKIX"), Any, Medium, PerBroker, JVM;
        "The algorithm of the JVM's trust manager."
    "ssl.truststore.certificates" Password = Null, Any, Medium, PerBroker, Yes;
        "The trusted certificates, inline in PEM format."
    "ssl.truststore.location" Str = Null, Any, Medium, PerBroker, Yes;
        "The trust store file, which contains the trusted certificates."
    "ssl.truststore.password" Password = Null, Any, Medium, PerBroker, Yes;
        "The password of the trust store."
    "ssl.truststore.type" Str = Is("JKS"), Any, Medium, PerBroker, Yes;
        "The format of the trust store: `PEM`, `PKCS12` or `JKS`."
};
