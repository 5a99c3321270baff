//! `/hosts/{host}/directory`: the directory (LDAP) with the accounts of a host.

use askama::Template;
use axum::http::StatusCode;
use ops::{
    Operation as _, OpsError,
    accounts::Password,
    directories::{
        Directory, DirectoryChange, FoundInDirectory, ListDirectories, RemoveDirectory, SetDirectory, TestDirectory,
    },
    hosts::ListDomains,
};

use super::host_remove;
use crate::{
    error_page::rendered_with,
    frame::Frame,
    language::{Label, filters, t, t1, translate_message},
    page_request::{Answer, PageRequest, Refusal},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/hosts/{host}/directory", SetDirectory::NEEDS, page),
        Route::post("/hosts/{host}/directory", SetDirectory::NEEDS, save),
        Route::post("/hosts/{host}/directory/test", TestDirectory::NEEDS, test),
        Route::post("/hosts/{host}/directory/remove", RemoveDirectory::NEEDS, remove),
    ]
}

#[derive(Template)]
#[template(path = "directory.html")]
struct Page {
    frame: Frame,
    /// Path of this page.
    path: String,
    fields: Vec<Field>,
    allows_unencrypted: bool,
    /// Whether the host has a directory.
    is_set: bool,
    found: Option<FoundInDirectory>,
    error: Option<String>,
}

/// A text field of the form.
struct Field {
    name: &'static str,
    label: Label,
    hint: Label,
    value: String,
}

/// Name, label and explanation of each text field, in the order of [`texts`].
const FIELDS: [(&str, Label, Label); 10] = [
    (
        "urls",
        Label("Addresses of the LDAP servers"),
        Label("Such as ldaps://ldap.example.org. If the first one does not answer, the next one is used."),
    ),
    (
        "base_dn",
        Label("People: DN of the entry above them"),
        Label("Such as ou=people,dc=example,dc=org"),
    ),
    (
        "user_filter",
        Label("People: filter"),
        Label("Only people who match it can log in."),
    ),
    (
        "name_attribute",
        Label("People: attribute with the name of the account"),
        Label("uid, or sAMAccountName with Active Directory"),
    ),
    (
        "display_name_attribute",
        Label("People: attribute with the full name"),
        Label("For the vCards of people who have none."),
    ),
    (
        "email_attribute",
        Label("People: attribute with the email address"),
        Label("For the vCards of people who have none."),
    ),
    (
        "photo_attribute",
        Label("People: attribute with the photo"),
        Label("jpegPhoto, or thumbnailPhoto with Active Directory"),
    ),
    (
        "group_base_dn",
        Label("Groups: DN of the entry above them"),
        Label("Members of a group see each other in their rosters. Empty: groups are not taken over."),
    ),
    (
        "group_filter",
        Label("Groups: filter"),
        Label("Only groups that match it are taken over."),
    ),
    (
        "bind_dn",
        Label("Search as: DN of an account"),
        Label("An account that may only read. Empty: anonymous."),
    ),
];

fn texts(directory: &mut Directory) -> [&mut String; 10] {
    [
        &mut directory.urls,
        &mut directory.base_dn,
        &mut directory.user_filter,
        &mut directory.name_attribute,
        &mut directory.display_name_attribute,
        &mut directory.email_attribute,
        &mut directory.photo_attribute,
        &mut directory.group_base_dn,
        &mut directory.group_filter,
        &mut directory.bind_dn,
    ]
}

async fn page(request: PageRequest) -> Answer {
    show(&request, None).await
}

async fn save(request: PageRequest) -> Answer {
    let host = request.param("host").to_owned();
    match request
        .call(SetDirectory {
            host,
            body: change(&request),
        })
        .await
    {
        Ok(()) => Ok(request.done(&path(&request), Label("The directory was saved."))),
        Err(error) => show(&request, Some(Err(error))).await,
    }
}

/// Shows some people and groups that the typed settings find.
async fn test(request: PageRequest) -> Answer {
    let host = request.param("host").to_owned();
    let found = request
        .call(TestDirectory {
            host,
            body: change(&request),
        })
        .await;
    show(&request, Some(found)).await
}

async fn remove(request: PageRequest) -> Answer {
    let host = request.param("host");
    match request.call(RemoveDirectory { host: host.to_owned() }).await {
        Ok(()) => Ok(request.done(&path(&request), Label("The directory was removed."))),
        Err(error) => show(&request, Some(Err(error))).await,
    }
}

fn path(request: &PageRequest) -> String {
    format!("{}/directory", host_remove::path(request.param("host")))
}

/// The settings in the form.
fn typed(request: &PageRequest) -> Directory {
    let mut directory = Directory {
        host: request.param("host").to_owned(),
        allows_unencrypted: request.form.is_set("allows_unencrypted"),
        ..Directory::default()
    };
    for ((name, ..), value) in FIELDS.iter().zip(texts(&mut directory)) {
        *value = request.form.get(name);
    }
    directory
}

/// The settings in the form, with the password if one was typed.
fn change(request: &PageRequest) -> DirectoryChange {
    let password = request.form.raw("bind_password");
    DirectoryChange::to(
        typed(request),
        (!password.is_empty()).then(|| Password::new(password.to_owned())),
    )
}

/// Shows the page. After a test or an error, the fields keep what was typed.
async fn show(request: &PageRequest, result: Option<Result<FoundInDirectory, OpsError>>) -> Answer {
    let host = request.param("host");
    let hosts = request.call(ListDomains).await?;
    let known = request.call(ListDirectories {}).await?.directories;
    if !hosts.iter().any(|known| known == host) {
        let why = t("There is no page at this address.");
        return Err(Refusal::new(StatusCode::NOT_FOUND, why));
    }
    let stored = known.into_iter().find(|directory| directory.host == host);
    let is_set = stored.is_some();
    let mut directory = match result {
        Some(_) => typed(request),
        None => stored.unwrap_or_default(),
    };
    let fields = FIELDS.into_iter().zip(texts(&mut directory));
    let fields = fields.map(|((name, label, hint), value)| Field {
        name,
        label,
        hint,
        value: std::mem::take(value),
    });
    let (found, wrong) = match result {
        Some(Ok(found)) => (Some(found), None),
        Some(Err(error)) => (None, Some(error)),
        None => (None, None),
    };
    let page = Page {
        fields: fields.collect(),
        allows_unencrypted: directory.allows_unencrypted,
        frame: request.frame(&t1("Directory of {0}", host)).await,
        path: path(request),
        is_set,
        found,
        error: wrong.as_ref().map(translate_message),
    };
    Ok(rendered_with(&page, wrong.as_ref()))
}
