//! A table as it was loaded, and the files of its snapshots.

use std::collections::{BTreeSet, HashMap, HashSet};

use crate::data_file::read_deleted_positions;
use crate::manifest::{self, Manifest, Status};
use crate::metadata::Metadata;
use crate::{Content, DataFile, Files, Result};

/// One version of a table.
pub struct Table {
    /// Its name within the catalog's namespace.
    pub name: String,
    /// Its metadata.
    pub metadata: Metadata,
    /// The URL of the metadata file.
    pub metadata_location: Option<String>,
    /// The files below its location.
    pub files: Files,
}

/// A file of the current snapshot.
#[derive(Clone, Debug)]
pub struct LiveFile {
    /// Its entry, without the statistics.
    pub file: DataFile,
    /// The upper bound of the long or timestamp column that the caller has asked for.
    pub upper_bound: Option<i64>,
    /// The data sequence number. Position deletes apply only to data files whose number is not higher than theirs.
    sequence_number: i64,
    /// The URL of the manifest that lists it.
    pub(crate) manifest: String,
}

/// The files of the current snapshot.
#[derive(Debug, Default)]
pub struct LiveFiles {
    /// The data files, oldest first.
    pub data: Vec<LiveFile>,
    /// The position delete files that refer to one data file, by its URL.
    pub deletes: HashMap<String, Vec<LiveFile>>,
    /// The other position delete files. Only other engines write them.
    pub shared_deletes: Vec<LiveFile>,
    /// Only other engines write equality deletes.
    pub has_equality_deletes: bool,
}

impl LiveFiles {
    /// The delete files that refer only to this data file.
    pub fn deletes_of(&self, data: &LiveFile) -> &[LiveFile] {
        self.deletes.get(&data.file.path).map_or(&[], Vec::as_slice)
    }

    /// All position delete files that may apply to this data file.
    pub fn all_deletes_of<'a>(&'a self, data: &'a LiveFile) -> impl Iterator<Item = &'a LiveFile> + Send {
        // `may_equal` is false only if the partitions certainly differ.
        let applies = |deletes: &&LiveFile| {
            deletes.file.partition.may_equal(&data.file.partition) && deletes.sequence_number >= data.sequence_number
        };
        self.deletes_of(data).iter().chain(&self.shared_deletes).filter(applies)
    }

    /// The position delete files whose data files have left the table, as after another engine's rewrite.
    pub fn dangling_deletes(&self) -> Vec<&LiveFile> {
        let paths: HashSet<&str> = self.data.iter().map(|data| data.file.path.as_str()).collect();
        let of_one_file =
            self.deletes.iter().filter(|(path, _)| !paths.contains(path.as_str())).flat_map(|(_, files)| files);
        // A shared delete file applies only to the data files of its partition that are not newer than itself.
        let is_unused = |shared: &&LiveFile| {
            let mut older = self.data.iter().take_while(|data| data.sequence_number <= shared.sequence_number);
            !older.any(|data| data.file.partition.may_equal(&shared.file.partition))
        };
        of_one_file.chain(self.shared_deletes.iter().filter(is_unused)).collect()
    }

    /// The deleted rows of a data file, in ascending order.
    pub async fn deleted_positions(&self, files: &Files, data: &LiveFile) -> Result<Vec<u32>> {
        let mut positions = Vec::new();
        let deletes: Vec<&LiveFile> = self.all_deletes_of(data).collect();
        for delete in deletes {
            read_deleted_positions(files, &delete.file, &data.file.path, &mut positions).await?;
        }
        // A position beyond the file's rows deletes nothing, and several delete files can name one row.
        positions.retain(|position| i64::from(*position) < data.file.rows);
        positions.sort_unstable();
        positions.dedup();
        Ok(positions)
    }
}

impl Table {
    /// The manifests of the current snapshot, without those that list only removed files.
    pub(crate) async fn manifests(&self) -> Result<Vec<Manifest>> {
        let Some(snapshot) = self.metadata.snapshot() else { return Ok(Vec::new()) };
        let mut manifests = manifest::read_list(&self.files, &snapshot.manifest_list).await?;
        manifests.retain(|manifest| manifest.live_files() > 0);
        Ok(manifests)
    }

    /// The values of a column in the data files, including deleted rows. `None` if a file lacks the statistics.
    /// Nulls do not count. `id` is the column's field id.
    pub async fn count_values(&self, id: i32) -> Result<Option<i64>> {
        let mut count = 0_i64;
        for manifest in self.manifests().await? {
            let entries = manifest.entries(&self.files).await?;
            for entry in
                entries.iter().filter(|entry| entry.status != Status::Deleted && entry.file.content == Content::Data)
            {
                let Some((_, nulls)) = entry.file.null_counts.iter().find(|(column, _)| *column == id) else {
                    return Ok(None);
                };
                count = count.saturating_add(entry.file.rows.saturating_sub(*nulls));
            }
        }
        Ok(Some(count))
    }

    /// Lists the files of the current snapshot from its manifests. A file keeps none of its statistics
    /// except the upper bound of the column with the field id `bounded_id`.
    pub async fn live_files(&self, bounded_id: i32) -> Result<LiveFiles> {
        let mut live = LiveFiles::default();
        for manifest in self.manifests().await? {
            for entry in manifest.entries(&self.files).await? {
                let DataFile { content, path, format, partition, rows, bytes, referenced_file, upper_bounds, .. } =
                    entry.file;
                let bound = upper_bounds.into_iter().find(|(id, _)| *id == bounded_id);
                // Iceberg stores the bound of a long or a timestamp as eight little-endian bytes.
                let file = LiveFile {
                    file: DataFile { content, path, format, partition, rows, bytes, ..DataFile::default() },
                    upper_bound: bound.and_then(|(_, bytes)| bytes.try_into().ok()).map(i64::from_le_bytes),
                    sequence_number: entry.sequence_number,
                    manifest: manifest.path.clone(),
                };
                // `referenced_file` is the URL of the data file, if a delete file has positions in only that one.
                match (content, referenced_file) {
                    _ if entry.status == Status::Deleted => {}
                    (Content::Data, _) => live.data.push(file),
                    (Content::PositionDeletes, Some(data)) => live.deletes.entry(data).or_default().push(file),
                    (Content::PositionDeletes, None) => live.shared_deletes.push(file),
                    (Content::EqualityDeletes, _) => live.has_equality_deletes = true,
                }
            }
        }
        live.data.sort_by_key(|file| file.sequence_number);
        Ok(live)
    }

    /// Removes from `paths` the URLs that a snapshot of this version references. It deletes no file.
    pub async fn remove_referenced(&self, paths: &mut BTreeSet<String>) -> Result<()> {
        // File names are unique, and engines may spell the rest of a URL differently.
        let name = |path: &str| path.rsplit('/').next().unwrap_or_default().to_owned();
        let mut unreferenced: HashSet<String> = paths.iter().map(|path| name(path)).collect();
        let mut seen = HashSet::new();
        for snapshot in self.metadata.snapshots.iter().rev() {
            if unreferenced.is_empty() {
                break;
            }
            unreferenced.remove(&name(&snapshot.manifest_list));
            for manifest in manifest::read_list(&self.files, &snapshot.manifest_list).await? {
                unreferenced.remove(&name(&manifest.path));
                // Snapshots share most of their manifests, so each is read only once.
                if seen.insert(name(&manifest.path)) {
                    let entries = manifest.entries(&self.files).await?;
                    for entry in entries.iter().filter(|entry| entry.status != Status::Deleted) {
                        unreferenced.remove(&name(&entry.file.path));
                    }
                }
            }
        }
        paths.retain(|path| unreferenced.contains(&name(path)));
        Ok(())
    }
}
