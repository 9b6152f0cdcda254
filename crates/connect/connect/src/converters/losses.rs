//! Reports the changes that a converter makes to values, in the log and in the task's status.

use async_trait::async_trait;
use bytes::Bytes;
use connect_api::{Config, Converter, Data, Encoded, RawHeader, Result, Step, Warnings};
use formats::data::{Loss, Losses};

/// The converter, with a warning for the first change of each kind. `null_setting` keeps nulls that have a default.
pub(super) fn reporting(
    config: &Config,
    null_setting: Option<Setting>,
    inner: impl Converter + 'static,
) -> Box<dyn Converter> {
    Box::new(Reporting { inner, null_setting, warnings: config.warnings().clone(), reported: Losses::default() })
}

/// A key, and the value that avoids a change.
type Setting = (&'static str, bool);

struct Reporting<C> {
    inner: C,
    null_setting: Option<Setting>,
    warnings: Warnings,
    reported: Losses,
}

impl<C> Reporting<C> {
    fn convert<T>(&mut self, topic: &str, convert: impl FnOnce(&mut C) -> Result<T>) -> Result<T> {
        let (result, losses) = Losses::of(|| convert(&mut self.inner));
        if result.is_ok() {
            self.reported.merge(losses).for_each(|loss| self.report(topic, loss));
        }
        result
    }

    fn report(&self, topic: &str, loss: Loss) {
        let setting = match loss {
            Loss::NullToDefault => self.null_setting,
            Loss::NullToZero => Some(("optional.for.nullables", true)),
            _ => None,
        };
        match setting {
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
        self.convert(topic, |inner| inner.encode(topic, data, out, headers))
    }

    fn decode(&mut self, topic: &str, bytes: Option<&Bytes>, headers: &[RawHeader]) -> Result<Step<Data>> {
        self.convert(topic, |inner| inner.decode(topic, bytes, headers))
    }

    async fn fetch(&mut self) -> Result<()> {
        self.inner.fetch().await
    }
}
