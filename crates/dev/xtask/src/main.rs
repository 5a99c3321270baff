//! Development tasks: `cargo xtask run`, `verify`, `fix`, `xeps`, `manual`, `pictures`, `test`, `soak`, `cluster`,
//! `web-client` and `package`.

mod cluster;
mod command;
mod install;
mod layers;
mod manual;
mod metadata;
mod methods;
mod names;
mod package;
mod platform;
mod run;
mod sources;
mod test;
mod verify;
mod web_client;
mod xeps;

use std::process::ExitCode;

use anyhow::Result;

const HELP: &str = "\
cargo xtask run [ARGUMENT]…  download the web client into target/, build the server and run it with these arguments
cargo xtask verify           check formatting, lints, documentation, dependencies between crates, function names, the
                             router's method limit, the list of XEPs and, if cargo-deny is installed, external
                             dependencies; changes nothing
cargo xtask fix              apply automatic fixes of lints, and format the code
cargo xtask xeps             update the list of XEPs in the manual and in the DOAP file
cargo xtask manual           build the manual, which the console then shows at /manual/
cargo xtask pictures         make the pictures of the README and the manual anew; takes ten minutes
cargo xtask test [FILTER]…   run the default tier, or its tests whose name, executable or crate contains a FILTER; needs
                             no root, and unpacks missing databases, clients and the browser into target/tools
    --full                   also run the slow tests and those that need root or system packages
    --yes                    install system packages without asking (also for soak and pictures)
cargo xtask soak [FILTER]…   run the long form of the tests for faults and load, against the release build; takes hours;
                             without a FILTER, then fuzz
    --from COMMIT            before the filters: build this commit, too; the test `rolling` upgrades a cluster from it
cargo xtask soak chaos       check the delivery guarantees on a real cluster under random faults (crates/dev/sim)
cargo xtask soak fuzz [TARGET]…
                             fuzz all targets of crates/dev/fuzz, or these, for ten minutes each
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
    "soak",
    "cluster",
    "web-client",
    "package",
];

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let run_tests = |rest: &[&str], task: &dyn Fn(&test::Options) -> Result<bool>| match test::Options::parse(rest) {
        Some(options) => status(task(&options)),
        None => unknown(&words),
    };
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
        ["pictures", rest @ ..] => run_tests(rest, &test::pictures),
        ["test", rest @ ..] => run_tests(rest, &test::test),
        ["soak", "fuzz", rest @ ..] => run_tests(rest, &test::fuzz),
        ["soak", "--from", commit, rest @ ..] => run_tests(rest, &|options| test::soak(Some(commit), options)),
        ["soak", rest @ ..] => run_tests(rest, &|options| test::soak(None, options)),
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
