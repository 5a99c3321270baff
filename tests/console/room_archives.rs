//! Configuring room archiving from chat apps and from the admin interfaces.

use anyhow::{Context as _, Result, anyhow, ensure};
use protocol::{
    Element, ns,
    xep::data_forms::{Field, FieldKind, Form, FormKind},
};
use serde_json::json;
use testkit::{
    client::{Client, Connect},
    test_rooms::join,
};
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::{
    browser::Browser,
    fixture::{Fixture, PASSWORD, home},
};

const ARCHIVE: &str = "muc#roomconfig_enablearchiving";
const OPENFIRE_SECRET: &str = "a-long-shared-secret-for-the-api";
const MESSAGES: usize = 40;

/// The options that each app sets when it creates a group, according to its source code.
const APPS: [(&str, &str); 3] = [
    (
        "conversations",
        "muc#roomconfig_persistentroom=1 muc#roomconfig_membersonly=1 muc#roomconfig_publicroom=0
         muc#roomconfig_whois=anyone muc#roomconfig_changesubject=0 muc#roomconfig_allowinvites=0
         muc#roomconfig_enablearchiving=1 mam=1 muc#roomconfig_mam=1 muc#roomconfig_enablelogging=0",
    ),
    (
        "gajim",
        "muc#roomconfig_allowinvites=1 muc#roomconfig_allowpm=anyone muc#roomconfig_changesubject=0
         muc#roomconfig_enablelogging=0 muc#roomconfig_membersonly=1 muc#roomconfig_moderatedroom=0
         muc#roomconfig_passwordprotectedroom=0 muc#roomconfig_persistentroom=1 muc#roomconfig_publicroom=0
         muc#roomconfig_whois=moderators allow_voice_requests=0 public_list=0 mam=1 muc#roomconfig_enablearchiving=1
         {http://prosody.im/protocol/muc}roomconfig_allowmemberinvites=0",
    ),
    (
        "monal",
        "muc#roomconfig_persistentroom=1 muc#roomconfig_membersonly=1 muc#roomconfig_whois=anyone
         muc#roomconfig_enablelogging=0 muc#roomconfig_changesubject=0 muc#roomconfig_allowinvites=0
         muc#roomconfig_getmemberlist=participant muc#roomconfig_publicroom=0 muc#roomconfig_moderatedroom=0
         muc#maxhistoryfetch=0",
    ),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offline_member_gets_full_history_of_app_created_group() -> Result<()> {
    let fixture = block_in_place(|| Fixture::start_with("HEARTH_PROPERTIES__MUC__USER_RATE_PER_SECOND", "1000"))?;
    let mut alice = log_in(&fixture, "alice").await?;
    let mut rooms = Vec::new();
    for (app, options) in APPS {
        // Some versions only set fields that the form offers, while others submit every option.
        for adds_fields in [false, true] {
            let room = format!("{app}-{adds_fields}@conference.{DOMAIN}");
            create_group(&mut alice, &room, options, adds_fields).await?;
            for number in 0..MESSAGES {
                let body = format!("<body>{room} {number}</body>");
                alice
                    .send(format!("<message type='groupchat' to='{room}'>{body}</message>"))
                    .await;
                alice.receive(|stanza| stanza.to_xml().contains(&body)).await;
            }
            rooms.push(room);
        }
    }

    let mut bob = log_in(&fixture, "bob").await?;
    let mut counts = Vec::new();
    for room in &rooms {
        let query = format!(
            "<query xmlns='{}'><set xmlns='{}'><max>50</max></set></query>",
            ns::MAM,
            ns::RSM
        );
        bob.send_iq("set", Some(room), &query).await;
        let results: String = bob.receive_all().await.iter().map(Element::to_xml).collect();
        let found = (0..MESSAGES).filter(|number| results.contains(&format!("<body>{room} {number}</body>")));
        counts.push((room, found.count()));
    }
    ensure!(counts.iter().all(|(_, count)| *count == MESSAGES), "{counts:?}");
    Ok(())
}

#[derive(Debug, Clone, Copy)]
enum Interface {
    Cli,
    Rest,
    Console,
    OpenfireRest,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admins_can_find_unarchived_rooms_and_enable_archiving() -> Result<()> {
    let home = home()?
        .with("HEARTH_PROPERTIES__MUC__DEFAULT_ARCHIVED", "false")
        .with("HEARTH_PROPERTIES__OPENFIRE_API__ENABLED", "true")
        .with("HEARTH_PROPERTIES__OPENFIRE_API__SECRET", OPENFIRE_SECRET);
    let fixture = block_in_place(|| Fixture::from_home(home, None))?;
    let mut console = block_in_place(|| fixture.logged_in("owner"));
    let api = block_in_place(|| fixture.api_client("owner", &["owner"]));
    let room = format!("garden@conference.{DOMAIN}");
    let mut alice = log_in(&fixture, "alice").await?;
    create_group(&mut alice, &room, "muc#roomconfig_persistentroom=1", false).await?;

    let expect_listed = |console: &mut Browser, is_listed: bool| {
        for list in [
            fixture.hearth(&["room", "list", "--without-archive"])?,
            fixture.hearth(&["room", "list", "--without-archive", "--sort", "occupants"])?,
            api.get("/rooms?without_archive=true").json().to_string(),
            console.get("/rooms?archive=off").body,
        ] {
            ensure!(list.contains("garden") == is_listed, "{list}");
        }
        Ok(())
    };
    let is_notice = |stanza: &Element| stanza.to_xml().contains("code='104'");
    for interface in [
        Interface::Cli,
        Interface::Rest,
        Interface::Console,
        Interface::OpenfireRest,
    ] {
        // Consume the notification for the configuration change that left archiving disabled.
        alice.receive(is_notice).await;
        block_in_place(|| {
            expect_listed(&mut console, true)?;
            let settings = format!("/rooms/{room}/settings");
            match interface {
                Interface::Cli => {
                    fixture.hearth(&["room", "set", &room, &format!("{ARCHIVE}=1")])?;
                }
                Interface::Rest => {
                    api.put(&settings, &json!({ "settings": { ARCHIVE: ["1"] } })).is(200);
                }
                Interface::Console => {
                    let before = format!("was:{ARCHIVE}");
                    console.post("/", &settings, &[(&before, "0"), (ARCHIVE, "yes")]);
                }
                Interface::OpenfireRest => {
                    let headers = [("Authorization", OPENFIRE_SECRET), ("Content-Type", "application/json")];
                    let body = json!({ "roomName": "garden", "logEnabled": true }).to_string();
                    let path = "/plugins/restapi/v1/chatrooms/garden";
                    fixture.anonymous().send("PUT", path, &headers, &body).says(200, "");
                }
            }
            expect_listed(&mut console, false).with_context(|| format!("{interface:?}"))
        })?;
        alice.receive(is_notice).await;
        request(&mut alice, &room, "<query xmlns='urn:xmpp:mam:2'/>").await?;
        block_in_place(|| fixture.hearth(&["room", "set", &room, "mam=0"]))?;
    }

    let old_name = block_in_place(|| fixture.hearth(&["room", "set", &room, "muc#roomconfig_enablelogging=0"]));
    let error = old_name.err().context("the old name must not be ignored silently")?;
    ensure!(format!("{error:#}").contains(ARCHIVE), "{error:#}");
    Ok(())
}

async fn log_in(fixture: &Fixture, name: &str) -> Result<Client> {
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let stream = connect.log_in(&format!("{name}@{DOMAIN}").parse()?, PASSWORD).await;
    let stream = stream.map_err(|error| anyhow!("{error:?}"))?;
    stream.bind("phone").await.map_err(|error| anyhow!("{error:?}"))
}

/// Creates a room, submits its full configuration form with the `name=value` options applied, and makes Bob a member.
async fn create_group(owner: &mut Client, room: &str, options: &str, adds_fields: bool) -> Result<()> {
    owner.send(join(&format!("{room}/owner"))).await;
    let query = Element::new("query", ns::MUC_OWNER);
    let response = owner.send_iq("get", Some(room), &query.to_xml()).await;
    let offered = response.find("query", ns::MUC_OWNER).and_then(Form::find_in);

    let mut form = Form::new(FormKind::Submit);
    form.fields = offered.context("missing configuration form")?.fields;
    for option in options.split_whitespace() {
        let (name, value) = option.split_once('=').context("name=value")?;
        if adds_fields || form.find(name).is_some() {
            form.fields.retain(|field| field.var.as_deref() != Some(name));
            form.fields.push(Field::new(name, FieldKind::TextSingle).value(value));
        }
    }
    request(owner, room, &query.child(form.to_element()).to_xml()).await?;

    let member = format!(
        "<query xmlns='{}'><item affiliation='member' jid='bob@{DOMAIN}'/></query>",
        ns::MUC_ADMIN
    );
    request(owner, room, &member).await
}

async fn request(client: &mut Client, room: &str, payload: &str) -> Result<()> {
    let response = client.send_iq("set", Some(room), payload).await;
    ensure!(response.get("type") == Some("result"), "{}", response.to_xml());
    Ok(())
}
