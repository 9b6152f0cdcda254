//! Lists, creates and deletes ACLs.

use std::hash::{DefaultHasher, Hasher};

use askama::Template;
use security::{AclHost, CLUSTER_NAME, Operation};
use serde::Serialize;
use types::SharedSort;
use vltava_client::{Acl, AclFilter, AclPermission, AclResourceType, ErrorCode, Granted, PatternFilter, PatternType};

use super::succeeded;
use crate::frame::{Context, Error, Form, Link, Listing, Outcome, fmt};

const PERMISSIONS: [(&str, AclPermission); 2] = [("Allow", AclPermission::Allow), ("Deny", AclPermission::Deny)];
const PATTERNS: [(&str, PatternType); 2] = [("Literal", PatternType::Literal), ("Prefixed", PatternType::Prefixed)];
const ALL_OPERATIONS: &str = "ALL";

fn name_of<T: PartialEq>(table: &[(&'static str, T)], value: T) -> &'static str {
    table.iter().find(|(_, known)| *known == value).map_or("", |(name, _)| name)
}

fn named<T: Copy>(table: &[(&str, T)], name: &str) -> Option<T> {
    table.iter().find(|(known, _)| *known == name).map(|(_, value)| *value)
}

fn operations() -> Vec<(&'static str, Granted)> {
    let single = Operation::ALL.into_iter().map(|operation| (operation.name(), Granted::One(operation)));
    [(ALL_OPERATIONS, Granted::All)].into_iter().chain(single).collect()
}

fn resource_types() -> [(&'static str, AclResourceType); 6] {
    AclResourceType::ALL.map(|kind| (kind.name(), kind))
}

/// An ACL as text. The names of the fields are also those of the forms.
#[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    principal: String,
    resource_type: &'static str,
    resource: String,
    pattern: &'static str,
    permission: &'static str,
    operation: &'static str,
    host: String,
}

impl Entry {
    fn of(acl: &Acl) -> Entry {
        Entry {
            principal: acl.principal.to_string(),
            resource_type: acl.kind.name(),
            resource: acl.name.to_string(),
            pattern: name_of(&PATTERNS, acl.pattern),
            permission: name_of(&PERMISSIONS, acl.permission),
            operation: match acl.operation {
                Granted::All => ALL_OPERATIONS,
                Granted::One(operation) => operation.name(),
            },
            host: acl.host.to_string(),
        }
    }

    fn fields(&self) -> [(&'static str, &str); 7] {
        [
            ("principal", &self.principal),
            ("permission", self.permission),
            ("operation", self.operation),
            ("resource_type", self.resource_type),
            ("pattern", self.pattern),
            ("resource", &self.resource),
            ("host", &self.host),
        ]
    }

    fn delete_link(&self) -> Link {
        self.fields().into_iter().fold(Link::to("security/delete-acl"), |link, (name, value)| link.with(name, value))
    }

    fn principal_link(&self) -> Link {
        delete_all_link(&self.principal)
    }
}

#[derive(Serialize, Template)]
#[template(path = "security/acls.html")]
struct List {
    topic: Option<String>,
    #[serde(flatten)]
    table: AclTable,
}

pub(crate) async fn list(context: Context) -> Outcome {
    // The list is also a tab of a topic, and then has only the ACLs that apply to it.
    let topic = crate::topics::scope(&context).await?;
    let table = AclTable::load(&context, topic.clone().map(|name| (AclResourceType::Topic, name))).await?;
    context.page("ACLs", &List { topic, table })
}

#[derive(Serialize, Template)]
#[template(path = "security/acl-table.html")]
pub(crate) struct AclTable {
    has_authorizer: bool,
    acls: Vec<Entry>,
    listing: Listing,
    /// The form for a new ACL of the same resource.
    #[serde(skip)]
    create: Option<Link>,
}

impl AclTable {
    /// All ACLs, or those that apply to a resource by its name, a prefix or the wildcard.
    pub(crate) async fn load(
        context: &Context,
        resource: Option<(AclResourceType, String)>,
    ) -> Result<AclTable, Error> {
        let mut listing = Listing::new(context, "principal");
        let create = resource.as_ref().map(|(kind, name)| {
            Link::to("security/create-acl").with("resource_type", kind.name()).with("resource", name)
        });

        let pattern = if resource.is_some() { PatternFilter::Match } else { PatternFilter::Any };
        let (kind, name) = resource.unzip();
        // `None` means that the cluster has no authorizer.
        let described =
            match context.admin().describe_acls(&AclFilter { kind, name, pattern, ..AclFilter::default() }).await {
                Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => None,
                described => Some(described?),
            };

        let mut acls: Vec<Entry> = described.iter().flatten().map(Entry::of).collect();
        acls.retain(|acl| {
            listing.search.is_empty() || listing.matches(&acl.fields().map(|(_, value)| value).join(" "))
        });
        acls.sort();
        if listing.sort == "resource" {
            acls.shared_sort_by(|a, b| (a.resource_type, &a.resource).cmp(&(b.resource_type, &b.resource)));
        }
        Ok(AclTable { has_authorizer: described.is_some(), acls: listing.page_of(acls), listing, create })
    }
}

#[derive(Serialize, Template)]
#[template(path = "security/create-acl.html")]
struct Create {
    form: Form,
}

impl Create {
    /// The values and the labels of one of the form's lists.
    fn options(&self, field: &str) -> Vec<(&'static str, &'static str)> {
        let names = match field {
            "permission" => PERMISSIONS.map(|(name, _)| name).to_vec(),
            "pattern" => PATTERNS.map(|(name, _)| name).to_vec(),
            "resource_type" => resource_types().map(|(name, _)| name).to_vec(),
            _ => operations().into_iter().map(|(name, _)| name).collect(),
        };
        names.into_iter().map(|name| (name, name)).collect()
    }
}

/// The query can preset the fields.
pub(super) async fn show_new(context: Context) -> Outcome {
    context.page("Add ACLs", &Create { form: context.form().or("host", "*") })
}

pub(super) async fn create(context: Context) -> Outcome {
    let mut form = context.form();
    if let Some(acls) = read(&mut form) {
        let message = format!("Added {}.", fmt::plural(acls.len(), "ACL"));
        // `succeeded` puts the cluster's error into the form, and `rejected` shows the form again.
        if succeeded(context.admin().create_acls(acls).await, &mut form)? {
            return context.redirect(Link::to("security/acls").with("q", form.get("principal")), &message);
        }
    }
    context.rejected("Add ACLs", &Create { form })
}

/// One ACL for each checked operation. Returns `None` after it has added errors to the form.
fn read(form: &mut Form) -> Option<Vec<Acl>> {
    // `required` and `reject` add an error to a field and continue, so the user sees all errors at once.
    let principal = form.required("principal");
    let host = form.required("host");

    if principal.split_once(':').is_none_or(|(kind, name)| kind.is_empty() || name.is_empty()) {
        form.reject("principal", "Enter a type and a name, such as User:alice.");
    }
    if principal.split_once(':').is_some_and(|(kind, _)| kind != "User" && kind.eq_ignore_ascii_case("User")) {
        form.reject("principal", "The type is case-sensitive. Write User: instead.");
    }
    if let Err(error) = AclHost::parse(&host) {
        form.reject("host", error);
    }

    let permission = chosen(form, "permission", &PERMISSIONS);
    let pattern = chosen(form, "pattern", &PATTERNS);
    // The remaining checks depend on the resource type, so they are skipped without one.
    let kind = chosen(form, "resource_type", &resource_types())?;
    // The cluster resource has a fixed name.
    let name = if kind == AclResourceType::Cluster { CLUSTER_NAME.to_owned() } else { form.required("resource") };
    if pattern == Some(PatternType::Prefixed) && name.ends_with('*') {
        form.reject("resource", "A prefix has no wildcard. Remove the *, or choose Literal with * for all names.");
    }
    if pattern == Some(PatternType::Literal) && kind == AclResourceType::Topic && name != "*" && name.contains('*') {
        form.reject("resource", "No topic has a * in its name. Choose Prefixed and remove the *.");
    }

    let checked = checked_operations(form, kind);
    let (permission, pattern) = permission.zip(pattern).filter(|_| form.is_valid())?;
    let name = name.as_str();
    let principal = principal.as_str();
    let host = host.as_str();
    let acl = |operation| Acl {
        kind,
        pattern,
        name: name.into(),
        principal: principal.into(),
        host: host.into(),
        operation,
        permission,
    };
    Some(checked.into_iter().map(acl).collect())
}

/// The value that a field names in `table`. Returns `None` after it has added an error to the form.
fn chosen<T: Copy>(form: &mut Form, field: &str, table: &[(&str, T)]) -> Option<T> {
    let value = named(table, form.get(field));
    if value.is_none() {
        form.reject(field, "Choose one of the options.");
    }
    value
}

/// Each operation has a check box with its name.
/// The form gets an error if none is checked, or one that does not apply to this type of resource.
fn checked_operations(form: &mut Form, kind: AclResourceType) -> Vec<Granted> {
    let checked: Vec<Granted> =
        operations().into_iter().filter(|(name, _)| form.is_checked(name)).map(|(_, granted)| granted).collect();
    let is_foreign =
        |granted: &Granted| matches!(granted, Granted::One(operation) if !kind.operations().contains(operation));
    if checked.is_empty() || checked.iter().any(is_foreign) {
        let names: Vec<&str> = kind.operations().iter().map(|operation| operation.name()).collect();
        form.reject("operations", format!("For a {}, choose ALL or some of {}.", kind.name(), names.join(", ")));
    }
    checked
}

#[derive(Serialize, Template)]
#[template(path = "security/delete-acl.html")]
struct Delete {
    acl: Entry,
    form: Form,
}

/// The filter for exactly the ACL that the fields describe. Every part is set, because an absent one matches any value.
fn exact_filter(form: &Form) -> Option<AclFilter> {
    // `raw` keeps the surrounding white space that `get` trims, so the texts equal those of the stored ACL.
    Some(AclFilter {
        kind: Some(named(&resource_types(), form.get("resource_type"))?),
        name: Some(form.raw("resource").to_owned()),
        pattern: PatternFilter::Exactly(named(&PATTERNS, form.get("pattern"))?),
        principal: Some(form.raw("principal").to_owned()),
        host: Some(form.raw("host").to_owned()),
        operation: Some(named(&operations(), form.get("operation"))?),
        permission: Some(named(&PERMISSIONS, form.get("permission"))?),
    })
}

impl Delete {
    /// The page for the ACL in the request's fields, and the filter that matches only that ACL.
    async fn load(context: &Context) -> Result<(Delete, AclFilter), Error> {
        let form = context.form();
        let filter = exact_filter(&form).ok_or_else(|| Error::invalid("The request does not describe an ACL."))?;
        match &context.admin().describe_acls(&filter).await?[..] {
            [acl] => Ok((Delete { acl: Entry::of(acl), form }, filter)),
            _ => Err(Error::not_found("This ACL does not exist.")),
        }
    }
}

pub(super) async fn confirm_delete(context: Context) -> Outcome {
    context.page("Delete an ACL", &Delete::load(&context).await?.0)
}

/// Deletes the ACL, if the user has confirmed it by typing its principal.
pub(super) async fn delete(context: Context) -> Outcome {
    let (mut page, filter) = Delete::load(&context).await?;
    if page.form.confirm(&page.acl.principal) && succeeded(context.admin().delete_acls([filter]).await, &mut page.form)?
    {
        return context.redirect("security/acls", "Deleted the ACL.");
    }
    context.rejected("Delete an ACL", &page)
}

pub(super) fn delete_all_link(principal: &str) -> Link {
    Link::to("security/delete-acls").with("principal", principal)
}

/// All ACLs of one principal.
#[derive(Serialize, Template)]
#[template(path = "security/delete-acls.html")]
struct DeleteAll {
    principal: String,
    acls: Vec<Entry>,
    form: Form,
}

impl DeleteAll {
    /// The page with the principal's ACLs, and the filter that matches them.
    async fn load(context: &Context) -> Result<(DeleteAll, AclFilter), Error> {
        let form = context.form();
        let principal = form.raw("principal").to_owned();
        if principal.is_empty() {
            return Err(Error::invalid("The request names no principal."));
        }

        let filter =
            AclFilter { principal: Some(principal.clone()), pattern: PatternFilter::Any, ..Default::default() };
        let described = match context.admin().describe_acls(&filter).await {
            // A cluster without an authorizer has no ACLs.
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Vec::new(),
            described => described?,
        };
        let mut acls: Vec<Entry> = described.iter().map(Entry::of).collect();
        acls.sort();
        Ok((DeleteAll { principal, acls, form }, filter))
    }

    /// Differs if the list does.
    fn digest(&self) -> String {
        let mut hasher = DefaultHasher::new();
        hasher.write(&serde_json::to_vec(&self.acls).unwrap_or_default());
        hasher.finish().to_string()
    }

    fn has_deny(&self) -> bool {
        self.acls.iter().any(|acl| named(&PERMISSIONS, acl.permission) == Some(AclPermission::Deny))
    }
}

pub(super) async fn confirm_delete_all(context: Context) -> Outcome {
    context.page("Delete a principal's ACLs", &DeleteAll::load(&context).await?.0)
}

/// Deletes all ACLs of a principal, if the user has confirmed it by typing the principal.
pub(super) async fn delete_all(context: Context) -> Outcome {
    let (mut page, filter) = DeleteAll::load(&context).await?;
    // `shown` has the digest of the list that the user has seen. A request without it skips this check.
    if !["", page.digest().as_str()].contains(&page.form.raw("shown")) {
        page.form.fail("The ACLs have changed, so nothing was deleted. Check the list again.");
    } else if page.form.confirm(&page.principal)
        && succeeded(context.admin().delete_acls([filter]).await, &mut page.form)?
    {
        return context.redirect("security/acls", &format!("Deleted the ACLs of {}.", page.principal));
    }
    context.rejected("Delete a principal's ACLs", &page)
}
