//! Operations on MUC services, the domains under which rooms live. Every host has a main service, whose subdomain is
//! set by the `muc.subdomain` property, and may have additional ones.

use protocol::Jid;
use storage::{Host, RoomList, RoomService, RoomServiceConfig};

use super::validate_text;
use crate::operation::prelude::*;

/// Maximum number of additional services per host. The limit exists because the host's certificate has to list every
/// service's domain.
const MAX_SERVICES: usize = 50;

/// List a host's chat room (MUC) services.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListRoomServices {
    /// Domain of the host.
    pub host: String,
}

/// A host's chat room services.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoomServiceList {
    /// Services, with the main one first.
    pub services: Vec<RoomServiceInfo>,
}

/// A chat room (MUC) service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoomServiceInfo {
    /// The service's domain.
    #[schema(example = "private.example.org")]
    pub domain: String,
    /// First label of the domain.
    pub subdomain: String,
    /// Human-readable name. May be empty.
    pub title: String,
    /// Whether this is the main service, configured by the `muc.subdomain` property.
    pub is_main: bool,
    /// Whether the service is hidden from service discovery.
    pub is_hidden: bool,
    /// Whether room creation is limited to administrators and users listed in `muc.creators`.
    pub is_restricted: bool,
    /// Value of the `muc.creation` property, which controls room creation unless the service is restricted.
    #[serde(skip)]
    pub creation: String,
}

impl Operation for ListRoomServices {
    const NAME: &str = "room.service.list";
    const ROUTE: Route = Route::get("/hosts/{host}/room-services");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = RoomServiceList;

    async fn run(self, cx: Call<'_>) -> Result<RoomServiceList, OpsError> {
        let host = cx.host_details(&self.host).await?;
        let creation = cx.properties.effective_values().await?.remove("muc.creation");
        let creation = creation.map_or_default(|property| property.value.to_string());
        let describe = |(domain, service): (String, RoomService)| {
            let config = host
                .room_services
                .iter()
                .find(|candidate| candidate.subdomain == service.subdomain);
            let config = config.cloned().unwrap_or_default();
            RoomServiceInfo {
                subdomain: domain[..domain.len() - host.domain.len() - 1].to_owned(),
                domain,
                title: config.title,
                is_main: service.subdomain.is_empty(),
                is_hidden: config.is_hidden,
                is_restricted: config.is_restricted,
                creation: creation.clone(),
            }
        };
        let services = host_room_services(cx, &host).map(describe).collect();
        Ok(RoomServiceList { services })
    }
}

impl Command for ListRoomServices {
    fn print(&self, list: &RoomServiceList) -> Printout {
        Printout::table(
            &list.services,
            ["DOMAIN", "TITLE", "MAIN", "HIDDEN", "RESTRICTED"],
            |service| {
                let [main, hidden, restricted] =
                    [service.is_main, service.is_hidden, service.is_restricted].map(yes_or_no);
                [service.domain.clone(), service.title.clone(), main, hidden, restricted]
            },
        )
    }
}

/// Add or update an additional chat room service on a host.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct SetRoomService {
    /// Domain of the host.
    pub host: String,
    /// First label of the service's domain, such as private.
    pub subdomain: String,
    /// Human-readable name.
    #[serde(default)]
    #[arg(long, default_value = "")]
    pub title: String,
    /// Hide the service from service discovery.
    #[serde(default)]
    #[arg(long)]
    pub hidden: bool,
    /// Limit room creation to administrators and users listed in `muc.creators`.
    #[serde(default)]
    #[arg(long)]
    pub restricted: bool,
}

impl Operation for SetRoomService {
    const NAME: &str = "room.service.set";
    const ROUTE: Route = Route::put("/hosts/{host}/room-services/{subdomain}").body("RoomServiceChange");
    // Restricted to owners because it claims a domain that another host or a component might need.
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let after = format!(
            "{:?}, hidden: {}, restricted: {}",
            self.title, self.hidden, self.restricted
        );
        Some(Entry::new(format!("{}.{}", self.subdomain, self.host)).after(after))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let host = cx.host_details(&self.host).await?;
        if !host
            .room_services
            .iter()
            .any(|service| service.subdomain == self.subdomain)
        {
            check_new_service(cx, &host, &self.subdomain).await?;
        }
        let config = RoomServiceConfig {
            title: validate_text(&self.title)?.to_owned(),
            subdomain: self.subdomain,
            is_hidden: self.hidden,
            is_restricted: self.restricted,
        };
        Ok(cx.storage.rooms().set_service(host.id, &config).await?)
    }
}

impl Command for SetRoomService {
    fn print(&self, (): &()) -> Printout {
        format!("chat room service {}.{} saved", self.subdomain, self.host).into()
    }
}

/// Remove an additional chat room service. It must have no rooms.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RemoveRoomService {
    /// Domain of the host.
    pub host: String,
    /// First label of the service's domain.
    pub subdomain: String,
}

impl Operation for RemoveRoomService {
    const NAME: &str = "room.service.remove";
    const ROUTE: Route = Route::delete("/hosts/{host}/room-services/{subdomain}");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(format!("{}.{}", self.subdomain, self.host)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let host = cx.host_details(&self.host).await?;
        let rooms = cx.storage.rooms();
        let domain = format!("{}.{}", self.subdomain, host.domain);
        if !host
            .room_services
            .iter()
            .any(|config| config.subdomain == self.subdomain)
        {
            let reason = text!("{domain} is not an additional chat room service");
            return Err(OpsError::invalid("subdomain", reason));
        }
        let service = RoomService {
            host: host.id,
            subdomain: self.subdomain.clone(),
        };
        if !rooms.list(service, RoomList::All, "", 1).await?.is_empty() {
            return Err(OpsError::Rejected(text!(
                "{domain} still has rooms: destroy them first"
            )));
        }
        Ok(rooms.remove_service(host.id, &self.subdomain).await.map(drop)?)
    }
}

impl Command for RemoveRoomService {
    fn print(&self, (): &()) -> Printout {
        format!("{}.{}: removed", self.subdomain, self.host).into()
    }
}

/// Checks that a new service can be added to `host` at this subdomain.
async fn check_new_service(cx: Call<'_>, host: &Host, subdomain: &str) -> Result<(), OpsError> {
    /// Subdomains of built-in services that are not configurable.
    const RESERVED: [&str; 3] = ["upload", "proxy", "search"];
    let invalid = |reason| Err(OpsError::invalid("subdomain", reason));
    let domain = format!("{subdomain}.{}", host.domain);
    let is_normalized = Jid::from_parts(None, &domain, None).is_ok_and(|jid| jid.as_str() == domain);
    if subdomain.is_empty() || subdomain.len() > 63 || subdomain.contains('.') || !is_normalized {
        return invalid(text!(
            "a subdomain can have up to 63 lowercase letters, digits and hyphens"
        ));
    }

    let hosts = cx.storage.hosts().list().await?;
    let uses_domain = |other: &Host| {
        other.domain == domain || host_room_services(cx, other).any(|(service_domain, _)| service_domain == domain)
    };
    let pubsub = cx.properties.effective_values().await?.remove("pubsub.service");
    let running_services = cx.router.iter().flat_map(|router| router.services().list());
    if RESERVED.contains(&subdomain)
        || hosts.iter().any(uses_domain)
        || pubsub.is_some_and(|property| property.value.to_string() == subdomain)
        || running_services
            .into_iter()
            .any(|(service_domain, service)| service_domain == domain && !service.is_relay())
    {
        return invalid(text!("{domain} is in use: choose another subdomain"));
    }

    if host.room_services.len() >= MAX_SERVICES {
        return invalid(text!(
            "a host can have at most {max} additional chat room services",
            max = MAX_SERVICES
        ));
    }
    Ok(())
}

/// Fails if `domain` belongs to an additional MUC service.
pub(crate) async fn require_no_service(cx: Call<'_>, domain: &str) -> Result<(), OpsError> {
    let (subdomain, parent) = domain.split_once('.').unwrap_or_default();
    let uses_domain =
        |host: &Host| host.domain == parent && host.room_services.iter().any(|service| service.subdomain == subdomain);
    match cx.storage.hosts().list().await?.iter().any(uses_domain) {
        true => Err(domain_in_use_error(domain)),
        false => Ok(()),
    }
}

/// Fails if setting `property` to `subdomain` would conflict with an additional MUC service.
pub(crate) async fn require_no_subdomain_conflict(
    cx: Call<'_>,
    property: &str,
    subdomain: &str,
) -> Result<(), OpsError> {
    if ["muc.subdomain", "pubsub.service"].contains(&property) {
        for host in cx.storage.hosts().list().await? {
            if host.room_services.iter().any(|service| service.subdomain == subdomain) {
                return Err(domain_in_use_error(&format!("{subdomain}.{}", host.domain)));
            }
        }
    }
    Ok(())
}

fn domain_in_use_error(domain: &str) -> OpsError {
    OpsError::Rejected(text!("{domain} is in use: choose another subdomain"))
}

/// Returns a host's MUC services with their domains, starting with the main service.
pub fn host_room_services<'a>(cx: Call<'_>, host: &'a Host) -> impl Iterator<Item = (String, RoomService)> + use<'a> {
    let main = cx.rooms.domain(&host.domain).map(|domain| (domain, host.id.into()));
    main.into_iter().chain(host.room_services.iter().map(|config| {
        let service = RoomService {
            host: host.id,
            subdomain: config.subdomain.clone(),
        };
        (format!("{}.{}", config.subdomain, host.domain), service)
    }))
}

/// Returns the MUC services on the requested host, or on all hosts that the actor can access.
pub(super) async fn room_domains(
    cx: Call<'_>,
    requested: Option<&str>,
) -> Result<Vec<(String, RoomService)>, OpsError> {
    let host_filter = cx.host_filter(requested).await?;
    let hosts = cx.storage.hosts().list().await?;
    let hosts = hosts
        .iter()
        .filter(|host| host_filter.is_none_or(|host_filter| host.id == host_filter));
    Ok(hosts.flat_map(|host| host_room_services(cx, host)).collect())
}
