//! `Written`: a listing of a node's files, which shows what a row has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::hostile::bystander::OTHERS;

/// Every folder and file below a directory, with the length of each log. It omits the files that a node derives from
/// its logs at arbitrary times.
pub struct Written(BTreeMap<PathBuf, u64>);

impl Written {
    pub fn below(directory: &Path) -> Written {
        let (mut found, mut folders) = (BTreeMap::new(), vec![directory.to_owned()]);
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).expect("a folder can be listed").map(|it| it.expect("an entry")) {
                if is_derived(&entry.file_name().to_string_lossy()) {
                    continue;
                }
                let (path, about) = (entry.path(), entry.metadata().expect("it is there"));
                let is_log = path.extension().is_some_and(|ending| ending == "log");
                folders.extend(about.is_dir().then(|| path.clone()));
                found.insert(
                    path.strip_prefix(directory).expect("it is below").to_owned(),
                    if is_log { about.len() } else { 0 },
                );
            }
        }
        Written(found)
    }

    /// The names of the topics and other files that have changed since `before`.
    pub fn since(&self, before: &Written) -> String {
        let changed = self.0.keys().chain(before.0.keys()).filter(|path| self.0.get(*path) != before.0.get(*path));
        let names: BTreeSet<String> = changed.map(|path| topic_of(path)).filter(|name| name != OTHERS).collect();
        Vec::from_iter(names).join(", ")
    }
}

fn is_derived(name: &str) -> bool {
    // The node probes its disk after a stall.
    let endings = ["index", ".snapshot", "-checkpoint", "deleted-offsets", ".tmp", "vltava-probe"];
    // The journal repeats writes to the logs, when several of them wait for an fsync together.
    let journal = ["vltava-journal", "vltava-must-replay-its-journal"];
    endings.iter().any(|ending| name.ends_with(ending)) || journal.contains(&name)
}

fn topic_of(path: &Path) -> String {
    let folder = path.strip_prefix("data").ok().and_then(|inside| inside.iter().next()?.to_str());
    let partition = folder.and_then(|name| name.rsplit_once('-')).filter(|(_, number)| number.parse::<u32>().is_ok());
    partition.map_or_else(|| path.display().to_string(), |(topic, _)| topic.to_owned())
}
