//! Runs each guide's commands the way a reader would: in order, in a single shell and on the default ports.
//!
//! The shell gets its own network, mount and PID namespaces, so nothing outlives it. `machine.sh` sets these up and
//! defines the helpers used by a guide's hidden commands.

use std::{fmt::Write as _, fs, os::unix::fs::symlink, path::Path, time::Duration};

use anyhow::{Result, bail, ensure};
use tests::support::{
    child,
    markdown::{self, CHAPTERS, Kind, repository},
    tools,
};

/// Timeout for an entire guide, with headroom for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(240);

/// Code block kinds that are not run here. `sh package` blocks are run by `cargo xtask package --test`.
const NOT_RUN: [&str; 8] = [
    "sh package",
    "sh untested",
    "ini",
    "json",
    "nginx",
    "python",
    "text",
    "yaml",
];

/// Generates one test per guide, named after its chapter.
macro_rules! guides {
    ($($name:ident)*) => {
        const GUIDES: &[&str] = &[$(stringify!($name)),*];
        $(
            #[test]
            fn $name() -> Result<()> {
                run(&repository(CHAPTERS).join(stringify!($name).replace('_', "-") + ".md"))
            }
        )*
    };
}

guides! {
    accounts api backup calls certificates clients cluster compliance configuration domain fail2ban failover federation
    first_start integrations ldap monitoring moving_in openfire phones production proxies public_server retention rooms
    sign_on sources troubleshooting upgrade
}

#[test]
fn every_chapter_with_commands_is_tested() -> Result<()> {
    for chapter in crate::documents_in(&repository(CHAPTERS))? {
        let name = chapter.file_stem().unwrap_or_default().to_string_lossy();
        let has_test = GUIDES.contains(&name.replace('-', "_").as_str());
        ensure!(has_test || script(&chapter)?.is_empty(), "add {name} to the guides");
    }
    Ok(())
}

/// Translations are not run, so their commands must be covered by the original's test.
#[test]
fn translated_chapters_use_original_commands() -> Result<()> {
    let commands = |chapter: &Path| -> Result<Vec<String>> {
        let parts = markdown::read(chapter)?.into_iter();
        let blocks = parts
            .filter(|part| matches!(part.kind, Kind::Block(_)))
            .map(|part| part.text);
        let without_comment = |line: &str| line.split(" #").next().unwrap_or(line).trim_end().to_owned();
        Ok(blocks
            .flat_map(|block| block.lines().map(without_comment).collect::<Vec<_>>())
            .collect())
    };
    for chapter in crate::documents_in(&repository(CHAPTERS).join("zh-CN"))? {
        let original = commands(&repository(CHAPTERS).join(chapter.file_name().unwrap_or_default()))?;
        // A translation may lag behind, so only check for a subset.
        for line in commands(&chapter)? {
            ensure!(
                original.contains(&line),
                "{}: `{line}` is not in the original",
                chapter.display()
            );
        }
    }
    Ok(())
}

#[test]
fn guide_fails_at_first_bad_command() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let guide = directory.path().join("wrong.md");
    for (wrong, error) in [
        ("```sh\nhearth room lst | cat\ntrue\n```", "'lst'"),
        ("```toml\n[c2s]\nlisen = []\n```", "lisen"),
        ("```bash\ntrue\n```", "unknown kind"),
        ("<!-- test: grep absent $OUTPUT -->", "grep"),
    ] {
        fs::write(&guide, format!("```sh\nhearth --version\n```\n\n{wrong}\n"))?;
        let failure = run(&guide).err().map_or_default(|failure| failure.to_string());
        ensure!(
            failure.contains("line 5") && failure.contains(error),
            "{wrong}: {failure}"
        );
    }
    Ok(())
}

fn run(chapter: &Path) -> Result<()> {
    let steps = script(chapter)?;
    ensure!(!steps.is_empty(), "{} has no commands to run", chapter.display());
    let directory = tempfile::Builder::new().prefix("hearth-guide.").tempdir()?;
    let bin_dir = directory.path().join("bin");
    let file = directory.path().join("guide.sh");
    fs::create_dir(&bin_dir)?;
    symlink(tools::hearth()?, bin_dir.join("hearth"))?;
    fs::write(&file, format!("source \"$SOURCES/machine.sh\"\n{steps}"))?;
    let mut shell = child::bounded("unshare", TIMEOUT);
    shell.args(["--net", "--pid", "--mount-proc", "--kill-child", "bash"]);
    shell.arg(&file).current_dir(directory.path()).env_clear();
    shell.env("PATH", format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", bin_dir.display()));
    shell.env("SOURCES", tools::source("manual"));
    shell.env("PYTHON_PROGRAMS", tools::installed("python/bin")?);
    println!("{}", child::run(&mut shell, "")?);
    Ok(())
}

/// Converts a chapter's commands into a shell script.
fn script(chapter: &Path) -> Result<String> {
    let mut script = String::new();
    for part in markdown::read(chapter)? {
        let line = part.line;
        let text = part.text;
        let save = format!("cat >$BLOCK <<'END_OF_BLOCK'\n{text}END_OF_BLOCK");
        let commands = match &part.kind {
            Kind::Hidden => text,
            Kind::Block(kind) if kind == "sh" => format!("{{\n{text}}} >$OUTPUT 2>&1\ncat $OUTPUT"),
            Kind::Block(kind) if kind == "toml" => format!("{save}\nhearth config show --config $BLOCK >$OUTPUT 2>&1"),
            Kind::Block(kind) if NOT_RUN.contains(&kind.as_str()) && script.is_empty() => continue,
            Kind::Block(kind) if NOT_RUN.contains(&kind.as_str()) => save,
            Kind::Block(kind) => bail!("{}, line {line}: unknown kind of block: {kind:?}", chapter.display()),
            Kind::Code | Kind::Link | Kind::Heading => continue,
        };
        writeln!(script, "GUIDE_LINE={line}\n{commands}")?;
    }
    Ok(script)
}
