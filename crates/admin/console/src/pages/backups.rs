//! `/backups`: live backup status and history. `/backups/restore`: restores a single account or room.

use std::time::Duration;

use askama::Template;
use axum::{
    body::Body,
    http::header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use backup::operations::{
    Backup, BackupState, CheckBackup, CreateBackup, DownloadBackup, ListBackups, ListRestores, PlanRestore, Restore,
    RestorePlan, StartBackup, StartRestore, StoredBackups,
};
use jiff::Timestamp;
use ops::{Download, Operation as _, OpsError};

use crate::{
    error_page::render_with_status,
    event_stream::{self, Source, SseUpdates},
    fields::Fields,
    format,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/backups", ListBackups::PERMISSION, page),
        Route::get("/backups/events", ListBackups::PERMISSION, events),
        Route::post("/backups/start", StartBackup::PERMISSION, start),
        Route::post("/backups/check", CheckBackup::PERMISSION, check),
        Route::post("/backups/download", DownloadBackup::PERMISSION, download),
        Route::post("/backups/download-new", CreateBackup::PERMISSION, download_new),
        Route::get("/backups/restore", PlanRestore::PERMISSION, restore_page),
        Route::post("/backups/restore", StartRestore::PERMISSION, restore),
    ]
}

#[derive(Template)]
#[template(path = "backups.html")]
struct Page {
    layout: PageLayout,
    list: List,
    error: Option<String>,
}

/// The live-updated part of the page.
#[derive(Template)]
#[template(path = "backup_list.html")]
struct List {
    /// The stored backups, and the outcome of the most recent attempts.
    stored: StoredBackups,
    restores: Vec<Restore>,
    now: Timestamp,
    /// Whether the user is allowed to start backups.
    may_start: bool,
    csrf: String,
}

#[derive(Template)]
#[template(path = "backup_restore.html")]
struct RestorePage {
    layout: PageLayout,
    /// The backups that can be restored from.
    backups: Vec<Backup>,
    /// Name of the selected backup.
    backup: String,
    /// JID of the account or room to restore.
    jid: String,
    /// A preview of the restore, shown for confirmation once a JID has been entered.
    plan: Option<RestorePlan>,
    error: Option<String>,
}

/// Polls the backup list and pushes changes to one browser as server-sent events.
#[derive(Default)]
struct BackupPoller {
    /// Whether a backup, verification or restore was running at the last poll.
    is_busy: bool,
    /// The HTML most recently sent, used to avoid resending an unchanged list.
    last_sent: String,
}

const PATH: &str = "/backups";
/// Polling interval while a backup, verification or restore is running.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn start(request: PageRequest) -> PageResult {
    match request.call(StartBackup {}).await {
        Ok(_) => Ok(request.redirect_with_notice(PATH, Label("The backup was started."))),
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn check(request: PageRequest) -> PageResult {
    let backup = request.form.get("backup");
    match request.call(CheckBackup { backup }).await {
        Ok(_) => Ok(request.redirect_with_notice(PATH, Label("The verification was started."))),
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn download(request: PageRequest) -> PageResult {
    let name = request.form.get("backup");
    match request.call(DownloadBackup { backup: name.clone() }).await {
        Ok(content) => Ok(attachment(&name, content)),
        Err(error) => show(&request, Some(error)).await,
    }
}

/// Streams a fresh backup to the browser without storing it.
async fn download_new(request: PageRequest) -> PageResult {
    let files = Some(request.form.is_set("files"));
    let content = request.call(CreateBackup { files }).await?;
    Ok(attachment(
        &format!("hearth-{}.tar.gz", Timestamp::now().strftime("%F")),
        content,
    ))
}

fn attachment(name: &str, content: Download) -> Response {
    let headers = [
        (CONTENT_TYPE, "application/gzip".to_owned()),
        (CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
    ];
    (headers, Body::from_stream(content)).into_response()
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let page = Page {
        list: List::load(request).await?,
        layout: request.layout(t("Backups")).await,
        error: failure.as_ref().map(translate_message),
    };
    Ok(render_with_status(&page, failure.as_ref()))
}

/// Prompts for a JID or, once one is given, shows the restore plan for confirmation.
async fn restore_page(request: PageRequest) -> PageResult {
    let query = &request.query;
    let jid = request.query.get("address");
    if jid.is_empty() {
        return show_restore(&request, query, Ok(None)).await;
    }
    let backup = selected_backup(query);
    show_restore(
        &request,
        query,
        request.call(PlanRestore { jid, backup }).await.map(Some),
    )
    .await
}

async fn restore(request: PageRequest) -> PageResult {
    let form = &request.form;
    let start = StartRestore {
        jid: form.get("address"),
        backup: selected_backup(form),
        merge: form.is_set("merge"),
    };
    match request.call(start).await {
        Ok(_) => Ok(request.redirect_with_notice(PATH, Label("The restore was started."))),
        Err(error) => show_restore(&request, form, Err(error)).await,
    }
}

fn selected_backup(fields: &Fields) -> Option<String> {
    Some(fields.get("backup")).filter(|name| !name.is_empty())
}

async fn show_restore(
    request: &PageRequest,
    fields: &Fields,
    plan: Result<Option<RestorePlan>, OpsError>,
) -> PageResult {
    let StoredBackups { mut backups, last, .. } = request.call(ListBackups {}).await?;
    backups.retain(|backup| matches!(backup.state, BackupState::Good | BackupState::Unchecked));
    let (plan, failure) = plan.map_or_else(|error| (None, Some(error)), |plan| (plan, None));
    let page = RestorePage {
        layout: request.layout(t("Restore an account or room")).await,
        backups,
        backup: selected_backup(fields)
            .or(last.good.map(|good| good.name))
            .unwrap_or_default(),
        jid: fields.get("address"),
        plan,
        error: failure.as_ref().map(translate_message),
    };
    Ok(render_with_status(&page, failure.as_ref()))
}

async fn events(request: PageRequest) -> PageResult {
    Ok(event_stream::stream(request, BackupPoller::default()))
}

impl Source for BackupPoller {
    async fn changed(&mut self) -> bool {
        tokio::time::sleep(if self.is_busy { BUSY_INTERVAL } else { IDLE_INTERVAL }).await;
        true
    }

    async fn update(&mut self, request: &PageRequest, updates: &mut SseUpdates) {
        // Skip this update on error. If the database is down, the status banner at the top of the page already says so.
        if let Ok(list) = List::load(request).await {
            self.is_busy = list.is_busy();
            updates.replace("backups", &list, &mut self.last_sent);
        }
    }
}

impl List {
    async fn load(request: &PageRequest) -> Result<Self, OpsError> {
        Ok(Self {
            stored: request.call(ListBackups {}).await?,
            restores: request.call(ListRestores {}).await?.restores,
            now: Timestamp::now(),
            may_start: request.can_call::<StartBackup>(),
            csrf: request.user.token.csrf(),
        })
    }

    fn is_busy(&self) -> bool {
        self.stored.backups.iter().any(|backup| backup.is_busy) || self.restores.iter().any(Restore::is_running)
    }

    /// Summarizes the health of the backups as a CSS class and a headline.
    fn verdict(&self) -> (&'static str, &'static str) {
        let last = &self.stored.last;
        match (&last.failed, &last.good) {
            (Some(failed), _) if failed.state == BackupState::Damaged => ("bad", t("The last backup is unusable")),
            (Some(_), _) => ("bad", t("The last backup failed")),
            (None, None) if last.is_running => ("warn", t("The first backup is in progress")),
            (None, None) => ("warn", t("No successful backup yet")),
            (None, Some(_)) if last.is_overdue => ("bad", t("The next backup is overdue")),
            (None, Some(_)) => ("good", t("The last backup succeeded")),
        }
    }

    /// Returns the time of the next scheduled backup, if it is still in the future.
    fn upcoming(&self) -> Option<Timestamp> {
        self.stored.last.next_at.filter(|next| *next > self.now)
    }
}
