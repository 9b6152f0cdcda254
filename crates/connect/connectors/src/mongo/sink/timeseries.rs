//! Creates time series collections, and converts their time field.

use connect_api::{Config, ConfigError, DatePattern, Error, Loss, Result};
use jiff::tz::TimeZone;
use mongodb::bson::{Bson, DateTime, Document, doc};

use super::keys::{TIME_FIELD, TIME_FORMAT};
use crate::mongo::client::{Client, failure};
use crate::mongo::{Namespace, encode, json};

pub(super) struct TimeField {
    name: String,
    /// `None` reads ISO 8601.
    pattern: Option<DatePattern>,
}

impl TimeField {
    /// `None` without the conversion.
    pub(super) fn new(config: &Config) -> Result<Option<TimeField>, ConfigError> {
        // The default pattern of MongoDB's own connector describes ISO 8601 with optional sections, which `DatePattern`
        // lacks. So such a pattern counts as none.
        let pattern =
            config.get(TIME_FORMAT).filter(|pattern| !(pattern.starts_with("yyyy-MM-dd") && pattern.contains('[')));
        let pattern = pattern.map(DatePattern::new).transpose().map_err(|why| ConfigError::new(TIME_FORMAT, why))?;
        let name = config.get(TIME_FIELD).filter(|_| config.flag("timeseries.timefield.auto.convert"));
        Ok(name.map(|name| TimeField { name: name.to_owned(), pattern }))
    }

    /// Converts Unix milliseconds or a string in the time field to a date. A string without an offset is in UTC. Fails
    /// if such a value is not a valid time. A missing field and values of other types stay as they are.
    pub(super) fn convert(&self, document: &mut Document) -> Result<()> {
        let ms = match (document.get(&self.name), &self.pattern) {
            (Some(Bson::Int32(ms)), _) => Some(i64::from(*ms)),
            (Some(Bson::Int64(ms)), _) => Some(*ms),
            (Some(Bson::Double(ms)), _) if ms.is_finite() => {
                // This sets a thread-local flag, from which the sink warns of the lost fraction.
                Loss::TruncatedTime.note_if(ms.fract() != 0.0);
                // The detour through `i128` makes a number out of range fail instead of saturate.
                i64::try_from(*ms as i128).ok()
            }
            (Some(Bson::String(text)), Some(pattern)) => {
                // The parser is lenient. A result is not exact if it has ignored text, has carried an overflow such as
                // month 13 into the next field, or has read a fraction of a second as a number of milliseconds.
                pattern.parse_checked(text, &TimeZone::UTC).ok().and_then(|(ms, is_exact)| is_exact.then_some(ms))
            }
            (Some(Bson::String(text)), None) => {
                // A space may stand for the `T` between date and time. Other spaces, as before the offset, are removed.
                json::parse_time(&text.replacen(' ', "T", usize::from(!text.contains('T'))).replace(' ', ""))
            }
            _ => return Ok(()),
        };
        let ms =
            ms.ok_or_else(|| Error::data(format!("the field `{}` is no time; check `{TIME_FORMAT}`", self.name)))?;
        document.insert(self.name.clone(), DateTime::from_millis(ms));
        Ok(())
    }
}

/// Creates the collection unless it exists.
pub(super) async fn create(client: &Client, (database, collection): &Namespace, config: &Config) -> Result<()> {
    let list = doc! {"listCollections": 1, "nameOnly": true, "filter": {"name": collection}};
    // Both commands run without a session (`None`), which only a retryable write needs.
    let response = client.command(database, encode(&list)?, None).await.map_err(failure)?;
    match response
        .get_document("cursor")
        .and_then(|cursor| cursor.get_array("firstBatch")?.get_document(0)?.get_str("type"))
    {
        Ok("timeseries") => return Ok(()),
        Ok(_) => return Err(Error::fatal(format!("{database}.{collection} is no time series; remove `{TIME_FIELD}`"))),
        // The list is empty, so the collection does not exist.
        Err(_) => {}
    }

    let option =
        |name: &str| Some((name.to_owned(), config.get(&format!("timeseries.{}", name.to_lowercase()))?.into()));
    let options = Document::from_iter(["timeField", "metaField", "granularity"].into_iter().filter_map(option));
    let mut command = doc! {"create": collection, "timeseries": options};
    if let Some(seconds @ 1..) = config.integer("timeseries.expire.after.seconds") {
        command.insert("expireAfterSeconds", seconds);
    }
    client.command(database, encode(&command)?, None).await.map(drop).map_err(failure)
}
