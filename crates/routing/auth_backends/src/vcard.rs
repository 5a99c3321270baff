//! Syncs backend profiles into vCards (XEP-0054). Fields that the backend provides are overwritten, and all others stay
//! under the user's control.

use data_encoding::BASE64;
use protocol::{Element, ErrorType, Jid, ns, stream::tree, xep::search::join_name};
use storage::AccountId;

use crate::{BackendError, BackendRegistry, Profile};

/// Maximum photo size. Larger photos are skipped.
const MAX_PHOTO_BYTES: usize = 100 * 1024;
/// Maximum length of a backend-supplied string, in characters.
const MAX_TEXT_CHARS: usize = 200;

impl BackendRegistry {
    /// Applies a profile change to an account's vCard. Returns `false` if the update must be retried.
    ///
    /// `photo` is `None` to keep the current photo, and `Some(None)` to remove it.
    pub(crate) async fn update_vcard(
        &self,
        jid: &Jid,
        account: AccountId,
        [before, after]: [&Profile; 2],
        photo: Option<Option<Vec<u8>>>,
    ) -> Result<bool, BackendError> {
        let Some(router) = self.router() else { return Ok(false) };
        let stored = self.storage.vcards().get(account).await?;
        let stored = stored.and_then(|xml| tree::parse(&xml, "").ok());
        let mut card = with_profile(stored.clone().unwrap_or_else(|| element("vCard")), before, after);
        match photo.map(|photo| photo.as_deref().map(photo_element)) {
            Some(Some(None)) => {
                tracing::info!(target: "sources", account = %jid, "skipped a photo that is not JPEG or PNG, or exceeds 100 KiB");
            }
            Some(photo) => card = replace_child(&card, "PHOTO", photo.flatten()),
            None => {}
        }
        // Submit the vCard on the user's behalf, so that contacts are notified of the new name and avatar.
        if stored.as_ref() != Some(&card)
            && let Err(error) = router
                .request_as_owner(&router.accounts().get_or_insert(account, jid), card)
                .await
        {
            tracing::warn!(target: "sources", account = %jid, ?error, "failed to update a vCard from the backend profile");
            return Ok(error.kind != ErrorType::Wait);
        }
        self.storage.vcards().mark_unedited(account).await?;
        Ok(true)
    }
}

impl Profile {
    /// Returns a copy with all fields sanitized. A missing full name is built from the given and family names.
    pub(crate) fn sanitized(&self) -> Self {
        let [full_name, given_name, family_name, email] =
            [&self.full_name, &self.given_name, &self.family_name, &self.email].map(|text| sanitize(text));
        let full_name = if full_name.is_empty() {
            sanitize(&join_name(&given_name, &family_name))
        } else {
            full_name
        };
        Self {
            full_name,
            given_name,
            family_name,
            email,
        }
    }

    /// Returns the vCard elements to overwrite, by name. `None` means that the element must be removed.
    ///
    /// If the profile has a full name, `<N/>` (the given and family names) is always replaced or removed along with
    /// `<FN/>`.
    fn elements(&self) -> Vec<(&'static str, Option<Element>)> {
        let mut elements = Vec::new();
        if !self.full_name.is_empty() {
            let parts = [("FAMILY", &self.family_name), ("GIVEN", &self.given_name)].into_iter();
            let parts: Vec<_> = parts
                .filter(|(_, text)| !text.is_empty())
                .map(|(name, text)| element(name).text(text))
                .collect();
            elements.push(("FN", Some(element("FN").text(&self.full_name))));
            elements.push(("N", (!parts.is_empty()).then(|| element("N").children_from(parts))));
        }
        if !self.email.is_empty() {
            elements.push((
                "EMAIL",
                Some(element("EMAIL").child(element("USERID").text(&self.email))),
            ));
        }
        elements
    }
}

/// Truncates a backend-supplied string and makes it safe for XML and log output.
pub(crate) fn sanitize(text: &str) -> String {
    let usable = text
        .chars()
        .filter(|ch| !ch.is_control() && !matches!(ch, '\u{fffe}' | '\u{ffff}'));
    usable.take(MAX_TEXT_CHARS).collect::<String>().trim().to_owned()
}

/// Applies the profile change from `before` to `after` to a vCard.
pub(crate) fn with_profile(card: Element, before: &Profile, after: &Profile) -> Element {
    let mut changes = after.elements();
    for (name, _) in before.elements() {
        if changes.iter().all(|(other, _)| *other != name) {
            changes.push((name, None));
        }
    }
    changes
        .into_iter()
        .fold(card, |card, (name, part)| replace_child(&card, name, part))
}

/// Replaces or removes the first element with this name.
fn replace_child(card: &Element, name: &str, part: Option<Element>) -> Element {
    let mut parts: Vec<Element> = card.elements().cloned().collect();
    match parts.iter().position(|old| old.is(name, ns::VCARD)) {
        Some(position) => drop(parts.splice(position..=position, part)),
        None => parts.extend(part),
    }
    element("vCard").children_from(parts)
}

/// Builds a `<PHOTO/>` element. Returns `None` if the photo is too large or is not JPEG or PNG.
fn photo_element(photo: &[u8]) -> Option<Element> {
    let kinds: [(&[u8], _); 2] = [(&[0xff, 0xd8, 0xff], "image/jpeg"), (b"\x89PNG", "image/png")];
    let (_, kind) = kinds
        .into_iter()
        .find(|(start, _)| photo.starts_with(start) && photo.len() <= MAX_PHOTO_BYTES)?;
    Some(
        element("PHOTO")
            .child(element("TYPE").text(kind))
            .child(element("BINVAL").text(BASE64.encode(photo))),
    )
}

fn element(name: &str) -> Element {
    Element::new(name, ns::VCARD)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_full_name_is_built_in_native_order() {
        let profile = Profile {
            given_name: "伟明".to_owned(),
            family_name: "张".to_owned(),
            ..Profile::default()
        };
        assert_eq!(profile.sanitized().full_name, "张伟明");
    }

    #[test]
    fn backend_fields_are_overwritten_and_others_preserved() {
        let profile = |full_name: &str, email: &str| {
            Profile {
                full_name: full_name.to_owned(),
                email: email.to_owned(),
                ..Profile::default()
            }
            .sanitized()
        };
        let own = element("vCard")
            .child(element("FN").text("Boss"))
            .child(element("NICKNAME").text("Jule"));
        let first = profile("Juliet", "j@x");
        let second = profile("Juliet\u{1} M.", "");
        let card = with_profile(own, &Profile::default(), &first);
        assert!(
            card.to_xml()
                .ends_with("<FN>Juliet</FN><NICKNAME>Jule</NICKNAME><EMAIL><USERID>j@x</USERID></EMAIL></vCard>")
        );
        assert!(
            with_profile(card, &first, &second)
                .to_xml()
                .ends_with("<FN>Juliet M.</FN><NICKNAME>Jule</NICKNAME></vCard>")
        );
    }
}
