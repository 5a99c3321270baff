//! `/accounts/{address}/picture`: serves avatars. Also provides helpers for `person.html` and `picture.html`.

use axum::{
    http::{
        StatusCode,
        header::{CACHE_CONTROL, CONTENT_TYPE},
    },
    response::IntoResponse,
};
use ops::{
    Operation as _,
    accounts::{Account, ShowAvatar},
};

use super::account;
use crate::{
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get(
        "/accounts/{address}/picture",
        ShowAvatar::PERMISSION,
        avatar,
    )]
}

/// Avatar URLs include a version, so a new avatar almost always bypasses the browser's cache. If the version happens to
/// stay the same, the old image is shown for at most an hour.
const CACHE_POLICY: &str = "private,max-age=3600";
/// Number of background colors that the stylesheet defines for initials.
const COLOR_COUNT: u8 = 6;

async fn avatar(request: PageRequest) -> PageResult {
    let jid = request.param("address").to_owned();
    Ok(match request.call(ShowAvatar { jid }).await? {
        Some((content_type, image)) => {
            ([(CONTENT_TYPE, content_type), (CACHE_CONTROL, CACHE_POLICY)], image).into_response()
        }
        None => StatusCode::NOT_FOUND.into_response(),
    })
}

/// Returns the URL of the account's avatar, if it has one.
pub(super) fn picture_url(account: &Account) -> Option<String> {
    let version = account.avatar_version?;
    Some(format!("{}/picture?v={version}", account::path(&account.jid)))
}

/// Returns the initials of the first and last words in the user's full name, falling back to the username.
pub(super) fn initials(account: &Account) -> String {
    let name = account
        .name
        .as_deref()
        .or(account.jid.split('@').next())
        .unwrap_or_default();
    let mut chars = name
        .split([' ', '.', '_'])
        .filter_map(|word| word.chars().find(|ch| ch.is_alphanumeric()));
    let chars = [chars.next(), chars.next_back()];
    chars.into_iter().flatten().flat_map(char::to_uppercase).collect()
}

/// Derives a stable background color index from a JID.
pub(super) fn color_index(jid: &str) -> u8 {
    jid.bytes().fold(0, u8::wrapping_add) % COLOR_COUNT
}
