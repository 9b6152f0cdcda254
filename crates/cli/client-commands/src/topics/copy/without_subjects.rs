//! `subjects.rs` in a build without the feature `registry`.

use clap::Args;
use terminal::connect::Connect;
use terminal::connect::settings::Settings;
use terminal::exit::Failure;

#[derive(Debug, Args)]
pub(super) struct Registry {}

impl Registry {
    pub(super) fn settings(&self, connect: &Connect, more: &[(String, String)]) -> Result<Settings, Failure> {
        connect.settings(more)
    }
}

pub(super) struct Subjects;

impl Subjects {
    pub(super) fn new(_: &Settings) -> Result<Subjects, Failure> {
        Ok(Subjects)
    }

    pub(super) async fn copy(&self, source: &str, _target: &str, has_schemas: [bool; 2]) -> Vec<String> {
        if has_schemas.contains(&true) {
            terminal::warn(
                &Failure::missing_feature(format!("copying the subjects of {source}"), "registry").to_string(),
            );
        }
        Vec::new()
    }
}
