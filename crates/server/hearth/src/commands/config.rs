//! `hearth config`: prints a sample or the effective configuration.

use clap::Subcommand;

use cli::{Failure, Output};

use super::Invocation;
use crate::config::{ConfigEntry, sample, show};

#[derive(Debug, Clone, Copy, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Print a sample configuration file that lists every key with its description and default.
    Sample,
    /// Print every effective value and where it was set. Secrets are redacted.
    Show,
}

/// Example line for the sample file's `[properties]` section, which pins properties to fixed values.
const PINNED_PROPERTY_EXAMPLE: &str = "\"registration.enabled\" = true";

pub(crate) fn run(command: ConfigCommand, invocation: &Invocation, output: Output) -> Result<(), Failure> {
    match command {
        ConfigCommand::Sample => output.print(
            &sample(PINNED_PROPERTY_EXAMPLE),
            sample(PINNED_PROPERTY_EXAMPLE).trim_end(),
        ),
        ConfigCommand::Show => {
            let shown = show(&invocation.configuration()?);
            output.table(&shown, ["KEY", "VALUE", "FROM"], |key: &ConfigEntry| {
                [key.name.clone(), key.value.to_string(), key.origin.clone()]
            })
        }
    }
}
