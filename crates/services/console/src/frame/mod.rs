//! What all pages share: routing, sessions, the layout, and helpers for forms and lists.

mod access;
mod assets;
mod attempts;
mod audit;
pub(crate) mod chart;
pub(crate) mod config;
mod context;
mod credentials;
mod error;
pub(crate) mod fmt;
mod form;
mod layout;
mod listing;
mod login;
mod oidc;
mod request;
pub(crate) mod router;
mod services;
mod session;
pub(crate) mod url;

pub(crate) use context::Context;
pub(crate) use error::{Error, Outcome};
pub(crate) use form::Form;
pub(crate) use listing::Listing;
pub(crate) use router::Route;
pub(crate) use services::{Connect, RestClient};
pub(crate) use url::Link;
