//! Computes the `tls-exporter` channel binding (RFC 9266) for TLS 1.3 (RFC 8446 §7.5) and TLS 1.2 (RFC 5705).

use rustls::SupportedCipherSuite;
use rustls::crypto::tls13::OkmBlock;
use rustls::{Tls12CipherSuite, Tls13CipherSuite};

use super::exporter_key_log::Secret;

/// Exporter label (RFC 9266 §2). The context is present and empty.
const LABEL: &[u8] = b"EXPORTER-Channel-Binding";

/// Derives the channel binding data, which only the two endpoints know. Returns `None` for TLS 1.2 if `server_random`
/// is missing.
pub(super) fn binding(
    suite: SupportedCipherSuite,
    secret: &Secret,
    server_random: Option<&[u8; 32]>,
) -> Option<[u8; 32]> {
    match suite {
        SupportedCipherSuite::Tls13(suite) => export13(suite, &secret.block),
        SupportedCipherSuite::Tls12(suite) => Some(export12(suite, secret, server_random?)),
    }
}

fn export13(suite: &Tls13CipherSuite, secret: &OkmBlock) -> Option<[u8; 32]> {
    let empty_hash = suite.common.hash_provider.hash(&[]);
    let [length, label, context] = hkdf_label(empty_hash.as_ref().len(), LABEL, empty_hash.as_ref());
    let derived = suite
        .hkdf_provider
        .expander_for_okm(secret)
        .expand_block(&[&length, &label, &context]);

    let mut output = [0; 32];
    let [length, label, context] = hkdf_label(output.len(), b"exporter", empty_hash.as_ref());
    let expander = suite.hkdf_provider.expander_for_okm(&derived);
    expander.expand_slice(&[&length, &label, &context], &mut output).ok()?;
    Some(output)
}

/// Encodes an `HkdfLabel` (RFC 8446 §7.1) as the output length, followed by the length-prefixed label and context.
fn hkdf_label(length: usize, label: &[u8], context: &[u8]) -> [Vec<u8>; 3] {
    let length_prefix = |bytes: &[u8]| u8::try_from(bytes.len()).expect("labels and hashes are under 256 bytes");
    let length = u16::try_from(length)
        .expect("a hash is under 64 KiB")
        .to_be_bytes()
        .to_vec();
    let full = [b"tls13 ", label].concat();
    let label = [&[length_prefix(&full)], full.as_slice()].concat();
    let context = [&[length_prefix(context)], context].concat();
    [length, label, context]
}

fn export12(suite: &Tls12CipherSuite, secret: &Secret, server_random: &[u8; 32]) -> [u8; 32] {
    // RFC 5705 §4: both randoms, then the empty context with its two-byte length prefix.
    let seed = [&secret.client_random[..], server_random, &[0, 0]].concat();
    let mut output = [0; 32];
    suite
        .prf_provider
        .for_secret(&mut output, secret.block.as_ref(), LABEL, &seed);
    output
}

/// Extracts the server random from the `ServerHello`, which starts the server's first record.
pub(super) fn server_random(record: &[u8]) -> Option<[u8; 32]> {
    const HANDSHAKE: u8 = 22;
    const SERVER_HELLO: u8 = 2;
    // Record header (type, version, length), message header (type, length), version, random.
    let [HANDSHAKE, _, _, _, _, SERVER_HELLO, _, _, _, _, _, rest @ ..] = record else {
        return None;
    };
    rest.first_chunk().copied()
}
