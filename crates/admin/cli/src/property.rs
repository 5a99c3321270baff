//! The `hearth property` commands that change values and show the change history. A change that would delete data
//! prompts for confirmation first.

use clap::Args;
use ops::{
    JsonOperation, format_timestamp,
    properties::{
        ListPropertyChanges, Property, PropertyChange, SetProperty, UndoPropertyChange, UnsetProperty, ValueScope,
    },
};

use crate::{Client, Commands, Confirmation, Failure, tree::CustomCommand};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Set>();
    commands.add_custom::<Unset>();
    commands.add_custom::<Changes>();
    commands.add_custom::<Undo>();
}

/// Set a property. Most take effect immediately on all nodes.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// Property name, as shown by `hearth property list`.
    name: String,
    /// New value.
    #[arg(allow_hyphen_values = true)]
    value: String,
    #[command(flatten)]
    target: ScopeArgs,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl CustomCommand for Set {
    const COMMAND: &str = "property.set";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let request = |confirmed| SetProperty {
            confirmed,
            scope: self.target.scope(),
            ..SetProperty::new(&self.name, &self.value)
        };
        change(request, self.confirmation, client).await
    }
}

/// Remove a property's value so that its default applies.
#[derive(Debug, Args)]
pub(crate) struct Unset {
    /// Property name, as shown by `hearth property list`.
    name: String,
    #[command(flatten)]
    target: ScopeArgs,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl CustomCommand for Unset {
    const COMMAND: &str = "property.unset";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let request = |confirmed| UnsetProperty {
            name: self.name.clone(),
            scope: self.target.scope(),
            confirmed,
        };
        change(request, self.confirmation, client).await
    }
}

/// Undo one change.
#[derive(Debug, Args)]
pub(crate) struct Undo {
    /// Change number, as shown by `hearth property history`.
    id: i64,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl CustomCommand for Undo {
    const COMMAND: &str = "property.undo";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let request = |confirmed| UndoPropertyChange {
            change: self.id.to_string(),
            confirmed,
        };
        change(request, self.confirmation, client).await
    }
}

#[derive(Debug, Clone, Copy, Args)]
struct ScopeArgs {
    /// Change only this node's value, which overrides the cluster-wide value.
    #[arg(long)]
    node: bool,
}

impl ScopeArgs {
    fn scope(self) -> ValueScope {
        if self.node {
            ValueScope::Node
        } else {
            ValueScope::Cluster
        }
    }
}

/// Sends a property change, prompting for confirmation if it would delete data. `request` builds the operation from the
/// `confirmed` flag.
async fn change<O: JsonOperation<Output = Property>>(
    request: impl Fn(bool) -> O,
    confirmation: Confirmation,
    client: &mut Client,
) -> Result<(), Failure> {
    let property = match client.try_call(&request(false)).await? {
        Err(problem) if problem.is("deletes-messages") => {
            confirmation.require(&format!("{}. Change the property?", problem.detail))?;
            client.call(&request(true)).await?
        }
        result => result?,
    };
    client.output.print(&property, property.printout())
}

/// Show the change history, newest first.
#[derive(Debug, Args)]
pub(crate) struct Changes {
    /// Only changes to this property.
    name: Option<String>,
    /// Maximum number of changes.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=500))]
    limit: u32,
}

impl CustomCommand for Changes {
    const COMMAND: &str = "property.history";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let request = ListPropertyChanges {
            name: self.name,
            ..ListPropertyChanges::default()
        };
        let page = client.call_paginated(&request, self.limit as usize).await?;
        let headings = ["NUMBER", "TIME", "ACTOR", "SCOPE", "PROPERTY", "BEFORE", "AFTER"];
        client.output.table(&page.changes, headings, row)
    }
}

fn row(change: &PropertyChange) -> [String; 7] {
    let value = |value: &Option<String>| {
        value
            .as_deref()
            .map_or_else(|| "not set".to_owned(), ops::properties::truncate_value)
    };
    [
        change.id.clone(),
        format_timestamp(change.at),
        change.actor.clone(),
        change.node.clone().unwrap_or_else(|| "all nodes".to_owned()),
        change.name.clone(),
        value(&change.before),
        value(&change.after),
    ]
}
