//! `/sources/edit`: creates, edits and tests an authentication backend. Each kind of backend, such as LDAP, declares
//! its settings, and the form is generated from them.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    accounts::Password,
    auth_backends::{BackendChange, BackendInfo, Kind, ListBackends, SetBackend, SyncReport, TestBackend},
    settings::Value,
};

use super::auth_backends;
use crate::{
    error_page::render_with_status,
    fields::{Choice, Fields},
    frame::PageLayout,
    language::{Label, filters, t, t1, t2, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
    setting_field::{SettingField, submitted_value},
    sso,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/sources/edit", SetBackend::PERMISSION, page),
        Route::post("/sources/edit", SetBackend::PERMISSION, save),
        Route::post("/sources/test", TestBackend::PERMISSION, test),
    ]
}

#[derive(Template)]
#[template(path = "source.html")]
struct Page {
    layout: PageLayout,
    backend: BackendInfo,
    is_new: bool,
    /// The choices for the backend's position in the host's priority order.
    positions: Vec<Choice>,
    /// The main settings.
    fields: Vec<SettingField>,
    /// The advanced settings.
    advanced_fields: Vec<SettingField>,
    /// Whether any of `advanced_fields` differs from its default.
    has_advanced_changes: bool,
    /// Redirect URIs to register with the identity provider.
    redirect_uris: Vec<String>,
    /// The username to test with.
    test_username: String,
    /// The result of the test that was just run.
    report: Option<SyncReport>,
    error: Option<String>,
}

/// The backend being created or edited.
struct EditTarget {
    backend: BackendInfo,
    is_new: bool,
    /// Names of the host's other backends, in priority order.
    others: Vec<String>,
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, EditTarget::find(&request, &request.query).await?, None).await
}

async fn save(request: PageRequest) -> PageResult {
    let target = EditTarget::find(&request, &request.form).await?;
    let BackendInfo { host, name, .. } = target.backend.clone();
    let saved = match target.parse_change(&request.form) {
        Ok(body) => request.call(SetBackend { host, name, body }).await,
        Err(error) => Err(error),
    };
    match saved {
        Ok(()) => Ok(request.redirect_with_notice(
            &auth_backends::path(&target.backend.host),
            Label("The authentication backend was saved."),
        )),
        Err(error) => show(&request, target, Some(Err(error))).await,
    }
}

async fn test(request: PageRequest) -> PageResult {
    let target = EditTarget::find(&request, &request.form).await?;
    let form = &request.form;
    let BackendInfo { host, name, .. } = target.backend.clone();
    let password = Some(form.raw("test-password"))
        .filter(|text| !text.is_empty())
        .map(|text| Password::new(text.to_owned()));
    let report = match target.parse_change(form) {
        Ok(change) => {
            request
                .call(TestBackend {
                    host,
                    name,
                    change,
                    username: form.get("test-person"),
                    password,
                })
                .await
        }
        Err(error) => Err(error),
    };
    show(&request, target, Some(report)).await
}

impl EditTarget {
    /// Loads the named backend, or prepares a new one if the request specifies a kind.
    async fn find(request: &PageRequest, fields: &Fields) -> Result<Self, OpsError> {
        let (_, host) = request.hosts().await?;
        let name = fields.get("name");
        let kind = fields.get("kind");
        let mut backends = request
            .call(ListBackends {
                host: Some(host.clone()),
            })
            .await?
            .backends;
        if kind.is_empty() {
            let index = backends
                .iter()
                .position(|backend| backend.name == name && !backend.is_local());
            let backend = backends.remove(index.ok_or(OpsError::AuthBackendNotFound(name))?);
            return Ok(Self {
                backend,
                is_new: false,
                others: backends.into_iter().map(|other| other.name).collect(),
            });
        }

        // By default, a new backend goes last. If its kind takes precedence over local accounts, it goes just before
        // them instead. Positions start at 1.
        let comes_first = Kind::from_name(&kind)
            .map_err(OpsError::InvalidInput)?
            .precedes_local_accounts;
        let mut others: Vec<String> = backends.into_iter().map(|other| other.name).collect();
        others.extend(others.is_empty().then(|| BackendInfo::LOCAL.to_owned()));
        let position = 1 + others
            .iter()
            .position(|other| comes_first && other == BackendInfo::LOCAL)
            .unwrap_or(others.len());
        let name = fields.raw_opt("name").map_or_else(|| kind.clone(), |_| name);
        Ok(Self {
            backend: BackendInfo {
                host,
                name,
                kind,
                position,
                ..BackendInfo::default()
            },
            is_new: true,
            others,
        })
    }

    /// Parses the submitted form into a change to the backend.
    fn parse_change(&self, form: &Fields) -> Result<BackendChange, OpsError> {
        if self.others.contains(&self.backend.name) {
            return Err(OpsError::InvalidInput(i18n::text!(
                "another backend already has this name"
            )));
        }
        let submitted = self.backend.fields().into_iter().filter_map(|info| {
            let value = submitted_value(form, &info.name, &info)?;
            Some((info.name, Value::Text(value)))
        });
        Ok(BackendChange {
            kind: Some(self.backend.kind.clone()),
            position: form.raw("position").parse().ok(),
            settings: submitted.collect(),
        })
    }

    fn position_choices(&self, selected: usize) -> Vec<Choice> {
        let after = self.others.iter().map(|other| match other.as_str() {
            BackendInfo::LOCAL => t("After local accounts").to_owned(),
            other => t1("After {0}", other),
        });
        let labels = [t("First").to_owned()].into_iter().chain(after);
        let choice = |(position, label): (usize, String)| Choice {
            value: position.to_string(),
            label,
            is_selected: position == selected,
        };
        (1..).zip(labels).map(choice).collect()
    }
}

/// Renders the form, preserving the submitted values after a test or an error.
async fn show(request: &PageRequest, target: EditTarget, result: Option<Result<SyncReport, OpsError>>) -> PageResult {
    let backend = &target.backend;
    let form = &request.form;
    let field = |info: ops::properties::Property| {
        let id = info.name.clone();
        SettingField::new(info, &id).with_submitted(form)
    };
    let mut fields: Vec<SettingField> = backend.fields().into_iter().map(field).collect();
    let main_count = Kind::from_name(&backend.kind).map_or(0, |kind| kind.main_setting_count);
    let advanced_fields = fields.split_off(main_count.min(fields.len()));
    let is_changed = |field: &SettingField| {
        submitted_value(form, &field.id, &field.info).unwrap_or_else(|| field.original.clone())
            != field.info.default.to_string()
    };

    let origins = [
        request.services().web_client.origin(&backend.host),
        request.origin.clone(),
    ];
    let (report, error) = result.map_or((None, None), |result| (result.clone().ok(), result.err()));
    let page = Page {
        layout: request
            .layout(&t2(
                "{0} for {1}",
                auth_backends::kind_label(&backend.kind),
                &backend.host,
            ))
            .await,
        positions: target.position_choices(form.raw("position").parse().unwrap_or(backend.position)),
        has_advanced_changes: advanced_fields.iter().any(is_changed),
        redirect_uris: if backend.kind == "oidc" {
            origins.into_iter().map(|origin| origin + sso::CALLBACK).collect()
        } else {
            Vec::new()
        },
        test_username: form.get("test-person"),
        error: error.as_ref().map(translate_message),
        is_new: target.is_new,
        backend: target.backend,
        fields,
        advanced_fields,
        report,
    };
    Ok(render_with_status(&page, error.as_ref()))
}
