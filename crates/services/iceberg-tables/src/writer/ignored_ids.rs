//! Finds out whether an earlier release has written change events with column ids, as when Connect was upgraded first.
//!
//! It has put their values into the columns with the fields' names, so the renames that the ids show have already had an
//! effect. The rows have their records' headers.

use iceberg::Table;
use iceberg::data_file::DataReader;

use super::{Target, Writer};
use crate::error::{Error, Result};
use crate::rows::{KafkaColumn, kafka_field};
use crate::values::debezium::IDS_HEADER;

impl Writer {
    /// Searches the table once, before the writer takes its first event with column ids.
    pub(super) async fn search_ignored_ids(&mut self) -> Result<()> {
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

        let no_bounded_column = 0;
        // The newest files are the most likely to have one.
        for data in table.live_files(no_bounded_column).await?.data.iter().rev() {
            let mut reader = DataReader::open(&self.files, &data.file, &schema).await?;
            while let Some(batch) = reader.next().await? {
                let keys = &batch.columns[0];
                // The column has one word for each value.
                if (0..keys.words().len()).any(|index| keys.bytes_at(index) == IDS_HEADER.as_bytes()) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}
