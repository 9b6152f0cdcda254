//! Writes PostgreSQL's error code, the SQLSTATE, into an error's message, and reads it from there.
//!
//! The connector API's [`Error`] has no field for a database's code.

use connect_api::Error;
use tokio_postgres::error::SqlState;

const PREFIX: &str = "(SQLSTATE ";
const CODE_LENGTH: usize = 5;

/// The server's message, followed by its code.
pub(super) fn append(message: &str, code: &str) -> String {
    format!("{message} {PREFIX}{code})")
}

/// The last code in the error's message. `None` if the error is not from the server.
pub fn of(error: &Error) -> Option<SqlState> {
    all(error).last()
}

/// Whether the error's message has this code.
pub fn has(error: &Error, state: &SqlState) -> bool {
    all(error).any(|found| found == *state)
}

/// Whether the error's message has a code of this class, which is the code's first two characters.
pub(super) fn has_class(error: &Error, class: &str) -> bool {
    all(error).any(|found| found.code().starts_with(class))
}

/// A message has several codes if it quotes another error.
fn all(error: &Error) -> impl Iterator<Item = SqlState> {
    error.message.split(PREFIX).skip(1).filter_map(|rest| rest.get(..CODE_LENGTH)).map(SqlState::from_code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appended_code_is_found_again() {
        let message = append("lock timeout", "55P03");
        assert_eq!(message, "lock timeout (SQLSTATE 55P03)");

        let error = Error::failed(format!("cannot add the table: {message}; try again"));
        assert_eq!(of(&error), Some(SqlState::LOCK_NOT_AVAILABLE));
        assert!(has(&error, &SqlState::LOCK_NOT_AVAILABLE));
        assert!(!has(&error, &SqlState::QUERY_CANCELED));
        assert!(has_class(&error, "55"));
        assert!(!has_class(&error, "57"));

        let quoting = Error::failed(append(&message, "P0001"));
        assert_eq!(of(&quoting), Some(SqlState::RAISE_EXCEPTION));
        assert_eq!(of(&Error::failed("connection closed")), None);
    }
}
