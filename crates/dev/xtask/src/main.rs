//! Development tasks, invoked as `cargo xtask TASK`. Run `cargo xtask help` for the list.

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
cargo xtask run [ARGUMENT]…  download the web client into target/, then build and run the server with these arguments
cargo xtask verify           check formatting, lints, documentation, crate layering, function names, the router's
                             method limit, the XEP list and, if cargo-deny is installed, third-party dependencies;
                             modifies nothing
cargo xtask fix              apply automatic lint fixes and format the code
cargo xtask xeps             regenerate the XEP list in the manual and the DOAP file
cargo xtask manual           build the manual, which the admin console serves at /manual/
cargo xtask pictures         regenerate the screenshots for the README and the manual (about ten minutes)
cargo xtask test [FILTER]…   run the default tier, or only tests whose name, binary or crate contains a FILTER; does not
                             need root, and unpacks any missing databases, clients and browser into target/tools
    --full                   also run the slow tests and those that need root or system packages
    --yes                    install system packages without prompting (also accepted by soak and pictures)
cargo xtask sim [OPTION]…    check the delivery guarantees on simulated clusters under random faults; see --help
cargo xtask soak [FILTER]…   run the extended fault and load tests against a release build (takes hours), followed by
                             fuzzing if no FILTER is given
    --from COMMIT            also build COMMIT, for the `rolling` test to upgrade from; must precede the filters
cargo xtask soak chaos       check the delivery guarantees on a real cluster under random faults (crates/dev/sim)
cargo xtask soak fuzz [TARGET]…
                             run the given targets in crates/dev/fuzz (default: all) for ten minutes each
cargo xtask cluster          run a local three-node cluster with PostgreSQL and two accounts until Ctrl-C; data is
                             stored in target/cluster
    --nodes N                number of nodes, 1 to 9
    --keep                   reuse the data from the previous run instead of starting empty
    --release                use a release build, which takes much longer to compile
cargo xtask web-client [DIRECTORY]
                             download Converse.js, the web client served at /chat, using npm; by default, install it
                             for the binaries in this checkout's target directory
cargo xtask package          build a Debian package, a container image and a tarball in target/package
    --binary FILE            package this binary instead of compiling a release build
    --image-files DIRECTORY  only write the container image's files, for use by docker/Dockerfile
    --test [SUITE]…          also test the packages (requires root): deb, containers, chart, monitoring, workflows
    --yes                    install missing system packages without prompting

Exit status: 0 success, 1 failure, 2 usage error.
";

/// Task names, used to recognize `TASK --help`.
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
    let args: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let run_tests = |rest: &[&str], task: &dyn Fn(&test::Options) -> Result<bool>| match test::Options::parse(rest) {
        Some(options) => exit_code(task(&options)),
        None => usage_error(&args),
    };
    match args.as_slice() {
        [] | ["help" | "--help" | "-h"] => {
            print!("{HELP}");
            ExitCode::SUCCESS
        }
        [task, "--help" | "-h"] if TASKS.contains(task) => {
            print!("{HELP}");
            ExitCode::SUCCESS
        }
        ["run", arguments @ ..] => exit_code(run::run(arguments)),
        ["sim", arguments @ ..] => exit_code(run::simulator(arguments)),
        ["verify"] => exit_code(verify::verify()),
        ["fix"] => exit_code(verify::fix()),
        ["xeps"] => exit_code(xeps::write()),
        ["manual"] => exit_code(manual::manual()),
        ["pictures", rest @ ..] => run_tests(rest, &test::pictures),
        ["test", rest @ ..] => run_tests(rest, &test::test),
        ["soak", "fuzz", rest @ ..] => run_tests(rest, &test::fuzz),
        ["soak", "--from", commit, rest @ ..] => run_tests(rest, &|options| test::soak(Some(commit), options)),
        ["soak", rest @ ..] => run_tests(rest, &|options| test::soak(None, options)),
        ["cluster", options @ ..] => match cluster::Options::parse(options) {
            Some(options) => exit_code(cluster::cluster(&options)),
            None => usage_error(&args),
        },
        ["web-client"] => exit_code(web_client::web_client(None)),
        ["web-client", directory] if !directory.starts_with('-') => exit_code(web_client::web_client(Some(directory))),
        ["package", options @ ..] => match package::Options::parse(options) {
            Some(options) => exit_code(package::package(&options)),
            None => usage_error(&args),
        },
        _ => usage_error(&args),
    }
}

fn usage_error(args: &[&str]) -> ExitCode {
    eprintln!("unknown command: cargo xtask {}\n\n{HELP}", args.join(" "));
    ExitCode::from(2)
}

/// Converts a task's outcome to an exit code, printing the error if there is one.
fn exit_code(outcome: Result<bool>) -> ExitCode {
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
