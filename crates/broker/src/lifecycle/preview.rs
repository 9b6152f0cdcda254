//! What a start with a configuration would do, without doing it: ports are tried and given back, directories are looked at.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::Space;
use storage::LogDirectory;

use super::advertised;
use super::identity::survey;
use super::ports::{doors, ending_certificates, exposures, open_listeners, open_metrics};
use super::start::{ServerOptions, StartError, check_served};
use crate::format::directories;
use crate::kraft;
use crate::memory::Memory;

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
    /// What does not keep the node from starting, but somebody should know.
    pub warnings: Vec<String>,
}

/// What a start would find in the place of a log directory.
#[derive(Clone, Debug)]
pub enum DirectoryPreview {
    /// A directory with so much room on its file system, as far as that can be told.
    There(Option<Space>),
    /// Nothing: it would be made.
    Missing,
    /// A directory that cannot be used, and why. The node would go on without it.
    Offline(String),
}

/// Says what a start would do, or why it would fail. Nothing is changed.
pub async fn preview(options: &ServerOptions) -> Result<Preview, StartError> {
    let (settings, disk) = (&options.settings, &options.disk);
    check_served(settings)?;
    let doors = doors(&Arc::new(settings.clone()), disk)?;
    let opened = open_listeners(settings, &Memory::of(settings)).await?;
    let metrics = open_metrics(settings).await?.and_then(|port| port.address().ok());
    let survey = survey(disk, settings, |path| LogDirectory::inspect(disk, path, settings.node_id()))?;
    survey.would_be_formatted(options.formats_itself)?;
    kraft::inspect(disk, Path::new(settings.metadata_log_dir())).map_err(StartError::Metadata)?;
    let listeners: Vec<_> = opened.iter().map(|listener| (listener.name().to_owned(), listener.address())).collect();
    let mut warnings = exposures(settings, &listeners);
    warnings.extend(ending_certificates(&doors, options.clock.now_ms()));
    warnings.extend(survey.failed.iter().map(|(path, error)| format!("{} would be offline: {error}", path.display())));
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
    Ok(Preview { cluster_id: survey.cluster_id, listeners, metrics, directories, warnings })
}
