//! Finds out whether an earlier release has written change events with column ids, as when Connect was upgraded first.
//!
//! A column id stays with a source column through a rename, and connectors send the ids in a record header. An earlier
//! release ignored them, and put the values into the columns with the fields' names. So the renames that the ids show
//! have already had an effect. Each row has its record's headers in the column `_kafka`.

use iceberg::Table;
use iceberg::data_file::DataReader;

use super::{Target, Writer};
use crate::error::{Error, Result};
use crate::rows::{KafkaColumn, kafka_field};
use crate::values::debezium::IDS_HEADER;

impl Writer {
    /// Searches the table once, before the writer takes its first event with column ids.
    pub(super) async fn search_ignored_ids(&mut self) -> Result<()> {
        // After `Superseded`, here for a dropped table, the writer starts again from the table's current state.
        let table = self.lake.catalog.load(&self.table_name).await?.ok_or(Error::Superseded)?;
        // This fails if another writer has changed the table.
        self.check(Some(&table))?;

        let target = self.target.as_mut().expect("only a table has rows to search");
        target.rows.has_ignored_ids = target.has_row_with_ids(&table).await?;
        target.needs_id_search = false;
        Ok(())
    }
}

impl Target {
    /// Whether a row of the table has the header with column ids. It reads only the headers' keys.
    async fn has_row_with_ids(&self, table: &Table) -> Result<bool> {
        let id = kafka_field(&self.rows.schema, KafkaColumn::HeaderKey).id;
        let schema = self.rows.schema.project(|leaf| leaf.id == id);

        // `live_files` lists the files of the current snapshot, each with the upper bound of one column. No bound is
        // needed here, and no column has the id 0.
        let no_bounded_column = 0;
        // The newest files are the most likely to have such a row.
        for data in table.live_files(no_bounded_column).await?.data.iter().rev() {
            let mut reader = DataReader::open(&self.files, &data.file, &schema).await?;
            while let Some(batch) = reader.next().await? {
                let keys = &batch.columns[0];
                // The column has the header keys of all rows in the batch. `words` has one integer for each key: where
                // its bytes end.
                if (0..keys.words().len()).any(|index| keys.bytes_at(index) == IDS_HEADER.as_bytes()) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}
