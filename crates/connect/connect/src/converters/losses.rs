//! Rejects the changes that a converter makes to values, or reports them in the log and in the task's status.

use std::collections::HashSet;

use async_trait::async_trait;
use bytes::Bytes;
use connect_api::{Config, Converter, Data, Encoded, Error, RawHeader, Result, Step, Value, Warnings};
use formats::data::{Loss, Losses};

/// The worker sets these two flags on the converters of a connector that must copy exactly. With the first, a change
/// makes its record a bad one. The second exempts the defaults with which the user has asked to replace nulls.
pub(crate) const REJECTS_LOSSES: &str = "vltava.rejects.losses";
pub(crate) const ACCEPTS_DEFAULTS: &str = "vltava.accepts.defaults";

/// The converter, with an error for each change, or a warning for the first of each kind. `null_setting` is the setting
/// that keeps the converter from replacing a null by its field's default, if there is one.
pub(super) fn reporting(
    config: &Config,
    null_setting: Option<Setting>,
    inner: impl Converter + 'static,
) -> Box<dyn Converter> {
    let warnings = config.warnings().clone();
    Box::new(Reporting {
        inner,
        null_setting,
        rejects_losses: config.flag(REJECTS_LOSSES),
        accepts_defaults: config.flag(ACCEPTS_DEFAULTS),
        warnings,
        reported: Losses::default(),
        differing: HashSet::new(),
    })
}

/// Further topics get no check. The worker merges a connector's differences of one kind well below this number.
const MAX_DIFFERING_TOPICS: usize = 1024;

/// A key, and the value that avoids a change.
type Setting = (&'static str, bool);

struct Reporting<C> {
    inner: C,
    null_setting: Option<Setting>,
    rejects_losses: bool,
    accepts_defaults: bool,
    warnings: Warnings,
    /// The kinds of changes that have had their warning.
    reported: Losses,
    /// The topics in which a default has replaced a null of a captured row.
    differing: HashSet<String>,
}

impl<C> Reporting<C> {
    /// Runs a conversion, and warns of each new kind of change. Also returns whether a default has replaced a null.
    fn convert<T>(&mut self, topic: &str, convert: impl FnOnce(&mut C) -> Result<T>) -> Result<(T, bool)> {
        // `Losses::of` runs the closure, and collects the kinds of changes that it has noted.
        let (result, losses) = Losses::of(|| convert(&mut self.inner));
        let converted = result?;
        if !losses.is_empty()
            && let Some(loss) = losses.clone().find(|loss| self.rejects(*loss))
        {
            return Err(self.error(loss));
        }
        let has_replaced_null = !losses.is_empty() && losses.clone().any(|loss| matches!(loss, Loss::NullToDefault));
        // `merge` returns the kinds that were not reported before.
        for loss in self.reported.merge(losses) {
            self.report(topic, loss);
        }
        Ok((converted, has_replaced_null))
    }

    /// Called after the converter has replaced a null in `data` by a default. If that was in a row from change capture,
    /// it reports that copies differ from the source table. The worker stores that warning until a user dismisses it.
    #[cold]
    fn check_captured_row(&mut self, topic: &str, data: &Data, headers: &[RawHeader]) {
        // The warning names a setting as its remedy, so a converter without one gets none.
        let Some((key, value)) = self.null_setting else { return };
        if self.differing.contains(topic) || self.differing.len() >= MAX_DIFFERING_TOPICS {
            return;
        }

        // A change event is Debezium's envelope, or a row that a transform has extracted, which keeps Debezium's
        // headers.
        let is_envelope = data
            .schema
            .as_ref()
            .and_then(|schema| schema.name.as_deref())
            .is_some_and(|name| name.ends_with(".Envelope"));
        let is_flattened = || headers.iter().any(|header| header.key.starts_with(b"__debezium."));
        // Only the new row counts. The nulls in the old row of a delete are not real values.
        let row = if is_envelope { data.value.get("after") } else { is_flattened().then_some(&data.value) };
        let Some(Value::Struct(row)) = row else { return };
        let mut fields = row.schema.fields().iter().zip(&row.values);
        let Some((field, _)) = fields.find(|(field, value)| value.is_null() && field.schema.default.is_some()) else {
            return;
        };

        self.differing.insert(topic.to_owned());
        let message = format_args!(
            "the converter has replaced a NULL in the column {} by its default; set `{key}={value}` on the value \
             converters of this connector and of its sinks, and take a snapshot of the table",
            field.name
        );
        // The first argument identifies the warning. The second would be the table whose snapshot repairs the copy, but
        // here a snapshot alone does not.
        self.warnings.copy_differs(&format!("{topic} (null)"), None, message);
    }

    fn rejects(&self, loss: Loss) -> bool {
        match loss {
            // Many programs print a float64 with 17 digits, and the shorter form is the same float64.
            Loss::Shortened => false,
            Loss::NullToDefault if self.accepts_defaults => false,
            _ => self.rejects_losses,
        }
    }

    #[cold]
    fn error(&self, loss: Loss) -> Error {
        let remedy = match self.setting_against(loss) {
            Some((key, value)) => format!("Set `{key}={value}` on the converter"),
            None => "Use a converter and a schema that hold the value".to_owned(),
        };
        let mode = Config::INEXACT_MODE;
        Error::data(format!("{loss}. {remedy}, or accept the change with `{mode}=warn` on the connector"))
    }

    fn setting_against(&self, loss: Loss) -> Option<Setting> {
        match loss {
            Loss::NullToDefault => self.null_setting,
            Loss::NullToZero => Some(("optional.for.nullables", true)),
            _ => None,
        }
    }

    /// Warns of one kind of change, under the key of the setting that avoids it if there is one.
    fn report(&self, topic: &str, loss: Loss) {
        match self.setting_against(loss) {
            Some((key, value)) => self.warnings.warn(
                key,
                format_args!(
                    "in the topic {topic}, {loss}; `{key}={value}` keeps the nulls of optional fields; check both the \
                     source and the sink"
                ),
            ),
            None => self.warnings.warn(loss.name(), format_args!("in the topic {topic}, {loss}")),
        }
    }
}

#[async_trait]
impl<C: Converter> Converter for Reporting<C> {
    fn encode<'a>(
        &mut self,
        topic: &str,
        data: &'a Data,
        out: &mut Vec<u8>,
        headers: &mut Vec<RawHeader>,
    ) -> Result<Step<Encoded<'a>>> {
        let (step, has_replaced_null) = self.convert(topic, |inner| inner.encode(topic, data, out, headers))?;
        if has_replaced_null {
            self.check_captured_row(topic, data, headers);
        }
        Ok(step)
    }

    fn decode(&mut self, topic: &str, bytes: Option<&Bytes>, headers: &[RawHeader]) -> Result<Step<Data>> {
        self.convert(topic, |inner| inner.decode(topic, bytes, headers)).map(|(step, _)| step)
    }

    /// Fetches what the converter has requested with `Step::Fetch`, such as a schema from a registry.
    async fn fetch(&mut self) -> Result<()> {
        self.inner.fetch().await
    }
}
