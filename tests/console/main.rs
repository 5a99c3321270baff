//! Admin console tests, run against real servers with handwritten HTTP requests and a real browser.
//!
//! Coverage of known attacks, numbered as in the project's attack list:
//!
//! - 197, request smuggling: `login::ambiguous_http_requests_are_refused`. A bare LF is accepted as a line terminator,
//!   which RFC 9112 §2.2 allows; requests are never forwarded.
//! - 198, CRLF header injection: `spoofing::response_headers_cannot_be_injected`,
//!   `login::redirects_after_login_stay_within_the_console`.
//! - 199, path normalization bypasses: `matrix::no_spelling_of_a_path_bypasses_the_login`.
//! - 200, missing access checks: `matrix`.
//! - 201, repeated or concurrent setup: `setup`.
//! - 202, unexpected methods and method overrides:
//!   `login::other_http_methods_are_refused_and_method_overrides_ignored`.
//! - 203, state changes through GET: `spoofing::following_every_link_changes_nothing`,
//!   `login::get_requests_change_nothing`.
//! - 204, CSRF: `login::forged_forms_are_refused`, `login::a_login_form_of_another_browser_is_refused`.
//! - 205 and 206, stored and reflected XSS: `corpus`, `stored_markup` (in a browser), `logs` (in log lines),
//!   `foreign_scripts` (through BOSH and uploads).
//! - 207, SQL injection on each database: `corpus::injections_have_no_effect_on_…`.
//! - 208 and 209, HTTP/2 floods: HTTP/2 is not supported, see `login::ambiguous_http_requests_are_refused`.
//! - 210, slow headers, slow bodies and oversized bodies: the `http` tests,
//!   `login::ambiguous_http_requests_are_refused`.
//! - 211, session fixation and stale or copied sessions:
//!   `login::every_login_gets_a_new_token_and_logout_invalidates_it`,
//!   `login::losing_the_role_or_changing_the_password_ends_the_login`, the `ops` tests.
//! - 212, cookie theft and TLS downgrade: `login::the_login_cookie_is_http_only_and_same_site`, `wizard`, the `console`
//!   crate's tests.
//! - 213, password guessing, including from spoofed IP addresses:
//!   `login::failed_logins_to_many_accounts_block_the_address_for_the_console_only`,
//!   `spoofing::spoofed_addresses_do_not_allow_more_guesses`, the lockout tests in `auth`.
//! - 214, clickjacking: `login::the_login_cookie_is_http_only_and_same_site`,
//!   `spoofing::requests_with_a_foreign_host_name_are_refused`.
//! - 215, open redirects: `login::redirects_after_login_stay_within_the_console`.
//! - 216, mass assignment: `spoofing::unknown_form_fields_are_ignored`.
//! - 217, cross-host data access: `matrix::an_administrator_of_one_host_has_no_access_to_another`.
//! - 218, critical actions with a stolen login: `second_factor`,
//!   `matrix::critical_actions_require_the_password_again_and_others_do_not`, `audit`.
//! - 219, formula injection and secrets in exports: the export tests in `files`.
//! - 220, malicious import files: the `testkit_ops` tests (`portable`) and the CLI tests.
//! - 221, server-side request forgery: the server connects only to the ACME CA that an owner configures, over HTTPS and
//!   without following redirects. See `acme`, `files::urls_in_user_data_are_never_fetched`,
//!   `files::no_http_client_library_is_a_dependency`.
//! - 222, uploads: the console accepts none (`files::uploads_are_refused`), and user uploads are served from a
//!   different listener (the `http_server` tests). For downloads, see `files::assets_support_head_and_ignore_ranges`.

#![allow(clippy::unwrap_used, reason = "a failed step should abort the test")]

mod abuse;
mod accounts;
mod acme;
mod admission;
mod api;
mod audit;
mod authority;
mod backups;
mod blocklist;
mod bosh;
mod browser;
mod certificates;
mod chat_client;
mod chat_page;
mod chromium;
mod clock;
mod cluster;
mod commands;
mod corpus;
mod database;
mod deprecated_names;
mod devices;
mod ended_login;
mod every_page;
mod files;
mod first_chat;
mod fixture;
mod foreign_scripts;
mod groups;
mod health_warnings;
mod hosts;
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
mod published;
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
mod sources;
mod spoofing;
mod stored_markup;
mod traces;
mod uploads;
mod wizard;
