//! Lists, sets and deletes the quotas of users, client ids and IP addresses.

use askama::Template;
use serde::Serialize;
use vltava_client::{Execution, QuotaEntity, QuotaEntityKind, QuotaFilter, QuotaMatch, Quotas};

use super::succeeded;
use crate::frame::{Context, Error, Form, Listing, Outcome, fmt, url};

const KINDS: [QuotaEntityKind; 3] = [QuotaEntityKind::User, QuotaEntityKind::ClientId, QuotaEntityKind::Ip];
/// In the path of an entity, `default=user` stands for the default of that kind.
const DEFAULT: &str = "default";

/// One of Kafka's quota keys.
struct Limit {
    key: &'static str,
    label: &'static str,
    hint: &'static str,
    show: fn(f64) -> String,
}

const LIMITS: [Limit; 5] = [
    Limit {
        key: "producer_byte_rate",
        label: "Produce",
        hint: "Bytes per second, such as 10 MiB.",
        show: fmt::byte_rate,
    },
    Limit {
        key: "consumer_byte_rate",
        label: "Consume",
        hint: "Bytes per second, such as 10 MiB.",
        show: fmt::byte_rate,
    },
    Limit { key: "request_percentage", label: "Request time", hint: "Percent of one CPU core.", show: percent },
    Limit {
        key: "controller_mutation_rate",
        label: "Partition changes",
        hint: "Partitions created and deleted per second.",
        show: fmt::rate,
    },
    Limit {
        key: "connection_creation_rate",
        label: "Connections",
        hint: "New connections per second.",
        show: fmt::rate,
    },
];

fn percent(value: f64) -> String {
    format!("{value}%")
}

impl Limit {
    /// An IP address has only the limit on connections, and no other entity has that one.
    fn applies_to(&self, entity: &QuotaEntity) -> bool {
        entity.0.contains_key(&QuotaEntityKind::Ip) == (self.key == "connection_creation_rate")
    }

    /// Parses the text of this limit's form field, such as `10 MiB/s`. Only a byte rate may have a unit, and it is
    /// rounded to whole bytes. `None` unless the result is a positive number.
    fn parse(&self, text: &str) -> Option<f64> {
        let is_bytes = self.key.ends_with("byte_rate");
        let text = text.trim_end_matches("/s");
        let (number, unit) =
            text.split_at(text.find(|character: char| character.is_ascii_alphabetic()).unwrap_or(text.len()));
        let factor = match unit.to_ascii_lowercase().as_str() {
            "" => 1,
            _ if !is_bytes => return None,
            "b" => 1,
            "kb" => 1_000,
            "mb" => 1_000_000,
            "gb" => 1_000_000_000,
            "kib" => 1 << 10,
            "mib" => 1 << 20,
            "gib" => 1 << 30,
            _ => return None,
        };
        let value = number.trim().parse::<f64>().ok()? * f64::from(factor);
        Some(if is_bytes { value.round() } else { value }).filter(|value| value.is_finite() && *value > 0.0)
    }
}

/// An entity with its limits.
#[derive(Serialize)]
struct Quota {
    name: String,
    limits: Quotas,
    link: String,
    #[serde(skip)]
    entity: QuotaEntity,
}

impl Quota {
    /// An entity is a user, a client id, both, or an IP address. A part without a name is the default of its kind.
    fn new(entity: QuotaEntity, limits: Quotas) -> Quota {
        let name = |(kind, name): (&QuotaEntityKind, &Option<String>)| match name {
            Some(name) => format!("{} {name}", kind.name()),
            None => format!("{DEFAULT} {}", kind.name()),
        };
        // The link has the entity in one path segment, as a query string such as `user=alice&default=client-id`.
        let pairs = entity
            .0
            .iter()
            .map(|(kind, name)| name.as_deref().map_or((DEFAULT, kind.name()), |name| (kind.name(), name)));
        let path = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
        let name = entity.0.iter().map(name).collect::<Vec<_>>().join(", ");
        Quota { name, limits, link: format!("security/quotas/{}", url::segment(path)), entity }
    }

    /// The quota of exactly this entity. The strict filter excludes entities with further parts.
    async fn find(context: &Context, entity: &QuotaEntity) -> Result<Option<Quota>, Error> {
        let parts =
            entity.0.iter().map(|(kind, name)| (*kind, name.clone().map_or(QuotaMatch::Default, QuotaMatch::Exactly)));
        let filter = QuotaFilter { parts: parts.collect(), is_strict: true };
        let found = context.admin().describe_client_quotas(&filter).await?.remove_entry(entity);
        Ok(found.map(|(entity, limits)| Quota::new(entity, limits)))
    }

    /// The quota in the request's path.
    async fn named(context: &Context) -> Result<Quota, Error> {
        let kind = |name: &str| KINDS.into_iter().find(|kind| kind.name() == name);
        let parts = form_urlencoded::parse(context.name("entity").as_bytes()).map(|(key, value)| match &*key {
            DEFAULT => Some((kind(&value)?, None)),
            key => Some((kind(key)?, Some(value.into_owned()))),
        });
        let not_found = || Error::not_found("This quota does not exist.");
        let entity = QuotaEntity(parts.collect::<Option<_>>().ok_or_else(not_found)?);
        Quota::find(context, &entity).await?.ok_or_else(not_found)
    }

    fn cells(&self) -> [String; 5] {
        LIMITS.map(|limit| self.limits.get(limit.key).map(|value| (limit.show)(*value)).unwrap_or_default())
    }
}

#[derive(Serialize, Template)]
#[template(path = "security/quotas.html")]
struct List {
    quotas: Vec<Quota>,
    listing: Listing,
}

pub(super) async fn list(context: Context) -> Outcome {
    // The entities arrive ordered by kind and name, so the rows are not sorted here.
    let mut listing = Listing::new(&context, "name");
    let described = context.admin().describe_client_quotas(&QuotaFilter::default()).await?;
    let quotas = described.into_iter().map(|(entity, limits)| Quota::new(entity, limits));
    let quotas = quotas.filter(|quota| listing.matches(&quota.name)).collect();
    context.page("Quotas", &List { quotas: listing.page_of(quotas), listing })
}

#[derive(Serialize, Template)]
#[template(path = "security/quota.html")]
struct Page {
    /// `None` for a new quota.
    quota: Option<Quota>,
    form: Form,
}

impl Page {
    /// The page of a quota. Fields that the form does not have yet get the current limits.
    fn with_current_limits(quota: Quota, form: Form) -> Page {
        Page { form: quota.limits.iter().fold(form, |form, (key, value)| form.or(key, value)), quota: Some(quota) }
    }

    fn limits(&self) -> impl Iterator<Item = Limit> {
        LIMITS.into_iter().filter(|limit| self.quota.as_ref().is_none_or(|quota| limit.applies_to(&quota.entity)))
    }

    fn respond(&self, context: &Context) -> Outcome {
        let title = self.quota.as_ref().map_or("Add a quota", |quota| &quota.name);
        if self.form.is_valid() { context.page(title, self) } else { context.rejected(title, self) }
    }

    /// Sets the limits that have a value in the form, and removes the others.
    async fn store(mut self, context: &Context, entity: QuotaEntity) -> Outcome {
        let changes = read_limits(&mut self.form, &entity);
        match self.form.is_valid() && alter(context, entity, changes, &mut self.form).await? {
            true => {
                // A doubt is a warning about a valid value that is probably a mistake, such as a rate of a few bytes.
                let doubts =
                    LIMITS.iter().filter_map(|limit| health::doubts::setting(limit.key, self.form.get(limit.key)));
                context.redirect_with("security/quotas", "Saved the quota.", &doubts.collect::<Vec<_>>())
            }
            false => self.respond(context),
        }
    }
}

type Changes = Vec<(String, Option<f64>)>;

/// The new value of each limit that applies to the entity. A blank field gives `None`, which removes that limit.
fn read_limits(form: &mut Form, entity: &QuotaEntity) -> Changes {
    let mut changes = Changes::new();
    for limit in LIMITS {
        let value = limit.parse(form.get(limit.key));
        let is_blank = form.get(limit.key).is_empty();
        match limit.applies_to(entity) {
            true if value.is_some() || is_blank => changes.push((limit.key.to_owned(), value)),
            true => form.reject(limit.key, "Enter a positive number."),
            false if is_blank => {}
            false => {
                form.reject(limit.key, "Only an IP address has a limit on connections, and it has no other limit.")
            }
        }
    }
    if form.is_valid() && changes.iter().all(|(_, value)| value.is_none()) {
        form.fail("Enter at least one limit.");
    }
    changes
}

/// Each kind has a field for a name, and a check box for the default.
fn read_entity(form: &mut Form) -> QuotaEntity {
    let mut entity = QuotaEntity::default();
    for kind in KINDS {
        let name = Some(form.get(kind.name()).to_owned()).filter(|name| !name.is_empty());
        match (form.is_checked(&format!("{}-{DEFAULT}", kind.name())), name) {
            (false, None) => {}
            (true, Some(_)) => form.reject(kind.name(), "Enter a name or choose the default, not both."),
            (_, name) => _ = entity.0.insert(kind, name),
        }
    }
    match entity.0.get(&QuotaEntityKind::Ip) {
        Some(_) if entity.0.len() > 1 => form.reject("ip", "A quota for an IP address has no user and no client id."),
        Some(Some(address)) if address.parse::<std::net::IpAddr>().is_err() => {
            form.reject("ip", "Enter an IP address.")
        }
        None if entity.0.is_empty() => form.reject("user", "Choose a user, a client id, both, or an IP address."),
        _ => {}
    }
    entity
}

/// Applies the changes. Returns false after it has put the cluster's error into the form. A missing permission fails
/// the request instead.
async fn alter(context: &Context, entity: QuotaEntity, changes: Changes, form: &mut Form) -> Result<bool, Error> {
    succeeded(context.admin().alter_client_quotas([(entity, changes)], Execution::Apply).await, form)
}

pub(super) async fn show_new(context: Context) -> Outcome {
    Page { quota: None, form: context.form() }.respond(&context)
}

pub(super) async fn create(context: Context) -> Outcome {
    let mut page = Page { quota: None, form: context.form() };
    let entity = read_entity(&mut page.form);
    if page.form.is_valid()
        && let Some(quota) = Quota::find(&context, &entity).await?
    {
        page.form.fail(format!("There is already a quota for {}. Edit it from the list.", quota.name));
    }
    page.store(&context, entity).await
}

pub(super) async fn show(context: Context) -> Outcome {
    Page::with_current_limits(Quota::named(&context).await?, Form::default()).respond(&context)
}

pub(super) async fn save(context: Context) -> Outcome {
    let quota = Quota::named(&context).await?;
    let entity = quota.entity.clone();
    Page { quota: Some(quota), form: context.form() }.store(&context, entity).await
}

/// Removes all limits of the entity, if the user has confirmed it by typing its name.
pub(super) async fn delete(context: Context) -> Outcome {
    let quota = Quota::named(&context).await?;
    let mut form = context.form();
    let changes = quota.limits.keys().map(|key| (key.clone(), None)).collect();
    if form.confirm(&quota.name) && alter(&context, quota.entity.clone(), changes, &mut form).await? {
        return context.redirect("security/quotas", &format!("Deleted the quota for {}.", quota.name));
    }
    Page::with_current_limits(quota, form).respond(&context)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_byte_rates_have_units() {
        let [bytes, _, percent, ..] = LIMITS;
        assert_eq!(["1.5 KiB/s", "2mb", "7"].map(|text| bytes.parse(text)), [Some(1536.0), Some(2e6), Some(7.0)]);
        assert_eq!(["0", "-1", "NaN", "inf", "1 bit", ""].map(|text| bytes.parse(text)), [None; 6]);
        assert_eq!(["12.5", "1 KiB"].map(|text| percent.parse(text)), [Some(12.5), None]);
    }
}
