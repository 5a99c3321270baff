//! Accounts shown as people: the templates `person.html` and `picture.html`, and `/accounts/{address}/picture`.

use axum::{
    http::{
        StatusCode,
        header::{CACHE_CONTROL, CONTENT_TYPE},
    },
    response::IntoResponse,
};
use ops::{
    Operation as _,
    accounts::{Account, ShowPicture},
};

use super::account;
use crate::{
    page_request::{Answer, PageRequest},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/accounts/{address}/picture", ShowPicture::NEEDS, picture)]
}

/// A new picture nearly always has a new address. If not, it appears after an hour.
const CACHING: &str = "private,max-age=3600";
/// Number of background colours for initials in the style sheet.
const TONES: u8 = 6;

async fn picture(request: PageRequest) -> Answer {
    let jid = request.param("address").to_owned();
    Ok(match request.call(ShowPicture { jid }).await? {
        Some((kind, image)) => ([(CONTENT_TYPE, kind), (CACHE_CONTROL, CACHING)], image).into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    })
}

/// Address of the account's picture, if it has one.
pub(super) fn picture_url(account: &Account) -> Option<String> {
    let version = account.picture?;
    Some(format!("{}/picture?v={version}", account::path(&account.jid)))
}

/// The first letters of the first and the last word in the real name, or else in the user name.
pub(super) fn initials(account: &Account) -> String {
    let name = account
        .name
        .as_deref()
        .or(account.jid.split('@').next())
        .unwrap_or_default();
    let mut letters = name
        .split([' ', '.', '_'])
        .filter_map(|word| word.chars().find(|it| it.is_alphanumeric()));
    let letters = [letters.next(), letters.next_back()];
    letters.into_iter().flatten().flat_map(char::to_uppercase).collect()
}

/// Number of the background colour for an address.
pub(super) fn tone(jid: &str) -> u8 {
    jid.bytes().fold(0, u8::wrapping_add) % TONES
}
