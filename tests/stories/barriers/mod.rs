//! Tests every message shape against every content barrier, for both local and remote senders.

#![expect(clippy::unwrap_used, reason = "tests should panic on failure")]

/// Lists the variants of an enum. Omitting one fails to compile.
macro_rules! variants {
    ($name:ident: $($variant:ident),+) => {{
        let _exhaustive = |value: $name| match value {
            $($name::$variant)|+ => (),
        };
        [$($name::$variant),+]
    }};
}

mod last_items;
mod legitimate;
mod shapes;
mod world;

use router::ContentBarrier;
use shapes::{Indirect, Payload, Shape};
use world::World;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    Local,
    Remote,
}

/// Declares the test matrix columns for each [`ContentBarrier`], with one test per column. Omitting a barrier fails to
/// compile.
macro_rules! barriers {
    ($($($product:ident)|+ { $($variant:ident => $test:ident,)+ })+) => {
        const _: fn(ContentBarrier) = |barrier| match barrier {
            $($(ContentBarrier::$product)|+)|+ => (),
        };

        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        enum Barrier {
            $($($variant,)+)+
        }

        $($(
            #[tokio::test]
            async fn $test() {
                Box::pin(check_column(Barrier::$variant)).await;
            }
        )+)+
    };
}

barriers! {
    Policy {
        PairRule => no_shape_evades_pair_rule,
        WordRule => no_shape_evades_word_rule,
        LinkRule => no_shape_evades_link_rule,
        MaskRule => no_shape_evades_masking,
        PairHook => no_shape_evades_pair_hook,
    }
    StrangerRate | NewAccountQuota {
        SpamLimit => no_shape_evades_spam_limit,
    }
    StrangerPolicy {
        StrangerRejection => no_shape_evades_stranger_rejection,
    }
    Compliance {
        Compliance => no_shape_evades_compliance_archive,
    }
}

/// The observed result of trying to get text to the recipient.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Stopped,
    Delivered,
    DeliveredAndRecorded,
}

async fn check_column(barrier: Barrier) {
    let mut mismatches = Vec::new();
    for origin in variants!(Origin: Local, Remote) {
        let mut world = World::open(origin).await;
        for barrier in [None, Some(barrier)] {
            if let Some(barrier) = barrier {
                world.enable_barrier(barrier).await;
            }
            for shape in Shape::all() {
                let expected = expected(shape, origin, barrier);
                let actual = world.attempt(shape).await;
                if actual != expected {
                    mismatches.push(format!(
                        "{origin:?} {shape:?}, barrier {barrier:?}: expected {expected:?}, got {actual:?}"
                    ));
                }
            }
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

/// Returns the expected outcome for one matrix cell. A `barrier` of `None` is the control case.
fn expected(shape: Shape, origin: Origin, barrier: Option<Barrier>) -> Outcome {
    // These forgeries are stripped whatever the configuration.
    if let (Shape::Direct(_, Payload::Carbon), _)
    | (Shape::Direct(_, Payload::MamResult) | Shape::ArchiveResponse(..), Origin::Local) = (shape, origin)
    {
        return Outcome::Stopped;
    }
    let is_published = match shape {
        Shape::Direct(..)
        | Shape::ArchiveResponse(..)
        | Shape::Indirect(
            Indirect::ErrorText
            | Indirect::SubscriptionStatus
            | Indirect::WithdrawalStatus
            | Indirect::RoomPrivateMessage
            | Indirect::RoomInvitation
            | Indirect::RoomDecline,
        ) => false,
        Shape::Indirect(Indirect::PubsubItem | Indirect::PubsubLastItem) => true,
    };
    match barrier {
        None => Outcome::Delivered,
        // The PubSub node's local owner chose the recipients, and PubSub has its own rate limit for remote publishers.
        Some(Barrier::SpamLimit) if is_published && origin == Origin::Remote => Outcome::Delivered,
        Some(Barrier::Compliance) => Outcome::DeliveredAndRecorded,
        Some(
            Barrier::PairRule
            | Barrier::WordRule
            | Barrier::LinkRule
            | Barrier::MaskRule
            | Barrier::PairHook
            | Barrier::SpamLimit
            | Barrier::StrangerRejection,
        ) => Outcome::Stopped,
    }
}
