//! Backward compatibility for renamed log targets.
//!
//! Log targets default to module paths, so they change when code moves. Aliases keep existing `log.level` values
//! working.

use tracing_subscriber::filter::Targets;

use crate::aliases::notice;

/// Maps 0.1.0 target prefixes to their current equivalents. Log calls with an explicit target need no entry.
pub const TARGET_ALIASES: &[(&str, &str)] = &[
    ("backup::keeper", "backup::manager"),
    ("backup::place", "backup::destination"),
    ("checks", "diagnostics"),
    ("console::pages::code", "console::pages::two_factor"),
    // Without the separator, `im` would also match `import`.
    ("features::", "im::"),
    ("hearth::failed_servers", "hearth::failed_nodes"),
    ("hearth::waits", "hearth::latency"),
    ("jobs", "base::jobs"),
    ("ops::accounts::transfer", "import::accounts"),
    ("ops::backup", "backup::operations"),
    ("ops::backup::kept", "backup::operations::stored"),
    ("ops::certificates", "certificates::operations"),
    ("ops::imports", "import::server"),
    ("ops::logins", "logins::console"),
    ("ops::logins::setup", "logins::setup"),
    ("ops::self_service", "logins::self_service"),
    ("ops::sources", "ops::auth_backends"),
    ("sealing", "cluster::secrets"),
    ("setting", "base::settings"),
    ("web", "http_server"),
];

/// Applies the levels of former targets to their current equivalents, unless those have their own level.
pub(super) fn expand(targets: &Targets) -> Targets {
    // A later directive replaces an earlier one for the same target, so the most specific must come last.
    let mut directives: Vec<_> = targets.iter().collect();
    directives.sort_by_key(|(target, _)| target.len());

    let mut expanded = targets.clone();
    for &(former, current) in TARGET_ALIASES {
        let has_own_level = directives.iter().any(|&(target, _)| current.starts_with(target));
        for &(target, level) in &directives {
            if let Some(rest) = target.strip_prefix(former) {
                expanded = expanded.with_target(format!("{current}{rest}"), level);
            } else if former.starts_with(target) && !has_own_level {
                expanded = expanded.with_target(current, level);
            }
        }
    }
    expanded.with_targets(directives)
}

/// Returns whether a target's current or former name contains `search`.
pub(super) fn target_contains(target: &str, search: &str) -> bool {
    target.contains(search)
        || TARGET_ALIASES.iter().any(|&(former, current)| {
            target
                .strip_prefix(current)
                .is_some_and(|rest| format!("{former}{rest}").contains(search))
        })
}

/// Returns a deprecation notice for each former target in a `log.level` value.
#[must_use]
pub fn deprecation_notices(level: &str) -> Vec<String> {
    let targets = level.split(',').filter_map(|directive| directive.split('=').next());
    targets
        .filter_map(|target| current_target(target).map(|current| notice(target, &current)))
        .collect()
}

/// Resolves a former target with the most specific alias that matches whole path segments.
fn current_target(target: &str) -> Option<String> {
    let candidates = TARGET_ALIASES.iter().filter_map(|&(former, current)| {
        let rest = target.strip_prefix(former)?;
        let is_boundary = rest.is_empty() || rest.starts_with("::") || former.ends_with("::");
        is_boundary.then_some((current, rest))
    });
    let (current, rest) = candidates.min_by_key(|(_, rest)| rest.len())?;
    Some(format!("{current}{rest}"))
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::{super::levels::Levels, target_contains};

    #[test]
    fn former_targets_still_set_levels() {
        for (configured, target, logs_debug) in [
            ("info,web=debug", "http_server::serve", true),
            ("info,web::serve=debug", "http_server::serve", true),
            ("debug,jobs=off", "base::jobs::runner", false),
            ("info,features=debug", "features", true),
            ("info,features=debug", "im::greetings", true),
            ("info,features=debug", "import::accounts", false),
            ("cluster=warn,sealing=debug", "cluster::secrets::watch", true),
            ("info,ops=debug", "backup::operations::room", true),
            ("info,ops=debug", "backup::manager", false),
            ("info,backup::keeper=debug", "backup::manager", true),
            ("ops=warn,ops::backup::kept=debug", "backup::operations::stored", true),
            ("ops=warn,ops::sources=debug", "ops::auth_backends::change", true),
            ("ops::backup=warn,ops=debug", "backup::operations::room", false),
            ("ops=debug,logins=warn", "logins::setup", false),
            ("web=debug,http_server=warn", "http_server::serve", false),
        ] {
            let targets = Levels::new(configured).targets().expect("the levels are valid");
            assert_eq!(
                targets.would_enable(target, &Level::DEBUG),
                logs_debug,
                "{target} with {configured}"
            );
        }
    }

    #[test]
    fn search_finds_lines_by_former_target() {
        assert!(target_contains("http_server::serve", "web"));
        assert!(target_contains("ops::auth_backends::change", "ops::sources::change"));
        assert!(!target_contains("ops::auth_backends::relink", "ops::sources::change"));
        assert!(!target_contains("router", "web"));
    }
}
