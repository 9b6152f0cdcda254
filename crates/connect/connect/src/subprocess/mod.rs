//! Connectors in other languages. Each task is a process that exchanges JSON lines with the worker on its standard
//! input and output. docs/reference/connectors/custom.md specifies the protocol.
//!
//! The command comes only from a manifest in the operator's directory. A connector's configuration reaches the process
//! as data on standard input, never as arguments or environment variables.

mod manifest;
mod process;
mod sink;
mod source;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use connect_api::{
    Config, ConfigError, Connector, ConnectorContext, ConnectorType, Description, Error, Properties, Result, Task,
    TaskContext, async_trait,
};
use serde_json::json;

use self::manifest::Manifest;
use self::process::Process;
use crate::worker_config::MANIFESTS_KEY;

/// The version of the protocol.
const PROTOCOL: u64 = 1;
/// The key in a task's configuration that holds the number of tasks.
const TASK_COUNT: &str = "vltava.task.count";

/// A connector for each `*.json` file in `directory`.
pub(crate) async fn load(directory: &Path) -> Result<Vec<Subprocess>, ConfigError> {
    let manifests = manifest::read_all(directory).await.map_err(|why| ConfigError::new(MANIFESTS_KEY, why))?;
    Ok(manifests.into_iter().map(Subprocess).collect())
}

pub(crate) struct Subprocess(Manifest);

impl Subprocess {
    /// The files that the command names, and the directory of its script, where an interpreter looks for modules.
    /// Connectors may not use these paths, because one that could write to them could run any command.
    pub(crate) async fn code_paths(&self) -> Vec<PathBuf> {
        let Manifest { program, arguments, directory, .. } = &self.0;
        // A bare name may be found in any directory of `PATH`.
        let mut paths: Vec<PathBuf> = match program.is_absolute() {
            true => vec![program.clone()],
            false => std::env::var_os("PATH")
                .iter()
                .flat_map(std::env::split_paths)
                .map(|entry| directory.join(entry).join(program))
                .collect(),
        };
        let mut files = Vec::new();
        for argument in arguments {
            // An option such as `--script=FILE` names a file too.
            let value = argument.strip_prefix('-').and_then(|option| option.split_once('=')).map(|(_, value)| value);
            files.extend(existing_file(&directory.join(value.unwrap_or(argument))).await);
        }
        // The script is the first file among the arguments, or the program itself.
        let program = if program.is_absolute() { existing_file(program).await } else { None };
        let script_directories = files.first().into_iter().chain(&program).filter_map(|script| script.parent());
        // The root directory is left out, because it contains all files.
        paths.extend(script_directories.filter(|directory| directory.parent().is_some()).map(Path::to_owned));
        [paths, files].concat()
    }
}

/// The path without symbolic links, if it is that of a regular file.
async fn existing_file(path: &Path) -> Option<PathBuf> {
    let real = tokio::fs::canonicalize(path).await.ok()?;
    tokio::fs::metadata(&real).await.ok()?.is_file().then_some(real)
}

#[async_trait]
impl Connector for Subprocess {
    fn description(&self) -> Description {
        self.0.description.clone()
    }

    fn connector_type(&self) -> ConnectorType {
        self.0.connector_type
    }

    async fn tasks(&self, _context: &ConnectorContext, max_tasks: usize) -> Result<Vec<Properties>> {
        let count = if self.0.is_parallel { max_tasks } else { 1 };
        Ok(vec![Properties::from([(TASK_COUNT.to_owned(), count.to_string())]); count])
    }

    fn supports_exactly_once(&self, _config: &Config) -> bool {
        self.0.supports_exactly_once
    }

    /// Starts the process, sends it the request `start`, and checks the version of the protocol in its response.
    /// Returns the task that passes the worker's later calls on to the process.
    async fn start(&self, context: TaskContext) -> Result<Task> {
        let mut process = Process::spawn(&self.0, &context)?;
        let ConnectorContext { name, config, .. } = &context.connector;
        // The process gets only the keys of its manifest. The others may hold the credentials of the worker's Kafka
        // clients.
        let own = self.0.description.keys.iter().filter_map(|key| config.properties().get_key_value(&key.name));
        // `task` is the number of this task. A trial (`vltava connect try`) only shows sample records, and must change
        // nothing in the other system.
        let request = json!({
            "op": "start",
            "protocol": PROTOCOL,
            "connector": name,
            "task": context.task,
            "tasks": config.count(TASK_COUNT).max(1),
            "trial": context.is_trial,
            "config": own.collect::<std::collections::BTreeMap<_, _>>(),
        });
        let response = process.call_json(&request).await?;
        if response.json("protocol")? != PROTOCOL {
            return Err(Error::fatal(format!(
                "the connector's process must respond to `start` with {{\"protocol\":{PROTOCOL}}}, the only version \
                 that this worker supports"
            )));
        }
        Ok(match self.0.connector_type {
            ConnectorType::Source => Task::Source(source::new(process)),
            // `host` is the task's interface to the worker, to which a sink reports the records that the process
            // rejects. With `sends_schemas` from the manifest, the process also gets each record's schemas.
            ConnectorType::Sink => Task::Sink(sink::new(process, context.host, self.0.sends_schemas)),
        })
    }
}
