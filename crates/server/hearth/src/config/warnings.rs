//! Warnings about world-readable secrets, unknown environment variables and deprecated names.

use std::{os::unix::fs::PermissionsExt, path::Path};

use super::{Configuration, Origin, environment, mask_url};

/// Returns the non-fatal problems in a configuration.
pub fn warnings(configuration: &Configuration) -> Vec<String> {
    let config = &configuration.config;
    let has_password = mask_url(&config.database.url) != config.database.url;
    let secrets = [
        ("database.url", has_password, "the database password"),
        ("cluster.secret", config.cluster.secret.is_some(), "the cluster secret"),
        ("secret_key", config.secret.key.is_some(), "the encryption key"),
        (
            "first_admin.password",
            config.first_admin.password.is_some(),
            "an administrator's password",
        ),
    ];

    let file = configuration.file.as_deref();
    let in_file = secrets
        .into_iter()
        .filter(|(name, is_set, _)| *is_set && matches!(configuration.origin(name), Origin::File { .. }));
    let in_file = in_file.filter_map(|(_, _, description)| Some((file?, description)));
    let key = config.tls.key.as_deref().map(|path| (path, "the private key"));
    let in_data_dir = config.data_dir.join("secret.key");
    let secret_key = config.secret.file.as_deref().unwrap_or(&in_data_dir);
    in_file
        .chain(key)
        .chain([(secret_key, "the encryption key")])
        .filter(|(path, _)| is_world_readable(path))
        .map(warning)
        .chain(environment::warning(&configuration.unknown_variables))
        .chain(configuration.deprecations.iter().cloned())
        .collect()
}

fn warning((path, description): (&Path, &str)) -> String {
    let path = path.display();
    format!("{path} contains {description} and is world-readable; run chmod o= {path}")
}

fn is_world_readable(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & 0o004 != 0)
}
