//! Finds and reads the files of `vltava apply`. Missing a file would remove its objects, so any failure ends the run.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use manifests::{Document, Input, Kind, Loaded};
use terminal::exit::Failure;
use terminal::input::{self, MAX_DATA_BYTES};
use terminal::{pairs, visible};

use super::Labels;

const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
/// Limit on the errors that are printed.
const MAX_PROBLEMS: usize = 50;

/// Reads the documents that `labels` selects by their label `strimzi.io/cluster`. `input` parses the files, and
/// collects the errors of all of them.
///
/// `has_owner` means that the run has `--owner`, and so can remove that owner's objects whose documents are missing.
/// Empty input is therefore suspect: unless `allows_empty`, a path without a file is an error, and with an owner so is
/// a file without any text.
pub(super) fn load(
    mut input: Input,
    paths: &[PathBuf],
    labels: &Labels,
    has_owner: bool,
    allows_empty: bool,
) -> Result<Loaded, Failure> {
    let mut files = Vec::new();
    let mut seen = BTreeMap::new();
    for path in paths {
        if !collect(path, &mut files, &mut seen)? && !allows_empty {
            let cause = format!("{} has no YAML or JSON file, so nothing was changed", path.display());
            let remedy = if has_owner { "; to remove its objects, add --allow-empty" } else { "" };
            // `visible` escapes the control characters that a file name can have.
            return Err(Failure::new(visible(&format!("{cause}{remedy}"))));
        }
    }

    for (index, file) in files.iter().enumerate() {
        let (name, bytes) = read(file)?;
        // A failed `helm template > FILE` leaves an empty file.
        if has_owner && !allows_empty && bytes.trim_ascii().is_empty() {
            let remedy = "to remove its objects, delete it or add --allow-empty";
            return Err(Failure::new(visible(&format!("{name} is empty, so nothing was changed; {remedy}"))));
        }
        terminal::progress(&format!("reading file {} of {}", index + 1, files.len()));
        input.add_file(&name, &bytes);
    }
    terminal::end_progress();

    // The labels of the topics and users, and those of the connectors.
    let found = RefCell::new([BTreeSet::new(), BTreeSet::new()]);
    // `labels.of` is `--connect-cluster` for a connector, and `--cluster` otherwise. A document is selected if it has
    // no label, if that flag is absent, or if both agree. The closure also collects the labels.
    let is_selected = |document: &Document| {
        found.borrow_mut()[usize::from(document.id.kind == Kind::Connector)].extend(document.cluster.clone());
        document.cluster.as_ref().zip(labels.of(document)).is_none_or(|(own, wanted)| own == wanted)
    };
    // `pairs::ask` reads the environment variable or the file to which a password in a Secret refers.
    let loaded = input.finish(&is_selected, &pairs::ask).map_err(|problems| {
        let mut messages: Vec<String> =
            problems.iter().take(MAX_PROBLEMS).map(|problem| visible(&problem.to_string())).collect();
        messages.extend(
            (problems.len() > MAX_PROBLEMS).then(|| format!("and at least {} more", problems.len() - MAX_PROBLEMS)),
        );
        Failure::all(messages)
    })?;

    let [of_kafka, of_connect] = found.into_inner();
    check_labels(&of_kafka, labels.cluster.as_ref(), "--cluster")?;
    // With `--allow-empty`, the chosen Connect cluster need not have a document left. A misspelt label is still found
    // later: the plan of the changes refuses to delete a connector's last copy if its document was only deselected.
    if !allows_empty || labels.connect_cluster.is_none() {
        check_labels(&of_connect, labels.connect_cluster.as_ref(), "--connect-cluster")?;
    }
    Ok(loaded)
}

/// Documents for several clusters need a choice, and a misspelt choice must not select nothing.
fn check_labels(found: &BTreeSet<String>, wanted: Option<&String>, flag: &str) -> Result<(), Failure> {
    let is_unambiguous = wanted.map_or(found.len() <= 1, |wanted| found.is_empty() || found.contains(wanted));
    if is_unambiguous {
        return Ok(());
    }
    let names = visible(&found.iter().cloned().collect::<Vec<_>>().join(", "));
    Err(Failure::usage(format!("the documents' labels strimzi.io/cluster name {names}; choose one with {flag}")))
}

/// Adds a file, or the YAML and JSON files in a directory and below it, and returns whether there is any. `seen` has
/// that result for the targets of all paths so far, so that links add nothing twice and form no loop.
fn collect(path: &Path, files: &mut Vec<PathBuf>, seen: &mut BTreeMap<PathBuf, bool>) -> Result<bool, Failure> {
    // A pipe has no target. A missing file fails when it is read.
    let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    if let Some(has_file) = seen.get(&target) {
        return Ok(*has_file);
    }
    let mut has_file = path.as_os_str() == "-" || !path.is_dir();
    // A directory counts as empty while it is being read, which ends a loop of links.
    seen.insert(target.clone(), has_file);
    if has_file {
        files.push(path.to_owned());
        return Ok(true);
    }

    // `Disk::list` would skip the entries that it cannot inspect.
    let unreadable = |path: &Path, error| Failure::new(visible(&format!("cannot read {}: {error}", path.display())));
    let mut entries = BTreeSet::new();
    for entry in path.read_dir().map_err(|error| unreadable(path, error))? {
        entries.insert(entry.map_err(|error| unreadable(path, error))?.path());
    }
    // Hidden entries, such as `.git`, are skipped. The set keeps the others in a stable order.
    for entry in
        entries.iter().filter(|entry| !entry.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")))
    {
        let is_dir = entry.metadata().map_err(|error| unreadable(entry, error))?.is_dir();
        let extension = entry.extension().unwrap_or_default();
        if is_dir || EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known)) {
            has_file |= collect(entry, files, seen)?;
        }
    }
    seen.insert(target, has_file);
    Ok(has_file)
}

/// The file's name in messages, and its content.
fn read(file: &Path) -> Result<(String, Vec<u8>), Failure> {
    if file.as_os_str() != "-" {
        // A JSON file may have comments, which are removed before it is parsed.
        let bytes = match file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json")) {
            true => input::parsed(file, |bytes| Ok(input::without_comments(&input::document(bytes)?).into_bytes()))?,
            false => input::bytes(file, MAX_DATA_BYTES)?,
        };
        return Ok((file.display().to_string(), bytes));
    }
    // If standard input is a terminal, this says that the command waits for the keyboard.
    input::note_if_typed();
    let mut bytes = Vec::new();
    // One byte more than the limit shows whether the input exceeds it.
    io::stdin().take(MAX_DATA_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > MAX_DATA_BYTES {
        return Err(Failure::new("standard input is larger than 64 MiB; use a directory with several files"));
    }
    Ok(("standard input".to_owned(), bytes))
}
