//! Listings as streams of pages, without the keys that are no valid names.
//!
//! Other programs write such keys. S3's console, for example, creates a folder as an empty object whose key ends in a
//! slash. The library `object_store` drops that slash, so that the folder looks like an object, and it fails a whole
//! page for a key with `//`. So these entries are removed from each response before the library parses it.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{ClientOptions, ObjectMeta, ObjectStore};

use crate::is_valid_name;

/// The number of files in a page of a directory. A server chooses the size of its own pages.
const PAGE_FILES: usize = 1000;

/// The XML elements of a listing's entries: the entry, its child with the key, and what follows the name in that key.
/// The first two are those of S3 and Google, and the others Azure's.
const ENTRIES: [(&str, &str, &str); 4] =
    [("Contents", "Key", ""), ("CommonPrefixes", "Prefix", "/"), ("Blob", "Name", ""), ("BlobPrefix", "Name", "/")];

/// What a listing returns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    /// The objects at any depth.
    All,
    /// The objects and the directories directly below the listed one.
    Children,
}

/// The result of one request. It can be empty although more follows, as where S3 skips many delete markers.
pub(crate) struct Page {
    pub(crate) objects: Vec<ObjectMeta>,
    pub(crate) directories: Vec<Path>,
}

pub(crate) type Pages = BoxStream<'static, object_store::Result<Page>>;

/// Lists a directory of a bucket.
pub(crate) fn of_bucket(bucket: Arc<dyn PaginatedListStore>, directory: &Path, depth: Depth) -> Pages {
    let prefix = Some(crate::as_prefix(directory.as_ref())).filter(|prefix| !prefix.is_empty());
    let first =
        PaginatedListOptions { delimiter: (depth == Depth::Children).then(|| "/".into()), ..Default::default() };
    let pages = stream::try_unfold(Some(first), move |options: Option<PaginatedListOptions>| {
        let bucket = bucket.clone();
        let prefix = prefix.clone();
        async move {
            let Some(options) = options else { return Ok(None) };
            let response = bucket.list_paginated(prefix.as_deref(), options.clone()).await?;
            let page_token = response.page_token.filter(|token| !token.is_empty());
            if page_token.is_some() && page_token == options.page_token {
                let source = "the server returns the same page again".into();
                return Err(object_store::Error::Generic { store: "listing", source });
            }
            let page = Page { objects: response.result.objects, directories: response.result.common_prefixes };
            Ok(Some((page, page_token.is_some().then_some(PaginatedListOptions { page_token, ..options }))))
        }
    });
    pages.boxed()
}

/// Lists a directory of a `file://` store. It uses blocking threads only if it is called inside a runtime.
pub(crate) fn of_files(files: Arc<dyn ObjectStore>, directory: Path, depth: Depth) -> Pages {
    if depth == Depth::Children {
        let listing = stream::once(async move { files.list_with_delimiter(Some(&directory)).await });
        return listing.map_ok(|all| Page { objects: all.objects, directories: all.common_prefixes }).boxed();
    }
    let chunks = files.list(Some(&directory)).try_chunks(PAGE_FILES).map_err(|error| error.1);
    chunks.map_ok(|objects| Page { objects, directories: Vec::new() }).boxed()
}

/// Gives the library HTTP clients whose listings have only valid names.
#[derive(Debug)]
pub(crate) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Filter(ReqwestConnector::default().connect(options)?)))
    }
}

#[derive(Debug)]
struct Filter(HttpClient);

impl HttpService for Filter {
    // The signature that `async_trait` gives the library's method.
    fn call<'s, 'f>(&'s self, request: HttpRequest) -> BoxFuture<'f, Result<HttpResponse, HttpError>>
    where
        's: 'f,
        Self: 'f,
    {
        let query = request.uri().query().unwrap_or_default();
        let is_listing = query.split('&').any(|pair| matches!(pair, "list-type=2" | "comp=list"));
        Box::pin(async move {
            let response = self.0.execute(request).await?;
            if !is_listing || !response.status().is_success() {
                return Ok(response);
            }
            let (head, body) = response.into_parts();
            let listing = without_invalid_names(String::from_utf8_lossy(&body.bytes().await?).into_owned());
            Ok(HttpResponse::from_parts(head, listing.into()))
        })
    }
}

/// Removes the entries whose keys are no valid names. XML escapes each `<` in a key, so no key looks like a tag.
fn without_invalid_names(mut listing: String) -> String {
    for (entry_tag, key_tag, ending) in ENTRIES {
        let [entry_start, key_start] = [entry_tag, key_tag].map(|tag| format!("<{tag}>"));
        let [entry_end, key_end] = [entry_tag, key_tag].map(|tag| format!("</{tag}>"));
        let is_invalid = |entry: &str| {
            let key = entry.split_once(&key_start).and_then(|(_, rest)| rest.split_once(&key_end));
            // An entry in an unknown form is left to the library, because it may be an object of the backup.
            let Some((key, _)) = key else { return false };
            !quick_xml::escape::unescape(key).is_ok_and(|key| is_valid_name(key.strip_suffix(ending).unwrap_or(&key)))
        };

        let mut kept = String::with_capacity(listing.len());
        for piece in listing.split_inclusive(&entry_end) {
            match piece.split_once(&entry_start) {
                Some((before, entry)) if is_invalid(entry) => kept += before,
                _ => kept += piece,
            }
        }
        listing = kept;
    }
    listing
}
