//! The pages of SCRAM users, ACLs and quotas.

mod acls;
mod quotas;
mod users;

use axum::http::StatusCode;
use vltava_client::{AdminError, Each};

pub(crate) use self::acls::{AclTable, list as list_acls};
use crate::frame::{Error, Form, Route};

/// `Route::get` shows a page or a form. `Route::change` handles a POST request, which the console's read-only mode
/// rejects. A quota's `{entity}` is the user, client id or address that it applies to.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/security", users::list),
        Route::get("/security/create-user", users::show_new),
        Route::change("/security/create-user", users::create),
        Route::get("/security/users/{user}", users::show),
        Route::change("/security/users/{user}", users::change_password),
        Route::change("/security/users/{user}/delete", users::delete),
        Route::get("/security/acls", acls::list),
        Route::get("/security/create-acl", acls::show_new),
        Route::change("/security/create-acl", acls::create),
        Route::get("/security/delete-acl", acls::confirm_delete),
        Route::change("/security/delete-acl", acls::delete),
        Route::get("/security/delete-acls", acls::confirm_delete_all),
        Route::change("/security/delete-acls", acls::delete_all),
        Route::get("/security/quotas", quotas::list),
        Route::get("/security/create-quota", quotas::show_new),
        Route::change("/security/create-quota", quotas::create),
        Route::get("/security/quotas/{entity}", quotas::show),
        Route::change("/security/quotas/{entity}", quotas::save),
        Route::change("/security/quotas/{entity}/delete", quotas::delete),
    ]
}

/// Returns whether a change has succeeded. A missing permission fails the request, and any other error goes into the
/// form, which keeps what the user typed.
fn succeeded<K, V>(outcomes: Each<K, V>, form: &mut Form) -> Result<bool, Error> {
    let Some(error): Option<AdminError> = outcomes.into_values().find_map(Result::err) else { return Ok(true) };
    let error = Error::from(error);
    if matches!(error.status, StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED) {
        return Err(error);
    }
    form.fail(error);
    Ok(false)
}
