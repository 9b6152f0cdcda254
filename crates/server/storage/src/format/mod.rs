//! Encoders and decoders for the on-disk formats. Invalid input causes an error, never a panic or an allocation out of
//! proportion to the input.

pub(crate) mod clean_shutdown;
pub(crate) mod deletions;
pub(crate) mod epoch_file;
pub(crate) mod index;
pub(crate) mod journal;
pub(crate) mod logs_checkpoint;
pub(crate) mod losses;
pub(crate) mod offset_checkpoint;
pub(crate) mod padding;
pub(crate) mod partition_metadata;
pub(crate) mod producer_snapshot;
pub(crate) mod properties;
pub(crate) mod run_file;
pub(crate) mod txn_index;

/// Returns the entry lines of a checkpoint file, which holds a version, a count and one line per entry. Kafka creates
/// these files empty, and treats a file that ends before the count as having no entries.
pub(crate) fn checkpoint_lines<'a>(content: &'a [u8], version: &str) -> Result<Vec<&'a str>, String> {
    let text = std::str::from_utf8(content).map_err(|_| "it is not text".to_owned())?;
    let mut lines = text.lines();
    match lines.next() {
        Some(first) if first.trim() != version => return Err(format!("found version {first:?}, expected {version}")),
        _ => {}
    }
    let Some(count) = lines.next() else { return Ok(Vec::new()) };
    let count: usize = count.trim().parse().map_err(|_| "the second line is not the number of entries".to_owned())?;
    let lines: Vec<&str> = lines.collect();
    if lines.len() != count {
        return Err(format!("expected {count} entries, found {}", lines.len()));
    }
    Ok(lines)
}
