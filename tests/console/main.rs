//! The console, tested on real servers with hand-written requests and with a real browser.
//!
//! Tests for known attacks, by their numbers in the project's list:
//!
//! | number | attack | tests |
//! |---|---|---|
//! | 197 | ambiguous requests | `login::ambiguous_http_requests_are_refused`; a lone LF ends a line here (RFC 9112 §2.2
//! allows it, and nothing is forwarded) |
//! | 198 | CRLF injection into headers | `spoofing::response_headers_cannot_be_injected`,
//! `login::redirects_after_login_stay_within_the_console` |
//! | 199 | spellings of paths | `matrix::no_spelling_of_a_path_bypasses_the_login` |
//! | 200 | missing access checks | `matrix` |
//! | 201 | repeated and concurrent setup | `setup` |
//! | 202 | other methods, overrides | `login::other_http_methods_are_refused_and_method_overrides_ignored` |
//! | 203 | changes by GET | `spoofing::following_every_link_changes_nothing`, `login::get_requests_change_nothing` |
//! | 204 | CSRF | `login::forged_forms_are_refused`, `login::a_login_form_of_another_browser_is_refused` |
//! | 205, 206 | stored and reflected XSS | `corpus`; in a browser: `stored_markup`; in log lines: `logs`;
//! by BOSH and uploaded files: `foreign_scripts` |
//! | 207 | SQL injection, on each database | `corpus::injections_have_no_effect_on_…` |
//! | 208, 209 | floods of HTTP/2 | HTTP/2 is not supported: `login::ambiguous_http_requests_are_refused` |
//! | 210 | slow headers and bodies, large bodies | the tests of `http`; `login::ambiguous_http_requests_are_refused` |
//! | 211 | fixed, stale and copied sessions | `login::every_login_gets_a_new_token_and_logout_invalidates_it`,
//! `login::losing_the_role_or_changing_the_password_ends_the_login`, the tests of `ops` |
//! | 212 | cookie theft, TLS downgrade | `login::the_login_cookie_is_http_only_and_same_site`, `wizard`, the tests of
//! `console` |
//! | 213 | password guessing, with spoofed addresses |
//! `login::failed_logins_to_many_accounts_block_the_address_for_the_console_only`,
//! `spoofing::spoofed_addresses_do_not_allow_more_guesses`, the lockout tests of `auth` |
//! | 214 | clickjacking | `login::the_login_cookie_is_http_only_and_same_site`,
//! `spoofing::requests_with_a_foreign_host_name_are_refused` |
//! | 215 | open redirects | `login::redirects_after_login_stay_within_the_console` |
//! | 216 | additional form fields | `spoofing::unknown_form_fields_are_ignored` |
//! | 217 | access to data of other hosts | `matrix::an_administrator_of_one_host_has_no_access_to_another` |
//! | 218 | critical actions with a stolen login | `second_factor`,
//! `matrix::critical_actions_require_the_password_again_and_others_do_not`, `audit` |
//! | 219 | formula injection and secrets in exports | `files::no_cell_of_a_csv_export_…`,
//! `files::a_long_export_is_complete_…`, `files::an_exported_account_…` |
//! | 220 | hostile import files | the tests of `testkit_ops` (`portable`) and of the command line |
//! | 221 | server-side request forgery | The server only connects to the ACME authority that an owner sets, by HTTPS
//! and without following redirects: `acme`, `files::urls_in_user_data_are_never_fetched`,
//! `files::no_http_client_library_is_a_dependency` |
//! | 222 | uploads | the console takes none: `files::uploads_are_refused`; those of users are not at its address: the tests
//! of `http_server`; downloads: `files::assets_support_head_and_ignore_ranges` |

#![allow(clippy::unwrap_used, reason = "a failed step ends the test")]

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
