//! Uploaded `.proto` files, which decode records without a registry.
//!
//! The node keeps them in memory under a hash of their text. So a link works for everyone who has it, and works again
//! after the same files are uploaded.

use std::collections::VecDeque;
use std::sync::LazyLock;

use askama::Template;
use aws_lc_rs::digest::{SHA256, digest};
use formats::Codec;
use formats::schema::{ResolvedReference, Schema, SchemaType};
use parking_lot::Mutex;
use regex::Regex;
use serde::Serialize;

use super::query::Query;
use super::slots::{self, Kind};
use super::view::DECODER_FIELDS;
use super::{row, source};
use crate::frame::{Context, Form, Link, Outcome, fmt};

/// For all files of one upload together.
pub(super) const MAX_UPLOAD_BYTES: usize = 256 << 10;
const MAX_FILES: usize = 32;
/// A new upload evicts the least recently used ones.
const MAX_UPLOADS: usize = 64;
const MAX_KEPT_BYTES: usize = 1 << 20;
const MAX_LISTED_MESSAGES: usize = 200;
const TITLE: &str = "Decode with a Protobuf file";
const PARTS: [(&str, &str); 2] = [("value", "Values"), ("key", "Keys")];

/// The uploads, the most recently used first. Each has its hash, its schema and the size of its text.
#[derive(Default)]
pub(super) struct Uploads(Mutex<VecDeque<(String, Schema, usize)>>);

impl Uploads {
    /// A decoder's name is `HASH.MESSAGE`.
    /// Returns its codec, or `None` if the node does not have that upload or that message.
    pub(super) fn codec(&self, decoder: &str) -> Option<Codec> {
        let (hash, message) = decoder.split_once('.')?;
        let mut uploads = self.0.lock();
        let index = uploads.iter().position(|(known, ..)| known == hash)?;
        // This moves the upload to the front, as the most recently used.
        uploads.make_contiguous()[..=index].rotate_right(1);
        Codec::new(&uploads[0].1, Some(message)).ok()
    }

    /// The names and labels of this decoder and of the other messages in its file.
    pub(super) fn options(&self, decoder: &str) -> Vec<(String, String)> {
        let Some(chosen) = self.codec(decoder).and_then(|codec| codec.message().cloned()) else { return Vec::new() };
        let mut messages: Vec<_> = chosen.parent_file().messages().take(MAX_LISTED_MESSAGES).collect();
        if !messages.contains(&chosen) {
            messages.push(chosen);
        }
        let hash = decoder.split('.').next().unwrap_or_default();
        messages
            .iter()
            .map(|message| (format!("{hash}.{}", message.full_name()), format!("Protobuf: {}", message.name())))
            .collect()
    }

    /// Compiles and stores the files, and returns the decoder's name, `HASH.MESSAGE`. Each of `files` is a file's name
    /// with its text. `message` is the type that the user has chosen. By default it is the first message of a file that
    /// no other one imports. An error is a text for the form.
    fn add(&self, mut files: Vec<ResolvedReference>, message: Option<&str>) -> Result<String, String> {
        let size: usize = files.iter().map(|file| file.text.len()).sum();
        if size > MAX_UPLOAD_BYTES || files.len() > MAX_FILES {
            return Err(format!("Upload at most {MAX_FILES} files with {} together.", fmt::bytes(MAX_UPLOAD_BYTES)));
        }

        let imported: Vec<String> = files.iter().flat_map(|file| imports(&file.text)).collect();
        let short_name = message.and_then(|name| name.rsplit('.').next()).unwrap_or_default();
        // The main file sorts last: one that defines the message, else one that no other imports, and then by name.
        files.sort_by_cached_key(|file| {
            let defines = ["{", " ", "\n"].iter().any(|end| file.text.contains(&format!("message {short_name}{end}")));
            (defines, !imported.iter().any(|path| is_named(path, file)), file.name.clone())
        });
        let main = files.pop().ok_or("Choose a file, or paste its text.")?;

        // Files that the main one does not import, directly or through others, are dropped.
        let mut references = Vec::new();
        resolve(&main.text, &mut files, &mut references);
        // An invisible character is a likely cause of a syntax error, so the message names the first one.
        let schema = Schema::parse(SchemaType::Protobuf, &main.text, &references).map_err(|error| {
            format!("{error}{}", [&main].into_iter().chain(&references).find_map(invisible).unwrap_or_default())
        })?;
        let codec = Codec::new(&schema, message).map_err(|error| error.to_string())?;

        // The first 16 bytes of the digest name the upload, as hex without the spaces of `row::hex`.
        let texts: Vec<&str> = references.iter().chain([&main]).map(|file| file.text.as_str()).collect();
        let hash = row::hex(&digest(&SHA256, texts.join("\0").as_bytes()).as_ref()[..16]).replace(' ', "");

        let mut uploads = self.0.lock();
        uploads.retain(|(known, ..)| *known != hash);
        uploads.push_front((hash.clone(), schema, size));
        while uploads.len() > MAX_UPLOADS || uploads.iter().map(|(.., size)| size).sum::<usize>() > MAX_KEPT_BYTES {
            uploads.pop_back();
        }
        Ok(format!("{hash}.{}", codec.message().map_or("", |message| message.full_name())))
    }
}

/// Names the first invisible character outside line comments. Text from a web page often has no-break spaces.
fn invisible(file: &ResolvedReference) -> Option<String> {
    let is_invisible = |character: &char| {
        !character.is_ascii_whitespace()
            && (character.is_whitespace() || character.is_control() || *character == '\u{200b}')
    };
    let name = if file.name.is_empty() { "the text" } else { &file.name };
    file.text.lines().zip(1..).find_map(|(line, number)| {
        let code = u32::from(line.split("//").next()?.chars().find(is_invisible)?);
        Some(format!(". Line {number} of {name} has the invisible character U+{code:04X}; replace it with a space."))
    })
}

/// The paths in the `import` statements of a `.proto` text.
fn imports(text: &str) -> Vec<String> {
    static IMPORT: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#"import\s*(?:public|weak)?\s*["']([^"']+)"#).expect("a constant pattern"));
    IMPORT.captures_iter(text).map(|found| found[1].to_owned()).collect()
}

/// A browser sends a file's name without its directory.
/// So an import matches a file by its last segment. Google's well-known types never match an upload.
fn is_named(path: &str, file: &ResolvedReference) -> bool {
    path.rsplit('/').next() == Some(file.name.as_str()) && !path.starts_with("google/protobuf/")
}

/// Moves the files that a text imports to `references`, each after its own imports.
fn resolve(text: &str, files: &mut Vec<ResolvedReference>, references: &mut Vec<ResolvedReference>) {
    for name in imports(text) {
        if let Some(index) = files.iter().position(|file| is_named(&name, file)) {
            let text = files.remove(index).text;
            resolve(&text, files, references);
            references.push(ResolvedReference { name, text });
        }
    }
}

#[derive(Template, Serialize)]
#[template(path = "records/protobuf.html")]
struct Page {
    topic: String,
    /// The list that the user came from.
    list: Link,
    form: Form,
}

impl Page {
    async fn load(context: &Context) -> Result<Page, crate::frame::Error> {
        let topic = context.name("topic").to_owned();
        // This fails if the topic does not exist, or the user may not describe it.
        source::partitions(&context.admin(), &topic).await?;
        Ok(Page { topic, list: Query::read(context, &mut context.form()).link, form: context.form() })
    }
}

pub(super) async fn show(context: Context) -> Outcome {
    context.page(TITLE, &Page::load(&context).await?)
}

/// The page's script sends each file as a field `file:NAME`. The field `file:` is pasted text.
pub(super) async fn upload(context: Context) -> Outcome {
    // The slot limits how many pages of records the node handles at once. The blocking task keeps it, because that runs
    // on if the browser leaves.
    let slot = slots::acquire(&context, Kind::Page).await?;
    let mut page = Page::load(&context).await?;
    let files = page.form.fields().filter(|(_, text)| !text.trim().is_empty()).filter_map(|(field, text)| {
        Some(ResolvedReference { name: field.strip_prefix("file:")?.to_owned(), text: text.replace("\r\n", "\n") })
    });
    let files = files.collect();
    let message = page.form.get("message").to_owned();
    let uploads = context.shared::<Uploads>();
    let added = tokio::task::spawn_blocking(move || {
        let _slot = slot;
        uploads.add(files, Some(message.as_str()).filter(|name| !name.is_empty()))
    });
    match added.await.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(decoder) => {
            // The user returns to the list, with the new decoder in `key_as` (index 0) or in `value_as`.
            context.redirect(page.list.with(DECODER_FIELDS[usize::from(page.form.get("part") != "key")], decoder), "")
        }
        Err(error) => {
            page.form.fail(error);
            context.rejected(TITLE, &page)
        }
    }
}
