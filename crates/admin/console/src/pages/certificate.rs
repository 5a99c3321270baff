//! `/certificates/host/{host}`: a host's certificate, with forms for replacing it.

use askama::Template;
use certificates::{CreateSelfSigned, ReadCertificates, RequestCertificate, ShowAcme};
use i18n::text;
use jiff::Timestamp;
use ops::{
    Operation as _, OpsError,
    certificates::{CertificateSource, KeyAlgorithm},
};

use super::certificates::{Row, SelectedNode};
use crate::{
    error_page::render_with_status,
    fields::encode_segment,
    format,
    frame::PageLayout,
    language::{Label, filters, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/certificates/host/{host}", ReadCertificates::PERMISSION, page),
        Route::post(
            "/certificates/host/{host}/self-signed",
            CreateSelfSigned::PERMISSION,
            create_self_signed,
        ),
        Route::post(
            "/certificates/host/{host}/request",
            RequestCertificate::PERMISSION,
            create_csr,
        ),
    ]
}

#[derive(Template)]
#[template(path = "certificate.html")]
struct Page {
    layout: PageLayout,
    selected_node: SelectedNode,
    row: Row,
    /// The configuration key that specifies the certificate file, if any.
    configured_by: Option<String>,
    /// Additional names, as entered in the certificate signing request (CSR) form.
    names: String,
    /// The key algorithm selected in the CSR form.
    key: String,
    /// The CSR form's subject fields.
    subject_fields: Vec<SubjectField>,
    names_error: Option<String>,
    error: Option<String>,
}

/// A form field for one attribute of the CSR's subject.
struct SubjectField {
    name: &'static str,
    label: Label,
    value: String,
    error: Option<String>,
}

const SUBJECT_FIELDS: [(&str, Label); 5] = [
    ("organization", Label("Organization")),
    ("unit", Label("Organizational unit")),
    ("city", Label("City")),
    ("state", Label("State or province")),
    ("country", Label("Country code (two capital letters)")),
];

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

/// Replaces the host's certificate with a new self-signed one.
async fn create_self_signed(request: PageRequest) -> PageResult {
    let selected_node = SelectedNode::find(&request).await?;
    if !request.form.is_set("sure") {
        let message = text!("check the box to confirm that the current certificate should be replaced");
        let error = OpsError::Rejected(message);
        return show(&request, Some(error)).await;
    }
    match request
        .call(CreateSelfSigned {
            host: request.param("host").to_owned(),
            node: selected_node.node,
        })
        .await
    {
        Ok(_) => Ok(request.redirect_with_notice(
            &selected_node.link("/certificates"),
            Label("The certificate was installed and applies to new connections."),
        )),
        Err(error) => show(&request, Some(error)).await,
    }
}

/// Creates a CSR and redirects to the page that displays it.
async fn create_csr(request: PageRequest) -> PageResult {
    let selected_node = SelectedNode::find(&request).await?;
    let form = &request.form;
    let names = form.raw("names").split([',', ' ', '\r', '\n', '\t']);
    let params = RequestCertificate {
        node: selected_node.node,
        host: request.param("host").to_owned(),
        names: names.filter(|name| !name.is_empty()).map(str::to_owned).collect(),
        no_services: false,
        key: match form.raw("key") {
            "ecdsa-p384" => KeyAlgorithm::EcdsaP384,
            "rsa-3072" => KeyAlgorithm::Rsa3072,
            _ => KeyAlgorithm::EcdsaP256,
        },
        organization: form.get("organization"),
        unit: form.get("unit"),
        city: form.get("city"),
        state: form.get("state"),
        country: form.get("country"),
    };
    match request.call(params).await {
        Ok(_) => Ok(request.redirect_with_notice(
            &selected_node.link(&path(&request)),
            Label("The signing request was created and is shown below. Its private key stays on the server."),
        )),
        Err(error) => show(&request, Some(error)).await,
    }
}

fn path(request: &PageRequest) -> String {
    format!("/certificates/host/{}", encode_segment(request.param("host")))
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let selected_node = SelectedNode::find(request).await?;
    let hosts = request
        .call(ReadCertificates {
            node: selected_node.node,
        })
        .await?;
    let acme = request.call(ShowAcme {}).await?;
    let name = request.param("host");
    let host_names: Vec<String> = hosts.iter().map(|info| info.host.clone()).collect();
    let Some(info) = hosts.into_iter().find(|info| info.host == name) else {
        let error = OpsError::HostNotFound {
            domain: name.to_owned(),
            hosts: host_names.join(", "),
        };
        return Err(error.into());
    };

    let field_error = |field: &str| match &failure {
        Some(OpsError::Certificate(rejection)) if rejection.field == field => {
            Some(translate_message(&rejection.reason))
        }
        _ => None,
    };
    let subject_fields: Vec<SubjectField> = SUBJECT_FIELDS
        .into_iter()
        .map(|(name, label)| SubjectField {
            name,
            label,
            value: request.form.get(name),
            error: field_error(name),
        })
        .collect();
    let names_error = field_error("names");
    let has_field_error = names_error.is_some() || subject_fields.iter().any(|part| part.error.is_some());

    let page = Page {
        layout: request.layout(&info.host).await,
        configured_by: match &info.source {
            CertificateSource::Configuration(config_key) if !info.chain.is_empty() => Some(config_key.clone()),
            _ => None,
        },
        row: Row::new(info, &selected_node, Timestamp::now()).with_acme_status(&acme),
        names: request.form.raw("names").to_owned(),
        key: request.form.get("key"),
        subject_fields,
        names_error,
        error: if has_field_error {
            None
        } else {
            failure.as_ref().map(translate_message)
        },
        selected_node,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
