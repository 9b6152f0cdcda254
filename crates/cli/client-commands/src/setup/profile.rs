//! The administrator's profile, which `deploy` saves on the workstation.
//!
//! The profile has the name of the *site*, which is the cluster's directory. It counts as that site's own only if its
//! trust store is the site's `trust.pem`. Any other profile of that name is left alone.

use terminal::exit::Failure;
use terminal::pairs::{self, Pairs};
use terminal::profiles::Store;

use super::cluster::ADMIN_USER;
use super::host::{self, CLIENT, Host};
use super::properties;
use super::site::{ADMIN_PASSWORD, Site, TRUST};

const TRUST_KEY: &str = "ssl.truststore.location";

/// The keys that list the hosts' addresses, with these hosts' entries.
/// A broker's entry is the address of `CLIENT`, its listener for applications.
fn address_lists(hosts: &[Host]) -> Result<[(&'static str, Vec<String>); 4], Failure> {
    let brokers = hosts.iter().filter(|host| host.has_role("broker"));
    let urls = |service: &str| hosts.iter().filter_map(|host| host.service_url(service)).collect::<Vec<_>>();
    Ok([
        ("bootstrap.servers", brokers.map(|host| host.address(CLIENT)).collect::<Result<_, _>>()?),
        ("schema.registry.url", urls("registry")),
        ("tables.url", urls("tables")),
        ("connect.url", hosts.iter().filter_map(Host::worker_url).collect()),
    ])
}

fn trust_path(site: &Site) -> Result<String, Failure> {
    Ok(site.private(TRUST).canonicalize()?.to_string_lossy().into_owned())
}

/// Removes a revoked host from the profile, so that it does not receive the password. `known` is what the directory
/// still has of it, which may advertise other names.
pub(super) fn remove_host(site: &Site, name: &str, known: &[Host]) -> Result<(), Failure> {
    let store = Store::find()?;
    if !store.has(&site.name) {
        return Ok(());
    }
    let existing = store.read(&site.name)?;
    let mut settings = existing.clone();
    remove_addresses(&mut settings, name, known)?;
    if settings != existing && pairs::value(&existing, TRUST_KEY) == Some(trust_path(site)?.as_str()) {
        store.write(&site.name, &settings)?;
    }
    Ok(())
}

/// Removes the entries with the host `name`, and the addresses of the `known` hosts, from each list of addresses.
pub(super) fn remove_addresses(settings: &mut Pairs, name: &str, known: &[Host]) -> Result<(), Failure> {
    let has_name = |entry: &str| {
        let address = entry.split_once("://").map_or(entry, |(_, address)| address);
        address.split([':', '/']).next().is_some_and(|host| host.eq_ignore_ascii_case(name))
    };
    for (key, unwanted) in address_lists(known)? {
        let mut entries: Vec<String> = host::list(settings, key).into_iter().map(str::to_owned).collect();
        entries.retain(|entry| !has_name(entry) && !unwanted.contains(entry));
        set_list(settings, key, &entries);
    }
    Ok(())
}

/// An empty list removes the key.
fn set_list(settings: &mut Pairs, key: &str, entries: &[String]) {
    if entries.is_empty() {
        settings.retain(|(name, _)| name != key);
    } else {
        properties::set(settings, key, &entries.join(","));
    }
}

/// Creates the profile. In an existing one, it only adds the addresses of new hosts, and removes those of revoked ones,
/// which must not receive the password. It also takes over a new password of `admin`. Returns a line for the user.
/// `hosts` are the cluster's hosts, and `revoked` those that the operator has excluded from it. `is_password_current`
/// says whether the cluster has the password in the site's file `admin.password`, and is `None` if that is unknown.
pub(super) fn save(
    site: &Site,
    hosts: &[Host],
    revoked: &[Host],
    is_password_current: Option<bool>,
) -> Result<String, Failure> {
    // The store is the user's directory of profiles. Commands use the current one unless they name another.
    let store = Store::find()?;
    let name = &site.name;
    let trust = trust_path(site)?;
    let existing = store.has(name).then(|| store.read(name)).transpose()?;
    if existing.as_ref().is_some_and(|settings| pairs::value(settings, TRUST_KEY) != Some(trust.as_str())) {
        let remedy = format!("to replace it, run `vltava profile delete {name}` and deploy again");
        return Ok(format!("kept the profile {name}, which does not use this directory; {remedy}"));
    }

    let mut settings = match &existing {
        Some(settings) => settings.clone(),
        None => login(site, trust)?,
    };
    if let Some(warning) = update_password(site, &mut settings, is_password_current)? {
        terminal::warn(&warning);
    }
    for ((key, wanted), (_, unwanted)) in address_lists(hosts)?.into_iter().zip(address_lists(revoked)?) {
        let mut entries: Vec<String> = host::list(&settings, key).into_iter().map(str::to_owned).collect();
        entries.retain(|entry| !unwanted.contains(entry));
        for entry in wanted {
            if !entries.contains(&entry) {
                entries.push(entry);
            }
        }
        set_list(&mut settings, key, &entries);
    }
    if existing.as_ref() != Some(&settings) {
        store.write(name, &settings)?;
    }

    // A later deployment must not redirect the commands of someone who has switched to another cluster.
    match store.current()?.filter(|current| current != name && existing.is_some()) {
        Some(current) => {
            Ok(format!("the current profile is {current}; `vltava profile use {name}` selects this cluster"))
        }
        None => {
            store.set_current(Some(name))?;
            Ok(format!("the current profile is {name}"))
        }
    }
}

/// Gives a profile of `admin` the password in the directory, if the cluster has confirmed it. Another administrator
/// may have changed either. Returns a warning if the profile or the file may be out of date.
/// `is_password_current` is that confirmation, and `None` if the brokers cannot tell.
pub(super) fn update_password(
    site: &Site,
    settings: &mut Pairs,
    is_password_current: Option<bool>,
) -> Result<Option<String>, Failure> {
    let path = site.private(ADMIN_PASSWORD);
    let file = config::shell_word(&path.to_string_lossy());
    let command = format!("`vltava profile set {} --password-file {file}`", site.name);
    if is_password_current == Some(false) {
        return Ok(Some(format!(
            "{file} does not have the current password of {ADMIN_USER}; write that into it, and run {command}"
        )));
    }

    // The operator may have removed the file, or have given the profile another login or a config provider's variable.
    let is_admin = terminal::connect::settings::user_name(settings).as_deref() == Some(ADMIN_USER);
    let profile_password =
        pairs::value(settings, "sasl.password").filter(|profile_password| !config::has_variable(profile_password));
    let Some(profile_password) = profile_password.filter(|_| is_admin && path.exists()) else { return Ok(None) };
    let password = terminal::password::in_file(&path)?;
    if profile_password == password.trim() {
        return Ok(None);
    }
    if is_password_current.is_none() {
        return Ok(Some(format!(
            "the profile has another password than {file}; if it is the older one, run {command}"
        )));
    }
    properties::set(settings, "sasl.password", &password);
    terminal::note(&format!("the profile {} gets the new password in {file}", site.name));
    Ok(None)
}

/// The settings with which a new profile authenticates as `admin`. With `SASL_INHERIT`, the Schema Registry gets the
/// same user and password.
fn login(site: &Site, trust: String) -> Result<Pairs, Failure> {
    let settings = [
        ("security.protocol", "SASL_SSL".to_owned()),
        ("sasl.mechanism", "SCRAM-SHA-512".to_owned()),
        ("sasl.username", ADMIN_USER.to_owned()),
        ("sasl.password", terminal::password::in_file(&site.private(ADMIN_PASSWORD))?),
        ("ssl.truststore.type", "PEM".to_owned()),
        (TRUST_KEY, trust),
        ("basic.auth.credentials.source", "SASL_INHERIT".to_owned()),
    ];
    Ok(settings.map(|(key, value)| (key.to_owned(), value)).to_vec())
}
