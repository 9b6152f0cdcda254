//! The pages of topics.
