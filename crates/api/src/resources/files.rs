//! `/files`: files that users have uploaded (XEP-0363).

use ops::{FileInfo, FilePage as FilePageRequest, Needs};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use crate::{
    request::{Caller, PathParam, Query, limit},
    response::{Json, NoContent, Outcome},
    routes::{Route, route},
    types::Time,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        route(Needs::Login, routes!(list)),
        route(Needs::Change, routes!(delete)),
    ]
}

/// Query parameters of the file list.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct FileQuery {
    /// The host. Default: the first one that the token may access.
    host: Option<String>,
    /// Bare JID of an account, to list only its files.
    #[serde(default)]
    owner: String,
    /// Start of the page: the `next` value of the previous page.
    #[serde(default)]
    after: String,
    /// Maximum number of entries, 1 to 499. Default: 50.
    limit: Option<u32>,
}

/// A page of files, the largest first.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct FilePage {
    /// Number of all files of the host.
    pub total: u64,
    /// Size of all files of the host, in bytes.
    pub total_bytes: u64,
    /// The files.
    pub files: Vec<File>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

/// An uploaded file.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct File {
    /// ID for deleting it. It is no part of the file's address.
    pub id: String,
    /// The account that uploaded it.
    pub owner: String,
    /// Name.
    pub name: String,
    /// Media type.
    pub media_type: String,
    /// Size in bytes.
    pub bytes: u64,
    /// Time of the upload.
    pub created_at: Time,
    /// Time when the server deletes it.
    pub expires_at: Time,
}

/// Lists the uploaded files of one host, the largest first.
#[utoipa::path(get, path = "/files", params(FileQuery), responses((status = 200, body = FilePage)))]
async fn list(caller: Caller, Query(query): Query<FileQuery>) -> Outcome<Json<FilePage>> {
    let page = FilePageRequest {
        host: caller.host_or_first(query.host).await?,
        owner: query.owner,
        after: query.after,
        limit: limit(query.limit)?,
    };
    let list = caller.services.files.list(&caller.actor, &page).await?;
    Ok(Json(FilePage {
        total: list.total,
        total_bytes: list.total_bytes,
        files: list.files.into_iter().map(File::from).collect(),
        next: list.next,
    }))
}

/// Deletes a file. Nobody can download it from now on.
#[utoipa::path(delete, path = "/files/{id}", params(("id" = String, Path, description = "ID of the file in the list, or the ID in its address.")),
    responses((status = 204)))]
async fn delete(caller: Caller, PathParam(id): PathParam) -> Outcome<NoContent> {
    caller.services.files.delete(&caller.actor, &id).await?;
    Ok(NoContent)
}

impl From<FileInfo> for File {
    fn from(info: FileInfo) -> Self {
        Self {
            id: info.id,
            owner: info.owner,
            name: info.name,
            media_type: info.media_type,
            bytes: info.bytes,
            created_at: Time(info.created_at),
            expires_at: Time(info.expires_at),
        }
    }
}
