//! A dry run of a start: it binds and releases the ports, and inspects the directories.

use std::cell::RefCell;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use broker_state::authentication::ListenerSecurity;
use controller::kraft;
use controller_client::live_config::LiveConfig;
use metadata_files::format::directories;
use replica_manager::peers::{Role, client_config};
use runtime::Space;
use storage::{DirectoryError, LogDirectory};
use vltava_client::ClientConfig;

use super::advertised;
use super::identity::{Survey, survey};
use super::ports::{ending_certificates, exposures, listener_security, metrics_error, open_metrics, try_listeners};
use super::start::{ServerOptions, StartError, check_served};

/// What a start would do.
#[derive(Debug)]
pub struct Preview {
    /// The cluster that the directories belong to; `None`: they would be formatted for a new one.
    pub cluster_id: Option<String>,
    /// The listeners and the addresses they would get.
    pub listeners: Vec<(String, SocketAddr)>,
    /// Where metrics would be served, if they are.
    pub metrics: Option<SocketAddr>,
    /// The log directories.
    pub directories: Vec<(PathBuf, DirectoryPreview)>,
    /// Problems that do not prevent the start, but that the operator should know of.
    pub warnings: Vec<String>,
    /// The security settings of each listener. Nothing has been requested from an identity provider or a KDC.
    pub security: Arc<[Arc<ListenerSecurity>]>,
    /// How the node would connect to controllers, if its settings allow that.
    pub to_controllers: Option<ClientConfig>,
    /// The same for other brokers.
    pub to_brokers: Option<ClientConfig>,
}

/// What a start would find at the path of a log directory.
#[derive(Clone, Debug)]
pub enum DirectoryPreview {
    /// An existing directory, with the space of its file system if that is known.
    There(Option<Space>),
    /// The directory does not exist, and would be created.
    Missing,
    /// A directory that cannot be used, and why. The node would start without it.
    Offline(String),
}

/// Reports what a start would do, or why it would fail. Nothing is changed.
pub async fn preview(options: &ServerOptions) -> Result<Preview, StartError> {
    let mut in_use = Vec::new();
    let preview = preview_beside(options, &mut in_use).await;
    // A port or a directory that another process holds would fail the start first.
    in_use.into_iter().next().map_or(preview, Err)
}

/// Like [`preview`], for use beside a running broker. Ports and directories that another process holds are added to
/// `in_use`, and everything else is still checked.
pub async fn preview_beside(options: &ServerOptions, in_use: &mut Vec<StartError>) -> Result<Preview, StartError> {
    let settings = &options.settings;
    let disk = &options.disk;
    // This rejects a configuration that needs an unsupported feature.
    check_served(settings)?;
    // This loads the security settings of each listener, and fails if they are invalid.
    let listener_security = listener_security(&Arc::new(settings.clone()), disk)?;
    // For a port that is in use, `try_listeners` tries the listener's host with any free port.
    let opened = try_listeners(settings, in_use).await?;

    let mut warnings = Vec::new();
    // There is no port if metrics are off, or if the default port is in use, which is only a warning.
    let metrics = match open_metrics(options, &mut warnings).await {
        Ok(port) => port.and_then(|port| port.address().ok()),
        Err(error) if error.kind() == ErrorKind::AddrInUse => {
            in_use.push(metrics_error(settings, &error));
            None
        }
        Err(error) => return Err(metrics_error(settings, &error)),
    };

    let survey = survey_beside(options, in_use)?;
    // Only the error matters here: it names a directory that the operator must format.
    survey.would_be_formatted(options.formats_itself)?;
    // `stored` has the dynamic broker configuration from the metadata log. Each key of the configuration file that it
    // overrides gets a warning.
    let (_, stored) =
        kraft::inspect_configs(disk, Path::new(settings.metadata_log_dir())).map_err(StartError::Metadata)?;
    warnings.extend(LiveConfig::of(&stored, settings.node_id()).layers(settings).overridden_keys());

    let listeners: Vec<_> = opened.iter().map(|(listener, address)| (listener.name().to_owned(), *address)).collect();
    // An exposure is an insecure port that other machines can reach.
    warnings.extend(exposures(settings, &listeners));
    // These are the certificates that have expired, or will soon.
    warnings.extend(ending_certificates(&listener_security, options.clock.now_ms()));
    warnings.extend(survey.failed.iter().map(|(path, error)| format!("{} would be offline: {error}", path.display())));
    // These warnings name the advertised hosts that do not resolve here. With
    // `vltava.advertised.listeners.verify=true`, an unknown name is an error.
    warnings.extend(advertised::verify(settings).await?);

    let found = directories(settings).into_iter().map(|path| {
        let failure = survey.failed.iter().find(|(failed, _)| *failed == path);
        let found = match failure {
            Some((_, error)) => DirectoryPreview::Offline(error.to_string()),
            None if disk.exists(&path) => DirectoryPreview::There(disk.free_space(&path).ok()),
            None => DirectoryPreview::Missing,
        };
        (path, found)
    });
    let directories = found.collect();
    Ok(Preview {
        cluster_id: survey.cluster_id,
        listeners,
        metrics,
        directories,
        warnings,
        security: listener_security,
        to_controllers: client_config(settings, Role::Controller).ok(),
        to_brokers: client_config(settings, Role::Broker).ok(),
    })
}

/// Inspects the directories. One that another process has locked is added to `in_use`, and only its cluster id is read.
fn survey_beside(options: &ServerOptions, in_use: &mut Vec<StartError>) -> Result<Survey, StartError> {
    let settings = &options.settings;
    let disk = &options.disk;
    let in_use = RefCell::new(in_use);
    survey(disk, settings, |path| match LogDirectory::inspect(disk, path, settings.node_id()) {
        Err(error @ DirectoryError::Locked(_)) => {
            in_use.borrow_mut().push(error.into());
            LogDirectory::identity(disk, path)
        }
        inspected => inspected,
    })
}
