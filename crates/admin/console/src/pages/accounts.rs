//! `/accounts`: the searchable account list.

use askama::Template;
use ops::{
    Operation as _,
    accounts::{AccountOrder, AccountSelection, FindAccounts, FoundAccounts, ListGroupNames, ListRegistrations},
    auth_backends::ListBackends,
    hosts::ListDomains,
};

use super::{account_bulk::ACTIONS, avatar};
use crate::{
    error_page::render_html,
    fields::{Fields, with_query},
    format,
    frame::PageLayout,
    language::{Label, filters, t},
    menu,
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/accounts", FindAccounts::PERMISSION, page)]
}

#[derive(Template)]
#[template(path = "accounts.html")]
struct Page {
    layout: PageLayout,
    hosts: Vec<String>,
    groups: Vec<String>,
    /// Names of the authentication backends that the list can be filtered by.
    backends: Vec<String>,
    params: ListQuery,
    /// `(URL, label, is_current)` for each predefined filter, such as "Online" or "Locked".
    views: Vec<(String, Label, bool)>,
    columns: Vec<Column>,
    list: FoundAccounts,
    /// Whether any account is awaiting approval.
    has_pending_approvals: bool,
    paging: Paging,
}

/// The list's filters and sort order, read from the query string or from a bulk action form.
pub(super) struct ListQuery(Vec<(&'static str, String)>);

/// A sortable column header.
pub(super) struct Column {
    pub(super) label: Label,
    /// The URL that sorts by this column, or reverses the order if it already does.
    pub(super) sort_url: String,
    /// Value of `aria-sort`.
    pub(super) sort: &'static str,
}

const PAGE_SIZE: u32 = 50;
/// Default number of days without a session after which an account counts as inactive.
const INACTIVE_DAYS: u32 = 90;
/// The parameters that [`ListQuery`] preserves.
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
/// The sortable columns, as `(value of the order parameter, sort order, header)`. The first is the default.
const ORDERS: [(&str, AccountOrder, Label); 3] = [
    ("", AccountOrder::Name, Label("Account")),
    ("login", AccountOrder::LastLogin, Label("Last login")),
    ("made", AccountOrder::Created, Label("Created")),
];
/// The predefined filters, called views. Each has a value for the `only` query parameter, a label, and the keywords
/// under which the console's search finds it.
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

/// Returns the URL and label of each view that matches a search query.
pub(super) fn matching_views(query: &str) -> Vec<(String, Label)> {
    let matching = VIEWS
        .into_iter()
        .filter(|(_, label, keywords)| menu::matches_keywords(query, &format!("{label} {keywords}")));
    matching
        .map(|(only, label, _)| (with_query("/accounts", &[("only", only)]), label))
        .collect()
}

async fn page(request: PageRequest) -> PageResult {
    let hosts = request.call(ListDomains).await?;
    let params = ListQuery::from_fields(&request.query);
    let search = params.search(request.page("after", PAGE_SIZE));
    let host = search.host.clone();
    let list = request.call(search).await?;

    let pending_registrations = ListRegistrations {
        pending_only: true,
        page: ops::Page::first(1),
        ..ListRegistrations::default()
    };
    let pending_registrations = request.call(pending_registrations).await;
    // Ignore errors, because not every role may list authentication backends.
    let backends = request.call(ListBackends { host: host.clone() }).await;
    let mut backends: Vec<String> = backends
        .into_iter()
        .flat_map(|list| list.backends)
        .map(|backend| backend.name)
        .collect();
    backends.sort();
    backends.dedup();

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
    let paging = request.paging("after", PAGE_SIZE, list.next.as_deref(), |after| {
        with_query(&params.url(&[("size", "")]), &[("after", after)])
    });

    Ok(render_html(&Page {
        layout: request.layout(t("Accounts")).await,
        has_pending_approvals: pending_registrations.is_ok_and(|found| !found.registrations.is_empty()),
        groups: request.call(ListGroupNames { host }).await?,
        views: views.map(view).collect(),
        columns: ORDERS.into_iter().map(|column| params.column(column)).collect(),
        paging: paging.with_total(list.accounts.len(), list.total as u64, list.is_truncated),
        hosts,
        backends,
        params,
        list,
    }))
}

fn total(list: &FoundAccounts) -> String {
    format::count(list.total as u64)
}

impl ListQuery {
    pub(super) fn from_fields(fields: &Fields) -> Self {
        Self(FIELDS.map(|name| (name, fields.get(name))).into())
    }

    fn get(&self, name: &str) -> &str {
        let entry = self.0.iter().find(|(key, _)| *key == name);
        entry.map_or("", |(_, value)| value)
    }

    /// Returns the non-empty parameters.
    pub(super) fn fields(&self) -> Vec<(&str, &str)> {
        let fields = self.0.iter().map(|(name, value)| (*name, value.as_str()));
        fields.filter(|(_, value)| !value.is_empty()).collect()
    }

    /// Builds the operation that fetches one page of results.
    pub(super) fn search(&self, page: ops::Page) -> FindAccounts {
        FindAccounts {
            text: self.get("text").to_owned(),
            host: self.value("host"),
            allow_prefix_search: self.get("anywhere").is_empty(),
            order: self.order().1,
            descending: self.get("direction") == "down",
            selection: self.selection(),
            page,
        }
    }

    /// Returns the list's URL, with the parameters in `overrides` replacing the current ones.
    pub(super) fn url(&self, overrides: &[(&str, &str)]) -> String {
        let mut fields = self.fields();
        fields.retain(|(name, _)| overrides.iter().all(|(other, _)| other != name));
        with_query("/accounts", &[&fields[..], overrides].concat())
    }

    /// Returns the URL that repeats the search as a substring search. By default, large hosts are only searched by
    /// prefix.
    fn substring_search_url(&self) -> String {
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
            backend: self.value("source"),
        }
    }

    fn days(&self) -> u32 {
        // Map unparsable input to 0, which the operation rejects with a message that states the valid range.
        self.value("days")
            .map_or(INACTIVE_DAYS, |days| days.parse().unwrap_or(0))
    }

    fn order(&self) -> (&'static str, AccountOrder, Label) {
        let order = ORDERS.into_iter().find(|(name, ..)| *name == self.get("order"));
        order.unwrap_or(ORDERS[0])
    }

    fn column(&self, (name, _, label): (&'static str, AccountOrder, Label)) -> Column {
        let is_sorted = name == self.order().0;
        let is_descending = self.get("direction") == "down";
        let direction = if is_sorted && !is_descending { "down" } else { "" };
        Column {
            label,
            sort_url: self.url(&[("order", name), ("direction", direction)]),
            sort: aria_sort(is_sorted, is_descending),
        }
    }
}

/// Returns a column header's `aria-sort` value.
pub(super) fn aria_sort(is_sorted: bool, is_descending: bool) -> &'static str {
    match (is_sorted, is_descending) {
        (false, _) => "none",
        (true, false) => "ascending",
        (true, true) => "descending",
    }
}
