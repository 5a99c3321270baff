//! Admin console tests, run against real servers with handwritten HTTP requests and a real browser.
//!
//! Coverage of known attacks, numbered as in the project's attack list:
//!
//! - 197, request smuggling: `login::ambiguous_http_requests_are_rejected`. A bare LF is accepted as a line terminator,
//!   which RFC 9112 §2.2 allows; requests are never forwarded.
//! - 198, CRLF header injection: `spoofing::response_headers_cannot_be_injected`,
//!   `login::login_redirects_stay_within_console`.
//! - 199, path normalization bypasses: `matrix::path_variants_cannot_bypass_login`.
//! - 200, missing access checks: `matrix`.
//! - 201, repeated or concurrent setup: `setup`.
//! - 202, unexpected methods and method overrides:
//!   `login::other_http_methods_are_rejected_and_overrides_ignored`.
//! - 203, state changes through GET: `spoofing::following_every_link_changes_nothing`,
//!   `login::get_requests_change_nothing`.
//! - 204, CSRF: `login::forged_forms_are_rejected`, `login::login_form_from_another_browser_is_rejected`.
//! - 205 and 206, stored and reflected XSS: `corpus`, `stored_markup` (in a browser), `logs` (in log lines),
//!   `foreign_scripts` (through BOSH and uploads).
//! - 207, SQL injection on each database: `corpus::injections_have_no_effect_on_…`.
//! - 208 and 209, HTTP/2 floods: HTTP/2 is not supported, see `login::ambiguous_http_requests_are_rejected`.
//! - 210, slow headers, slow bodies and oversized bodies: the `http` tests,
//!   `login::ambiguous_http_requests_are_rejected`.
//! - 211, session fixation and stale or copied sessions:
//!   `login::login_issues_new_token_and_logout_invalidates_it`,
//!   `login::role_loss_or_password_change_revokes_login`, the `ops` tests.
//! - 212, cookie theft and TLS downgrade: `login::login_cookie_is_http_only_and_same_site`, `wizard`, the `console`
//!   crate's tests.
//! - 213, password guessing, including from spoofed IP addresses:
//!   `login::password_spraying_blocks_ip_address_for_console_only`,
//!   `spoofing::spoofed_ips_do_not_bypass_lockout`, the lockout tests in `auth`.
//! - 214, clickjacking: `login::login_cookie_is_http_only_and_same_site`,
//!   `spoofing::unknown_host_header_is_rejected`.
//! - 215, open redirects: `login::login_redirects_stay_within_console`.
//! - 216, mass assignment: `spoofing::unknown_form_fields_are_ignored`.
//! - 217, cross-host data access: `matrix::host_administrator_cannot_access_other_hosts`.
//! - 218, critical actions with a stolen login: `second_factor`,
//!   `matrix::only_critical_actions_require_reauthentication`, `audit`.
//! - 219, formula injection and secrets in exports: the export tests in `files`.
//! - 220, malicious import files: the `testkit_ops` tests (`portable`) and the CLI tests.
//! - 221, server-side request forgery: the server sends HTTP requests to services that administrators configure, such
//!   as the ACME CA, webhooks, hooks, HTTP and OIDC backends, and S3. A host administrator's webhooks and hooks are
//!   limited to public HTTPS URLs. See
//!   `api::integrations::hooks::host_administrator_cannot_reach_private_networks_or_message_bodies`,
//!   `api::integrations::events::console_shows_webhook_failure_and_resends_events` (redirects), `acme`,
//!   `files::urls_in_user_data_are_never_fetched`, `files::no_http_client_library_in_dependencies`.
//! - 222, uploads: the console's only upload form is the certificate import
//!   (`certificates::invalid_certificate_or_key_is_rejected_with_field_error`, `files::uploads_are_rejected`). User
//!   uploads are served from a different listener (the `http_server` tests). For downloads, see
//!   `files::assets_support_head_and_ignore_ranges`.

#![allow(clippy::unwrap_used, reason = "a failed step should abort the test")]

mod abuse;
mod accounts;
mod acme;
mod admission;
mod api;
mod audit;
mod auth_backends;
mod backups;
mod blocklist;
mod bosh;
mod browser;
mod certificates;
mod chat_client;
mod chromium;
mod clock;
mod cluster;
mod commands;
mod connection_failures;
mod corpus;
mod database;
mod deprecated_names;
mod devices;
mod every_page;
mod expired_login;
mod files;
mod first_chat;
mod fixture;
mod foreign_scripts;
mod groups;
mod health_warnings;
mod hosts;
mod import;
mod invitations;
mod invite_page;
mod jobs;
mod keyboard;
mod languages;
mod login;
mod logs;
mod manual;
mod matrix;
mod pages;
mod pictures;
mod pubsub;
mod recovery;
mod registrations;
mod reports;
mod room_archives;
mod rooms;
mod search;
mod second_factor;
mod secrets;
mod self_service;
mod sessions;
mod settings;
mod setup;
mod siege;
mod sign_on;
mod spoofing;
mod stored_markup;
mod test_ca;
mod traces;
mod uploads;
mod web_client;
mod wizard;
