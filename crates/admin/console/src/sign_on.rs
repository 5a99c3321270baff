//! Single sign-on (OpenID Connect), for the console and for the page for users. The browser keeps the attempt in a
//! cookie, so it may come back to any node.

use std::{net::IpAddr, time::Duration};

use askama::Template;
use axum::{
    extract::ConnectInfo,
    http::{StatusCode, request::Parts},
    response::{Redirect, Response},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ops::{
    Services,
    sources::{Attempt, SignedOn, SourceError},
};

use crate::{
    Channel, assets,
    cookies::{self, Cookie},
    error_page::{self, rendered},
    fields::{Fields, address},
    language::{filters, t, t1, translate_message},
    pages::login::safe_path,
};

/// Path that leads to a provider. It is a link, because the content security policy lets no form leave this site.
pub(crate) const PATH: &str = "/sign-on";
/// Path to which providers send the browser back.
pub(crate) const CALLBACK: &str = "/sign-on/callback";

/// Time for the login at the provider, in seconds.
const ATTEMPT_SECS: u32 = 1800;
/// Field of the query that marks the second request for the callback.
const REPEATED: &str = "repeated";

/// The link to a provider.
pub(crate) struct Link {
    pub(crate) label: String,
    pub(crate) url: String,
}

/// A listener at which people sign on.
pub(crate) struct Site<'a> {
    pub(crate) services: &'a Services,
    pub(crate) channel: Channel,
    /// Origin of the console. `None` for users: their origin is the public address of their host.
    pub(crate) origin: Option<String>,
}

/// Somebody who has come back from a provider.
pub(crate) struct Arrival {
    pub(crate) person: SignedOn,
    pub(crate) client: IpAddr,
    /// Name of the provider's source.
    pub(crate) source: String,
    /// Path of the page that the person wants.
    pub(crate) next: String,
}

/// Opens an address from this site. Only then does the browser send its cookies, which are `SameSite=Strict`.
#[derive(Template)]
#[template(path = "signed_on.html")]
struct ContinuePage {
    style: &'static str,
    icon: &'static str,
    url: String,
}

/// Links for administrators, to the providers of one host or of all. Each leads on to the path `next`.
pub(crate) fn console_links(services: &Services, host: Option<&str>, next: &str) -> Vec<Link> {
    let providers = services.sources.providers();
    let link = |provider: &ops::sources::ProviderName| {
        let is_ambiguous = host.is_none() && providers.iter().any(|other| other.host != provider.host);
        Link {
            label: if is_ambiguous {
                format!("{} ({})", provider.label, provider.host)
            } else {
                provider.label.clone()
            },
            url: address(
                PATH,
                &[("host", &provider.host), ("source", &provider.source), ("next", next)],
            ),
        }
    };
    providers
        .iter()
        .filter(|provider| host.is_none_or(|host| provider.host == host))
        .map(link)
        .collect()
}

/// Links for the users of a host. They go to its public address: the provider knows no other one.
pub(crate) fn user_links(services: &Services, host: &str, next: &str) -> Vec<Link> {
    let origin = services.chat_page.origin(host);
    let links = console_links(services, Some(host), next).into_iter();
    links
        .map(|link| Link {
            url: format!("{origin}{}", link.url),
            ..link
        })
        .collect()
}

impl Site<'_> {
    /// Sends the browser to the provider in `query`. An earlier login there counts for `max_age`.
    pub(crate) async fn begin(&self, query: &Fields, max_age: Option<Duration>) -> Response {
        let attempt = self.attempt(query, cookies::new_secret());
        match self
            .services
            .sources
            .begin_sign_on(&attempt, max_age.map(|age| age.as_secs()))
            .await
        {
            Ok(url) => {
                let kept = [
                    ("host", &*attempt.host),
                    ("source", &attempt.source),
                    ("secret", &attempt.secret),
                    ("next", safe_path(query.raw("next"))),
                ];
                let kept = URL_SAFE_NO_PAD.encode(address("", &kept).trim_start_matches('?'));
                let cookie = Cookie::SignOn.set(&format!("{kept}; Max-Age={ATTEMPT_SECS}"), self.channel);
                cookies::with(cookie, Redirect::to(&url))
            }
            Err(error) => refusal(&attempt, &error),
        }
    }

    /// Checks the request with which a browser has come back. The error is the response.
    pub(crate) async fn finish(&self, parts: &Parts) -> Result<Arrival, Response> {
        let kept = Cookie::SignOn
            .read(&parts.headers, self.channel)
            .and_then(|text| URL_SAFE_NO_PAD.decode(text).ok());
        let kept = kept
            .map(|bytes| Fields::parse(&bytes))
            .filter(|kept| !kept.raw("secret").is_empty());
        let query = parts.uri.query().unwrap_or_default();
        let Some((kept, &ConnectInfo(client))) = kept.zip(parts.extensions.get::<ConnectInfo<IpAddr>>()) else {
            return Err(without_cookie(query));
        };
        let attempt = self.attempt(&kept, kept.raw("secret").to_owned());
        match logins::finish_sign_on(self.services, &attempt, query, client).await {
            Ok(person) => Ok(Arrival {
                person,
                client,
                source: attempt.source,
                next: safe_path(kept.raw("next")).to_owned(),
            }),
            Err(error) => Err(refusal(&attempt, &error)),
        }
    }

    fn attempt(&self, fields: &Fields, secret: String) -> Attempt {
        let host = fields.get("host");
        let origin = self
            .origin
            .clone()
            .unwrap_or_else(|| self.services.chat_page.origin(&host));
        Attempt {
            redirect_uri: origin + CALLBACK,
            host,
            source: fields.get("source"),
            secret,
        }
    }
}

fn without_cookie(query: &str) -> Response {
    if Fields::parse(query.as_bytes()).is_set(REPEATED) {
        return error_page::bare(
            StatusCode::BAD_REQUEST,
            t("This login has expired, or has begun in another browser. Log in again."),
        );
    }
    rendered(&ContinuePage {
        style: assets::style(),
        icon: assets::icon(),
        url: format!("{CALLBACK}?{REPEATED}=yes&{query}"),
    })
}

fn refusal(Attempt { host, source, .. }: &Attempt, error: &SourceError) -> Response {
    match error {
        SourceError::Entry(_) => {
            tracing::info!(target: "sources", ?host, ?source, %error, "a single sign-on was refused");
            error_page::bare(
                StatusCode::FORBIDDEN,
                &t1("Login failed: {0}.", translate_message(error)),
            )
        }
        // Its text is for administrators. The log and the warnings of the console have it.
        SourceError::Failed(_) => {
            tracing::warn!(target: "sources", ?host, ?source, %error, "a single sign-on has failed");
            error_page::bare(
                StatusCode::BAD_GATEWAY,
                t(
                    "The login provider did not send a valid response. Try again later, or contact an \
                     administrator.",
                ),
            )
        }
    }
}
