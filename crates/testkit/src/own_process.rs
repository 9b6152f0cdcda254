//! Runs the calling test again in a child process.

use std::process::Command;

/// Set in the child process.
const IS_CHILD: &str = "VLTAVA_OWN_PROCESS";

/// For tests that measure or change the state of the whole process. If other tests share this process, it runs the
/// calling test in a child process and returns true. The caller then returns.
#[must_use]
pub fn ran_in_own_process() -> bool {
    // Nextest starts one process per test.
    if [IS_CHILD, "NEXTEST"].iter().any(|name| std::env::var_os(name).is_some()) {
        return false;
    }
    let mut command = Command::new(std::env::current_exe().expect("the test has a program"));
    run_test(command.env(IS_CHILD, "true"), std::thread::current().name().expect("the thread has the test's name"));
    true
}

/// Runs one test with `command`, which starts this test binary, and panics unless the test passes.
pub(crate) fn run_test(command: &mut Command, test: &str) {
    let output = command.args([test, "--exact", "--include-ignored", "--nocapture"]).output().expect("the test starts");
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    // `./test` counts the summary lines, so the child's is left out.
    stdout.lines().filter(|line| !line.starts_with("test result:")).for_each(|line| println!("{line}"));
    assert!(output.status.success(), "{stderr}");
    assert!(stdout.contains(" 1 passed;"), "no test is named {test}");
}
