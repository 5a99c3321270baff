//! Client-side SCRAM helpers shared by the SASL and SASL2 stories.

use protocol::{
    Element,
    sasl::{
        ChannelBinding, payload,
        scram::{Client, Hash},
    },
};
use testkit::wire::Wire;

/// Creates a SCRAM client for `mechanism`, using channel binding for the `-PLUS` variants.
pub(crate) fn client(mechanism: &str, user: &str, wire: &Wire) -> Client {
    let hash = if mechanism.starts_with("SCRAM-SHA-256") {
        Hash::Sha256
    } else {
        Hash::Sha1
    };
    let scram = Client::new(hash, user, "fyko+d2lbbFgONRv9qkxdawL");
    match wire.tls_exporter() {
        Some(exporter) if mechanism.ends_with("-PLUS") => {
            scram.with_channel_binding(ChannelBinding::TlsExporter, &exporter)
        }
        _ => scram,
    }
}

/// Responds to the next challenge and returns the expected server proof, or `Err` with whatever arrived instead of a
/// challenge.
pub(crate) async fn respond(wire: &mut Wire, ns: &str, scram: &Client, password: &str) -> Result<String, Element> {
    let challenge = wire.element().await;
    if !challenge.is("challenge", ns) {
        return Err(challenge);
    }
    let (response, proof) = scram
        .respond(&text(&challenge), password)
        .expect("the challenge is valid");
    let response = payload::encode(response.as_bytes());
    wire.send(format!("<response xmlns='{ns}'>{response}</response>")).await;
    Ok(proof)
}

/// Decodes an element's Base64 content as UTF-8.
pub(crate) fn text(element: &Element) -> String {
    let bytes = bytes(element);
    String::from_utf8(bytes).expect("SCRAM messages should be UTF-8")
}

/// Decodes an element's Base64 content.
pub(crate) fn bytes(element: &Element) -> Vec<u8> {
    let decoded = payload::decode(&element.own_text()).expect("SASL data is base64");
    decoded.unwrap_or_default()
}
