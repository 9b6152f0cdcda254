//! Position delete files. Those of this crate refer to one data file each, so they leave the table together with it.

use super::{DataReader, DataWriter};
use crate::manifest::DELETED_PATH_ID;
use crate::{Batch, Content, DataFile, Field, Files, Kind, Result, Schema};

/// The field id that Iceberg's specification reserves for the column `pos`.
const DELETED_POSITION_ID: i32 = 2_147_483_545;
/// The most rows of a row group.
/// Each row repeats the URL in memory.
const GROUP_ROWS: usize = 32_768;

fn schema() -> Schema {
    let required = |id, name, kind| Field { id, is_required: true, ..Field::new(name, kind) };
    Schema::new(vec![
        required(DELETED_PATH_ID, "file_path", Kind::String),
        required(DELETED_POSITION_ID, "pos", Kind::Long),
    ])
}

/// Writes a position delete file, which marks rows of the data file `data` as deleted, and returns its description for
/// a manifest. `positions` are the indexes of those rows in `data`, in ascending order. `files` is the table's
/// location in the object store. The new file belongs to the same partition as `data`.
pub async fn write_deleted_positions(files: &Files, data: &DataFile, positions: &[u32]) -> Result<DataFile> {
    let schema = schema();
    let mut writer = DataWriter::new(files, &schema, data.partition.clone())?;
    for group in positions.chunks(GROUP_ROWS) {
        let mut batch = Batch::of(&schema);
        for position in group {
            for column in batch.columns.iter_mut() {
                // Both columns are required and not in a list, so their definition and repetition levels are 0.
                column.push_levels(0, 0);
            }
            batch.columns[0].push_bytes(data.path.as_bytes());
            // A word is the `i64` in which a column stores an integer.
            batch.columns[1].push_word((*position).into());
        }
        batch.rows = group.len();
        writer.write(batch).await?;
    }
    let mut file = writer.finish().await?;
    // A reader uses the lower and upper bounds of `file_path` to find the data file that the deletes apply to. The
    // writer takes bounds from Parquet's statistics, which truncate long values, so they are replaced by the whole URL.
    for bounds in [&mut file.lower_bounds, &mut file.upper_bounds] {
        bounds.retain(|(id, _)| *id != DELETED_PATH_ID);
        bounds.push((DELETED_PATH_ID, data.path.clone().into_bytes()));
    }
    Ok(DataFile { content: Content::PositionDeletes, referenced_file: Some(data.path.clone()), ..file })
}

/// Appends the positions that a delete file names for the data file with this URL.
pub async fn read_deleted_positions(
    files: &Files,
    deletes: &DataFile,
    data_path: &str,
    positions: &mut Vec<u32>,
) -> Result<()> {
    let schema = schema();
    let mut reader = DataReader::open(files, deletes, &schema).await?;
    while let Some(batch) = reader.next().await? {
        let paths = &batch.columns[0];
        let numbers = batch.columns[1].words();
        // Another engine's delete file can refer to several data files. A column has one word, an `i64`, for each value
        // that is not null, so `take` keeps the index in range if a file lacks paths.
        let own = numbers.iter().take(paths.words().len()).enumerate();
        let own = own.filter(|(row, _)| paths.bytes_at(*row) == data_path.as_bytes());
        positions.extend(own.filter_map(|(_, position)| u32::try_from(*position).ok()));
    }
    Ok(())
}
