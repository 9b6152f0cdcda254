//! Reads the `spec` of a `KafkaUser`.

use security::Principal;

use super::fields::Field;
use super::resource::PRINCIPAL_ANNOTATION;
use super::{Authentication, ObjectId, SecretKey, User, acl};
use crate::Problem;

/// Each quota's field, and its name in Kafka.
pub(crate) const QUOTAS: [(&str, &str); 4] = [
    ("producerByteRate", "producer_byte_rate"),
    ("consumerByteRate", "consumer_byte_rate"),
    ("requestPercentage", "request_percentage"),
    ("controllerMutationRate", "controller_mutation_rate"),
];
pub(super) const AUTHENTICATIONS: [&str; 3] = ["scram-sha-512", "tls", "tls-external"];
/// The limit of X.509 on a common name.
const MAX_COMMON_NAME_CHARS: usize = 64;

/// Reads a user. A password is only a reference to a Secret here. `metadata` is the resource's Kubernetes metadata.
/// `notes` gets remarks on ACLs that are valid but probably a mistake.
pub(super) fn read(
    spec: &Field<'_>,
    metadata: &Field<'_>,
    id: &ObjectId,
    notes: &mut Vec<String>,
) -> Result<User, Problem> {
    // `allow` rejects a mapping that has any other key.
    spec.allow(&["authentication", "authorization", "quotas", "template"])?;
    let mut user = User::default();
    if let Some(field) = spec.get("authentication") {
        read_authentication(&field, &mut user)?;
    }
    if let Some(field) = spec.get("authorization") {
        field.allow(&["type", "acls"])?;
        // `simple` is the only type, so the choice only validates it.
        field.require("type")?.choice(&["simple"])?;
        let rules = field.get("acls").ok_or_else(|| field.problem("needs `acls`; write `acls: []` for none"))?;
        for rule in rules.items()? {
            // `id.name` is the principal of the ACLs, such as `User:alice`.
            acl::read(&rule, &id.name, &mut user.acls, notes)?;
        }
    }
    if let Some(field) = spec.get("quotas") {
        read_quotas(&field, &mut user)?;
    }
    if let Some(field) = spec.get("template") {
        read_template(&field, &mut user)?;
    }

    check_name(metadata, id, &user)?;
    Ok(user)
}

/// Checks that a TLS user's name fits into a certificate. Also checks the annotation `vltava.io/principal`, with which
/// the resource stands for a principal that is no user, such as a group. Such a resource may have only ACLs.
fn check_name(metadata: &Field<'_>, id: &ObjectId, user: &User) -> Result<(), Problem> {
    let name = metadata.require("name")?;
    if user.authentication == Some(Authentication::Tls) && name.text()?.chars().count() > MAX_COMMON_NAME_CHARS {
        return Err(name.problem(&format!("can have at most {MAX_COMMON_NAME_CHARS} characters for a TLS user")));
    }

    let Some(principal) = metadata.get("annotations").and_then(|annotations| annotations.get(PRINCIPAL_ANNOTATION))
    else {
        return Ok(());
    };
    // `name` returns the annotation's text. `user_name` is `Some` for a principal that starts with `User:`.
    if Principal::parse(principal.name()?).is_err() || id.user_name().is_some() {
        return Err(principal.problem("must be a principal that is no user, such as Group:billing"));
    }
    if user.authentication.is_some() || !user.quotas.is_empty() {
        return Err(principal.problem("allows only ACLs; remove `authentication` and `quotas`"));
    }
    Ok(())
}

/// Reads `spec.authentication`. A password may only be a reference to a Secret, which is resolved later.
fn read_authentication(field: &Field<'_>, user: &mut User) -> Result<(), Problem> {
    field.allow(&["type", "password", "validityDays", "renewalDays"])?;
    // `choice` returns an index into `AUTHENTICATIONS`, so this array has the same order.
    let kinds = [Authentication::Scram, Authentication::Tls, Authentication::TlsExternal];
    let kind = kinds[field.require("type")?.choice(&AUTHENTICATIONS)?];
    user.authentication = Some(kind);
    user.validity_days = field.integer("validityDays", 1..=i32::MAX as u32)?;
    user.renewal_days = field.integer("renewalDays", 1..=i32::MAX as u32)?;

    let Some(password) = field.get("password") else { return Ok(()) };
    if kind != Authentication::Scram {
        return Err(password.problem("needs the type scram-sha-512"));
    }
    if password.node.scalar().is_some() {
        return Err(password.problem("must refer to a Secret with `valueFrom.secretKeyRef`"));
    }
    password.allow(&["valueFrom"])?;
    let source = password.require("valueFrom")?;
    source.allow(&["secretKeyRef"])?;
    let reference = source.require("secretKeyRef")?;
    reference.allow(&["name", "key", "optional"])?;
    user.password_from = Some(SecretKey {
        name: reference.require("name")?.name()?.to_owned(),
        key: reference.require("key")?.name()?.to_owned(),
        is_optional: reference.flag("optional")?.unwrap_or(false),
    });
    Ok(())
}

fn read_quotas(quotas: &Field<'_>, user: &mut User) -> Result<(), Problem> {
    quotas.allow(&QUOTAS.map(|(field, _)| field))?;
    for (name, key) in QUOTAS {
        let Some(field) = quotas.get(name) else { continue };
        let value =
            field.text()?.replace('_', "").parse::<f64>().ok().filter(|number| number.is_finite() && *number > 0.0);
        let value = value.ok_or_else(|| field.problem("must be a number above 0; remove it for no limit"))?;
        user.quotas.insert(key.to_owned(), value);
    }
    Ok(())
}

/// Reads the labels and the annotations for the Secret that the operator writes for the user.
fn read_template(template: &Field<'_>, user: &mut User) -> Result<(), Problem> {
    template.allow(&["secret"])?;
    let Some(secret) = template.get("secret") else { return Ok(()) };
    secret.allow(&["metadata"])?;
    let Some(metadata) = secret.get("metadata") else { return Ok(()) };
    metadata.allow(&["labels", "annotations"])?;
    user.secret_labels = metadata.texts("labels")?;
    user.secret_annotations = metadata.texts("annotations")?;
    Ok(())
}
