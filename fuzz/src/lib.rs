//! The layout of the fuzz targets' inputs, which the targets and the seed generator share.

pub mod directory;
mod input;
pub mod login;
pub mod pem;
pub mod tokens;

pub use input::{Input, put_piece};
