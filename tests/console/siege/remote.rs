//! Simulated remote servers, both honest and hostile.

use std::{
    fmt::Write as _,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use protocol::{
    stream::Frame,
    xep::dialback::{Dialback, Outcome},
};
use testkit::peer::{Peer, listener};
use tests::support::process::DOMAIN;
use tokio::time::sleep;

use super::{HONEST, JULIET, LAPTOP, ROOM, ROOMS, StanzaLog};

/// Number of subdomains each attacker authenticates.
const SUBDOMAINS: usize = 3;
/// Number of domains whose servers accept connections but never respond.
pub(super) const SILENT_DOMAINS: usize = 50;
/// Delay between attack rounds.
const PAUSE: Duration = Duration::from_millis(100);

const MUC: &str = "http://jabber.org/protocol/muc";

/// A remote server for one domain and its subdomains. Accepts every dialback key and every stanza.
pub(super) struct Remote {
    pub(super) domain: &'static str,
    address: SocketAddr,
    pub(super) received: StanzaLog,
}

impl Remote {
    pub(super) async fn start(domain: &'static str) -> Self {
        let (listener, address) = listener().await;
        let received = StanzaLog::default();
        let for_streams = received.clone();
        tokio::spawn(async move {
            loop {
                tokio::spawn(serve(Peer::accept(&listener).await, for_streams.clone()));
            }
        });
        Self {
            domain,
            address,
            received,
        }
    }

    /// Returns this server's entries for the `s2s.routes` property.
    pub(super) fn routes(&self) -> impl Iterator<Item = String> {
        let domains = self.subdomains().chain([self.domain.to_owned()]);
        domains.map(|domain| format!("{domain}={}", self.address))
    }

    fn subdomains(&self) -> impl Iterator<Item = String> {
        (0..SUBDOMAINS).map(|number| format!("n{number}.{}", self.domain))
    }

    /// Opens a stream from `127.0.{network}.0/24` and authenticates `domains` to both the host and its MUC service.
    pub(super) async fn connect(&self, network: u8, server: SocketAddr, domains: &[String]) -> Peer {
        let mut stream = Peer::connect_from([127, 0, network, 1], server).await;
        stream.open(&domains[0], DOMAIN).await;
        for (from, to) in domains.iter().flat_map(|from| [(from, DOMAIN), (from, ROOMS)]) {
            let claim = format!("<db:result from='{from}' to='{to}'>key</db:result>");
            stream.send(&claim).await;
            let response = stream.element().await;
            assert_eq!(response.get("type"), Some("valid"), "{}", response.to_xml());
        }
        stream
    }

    /// Attacks in the background until the server closes the stream, at which point the returned flag is set.
    pub(super) async fn attack(&self, network: u8, server: SocketAddr) -> Arc<Mutex<bool>> {
        let domains: Vec<String> = self.subdomains().collect();
        let mut stream = self.connect(network, server, &domains).await;
        let false_claims = claim_silent_domains(network, server).await;
        let has_ended = Arc::new(Mutex::new(false));
        let result = has_ended.clone();
        tokio::spawn(async move {
            for number in 0.. {
                stream.send(&round(number, &domains[number % SUBDOMAINS])).await;
                tokio::select! {
                    _ = stream.next() => break,
                    () = sleep(PAUSE) => {}
                }
            }
            *has_ended.lock().unwrap() = true;
            drop(false_claims);
        });
        result
    }
}

/// Serves one stream opened by the server under test.
async fn serve(mut stream: Peer, received: StanzaLog) {
    stream.respond_to_header().await;
    while let Ok(frame) = stream.next_without_timeout().await {
        let outcome = Outcome::Valid;
        let response = match frame {
            Frame::Stanza(stanza) => {
                received.add(&stanza.to_xml());
                continue;
            }
            Frame::Element(element) => match Dialback::parse(&element) {
                Some(Dialback::Claim { domains, .. }) => {
                    let domains = domains.reversed();
                    Dialback::ClaimResponse { domains, outcome }
                }
                Some(Dialback::Verify { domains, id, .. }) => {
                    let domains = domains.reversed();
                    Dialback::VerifyResponse { domains, id, outcome }
                }
                _ => continue,
            },
            _ => return,
        };
        stream.send(std::str::from_utf8(&response.to_xml()).unwrap()).await;
    }
}

/// Opens streams with dialback requests that the server can never verify.
async fn claim_silent_domains(network: u8, server: SocketAddr) -> Vec<Peer> {
    let mut streams = Vec::new();
    for _ in 0..6 {
        let mut stream = Peer::connect_from([127, 0, network, 2], server).await;
        stream.open("silent0.example", DOMAIN).await;
        let claim = |number| format!("<db:result from='silent{number}.example' to='{DOMAIN}'>key</db:result>");
        stream.send(&(0..SILENT_DOMAINS).map(claim).collect::<String>()).await;
        streams.push(stream);
    }
    streams
}

/// Builds one round of every attack, sent from fresh JIDs. Each stanza's `id` names its attack.
fn round(number: usize, domain: &str) -> String {
    let padding = |kilobytes: usize| format!("<x xmlns='urn:example'>{}</x>", "x".repeat(kilobytes * 1000));
    let eve = format!("eve{number}@{domain}/x");
    let long = "a".repeat(900);
    let invite = |to: String| format!("<invite to='{to}'><reason>Buy!</reason></invite>");
    let invitations: String = (0..SILENT_DOMAINS / 2)
        .flat_map(|other| [format!("u{other}@{HONEST}"), format!("u@silent{other}.example")])
        .map(invite)
        .collect();
    let mut xml = format!(
        "<presence id='enter' from='{eve}' to='{ROOM}/{number} of {domain}'><x xmlns='{MUC}'/></presence>\
         <message id='talk' from='{eve}' to='{ROOM}' type='groupchat'><body>Buy!</body>\
           <moderated xmlns='urn:xmpp:message-moderate:1' by='{ROOM}/owner'/></message>\
         <message id='pad' from='{eve}' to='{ROOM}' type='groupchat'>{}</message>\
         <message id='invite' from='{eve}' to='{ROOM}'><x xmlns='{MUC}#user'>{invitations}</x></message>\
         <message id='whisper' from='{eve}' to='{ROOM}/juliet' type='chat'><body>Psst</body></message>\
         <iq id='guess' from='{eve}' to='{ROOM}/nurse' type='get'>\
           <query xmlns='http://jabber.org/protocol/disco#info' node='nurse@{DOMAIN}'/></iq>\
         <iq id='register' from='{long}{eve}' to='{ROOM}' type='set'><query xmlns='jabber:iq:register'>\
           <x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'><value>{MUC}#register</value></field>\
           <field var='muc#register_roomnick'><value>{number}.{domain}</value></field></x></query></iq>\
         <message id='headline' from='{eve}' to='{LAPTOP}' type='headline'>{}</message>\
         <message id='retract' from='{eve}' to='{JULIET}' type='chat'>\
           <retract xmlns='urn:xmpp:message-retract:1' id='none'/><store xmlns='urn:xmpp:hints'/></message>\
         <message id='multicast' from='{eve}' to='{DOMAIN}'><body>Buy!</body>\
           <addresses xmlns='http://jabber.org/protocol/address'><address type='bcc' jid='nurse@{DOMAIN}'/></addresses>\
           </message>\
         <iq id='profile' from='{eve}' to='{JULIET}' type='get'><vCard xmlns='vcard-temp'/></iq>\
         <iq id='follow' from='{eve}' to='{JULIET}' type='set'><pubsub xmlns='http://jabber.org/protocol/pubsub'>\
           <subscribe node='poems' jid='{eve}'/></pubsub></iq>",
        padding(20),
        padding(200),
    );
    for other in 0..10 {
        let from = format!("eve{number}.{other}@{domain}");
        write!(
            xml,
            "<message id='store' from='{from}' to='{JULIET}' type='chat'><body>Buy!</body></message>\
             <presence id='ask' from='{from}' to='{JULIET}' type='subscribe'/>\
             <iq id='noise' from='{from}' to='{ROOM}' type='result'/>"
        )
        .unwrap();
    }
    xml
}
