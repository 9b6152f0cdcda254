//! Writes the rows of one flush to new files, one for each table partition.

use iceberg::data_file::DataWriter;
use iceberg::{Batch, DataFile, Files};

use super::Target;
use crate::error::Result;
use crate::rows::Rows;

pub(super) struct NewFiles<'a> {
    files: &'a Files,
    rows: &'a Rows,
    /// Only one file is open at a time, which limits the memory.
    open: Option<DataWriter<'a>>,
    finished: Vec<DataFile>,
}

impl<'a> NewFiles<'a> {
    pub(super) fn new(target: &'a Target) -> NewFiles<'a> {
        NewFiles { files: &target.files, rows: &target.rows, open: None, finished: Vec::new() }
    }

    /// Appends the rows to the files of their table partitions. Returns the indexes of the batch's rows in the order in
    /// which the files have them, from which an upsert finds each row's position in its file.
    pub(super) async fn write(&mut self, batch: Batch) -> Result<Vec<usize>> {
        let mut order = Vec::with_capacity(batch.rows);
        // `split` groups the rows by table partition.
        for part in self.rows.partitioner.split(batch) {
            // The open file continues from the previous batch only if it is for the same table partition.
            if let Some(other) = self.open.take_if(|file| *file.partition() != part.partition) {
                self.finished.push(other.finish().await?);
            }
            let file = match &mut self.open {
                Some(file) => file,
                none => none.insert(DataWriter::new(self.files, &self.rows.schema, part.partition)?),
            };
            file.write(part.batch).await?;
            // `part.rows` has the positions that the part's rows had in the batch.
            order.extend(part.rows);
        }
        Ok(order)
    }

    pub(super) async fn finish(mut self) -> Result<Vec<DataFile>> {
        if let Some(file) = self.open {
            self.finished.push(file.finish().await?);
        }
        Ok(self.finished)
    }
}
