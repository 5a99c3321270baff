//! Minimal HTTP client for the console: logs in, keeps cookies and reads pages.

use anyhow::{Context as _, ensure};
use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Timeout for a page.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A client with a console login.
pub(super) struct Browser {
    address: SocketAddr,
    cookies: Vec<(String, String)>,
}

impl Browser {
    pub(super) fn log_in(address: SocketAddr, account: &str, password: &str) -> anyhow::Result<Self> {
        let mut browser = Self {
            address,
            cookies: Vec::new(),
        };
        let form = browser.send("GET", "/login", "")?;
        let csrf = between(&form, "name=\"csrf\" value=\"", "\"").context("the login page has no CSRF token")?;
        let body = format!(
            "csrf={csrf}&address={}&password={password}",
            account.replace('@', "%40")
        );
        let answer = browser.send("POST", "/login", &body)?;
        ensure!(
            answer.starts_with("HTTP/1.1 303"),
            "the console refused the login of {account}: {answer}"
        );
        Ok(browser)
    }

    /// Requests a page. Fails unless the status is 200.
    pub(super) fn get(&mut self, path: &str) -> anyhow::Result<String> {
        let answer = self.send("GET", path, "")?;
        ensure!(
            answer.starts_with("HTTP/1.1 200"),
            "{path}: {}",
            answer.lines().next().unwrap_or_default()
        );
        Ok(answer)
    }

    /// Number of sessions, read from the console's page.
    pub(super) fn sessions(&mut self) -> anyhow::Result<usize> {
        session_count(&self.get("/sessions")?).context("the page does not show the number of sessions")
    }

    fn send(&mut self, method: &str, path: &str, body: &str) -> anyhow::Result<String> {
        let mut request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\nContent-Length: {}\r\n",
            self.address,
            body.len()
        );
        for (name, value) in &self.cookies {
            let _ = write!(request, "Cookie: {name}={value}\r\n");
        }
        let mut stream = TcpStream::connect(self.address)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(format!("{request}\r\n{body}").as_bytes())?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer)?;
        let answer = String::from_utf8_lossy(&answer).into_owned();
        for line in answer.lines().take_while(|line| !line.is_empty()) {
            let cookie = line
                .strip_prefix("set-cookie: ")
                .and_then(|rest| rest.split(';').next());
            if let Some((name, value)) = cookie.and_then(|pair| pair.split_once('=')) {
                self.cookies.retain(|(known, _)| known != name);
                self.cookies.push((name.to_owned(), value.to_owned()));
            }
        }
        Ok(answer)
    }
}

fn between<'a>(text: &'a str, before: &str, after: &str) -> Option<&'a str> {
    Some(text.split_once(before)?.1.split_once(after)?.0)
}

/// The first number of sessions on an English page.
fn session_count(page: &str) -> Option<usize> {
    page.split(" session").find_map(|before| {
        let number = before.rsplit(|c: char| !c.is_ascii_digit() && c != ',').next()?;
        number.replace(',', "").parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use super::session_count;

    #[test]
    fn the_number_of_sessions_may_have_separators() {
        for (page, expected) in [
            ("all sessions<p>1 session</p>", Some(1)),
            ("<p>10,000 sessions</p>", Some(10_000)),
            ("no sessions", None),
        ] {
            assert_eq!(session_count(page), expected, "{page}");
        }
    }
}
