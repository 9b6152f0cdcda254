//! Java's Kerberos properties in `KAFKA_OPTS`. MIT's library takes its configuration file only from `KRB5_CONFIG`.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::exit::Failure;
use crate::login_file::java_property;

const VARIABLE: &str = "KRB5_CONFIG";

/// Executes this program again with `KRB5_CONFIG`, if `-Djava.security.krb5.conf` names another file. Changing the
/// environment of a running process would need `unsafe`.
pub fn apply(words: &[OsString]) -> Result<(), Failure> {
    let Some(file) = java_property("java.security.krb5.conf") else { return Ok(()) };
    let Some((name, arguments)) = words.split_first() else { return Ok(()) };
    if std::env::var_os(VARIABLE).is_some_and(|current| current == *file) {
        return Ok(());
    }
    let error = match std::env::current_exe() {
        Ok(program) => Command::new(program).arg0(name).args(arguments).env(VARIABLE, &file).exec(),
        Err(error) => error,
    };
    Err(Failure::new(format!("cannot restart with the krb5.conf in KAFKA_OPTS ({error}): set {VARIABLE}={file}")))
}
