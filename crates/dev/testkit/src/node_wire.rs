//! Byte snapshots of the node-to-node protocol, in `tests/wire/`.
//!
//! Samples are derived from a type's `Deserialize` implementation and cover every variant of every nested enum, so
//! adding, removing, reordering or retyping a variant or field always changes a snapshot.

mod sampler;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::snapshot;

/// Checks the snapshot of a request and its response. [`base::rpc::requests!`] generates the call.
pub fn check_request<R: base::rpc::Request>() {
    let text = format!("# request\n{}\n# response\n{}", render::<R>(), render::<R::Response>());
    check_text(&format!("rpc.{}", R::NAME), &text);
}

/// Checks the snapshot of a service's one-way messages. [`base::rpc::message!`] generates the call.
pub fn check_message<M: base::rpc::Message + Deserialize<'static>>() {
    check::<M>(&format!("message.{}", M::SERVICE));
}

/// Checks the snapshot of any other type that nodes exchange.
pub fn check<T: Serialize + Deserialize<'static>>(name: &str) {
    check_text(name, &render::<T>());
}

/// Checks the snapshot of a format that is not encoded by serde.
pub fn check_bytes(name: &str, bytes: &[u8]) {
    check_text(name, &format!("{}\n", HEXLOWER.encode(bytes)));
}

fn check_text(name: &str, text: &str) {
    snapshot::check(&format!("tests/wire/{name}.txt"), text);
}

/// Lists each sample with its bytes, and checks that they survive a round trip.
fn render<T: Serialize + Deserialize<'static>>() -> String {
    let mut text = String::new();
    for (description, sample) in sampler::samples::<T>() {
        // Leaked, because `T` may borrow from it.
        let bytes: &'static [u8] = base::rpc::to_vec(&sample).leak();
        let reencoded = base::rpc::decode::<T>(0, bytes).map(|decoded| base::rpc::to_vec(&decoded));
        assert_eq!(reencoded.as_deref(), Some(bytes), "round trip of {description}");

        text += &format!("{description}\n  [{}]\n", HEXLOWER.encode(bytes));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize, Deserialize)]
    enum Outer {
        Empty,
        Fields { small: u8, inner: Option<Inner> },
    }

    #[derive(Serialize, Deserialize)]
    enum Inner {
        Number(u64),
        Recursive(Vec<Outer>),
    }

    #[test]
    fn samples_cover_nested_and_recursive_variants() {
        let expected = [
            "Empty",
            "  [00]",
            "Fields(small: 200u8, inner: Some(Number(300u64)))",
            "  [01c80100ac02]",
            "Fields(small: 200u8, inner: Some(Recursive(List(Empty))))",
            "  [01c801010100]",
        ];
        assert_eq!(render::<Outer>().lines().collect::<Vec<_>>(), expected);
    }
}
