//! Moderator use cases: kicks, voice and voice requests (XEP-0045 §7.13, §8.2–§8.6).

use protocol::Condition;

use crate::support::{
    CRONE, FIRST, HAG, ROOM, THIRD, WICCA, change_lists, configure, coven, done, groupchat, list, presence, present,
    read_list, says, send_expecting_error,
};

const PARTICIPANT: &str = "affiliation='none' role='participant'";
const VISITOR: &str = "affiliation='none' role='visitor'";

#[tokio::test]
async fn kicked_occupant_receives_reason_and_can_rejoin() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    let kick = "<item nick='thirdwitch' role='none'><reason>Avaunt, you cullion!</reason></item>";
    crone.sends(&change_lists(kick)).await;
    let kicked = |to: &str, jid: &str, codes: &[u16]| {
        let item = format!(
            "<item affiliation='none' role='none'{jid}><actor nick='firstwitch'/>\
             <reason>Avaunt, you cullion!</reason></item>"
        );
        presence(
            &format!("type='unavailable' from='{THIRD}' to='{to}'"),
            "",
            &item,
            codes,
        )
    };
    let with_jid = format!(" jid='{HAG}'");
    hag.receives(&kicked(HAG, &with_jid, &[110, 307]));
    wicca.receives(&kicked(WICCA, "", &[307]));
    crone.receives(&kicked(CRONE, &with_jid, &[307]));
    crone.receives(&done("change", CRONE));
    says(&mut hag, "<body>hi</body>").await;
    assert_eq!(crate::support::next_error_condition(&mut hag), Condition::NotAcceptable);
    hag.sends(&testkit::test_rooms::join(THIRD)).await;
    hag.receives(&present(FIRST, HAG, "affiliation='owner' role='moderator'", &[]));
}

#[tokio::test]
async fn kick_requires_moderator_with_sufficient_affiliation() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    let kick = |nick: &str| change_lists(&format!("<item nick='{nick}' role='none'/>"));
    assert_eq!(
        send_expecting_error(&mut hag, &kick("secondwitch")).await,
        Condition::Forbidden
    );
    crone
        .sends(&change_lists("<item nick='thirdwitch' role='moderator'/>"))
        .await;
    hag.skips();
    wicca.skips();
    assert_eq!(
        send_expecting_error(&mut hag, &kick("firstwitch")).await,
        Condition::NotAllowed
    );
    assert_eq!(
        send_expecting_error(&mut hag, &kick("nobody")).await,
        Condition::ItemNotFound
    );
    hag.sends(&kick("secondwitch")).await;
    let item = format!("<item affiliation='none' role='none' jid='{WICCA}'><actor nick='thirdwitch'/></item>");
    let header = format!("type='unavailable' from='{ROOM}/secondwitch' to='{HAG}'");
    hag.receives(&presence(&header, "", &item, &[307]));
}

#[tokio::test]
async fn voice_can_be_granted_and_revoked() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    crone.sends(&configure(&[("muc#roomconfig_moderatedroom", "1")])).await;
    wicca.skips();
    hag.skips();
    for (role, item) in [("visitor", VISITOR), ("participant", PARTICIPANT)] {
        crone
            .sends(&change_lists(&format!("<item nick='thirdwitch' role='{role}'/>")))
            .await;
        let with_actor = |item: &str| format!("<item {item}><actor nick='firstwitch'/></item>");
        wicca.receives(&presence(
            &format!("from='{THIRD}' to='{WICCA}'"),
            "",
            &with_actor(item),
            &[],
        ));
        let own = with_actor(&format!("{item} jid='{HAG}'"));
        hag.receives(&presence(&format!("from='{THIRD}' to='{HAG}'"), "", &own, &[110]));
    }
    crone.skips();
    let voices = format!(
        "<item nick='secondwitch' {PARTICIPANT} jid='{WICCA}'/><item nick='thirdwitch' {PARTICIPANT} jid='{HAG}'/>"
    );
    crone
        .requests(&read_list("role='participant'"), &list(CRONE, &voices))
        .await;
    assert_eq!(
        send_expecting_error(&mut hag, &read_list("role='participant'")).await,
        Condition::Forbidden
    );
}

#[tokio::test]
async fn admin_voice_cannot_be_revoked() {
    let (_server, mut crone, mut wicca, _hag) = coven().await;
    crone
        .sends(&change_lists("<item affiliation='admin' jid='wiccarocks@localhost'/>"))
        .await;
    crone.skips();
    wicca.skips();
    let mute = change_lists("<item nick='secondwitch' role='visitor'/>");
    assert_eq!(send_expecting_error(&mut crone, &mute).await, Condition::NotAllowed);
    let kick_owner = change_lists("<item nick='firstwitch' role='none'/>");
    assert_eq!(
        send_expecting_error(&mut wicca, &kick_owner).await,
        Condition::NotAllowed
    );
}

#[tokio::test]
async fn moderator_approves_voice_request() {
    let (server, mut crone, mut wicca, _hag) = coven().await;
    crone.sends(&configure(&[("muc#roomconfig_moderatedroom", "1")])).await;
    let guest = "guest@localhost/a";
    let mut client = server.occupant(guest, &format!("{ROOM}/guest")).await;
    crone.skips();
    wicca.skips();
    let form = |fields: &[(&str, &str)]| {
        let fields = fields.iter();
        let fields = fields.map(|(var, value)| format!("<field var='{var}'><value>{value}</value></field>"));
        let fields: String = fields.collect();
        format!(
            "<message to='{ROOM}'><x xmlns='jabber:x:data' type='submit'>\
             <field var='FORM_TYPE'><value>http://jabber.org/protocol/muc#request</value></field>{fields}</x></message>"
        )
    };
    let request = form(&[("muc#role", "participant")]);
    client.sends(&request).await;
    let question = crone.next_stanza().expect("an approval form").to_xml();
    for text in [
        guest,
        "var='muc#role' type='list-single'",
        "muc#roomnick",
        "muc#request_allow",
    ] {
        assert!(question.contains(text), "{text} in {question}");
    }
    wicca.receives_nothing();
    assert_eq!(
        send_expecting_error(&mut client, &request).await,
        Condition::PolicyViolation
    );
    let decision = form(&[
        ("muc#role", "participant"),
        ("muc#jid", guest),
        ("muc#roomnick", "guest"),
        ("muc#request_allow", "true"),
    ]);
    assert_eq!(send_expecting_error(&mut client, &decision).await, Condition::Forbidden);
    crone.sends(&decision).await;
    let item = format!("<item {PARTICIPANT} jid='{guest}'><actor nick='firstwitch'/></item>");
    client.receives(&presence(
        &format!("from='{ROOM}/guest' to='{guest}'"),
        "",
        &item,
        &[110],
    ));
    wicca.skips();
    says(&mut client, "<body>hi</body>").await;
    wicca.receives(&groupchat(&format!("{ROOM}/guest"), WICCA, "<body>hi</body>"));
}

#[tokio::test]
async fn voice_approval_can_identify_visitor_by_jid() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    crone
        .sends(&change_lists("<item nick='thirdwitch' role='visitor'/>"))
        .await;
    wicca.skips();
    hag.skips();
    let allow = |visitor: &str| {
        format!(
            "<message to='{ROOM}'><x xmlns='jabber:x:data' type='submit'>\
             <field var='FORM_TYPE'><value>http://jabber.org/protocol/muc#request</value></field>\
             <field var='muc#jid'><value>{visitor}</value></field>\
             <field var='muc#request_allow'><value>1</value></field></x></message>"
        )
    };
    // A participant cannot use the form to probe who is in the room.
    for guess in [HAG, "hecate@localhost/broom"] {
        assert_eq!(
            send_expecting_error(&mut wicca, &allow(guess)).await,
            Condition::Forbidden
        );
    }
    crone.sends(&allow(HAG)).await;
    let item = "<item affiliation='none' role='participant'><actor nick='firstwitch'/></item>";
    wicca.receives(&presence(&format!("from='{THIRD}' to='{WICCA}'"), "", item, &[]));
}

testkit::across_nodes![
    kicked_occupant_receives_reason_and_can_rejoin,
    kick_requires_moderator_with_sufficient_affiliation,
    voice_can_be_granted_and_revoked,
    admin_voice_cannot_be_revoked,
    moderator_approves_voice_request,
    voice_approval_can_identify_visitor_by_jid,
];
