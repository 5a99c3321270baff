//! XEP-0494: Client Access Management, which lists the clients that have access to an account.

use jiff::Timestamp;

use super::datetime;
use crate::{Element, ns};

/// A client that has access to the account.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Client {
    /// Identifies the client in later requests.
    pub id: String,
    /// Whether the client currently has a session.
    pub is_connected: bool,
    /// When the client first logged in.
    pub first_seen: Timestamp,
    /// When the client was last used.
    pub last_seen: Timestamp,
    /// Whether the client knows the account password.
    pub knows_password: bool,
    /// Whether the client holds a FAST token (XEP-0484).
    pub has_token: bool,
    /// Name or URL of the client software.
    pub software: Option<String>,
    /// Human-readable device name.
    pub device: Option<String>,
}

/// Builds the response to `<list/>`.
#[must_use]
pub fn clients(clients: &[Client]) -> Element {
    element("clients").children_from(clients.iter().map(Client::to_element))
}

/// Builds the application-specific error for revoking a client that knows the password and could simply log in again.
#[must_use]
pub fn password_reset_required() -> Element {
    element("password-reset-required")
}

impl Client {
    fn to_element(&self) -> Element {
        let auth = [("password", self.knows_password), ("fast", self.has_token)];
        let auth = auth.into_iter().filter(|(_, has)| *has).map(|(name, _)| element(name));
        let software = self.software.as_deref().map(|software| {
            let is_url = software.starts_with("https://") || software.starts_with("http://");
            element(if is_url { "uri" } else { "software" }).text(software)
        });
        let device = self.device.as_deref().map(|device| element("device").text(device));
        element("client")
            .attr("connected", if self.is_connected { "true" } else { "false" })
            .attr("id", &self.id)
            .attr("type", "session")
            .child(element("first-seen").text(datetime::format(self.first_seen)))
            .child(element("last-seen").text(datetime::format(self.last_seen)))
            .child(element("auth").children_from(auth))
            .child(element("permission").attr("status", "unrestricted"))
            .child(element("user-agent").children_from(software.into_iter().chain(device)))
    }
}

fn element(name: &str) -> Element {
    Element::new(name, ns::CLIENT_ACCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serialization_matches_xep_example() {
        let client = Client {
            id: "7".to_owned(),
            is_connected: true,
            first_seen: Timestamp::constant(1_680_791_168, 0),
            last_seen: Timestamp::constant(1_680_791_845, 0),
            knows_password: true,
            has_token: false,
            software: Some("Gajim".to_owned()),
            device: Some("Juliet's laptop".to_owned()),
        };
        let other = Client {
            has_token: true,
            software: Some("https://gajim.org".to_owned()),
            ..Client::default()
        };
        assert_eq!(
            clients(&[client]).to_xml(),
            "<clients xmlns='urn:xmpp:cam:0'><client connected='true' id='7' type='session'>\
             <first-seen>2023-04-06T14:26:08Z</first-seen><last-seen>2023-04-06T14:37:25Z</last-seen>\
             <auth><password/></auth><permission status='unrestricted'/>\
             <user-agent><software>Gajim</software><device>Juliet's laptop</device></user-agent></client></clients>"
        );
        let xml = clients(&[other]).to_xml();
        assert!(xml.contains("<auth><fast/></auth>"), "{xml}");
        assert!(
            xml.contains("<user-agent><uri>https://gajim.org</uri></user-agent>"),
            "{xml}"
        );
    }
}
