//! Reads a password from the terminal, standard input or a file. Passwords are never accepted as arguments, which every
//! user on the machine can see.

use std::{
    fmt,
    fs::{File, OpenOptions},
    io::{self, BufRead, BufReader, IsTerminal, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};
use ops::accounts::Password;

use super::Failure;

/// Where to read the password from. Defaults to a terminal prompt.
#[derive(Debug, Clone, Args)]
#[group(multiple = false)]
pub(crate) struct PasswordSource {
    /// Read the password from the first line of standard input.
    #[arg(long)]
    password_stdin: bool,
    /// Read the password from the first line of this file.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

/// Read limit, far longer than any password.
const MAX_LINE_BYTES: u64 = 4096;

impl PasswordSource {
    /// Reads an optional password from a file or standard input, without prompting.
    pub(crate) fn read_if_given(&self, account: &str) -> Result<Option<Password>, Failure> {
        let is_given = self.password_stdin || self.password_file.is_some();
        is_given.then(|| self.read(account)).transpose()
    }

    pub(crate) fn read(&self, account: &str) -> Result<Password, Failure> {
        let password = match (&self.password_file, self.password_stdin) {
            (Some(path), _) => from_file(path)?,
            (None, true) => first_line(io::stdin().lock()).map_err(read_error)?,
            (None, false) => from_terminal(account)?,
        };
        if password.is_empty() {
            Err(Failure::Usage("the password is empty".to_owned()))
        } else {
            Ok(Password::new(password))
        }
    }
}

fn from_file(path: &Path) -> Result<String, Failure> {
    let file_error = |error: io::Error| Failure::Usage(format!("failed to read {}: {error}", path.display()));
    first_line(BufReader::new(File::open(path).map_err(file_error)?)).map_err(file_error)
}

fn first_line(reader: impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    reader.take(MAX_LINE_BYTES).read_line(&mut line)?;
    line.truncate(line.trim_end_matches(['\r', '\n']).len());
    Ok(line)
}

fn read_error<E: fmt::Display>(error: E) -> Failure {
    Failure::Usage(format!("failed to read the password: {error}"))
}

fn from_terminal(account: &str) -> Result<String, Failure> {
    if !io::stdin().is_terminal() {
        let hint = "cannot prompt for a password without a terminal: pass --password-stdin or --password-file";
        return Err(Failure::Usage(hint.to_owned()));
    }
    let terminal = OpenOptions::new()
        .read(true)
        .write(true)
        .open("/dev/tty")
        .map_err(read_error)?;
    let password = prompt(&terminal, &format!("Password for {account}: ")).map_err(read_error)?;
    if prompt(&terminal, "Confirm password: ").map_err(read_error)? == password {
        Ok(password)
    } else {
        Err(Failure::Usage("the passwords do not match".to_owned()))
    }
}

fn prompt(mut terminal: &File, message: &str) -> io::Result<String> {
    write!(terminal, "{message}")?;
    let _echo_off = EchoOff::new(terminal)?;
    let line = first_line(BufReader::new(terminal));
    writeln!(terminal)?;
    line
}

/// Disables terminal echo until dropped.
struct EchoOff<'a> {
    terminal: &'a File,
    original: Termios,
}

impl<'a> EchoOff<'a> {
    fn new(terminal: &'a File) -> io::Result<Self> {
        let original = tcgetattr(terminal)?;
        let mut settings = original.clone();
        settings.local_flags.remove(LocalFlags::ECHO);
        tcsetattr(terminal, SetArg::TCSAFLUSH, &settings)?;
        Ok(Self { terminal, original })
    }
}

impl Drop for EchoOff<'_> {
    fn drop(&mut self) {
        let _ = tcsetattr(self.terminal, SetArg::TCSAFLUSH, &self.original);
    }
}

#[cfg(test)]
mod tests {
    use super::first_line;

    #[test]
    fn first_line_strips_only_line_ending() {
        for (bytes, expected) in [
            ("secret\n", "secret"),
            ("secret", "secret"),
            ("secret\r\nmore\n", "secret"),
            (" with spaces \n", " with spaces "),
            ("", ""),
        ] {
            assert_eq!(
                first_line(bytes.as_bytes()).ok().as_deref(),
                Some(expected),
                "{bytes:?}"
            );
        }
    }
}
