//! Secrets and privileges for external components (XEP-0114), such as gateways to other networks.

use data_encoding::HEXLOWER;

use crate::{lookup::parse_domain, operation::prelude::*, properties::change_list};

/// List property with one `domain=secret` entry per component.
const SECRETS_PROPERTY: &str = "components.secrets";
/// List property with `domain=privileges` entries, where the privileges are separated by spaces.
const PRIVILEGES_PROPERTY: &str = "components.privileges";

/// Access to live component connections.
pub trait ComponentControl: Send + Sync {
    /// Returns the ID of the node that the component is connected to, if any.
    fn connected_node(&self, domain: &str) -> Option<u64>;
}

/// Stub implementation for processes that are not running the server.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoComponents;

impl ComponentControl for NoComponents {
    fn connected_node(&self, _domain: &str) -> Option<u64> {
        None
    }
}

/// List the configured external components.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListComponents {}

/// All components.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ComponentList {
    /// Components, sorted by domain.
    pub components: Vec<Component>,
}

/// A configured external component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Component {
    /// The component's domain.
    pub domain: String,
    /// ID of the node that the component is connected to. Null if it is disconnected.
    pub node: Option<u64>,
    /// Privileges to act on behalf of users (XEP-0356).
    #[serde(default)]
    pub privileges: Vec<String>,
}

impl Operation for ListComponents {
    const NAME: &str = "component.list";
    const ROUTE: Route = Route::get("/components");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = ComponentList;

    async fn run(self, cx: Call<'_>) -> Result<ComponentList, OpsError> {
        let secrets = cx.properties.effective_list(SECRETS_PROPERTY).await?;
        let domains = secrets.iter().filter_map(|entry| Some(entry.split_once('=')?.0));
        let privileges = cx.properties.effective_list(PRIVILEGES_PROPERTY).await?;
        let find_privileges = |domain: &str| {
            privileges
                .iter()
                .find(|entry| is_entry_for(entry, domain))?
                .split_once('=')
                .map(|(_, words)| words)
        };
        let components = domains.map(|domain| Component {
            privileges: find_privileges(domain)
                .unwrap_or_default()
                .split_whitespace()
                .map(str::to_owned)
                .collect(),
            node: cx.components.connected_node(domain),
            domain: domain.to_owned(),
        });
        let mut components: Vec<Component> = components.collect();
        components.sort_by(|one, other| one.domain.cmp(&other.domain));
        Ok(ComponentList { components })
    }
}

impl Command for ListComponents {
    fn print(&self, list: &ComponentList) -> Printout {
        Printout::table(&list.components, ["DOMAIN", "STATE", "PRIVILEGES"], |component| {
            let state = component.node.map_or("not connected", |_| "connected");
            [
                component.domain.clone(),
                state.to_owned(),
                component.privileges.join(" "),
            ]
        })
    }
}

/// Add a component and show its secret. If the component exists, its secret is rotated.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct AddComponent {
    /// Domain of the component, such as gateway.example.org.
    pub domain: String,
}

/// A component's shared secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ComponentSecret {
    /// The secret. It cannot be retrieved again.
    pub secret: String,
}

impl Operation for AddComponent {
    const NAME: &str = "component.add";
    const ROUTE: Route = Route::put("/components/{domain}");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess];
    type Output = ComponentSecret;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            Entry::new(&self.domain)
                .with_log(|actor, _, domain| tracing::info!(%actor, domain, "component added or its secret rotated")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<ComponentSecret, OpsError> {
        let domain = parse_domain(&self.domain)?;
        if cx.storage.hosts().find(&domain).await?.is_some() {
            return Err(OpsError::HostExists(domain));
        }
        crate::rooms::require_no_service(cx, &domain).await?;
        let secret = HEXLOWER.encode(&base::random::bytes::<20>());
        let replace = |secrets: &mut Vec<String>| {
            secrets.retain(|entry| !is_entry_for(entry, &domain));
            secrets.push(format!("{domain}={secret}"));
            Ok(())
        };
        change_list(cx, SECRETS_PROPERTY, replace).await?;
        Ok(ComponentSecret { secret })
    }
}

impl Command for AddComponent {
    fn print(&self, new: &ComponentSecret) -> Printout {
        new.secret.clone().into()
    }
}

/// Remove a component and close its connection.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RemoveComponent {
    /// Domain of the component.
    pub domain: String,
}

impl Operation for RemoveComponent {
    const NAME: &str = "component.remove";
    const ROUTE: Route = Route::delete("/components/{domain}");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.domain).with_log(|actor, _, domain| tracing::info!(%actor, domain, "component removed")))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let domain = parse_domain(&self.domain)?;
        let remove = |secrets: &mut Vec<String>| {
            let before = secrets.len();
            secrets.retain(|entry| !is_entry_for(entry, &domain));
            if secrets.len() == before {
                return Err(OpsError::InvalidInput(text!("component {domain} not found")));
            }
            Ok(())
        };
        change_list(cx, SECRETS_PROPERTY, remove).await?;
        set_privileges(cx, &domain, &[]).await
    }
}

impl Command for RemoveComponent {
    fn print(&self, (): &()) -> Printout {
        format!("{} removed", self.domain).into()
    }
}

/// Set a component's privileges to act on behalf of users (XEP-0356). An empty list revokes them all.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct SetPrivileges {
    /// Domain of the component.
    pub domain: String,
    /// Either `gateway` for everything a gateway needs, or any of `roster`, `roster-get`, `message`, `presence`,
    /// `upload`, `iq:NAMESPACE` and `iq-get:NAMESPACE`. They apply to the component's parent host unless you add
    /// `host:DOMAIN` or `host:*`.
    pub privileges: Vec<String>,
}

impl Operation for SetPrivileges {
    const NAME: &str = "component.privileges";
    const ROUTE: Route = Route::put("/components/{domain}/privileges").body("ComponentPrivileges");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent, Effect::PersistentAccess];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.domain).after(self.privileges.join(" ")))
    }

    async fn has_effect(&self, _: Call<'_>, _: Effect) -> Result<bool, OpsError> {
        Ok(!self.privileges.is_empty())
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let domain = parse_domain(&self.domain)?;
        if !cx
            .properties
            .effective_list(SECRETS_PROPERTY)
            .await?
            .iter()
            .any(|entry| is_entry_for(entry, &domain))
        {
            return Err(OpsError::InvalidInput(text!("component {domain} not found")));
        }

        let words: Vec<&str> = self
            .privileges
            .iter()
            .flat_map(|it| it.split([' ', ',']))
            .filter(|it| !it.is_empty())
            .collect();
        if !words.is_empty() {
            let is_parent = |host: &String| domain.ends_with(&format!(".{host}"));
            if !words.iter().any(|word| word.starts_with("host:")) && !cx.domains().await?.iter().any(is_parent) {
                return Err(OpsError::invalid(
                    "privileges",
                    text!("{domain} is not a subdomain of any host. Add host:DOMAIN or host:*."),
                ));
            }
        }
        set_privileges(cx, &domain, &words).await
    }
}

impl Command for SetPrivileges {
    fn print(&self, (): &()) -> Printout {
        format!("updated the privileges of {}", self.domain).into()
    }
}

async fn set_privileges(cx: Call<'_>, domain: &str, privileges: &[&str]) -> Result<(), OpsError> {
    let replace = |entries: &mut Vec<String>| {
        entries.retain(|entry| !is_entry_for(entry, domain));
        entries.extend((!privileges.is_empty()).then(|| format!("{domain}={}", privileges.join(" "))));
        Ok(())
    };
    change_list(cx, PRIVILEGES_PROPERTY, replace).await
}

/// Returns whether a `domain=value` property entry belongs to `domain`.
fn is_entry_for(entry: &str, domain: &str) -> bool {
    entry
        .split_once('=')
        .is_some_and(|(entry_domain, _)| entry_domain == domain)
}
