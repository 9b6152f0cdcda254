//! After a failure, a signal or a kill, `produce` continues without a duplicate and without a gap.

use std::io::Write;
use std::process::{Child, Command, Stdio};

use runtime::Random;
use vltava_client::{Admin, AdminConfig, IsolationLevel};

use crate::terminal::copy::end_offsets;
use crate::terminal::loading::piped;
use crate::terminal::user::User;

/// Enough for several checkpoints.
const RECORDS: u32 = 45_000;

/// The value of `--skip-records` that a message ends with.
fn continuation(errors: &str) -> &str {
    errors.rsplit_once("--skip-records ").expect(errors).1.trim_end()
}

fn sorted_values(user: &User) -> Vec<u32> {
    let lines = user.run("consume orders").succeeded().out;
    let mut values: Vec<u32> = lines.lines().map(|line| line.trim().parse().expect("a number")).collect();
    values.sort_unstable();
    values
}

/// Keyed lines. One has no separator, and one is too large for a limit of 20,000 bytes, unless its number is 0.
fn lines(count: u32, bad_line: u32, large: u32) -> String {
    let line = |number: u32| match number {
        _ if number == bad_line => "no separator\n".to_owned(),
        _ if number == large => format!("{number}:{number}{}\n", " ".repeat(30_000)),
        _ => format!("{number}:{number}\n"),
    };
    (1..=count).map(line).collect()
}

fn signal(child: &Child, name: &str) {
    assert!(Command::new("kill").args(["-s", name, &child.id().to_string()]).status().expect("it runs").success());
}

/// Sends a signal once `orders` has `count` records. Returns false if the command was complete before.
async fn stop_at(user: &User, line: &str, count: u64, name: &str) -> bool {
    let admin = Admin::new(AdminConfig::new(user.broker.address().to_string())).expect("a valid configuration");
    let mut child = user.command(line).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the program runs");
    testkit::in_time("the point of the signal", async {
        while child.try_wait().expect("a child").is_none() {
            if end_offsets(&admin, "orders", IsolationLevel::ReadUncommitted).await >= count {
                return signal(&child, name);
            }
        }
    })
    .await;
    !child.wait().expect("it ends").success() && has_progress(user)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_is_killed_at_generated_points_is_written_exactly_once() {
    for seed in types::test_size::seeds(0..4) {
        let user = User::with_orders(&[]).await;
        let random = Random::seeded(seed);
        user.write("lines", lines(RECORDS, 0, 0));
        let line = "produce orders lines --key-separator :";
        let mut count = 0;
        let mut is_unfinished = true;
        for name in ["KILL", "TERM", "KILL"] {
            count += 1 + random.next_u64() % u64::from(RECORDS / 3);
            is_unfinished = is_unfinished && stop_at(&user, line, count, name).await;
        }
        if is_unfinished {
            user.run(&format!("{line} --header a=1")).failed_with("it had other arguments");
            user.write("more", lines(1, 0, 0));
            user.run("produce orders more lines --key-separator :").failed_with("another list of files");
            user.write("lines", lines(RECORDS + 1, 0, 0));
            user.run(line).failed_with("the file has changed");
            user.write("lines", lines(RECORDS, 0, 0));
            assert!(user.run(line).succeeded().err.starts_with("continuing after"), "seed {seed}");
        }
        assert!(sorted_values(&user) == Vec::from_iter(1..=RECORDS), "seed {seed}");
        assert!(!has_progress(&user), "seed {seed}");
    }
}

fn has_progress(user: &User) -> bool {
    let mut entries = user.path("config/unfinished").read_dir().expect("created").flatten();
    entries.any(|entry| entry.path().extension().is_some_and(|it| it == "json"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_continues_after_a_rejected_record_unless_its_records_are_gone() {
    let user = User::with_orders(&[]).await;
    // The check does not know the size of a compressed batch, and this record hardly shrinks.
    let random = Random::seeded(1);
    let noise: String = (0..5_000).map(|_| format!("{:016x}", random.next_u64())).collect();
    user.write("lines", lines(600, 0, 0).replace("\n400:", &format!("\n{noise}:")));
    let line = "produce orders lines --key-separator : --compression lz4";
    let limit =
        |bytes: u32| user.run(&format!("configs alter --topic orders --set max.message.bytes={bytes}")).succeeded();
    limit(20_000);
    user.run(line).failed_with("run the same command again");
    user.run("topics delete-records --all orders").succeeded();
    user.run(line).failed_with("some of them have been deleted");

    let again = format!("{line} --skip-records 0");
    user.run(&again).failed_with("MESSAGE_TOO_LARGE");
    limit(1_000_000);
    user.run(line).succeeded();
    assert_eq!(sorted_values(&user), Vec::from_iter(1..=600));
    assert_eq!(user.run(line).succeeded().out, "orders: 600 records written\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pipe_continues_without_duplicates_after_a_bad_line_and_after_a_large_record() {
    let user = User::with_orders(&[]).await;
    user.run("configs alter --topic orders --set max.message.bytes=20000").succeeded();
    let produce = |skipped: &str, input: String| {
        piped(&user, &format!("produce orders --key-separator : --skip-records {skipped}"), &input)
    };
    let first = produce("0", lines(600, 200, 400)).failed_with("line number 200").failed_with("in the same order");
    assert_eq!(continuation(&first.err), "199");
    let second = produce("199", lines(600, 0, 400)).failed_with("line 400: ");
    assert_eq!(continuation(&second.err), "399");
    produce(continuation(&second.err), lines(600, 0, 0)).succeeded();
    assert_eq!(sorted_values(&user), Vec::from_iter(1..=600));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_list_of_written_records_is_saved_to_a_file() {
    let user = User::with_orders(&[]).await;
    let even: Vec<String> = (1..=400).map(|half| (2 * half).to_string()).collect();
    let produce = |skipped: &str, bad_line| {
        piped(&user, &format!("produce orders --key-separator : --skip-records {skipped}"), &lines(800, bad_line, 0))
    };
    let first = produce(&even.join(","), 3).failed_with("Correct it in place");
    assert!(continuation(&first.err).starts_with('@'), "{first:?}");
    produce(continuation(&first.err), 0).succeeded();
    assert_eq!(sorted_values(&user), Vec::from_iter((1..800).step_by(2)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_ends_a_pipe_without_an_error_and_names_where_to_continue() {
    // A child inherits an ignored SIGHUP, as under `nohup`.
    let hangs_up =
        cfg!(target_os = "linux") && !Command::new("sh").args(["-c", "kill -s HUP $$"]).status().unwrap().success();
    let user = User::with_orders(&[]).await;
    for (round, name) in (1..).zip(["INT", "TERM"].into_iter().chain(hangs_up.then_some("HUP"))) {
        let mut command = user.command("produce orders /dev/stdin");
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let mut input = child.stdin.take().unwrap();
        input.write_all(b"1\n2\n").unwrap();
        testkit::eventually_eq("both are written", async || sorted_values(&user).len(), 2 * round).await;
        signal(&child, name);
        let output = child.wait_with_output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!((output.status.code(), continuation(&errors)), (Some(0), "2"), "{name}");
    }
}

/// Starts a command that a quota slows down, and returns when it has written a record.
async fn throttled(user: &User, line: &str, topic: &str, input: Stdio) -> Child {
    user.run("quotas alter --client-id slow --set producer_byte_rate=30000").succeeded();
    let mut command = user.command(&format!("{line} -X client.id=slow"));
    let child = command.stdin(input).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the program runs");
    let has_record = async || !user.run(&format!("consume {topic} -n 1")).out.is_empty();
    testkit::eventually_eq("a record is written", has_record, true).await;
    child
}

fn long_lines() -> String {
    (1..=9_000).map(|number| format!("{number}:{number}{}\n", " ".repeat(300))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_before_the_first_checkpoint_are_not_forgotten_with_other_flags() {
    let user = User::with_orders(&[]).await;
    user.write("lines", long_lines());
    let mut child = throttled(&user, "produce orders lines", "orders", Stdio::null()).await;
    signal(&child, "KILL");
    child.wait().unwrap();
    user.run("produce orders lines --key-separator :").failed_with("run it again as it was");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_fails_a_file_on_standard_input() {
    let user = User::with_orders(&[]).await;
    user.write("lines", lines(10 * RECORDS, 0, 0));
    let input = std::fs::File::open(user.path("lines")).unwrap();
    let mut child = throttled(&user, "produce orders", "orders", input.into()).await;
    user.run("quotas alter --client-id slow --delete producer_byte_rate").succeeded();
    signal(&child, "TERM");
    assert_eq!(child.wait().unwrap().code(), Some(1));
}
