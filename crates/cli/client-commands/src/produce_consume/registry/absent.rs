//! `vltava produce` and `vltava consume` in a build without the feature `registry`. Keys and values pass unchanged, and
//! a flag or a setting that needs a schema is an error.

use clap::Args;
use serde_json::Value;
use serde_json::value::RawValue;
use terminal::connect::Connect;
use terminal::connect::settings::{Settings, URL_KEY};
use terminal::exit::Failure;
use terminal::pairs;
use vltava_client::ConsumerRecord;

use crate::produce_consume::cells::{Notation, Table};
use crate::produce_consume::consume::{Need, Purpose};
use crate::produce_consume::json::{Fields, to_bytes};
use crate::produce_consume::line_format::Outgoing;
use crate::produce_consume::produce::Origin;

const FEATURE: &str = "registry";

#[derive(Debug, Args)]
pub(super) struct Registry {
    #[arg(long, hide = true)]
    registry: Option<String>,
}

impl Registry {
    pub(super) fn settings(&self, connect: &Connect, more: &[(String, String)]) -> Result<Settings, Failure> {
        match self.registry {
            Some(_) => Err(Failure::missing_feature("--registry", FEATURE)),
            None => connect.settings(more),
        }
    }
}

#[derive(Debug, Args)]
pub(super) struct SchemaFlags {
    #[arg(long, hide = true, aliases = ["subject", "message", "key-schema", "key-subject", "key-message", "schema-type"])]
    schema: Vec<String>,
    /// Accept lines that are not text.
    #[arg(long)]
    pub(super) raw: bool,
}

impl SchemaFlags {
    pub(super) async fn encoding(&self, _: &Settings, _topic: &str, _: [Option<i32>; 2]) -> Result<Encoding, Failure> {
        match self.schema.is_empty() {
            true => Ok(Encoding::default()),
            false => Err(Failure::missing_feature("encoding records with a schema", FEATURE)),
        }
    }
}

#[derive(Default)]
pub(super) struct Encoding {}

impl Encoding {
    pub(super) fn encodes(&self, _part: &str) -> bool {
        false
    }

    pub(super) fn tables(&self) -> [Option<Table>; 2] {
        [None, None]
    }

    /// The schema ids of the key and the value, of which there are none.
    pub(super) fn ids(&self) -> [Option<i32>; 2] {
        [None, None]
    }

    pub(super) async fn register(&mut self, _topic: &str, _is_dry_run: bool) -> Result<(), Failure> {
        Ok(())
    }

    pub(super) fn to_part(&self, _: &Fields<'_>, _part: &str, value: &RawValue) -> Result<Option<Vec<u8>>, String> {
        to_bytes(value)
    }

    pub(super) fn apply(
        &self,
        record: Outgoing,
        _: Origin,
        _: &Notation,
        _: &dyn Fn(&str),
    ) -> Result<Outgoing, String> {
        Ok(record)
    }
}

pub(super) struct Decoding;

impl Decoding {
    pub(super) fn new(settings: &Settings, needs: [Need; 2], _: Purpose) -> Result<Decoding, Failure> {
        if needs != [Need::Nothing; 2] && pairs::value(&settings.registry, URL_KEY).is_some() {
            let missing = Failure::missing_feature(format!("decoding records with {URL_KEY}"), FEATURE);
            return Err(Failure::new(format!("{missing}, or print them undecoded with --raw")));
        }
        Ok(Decoding)
    }

    pub(super) async fn decode(&mut self, _: &ConsumerRecord) -> Result<&[Decoded; 2], Failure> {
        Ok(self.last())
    }

    pub(super) fn last(&self) -> &[Decoded; 2] {
        &[Decoded, Decoded]
    }

    pub(super) async fn latest_table(&self, _topic: &str) -> Result<Option<Table>, Failure> {
        Ok(None)
    }
}

pub(super) struct Decoded;

impl Decoded {
    pub(super) fn is_avro(&self) -> bool {
        false
    }

    pub(super) fn new_table(&self) -> Option<Table> {
        None
    }

    /// The record's own bytes, since nothing is decoded.
    pub(super) fn or<'a>(&self, raw: Option<&'a [u8]>) -> Option<&'a [u8]> {
        raw
    }

    pub(super) fn embed(&self, _name: &str, _fields: &mut Value, _embedded: &mut String) {}
}
