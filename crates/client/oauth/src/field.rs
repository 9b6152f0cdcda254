//! `Field`: a value in a request to an identity provider. Files are read for each request, because they are rotated.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::Disk;
use security::jwt::{MAX_TOKEN_BYTES, is_jwt};

use crate::Assertion;

/// A value, or where it comes from.
#[derive(Clone)]
pub enum Field {
    /// A value that errors may show.
    Text(String),
    /// A value that they must not show.
    Secret(String),
    /// A file with one token of any form.
    TokenFile(Disk, PathBuf),
    /// A file with one JWT.
    JwtFile(Disk, PathBuf),
    /// A JWT that is signed here.
    Assertion(Arc<Assertion>),
}

impl fmt::Debug for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Field(hidden)")
    }
}

/// A field has no value. The reason shows nothing of a file's content.
#[derive(Debug)]
pub(crate) struct Unavailable {
    pub(crate) reason: String,
    /// False for a file that may be missing or empty only while it is replaced.
    pub(crate) is_final: bool,
}

impl Unavailable {
    /// A permanent error about a file. A path that looks like a key or a token is replaced with a placeholder.
    pub(crate) fn invalid(path: &Path, problem: impl fmt::Display) -> Unavailable {
        let path = path.to_string_lossy();
        Unavailable { reason: format!("cannot use {}: {problem}", tls::store::shown_location(&path)), is_final: true }
    }
}

impl Field {
    /// The value now. Files are read and assertions are signed on a blocking thread.
    pub(crate) async fn value(&self, now_ms: i64) -> Result<String, Unavailable> {
        if let Field::Text(text) | Field::Secret(text) = self {
            return Ok(text.clone());
        }
        let field = self.clone();
        let loaded = tokio::task::spawn_blocking(move || field.load(now_ms)).await;
        loaded.map_err(|error| Unavailable { reason: error.to_string(), is_final: false })?
    }

    /// Reads or signs the value, which blocks. An assertion's times of issue and expiry are based on `now_ms`.
    fn load(&self, now_ms: i64) -> Result<String, Unavailable> {
        // The checks of the form keep a key or a configuration file from being sent in place of a token.
        let token = |disk, path, has_form: fn(&str) -> bool, problem: &str| {
            Some(read(disk, path)?).filter(|text| has_form(text)).ok_or_else(|| Unavailable::invalid(path, problem))
        };
        match self {
            Field::Text(text) | Field::Secret(text) => Ok(text.clone()),
            Field::TokenFile(disk, path) => token(disk, path, is_one_word, "it must contain one token on one line"),
            Field::JwtFile(disk, path) => token(disk, path, is_jwt, "it must contain one JWT"),
            Field::Assertion(assertion) => assertion.sign(now_ms),
        }
    }
}

/// The text of a small file, without the white space around it.
pub(crate) fn read(disk: &Disk, path: &Path) -> Result<String, Unavailable> {
    // A file can be missing or empty while it is rotated, so these errors are not permanent.
    let for_now = |problem: String| Unavailable { is_final: false, ..Unavailable::invalid(path, problem) };
    let bytes = disk.read_bounded(path, MAX_TOKEN_BYTES).map_err(|error| for_now(error.to_string()))?;
    let text = config::text::decode(&bytes).map_err(|error| Unavailable::invalid(path, error.to_string()))?;
    Some(text.trim().to_owned()).filter(|text| !text.is_empty()).ok_or_else(|| for_now("it is empty".to_owned()))
}

/// Whether the text is printable ASCII without spaces, and not empty.
pub(crate) fn is_one_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}
