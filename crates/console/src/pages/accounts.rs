//! `/accounts`: the accounts of a host, and the form for a new one.

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use ops::{AccountInfo, AccountSearch, Needs, OpsError, Order, Page as Wanted};

use super::new_password;
use crate::{
    error_page::{self, rendered},
    fields::address,
    format,
    frame::Frame,
    language::{Label, filters, t, translate_message},
    page_request::PageRequest,
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/accounts", Needs::Login, page),
        Route::get("/accounts/new", Needs::Change, new),
        Route::post("/accounts/new", Needs::Change, add),
    ]
}

#[derive(Template)]
#[template(path = "accounts.html")]
struct Page {
    frame: Frame,
    hosts: Vec<String>,
    params: ListQuery,
    columns: Vec<Column>,
    list: List,
    /// Whether an account waits for approval.
    has_waiting: bool,
    paging: Paging,
}

/// Fields of the query string.
struct ListQuery {
    /// Part of the address, real name or email address. Empty: all accounts.
    text: String,
    /// Empty: all hosts.
    host: String,
    order: &'static str,
    by: Order,
    is_descending: bool,
    /// Cursor, or the number of accounts on the previous pages of a search.
    after: String,
}

/// A page of accounts.
struct List {
    accounts: Vec<AccountInfo>,
    /// Number of accounts on all pages.
    count: u64,
    /// Whether more accounts match than a search finds.
    is_cut: bool,
    next: Option<String>,
}

/// A column heading that sorts a list.
pub(super) struct Column {
    pub(super) label: Label,
    pub(super) address: String,
    /// Value of `aria-sort`.
    pub(super) sort: &'static str,
}

#[derive(Template)]
#[template(path = "account_new.html")]
struct NewPage {
    frame: Frame,
    hosts: Vec<String>,
    host: String,
    name: String,
    name_error: Option<String>,
    /// Whether to show the checkbox that allows a look-alike name.
    looks_like_another: bool,
    is_allowed: bool,
    password_error: Option<String>,
    error: Option<String>,
}

/// Accounts per page.
const PAGE: u32 = 50;
const ORDERS: [(&str, Order, Label); 3] = [
    ("name", Order::Name, Label("Account")),
    ("made", Order::Made, Label("Created")),
    ("login", Order::LastLogin, Label("Last login")),
];

async fn page(request: PageRequest) -> Response {
    let hosts = match request.services().accounts.hosts(request.actor()).await {
        Ok(hosts) => hosts,
        Err(error) => return request.refuse(&error).await,
    };
    let params = ListQuery::of(&request, &hosts);
    let found = if params.is_search() {
        params.search(&request).await
    } else {
        params.list(&request).await
    };
    let list = match found {
        Ok(list) => list,
        Err(error) => return request.refuse(&error).await,
    };
    let waiting = ops::RegistrationPage {
        is_waiting: true,
        ..ops::RegistrationPage::default()
    };
    let waiting = request
        .services()
        .accounts
        .registrations(request.actor(), waiting)
        .await;
    rendered(&Page {
        frame: request.frame(t("Accounts")).await,
        has_waiting: waiting.is_ok_and(|(found, _)| !found.is_empty()),
        columns: ORDERS.into_iter().map(|column| params.column(column)).collect(),
        paging: Paging::new(&params.after, list.next.as_deref(), |after| {
            params.url(params.order, params.is_descending, after)
        }),
        hosts,
        params,
        list,
    })
}

impl ListQuery {
    fn of(request: &PageRequest, hosts: &[String]) -> Self {
        let query = &request.query;
        let named = query.raw("order");
        let order = ORDERS.into_iter().find(|(name, ..)| *name == named);
        let (order, by, _) = order.unwrap_or(ORDERS[0]);
        let host = match (query.get("host"), hosts) {
            (host, [only]) if host.is_empty() => only.clone(),
            (host, _) => host,
        };
        Self {
            text: query.get("text"),
            host,
            order,
            by,
            is_descending: query.raw("direction") == "down",
            after: query.raw("after").to_owned(),
        }
    }

    /// Whether accounts are searched. A complete list has only those of one host.
    fn is_search(&self) -> bool {
        !self.text.is_empty() || self.host.is_empty()
    }

    async fn list(&self, request: &PageRequest) -> Result<List, OpsError> {
        let page = Wanted {
            host: Some(self.host.clone()),
            prefix: String::new(),
            after: self.after.clone(),
            order: self.by,
            is_descending: self.is_descending,
            limit: PAGE,
        };
        let accounts = &request.services().accounts;
        let (found, next) = accounts.list_on(request.actor(), &page).await?;
        Ok(List {
            accounts: found,
            count: accounts.count(request.actor(), &self.host).await?,
            is_cut: false,
            next,
        })
    }

    async fn search(&self, request: &PageRequest) -> Result<List, OpsError> {
        let skip = match self.after.as_str() {
            "" => 0,
            text => text.parse().map_err(|_| OpsError::BadCursor)?,
        };
        let search = AccountSearch {
            text: self.text.clone(),
            host: Some(self.host.clone()).filter(|host| !host.is_empty()),
            order: self.by,
            is_descending: self.is_descending,
            skip,
            limit: PAGE as usize,
        };
        let found = request.services().accounts.search(request.actor(), &search).await?;
        let end = skip.saturating_add(found.accounts.len());
        Ok(List {
            next: (end < found.total).then(|| end.to_string()),
            count: found.total as u64,
            is_cut: found.is_cut,
            accounts: found.accounts,
        })
    }

    fn url(&self, order: &str, is_descending: bool, after: &str) -> String {
        let fields = [
            ("text", self.text.as_str()),
            ("host", &self.host),
            ("order", order),
            ("direction", if is_descending { "down" } else { "" }),
            ("after", after),
        ];
        address("/accounts", &fields)
    }

    fn column(&self, (name, _, label): (&'static str, Order, Label)) -> Column {
        let is_this = name == self.order;
        Column {
            label,
            address: self.url(name, is_this && !self.is_descending, ""),
            sort: aria_sort(is_this, self.is_descending),
        }
    }
}

/// Value of `aria-sort` for a column: whether the list is sorted by it, and in which direction.
pub(super) fn aria_sort(is_this: bool, is_descending: bool) -> &'static str {
    match (is_this, is_descending) {
        (false, _) => "none",
        (true, false) => "ascending",
        (true, true) => "descending",
    }
}

/// The form for a new account.
async fn new(request: PageRequest) -> Response {
    show_new(&request, NewAccountErrors::default()).await
}

/// Creates the account.
async fn add(request: PageRequest) -> Response {
    let (form, actor) = (&request.form, request.actor());
    let jid = format!("{}@{}", form.get("name"), form.get("host"));
    let is_allowed = !form.raw("lookalike").is_empty();
    let accounts = request.services().accounts.allowing_lookalikes(is_allowed);
    let Some(password) = new_password::read(form) else {
        let name = accounts.check_new_name(actor, &jid).await;
        let mut errors = NewAccountErrors::of(name.err());
        errors.password = Some(t("the two passwords differ").to_owned());
        return show_new(&request, errors).await;
    };
    match accounts.add(actor, &jid, &password).await {
        Ok(()) => new_password::done(&request, &jid, &password, Label("The account was created.")).await,
        Err(error) => {
            // If the name is wrong, the password was not checked yet.
            let password = accounts.check_new_password(&jid, &password);
            let errors = [Some(error), password.err()].into_iter().flatten();
            show_new(&request, NewAccountErrors::of(errors)).await
        }
    }
}

/// Reasons why the account was not created, by the place on the page where they are shown.
#[derive(Default)]
struct NewAccountErrors {
    name: Option<OpsError>,
    password: Option<String>,
    other: Option<OpsError>,
}

impl NewAccountErrors {
    fn of(errors: impl IntoIterator<Item = OpsError>) -> Self {
        let mut sorted = Self::default();
        for error in errors {
            match error {
                OpsError::Password(_) => sorted.password = Some(translate_message(&error)),
                OpsError::Exists(_)
                | OpsError::InDirectory(_)
                | OpsError::Reserved(_)
                | OpsError::LooksLike { .. }
                | OpsError::NoAccountAddress(_)
                | OpsError::NoHost { .. } => sorted.name = Some(error),
                _ => sorted.other = Some(error),
            }
        }
        sorted
    }

    fn status(&self) -> StatusCode {
        match (&self.other, &self.name, &self.password) {
            (Some(error), ..) => error_page::status(error),
            (None, None, None) => StatusCode::OK,
            _ => StatusCode::UNPROCESSABLE_ENTITY,
        }
    }
}

async fn show_new(request: &PageRequest, errors: NewAccountErrors) -> Response {
    let hosts = match request.services().accounts.hosts(request.actor()).await {
        Ok(hosts) => hosts,
        Err(error) => return request.refuse(&error).await,
    };
    let (status, is_allowed) = (errors.status(), !request.form.raw("lookalike").is_empty());
    let page = NewPage {
        frame: request.frame(t("New account")).await,
        hosts,
        host: request.form.get("host"),
        name: request.form.get("name"),
        looks_like_another: is_allowed || matches!(errors.name, Some(OpsError::LooksLike { .. })),
        is_allowed,
        name_error: errors.name.map(translate_message),
        password_error: errors.password,
        error: errors.other.map(translate_message),
    };
    (status, rendered(&page)).into_response()
}
