//! `/accounts`: the accounts of a host, and the form for a new one.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    Operation as _, OpsError,
    accounts::{
        Account, AccountOrder, AccountPage, AddAccount, CheckNewAccount, CountAccounts, FindAccounts, ListAccounts,
        ListRegistrations,
    },
    hosts::ListDomains,
};

use super::new_password;
use crate::{
    error_page::{self, rendered},
    fields::address,
    format,
    frame::Frame,
    language::{Label, filters, t, translate_message},
    page_request::{Answer, PageRequest},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/accounts", ListAccounts::NEEDS, page),
        Route::get("/accounts/new", AddAccount::NEEDS, new),
        Route::post("/accounts/new", AddAccount::NEEDS, add),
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
    by: AccountOrder,
    is_descending: bool,
    /// Cursor, or the number of accounts on the previous pages of a search.
    after: String,
}

/// A page of accounts.
struct List {
    accounts: Vec<Account>,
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
const ORDERS: [(&str, AccountOrder, Label); 3] = [
    ("name", AccountOrder::Name, Label("Account")),
    ("made", AccountOrder::Created, Label("Created")),
    ("login", AccountOrder::LastLogin, Label("Last login")),
];

async fn page(request: PageRequest) -> Answer {
    let hosts = request.call(ListDomains).await?;
    let params = ListQuery::of(&request, &hosts);
    let found = if params.is_search() {
        params.search(&request).await
    } else {
        params.list(&request).await
    };
    let list = found?;
    let waiting = ListRegistrations {
        waiting: true,
        page: ops::Page::first(1),
        ..ListRegistrations::default()
    };
    let waiting = request.call(waiting).await;
    Ok(rendered(&Page {
        frame: request.frame(t("Accounts")).await,
        has_waiting: waiting.is_ok_and(|found| !found.registrations.is_empty()),
        columns: ORDERS.into_iter().map(|column| params.column(column)).collect(),
        paging: request.paging("after", PAGE, list.next.as_deref(), |after| {
            params.url(params.order, params.is_descending, after)
        }),
        hosts,
        params,
        list,
    }))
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
        let list = ListAccounts {
            host: Some(self.host.clone()),
            prefix: String::new(),
            order: self.by,
            descending: self.is_descending,
            page: request.page("after", PAGE),
        };
        let AccountPage { accounts, next } = request.call(list).await?;
        let count = request
            .call(CountAccounts {
                host: self.host.clone(),
            })
            .await?;
        Ok(List {
            accounts,
            count,
            is_cut: false,
            next,
        })
    }

    async fn search(&self, request: &PageRequest) -> Result<List, OpsError> {
        let search = FindAccounts {
            text: self.text.clone(),
            host: Some(self.host.clone()).filter(|host| !host.is_empty()),
            order: self.by,
            descending: self.is_descending,
            page: request.page("after", PAGE),
        };
        let found = request.call(search).await?;
        Ok(List {
            next: found.next,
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

    fn column(&self, (name, _, label): (&'static str, AccountOrder, Label)) -> Column {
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
async fn new(request: PageRequest) -> Answer {
    show_new(&request, FormErrors::default()).await
}

/// Creates the account.
async fn add(request: PageRequest) -> Answer {
    let form = &request.form;
    let jid = format!("{}@{}", form.get("name"), form.get("host"));
    let allow_lookalike = !form.raw("lookalike").is_empty();
    let check = |password| {
        request.call(CheckNewAccount {
            jid: jid.clone(),
            password,
            allow_lookalike,
        })
    };
    let password = new_password::read(form);
    let account = AddAccount {
        jid: jid.clone(),
        password: password.clone(),
        allow_lookalike,
        is_administrator: false,
    };
    match request.call(account).await {
        Ok(_) => new_password::done(&request, &jid, &password, Label("The account was created.")).await,
        Err(error) => {
            // If the name is wrong, the password was not checked yet.
            let errors = [Some(error), check(password).await?.password].into_iter().flatten();
            show_new(&request, FormErrors::of(errors)).await
        }
    }
}

/// Reasons why the account was not created, by the place on the page where they are shown.
#[derive(Default)]
struct FormErrors {
    name: Option<OpsError>,
    password: Option<String>,
    other: Option<OpsError>,
}

impl FormErrors {
    fn of(errors: impl IntoIterator<Item = OpsError>) -> Self {
        let mut sorted = Self::default();
        for error in errors {
            match error {
                OpsError::Password(_) => sorted.password = Some(translate_message(&error)),
                OpsError::Exists(_)
                | OpsError::InSource(_)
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

async fn show_new(request: &PageRequest, errors: FormErrors) -> Answer {
    let hosts = request.call(ListDomains).await?;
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
    Ok((status, rendered(&page)).into_response())
}
