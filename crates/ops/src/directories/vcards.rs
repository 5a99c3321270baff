//! vCards from a directory, for accounts without one. Users can change them afterwards.

use base64::{Engine, engine::general_purpose::STANDARD};
use ldap::{Directory, DirectoryError, Profile};
use protocol::{Element, Jid, ns};
use storage::AccountId;

use super::Directories;
use crate::{OpsError, PAGE_MAX};

impl Directories {
    /// Adds the missing vCards of people in directories. Errors are logged.
    #[crate::boxed]
    pub async fn add_vcards(&self) {
        let _alone = self.adding_vcards.lock().await;
        for directory in self.directories.all() {
            if let Err(error) = self.add_vcards_from(&directory).await {
                let host = directory.host();
                tracing::warn!(target: "ldap", host, %error, "could not take over vCards from a directory; retrying later");
            }
        }
    }

    async fn add_vcards_from(&self, directory: &Directory) -> Result<(), OpsError> {
        let Some(host) = self.storage.hosts().find(directory.host()).await? else {
            return Ok(());
        };
        let mut after = AccountId::new(0);
        loop {
            let page = self.storage.vcards().missing(host, after, PAGE_MAX).await?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            after = *last;
            for (account, localpart) in &page {
                let profile = match directory.profile(localpart).await {
                    // The directory works for the others.
                    Err(DirectoryError::Ambiguous(_)) => continue,
                    found => found?,
                };
                let Some(card) = profile.as_ref().and_then(vcard) else {
                    continue;
                };
                let Ok(jid) = Jid::from_parts(Some(localpart), directory.host(), None) else {
                    continue;
                };
                if let Err(error) = self.live.change(&jid, *account, card).await {
                    tracing::debug!(target: "ldap", account = %jid, %error, "a vCard from the directory was refused");
                }
            }
        }
    }
}

/// The vCard of a person (XEP-0054). `None` if the directory knows nothing for it.
fn vcard(profile: &Profile) -> Option<Element> {
    let element = |name: &str| Element::new(name, ns::VCARD);
    let mut parts = Vec::new();
    if !profile.name.is_empty() {
        parts.push(element("FN").text(&profile.name));
    }
    if !profile.email.is_empty() {
        parts.push(element("EMAIL").child(element("USERID").text(&profile.email)));
    }
    if let Some((kind, photo)) = &profile.photo {
        let data = element("BINVAL").text(STANDARD.encode(photo));
        parts.push(element("PHOTO").child(element("TYPE").text(kind)).child(data));
    }
    (!parts.is_empty()).then(|| element("vCard").children_from(parts))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vcard_has_what_the_directory_knows() {
        assert!(vcard(&Profile::default()).is_none());
        let juliet = Profile {
            name: "Juliet <Capulet>".to_owned(),
            email: "juliet@example.org".to_owned(),
            photo: Some(("image/png", b"\x89PNG".to_vec())),
        };
        let xml = vcard(&juliet).map(|card| card.to_xml().replace('"', "'"));
        let expected = "<vCard xmlns='vcard-temp'><FN>Juliet &lt;Capulet></FN>\
                        <EMAIL><USERID>juliet@example.org</USERID></EMAIL>\
                        <PHOTO><TYPE>image/png</TYPE><BINVAL>iVBORw==</BINVAL></PHOTO></vCard>";
        assert_eq!(xml.as_deref(), Some(expected));
    }
}
