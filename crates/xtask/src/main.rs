//! Development tasks: `cargo xtask run`, `verify`, `fix`, `xeps`, `manual`, `pictures`, `test`, `soak`, `cluster`,
//! `test-databases`, `web-client` and `package`.

mod cluster;
mod command;
mod install;
mod layers;
mod manual;
mod metadata;
mod names;
mod package;
mod run;
mod sources;
mod test;
mod verify;
mod web_client;
mod xeps;

use std::process::ExitCode;

use anyhow::Result;

const HELP: &str = "\
cargo xtask run [ARGUMENT]…  install what is missing, build the server and start it; the arguments are those of hearth
cargo xtask verify           check formatting, lints, documentation, dependencies between crates, function names, the
                             list of XEPs and, if cargo-deny is installed, external dependencies; changes nothing
cargo xtask fix              apply automatic fixes of lints, and format the code
cargo xtask xeps             update the list of XEPs in the manual and in the DOAP file
cargo xtask manual           build the manual, which the console then shows at /manual/
cargo xtask pictures         make the pictures of the README and the manual anew; takes ten minutes
cargo xtask test [FILTER]…   run all tests, or those whose name, file or crate contains a FILTER; first installs what
                             they need: database servers and a terminal client from Debian (apt, as root or with
                             sudo), everything else in target/tools
cargo xtask test-databases [FILTER]…
                             run the storage contract, the stories and the paused-node fault on MySQL 8.4 and
                             PostgreSQL 18, which micromamba installs from conda-forge into target/tools
cargo xtask soak [FILTER]…   run the long form of the tests for faults and load, against the release build; takes hours;
                             without a FILTER, then fuzz
    --from COMMIT            before the filters: build this commit, too; the test `rolling` upgrades a cluster from it
cargo xtask soak fuzz [TARGET]…
                             fuzz all targets of crates/fuzz, or these, for ten minutes each
cargo xtask cluster          run three servers on this machine as a cluster, with PostgreSQL and two accounts, until
                             Ctrl-C; their data is in target/cluster
    --nodes N                number of servers, 1 to 9
    --keep                   keep the data of the last run; otherwise the cluster starts empty
    --release                use the optimised build, which takes much longer to compile
cargo xtask web-client [DIRECTORY]
                             download the chat client of the page /chat, which is Converse.js, by npm; without a
                             DIRECTORY, for the servers in this source code's target directory
cargo xtask package          build a Debian package, a container image and a tarball in target/package
    --binary FILE            pack this program instead of making a release build
    --image-files DIRECTORY  only write the files of the container image, for docker/Dockerfile
    --test [PART]…           test them, too (as root); parts: deb, containers, chart, monitoring, workflows
    --yes                    install missing system packages without asking

Exit status: 0 success, 1 failure, 2 wrong usage.
";

/// Names of all tasks.
const TASKS: &[&str] = &[
    "run",
    "verify",
    "fix",
    "xeps",
    "manual",
    "pictures",
    "test",
    "test-databases",
    "soak",
    "cluster",
    "web-client",
    "package",
];

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match words.as_slice() {
        [] | ["help" | "--help" | "-h"] => {
            print!("{HELP}");
            ExitCode::SUCCESS
        }
        [task, "--help" | "-h"] if TASKS.contains(task) => {
            print!("{HELP}");
            ExitCode::SUCCESS
        }
        ["run", arguments @ ..] => status(run::run(arguments)),
        ["verify"] => status(verify::verify()),
        ["fix"] => status(verify::fix()),
        ["xeps"] => status(xeps::write()),
        ["manual"] => status(manual::manual()),
        ["pictures"] => status(test::pictures()),
        ["test", filters @ ..] => status(test::test(filters)),
        ["test-databases", filters @ ..] => status(test::test_databases(filters)),
        ["soak"] => status(test::soak(None, &[]).and_then(|has_passed| Ok(test::fuzz(&[])? && has_passed))),
        ["soak", "fuzz", targets @ ..] => status(test::fuzz(targets)),
        ["soak", "--from", commit, filters @ ..] => status(test::soak(Some(commit), filters)),
        ["soak", filters @ ..] if !filters.contains(&"--from") => status(test::soak(None, filters)),
        ["cluster", options @ ..] => match cluster::Options::parse(options) {
            Some(options) => status(cluster::cluster(&options)),
            None => unknown(&words),
        },
        ["web-client"] => status(web_client::web_client(None)),
        ["web-client", directory] if !directory.starts_with('-') => status(web_client::web_client(Some(directory))),
        ["package", options @ ..] => match package::Options::parse(options) {
            Some(options) => status(package::package(&options)),
            None => unknown(&words),
        },
        _ => unknown(&words),
    }
}

fn unknown(words: &[&str]) -> ExitCode {
    eprintln!("unknown command: cargo xtask {}\n\n{HELP}", words.join(" "));
    ExitCode::from(2)
}

/// Exit status of a task. Prints the error if there is one.
fn status(outcome: Result<bool>) -> ExitCode {
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
