//! `/accounts/{address}/vcard`: views and edits an account's vCard (XEP-0054).

use askama::Template;
use ops::{
    Operation as _, OpsError,
    accounts::{SetVcard, ShowVcard, Vcard, VcardFields},
};

use super::account_nav::AccountNav;
use crate::{
    error_page::render_with_status,
    fields::Fields,
    format,
    frame::PageLayout,
    language::{Label, filters, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/accounts/{address}/vcard", ShowVcard::PERMISSION, page),
        Route::post("/accounts/{address}/vcard", SetVcard::PERMISSION, set),
    ]
}

#[derive(Template)]
#[template(path = "vcard.html")]
struct Page {
    layout: PageLayout,
    nav: AccountNav,
    info: Vcard,
    fields: Vec<Field>,
    error: Option<String>,
}

struct Field {
    name: &'static str,
    label: Label,
    value: String,
}

const SUBPAGE: &str = "/vcard";

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn set(request: PageRequest) -> PageResult {
    let result = request
        .call(SetVcard {
            jid: request.param("address").to_owned(),
            body: parse_form(&request.form),
        })
        .await
        .map(drop);
    match result {
        Ok(()) => {
            let path = super::account::path(request.param("address"));
            Ok(request.redirect_with_notice(&format!("{path}{SUBPAGE}"), Label("The vCard was saved.")))
        }
        Err(error) => show(&request, Some(error)).await,
    }
}

fn parse_form(form: &Fields) -> VcardFields {
    VcardFields {
        full_name: form.get("full_name"),
        nickname: form.get("nickname"),
        email: form.get("email"),
        phone: form.get("phone"),
        organisation: form.get("organisation"),
        title: form.get("title"),
        url: form.get("url"),
        birthday: form.get("birthday"),
        description: form.get("description"),
    }
}

fn fields(card: &VcardFields) -> Vec<Field> {
    let field = |(name, label, value): (&'static str, Label, &String)| Field {
        name,
        label,
        value: value.clone(),
    };
    [
        ("full_name", Label("Full name"), &card.full_name),
        ("nickname", Label("Nickname"), &card.nickname),
        ("email", Label("Email"), &card.email),
        ("phone", Label("Phone"), &card.phone),
        ("organisation", Label("Organization"), &card.organisation),
        ("title", Label("Title"), &card.title),
        ("url", Label("Website"), &card.url),
        ("birthday", Label("Birthday"), &card.birthday),
        ("description", Label("Description"), &card.description),
    ]
    .map(field)
    .into()
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let nav = AccountNav::find(request, SUBPAGE).await?;
    let info = request.call(ShowVcard { jid: nav.jid.clone() }).await?;
    let values = match failure {
        Some(_) => parse_form(&request.form),
        None => info.fields.clone(),
    };
    let page = Page {
        layout: request.layout(&nav.jid).await,
        fields: fields(&values),
        error: failure.as_ref().map(translate_message),
        info,
        nav,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
