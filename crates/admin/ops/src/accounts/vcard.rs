//! An account's vCard (XEP-0054).

use protocol::{Element, ns, stream::tree};

use super::account_audit_entry;
use crate::operation::prelude::*;

/// The vCard element for each field of `VcardFields`, in declaration order. The second string names the child element
/// that holds the value, and is empty if the element holds it directly.
const FIELDS: [(&str, &str); 9] = [
    ("FN", ""),
    ("NICKNAME", ""),
    ("EMAIL", "USERID"),
    ("TEL", "NUMBER"),
    ("ORG", "ORGNAME"),
    ("TITLE", ""),
    ("URL", ""),
    ("BDAY", ""),
    ("DESC", ""),
];

/// Show an account's vCard.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowVcard {
    /// Bare JID of the account.
    pub jid: String,
}

/// A vCard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Vcard {
    /// Editable fields.
    pub fields: VcardFields,
    /// Whether the account has a vCard.
    pub exists: bool,
    /// Media type of the photo, if there is one.
    pub photo_type: Option<String>,
    /// Names of the remaining elements, which edits preserve.
    pub others: Vec<String>,
    /// Total size in bytes.
    pub bytes: u64,
    /// Size of the base64-encoded photo, in bytes.
    #[serde(skip)]
    pub photo_bytes: u64,
}

/// Editable vCard fields. An empty string means the field is not set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct VcardFields {
    /// Full name (`FN`).
    pub full_name: String,
    /// Nickname (`NICKNAME`).
    pub nickname: String,
    /// Email address (the first `EMAIL`).
    pub email: String,
    /// Phone number (the first `TEL`).
    pub phone: String,
    /// Organization name (`ORG/ORGNAME`).
    pub organisation: String,
    /// Job title (`TITLE`).
    pub title: String,
    /// Website (`URL`).
    pub url: String,
    /// Date of birth (`BDAY`).
    pub birthday: String,
    /// Free-form description (`DESC`).
    pub description: String,
}

impl Operation for ShowVcard {
    const NAME: &str = "account.vcard.show";
    const ROUTE: Route = Route::get("/accounts/{jid}/vcard");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Vcard;

    async fn run(self, cx: Call<'_>) -> Result<Vcard, OpsError> {
        let xml = cx.storage.vcards().get(cx.account(&self.jid).await?.account.id).await?;
        let stored = xml.as_deref().and_then(|xml| tree::parse(xml, "").ok());
        Ok(Vcard {
            bytes: xml.map_or(0, |xml| xml.len() as u64),
            ..stored.as_ref().map_or_default(Vcard::from_element)
        })
    }
}

/// Update an account's vCard. Omitted fields are cleared, and elements with no corresponding field are preserved.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SetVcard {
    /// Bare JID of the account.
    pub jid: String,
    /// The new fields.
    pub body: VcardFields,
}

impl Operation for SetVcard {
    const NAME: &str = "account.vcard.set";
    const ROUTE: Route = Route::put("/accounts/{jid}/vcard").body("VcardFields");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = Vcard;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_audit_entry(&self.jid))
    }

    async fn run(self, cx: Call<'_>) -> Result<Vcard, OpsError> {
        let target = cx.writable_account(&self.jid).await?;
        target.change_vcard(&cx, |_| self.body).await?;
        cx.call(ShowVcard { jid: self.jid }).await
    }
}

impl crate::lookup::FoundAccount {
    /// Updates the vCard fields as if the account's own client had done so.
    pub(crate) async fn change_vcard(
        &self,
        services: &Services,
        change: impl FnOnce(VcardFields) -> VcardFields,
    ) -> Result<(), OpsError> {
        let xml = services.storage.vcards().get(self.account.id).await?;
        let stored = xml.as_deref().and_then(|xml| tree::parse(xml, "").ok());
        let stored = stored.unwrap_or_else(|| Element::new("vCard", ns::VCARD));
        let changed = change(VcardFields::read(&stored)).apply_to(&stored);
        services
            .sessions
            .request_as_account(&self.jid, self.account.id, changed)
            .await
    }
}

impl VcardFields {
    fn values(&self) -> [&String; 9] {
        [
            &self.full_name,
            &self.nickname,
            &self.email,
            &self.phone,
            &self.organisation,
            &self.title,
            &self.url,
            &self.birthday,
            &self.description,
        ]
    }

    fn read(vcard: &Element) -> Self {
        let mut values = FIELDS.map(|(name, inner)| {
            let part = vcard.find(name, ns::VCARD);
            let part = part.and_then(|part| {
                if inner.is_empty() {
                    Some(part)
                } else {
                    part.find(inner, ns::VCARD)
                }
            });
            part.map_or_default(Element::own_text)
        });
        let mut remaining = values.iter_mut().map(std::mem::take);
        let mut take = || remaining.next().unwrap_or_default();
        Self {
            full_name: take(),
            nickname: take(),
            email: take(),
            phone: take(),
            organisation: take(),
            title: take(),
            url: take(),
            birthday: take(),
            description: take(),
        }
    }

    /// Returns a copy of `vcard` with these values applied.
    ///
    /// Unchanged elements are copied whole, because an element such as `EMAIL` can have children besides its value.
    fn apply_to(&self, vcard: &Element) -> Element {
        let before = Self::read(vcard);
        let mut parts: Vec<Element> = vcard.elements().cloned().collect();
        for (((name, inner), before), after) in FIELDS.into_iter().zip(before.values()).zip(self.values()) {
            if before == after {
                continue;
            }
            let part = match (after.as_str(), inner) {
                ("", _) => None,
                (text, "") => Some(Element::new(name, ns::VCARD).text(text)),
                (text, inner) => Some(Element::new(name, ns::VCARD).child(Element::new(inner, ns::VCARD).text(text))),
            };
            let position = parts.iter().position(|part| part.is(name, ns::VCARD));
            match (position, part) {
                (Some(position), Some(part)) => parts[position] = part,
                (Some(position), None) => _ = parts.remove(position),
                (None, Some(part)) => parts.push(part),
                (None, None) => {}
            }
        }
        Element::new("vCard", ns::VCARD).children_from(parts)
    }
}

impl Vcard {
    fn from_element(vcard: &Element) -> Self {
        let photo = vcard.find("PHOTO", ns::VCARD).map(|photo| {
            let part = |name: &str| photo.find(name, ns::VCARD).map_or_default(Element::own_text);
            (part("TYPE"), part("BINVAL").len() as u64)
        });
        let is_known = |name: &str| name == "PHOTO" || FIELDS.iter().any(|(field, _)| *field == name);
        let mut others: Vec<String> = vcard
            .elements()
            .map(|part| part.name.to_string())
            .filter(|name| !is_known(name))
            .collect();
        others.sort();
        others.dedup();
        Self {
            fields: VcardFields::read(vcard),
            exists: true,
            photo_bytes: photo.as_ref().map_or(0, |(_, bytes)| *bytes),
            photo_type: photo.map(|(media_type, _)| media_type),
            others,
            bytes: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const STORED_VCARD: &str = "<vCard xmlns='vcard-temp'><FN>Juliet</FN><N><GIVEN>Juliet</GIVEN></N>\
                          <EMAIL><HOME/><USERID>j@x</USERID></EMAIL><EMAIL><USERID>k@x</USERID></EMAIL></vCard>";

    fn xml_after_change(change: impl FnOnce(&mut VcardFields)) -> String {
        let stored = tree::parse(STORED_VCARD.as_bytes(), "").unwrap();
        let mut vcard = VcardFields::read(&stored);
        change(&mut vcard);
        vcard.apply_to(&stored).to_xml().replace('"', "'")
    }

    #[test]
    fn unchanged_vcard_elements_are_preserved() {
        assert_eq!(xml_after_change(|_| {}), STORED_VCARD);
        let renamed = xml_after_change(|vcard| vcard.full_name = "Juliet <Capulet>".to_owned());
        assert_eq!(renamed, STORED_VCARD.replace("<FN>Juliet<", "<FN>Juliet &lt;Capulet><"));
    }

    #[test]
    fn fields_can_be_cleared_and_added() {
        let without_email = xml_after_change(|vcard| vcard.email.clear());
        assert_eq!(
            without_email,
            STORED_VCARD.replace("<EMAIL><HOME/><USERID>j@x</USERID></EMAIL>", "")
        );
        let with_organization = xml_after_change(|vcard| vcard.organisation = "Capulet".to_owned());
        let added = "<ORG><ORGNAME>Capulet</ORGNAME></ORG></vCard>";
        assert_eq!(with_organization, STORED_VCARD.replace("</vCard>", added));
    }
}
