//! External components (XEP-0114), such as gateways to other networks: their domains and secrets.

use data_encoding::HEXLOWER;

use crate::{lookup::prepared, operation::prelude::*, properties::change_list};

/// Property with the domains and secrets of the components, as `domain=secret`.
const SECRETS: &str = "components.secrets";

/// Functions of the running servers that operations use.
pub trait ComponentControl: Send + Sync {
    /// ID of the node that the component of this domain is connected to; none: it is not connected.
    fn node_of(&self, domain: &str) -> Option<u64>;
}

/// Implementation for processes without a running server.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoComponents;

impl ComponentControl for NoComponents {
    fn node_of(&self, _domain: &str) -> Option<u64> {
        None
    }
}

/// List the components that may connect.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListComponents {}

/// All components.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ComponentList {
    /// The components, by domain.
    pub components: Vec<Component>,
}

/// A component that may connect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Component {
    /// Its domain.
    pub domain: String,
    /// Number of the node that it is connected to. None: it is not connected.
    pub node: Option<u64>,
}

impl Operation for ListComponents {
    const NAME: &str = "component.list";
    const ROUTE: Route = Route::get("/components");
    const NEEDS: Needs = Needs::Server;
    type Output = ComponentList;

    async fn run(self, cx: Call<'_>) -> Result<ComponentList, OpsError> {
        let secrets = cx.properties.effective_list(SECRETS).await?;
        let domains = secrets.iter().filter_map(|entry| Some(entry.split_once('=')?.0));
        let components = domains.map(|domain| Component {
            node: cx.components.node_of(domain),
            domain: domain.to_owned(),
        });
        let mut components: Vec<Component> = components.collect();
        components.sort_by(|one, other| one.domain.cmp(&other.domain));
        Ok(ComponentList { components })
    }
}

impl Command for ListComponents {
    fn print(&self, list: &ComponentList) -> Printout {
        Printout::table(&list.components, ["DOMAIN", "STATE"], |component| {
            let state = component.node.map_or("not connected", |_| "connected");
            [component.domain.clone(), state.to_owned()]
        })
    }
}

/// Let a component connect, and show its secret. An existing component gets a new secret.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct AddComponent {
    /// Domain of the component, such as gateway.example.org.
    pub domain: String,
}

/// The secret of a component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ComponentSecret {
    /// The secret. It is returned only this once.
    pub secret: String,
}

impl Operation for AddComponent {
    const NAME: &str = "component.add";
    const ROUTE: Route = Route::put("/components/{domain}");
    const NEEDS: Needs = Needs::Owner;
    type Output = ComponentSecret;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            Entry::of(&self.domain).logged(
                |actor, _, domain| tracing::info!(%actor, domain, "a component was added, or got a new secret"),
            ),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<ComponentSecret, OpsError> {
        let domain = prepared(&self.domain)?;
        if cx.storage.hosts().find(&domain).await?.is_some() {
            return Err(OpsError::HostExists(domain));
        }
        crate::rooms::require_no_service(cx, &domain).await?;
        let secret = HEXLOWER.encode(&secure_random::bytes::<20>());
        let replace = |secrets: &mut Vec<String>| {
            secrets.retain(|entry| !is_of(entry, &domain));
            secrets.push(format!("{domain}={secret}"));
            Ok(())
        };
        change_list(cx, SECRETS, replace).await?;
        Ok(ComponentSecret { secret })
    }
}

impl Command for AddComponent {
    fn print(&self, new: &ComponentSecret) -> Printout {
        new.secret.clone().into()
    }
}

/// Remove a component, and close its connection.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RemoveComponent {
    /// Domain of the component.
    pub domain: String,
}

impl Operation for RemoveComponent {
    const NAME: &str = "component.remove";
    const ROUTE: Route = Route::delete("/components/{domain}");
    const NEEDS: Needs = Needs::Owner;
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            Entry::of(&self.domain)
                .logged(|actor, _, domain| tracing::info!(%actor, domain, "a component was removed")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let domain = prepared(&self.domain)?;
        let remove = |secrets: &mut Vec<String>| {
            let before = secrets.len();
            secrets.retain(|entry| !is_of(entry, &domain));
            if secrets.len() == before {
                return Err(OpsError::Field(text!("there is no component {domain}")));
            }
            Ok(())
        };
        change_list(cx, SECRETS, remove).await
    }
}

impl Command for RemoveComponent {
    fn print(&self, (): &()) -> Printout {
        format!("{} is removed", self.domain).into()
    }
}

/// Whether an entry of the property is for this domain.
fn is_of(entry: &str, domain: &str) -> bool {
    entry.split_once('=').is_some_and(|(known, _)| known == domain)
}
