//! `/accounts`: the list of accounts, with its filters.

use askama::Template;
use ops::{
    Operation as _,
    accounts::{AccountOrder, AccountSelection, FindAccounts, FoundAccounts, ListGroupNames, ListRegistrations},
    hosts::ListDomains,
    sources::ListSources,
};

use super::{account_bulk::ACTIONS, person};
use crate::{
    error_page::rendered,
    fields::{Fields, address},
    format,
    frame::Frame,
    language::{Label, filters, t},
    menu,
    page_request::{Answer, PageRequest},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/accounts", FindAccounts::NEEDS, page)]
}

#[derive(Template)]
#[template(path = "accounts.html")]
struct Page {
    frame: Frame,
    hosts: Vec<String>,
    groups: Vec<String>,
    sources: Vec<String>,
    params: ListQuery,
    /// Links to the views: address, label, and whether it is the present one.
    views: Vec<(String, Label, bool)>,
    columns: Vec<Column>,
    list: FoundAccounts,
    /// Whether an account waits for approval.
    has_waiting: bool,
    paging: Paging,
}

/// The filters and the order of the list. They are in the query string, or in a form for many accounts.
pub(super) struct ListQuery(Vec<(&'static str, String)>);

/// A column heading that sorts a list.
pub(super) struct Column {
    pub(super) label: Label,
    pub(super) address: String,
    /// Value of `aria-sort`.
    pub(super) sort: &'static str,
}

/// Accounts per page.
const PAGE: u32 = 50;
/// Days without a session after which an account counts as inactive, unless the user chooses others.
const INACTIVE_DAYS: u32 = 90;
/// Names of the fields of [`ListQuery`].
const FIELDS: [&str; 10] = [
    "text",
    "host",
    "only",
    "days",
    "group",
    "source",
    "anywhere",
    "order",
    "direction",
    "size",
];
const ORDERS: [(&str, AccountOrder, Label); 3] = [
    ("", AccountOrder::Name, Label("Account")),
    ("login", AccountOrder::LastLogin, Label("Last login")),
    ("made", AccountOrder::Created, Label("Created")),
];
/// Views of the list: the value of the field `only`, the label, and the words by which the search box finds it.
const VIEWS: [(&str, Label, Label); 4] = [
    (
        "online",
        Label("Online"),
        Label("who accounts users people now##search"),
    ),
    (
        "locked",
        Label("Locked##accounts"),
        Label("who accounts users people disabled suspended##search"),
    ),
    (
        "never",
        Label("Never logged in"),
        Label("who has have not yet accounts users people unused login signed##search"),
    ),
    (
        "inactive",
        Label("Inactive##accounts"),
        Label("who has have not logged in for days long accounts users people unused dormant login##search"),
    ),
];

/// The views that have every word of a search: address and label.
pub(super) fn views_found(text: &str) -> Vec<(String, Label)> {
    let found = VIEWS
        .into_iter()
        .filter(|(_, label, more)| menu::is_about(text, &format!("{label} {more}")));
    found
        .map(|(only, label, _)| (address("/accounts", &[("only", only)]), label))
        .collect()
}

async fn page(request: PageRequest) -> Answer {
    let hosts = request.call(ListDomains).await?;
    let params = ListQuery::of(&request.query);
    let search = params.search(request.page("after", PAGE));
    let host = search.host.clone();
    let list = request.call(search).await?;
    let waiting = ListRegistrations {
        waiting: true,
        page: ops::Page::first(1),
        ..ListRegistrations::default()
    };
    let waiting = request.call(waiting).await;
    // Not every role may see the sources.
    let sources = request.call(ListSources { host: host.clone() }).await;
    let mut sources: Vec<String> = sources
        .into_iter()
        .flat_map(|list| list.sources)
        .map(|it| it.name)
        .collect();
    sources.sort();
    sources.dedup();
    let views = [("", Label("All##accounts"))]
        .into_iter()
        .chain(VIEWS.map(|(only, label, _)| (only, label)));
    let view = |(only, label): (&str, Label)| {
        (
            params.url(&[("only", only), ("days", "")]),
            label,
            params.get("only") == only,
        )
    };
    let paging = request.paging("after", PAGE, list.next.as_deref(), |after| {
        address(&params.url(&[("size", "")]), &[("after", after)])
    });
    Ok(rendered(&Page {
        frame: request.frame(t("Accounts")).await,
        has_waiting: waiting.is_ok_and(|found| !found.registrations.is_empty()),
        groups: request.call(ListGroupNames { host }).await?,
        views: views.map(view).collect(),
        columns: ORDERS.into_iter().map(|column| params.column(column)).collect(),
        paging: paging.with_total(list.accounts.len(), list.total as u64, list.is_cut),
        hosts,
        sources,
        params,
        list,
    }))
}

fn total(list: &FoundAccounts) -> String {
    format::count(list.total as u64)
}

impl ListQuery {
    pub(super) fn of(fields: &Fields) -> Self {
        Self(FIELDS.map(|name| (name, fields.get(name))).into())
    }

    fn get(&self, name: &str) -> &str {
        let found = self.0.iter().find(|(known, _)| *known == name);
        found.map_or("", |(_, value)| value)
    }

    /// The fields that have a value.
    pub(super) fn fields(&self) -> Vec<(&str, &str)> {
        let fields = self.0.iter().map(|(name, value)| (*name, value.as_str()));
        fields.filter(|(_, value)| !value.is_empty()).collect()
    }

    /// The request for a page of the list.
    pub(super) fn search(&self, page: ops::Page) -> FindAccounts {
        FindAccounts {
            text: self.get("text").to_owned(),
            host: self.value("host"),
            is_quick: self.get("anywhere").is_empty(),
            order: self.order().1,
            descending: self.get("direction") == "down",
            selection: self.selection(),
            page,
        }
    }

    /// Address of the list with other values in some fields.
    pub(super) fn url(&self, changed: &[(&str, &str)]) -> String {
        let mut fields = self.fields();
        fields.retain(|(name, _)| changed.iter().all(|(other, _)| other != name));
        address("/accounts", &[&fields[..], changed].concat())
    }

    fn anywhere_url(&self) -> String {
        self.url(&[("anywhere", "yes")])
    }

    fn is_filtered(&self) -> bool {
        !self.get("text").is_empty() || self.selection() != AccountSelection::default()
    }

    fn value(&self, name: &str) -> Option<String> {
        Some(self.get(name).to_owned()).filter(|value| !value.is_empty())
    }

    fn selection(&self) -> AccountSelection {
        let only = self.get("only");
        AccountSelection {
            locked: only == "locked",
            online: only == "online",
            never_logged_in: only == "never",
            inactive_days: (only == "inactive").then(|| self.days()),
            group: self.value("group"),
            source: self.value("source"),
        }
    }

    fn days(&self) -> u32 {
        // The error for 0 says which numbers are allowed.
        self.value("days")
            .map_or(INACTIVE_DAYS, |days| days.parse().unwrap_or(0))
    }

    fn order(&self) -> (&'static str, AccountOrder, Label) {
        let order = ORDERS.into_iter().find(|(name, ..)| *name == self.get("order"));
        order.unwrap_or(ORDERS[0])
    }

    fn column(&self, (name, _, label): (&'static str, AccountOrder, Label)) -> Column {
        let (is_this, is_descending) = (name == self.order().0, self.get("direction") == "down");
        let direction = if is_this && !is_descending { "down" } else { "" };
        Column {
            label,
            address: self.url(&[("order", name), ("direction", direction)]),
            sort: aria_sort(is_this, is_descending),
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
