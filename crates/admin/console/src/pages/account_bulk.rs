//! `/accounts/bulk`: applies one action to many accounts.
//!
//! The confirmation page freezes the list of JIDs, so an account that starts matching the filter afterward is not
//! affected.

use askama::Template;
use axum::http::StatusCode;
use i18n::text;
use ops::{
    MAX_PAGE_SIZE, Operation as _, OpsError,
    accounts::{
        Account, BulkAction, ChangeAccounts, ChangedAccounts, ListGroupNames, LookUpAccounts, MAX_BULK_ACCOUNTS,
    },
};

use super::{accounts::ListQuery, avatar};
use crate::{
    auth::MAX_FORM_BYTES,
    error_page::render_with_status,
    fields::with_query,
    frame::PageLayout,
    language::{Label, filters, n, t, translate_message},
    page_request::{PageRequest, PageResult, Rejection},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::post("/accounts/bulk", ChangeAccounts::PERMISSION, confirm),
        Route::post("/accounts/bulk/run", ChangeAccounts::PERMISSION, run).with_reauth(),
    ]
}

/// The bulk actions and their labels. The first is preselected, so it must be harmless.
pub(super) const ACTIONS: [(BulkAction, Label); 6] = [
    (BulkAction::AddToGroup, Label("Add to a group")),
    (BulkAction::RemoveFromGroup, Label("Remove from a group")),
    (BulkAction::EndSessions, Label("Close sessions")),
    (BulkAction::Lock, Label("Lock")),
    (BulkAction::Unlock, Label("Unlock")),
    (BulkAction::Delete, Label("Delete")),
];
/// Maximum number of accounts listed on the confirmation page.
const MAX_PREVIEW_ACCOUNTS: usize = 10;
/// Maximum size of the encoded JID list, which leaves room for the form's other fields.
const MAX_JID_LIST_BYTES: usize = MAX_FORM_BYTES - 16 * 1024;

#[derive(Template)]
#[template(path = "account_bulk.html")]
struct Page {
    layout: PageLayout,
    /// The account list filters to return to.
    params: ListQuery,
    /// The selected action's label.
    label: Label,
    /// The pending change. After a partial run, it holds only the remaining accounts.
    change: ChangeAccounts,
    /// The first few accounts, shown as a preview.
    preview: Vec<Account>,
    groups: Vec<String>,
    /// The result of the previous run, if it skipped accounts or did not finish.
    result: Option<ChangedAccounts>,
    error: Option<String>,
}

async fn confirm(request: PageRequest) -> PageResult {
    let accounts = match request.form.is_set("all") {
        true => all_matching(&request).await?,
        false => request.form.all("jid").into_iter().map(str::to_owned).collect(),
    };
    if accounts.is_empty() {
        let error = OpsError::InvalidInput(text!("no accounts selected; select at least one from the list"));
        return show(&request, read_change(&request, accounts)?, Some(Err(error))).await;
    }
    show(&request, read_change(&request, accounts)?, None).await
}

async fn run(request: PageRequest) -> PageResult {
    let accounts = request.form.raw("accounts").split_whitespace().map(str::to_owned);
    let change = read_change(&request, accounts.collect())?;
    let count = change.accounts.len();
    if change.action == BulkAction::Delete && request.form.get("confirm") != count.to_string() {
        let error = OpsError::InvalidInput(text!("type {count} to confirm"));
        return show(&request, change, Some(Err(error))).await;
    }

    match request.call(change.clone()).await {
        Ok(result) if result.skipped.is_empty() && result.remaining.is_empty() => {
            let notice = outcome(change.action, result.changed as u64);
            Ok(request.redirect_with_message(&ListQuery::from_fields(&request.form).url(&[]), &notice))
        }
        Ok(result) => {
            let accounts = result.remaining.clone();
            show(&request, ChangeAccounts { accounts, ..change }, Some(Ok(result))).await
        }
        Err(error) => show(&request, change, Some(Err(error))).await,
    }
}

/// Returns the success message for applying `action` to `count` accounts.
fn outcome(action: BulkAction, count: u64) -> String {
    match action {
        BulkAction::AddToGroup => n(
            "{0} account was added to the group.|{0} accounts were added to the group.",
            count,
        ),
        BulkAction::RemoveFromGroup => n(
            "{0} account was removed from the group.|{0} accounts were removed from the group.",
            count,
        ),
        BulkAction::EndSessions => n(
            "The sessions of {0} account were closed.|The sessions of {0} accounts were closed.",
            count,
        ),
        BulkAction::Lock => n("{0} account was locked.|{0} accounts were locked.", count),
        BulkAction::Unlock => n("{0} account was unlocked.|{0} accounts were unlocked.", count),
        BulkAction::Delete => n("{0} account was deleted.|{0} accounts were deleted.", count),
    }
}

/// Collects the JIDs of all accounts that match the filter. Fails if there are too many to fit in a form.
async fn all_matching(request: &PageRequest) -> Result<Vec<String>, Rejection> {
    let params = ListQuery::from_fields(&request.form);
    let mut jids = Vec::new();
    let mut next = Some(String::new());
    while let Some(after) = next {
        let results = request
            .call(params.search(ops::Page::after(&after, MAX_PAGE_SIZE)))
            .await?;
        jids.extend(results.accounts.into_iter().map(|account| account.jid));
        let bytes = with_query("", &[("accounts", &jids.join(" "))]).len();
        if results.is_truncated || results.total.max(jids.len()) > MAX_BULK_ACCOUNTS || bytes > MAX_JID_LIST_BYTES {
            let message = t("Too many accounts for the console. Narrow the filter, or run hearth account bulk.");
            return Err(Rejection::new(StatusCode::UNPROCESSABLE_ENTITY, message));
        }
        next = results.next;
    }
    Ok(jids)
}

fn read_change(request: &PageRequest, accounts: Vec<String>) -> Result<ChangeAccounts, Rejection> {
    let form = &request.form;
    let action = ACTIONS
        .into_iter()
        .find(|(action, _)| action.name() == form.raw("action"));
    let (action, _) = action.ok_or_else(|| Rejection::new(StatusCode::UNPROCESSABLE_ENTITY, t("Choose an action.")))?;
    Ok(ChangeAccounts {
        action,
        accounts,
        group: form.get("target-group"),
        reason: Some(form.get("reason")).filter(|reason| !reason.is_empty()),
    })
}

async fn show(
    request: &PageRequest,
    change: ChangeAccounts,
    result: Option<Result<ChangedAccounts, OpsError>>,
) -> PageResult {
    let (result, failure) = result
        .transpose()
        .map_or_else(|error| (None, Some(error)), |result| (result, None));
    let jids: Vec<String> = change.accounts.iter().take(MAX_PREVIEW_ACCOUNTS).cloned().collect();
    let mut users = request.call(LookUpAccounts { jids: jids.clone() }).await?;
    let (_, label) = ACTIONS
        .into_iter()
        .find(|(action, _)| *action == change.action)
        .unwrap_or(ACTIONS[0]);
    let host = Some(request.form.get("host")).filter(|host| !host.is_empty());

    let page = Page {
        layout: request.layout(label.translate()).await,
        params: ListQuery::from_fields(&request.form),
        preview: jids.iter().filter_map(|jid| users.remove(jid)).collect(),
        groups: request.call(ListGroupNames { host }).await?,
        error: failure.as_ref().map(translate_message),
        label,
        change,
        result,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}

impl Page {
    fn outcome(&self, result: &ChangedAccounts) -> String {
        outcome(self.change.action, result.changed as u64)
    }

    fn list_url(&self) -> String {
        self.params.url(&[])
    }
}
