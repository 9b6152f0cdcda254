//! The commands in the table's remedies exist.

use std::collections::BTreeSet;

use super::Operator;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn every_remedy_uses_subcommands_and_flags_that_exist() {
    let remedies = conditions::table::all().map(|kind| kind.remedy);
    let commands: BTreeSet<&str> = remedies.flat_map(|it| it.split('`').skip(1).step_by(2)).collect();
    for command in commands.into_iter().filter_map(|it| Some(&it[it.find("vltava ")?..])) {
        let mut line = String::new();
        for (index, part) in command.split(['{', '}']).enumerate() {
            line += match part {
                _ if index % 2 == 0 => part,
                "file" => "",
                "id" => "AAAAAAAAAAAAAAAAAAAAAg",
                "principal" => "User:a",
                "service" => "registry",
                "verb" => "resume",
                "setting" => "key=value",
                _ if part.ends_with("...") => "",
                _ if part.ends_with("url") => "http://localhost:1",
                _ => "1",
            };
        }
        // The parser reports an unknown word before it reaches this flag, and nothing runs.
        let output = Operator::of("localhost:1").try_run(&format!("{line} --help"));
        assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    }
}
