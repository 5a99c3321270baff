//! Services for chat rooms. Every host has the main one of `muc.subdomain`, and may have further ones.

use protocol::Jid;
use storage::{Host, RoomList, RoomService, RoomServiceConfig};

use super::checked;
use crate::operation::prelude::*;

/// Maximum number of further services of a host. Its certificate names them all.
const SERVICES_MAX: usize = 50;

/// List the services for chat rooms of a host.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListRoomServices {
    /// Domain of the host.
    pub host: String,
}

/// The services for chat rooms of a host. The main one comes first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoomServiceList {
    /// The services.
    pub services: Vec<RoomServiceInfo>,
}

/// A service for chat rooms.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoomServiceInfo {
    /// Its domain.
    #[schema(example = "private.example.org")]
    pub domain: String,
    /// First part of the domain.
    pub subdomain: String,
    /// Name for people. It may be empty.
    pub title: String,
    /// Whether it is the one that the property `muc.subdomain` names.
    pub is_main: bool,
    /// Whether clients find it only by its address.
    pub is_hidden: bool,
    /// Whether only administrators, and those in the property `muc.creators`, can create rooms.
    pub is_restricted: bool,
    /// Value of the property `muc.creation`, which decides about new rooms unless the service is restricted.
    #[serde(skip)]
    pub creation: String,
}

impl Operation for ListRoomServices {
    const NAME: &str = "room.service.list";
    const ROUTE: Route = Route::get("/hosts/{host}/room-services");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = RoomServiceList;

    async fn run(self, cx: Call<'_>) -> Result<RoomServiceList, OpsError> {
        let host = cx.host_details(&self.host).await?;
        let creation = cx.properties.effective_values().await?.remove("muc.creation");
        let creation = creation.map(|held| held.value.to_string()).unwrap_or_default();
        let describe = |(domain, service): (String, RoomService)| {
            let config = host.room_services.iter().find(|it| it.subdomain == service.subdomain);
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
        let services = domains_of(cx, &host).map(describe).collect();
        Ok(RoomServiceList { services })
    }
}

impl Command for ListRoomServices {
    fn print(&self, list: &RoomServiceList) -> Printout {
        Printout::table(
            &list.services,
            ["DOMAIN", "TITLE", "MAIN", "HIDDEN", "RESTRICTED"],
            |it| {
                let [main, hidden, restricted] = [it.is_main, it.is_hidden, it.is_restricted].map(yes_or_no);
                [it.domain.clone(), it.title.clone(), main, hidden, restricted]
            },
        )
    }
}

/// Add a further service for chat rooms to a host, or change one.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct SetRoomService {
    /// Domain of the host.
    pub host: String,
    /// First part of its domain, such as private.
    pub subdomain: String,
    /// Name for people.
    #[serde(default)]
    #[arg(long, default_value = "")]
    pub title: String,
    /// Clients find it only by its address.
    #[serde(default)]
    #[arg(long)]
    pub hidden: bool,
    /// Only administrators, and those in the property `muc.creators`, can create rooms.
    #[serde(default)]
    #[arg(long)]
    pub restricted: bool,
}

impl Operation for SetRoomService {
    const NAME: &str = "room.service.set";
    const ROUTE: Route = Route::put("/hosts/{host}/room-services/{subdomain}").body("RoomServiceChange");
    // It takes a domain, which another host or a component might need.
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let after = format!(
            "{:?}, hidden: {}, restricted: {}",
            self.title, self.hidden, self.restricted
        );
        Some(Entry::of(format!("{}.{}", self.subdomain, self.host)).after(after))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let host = cx.host_details(&self.host).await?;
        if !host.room_services.iter().any(|it| it.subdomain == self.subdomain) {
            check_new(cx, &host, &self.subdomain).await?;
        }
        let config = RoomServiceConfig {
            title: checked(&self.title)?.to_owned(),
            subdomain: self.subdomain,
            is_hidden: self.hidden,
            is_restricted: self.restricted,
        };
        Ok(cx.storage.rooms().set_service(host.id, &config).await?)
    }
}

impl Command for SetRoomService {
    fn print(&self, (): &()) -> Printout {
        format!("{}.{} has chat rooms", self.subdomain, self.host).into()
    }
}

/// Remove a further service for chat rooms. It must have no rooms.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RemoveRoomService {
    /// Domain of the host.
    pub host: String,
    /// First part of its domain.
    pub subdomain: String,
}

impl Operation for RemoveRoomService {
    const NAME: &str = "room.service.remove";
    const ROUTE: Route = Route::delete("/hosts/{host}/room-services/{subdomain}");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(format!("{}.{}", self.subdomain, self.host)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let (host, rooms) = (cx.host_details(&self.host).await?, cx.storage.rooms());
        let domain = format!("{}.{}", self.subdomain, host.domain);
        if !host.room_services.iter().any(|it| it.subdomain == self.subdomain) {
            let why = text!("{domain} is not an additional chat room service");
            return Err(OpsError::invalid("subdomain", why));
        }
        let service = RoomService {
            host: host.id,
            subdomain: self.subdomain.clone(),
        };
        if !rooms.list(service, RoomList::All, "", 1).await?.is_empty() {
            return Err(OpsError::Refused(text!("{domain} still has rooms: destroy them first")));
        }
        Ok(rooms.remove_service(host.id, &self.subdomain).await.map(drop)?)
    }
}

impl Command for RemoveRoomService {
    fn print(&self, (): &()) -> Printout {
        format!("{}.{}: removed", self.subdomain, self.host).into()
    }
}

/// Checks that a host can get a service with this subdomain.
async fn check_new(cx: Call<'_>, host: &Host, subdomain: &str) -> Result<(), OpsError> {
    /// Subdomains of services that no property names.
    const FIXED: [&str; 3] = ["upload", "proxy", "search"];
    let invalid = |why| Err(OpsError::invalid("subdomain", why));
    let domain = format!("{subdomain}.{}", host.domain);
    let is_normalised = Jid::from_parts(None, &domain, None).is_ok_and(|jid| jid.as_str() == domain);
    if subdomain.is_empty() || subdomain.len() > 63 || subdomain.contains('.') || !is_normalised {
        return invalid(text!(
            "a subdomain can have up to 63 lowercase letters, digits and hyphens"
        ));
    }
    let hosts = cx.storage.hosts().list().await?;
    let has_it = |other: &Host| other.domain == domain || domains_of(cx, other).any(|(known, _)| known == domain);
    let pubsub = cx.properties.effective_values().await?.remove("pubsub.service");
    let served = cx.router.iter().flat_map(|router| router.services().list());
    if FIXED.contains(&subdomain)
        || hosts.iter().any(has_it)
        || pubsub.is_some_and(|held| held.value.to_string() == subdomain)
        || served
            .into_iter()
            .any(|(known, service)| known == domain && !service.is_relay())
    {
        return invalid(text!("{domain} is in use: choose another subdomain"));
    }
    if host.room_services.len() >= SERVICES_MAX {
        return invalid(text!(
            "a host can have at most {max} additional chat room services",
            max = SERVICES_MAX
        ));
    }
    Ok(())
}

/// Checks that no further service for chat rooms has a domain.
pub(crate) async fn require_no_service(cx: Call<'_>, domain: &str) -> Result<(), OpsError> {
    let (subdomain, above) = domain.split_once('.').unwrap_or_default();
    let has_it = |host: &Host| host.domain == above && host.room_services.iter().any(|it| it.subdomain == subdomain);
    match cx.storage.hosts().list().await?.iter().any(has_it) {
        true => Err(in_use(domain)),
        false => Ok(()),
    }
}

/// Checks that the value of a property does not take the domain of a further service for chat rooms.
pub(crate) async fn require_no_service_at(cx: Call<'_>, property: &str, subdomain: &str) -> Result<(), OpsError> {
    if ["muc.subdomain", "pubsub.service"].contains(&property) {
        for host in cx.storage.hosts().list().await? {
            if host.room_services.iter().any(|it| it.subdomain == subdomain) {
                return Err(in_use(&format!("{subdomain}.{}", host.domain)));
            }
        }
    }
    Ok(())
}

fn in_use(domain: &str) -> OpsError {
    OpsError::Refused(text!("{domain} is in use: choose another subdomain"))
}

/// The services of a host with their domains, the main one first.
pub fn domains_of<'a>(cx: Call<'_>, host: &'a Host) -> impl Iterator<Item = (String, RoomService)> + use<'a> {
    let main = cx.rooms.domain(&host.domain).map(|domain| (domain, host.id.into()));
    main.into_iter().chain(host.room_services.iter().map(|config| {
        let service = RoomService {
            host: host.id,
            subdomain: config.subdomain.clone(),
        };
        (format!("{}.{}", config.subdomain, host.domain), service)
    }))
}

/// The services of the requested host, or of all hosts that the actor may access.
pub(super) async fn room_domains(
    cx: Call<'_>,
    requested: Option<&str>,
) -> Result<Vec<(String, RoomService)>, OpsError> {
    let only = cx.only_host(requested).await?;
    let hosts = cx.storage.hosts().list().await?;
    let hosts = hosts.iter().filter(|host| only.is_none_or(|only| host.id == only));
    Ok(hosts.flat_map(|host| domains_of(cx, host)).collect())
}
