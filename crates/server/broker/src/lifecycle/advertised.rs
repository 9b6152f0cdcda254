//! The addresses that a node advertises, and a check that their host names resolve.

use std::net::SocketAddr;
use std::time::Duration;

use config::{Listener, Settings};
use runtime::HostName;
use types::Str;

use super::start::StartError;

const VERIFY: &str = "vltava.advertised.listeners.verify";

/// The timeout of a lookup, so that a silent name server cannot block the start.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns each listener's advertised host, with the port that was actually bound.
/// `addresses` has the bound address of each listener by its name.
pub(super) fn advertised(settings: &Settings, addresses: &[(String, SocketAddr)]) -> Vec<(Listener, Str, u16)> {
    let announced = settings.listeners().advertised.iter();
    announced
        .map(|listener| {
            let opened = addresses.iter().find(|(name, _)| *name == listener.name).map(|(_, address)| address);
            // With port 0, the operating system has chosen the port.
            let port = if listener.port == 0 { opened.map_or(0, SocketAddr::port) } else { listener.port };
            (listener.clone(), Str::from(host(listener)), port)
        })
        .collect()
}

/// Returns warnings about advertised names that do not resolve here, which is normal in containers. With
/// `vltava.advertised.listeners.verify=true` an unknown name is an error, but a name server that is down is not.
pub(super) async fn verify(settings: &Settings) -> Result<Vec<String>, StartError> {
    let mut warnings = Vec::new();
    let is_strict = settings.get_bool(VERIFY);
    // An explicit `false` turns the lookups off, whereas the default only warns.
    if !is_strict && settings.explicit(VERIFY).is_some() {
        return Ok(warnings);
    }
    for listener in &settings.listeners().advertised {
        let host = host(listener);
        warnings.extend(judge(&listener.name, &host, runtime::look_up(&host, LOOKUP_TIMEOUT).await, is_strict)?);
    }
    Ok(warnings)
}

/// Turns the result of a lookup into a warning, an error, or `None` if the name resolves. `is_strict` is the value of
/// `VERIFY`. `Unknown` means that the name does not exist, and `LookupFailed` that the lookup gave no result.
fn judge(listener: &str, host: &str, found: HostName, is_strict: bool) -> Result<Option<String>, StartError> {
    let intro = format!("listener {listener} advertises the host {host}");
    match found {
        HostName::Known => Ok(None),
        HostName::LookupFailed => Ok(Some(format!("{intro}, and the DNS lookup of that name got no response"))),
        HostName::Unknown if !is_strict => Ok(Some(format!(
            "{intro}, and that name does not resolve on this machine; correct advertised.listeners unless clients can \
             resolve it"
        ))),
        HostName::Unknown => Err(StartError::Configuration(format!(
            "{intro}, and that name does not resolve; correct advertised.listeners, or set {VERIFY}=false if only \
             clients can resolve it"
        ))),
    }
}

/// The advertised host, which defaults to the machine's name.
fn host(listener: &Listener) -> String {
    match listener.host.as_str() {
        "" => runtime::host_name().unwrap_or_else(|| "localhost".to_owned()),
        host => host.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(advertised: &str) -> Settings {
        let mut pairs = Settings::zero_configuration_properties();
        pairs.push(("advertised.listeners".to_owned(), advertised.to_owned()));
        Settings::from_properties(&pairs).expect("valid").0
    }

    #[test]
    fn port_zero_is_advertised_as_the_bound_port() {
        let opened = [("PLAINTEXT".to_owned(), SocketAddr::from(([0, 0, 0, 0], 4711)))];
        let announced = |text| advertised(&settings(text), &opened).remove(0);
        assert_eq!((announced("PLAINTEXT://a:0").1.as_str(), announced("PLAINTEXT://a:0").2), ("a", 4711));
        assert_eq!(announced("PLAINTEXT://a:9092").2, 9092);
    }

    #[test]
    fn a_silent_name_server_does_not_keep_the_node_from_starting() {
        assert!(judge("PLAINTEXT", "a.example", HostName::LookupFailed, true).unwrap().unwrap().contains("a.example"));
        assert!(judge("PLAINTEXT", "a.example", HostName::Unknown, true).is_err());
    }
}
