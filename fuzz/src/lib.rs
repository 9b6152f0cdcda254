//! How the inputs of the fuzz targets are laid out, which the targets and the maker of the seeds must agree on.

pub mod directory;
mod input;
pub mod login;
pub mod pem;
pub mod tokens;

pub use input::{Input, put_piece};
