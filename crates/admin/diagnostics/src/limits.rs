//! Checks the open file limit (`RLIMIT_NOFILE`), which caps the number of connections.

use i18n::{StaticText, text};
use nix::sys::resource::{Resource, getrlimit};

use super::Finding;

/// Below this limit the server cannot work.
const ERROR_BELOW: u64 = 256;
/// Below this limit a medium-sized server runs out of connections.
const WARN_BELOW: u64 = 10_000;

pub(super) fn check() -> Finding {
    evaluate(getrlimit(Resource::RLIMIT_NOFILE).unwrap_or_default().1)
}

fn evaluate(hard: u64) -> Finding {
    const SUBJECT: StaticText = StaticText("file limit");
    let message = text!("{hard} open files; each client needs one");
    let advice = text!(
        "raise the limit with LimitNOFILE= in a systemd unit, `ulimit -Hn` in a shell, or --ulimit for a \
         container"
    );
    match hard {
        ..ERROR_BELOW => Finding::error(SUBJECT, message, advice),
        ERROR_BELOW..WARN_BELOW => Finding::warning(SUBJECT, message, advice),
        WARN_BELOW.. => Finding::ok(SUBJECT, message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Level;

    #[test]
    fn low_limit_is_reported() {
        for (hard, level) in [
            (64, Level::Error),
            (1024, Level::Warning),
            (10_000, Level::Ok),
            (u64::MAX, Level::Ok),
        ] {
            assert_eq!(evaluate(hard).level, level, "{hard}");
        }
    }
}
