//! Formatting of auto-generated plain-text emails (RFC 5322).

use base64::{Engine, engine::general_purpose::STANDARD};
use jiff::{Timestamp, fmt::rfc2822::DateTimePrinter};
use lettre::Address;

/// Maximum length of a base64 line (RFC 2045 §6.8).
const MAX_LINE_CHARS: usize = 76;

/// Renders a complete message. `subject` is an ASCII constant, which rules out header injection.
pub(super) fn render(sender: &Address, to: &[Address], subject: &'static str, body: &str) -> String {
    let to: Vec<String> = to.iter().map(ToString::to_string).collect();
    // Formatting fails only for negative years.
    let date = DateTimePrinter::new().timestamp_to_string(&Timestamp::now());
    let headers = [
        ("From", sender.to_string()),
        ("To", to.join(",\r\n ")),
        ("Subject", subject.to_owned()),
        ("Date", date.unwrap_or_default()),
        (
            "Message-ID",
            format!("<{}@{}>", base::random::hex_id(), sender.domain()),
        ),
        // RFC 3834: suppresses automatic replies.
        ("Auto-Submitted", "auto-generated".to_owned()),
        ("MIME-Version", "1.0".to_owned()),
        ("Content-Type", "text/plain; charset=utf-8".to_owned()),
        ("Content-Transfer-Encoding", "base64".to_owned()),
    ];
    let mut mail: String = headers.map(|(name, value)| format!("{name}: {value}\r\n")).concat();
    mail.push_str("\r\n");

    let encoded = STANDARD.encode(body.replace('\n', "\r\n"));
    let mut rest = encoded.as_str();
    while !rest.is_empty() {
        let (line, after) = rest.split_at(rest.len().min(MAX_LINE_CHARS));
        mail.push_str(line);
        mail.push_str("\r\n");
        rest = after;
    }
    mail
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn line_length_is_bounded_for_any_body() {
        let address: Address = "juliet@example.org".parse().unwrap();
        let body = "Zoë\n.\n".repeat(50);
        let mail = render(&address, &[address.clone(), address.clone()], "Test", &body);
        assert!(mail.is_ascii() && mail.lines().all(|line| line.len() <= 78), "{mail}");
        let (headers, encoded) = mail.split_once("\r\n\r\n").unwrap();
        assert!(headers.contains("To: juliet@example.org,\r\n juliet@example.org\r\nSubject: Test\r\nDate: "));
        let decoded = STANDARD.decode(encoded.replace("\r\n", "")).unwrap();
        assert_eq!(String::from_utf8(decoded).unwrap(), body.replace('\n', "\r\n"));
    }
}
